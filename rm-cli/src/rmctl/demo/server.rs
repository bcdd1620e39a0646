//! The demo's server process.

use rm_node::Node;
use serde::Serialize;

use super::ServerReady;
use crate::args::DemoServerArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::{output, stdin};

/// The line that the server prints after it has stopped.
#[derive(Serialize)]
struct Stopped {
    clean: bool,
    loans: u64,
}

pub(crate) async fn run(args: &DemoServerArgs) -> Result<Exit, Failure> {
    let closed = stdin::closed();
    let node = Node::builder()
        .name("demo-server")
        .listen("127.0.0.1:0")
        .data_dir(&args.dir);
    let node = node.start().await?;
    let address = node.local_addr().map(|address| address.to_string());
    let address =
        address.ok_or_else(|| Failure::new(Exit::SYSTEM, "the server is not listening"))?;
    output::line(&output::json(&ServerReady { address }))?;
    // Also stop if the stdin thread has exited, because no stop request can arrive after that.
    drop(closed.await);
    let report = node.stop().await;
    output::line(&output::json(&Stopped {
        clean: report.is_clean,
        loans: report.loans,
    }))?;
    Ok(Exit::OK)
}
