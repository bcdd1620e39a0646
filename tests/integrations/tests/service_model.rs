//! A complete axum service and its model, as the tutorial on model checking shows them.

#[path = "../../tests/models/tickers.rs"]
mod tickers;

use std::error::Error;
use std::time::Duration;

use axum::extract::State;
use axum::http::{Request, StatusCode};
use axum::{Router, body::Body, routing::post};
use rm_loom::app::{Model, Shared};
use rm_net::Client;
use tower::ServiceExt as _;

use self::tickers::Verdict as _;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The database. `save` rejects a token that is lower than one that either method has seen.
trait Store: Clone + Send + Sync + 'static {
    fn load(&self, token: u64) -> impl Future<Output = Outcome<u32>> + Send;
    fn save(&self, token: u64, count: u32) -> impl Future<Output = Outcome<()>> + Send;
}

fn service<S: Store>(client: Client, store: S) -> Router {
    let routes = Router::new().route("/count", post(count::<S>));
    routes.with_state((client, store))
}

async fn count<S: Store>(State((client, store)): State<(Client, S)>) -> StatusCode {
    // A disconnect cancels the handler, but not this task.
    let update = tokio::spawn(async move {
        let request = client.rw_lock("count").write_owned();
        let guard = request.timeout(Duration::from_secs(5)).await?;
        let count = store.load(guard.fence()).await?;
        store.save(guard.fence(), count + 1).await
    });
    match update.await {
        Ok(Ok(())) => StatusCode::OK,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

#[derive(Debug, Default)]
struct Row {
    count: u32,
    token: u64,
}

impl Row {
    fn load(&mut self, token: u64) -> u32 {
        self.token = self.token.max(token);
        self.count
    }

    fn admit(&mut self, token: u64) -> Result<&mut u32, &'static str> {
        if token < self.token {
            return Err("the token is stale");
        }
        self.token = token;
        Ok(&mut self.count)
    }
}

#[derive(Clone)]
struct Db(Shared<Row>);

impl Store for Db {
    #[track_caller]
    fn load(&self, token: u64) -> impl Future<Output = Outcome<u32>> + Send {
        self.0.send_update(move |row| Ok(row.load(token)))
    }

    #[track_caller]
    fn save(&self, token: u64, count: u32) -> impl Future<Output = Outcome<()>> + Send {
        self.0.send_update(move |row| {
            let old = std::mem::replace(row.admit(token)?, count);
            assert_eq!(old + 1, count, "an update was lost");
            Ok(())
        })
    }
}

#[test]
fn no_update_is_lost() {
    Model::strict().check(|world| {
        let db = Db(world.shared("row", Row::default()));
        for name in ["web-1", "web-2"] {
            let node = world.node(name);
            let service = service(node.client().clone(), db.clone());
            node.spawn(async move |_| {
                let request = Request::post("/count").body(Body::empty())?;
                match service.oneshot(request).await?.status() {
                    StatusCode::OK => Ok(()),
                    status => Err(status.to_string().into()),
                }
            });
        }
    });
}

/// A store that gives every request the same token.
#[derive(Clone)]
struct Unfenced(Db);

impl Store for Unfenced {
    fn load(&self, _: u64) -> impl Future<Output = Outcome<u32>> + Send {
        self.0.load(0)
    }

    fn save(&self, _: u64, count: u32) -> impl Future<Output = Outcome<()>> + Send {
        self.0.save(0, count)
    }
}

#[test]
fn update_is_lost_without_fencing() {
    let failure = Model::strict().verdict(|world| {
        let store = Unfenced(Db(world.shared("row", Row::default())));
        for node in ["web-1", "web-2"].map(|name| world.node(name)) {
            let state = State((node.client().clone(), store.clone()));
            node.spawn(async move |_| {
                count(state).await;
                Ok(())
            });
        }
    });
    assert!(failure.unwrap_err().message.contains("an update was lost"));
}
