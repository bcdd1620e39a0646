//! The assignment of shards to seats.
//!
//! Each member computes the plan from the occupied seats alone, so all versions must compute the
//! same plan. Each shard has a fixed pseudo-random order of preference among the seats. In round
//! `n`, each unassigned shard takes its `n`th choice if that seat is occupied and has capacity. The
//! preferences do not depend on the members, so a join or a departure moves few shards.

/// Maximum number of members in a group. It is a power of two, so an odd stride visits every seat.
pub(super) const SEATS: usize = 128;

/// Returns the seat that owns each shard. `occupied` lists distinct seats, and is not empty.
///
/// The loads differ by at most 10%, or by one shard.
pub(super) fn plan(occupied: &[usize], shards: usize) -> Vec<usize> {
    let (load_min, load_max) = load_range(occupied.len(), shards);
    let mut loads = [None; SEATS];
    for &seat in occupied {
        loads[seat] = Some(0);
    }

    // The number of shards that are not needed to give every member the minimum load.
    let mut surplus = shards - load_min * occupied.len();
    let mut owners = vec![0; shards];
    let mut unassigned = Vec::from_iter(0..shards);
    for round in 0..SEATS {
        unassigned.retain(|&shard| {
            let seat = choice(shard as u64, round, SEATS);
            match &mut loads[seat] {
                Some(load) if *load < load_min => *load += 1,
                Some(load) if *load < load_max && surplus > 0 => {
                    *load += 1;
                    surplus -= 1;
                }
                Some(_) | None => return true,
            }
            owners[shard] = seat;
            false
        });
    }
    owners
}

/// Returns the smallest and the largest load that a member may have. A range around the mean moves
/// fewer shards than equal loads would.
fn load_range(members: usize, shards: usize) -> (usize, usize) {
    let min = (shards * 20 / 21).div_ceil(members).min(shards / members);
    (min, min + (min / 10).max(1))
}

/// Returns the seat at position `rank` in the order of preference of `key`. `seats` is a power of
/// two.
pub(super) fn choice(key: u64, rank: usize, seats: usize) -> usize {
    let mix = |bits: u64| (bits ^ (bits >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let hash = mix(mix(mix(key.wrapping_add(1))));

    let first = usize::from((hash >> 32) as u16);
    let stride = usize::from((hash >> 48) as u16) | 1;
    (first + rank * stride) % seats
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roles::error::SHARDS_MAX;

    /// Returns `count` seats, which depend only on `seed`.
    fn random_seats(seed: u64, count: usize) -> Vec<usize> {
        let mut seats = Vec::from_iter(0..SEATS);
        seats.sort_by_cached_key(|&seat| xxhash_rust::xxh3::xxh3_64_with_seed(&[seat as u8], seed));
        seats.truncate(count);
        seats
    }

    fn load(owners: &[usize], seat: usize) -> usize {
        owners.iter().filter(|&&owner| owner == seat).count()
    }

    /// Returns the number of shards that move when the last seat leaves or joins, and its load.
    fn moves(seats: &[usize], shards: usize) -> (usize, usize) {
        let (last, others) = seats.split_last().expect("a seat");
        let (with, without) = (plan(seats, shards), plan(others, shards));
        let moved = with.iter().zip(&without).filter(|(old, new)| old != new);
        (moved.count(), load(&with, *last))
    }

    #[test]
    fn load_range_has_capacity_for_every_number_of_shards() {
        for members in 1..=SEATS {
            for shards in 0..=SHARDS_MAX {
                let (min, max) = load_range(members, shards);
                assert!((min * members..=max * members).contains(&shards));
            }
        }
    }

    #[test]
    fn loads_differ_by_at_most_a_tenth_or_one_shard() {
        for members in [1, 2, 3, 7, 30, 100, SEATS] {
            for shards in [0, 1, 12, 127, 1_024, SHARDS_MAX] {
                let seats = random_seats(shards as u64, members);
                let owners = plan(&seats, shards);

                let mut loads = Vec::from_iter(seats.iter().map(|&seat| load(&owners, seat)));
                loads.sort_unstable();
                let (min, max) = (loads[0], loads[members - 1]);
                assert_eq!(loads.iter().sum::<usize>(), shards);
                assert!(max <= min + 1 || max * 10 <= min * 11, "{loads:?}");
            }
        }
    }

    #[test]
    fn change_among_100_members_moves_few_shards() {
        let (mut all_moved, mut all_loads) = (0, 0);
        for seed in 0..300 {
            let (moved, load) = moves(&random_seats(seed, 100), 1_024);
            assert!(moved <= 6 * load, "seed {seed}: {moved} for {load}");
            all_moved += moved;
            all_loads += load;
        }
        assert!(all_moved <= 4 * all_loads, "{all_moved} for {all_loads}");
    }

    #[test]
    fn departure_of_an_isolated_seat_moves_few_shards() {
        let (moved, load) = moves(&Vec::from_iter((0..50).chain([99])), 1_024);
        assert!(moved <= 4 * load, "{moved} for {load}");
    }

    /// Members that compute different plans can leave shards without an owner.
    #[test]
    fn plan_is_the_same_in_every_version() {
        let owners = [127, 64, 3, 3, 64, 64, 64, 3, 3, 127, 127, 127];
        assert_eq!(plan(&[3, 64, 127], 12), owners);

        let owners = plan(&Vec::from_iter((0..SEATS).step_by(4)), 1_024);
        let products = owners.iter().enumerate().map(|(shard, seat)| shard * seat);
        assert_eq!(products.sum::<usize>(), 32_244_352);
    }
}
