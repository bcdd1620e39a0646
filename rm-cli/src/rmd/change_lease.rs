//! `rmd --change-lease`: changes the lease of a cluster whose members have all stopped.

use rm_node::etcd::CoordinatorError;

use super::confirm::cluster_of;
use super::settings::{DaemonSettings, SettingSource};
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;

pub(super) async fn run(settings: &DaemonSettings, output: Output) -> Result<Exit, Failure> {
    let config = cluster_of(settings, "--change-lease")?;
    let mut told = settings.told().iter();
    if told.any(|it| it.key == "lease" && it.source == SettingSource::Default) {
        let failure = Failure::usage("--change-lease needs the new lease");
        return Err(failure.hint("add it, as in --lease 30s"));
    }
    let (lease, prefix) = (settings.args.lease, config.prefix());
    if let Some(view) = config.stored_view().await.map_err(failure)?
        && view.members().is_empty()
        && view.lease().length() > lease
    {
        let wait = view.lease().length() - lease;
        let text = format!("waiting {wait:?}, because clients may hold locks under the old lease");
        output.notice(&text);
    }
    let former = config.change_lease(lease).await.map_err(failure)?;
    let text = match former == lease {
        true => format!("the lease of {prefix} is already {lease:?}"),
        false => format!(
            "changed the lease of {prefix} from {former:?} to {lease:?}: start the members with \
             --lease {lease:?}, beginning with the one that stopped last"
        ),
    };
    output.notice(&text);
    Ok(Exit::OK)
}

fn failure(error: CoordinatorError) -> Failure {
    let exit = match error {
        CoordinatorError::LeaseChange(_) => Exit::NOT_DONE,
        CoordinatorError::BadLease(_) | CoordinatorError::LeaseGrain(_) => Exit::CONFIG,
        _ => Exit::UNAVAILABLE,
    };
    Failure::new(exit, error)
}
