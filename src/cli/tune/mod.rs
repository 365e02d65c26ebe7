//! `ringlog tune`: shows, applies and undoes the kernel settings that a broker wants on bare metal.
//!
//! | file | what it does |
//! |---|---|
//! | `tree` | reads and writes `/sys` and `/proc` below a root directory |
//! | `survey` | collects the host's current settings and devices |
//! | `plan` | decides what to change, without I/O |
//! | `saved` | keeps the previous values for `--undo` |
//! | `report` | prints the result |

mod plan;
mod report;
mod saved;
mod survey;
mod tree;

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;

use plan::{Item, Status};
use ringlog_client::failure::Failure;
use ringlog_client::units;
use ringlog_client::units::CoreList;
use saved::Saved;
use tree::Tree;

/// Options of `ringlog tune`.
#[derive(Args, Debug)]
pub(super) struct TuneArgs {
    /// Save the current values and change the settings, until the next reboot; needs root
    #[arg(long)]
    apply: bool,
    /// Restore the values that --apply saved; needs root
    #[arg(long, conflicts_with = "apply")]
    undo: bool,
    /// The broker's data directory, whose disks are tuned; it need not exist yet; repeatable
    #[arg(long, value_name = "DIR", env = "RINGLOG_DATA_DIR", default_value = "./ringlog-data")]
    data_dir: Vec<PathBuf>,
    /// The broker's --cores, which interrupts avoid if there are enough others [default: all cores]
    #[arg(long, value_name = "LIST", value_parser = units::core_list)]
    cores: Option<CoreList>,
    /// Cores that handle disk and network interrupts, such as 0-3,6 [default: those that the broker leaves free, or else each
    /// device's NUMA node]
    #[arg(long, value_name = "LIST", value_parser = units::core_list)]
    irq_cores: Option<CoreList>,
    /// Look for /sys, /proc, /run and the data directory below this directory
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Show,
    Apply,
    Undo,
}

/// Runs the subcommand.
pub(super) fn run(args: &TuneArgs) -> Result<(), Failure> {
    let tree = Tree::open(&args.root)?;
    let (mode, items) = if args.undo {
        (Mode::Undo, undo(&tree)?)
    } else if args.apply {
        (Mode::Apply, apply(&tree, args)?)
    } else {
        (Mode::Show, make_plan(&tree, args)?)
    };
    let printed = report::print(mode, &items, args.json);
    match plan::count(&items, Status::Failed) {
        0 => printed,
        failed => Err(Failure::failed(format!(
            "{failed} of {} settings could not be written: fix the causes and run the command again",
            items.len()
        ))),
    }
}

/// The names of the disks that hold a directory, below any partitions, LVM and RAID. Empty if they are unknown.
pub(super) fn disk_names(dir: &Path) -> Vec<String> {
    let Ok(tree) = Tree::open(Path::new("/")) else { return Vec::new() };
    survey::disks_of(&tree, dir).iter().map(|disk| survey::name_of(disk)).collect()
}

fn make_plan(tree: &Tree, args: &TuneArgs) -> Result<Vec<Item>, Failure> {
    let [cores, irq_cores] = [&args.cores, &args.irq_cores].map(|list| Some(list.as_ref()?.0.as_slice()));
    let host = survey::host(tree, &args.data_dir, cores);
    for (flag, list) in [("--cores", cores), ("--irq-cores", irq_cores)] {
        if let Some(core) = list.into_iter().flatten().find(|core| !host.cores.contains(core)) {
            return Err(Failure::usage(format!("{flag}: core {core} does not exist or is offline")));
        }
    }
    Ok(plan::plan(&host, irq_cores))
}

fn apply(tree: &Tree, args: &TuneArgs) -> Result<Vec<Item>, Failure> {
    let mut saved = Saved::lock(tree)?;
    let mut items = make_plan(tree, args)?;
    // Save first, so that an interrupted run can be undone.
    saved.add(&items);
    saved.store()?;
    write_pending(tree, &mut items);
    Ok(items)
}

fn undo(tree: &Tree) -> Result<Vec<Item>, Failure> {
    let mut saved = Saved::lock(tree)?;
    let mut items = Vec::new();
    for previous in saved.values() {
        let current = match tree.read_setting(&previous.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            // An unreadable setting is still written, and keeps its saved value if that fails.
            read => Some(read.unwrap_or_else(|_| "unknown".to_owned())),
        };
        items.push(plan::restore(previous, current));
    }
    write_pending(tree, &mut items);
    saved.keep_failed(&items);
    saved.store()?;
    Ok(items)
}

fn write_pending(tree: &Tree, items: &mut [Item]) {
    for item in items.iter_mut().filter(|item| item.status == Status::Pending) {
        let change = item.change.as_ref().expect("a pending item has a change");
        let written = tree.write(&change.path, &change.wanted);
        item.record_write(written);
    }
}
