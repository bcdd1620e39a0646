//! Two clients cache their writes to one disk, as in docs/guides/caching.md.

mod cache;
mod disk;

use std::error::Error;
use std::sync::Arc;

use cache::WriteBack;
use disk::Disk;
use rm_net::{Client, Node};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = server.start().await?;
    let address = server.addresses()[0].to_string();
    let connect = |name: &str| Client::from_env().name(name).endpoint(&address);

    let disk = Arc::new(Disk::new(b"............"));
    let open =
        |client: &Client| WriteBack::new(client.byte_range("disk"), Arc::clone(&disk), 1 << 20);
    let show = async |event| println!("{} after {event}", disk.read(0..12).await.escape_ascii());
    let client = connect("writer").await?;
    let mut writer = open(&client);
    let reader = open(&connect("reader").await?);

    writer.write(0, b"hello, world").await?;
    show("a write").await;

    assert_eq!(reader.read(7..10).await?, b"wor");
    show("another client's read").await;

    disk.fail_next_write();
    assert_eq!(writer.sync().await, Ok(()));
    show("a sync").await;

    writer.write(0, b"HELLO").await?;
    client.close().await;
    assert_eq!(writer.sync().await, Err(vec![0..=4]));
    show("a write whose lock was lost").await;
    Ok(())
}
