//! `ringlog backup`: creates and maintains backups in an object store or a directory.

mod create;
mod list;
mod prune;
mod verify;

use clap::{Args, Subcommand};

use ringlog_client::failure::Failure;

#[derive(Args, Debug)]
pub(super) struct BackupArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Copy what is new in a running cluster, and add a restore point
    Create(Box<create::CreateArgs>),
    /// List the restore points
    List(list::ListArgs),
    /// Check that the restore points are complete
    Verify(verify::VerifyArgs),
    /// Delete old restore points and unused objects
    Prune(prune::PruneArgs),
}

pub(super) fn run(args: &BackupArgs) -> Result<(), Failure> {
    match &args.command {
        Command::Create(args) => create::run(args),
        Command::List(args) => list::run(args),
        Command::Verify(args) => verify::run(args),
        Command::Prune(args) => prune::run(args),
    }
}
