//! Code that takes an `rm_net::Client`.

use rm_loom::app::Model;
use rm_net::AcquireError;
use rm_net::framework::inspect::Query;

use super::model_basics::assert_fails;

#[test]
fn follower_sees_the_leader() {
    Model::lenient().check(|world| {
        world.node("leader").spawn_background(async |node| {
            let _guard = node
                .rw_lock("leader")
                .write_owned()
                .label("leader:80")
                .await?;
            std::future::pending().await
        });
        world.node("follower").spawn(async |node| {
            let writer = node
                .client()
                .rw_lock("leader")
                .writer_changed(None)
                .await
                .unwrap()
                .unwrap();
            assert_eq!((&*writer.node, &*writer.label), ("leader", "leader:80"));
            Ok(())
        });
    });
}

#[test]
fn close_frees_the_locks_and_ends_the_guards() {
    Model::lenient().check(|world| {
        world.node("closing").spawn(async |node| {
            let (client, lock) = (node.client(), node.rw_lock("x"));
            let guard = lock.write_owned().await.unwrap();
            client.close().await;
            assert!(!guard.is_valid() && !client.is_connected());
            assert_eq!(
                lock.write().await.map(drop),
                Err(AcquireError::ShuttingDown)
            );
            std::mem::forget(guard);
            Ok(())
        });
        world
            .node("other")
            .spawn(async |node| Ok(node.rw_lock("x").write().await.map(drop)?));
    });
}

#[test]
fn client_has_the_built_in_types() {
    Model::lenient().check(|world| {
        world.node("web").spawn(async |node| {
            node.client().sequence("orders").next().await?;
            Ok(())
        });
    });
}

#[test]
fn unsupported_call_fails_with_its_name() {
    assert_fails("`Client::inspect` is not supported", |world| {
        world
            .node("web")
            .spawn(async |node| Ok(node.client().inspect(Query::Status).await.map(drop)?));
    });
}
