//! `ringlog completions`: completion scripts, made from the definitions of the command line.

use std::io::{self, Write};

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::Cli;
use ringlog_client::failure::Failure;

/// Options of `ringlog completions`.
#[derive(Args, Debug)]
pub struct CompletionsArgs {
    /// The shell to generate the script for
    shell: Shell,
}

/// Prints the script.
pub fn run(args: &CompletionsArgs) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "ringlog", &mut script);
    let mut out = io::stdout().lock();
    out.write_all(&script).and_then(|()| out.flush()).map_err(|error| Failure::of_stdout(&error))
}
