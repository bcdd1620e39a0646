//! The complete program of docs/tutorial/lock-type.md.

rm_net::lock_type! {
    struct Journal { id: 5_001, name: "journal" }
    enum Mode {
        Read: read, conflicts [Append, Truncate];
        Append: write, conflicts [Read, Truncate];
        Truncate: write, conflicts [Read, Append, Truncate];
    }
}

#[tokio::test]
async fn journal_works() -> Result<(), Box<dyn std::error::Error>> {
    rm_net::verify::verify_table(Journal)?;
    let model = rm_loom::app::Model::lenient().register(Journal);
    model.check(|world| {
        let last = world.shared("last", "");
        for (name, mode) in [("a", Mode::Read), ("b", Mode::Append)] {
            let last = last.clone();
            world.node(name).spawn(async move |node| {
                let _guard = node.resource::<Journal>("log").acquire_owned(mode).await?;
                last.set(name);
                assert_eq!(last.get(), name);
                Ok(())
            });
        }
    });

    let dir = tempfile::tempdir()?;
    let address = format!("unix:{}/socket", dir.path().display());
    let server = rm_net::Node::builder().register(Journal).listen(&address);
    let server = server.wait_if_empty(false); // only for a throwaway server
    let _server = server.data_dir(dir.path().join("data")).start().await?;
    let client = rm_net::Client::from_env().endpoint(address);
    let client = client.register(Journal).await?;
    let log = client.resource::<Journal>("log");
    let _appender = log.acquire(Mode::Append).label("order 7").await?;
    assert!(log.try_acquire(Mode::Read).await.is_err());
    Ok(())
}
