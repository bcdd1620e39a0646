//! `rmctl setup member --replace`: moves a member, and its etcd server, to a machine with a new name.
//!
//! The old member's folder is moved after all settings have changed. Repeating the command
//! completes an interrupted run.
//!
//! The file `replaces` in the new member's folder lists the machines that `deploy` must remove.

use super::certificates::CertificateIssuer;
use super::directory::{PUBLIC, SetupDirectory};
use super::machines::{ETCD_CLIENT_PORT, Machines, RMD_PORT, has_agent};
use super::record::Deployment;
use crate::args::SetupHost;
use crate::io::exit::Failure;

impl Machines {
    pub(super) fn replace_member(
        &self,
        old: &SetupHost,
        new: &SetupHost,
        issuer: &mut CertificateIssuer<'_>,
    ) -> Result<(), Failure> {
        let directory = issuer.directory;
        let has_folder = |folder: String| directory.has(&format!("{folder}/rmd.toml"));
        let is_repeated = !has_folder(format!("members/{old}"))
            && has_folder(format!("retired/{old}"))
            && has_folder(format!("members/{new}"));
        if is_repeated {
            return self.write_all(issuer);
        }
        self.check_replacement(directory, old, new)?;

        let renamed = |host: &SetupHost| if host == old { new } else { host }.clone();
        let mut etcd: Vec<_> = self.etcd.iter().map(renamed).collect();
        etcd.sort();
        let next = Self { etcd };

        // The new member keeps the changes that were made to the old one's settings.
        let name = |host: &SetupHost| format!("\"{}\"", host.node_name());
        let address = |host: &SetupHost| format!("\"{}\"", host.with_port(RMD_PORT));
        let settings = directory.read(&format!("members/{old}/rmd.toml"))?;
        let settings = settings.replace(&name(old), &name(new));
        let settings = settings.replace(&address(old), &address(new));
        directory.write_once(&format!("members/{new}/rmd.toml"), &settings, PUBLIC)?;

        // If the old member was never deployed, the machine that it replaced is still running.
        let pending = format!("members/{old}/replaces");
        let pending = match directory.has(&pending) {
            true => directory.read(&pending)?,
            false => String::new(),
        };
        let still_running = pending.lines().filter(|host| *host != new.to_string());
        let retired: String = still_running.flat_map(|host| [host, "\n"]).collect();
        let retired = format!("{retired}{old}\n");
        directory.replace(&format!("members/{new}/replaces"), &retired, PUBLIC)?;

        self.update_addresses(directory, &next)?;
        directory.update_record(Deployment::Machines(next.clone()))?;
        directory.move_folder(&format!("members/{old}"), &format!("retired/{old}"))?;
        next.write_all(issuer)
    }

    fn check_replacement(
        &self,
        directory: &SetupDirectory,
        old: &SetupHost,
        new: &SetupHost,
    ) -> Result<(), Failure> {
        let has_both = self.etcd.contains(old) && self.etcd.contains(new);
        if !directory.has(&format!("members/{old}/rmd.toml")) {
            let error = format!("{old} is not a member");
            return Err(Failure::usage(error).hint("name a folder in 'members'"));
        }
        if old == new || has_both || has_agent(directory, new) {
            let error = format!("{new} is already in use");
            return Err(Failure::usage(error).hint("specify an empty machine"));
        }
        if self.etcd == [old.clone()] {
            let error = format!("{old} runs the only etcd server");
            return Err(Failure::usage(error).hint("set up a new cluster instead"));
        }
        Ok(())
    }

    /// Replaces the lists of the first members in all settings.
    fn update_addresses(&self, directory: &SetupDirectory, next: &Self) -> Result<(), Failure> {
        let etcd = |machines: &Self| machines.addresses(ETCD_CLIENT_PORT);
        let creditors = |machines: &Self| machines.addresses(RMD_PORT);
        let lists = [
            ("members", "rmd.toml", etcd(self), etcd(next)),
            ("members", "etcd.env", self.etcd_peers(), next.etcd_peers()),
            ("clients", "agent.env", creditors(self), creditors(next)),
        ];

        for (folder, name, before, after) in lists {
            for host in directory.hosts(folder)? {
                let file = format!("{folder}/{host}/{name}");
                if directory.has(&file) {
                    let text = directory.read(&file)?.replace(&before, &after);
                    directory.replace(&file, &text, PUBLIC)?;
                }
            }
        }
        Ok(())
    }
}
