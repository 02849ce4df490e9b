//! `weft completions`: prints completion scripts for shells.

use clap::CommandFactory;
use clap_complete::Shell;

use crate::failure::Failure;
use crate::output::print;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  weft completions bash > ~/.local/share/bash-completion/completions/weft")]
pub(crate) struct Completions {
    /// Shell to generate the script for.
    shell: Shell,
}

pub(crate) fn run<C: CommandFactory>(args: &Completions) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut C::command(), "weft", &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}
