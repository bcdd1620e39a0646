//! Tests of custom types whose credit is scattered into many pieces.

use rm_core::credit::{Credit, Malformed, Opaque};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_core::testing::verify::{Failed, Samples, verify};
use rm_net::{AcquireError, Client, OwnedWriteGuard};
use rm_test_support::net::{Cluster, within};
use rm_types::id_range::Count;
use rm_types::{Ids, OwnedLockGuard};

use crate::pool::Pool;

const SLOTS: u64 = 1_000;

/// A set that takes `BYTES` bytes for each range, and whose decoder accepts `RANGES` ranges.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Slots<const BYTES: usize, const RANGES: usize = { usize::MAX }>(Ids);

impl<const BYTES: usize, const RANGES: usize> Credit for Slots<BYTES, RANGES> {
    fn empty() -> Self {
        Self(Ids::empty())
    }

    fn join(&self, other: &Self) -> Option<Self> {
        self.0.join(&other.0).map(Self)
    }

    fn less(&self, other: &Self) -> Self {
        Self(self.0.less(&other.0))
    }

    fn restrict(&self, to: &Self) -> Self {
        Self(self.0.restrict(&to.0))
    }

    fn encode(&self, out: &mut Vec<u8>) {
        for range in self.0.ranges() {
            out.extend([range.start, range.end].map(u64::to_le_bytes).concat());
            out.extend_from_slice(&vec![0; BYTES - 16]);
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        if !bytes.len().is_multiple_of(BYTES) || bytes.len() / BYTES > RANGES {
            return Err(Malformed);
        }
        let number = |bytes: &[u8]| u64::from_le_bytes(*bytes.first_chunk().expect("eight bytes"));
        let ranges = bytes
            .chunks(BYTES)
            .map(|it| Ids::range(number(it), number(&it[8..])));
        let slots = Self(ranges.fold(Ids::empty(), |all, range| all.sup(&range)));
        (Opaque::of(&slots).0[..] == *bytes)
            .then_some(slots)
            .ok_or(Malformed)
    }
}

/// The credit is also its resource type, and its value is the capital.
impl<const BYTES: usize, const RANGES: usize> ResourceType for Slots<BYTES, RANGES> {
    type Credit = Self;
    type Level = Self;
    const ID: TypeId = TypeId(5_020);
    const NAME: &'static str = "slots";

    fn capital(&self, _: &ResourceKey) -> Self {
        self.clone()
    }
}

impl<const BYTES: usize, const RANGES: usize> Slots<BYTES, RANGES> {
    fn all() -> Self {
        Self(Ids::range(0, SLOTS))
    }

    fn one(slot: u64) -> Self {
        Self(Ids::range(slot, slot + 1))
    }
}

/// Two clients of a server. The first one also holds an unrelated lock.
struct Pair<T> {
    _cluster: Cluster,
    first: Client,
    second: Client,
    unrelated: OwnedWriteGuard,
    _resource_type: T,
}

impl<T: ResourceType> Pair<T> {
    async fn new(resource_type: T) -> Self {
        let cluster = Cluster::with(|server| server.register(resource_type.clone())).await;
        let connect = async || {
            cluster
                .client_with("client", |builder| builder.register(resource_type.clone()))
                .await
        };
        let (first, second) = (connect().await, connect().await);
        let unrelated = first
            .rw_lock("unrelated")
            .write_owned()
            .await
            .expect("free");
        Self {
            _cluster: cluster,
            first,
            second,
            unrelated,
            _resource_type: resource_type,
        }
    }

    async fn take(client: &Client, level: T::Level) -> Result<OwnedLockGuard<T>, AcquireError> {
        within(
            "the request ends",
            client.resource::<T>("x").acquire_owned(level),
        )
        .await
    }

    async fn first_takes(&self, levels: impl Iterator<Item = T::Level>) -> Vec<OwnedLockGuard<T>> {
        let mut guards = Vec::new();
        for level in levels {
            guards.push(Self::take(&self.first, level).await.expect("granted"));
        }
        guards
    }
}

#[tokio::test]
async fn scattered_members_of_a_pool_survive_a_request_for_the_rest() {
    let pair = Pair::new(Pool { gpus: 2_768 }).await;
    let all = pair.first_takes((0..1_400).map(|_| Count(1))).await;
    let held: Vec<_> = all.into_iter().step_by(2).collect();

    let rest = Pair::<Pool>::take(&pair.second, Count(2_768 - 700)).await;
    assert!(rest.is_ok() && pair.unrelated.is_valid());
    assert!(held.iter().all(OwnedLockGuard::is_valid));
}

#[tokio::test]
async fn cached_pieces_never_exceed_a_limit() {
    // Without a limit on the cache, each client would have 6 MiB.
    type Large = Slots<{ 64 << 10 }>;
    let pair = Pair::new(Large::all()).await;
    for slot in 0..200 {
        let client = [&pair.first, &pair.second][slot as usize % 2];
        drop(
            Pair::<Large>::take(client, Large::one(slot))
                .await
                .expect("granted"),
        );
    }
    assert!(
        Pair::<Large>::take(&pair.second, Large::all())
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn amounts_larger_than_a_message_are_sent_in_fragments() {
    type Large = Slots<1_000>;
    let pair = Pair::new(Large::all()).await;
    let held = pair.first_takes((0..100).step_by(2).map(Large::one)).await;

    let rest = held
        .iter()
        .fold(Large::all(), |rest, guard| rest.less(&guard.credit()));
    let granted = Pair::<Large>::take(&pair.second, rest.clone()).await;
    assert_eq!(granted.map(|guard| guard.credit()), Ok(rest));
}

#[tokio::test]
async fn only_the_request_that_exceeds_the_limit_fails() {
    type Huge = Slots<{ 512 << 10 }>;
    let pair = Pair::new(Huge::all()).await;
    let held = pair.first_takes((0..16).step_by(2).map(Huge::one)).await;

    let error = Pair::<Huge>::take(&pair.first, Huge::one(16))
        .await
        .expect_err("too large");
    assert!(error.to_string().contains("4 MiB"), "{error}");
    assert!(pair.unrelated.is_valid() && held.iter().all(OwnedLockGuard::is_valid));
}

#[tokio::test]
async fn limit_of_a_decoder_ends_no_session() {
    type Limited = Slots<16, 8>;
    let pair = Pair::new(Limited::all()).await;
    drop(pair.first_takes([Limited::all()].into_iter()).await);
    let held = pair.first_takes((0..40).step_by(2).map(Limited::one)).await;

    // The first client cannot return the gaps while it has its holds.
    let all = pair
        .second
        .resource::<Limited>("x")
        .acquire_owned(Limited::all());
    let all = tokio::spawn(async move { all.await.map(drop) });
    within("the holders are notified", held[0].wanted())
        .await
        .expect("valid");
    drop(held);
    assert_eq!(within("the grant", all).await.expect("no panic"), Ok(()));
    assert!(pair.unrelated.is_valid());
}

#[tokio::test]
async fn limit_of_a_decoder_delays_no_request_for_a_gap() {
    type Limited = Slots<16, 8>;
    let pair = Pair::new(Limited::all()).await;
    drop(pair.first_takes([Limited::all()].into_iter()).await);
    let _held = pair.first_takes((0..40).step_by(2).map(Limited::one)).await;

    // The first client can return one gap, but not all of its idle credit.
    let resource = pair.second.resource::<Limited>("x");
    let gap = within("the grant", resource.acquire_owned(Limited::one(1))).await;
    assert_eq!(gap.map(drop), Ok(()));
    assert!(pair.unrelated.is_valid());
}

#[tokio::test]
async fn request_beyond_the_limit_of_a_decoder_is_no_mismatch() {
    type Limited = Slots<16, 8>;
    let pair = Pair::new(Limited::all()).await;
    let pieces = (0..40).step_by(2).map(Limited::one);
    let scattered = pieces.fold(Limited::empty(), |all, piece| all.sup(&piece));

    let outcome = Pair::<Limited>::take(&pair.first, scattered).await;
    let is_too_large = matches!(outcome, Err(AcquireError::BadRequest { .. }));
    assert!(is_too_large, "{outcome:?}");
}

#[test]
fn verify_finds_the_limit_of_a_decoder() {
    type Limited = Slots<16, 8>;
    let failed = verify(&Limited::all(), &Samples::new([Limited::one(5)])).expect_err("limited");
    let is_reported = matches!(&failed, Failed::Law(_)) && failed.to_string().contains("scattered");
    assert!(is_reported, "{failed}");
}
