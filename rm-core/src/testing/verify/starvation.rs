//! A short [search for starvation](crate::testing::starvation) among the sample requests.

use core::fmt;
use core::time::Duration;
use std::time::Instant;

use super::scenarios::Ask;
use super::{Budget, Failed};
use crate::resource::{Lending, ResourceType};
use crate::testing::random::Random;
use crate::testing::simulate::seeds;
use crate::testing::starvation::{self, Job};
use crate::testing::trial::Trial;

/// Statistics of the search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Searched {
    mixes: usize,
    elapsed: Duration,
}

impl fmt::Display for Searched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.elapsed.as_secs_f64();
        write!(f, "{} mixes of requests, {seconds:.1} s", self.mixes)
    }
}

/// Searches as many mixes of `asks` as `budget` allows.
pub(super) fn search<T: ResourceType>(
    resource_type: &T,
    asks: &[Ask<T::Credit>],
    budget: Budget,
) -> Result<Searched, Failed> {
    // An endless load would use up consumable credit.
    if T::LENDING == Lending::Consumable {
        return Ok(Searched::default());
    }

    let started = Instant::now();
    let seeds = Vec::from_iter(seeds(budget.mixes()));
    let mixes = seeds.len();
    let trial = Trial::new(resource_type.clone());
    starvation::search(&trial, seeds, |random| job(resource_type, asks, random))
        .map_err(|starvation| Failed::Starvation(starvation.to_string()))?;

    let elapsed = started.elapsed();
    Ok(Searched { mixes, elapsed })
}

/// Returns a request for a random sample, which is sometimes converted to another one.
fn job<T: ResourceType>(resource_type: &T, asks: &[Ask<T::Credit>], random: &mut Random) -> Job {
    let first = &asks[random.index(asks.len())];
    if !random.one_in(3) {
        let name = format!("a request for {first:?}");
        return Job::converting(name, resource_type, vec![first.level::<T>()]);
    }

    let second = &asks[random.index(asks.len())];
    let name = format!("a conversion from {first:?} to {second:?}");
    Job::converting(
        name,
        resource_type,
        vec![first.level::<T>(), second.level::<T>()],
    )
}

#[cfg(test)]
mod tests {
    use super::super::scenarios::asks;
    use super::*;
    use crate::testing::faulty::{CAPITAL, MEET_IS_ALL_OR_NOTHING, SOUND, Semaphore, Units};

    fn search_semaphore<const FAULT: u8>() -> Result<Searched, Failed> {
        let asks = asks::<Semaphore<FAULT>>(&[Units(1), Units(CAPITAL)], &Units(CAPITAL));
        search(&Semaphore::<FAULT>(CAPITAL), &asks, Budget::Quick)
    }

    #[test]
    fn sound_type_starves_no_request() -> Result<(), Failed> {
        search_semaphore::<SOUND>().map(drop)
    }

    #[test]
    fn request_without_a_barrier_pin_starves() {
        let failed = search_semaphore::<MEET_IS_ALL_OR_NOTHING>().expect_err("nothing is pinned");
        let text = failed.to_string();
        let (waiter, others) = text.split_once("starves").expect(&text);

        assert!(waiter.contains("Units(8)"), "{text}");
        assert!(
            others.contains("Units(1)") && others.contains("RM_SEED="),
            "{text}"
        );
    }
}
