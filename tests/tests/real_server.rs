//! One list of client calls, which runs against a model and against a real `rmd`. Each real outcome
//! must be among the model's.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use rm_loom::app::Model;
use rm_net::{AcquireError, Client};
use rm_test_support::cli::Daemon;
use rm_test_support::proxy::{Cable, Proxy};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Call {
    TokenSize,
    TryWhileHeld,
    TryAfterRelease,
    TimeoutAfterRelease,
    WaitForHolder,
    WriterOfIsolatedHolder,
    WriterAtIsolatedNode,
    TryAtIsolatedNode,
    CachedTryAtIsolatedNode,
    TimeoutAtIsolatedNode,
    WaitThroughOutage,
    ConnectedAfterLoss,
    GuardAfterShortOutage,
}

const CALLS: [Call; 13] = [
    Call::TokenSize,
    Call::TryWhileHeld,
    Call::TryAfterRelease,
    Call::TimeoutAfterRelease,
    Call::WaitForHolder,
    Call::WriterOfIsolatedHolder,
    Call::WriterAtIsolatedNode,
    Call::TryAtIsolatedNode,
    Call::CachedTryAtIsolatedNode,
    Call::TimeoutAtIsolatedNode,
    Call::WaitThroughOutage,
    Call::ConnectedAfterLoss,
    Call::GuardAfterShortOutage,
];

/// Two clients, of which the first can lose its connection.
struct Clients {
    first: Client,
    second: Client,
    /// `None` in a model, whose search chooses the outages itself.
    proxy: Option<Proxy>,
    /// The condition of the first client's link during an outage.
    outage: Cable,
}

impl Clients {
    fn set_link(&self, cable: Cable) {
        if let Some(proxy) = &self.proxy {
            proxy.set(cable);
        }
    }

    async fn outage_of(&self, duration: Duration) {
        self.set_link(self.outage);
        sleep(duration).await;
        self.set_link(Cable::Good);
    }

    async fn run(&self, call: Call) -> Result<String, AcquireError> {
        let name = format!("{call:?}-{:?}", self.outage);
        let (first, second) = (self.first.rw_lock(&name), self.second.rw_lock(&name));

        // Each call starts with a holder, with cached credit, or with neither.
        let guard = match call {
            Call::TryAtIsolatedNode | Call::TimeoutAtIsolatedNode | Call::WaitThroughOutage => None,
            Call::TryAfterRelease | Call::TimeoutAfterRelease | Call::CachedTryAtIsolatedNode => {
                first.write().await.map(|_| None)?
            }
            _ => Some(first.write().await?),
        };
        self.set_link(self.outage);

        Ok(match (call, guard) {
            (Call::TokenSize, Some(guard)) => format!("{}", guard.fence() > 1 << 53),
            (Call::TryWhileHeld | Call::TryAfterRelease, _guard) => kind(second.try_write().await),
            (Call::TimeoutAfterRelease, _) => kind(second.write().timeout(2 * SECOND).await),
            (Call::WaitForHolder, Some(guard)) => {
                format!("{} {}", kind(second.write().await), guard.is_valid())
            }
            (Call::WriterOfIsolatedHolder, _guard) => kind(second.writer().await),
            (Call::WriterAtIsolatedNode, _guard) => kind(first.writer().await),
            (Call::TryAtIsolatedNode | Call::CachedTryAtIsolatedNode, _) => {
                kind(first.try_write().await)
            }
            (Call::TimeoutAtIsolatedNode, _) => kind(first.write().timeout(2 * SECOND).await),
            (Call::WaitThroughOutage, _) => {
                kind(tokio::join!(first.write(), self.outage_of(8 * SECOND)).0)
            }
            (Call::ConnectedAfterLoss, Some(guard)) => {
                let reason = timeout(20 * SECOND, guard.lost()).await;
                sleep(SECOND).await;
                format!("{reason:?} {}", self.first.is_connected())
            }
            (Call::GuardAfterShortOutage, Some(guard)) => {
                self.outage_of(SECOND).await;
                sleep(8 * SECOND).await;
                format!("{} {}", guard.is_valid(), self.first.is_connected())
            }
            (_, None) => unreachable!("{call:?} starts with a guard"),
        })
    }
}

/// Returns the name of a result's variant.
fn kind<T>(result: Result<T, AcquireError>) -> String {
    let text = result.map_or_else(|error| format!("{error:?}"), |_| "Ok".into());
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

/// Returns the outcomes of `call` with outages, but without injected errors.
fn outcomes_in_model(call: Call) -> BTreeSet<String> {
    let outcomes = Rc::new(RefCell::new(BTreeSet::new()));
    let all = Rc::clone(&outcomes);
    Model::lenient().lease_loss().check(move |world| {
        let clients = Clients {
            first: world.node("first").client().clone(),
            second: world.node("second").client().clone(),
            proxy: None,
            outage: Cable::Cut,
        };
        let outcomes = Rc::clone(&outcomes);
        world.node("first").spawn(async move |_| {
            // Without an outage, some calls wait forever.
            if let Ok(outcome) = timeout(100 * SECOND, clients.run(call)).await {
                outcomes.borrow_mut().insert(outcome?);
            }
            Ok(())
        });
    });
    all.take()
}

async fn real_outcome(server: String, call: Call, outage: Cable) -> String {
    let proxy = Proxy::to(&server).await;
    let clients = Clients {
        first: Client::connect(&proxy.endpoint).await.unwrap(),
        second: Client::connect(&server).await.unwrap(),
        proxy: Some(proxy),
        outage,
    };
    clients.run(call).await.unwrap()
}

#[test]
fn real_outcomes_are_among_those_of_the_model() {
    let server = Daemon::start_with_lease("6s");
    let real = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut runs = JoinSet::new();
        for (index, call) in CALLS.into_iter().enumerate() {
            for outage in [Cable::Cut, Cable::Held] {
                let outcome = real_outcome(server.address.clone(), call, outage);
                runs.spawn(async move { (index, outage, outcome.await) });
            }
        }
        runs.join_all().await
    });

    let possible = CALLS.map(outcomes_in_model);
    for (index, outage, outcome) in real {
        let (call, possible) = (CALLS[index], &possible[index]);
        println!("{call:?} with {outage:?}: {outcome} of {possible:?}");
        assert!(possible.contains(&outcome), "the model lacks that outcome");
    }
}
