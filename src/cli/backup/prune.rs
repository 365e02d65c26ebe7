//! `ringlog backup prune`.

use clap::Args;
use indicatif::HumanBytes;
use ringlog_transfer::backup::list::List;
use ringlog_transfer::backup::prune::Prune;
use serde_json::json;

use crate::store::StoreArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{confirm, counted, print_json, print_line, warn};
use ringlog_client::transfer::{self, Endpoints};
use ringlog_platform::objects::Access;
use ringlog_platform::units;

#[derive(Args, Debug)]
pub(super) struct PruneArgs {
    /// Remove the restore points that are older than this, except the newest (default: keep all)
    #[arg(long, value_name = "DURATION", value_parser = Keep::parse)]
    keep: Option<Keep>,
    /// Only show how much would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Print only JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

const MONTH_DAYS: u64 = 31;

/// The value of `--keep`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Keep {
    ms: u64,
    is_in_minutes: bool,
}

impl Keep {
    /// Requires a unit: `--keep 30` is meant as days or points, and as seconds it would delete nearly all of them.
    pub fn parse(text: &str) -> Result<Keep, String> {
        let (number, unit) = units::split_unit(text);
        let ms = match unit {
            "mo" => units::duration_ms(&format!("{number}d"))?.saturating_mul(MONTH_DAYS),
            "min" => units::duration_ms(&format!("{number}m"))?,
            _ => units::duration_ms(text)?,
        };
        if unit.is_empty() {
            Err(format!("add a unit, as in {text}d"))
        } else {
            Ok(Keep { ms, is_in_minutes: unit == "m" })
        }
    }

    /// The duration. Other backup tools read `m` as months, so that unit needs consent on a terminal.
    pub fn confirmed_ms(self) -> Result<u64, Failure> {
        if self.is_in_minutes {
            warn(
                "warning: in --keep, `m` means minutes; write `mo` for months, or `min` to avoid this warning",
            );
            if confirm("continue with minutes?") == Some(false) {
                return Err(Failure::failed("nothing was changed"));
            }
        }
        Ok(self.ms)
    }
}

pub(super) fn run(args: &PruneArgs) -> Result<(), Failure> {
    let keep_ms = args.keep.map(Keep::confirmed_ms).transpose()?;
    let open = |access| {
        args.store.open(access).map(|store| Endpoints { store: Some(store), ..Endpoints::default() })
    };
    let pruned = if args.dry_run {
        transfer::run(&mut Prune::dry_run(keep_ms), open(Access::Read)?)?
    } else {
        // Opening for writing would leave files at a mistyped URL.
        transfer::run(&mut List::default(), open(Access::Read)?)?;
        transfer::run(&mut Prune::new(keep_ms), open(Access::Prune)?)?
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ambiguous_unit_needs_consent() {
        for (text, ms, is_in_minutes) in
            [("1m", 60_000, true), ("1min", 60_000, false), ("2mo", 62 * 86_400_000, false)]
        {
            assert_eq!(Keep::parse(text), Ok(Keep { ms, is_in_minutes }));
        }
    }
}
