//! `rmctl dlm`: lockspaces of this host, and programs that take its daemon for the kernel's lock manager.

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

use crate::args::{DlmArgs, DlmCommand, default_dlm_socket};
use crate::host::dlm_files::Files;
use crate::host::dlm_socket::DlmCaller;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{self, Output, hex, readable};

/// The hint for a daemon that does not answer.
const NO_DAEMON: &str =
    "start 'rmd --agent --dlm' on this host, or name its socket with --socket or RM_DLM_SOCKET";

/// The directory where the kernel shows its configuration.
const CONFIG: &str = "/sys/kernel/config";
/// The variable by which the loader of programs finds libraries.
const LIBRARIES: &str = "LD_LIBRARY_PATH";

/// A lockspace that this host has joined or still has locks in.
#[derive(JsonSchema, Serialize)]
pub(crate) struct SpaceLine {
    /// The name, readable: bytes that are no text as `\xNN`.
    name: String,
    /// The name exactly: its bytes in hexadecimal.
    name_hex: String,
    /// The locks that programs of this host have in it, or have left behind.
    locks: u64,
}

pub(crate) fn run(args: DlmArgs, output: Output) -> Result<Exit, Failure> {
    let socket = args.socket.unwrap_or_else(default_dlm_socket);
    match args.command {
        DlmCommand::Ls => list(&socket, output),
        DlmCommand::Join { name } => join(&socket, &name),
        DlmCommand::Leave { force, name } => leave(&socket, &name, force),
        DlmCommand::Exec { library, command } => Err(exec(&socket, &library, &command)),
    }
}

fn connect(socket: &Path) -> Result<DlmCaller, Failure> {
    DlmCaller::connect(socket).map_err(|error| {
        let (exit, what) = match error.kind() {
            io::ErrorKind::PermissionDenied => (Exit::DENIED, "this user may not open"),
            _ => (Exit::UNAVAILABLE, "nobody answers at"),
        };
        let error = format_args!("{what} {}: {error}", socket.display());
        Failure::new(exit, error).hint(NO_DAEMON)
    })
}

fn call(daemon: &DlmCaller, request: Request) -> Result<Answer, Failure> {
    let mut room = [0; PACKET_MAX];
    let answer = daemon.call(&request.encode(), &mut room);
    let answer = answer.map_err(|error| Failure::system("the daemon does not answer", &error))?;
    let differs = || Failure::new(Exit::PROTOCOL, "the daemon is of another version");
    Answer::decode(answer).ok_or_else(|| differs().hint("restart rmd"))
}

fn list(socket: &Path, output: Output) -> Result<Exit, Failure> {
    let daemon = connect(socket)?;
    let mut after = Name::default();
    let mut rows = vec![["LOCKSPACE", "LOCKS"].map(String::from).to_vec()];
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
        if output.is_json() {
            output::line(&output::json(&line))?;
        } else {
            rows.push(vec![line.name, line.locks.to_string()]);
        }
    }
    if output.is_json() {
        return Ok(Exit::OK);
    }
    if rows.len() == 1 {
        output.notice("rmctl", "this host has joined no lockspace");
        return Ok(Exit::OK);
    }
    output::line(&output::table(&rows))?;
    Ok(Exit::OK)
}

fn join(socket: &Path, name: &Name) -> Result<Exit, Failure> {
    let open = Open {
        version: VERSION,
        how: 1,
        name: *name,
    };
    done(socket, name, Request::Open(open))
}

fn leave(socket: &Path, name: &Name, is_forced: bool) -> Result<Exit, Failure> {
    let leave = Leave {
        is_forced: is_forced.into(),
        name: *name,
    };
    done(socket, name, Request::Leave(leave))
}

fn done(socket: &Path, name: &Name, request: Request) -> Result<Exit, Failure> {
    let answer = call(&connect(socket)?, request)?;
    match Code::of(answer.code) {
        Some(Code::Done) => Ok(Exit::OK),
        _ => Err(refused(&readable(name.as_slice()), &answer)),
    }
}

/// The failure of a call that the daemon refused.
fn refused(what: &str, answer: &Answer) -> Failure {
    let (exit, error, hint) = match Code::of(answer.code) {
        Some(Code::Busy) => (
            Exit::NOT_DONE,
            "there are locks in it",
            "end the programs that hold them, or add --force to release what they left behind",
        ),
        Some(Code::NotFound) => (
            Exit::NOT_DONE,
            "this host has not joined it",
            "'rmctl dlm ls' tells what it has joined",
        ),
        Some(Code::NotAllowed) => (
            Exit::DENIED,
            "a rule of the server forbids it",
            "ask whoever runs the server for a rule that allows it",
        ),
        Some(Code::NotConnected) => (
            Exit::UNAVAILABLE,
            "there is no connection to the cluster",
            "look at 'rmctl status'",
        ),
        _ => (
            Exit::PROTOCOL,
            "the daemon refused it",
            "give 'rmctl' and 'rmd' the same version",
        ),
    };
    Failure::new(exit, format_args!("{what}: {error}")).hint(hint)
}

/// Becomes a program that finds our library and the files of a lock manager; returns only where it cannot.
fn exec(socket: &Path, library: &Path, command: &[OsString]) -> Failure {
    let files = Files::root(socket);
    if !files.is_dir() {
        let error = format_args!("there is no {}", files.display());
        return Failure::new(Exit::UNAVAILABLE, error).hint(NO_DAEMON);
    }
    if !library.join("libdlm.so.3").exists() {
        let error = format_args!("there is no libdlm.so.3 in {}", library.display());
        return Failure::new(Exit::CONFIG, error)
            .hint("install the package rmd, or name the directory with --library");
    }
    if let Err(error) = show(&files) {
        return Failure::system("cannot show the program a lock manager in /sys", &error)
            .hint("run it as root");
    }
    let before = env::var_os(LIBRARIES).filter(|dirs| !dirs.is_empty());
    let libraries = [Some(library.as_os_str()), before.as_deref()];
    let libraries: Vec<&OsStr> = libraries.into_iter().flatten().collect();
    let error = Command::new(&command[0])
        .args(&command[1..])
        .env(LIBRARIES, libraries.join(OsStr::new(":")))
        .env(SOCKET_VARIABLE, socket)
        .exec();
    crate::rmctl::lock::cannot_run(&command[0], &error)
}

/// Shows `files` where the kernel has its configuration, to this process alone.
fn show(files: &Path) -> io::Result<()> {
    let nothing = None::<&str>;
    unshare(CloneFlags::CLONE_NEWNS)?;
    // What is mounted outside from now on is seen here, and not the other way round.
    mount(
        nothing,
        "/",
        nothing,
        MsFlags::MS_REC | MsFlags::MS_SLAVE,
        nothing,
    )?;
    if !Path::new(CONFIG).is_dir() {
        // This kernel can have no such configuration.
        let parent = Path::new(CONFIG).parent().unwrap_or(Path::new("/sys"));
        mount(
            Some("none"),
            parent,
            Some("tmpfs"),
            MsFlags::empty(),
            nothing,
        )?;
        fs::create_dir(CONFIG)?;
    }
    mount(Some(files), CONFIG, nothing, MsFlags::MS_BIND, nothing)?;
    Ok(())
}
