//! Tests of nodes whose types have the same ID and capital, but another `Level`.

use core::marker::PhantomData;

use rm_core::access::{Access, Action, Rule, Rules};
use rm_core::credit::{InClass, Level, Units};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_net::{AcquireError, Client, Node};
use rm_test_support::net::{Cluster, connect_with, within};
use rm_types::Ids;
use tokio::task::JoinSet;

const WAITERS: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct File<L>(PhantomData<L>);

impl<L: Level<Units>> ResourceType for File<L> {
    type Credit = Units;
    type Level = L;
    const ID: TypeId = TypeId(5_030);
    const NAME: &'static str = "file";

    fn capital(&self, _: &ResourceKey) -> Units {
        Units(1_000)
    }

    fn access(_: &L, _: &Units) -> Access {
        Access::Share
    }
}

type Plain = File<Units>;
type Classified = File<InClass<Units>>;

const PLAIN: Plain = File(PhantomData);
const CLASSIFIED: Classified = File(PhantomData);

async fn client_of(endpoint: &str, resource_type: impl ResourceType) -> Client {
    connect_with(endpoint, "client", |builder| {
        builder.register(resource_type)
    })
    .await
}

/// Starts a server with the plain type.
async fn server() -> Cluster {
    Cluster::with(|server| server.register(PLAIN)).await
}

async fn agent_of(cluster: &Cluster, resource_type: impl ResourceType) -> (Node, String) {
    let builder = Node::builder().name("agent").listen("127.0.0.1:0");
    let builder = builder.register(resource_type).creditor(&cluster.endpoint);
    let agent = builder.start().await.expect("started");

    let endpoint = agent.addresses()[0].to_string();
    (agent, endpoint)
}

/// Asserts that `waiters` concurrent requests fail because the node `decoder` has another `Level`,
/// and that this client and a neighbor keep their other locks.
async fn assert_mismatch<T: ResourceType>(
    endpoint: &str,
    resource_type: T,
    level: T::Level,
    waiters: usize,
    decoder: &str,
) {
    let client = client_of(endpoint, resource_type.clone()).await;
    let own = client.rw_lock("own").read_owned().await.expect("free");
    let neighbor = client_of(endpoint, resource_type).await;
    let other = neighbor.rw_lock("other").read_owned().await.expect("free");

    let mut requests = JoinSet::new();
    for _ in 0..waiters {
        let request = client.resource::<T>("x").acquire_owned(level.clone());
        requests.spawn(async move { request.await.map(drop) });
    }
    let expected = format!("the node '{decoder}' cannot decode a request for the type");
    for outcome in within("the requests end", requests.join_all()).await {
        let is_named =
            matches!(&outcome, Err(AcquireError::Mismatch { why }) if why.contains(&expected));
        assert!(is_named, "{outcome:?}");
    }

    // A round trip shows that the sessions have outlasted every denial.
    let later = within("the grant", client.rw_lock("later").read_owned()).await;
    assert!(later.is_ok() && own.is_valid() && other.is_valid());
}

/// Like [`assert_mismatch`], for a client with the classified type.
async fn assert_classified_mismatch(endpoint: &str, waiters: usize, decoder: &str) {
    let level = InClass::any(Units(1));
    assert_mismatch(endpoint, CLASSIFIED, level, waiters, decoder).await;
}

#[tokio::test]
async fn newer_client_gets_a_mismatch() {
    assert_classified_mismatch(&server().await.endpoint, 1, "server").await;
}

#[tokio::test]
async fn older_client_gets_a_mismatch() {
    let cluster = Cluster::with(|server| server.register(CLASSIFIED)).await;
    assert_mismatch(&cluster.endpoint, PLAIN, Units(1), 1, "server").await;
}

#[tokio::test]
async fn client_that_may_only_read_gets_a_mismatch() {
    let read = Rule::new(["*"], [Action::Read]).expect("a rule");
    let rules = Rules::new(vec![read], vec![]).expect("rules");
    let cluster = Cluster::with(|server| server.register(PLAIN).rules(rules)).await;
    assert_classified_mismatch(&cluster.endpoint, 1, "server").await;
}

#[tokio::test]
async fn mismatch_leaves_the_resource_to_its_holder() {
    let cluster = server().await;
    let holder = client_of(&cluster.endpoint, PLAIN).await;
    let request = holder.resource::<Plain>("x").acquire_owned(Units(1_000));
    let guard = request.await.expect("free");

    assert_classified_mismatch(&cluster.endpoint, WAITERS, "server").await;
    assert!(guard.is_valid());
}

#[tokio::test]
async fn agent_with_the_type_of_the_server_reports_the_mismatch() {
    let cluster = server().await;
    let (_agent, endpoint) = agent_of(&cluster, PLAIN).await;
    assert_classified_mismatch(&endpoint, WAITERS, "agent").await;
}

#[tokio::test]
async fn agent_with_the_type_of_the_client_forwards_the_mismatch() {
    let cluster = server().await;
    let (_agent, endpoint) = agent_of(&cluster, CLASSIFIED).await;
    assert_classified_mismatch(&endpoint, WAITERS, "server").await;
}

/// A type whose credit can grow, so that an undecodable request might also be too large.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Slots<L>(PhantomData<L>);

impl<L: Level<Ids>> ResourceType for Slots<L> {
    type Credit = Ids;
    type Level = L;
    const ID: TypeId = TypeId(5_031);
    const NAME: &'static str = "slots";

    fn capital(&self, _: &ResourceKey) -> Ids {
        Ids::range(0, 100)
    }
}

#[tokio::test]
async fn mismatch_of_growing_credit_is_not_taken_for_a_size_limit() {
    let cluster = Cluster::with(|server| server.register(Slots::<Ids>(PhantomData))).await;
    let (slots, level) = (Slots(PhantomData), InClass::any(Ids::range(0, 1)));
    assert_mismatch::<Slots<InClass<Ids>>>(&cluster.endpoint, slots, level, 1, "server").await;
}
