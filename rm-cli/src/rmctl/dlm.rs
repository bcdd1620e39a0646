//! `rmctl dlm`: manages this host's lockspaces, and runs programs that use the local daemon in
//! place of the kernel's lock manager.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use rm_dlm::packet::{
    Answer, Code, Leave, List, Name, Open, PACKET_MAX, Request, SOCKET_VARIABLE, VERSION,
};
use schemars::JsonSchema;
use serde::Serialize;

use crate::args::{DlmArgs, DlmCommand, find_dlm_socket};
use crate::host::dlm_files::Files;
use crate::host::dlm_socket::DlmCaller;
use crate::io::exit::{Exit, Failure};
use crate::io::inherited;
use crate::io::output::{Listing, Output, hex, readable};

/// The hint shown when the daemon is unreachable.
const NO_DAEMON: &str =
    "start an agent with --dlm on this host, or name its socket with --socket or RM_DLM_SOCKET";

/// The mount point of the kernel's configfs.
const CONFIG: &str = "/sys/kernel/config";
/// The environment variable that holds the dynamic loader's search path.
const LIBRARIES: &str = "LD_LIBRARY_PATH";

/// A lockspace that this host has joined or still has locks in.
#[derive(JsonSchema, Serialize)]
pub(crate) struct SpaceLine {
    /// The name in human-readable form. Non-text bytes are escaped as `\xNN`.
    name: String,
    /// The exact name, as hexadecimal bytes.
    name_hex: String,
    /// The number of locks in the lockspace that programs on this host hold, or left held when they
    /// exited.
    locks: u64,
}

pub(crate) fn run(args: DlmArgs, output: Output) -> Result<Exit, Failure> {
    let socket = args.socket.unwrap_or_else(find_dlm_socket);
    match args.command {
        DlmCommand::Ls => list(&socket, output),
        DlmCommand::Join { name } => {
            let open = Open {
                version: VERSION,
                how: 1,
                name,
            };
            done(&socket, &name, Request::Open(open))
        }
        DlmCommand::Leave { force, name } => {
            let is_forced = force.into();
            done(&socket, &name, Request::Leave(Leave { is_forced, name }))
        }
        DlmCommand::Exec { library, command } => Err(exec(&socket, &library, &command)),
    }
}

fn connect(socket: &Path) -> Result<DlmCaller, Failure> {
    DlmCaller::connect(socket).map_err(|error| {
        let (exit, what) = match error.kind() {
            io::ErrorKind::PermissionDenied => (Exit::DENIED, "this user may not open"),
            _ => (Exit::UNAVAILABLE, "cannot connect to"),
        };
        let error = format!("{what} {}: {error}", socket.display());
        Failure::new(exit, error).hint(NO_DAEMON)
    })
}

fn call(daemon: &DlmCaller, request: Request) -> Result<Answer, Failure> {
    let mut room = [0; PACKET_MAX];
    let answer = daemon.call(&request.encode(), &mut room);
    let answer = answer.map_err(|error| Failure::system("the daemon is not responding", &error))?;
    let differs = || Failure::new(Exit::PROTOCOL, "the daemon runs a different version");
    Answer::decode(answer).ok_or_else(|| differs().hint("restart rmd"))
}

fn list(socket: &Path, output: Output) -> Result<Exit, Failure> {
    let daemon = connect(socket)?;
    let mut after = Name::default();
    let mut listing = Listing::new(output, &["LOCKSPACE", "LOCKS"]);
    loop {
        let list = List {
            version: VERSION,
            after,
        };
        let answer = call(&daemon, Request::List(list))?;
        match Code::of(answer.code) {
            Some(Code::Done) => {}
            Some(Code::NotFound) => break,
            _ => return Err(refused("lockspaces", &answer)),
        }
        after = answer.name;
        let line = SpaceLine {
            name: readable(after.as_slice()),
            name_hex: hex(after.as_slice()),
            locks: answer.result,
        };
        listing.add(line, |line| vec![line.name, line.locks.to_string()])?;
    }

    listing.finish(Some("this host has not joined any lockspace"))?;
    Ok(Exit::OK)
}

fn done(socket: &Path, name: &Name, request: Request) -> Result<Exit, Failure> {
    let answer = call(&connect(socket)?, request)?;
    match Code::of(answer.code) {
        Some(Code::Done) => Ok(Exit::OK),
        _ => Err(refused(&readable(name.as_slice()), &answer)),
    }
}

/// Converts the daemon's refusal into a failure with a hint.
fn refused(what: &str, answer: &Answer) -> Failure {
    let (exit, error, hint) = match Code::of(answer.code) {
        Some(Code::Busy) => (
            Exit::NOT_DONE,
            "the lockspace still has locks",
            "stop the programs that hold them, or add --force to release orphaned locks",
        ),
        Some(Code::NotFound) => (
            Exit::NOT_DONE,
            "this host has not joined it",
            "run 'rmctl dlm ls' to list the joined lockspaces",
        ),
        Some(Code::NotAllowed) => (
            Exit::DENIED,
            "denied by the server's access rules",
            "ask the server's administrator for a rule that allows it",
        ),
        Some(Code::NotConnected) => (
            Exit::UNAVAILABLE,
            "there is no connection to the cluster",
            "check 'rmctl status'",
        ),
        _ => (
            Exit::PROTOCOL,
            "the daemon refused it",
            "use the same version of 'rmctl' and 'rmd'",
        ),
    };
    Failure::new(exit, format_args!("{what}: {error}")).hint(hint)
}

/// Replaces this process with `command`, set up to load our `libdlm` and to see the daemon's
/// emulated configfs files. Returns only on failure.
fn exec(socket: &Path, library: &Path, command: &[OsString]) -> Failure {
    let files = Files::root(socket);
    if !files.is_dir() {
        let error = format!("{} does not exist", files.display());
        return Failure::unavailable(error).hint(NO_DAEMON);
    }
    if !library.join("libdlm.so.3").exists() {
        let error = format!("there is no libdlm.so.3 in {}", library.display());
        return Failure::config(error)
            .hint("install the package rmd, or name the directory with --library");
    }
    if let Err(error) = show(&files) {
        return Failure::system("cannot mount the lock manager's files in /sys", &error)
            .hint("run it as root");
    }
    let before = env::var_os(LIBRARIES).filter(|dirs| !dirs.is_empty());
    let libraries = [Some(library.as_os_str()), before.as_deref()];
    let libraries: Vec<&OsStr> = libraries.into_iter().flatten().collect();
    let error = inherited::pass_all(&mut Command::new(&command[0]))
        .args(&command[1..])
        .env(LIBRARIES, libraries.join(OsStr::new(":")))
        .env(SOCKET_VARIABLE, socket)
        .exec();
    crate::rmctl::lock::cannot_run(&command[0], &error)
}

/// Mounts `files` over the kernel's configfs, in a private mount namespace.
fn show(files: &Path) -> io::Result<()> {
    let nothing = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS)?;
    // Later mounts propagate into this namespace, but not out of it.
    let propagation = MsFlags::MS_REC | MsFlags::MS_SLAVE;
    mount(nothing, "/", nothing, propagation, nothing)?;
    if !Path::new(CONFIG).is_dir() {
        // This kernel has no configfs, so create the mount point on a tmpfs.
        let parent = Path::new(CONFIG).parent().unwrap_or(Path::new("/sys"));
        let (source, file_system) = (Some("none"), Some("tmpfs"));
        mount(source, parent, file_system, MsFlags::empty(), nothing)?;
        fs::create_dir(CONFIG)?;
    }
    mount(Some(files), CONFIG, nothing, MsFlags::MS_BIND, nothing)?;
    Ok(())
}
