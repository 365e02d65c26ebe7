//! Prints a plan or its result, as a table or as JSON.

use serde_json::{Value, json};

use super::Mode;
use super::plan::{Item, Status, Tuner, count};
use ringlog_client::failure::Failure;
use ringlog_client::output::{self, Table};

pub(super) fn print(mode: Mode, items: &[Item], as_json: bool) -> Result<(), Failure> {
    if as_json {
        return output::print_json(&json!({
            "pending": count(items, Status::Pending),
            "changed": count(items, Status::Changed),
            "skipped": count(items, Status::Skipped),
            "failed": count(items, Status::Failed),
            "settings": items.iter().map(item_json).collect::<Vec<_>>(),
        }));
    }
    if items.is_empty() {
        return output::print_line("Nothing to undo: no values are saved.");
    }
    let mut table = Table::new(&["SETTING", "TARGET", "FOUND", "WANTED", "STATUS"]);
    for item in items {
        let (found, wanted) = item.change.as_ref().map_or(("-", "-"), |c| (&c.found, &c.wanted));
        let cells = [tuner_name(item.tuner), &item.target, found, wanted, status_name(item.status)];
        table.row(cells.map(str::to_owned).into());
    }
    table.print()?;
    output::print_line("")?;
    for note in notes(items) {
        output::print_line(&note)?;
    }
    output::print_line(&summary(mode, items))
}

fn item_json(item: &Item) -> Value {
    let change = item.change.as_ref();
    json!({
        "setting": item.tuner,
        "target": item.target,
        "path": change.map(|change| change.path.display().to_string()),
        "found": change.map(|change| &change.found),
        "wanted": change.map(|change| &change.wanted),
        "status": status_name(item.status),
        "reason": item.reason,
    })
}

/// One line per run of items with the same reason: a disk can have an interrupt for each core.
fn notes(items: &[Item]) -> Vec<String> {
    let explained: Vec<&Item> = items.iter().filter(|item| item.reason.is_some()).collect();
    let note = |run: &[&Item]| {
        let first = run[0];
        let more = if run.len() > 1 { format!(" and {} more", run.len() - 1) } else { String::new() };
        let (status, tuner) = (status_name(first.status), tuner_name(first.tuner));
        format!("{status} {tuner} ({}{more}): {}", first.target, first.reason.as_deref().unwrap_or_default())
    };
    explained.chunk_by(|a, b| a.tuner == b.tuner && a.reason == b.reason).map(note).collect()
}

fn summary(mode: Mode, items: &[Item]) -> String {
    let total = items.len();
    match (mode, count(items, Status::Pending), count(items, Status::Changed)) {
        (Mode::Show, 0, _) => "Nothing to change.".to_owned(),
        (Mode::Show, pending, _) => {
            format!("{pending} of {total} settings to change: run the command again as root with --apply.")
        }
        (Mode::Apply, _, 0) => "Nothing was changed.".to_owned(),
        (Mode::Apply, _, changed) => {
            format!("Changed {changed} of {total} settings until the next reboot. --undo restores them.")
        }
        (Mode::Undo, _, changed) => format!("Restored {changed} of {total} settings."),
    }
}

fn tuner_name(tuner: Tuner) -> &'static str {
    match tuner {
        Tuner::CpuGovernor => "CPU governor",
        Tuner::IoScheduler => "I/O scheduler",
        Tuner::IrqAffinity => "IRQ affinity",
        Tuner::HugePages => "transparent huge pages",
        Tuner::Sysctl => "sysctl",
    }
}

fn status_name(status: Status) -> &'static str {
    match status {
        Status::Ok => "ok",
        Status::Pending => "pending",
        Status::Changed => "changed",
        Status::Skipped => "skipped",
        Status::Failed => "failed",
    }
}
