//! The environment variables that describe the held locks to the command.
//!
//! Calls to `rmctl lock` can be nested. `RM_LOCK`, `RM_MODE`, `RM_FENCE` and `RM_PATH_FENCES`
//! describe only the innermost call. `RM_HOLDS` has one line for each enclosing call that holds
//! fencing tokens, outermost first:
//!
//! ```text
//! TYPE ENDPOINT,ENDPOINT OPERATION NAME=TOKEN NAME=TOKEN
//! ```
//!
//! An empty field is written as `-`. Names and endpoints are [escaped](crate::io::escape).
//!
//! Calls with `--file` have no line. If the list exceeds [`HOLDS_BYTES_MAX`], the variable starts
//! with `overflow` and `rmctl txn put` fails. If a script sets `RM_LOCK` and `RM_FENCE` to other
//! locks, those locks fence the transaction too.

use std::env;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::process::Command;

use rm_core::id::TypeId;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::PathFence;
use rm_node::Address;

use super::acquire::Taken;
use crate::args::{describe_type, parse_type};
use crate::io::escape::{escape, unescape};
use crate::io::exit::Failure;
use crate::io::output::join;
use crate::remote::endpoints::addresses;
use crate::remote::nesting::{self, CALLS, HOLDS};

/// Maximum length of `RM_HOLDS`. Linux refuses to start a process with a variable of 128 KiB or
/// more.
const HOLDS_BYTES_MAX: usize = 120 * 1_024;
/// The value that `RM_HOLDS` is set to if the list of locks is too long. The command still runs,
/// but cannot make a fenced write, because the list would be incomplete.
const OVERFLOW: &str = "overflow";
const EMPTY_FIELD: &str = "-";

/// Lock names with their fencing tokens.
pub(crate) type NamedTokens = Vec<(Vec<u8>, u64)>;

/// The locks of one `rmctl lock` or `rmctl op run` invocation, stored as one line of `RM_HOLDS`.
#[derive(Debug)]
pub(crate) struct CallHolds {
    pub(crate) type_id: TypeId,
    /// The lock service that issued the tokens. Empty if it is not known.
    pub(crate) endpoints: Vec<String>,
    /// The ID of the operation, if the locks were taken by `rmctl op run`.
    pub(crate) operation: Option<String>,
    pub(crate) locks: NamedTokens,
}

impl CallHolds {
    /// Returns the locks held by all enclosing `rmctl` invocations, outermost first.
    pub(crate) fn inherited() -> Result<Vec<Self>, Failure> {
        let text = env::var_os(HOLDS).unwrap_or_default();
        if text.as_bytes().starts_with(OVERFLOW.as_bytes()) {
            let error = "the enclosing calls hold more locks than RM_HOLDS can list";
            let hint = "use fewer locks or shorter names, or unset RM_HOLDS for an unfenced write";
            return Err(Failure::usage(error).hint(hint));
        }
        let calls = text
            .to_str()
            .and_then(|text| text.lines().map(Self::decode).collect());
        calls.ok_or_else(|| {
            Failure::usage("RM_HOLDS is malformed")
                .hint("pass it on exactly as 'rmctl lock' sets it, with its newlines")
        })
    }

    fn encode(&self) -> String {
        let field = |text: String| match text.is_empty() {
            true => EMPTY_FIELD.into(),
            false => text,
        };
        let escaped = |endpoint: &String| escape(endpoint.as_bytes(), &[',']);
        let head = [
            describe_type(self.type_id),
            field(join(self.endpoints.iter().map(escaped), ",")),
            field(self.operation.clone().unwrap_or_default()),
        ];
        let locks = self.locks.iter();
        let locks = locks.map(|(name, token)| format!("{}={token}", escape(name, &['='])));
        join(head.into_iter().chain(locks), " ")
    }

    fn decode(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        let type_id = parse_type(fields.next()?).ok()?;
        let endpoints = fields.next()?.split(',').filter(|it| *it != EMPTY_FIELD);
        let endpoints = endpoints.map(|it| String::from_utf8(unescape(it.as_bytes()).ok()?).ok());
        let operation = Some(fields.next()?).filter(|it| *it != EMPTY_FIELD);
        let locks = fields.map(|lock| {
            let (name, token) = lock.split_once('=')?;
            Some((unescape(name.as_bytes()).ok()?, token.parse().ok()?))
        });
        Some(Self {
            type_id,
            endpoints: endpoints.collect::<Option<_>>()?,
            operation: operation.map(String::from),
            locks: locks.collect::<Option<_>>()?,
        })
    }
}

/// Sets the environment variables that describe `taken`, and removes inherited variables that would
/// contradict them.
pub(crate) fn export(taken: &Taken, command: &mut Command) {
    let fences = taken.fences();
    let names: Vec<_> = fences.iter().map(|(name, _)| *name).collect();
    command.env("RM_LOCK", OsString::from_vec(names.join(&b'\n')));
    command.env("RM_MODE", taken.mode());
    match &taken.path_fences()[..] {
        [] => command.env_remove("RM_PATH_FENCES"),
        fences => command.env("RM_PATH_FENCES", path_fence_lines(fences)),
    };
    if !taken.is_fenced() {
        command.env_remove("RM_FENCE");
        return;
    }
    let tokens = fences.iter().map(|(_, token)| token);
    command.env("RM_FENCE", join(tokens, "\n"));
    if taken.is_null() {
        // `innermost_type` recognizes only the null mode of the six-mode lock.
        if taken.type_id() != rm_dlm::DlmType::ID {
            command.env_remove("RM_FENCE");
        }
        return;
    }
    // An `rmctl lock` nested in `rmctl op run` keeps the variables that `op run` has set.
    let operation = taken.operation().map(|working| {
        let id = working.operation.id().to_string();
        command.env("RM_OP", &id).env_remove("RM_JOURNAL");
        command.envs(working.journal.iter().map(|node| ("RM_JOURNAL", node)));
        id
    });
    let own = CallHolds {
        type_id: taken.type_id(),
        endpoints: taken.issuer.clone(),
        operation,
        locks: Vec::from_iter(fences.iter().map(|(name, token)| (name.to_vec(), *token))),
    };
    let mut holds = env::var_os(HOLDS).unwrap_or_default();
    if !holds.is_empty() {
        holds.push("\n");
    }
    holds.push(own.encode());
    let fits = holds.len() <= HOLDS_BYTES_MAX;
    command.env(HOLDS, if fits { &holds } else { OsStr::new(OVERFLOW) });
    if let Some(boot) = taken.boot {
        command.env(CALLS, nesting::calls_for_command(boot));
    }
}

/// Formats each level of a path as a line `TOKEN PATH`.
///
/// A store must get the same path from every interface, so only a line break is escaped.
fn path_fence_lines(fences: &[PathFence]) -> OsString {
    let lines = fences.iter().map(|fence| {
        let parts = Vec::from_iter(fence.path.split(|byte| *byte == b'\n'));
        let token = format!("{} ", fence.token).into_bytes();
        [token, parts.join(&br"\x0a"[..])].concat()
    });
    OsString::from_vec(Vec::from_iter(lines).join(&b'\n'))
}

/// Resolves `endpoints` to addresses that remain valid if the working directory changes.
pub(crate) fn portable_addresses(endpoints: &[String]) -> Vec<String> {
    let absolute = |text: &str| {
        let Ok(Address::Unix(path)) = text.parse() else {
            return None;
        };
        let text = format!("unix:{}", std::path::absolute(path).ok()?.to_str()?);
        // The absolute path may be too long for a socket.
        text.parse::<Address>().is_ok().then_some(text)
    };
    let given = addresses(endpoints).unwrap_or_default().into_iter();
    given.map(|text| absolute(&text).unwrap_or(text)).collect()
}

/// Returns the resource type of the locks in `RM_LOCK`, or `None` if they are held in the null mode
/// and so cannot protect a write.
///
/// If a script has unset `RM_HOLDS`, the type is inferred from `RM_MODE`. If `RM_HOLDS` is set, any
/// lock that it does not list was added by a script and is treated as a read-write lock.
pub(crate) fn innermost_type(calls: &[CallHolds]) -> Option<TypeId> {
    let mode = env::var("RM_MODE").unwrap_or_default();
    let is_mode = |name: &str| mode.eq_ignore_ascii_case(name);
    if is_mode(rm_dlm::Mode::Nl.name()) {
        None
    } else if calls.is_empty() && ["cr", "cw", "pr", "pw", "ex"].into_iter().any(is_mode) {
        Some(rm_dlm::DlmType::ID)
    } else {
        Some(rm_rwlock::RwLockType::ID)
    }
}

/// Returns the locks in `RM_LOCK` and `RM_FENCE`, or an empty list if either variable is not set.
pub(crate) fn innermost_locks() -> Result<NamedTokens, Failure> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    let (Some(names), Some(tokens)) = (variable("RM_LOCK"), variable("RM_FENCE")) else {
        return Ok(Vec::new());
    };
    let parse = |text: &str| text.lines().map(|token| token.parse().ok()).collect();
    let malformed = || Failure::usage("RM_FENCE must have a fencing token on each line");
    let tokens: Vec<u64> = tokens.to_str().and_then(parse).ok_or_else(malformed)?;
    let names = names.as_bytes();
    // Names are separated by newlines, so a name that contains one is always the only lock of its
    // call. Recognize such a name by finding it in `RM_HOLDS`.
    if let [token] = tokens[..] {
        let mut held = CallHolds::inherited()?
            .into_iter()
            .flat_map(|call| call.locks);
        if let Some(lock) = held.find(|lock| lock.0 == names && lock.1 == token) {
            return Ok(vec![lock]);
        }
    }
    let names = names.strip_suffix(b"\n").unwrap_or(names);
    let names = Vec::from_iter(names.split(|byte| *byte == b'\n').map(<[u8]>::to_vec));
    if names.len() != tokens.len() {
        let error = "RM_LOCK and RM_FENCE must have the same number of lines";
        return Err(Failure::usage(error).hint(
            "a name that contains a line break must be passed on exactly as 'rmctl lock' sets it",
        ));
    }
    Ok(names.into_iter().zip(tokens).collect())
}
