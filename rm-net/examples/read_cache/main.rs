//! Two clients cache one database, as in docs/guides/caching.md.

mod cache;
mod database;

use std::time::Duration;

use cache::{BoxError, ReadCache};
use database::Database;
use rm_net::{Client, Node};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let dir = tempfile::tempdir()?;
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = server.start().await?;
    let address = server.addresses()[0].to_string();

    // A key is loaded again after its credit was returned, which by default takes only seconds.
    let hour = Duration::from_secs(3_600);
    let connect = |name: &str| {
        Client::from_env()
            .name(name)
            .endpoint(&address)
            .cache_for(hour)
    };

    let database = Database::default();
    let admin = ReadCache::new(connect("admin").await?, &database);
    let web = ReadCache::new(connect("web").await?, &database);

    for price in ["10", "12"] {
        admin.set("price", price).await?;
        for _ in 0..1_000 {
            assert_eq!(web.get("price").await?, price);
        }
    }
    println!(
        "2000 current reads needed {} loads",
        database.loads("price")
    );
    Ok(())
}
