//! `rmctl completions` and `rmctl man`: shell completion scripts and man pages. Both are generated
//! from the argument definitions, so they always match `--help`.

use std::io::{self, Write as _};
use std::path::Path;

use clap::{Command, CommandFactory as _};
use clap_mangen::Man;

use crate::args::{CompletionsArgs, ManArgs, Rmctl, Rmd};
use crate::io::exit::{Exit, Failure};
use crate::io::output::check_written;

/// Prints the completion script for one shell.
pub(crate) fn completions(args: &CompletionsArgs) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut visible(), "rmctl", &mut script);
    check_written(io::stdout().write_all(&script))?;
    Ok(Exit::OK)
}

/// Prints the man page of `rmctl`, or writes all man pages to a directory.
pub(crate) fn pages(args: &ManArgs) -> Result<Exit, Failure> {
    let Some(dir) = &args.dir else {
        let page = page(visible());
        let page = page.map_err(|error| Failure::system("cannot generate the man page", &error))?;
        check_written(io::stdout().write_all(&page))?;
        return Ok(Exit::OK);
    };
    let written = write_all(dir);
    written.map_err(|error| {
        let what = format!("cannot write to {}", dir.display());
        Failure::system(&what, &error).hint("specify an existing, writable directory")
    })?;
    Ok(Exit::OK)
}

/// Returns the `rmctl` command definition without its hidden internal subcommands.
fn visible() -> Command {
    let all = Rmctl::command();
    let commands = all.get_subcommands();
    let commands = commands.filter(|command| !command.is_hide_set()).cloned();
    let about = all.get_about().cloned().unwrap_or_default();
    Command::new("rmctl")
        .about(about)
        .version(env!("CARGO_PKG_VERSION"))
        .disable_help_subcommand(true)
        .args(all.get_arguments().cloned())
        .subcommands(commands.collect::<Vec<_>>())
}

fn write_all(dir: &Path) -> io::Result<()> {
    let mut rmctl = visible();
    rmctl.build();
    for command in rmctl.get_subcommands() {
        let name = format!("rmctl-{}", command.get_name());
        let command = command.clone().display_name(&name);
        std::fs::write(dir.join(format!("{name}.1")), page(command)?)?;
    }
    std::fs::write(dir.join("rmctl.1"), page(rmctl)?)?;
    std::fs::write(dir.join("rmd.1"), page(Rmd::command())?)
}

fn page(command: Command) -> io::Result<Vec<u8>> {
    let mut page = Vec::new();
    Man::new(command).render(&mut page)?;
    Ok(page)
}
