//! The record of the deployment that a directory belongs to.
//!
//! The record is written after the CA keys, so a CA key that is missing from then on was lost.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::certificates::{self, AuthorityKind};
use super::directory::{PUBLIC, SetupDirectory, TEMPORARY_PREFIX, create_folder, unusable};
use super::kubernetes::HelmRelease;
use super::machines::Machines;
use crate::args::SetupHost;
use crate::io::exit::{Exit, Failure};

const RECORD: &str = "setup.json";

/// The place where the cluster runs.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Deployment {
    Machines(Machines),
    Kubernetes(HelmRelease),
}

/// The contents of [`RECORD`].
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct SetupRecord {
    pub(super) deployment: Deployment,
    /// The fingerprints of the CA keys, in the order of [`AuthorityKind::ALL`].
    pub(super) authorities: [String; 2],
}

impl SetupDirectory {
    /// Opens the directory of `deployment`, and initializes it if it is missing or empty.
    pub(super) fn create(root: &Path, deployment: &Deployment) -> Result<Self, Failure> {
        create_folder(root).map_err(|error| unusable("create", root, &error))?;
        let this = Self::lock(root).map_err(|error| unusable("open", root, &error))?;
        if !this.has(RECORD) {
            this.initialize(deployment)?;
        }
        let recorded = this.record()?.deployment;
        if recorded == *deployment {
            return Ok(this);
        }
        let (root, others) = (root.display(), "for another cluster, use another directory");
        Err(match recorded {
            Deployment::Machines(machines) => {
                let hosts: Vec<_> = machines.etcd.iter().map(SetupHost::to_string).collect();
                let error = format!("{root} belongs to the cluster on {}", hosts.join(", "));
                Failure::new(Exit::DATA_DIR, error)
                    .hint(format!("add a machine with 'rmctl setup member'; {others}"))
            }
            Deployment::Kubernetes(release) => {
                let error = format!("{root} belongs to {release}");
                Failure::new(Exit::DATA_DIR, error).hint(format!(
                    "renew its certificates with 'rmctl setup renew'; {others}"
                ))
            }
        })
    }

    /// Opens a directory that has been initialized.
    pub(super) fn open(root: &Path) -> Result<Self, Failure> {
        let hint =
            "specify a directory that 'rmctl setup cluster' or 'rmctl setup kubernetes' wrote";
        let this = Self::lock(root).map_err(|error| unusable("open", root, &error).hint(hint))?;
        if this.has(RECORD) {
            return Ok(this);
        }
        let error = format!("{} has no {RECORD}", root.display());
        Err(Failure::new(Exit::DATA_DIR, error).hint(hint))
    }

    fn initialize(&self, deployment: &Deployment) -> Result<(), Failure> {
        let keys = AuthorityKind::ALL.map(AuthorityKind::key_file);
        let is_ours = |name: &str| keys.contains(&name) || name.starts_with(TEMPORARY_PREFIX);
        if let Some(other) = self.list("")?.iter().find(|name| !is_ours(name)) {
            let error = format!("{} already contains {other}", self.root().display());
            return Err(
                Failure::new(Exit::DATA_DIR, error).hint("specify a new or empty directory")
            );
        }
        self.restrict("", 0o700)?;
        let [rm, etcd] = keys.map(|file| certificates::load_or_create_key(self, file));
        let record = SetupRecord {
            deployment: deployment.clone(),
            authorities: [rm?, etcd?].map(|key| certificates::fingerprint(&key)),
        };
        self.write_once(RECORD, &(crate::io::output::json(&record) + "\n"), PUBLIC)
    }

    /// Records a change of the deployment.
    pub(super) fn update_record(&self, deployment: Deployment) -> Result<(), Failure> {
        let record = SetupRecord {
            deployment,
            ..self.record()?
        };
        self.replace(RECORD, &(crate::io::output::json(&record) + "\n"), PUBLIC)
    }

    pub(super) fn record(&self) -> Result<SetupRecord, Failure> {
        serde_json::from_str(&self.read(RECORD)?).map_err(|error| {
            unusable("read", &self.path(RECORD), &error).hint("restore the file from a backup")
        })
    }
}
