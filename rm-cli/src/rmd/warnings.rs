//! Warnings about settings that are valid, but have no effect or probably do not do what was
//! intended.
//!
//! Ineffective settings are not errors, because the server still works, and one file may be shared
//! by servers with different roles.

use std::env;
use std::path::Path;

use rm_dlm::counter::Width;

use super::settings::{ADDRESSES, DaemonSettings, SettingSource};
use super::values::literal_address;
use crate::io::output::is_invisible;

/// Settings that only a cluster member uses.
const CLUSTER_KEYS: [&str; 9] = [
    "cluster",
    "weight",
    "member-promises",
    "etcd-prefix",
    "etcd-ca",
    "etcd-cert",
    "etcd-key",
    "etcd-user",
    "etcd-password-file",
];
/// Settings that only an agent with `--dlm` uses.
#[cfg(target_os = "linux")]
const DLM_KEYS: [&str; 3] = ["dlm-socket-mode", "dlm-cluster", "dlm-on-lost"];
/// Settings whose value is a path.
const PATH_KEYS: [&str; 12] = [
    "data-dir",
    "lock-types",
    "rules",
    "dlm-socket",
    "tls-cert",
    "tls-key",
    "tls-ca",
    "tls-client-ca",
    "etcd-ca",
    "etcd-cert",
    "etcd-key",
    "etcd-password-file",
];
/// Settings other than addresses that ignore surrounding whitespace.
const TRIMMED_KEYS: [&str; 5] = [
    "log",
    "lease",
    "drain-timeout",
    "socket-mode",
    "dlm-socket-mode",
];
const LOG_LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// The length from which a misspelled word may have two mistakes instead of one.
const LONG_WORD_BYTES: usize = 10;
/// The quotes of shells and word processors.
const QUOTES: [char; 6] = ['"', '\'', '“', '”', '‘', '’'];

/// Returns all warnings, each prefixed with the source of its setting.
pub(super) fn find(settings: &DaemonSettings) -> Vec<String> {
    let mut found = SettingWarnings {
        settings,
        texts: Vec::new(),
    };
    found.unused_settings();
    found.unused_variables();
    found.misspelled_variables();
    found.misspelled_log_level();
    found.relative_paths();
    found.literal_values();
    found.socket_modes();
    found.plain_text_peers();
    found.value_limit();
    found.texts
}

/// Returns the `known` word of which `word` is a misspelling.
fn correction<'a>(word: &str, known: &'a [impl AsRef<str>]) -> Option<&'a str> {
    let mistakes_max = if word.len() < LONG_WORD_BYTES { 1 } else { 2 };
    let distances = (known.iter().map(AsRef::as_ref))
        .map(|candidate| (strsim::damerau_levenshtein(word, candidate), candidate));
    let (mistakes, closest) = distances.min()?;
    (1..=mistakes_max).contains(&mistakes).then_some(closest)
}

/// The warnings collected so far.
struct SettingWarnings<'a> {
    settings: &'a DaemonSettings,
    texts: Vec<String>,
}

impl SettingWarnings<'_> {
    fn add(&mut self, key: &str, text: &str) {
        self.texts.push(self.settings.with_place(key, text));
    }

    /// Reports each of `keys` that is set to something other than its default.
    fn unused(&mut self, keys: &[&str], why: &str) {
        for key in keys {
            if self.settings.is_customized(key) {
                self.add(key, &format!("{key} has no effect {why}"));
            }
        }
    }

    fn unused_settings(&mut self) {
        let args = &self.settings.args;
        if !args.is_member() {
            let why = "without coordinator etcd=HOST:PORT: this server does not join a cluster";
            self.unused(&CLUSTER_KEYS, why);
        }
        #[cfg(feature = "etcd")]
        if args.advertised().is_none() {
            self.unused(&["advertise"], "without a coordinator or objects");
        }
        if !args.creditor.is_empty() {
            let why = "with a creditor: a relay stores nothing";
            self.unused(&["data-dir", "min-epoch"], why);
            // The systemd unit and the image set this variable for every role.
            if args.wait_if_empty == Some(true)
                && !self.settings.is_from_environment("wait-if-empty")
            {
                self.unused(&["wait-if-empty"], why);
            }
        }
        if args.capacity.session_resources_max > args.capacity.resources_max {
            self.unused(&["session-resources-max"], "above resources-max");
        }
        if !args.listens_on_unix_socket() {
            self.unused(&["socket-mode"], "without a unix: address in listen");
        }
        #[cfg(target_os = "linux")]
        if !args.serving.dlm {
            self.unused(&DLM_KEYS, "without dlm");
        }
        #[cfg(feature = "rustls")]
        if args.tls.tls_ca.is_none() {
            self.unused(&["tls-server-name"], "without tls-ca");
        }
    }

    /// Reports variables such as `RM_LOG` that are named like a setting, but are not read.
    fn unused_variables(&mut self) {
        let unread = DaemonSettings::unread_variables().into_iter();
        let unread = unread.map(|(name, key)| {
            let remedy = format!("use --{key}, or the key {key} in the settings file");
            (name, remedy)
        });
        let missing = super::settings::features::missing_settings();
        let missing = missing.map(|(key, remedy)| (crate::args::variable_name(key), remedy));
        for (name, remedy) in unread.chain(missing) {
            if env::var_os(&name).is_some_and(|value| !value.is_empty()) {
                self.texts.push(format!("{name} has no effect: {remedy}"));
            }
        }
    }

    /// Reports variables such as `RM_RULE` that resemble the variable of a setting.
    fn misspelled_variables(&mut self) {
        let known = DaemonSettings::variables();
        for (name, _) in env::vars_os().filter(|(_, value)| !value.is_empty()) {
            if let Some(name) = name.to_str()
                && name.starts_with("RM_")
                && let Some(meant) = correction(name, &known)
            {
                let text = format!("{name} has no effect: did you mean {meant}?");
                self.texts.push(text);
            }
        }
    }

    /// Reports a word such as `info.` in the log filter, which reads it as the name of a target.
    fn misspelled_log_level(&mut self) {
        let filter = self.settings.args.log.to_ascii_lowercase();
        for word in filter.split(',').map(str::trim) {
            let extended = LOG_LEVELS.into_iter().find(|level| {
                let rest = word.strip_prefix(level);
                rest.is_some_and(|rest| !rest.is_empty() && !rest.contains('='))
            });
            if let Some(level) = correction(word, &LOG_LEVELS).or(extended) {
                let text = format!("{word:?} is no log level: did you mean {level}?");
                self.add("log", &text);
            }
        }
    }

    /// Warns about relative paths in the settings file, which a user might wrongly assume to be
    /// relative to that file.
    fn relative_paths(&mut self) {
        let Ok(working_dir) = env::current_dir() else {
            return;
        };
        for setting in self.settings.told() {
            if let (SettingSource::File { path, .. }, Some(value)) =
                (&setting.source, &setting.value)
                && PATH_KEYS.contains(&&*setting.key)
                && Path::new(value).is_relative()
                && let Some(Ok(dir)) = working_dir.join(path).parent().map(Path::canonicalize)
                && dir != working_dir
            {
                let text = format!(
                    "{value:?} is relative to the working directory {}, not to this file: use an \
                     absolute path",
                    working_dir.display()
                );
                self.add(&setting.key, &text);
            }
        }
    }

    /// Reports text that a shell would have removed, but that `docker run --env-file` keeps.
    fn literal_values(&mut self) {
        for setting in self.settings.told() {
            let key = &setting.key;
            if let Some(value) = &setting.value
                && setting.source != SettingSource::Default
                && let Some(stray) = find_stray_text(key, value)
            {
                let text = format!(
                    "{key} is exactly {value:?}, including {stray}: write only the value itself"
                );
                self.add(key, &text);
            }
        }
    }

    fn socket_modes(&mut self) {
        let args = &self.settings.args;
        let modes = [
            ("socket-mode", args.socket_mode),
            #[cfg(target_os = "linux")]
            ("dlm-socket-mode", args.serving.dlm_socket_mode),
        ];
        for (key, mode) in modes {
            if mode & 0o200 == 0 {
                let text = format!(
                    "mode {mode:03o} does not let the server's own user connect, which needs \
                     write permission: modes are octal, such as 600 or 660"
                );
                self.add(key, &text);
            }
        }
    }

    /// Reports a limit on lock values that is too small for the widest counter.
    fn value_limit(&mut self) {
        let bits = Width::Bits128.bits();
        let limit = self.settings.args.capacity.value_bytes_max;
        let needed = bits as usize / 8;
        if limit < needed {
            let text = format!(
                "a counter of {bits} bits does not fit in {limit} bytes, and its clients would be \
                 disconnected: set value-bytes-max to at least {needed}"
            );
            self.add("value-bytes-max", &text);
        }
    }

    /// Reports servers on other hosts that this server will refuse to connect to.
    fn plain_text_peers(&mut self) {
        let args = &self.settings.args;
        #[cfg(feature = "rustls")]
        if args.tls.tls_ca.is_some() {
            return;
        }
        let peers = args.creditor.iter().map(|address| ("creditor", address));
        #[cfg(feature = "objects")]
        let peers = peers.chain(
            args.object_servers
                .iter()
                .map(|(_, address)| ("object-servers", address)),
        );
        for (key, address) in peers.filter(|_| !args.tls.insecure) {
            if literal_address(address).is_some_and(|it| !it.ip().to_canonical().is_loopback()) {
                let text = format!(
                    "connecting to {address} will fail: another host needs tls-ca, or insecure \
                     on a trusted network"
                );
                self.add(key, &text);
            }
        }
    }
}

/// Describes the part of a setting's `value` that is probably unintended.
fn find_stray_text(key: &str, value: &str) -> Option<&'static str> {
    // A shell interprets this setting, so only quotes around the whole command are a mistake.
    if key == "dlm-on-lost" {
        let quote = value.matches(QUOTES).next()?;
        let inside = value.trim().strip_prefix(quote)?.strip_suffix(QUOTES)?;
        return (!inside.contains(quote)).then_some("quotes");
    }

    let is_trimmed = ADDRESSES.contains(&key) || TRIMMED_KEYS.contains(&key);
    let value = if is_trimmed { value.trim() } else { value };
    if value.starts_with(QUOTES) || value.ends_with(QUOTES) {
        Some("quotes")
    } else if value.split_whitespace().any(|word| word.starts_with('#')) {
        Some("a comment")
    } else if value.contains('$') {
        Some("an unexpanded variable")
    } else if value.trim() != value || value.contains(is_invisible) {
        Some("spaces or invisible characters")
    } else {
        None
    }
}
