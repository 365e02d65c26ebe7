//! `ringlog man`: man pages, generated from the definitions of the command line.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, CommandFactory};

use super::Cli;
use ringlog_client::failure::Failure;

/// Options of `ringlog man`.
#[derive(Args, Debug)]
pub(super) struct ManArgs {
    /// Write one page per subcommand into this directory, instead of printing ringlog(1)
    #[arg(long, value_name = "DIR")]
    out_dir: Option<PathBuf>,
}

/// Prints the main page, or writes all pages.
pub(super) fn run(args: &ManArgs) -> Result<(), Failure> {
    let command = Cli::command().disable_help_subcommand(true);
    let Some(dir) = &args.out_dir else {
        let mut out = io::stdout().lock();
        let printed = clap_mangen::Man::new(command).render(&mut out).and_then(|()| out.flush());
        return printed.map_err(|error| Failure::of_stdout(&error));
    };
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(command, dir))
        .map_err(|error| Failure::failed(format!("cannot write man pages to {}: {error}", dir.display())))
}
