//! `rmd --confirm-stopped`: records in etcd that no member is running without contact with etcd.

use super::plan::Coordinator;
use super::settings::DaemonSettings;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;

pub(super) async fn run(settings: &DaemonSettings, output: Output) -> Result<Exit, Failure> {
    let Coordinator::Etcd(config) = Coordinator::of(settings)? else {
        let failure = Failure::new(Exit::CONFIG, "--confirm-stopped applies only to a cluster");
        return Err(failure.hint("use a member's --config, or its --coordinator and --cluster"));
    };
    let confirmed = config.confirm_stopped().await;
    confirmed.map_err(|error| Failure::new(Exit::UNAVAILABLE, error))?;
    let text = format!(
        "confirmed for {}: servers that are waiting, or that start within ten minutes, now form \
         the cluster",
        config.prefix()
    );
    output.notice("rmd", &text);
    Ok(Exit::OK)
}
