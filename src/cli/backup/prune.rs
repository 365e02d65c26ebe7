//! `ringlog backup prune`.

use clap::Args;
use indicatif::HumanBytes;
use ringlog_transfer::backup::list::List;
use ringlog_transfer::backup::prune::Prune;
use serde_json::json;

use crate::store::StoreArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{counted, print_json, print_line};
use ringlog_client::transfer::{self, Endpoints};
use ringlog_client::units;
use ringlog_platform::objects::Access;

#[derive(Args, Debug)]
pub(super) struct PruneArgs {
    /// Remove the restore points that are older than this, except the newest (default: keep all)
    #[arg(long, value_name = "AGE", value_parser = units::age_ms)]
    keep: Option<u64>,
    /// Only show how much would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Print only JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) fn run(args: &PruneArgs) -> Result<(), Failure> {
    let open = |access| {
        args.store.open(access).map(|store| Endpoints { store: Some(store), ..Endpoints::default() })
    };
    let pruned = if args.dry_run {
        transfer::run(&mut Prune::dry_run(args.keep), open(Access::Read)?)?
    } else {
        // Opening for writing would leave files at a mistyped URL.
        transfer::run(&mut List::default(), open(Access::Read)?)?;
        transfer::run(&mut Prune::new(args.keep), open(Access::Prune)?)?
    };
    if args.json {
        return print_json(&json!({
            "dry_run": args.dry_run,
            "points_removed": pruned.points_removed,
            "points_kept": pruned.points_kept,
            "objects_deleted": pruned.objects_deleted,
            "bytes_deleted": pruned.bytes_deleted,
        }));
    }
    print_line(&format!(
        "{} {} and {} ({}), leaving {}",
        if args.dry_run { "would delete" } else { "deleted" },
        counted(pruned.points_removed, "restore point"),
        counted(pruned.objects_deleted, "object"),
        HumanBytes(pruned.bytes_deleted),
        counted(pruned.points_kept, "restore point"),
    ))
}
