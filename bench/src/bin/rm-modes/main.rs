//! A benchmark of locks of six modes, by the five figures that are published for the lock manager of the Linux kernel: from Rust,
//! and from a C program through `libdlm`.
//!
//! The other's figures are of another machine, and of another time. They say what was thought of as quick.
//!
//! ```text
//! cargo xtask bench dlm
//! ```

mod c;
mod rust;

use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

/// How often each operation is done; the median counts.
const TURNS: usize = 2_000;

/// What is measured, with the kernel's microseconds on a processor of 700 MHz.
const FIGURES: [(&str, f64); 5] = [
    ("new lock, of which the credit is here", 32.0),
    ("conversion, of which the credit is here", 6.2),
    ("conversion up, over the network", 250.0),
    ("conversion down, over the network", 58.0),
    ("new lock, over the network", 380.0),
];

/// Microseconds of each of the figures.
type Measured = [f64; 5];

fn main() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let data = data.display().to_string();
    let server = Daemon::start(&dir, &["--listen", "127.0.0.1:0", "--data-dir", &data]);
    let rust = rust::run(&server.address);
    let agent = Daemon::start(&dir, &["--agent", "--dlm", "--creditor", &server.address]);
    let c = c::run(&dir);
    drop(agent);

    println!(
        "microseconds, over loopback{:>24}{:>12}{:>26}",
        "in Rust", "in C", "kernel, at 700 MHz"
    );
    for (index, (what, kernel)) in FIGURES.into_iter().enumerate() {
        let cell = |measured: Option<Measured>| match measured {
            Some(measured) => format!("{:.2}", measured[index]),
            None => "-".into(),
        };
        println!(
            "{what:<40}{:>11}{:>12}{kernel:>26}",
            cell(Some(rust)),
            cell(c)
        );
    }
}

/// `rmd`, which is killed at the end.
struct Daemon {
    child: Child,
    address: String,
}

impl Daemon {
    fn start(dir: &TempDir, args: &[&str]) -> Self {
        let own = std::env::current_exe().expect("this program");
        let mut child = Command::new(own.with_file_name("rmd"))
            .env("RUNTIME_DIRECTORY", dir.path().join("run"))
            .args(["--json", "--log", "warn"])
            .args(args)
            .stdout(Stdio::piped())
            .spawn()
            .expect("rmd lies beside this program");
        let stdout = child.stdout.take().expect("piped");
        let mut lines = std::io::BufRead::lines(std::io::BufReader::new(stdout));
        let ready = lines.next().expect("a line").expect("a text");
        let ready: serde_json::Value = serde_json::from_str(&ready).expect("an object");
        let address = ready["address"].as_str().expect("an address").to_owned();
        Self { child, address }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
