//! `ringlog check`: reads every byte of a stopped broker's data and reports what is wrong, what it touches and what a
//! repair would lose. Changes nothing, unless it is told to repair.

mod look;
mod repair;
mod report;
mod segments;
#[cfg(test)]
mod tests;
mod transactions;
mod unfinished;

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

use super::escape;
use super::failure::Failure;
use super::output;
use crate::control::metadata_dir;
use crate::host;
use crate::version_file;
use report::{Finding, Report};

/// What `ringlog check` takes.
#[derive(Args, Debug)]
pub struct CheckArgs {
    /// Data directory of a stopped broker
    #[arg(long, value_name = "DIR", env = "RINGLOG_DATA_DIR", default_value = "./ringlog-data")]
    data_dir: PathBuf,
    /// Print the report as one JSON document
    #[arg(long)]
    json: bool,
    /// Repair the findings; records are discarded only with --accept-loss, and kept in stray/damaged/
    #[arg(long)]
    repair: bool,
    /// Allow the repair to discard records of this partition (TOPIC/N, TOPIC-N or TOPIC_ID/N); repeatable
    #[arg(long, value_name = "PARTITION", requires = "repair")]
    accept_loss: Vec<String>,
}

/// Runs the subcommand.
pub fn run(args: &CheckArgs) -> Result<(), Failure> {
    let dir = &args.data_dir;
    require_data_dir(dir)?;
    if args.repair {
        refuse_strangers(dir)?;
    }
    // The file is there wherever a broker ever ran; a check makes none.
    let _lock = if args.repair || dir.join("LOCK").exists() {
        Some(host::lock(dir, host::explained).map_err(Failure::failed)?)
    } else {
        None
    };
    let disk = metadata_dir::disk_of(dir);
    version_file::refuse_newer(&disk).map_err(Failure::failed)?;
    let failed = |e: io::Error| {
        Failure::failed(format!("cannot check {}: {}", dir.display(), host::explained(dir, &e)))
    };
    let (folder, mut report) = look::look(&disk).map_err(failed)?;
    report.findings.extend(folder.unfinished.is_some().then(unfinished::finding));
    if !args.repair || report.findings.is_empty() {
        let printed = print(&report, None, args);
        return verdict(&report).and(printed);
    }
    // What is left is what counts.
    let (done, after) = repair::repair(&disk, &folder, &report, &args.accept_loss)?;
    let printed = print(&report, Some((&done, &after)), args);
    verdict(&after).and(printed)
}

pub(super) fn require_data_dir(dir: &Path) -> Result<(), Failure> {
    if !is_data_folder(dir)? {
        return Err(Failure::failed(format!(
            "{} is not a Ringlog data directory (it has no VERSION or wal/): correct --data-dir",
            dir.display()
        )));
    }
    Ok(())
}

/// Whether a broker ever ran on it. Who may not look does not know.
fn is_data_folder(dir: &Path) -> Result<bool, Failure> {
    match std::fs::metadata(dir.join("VERSION")) {
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => Err(Failure::unreadable(dir, &e)),
        found => Ok(found.is_ok() || dir.join("wal").is_dir()),
    }
}

/// A repair writes files anew. The broker could not remove those of another user, and would not start.
pub(super) fn refuse_strangers(dir: &Path) -> Result<(), Failure> {
    // The folder may be a mount, which is often not the broker's own.
    let made = std::fs::metadata(dir.join("LOCK")).or_else(|_| std::fs::metadata(dir));
    let owner = made.map_err(|e| Failure::failed(format!("{}: {e}", dir.display())))?.uid();
    if owner == host::user() {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "nothing was changed: the files in {} belong to another user, and the repair must run as that user: \
         put `sudo -u '#{owner}'` before the command",
        dir.display()
    )))
}

fn verdict(report: &Report) -> Result<(), Failure> {
    match report.findings.len() {
        0 => Ok(()),
        1 => Err(Failure::failed("1 finding: see the report on standard output")),
        n => Err(Failure::failed(format!("{n} findings: see the report on standard output"))),
    }
}

fn print(
    report: &Report,
    repaired: Option<(&Vec<String>, &Report)>,
    args: &CheckArgs,
) -> Result<(), Failure> {
    let (repairs, left) = repaired.map_or((&[][..], None), |(done, left)| (done.as_slice(), Some(left)));
    if args.json {
        let list = |report: &Report| report.findings.iter().map(Finding::json).collect::<Vec<Value>>();
        return output::print_json(&json!({
            "data_dir": args.data_dir.display().to_string(), "findings": list(report), "notes": report.notes,
            "partitions": report.partitions, "segments": report.segments, "batches": report.batches,
            "bytes": report.bytes, "repairs": repairs, "left_after_repair": left.map(list),
        }));
    }
    for finding in &report.findings {
        output::print_line(&finding.text())?;
    }
    for note in &report.notes {
        output::print_line(&format!("note: {}", escape::terminal(note)))?;
    }
    for repair in repairs {
        output::print_line(&format!("repaired: {repair}"))?;
    }
    for finding in left.map_or(&[][..], |left| &left.findings) {
        output::print_line(&format!("not repaired: {}", finding.text()))?;
    }
    let report = left.unwrap_or(report);
    output::print_line(&format!(
        "checked {}, {}, {}, {} bytes: {}",
        count(report.partitions as u64, "partition", "partitions"),
        count(report.segments as u64, "segment", "segments"),
        count(report.batches, "batch", "batches"),
        report.bytes,
        match report.findings.len() {
            0 => "no problems found".to_owned(),
            n => count(n as u64, "finding", "findings"),
        }
    ))
}

fn count(number: u64, singular: &str, plural: &str) -> String {
    format!("{number} {}", if number == 1 { singular } else { plural })
}
