//! `ringlog check`: reads every byte of a stopped broker's data and reports what is wrong, what it touches and what a
//! repair would lose. Changes nothing, unless it is told to repair.

mod directories;
mod look;
mod repair;
mod report;
mod segments;
#[cfg(test)]
mod tests;
mod transactions;
mod unfinished;

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::Args;
use ringlog_platform::owner;
use ringlog_storage::disk::RealDisk;
use serde_json::{Value, json};

use report::{Finding, Report};
use ringlog_client::failure::Failure;
use ringlog_client::output;
use ringlog_machine::control_plane::files::version_file;
use ringlog_server::host;

/// What `ringlog check` takes.
#[derive(Args, Debug)]
pub struct CheckArgs {
    /// Data directory of a stopped broker; repeatable
    #[arg(long, value_name = "DIR", env = "RINGLOG_DATA_DIR", default_value = "./ringlog-data")]
    data_dir: Vec<PathBuf>,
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

/// One directory that has been checked.
struct Checked<'a> {
    dir: &'a Path,
    disk: RealDisk,
    contents: look::Folder,
    report: Report,
    /// What a repair has done, and what it has left.
    repaired: Option<(Vec<String>, Report)>,
}

/// Runs the subcommand.
pub fn run(args: &CheckArgs) -> Result<(), Failure> {
    let dirs = &args.data_dir;
    directories::refuse_duplicates(dirs)?;
    let _locks = dirs.iter().map(|dir| lock(dir, args.repair)).collect::<Result<Vec<_>, _>>()?;
    let mut all = dirs.iter().map(|dir| check(dir, args)).collect::<Result<Vec<_>, _>>()?;
    all[0].report.notes.extend(directories::unlisted(&dirs[0], dirs));
    let repaired = if args.repair { repair_all(&mut all, args) } else { Ok(()) };
    // A failure in one directory must not hide what was changed in another.
    if repaired.is_err() && all.iter().all(|checked| checked.repaired.is_none()) {
        return repaired;
    }
    let printed = print(&all, args.json);
    let left = all.iter().map(|it| it.repaired.as_ref().map_or(&it.report, |(_, left)| left).findings.len());
    repaired.and(verdict(left.sum())).and(printed)
}

fn lock(dir: &Path, repairs: bool) -> Result<Option<File>, Failure> {
    require_data_dir(dir)?;
    if repairs {
        refuse_strangers(dir)?;
    }
    // The file is there wherever a broker ever ran; a check makes none.
    let locks = repairs || dir.join("LOCK").exists();
    locks.then(|| host::lock(dir, owner::explained).map_err(Failure::failed)).transpose()
}

fn check<'a>(dir: &'a Path, args: &CheckArgs) -> Result<Checked<'a>, Failure> {
    version_file::check_format(&RealDisk::new(dir))
        .map_err(|why| name_dir(Failure::failed(why), dir, args))?;
    let disk = directories::disk(dir, &args.data_dir)?;
    let failed = |e: io::Error| {
        Failure::failed(format!("cannot check {}: {}", dir.display(), owner::explained(dir, &e)))
    };
    let (contents, mut report) = look::look(&disk).map_err(failed)?;
    report.findings.extend(contents.unfinished.is_some().then(unfinished::finding));
    Ok(Checked { dir, disk, contents, report, repaired: None })
}

/// Repairs the directories with findings. A refusal for one of them comes before the first change in any.
fn repair_all(all: &mut [Checked<'_>], args: &CheckArgs) -> Result<(), Failure> {
    let knows = |it: &Checked<'_>, name: &String| {
        repair::accepted(&it.contents, &it.report, std::slice::from_ref(name)).is_ok()
    };
    let mut plans = Vec::new();
    for (index, checked) in all.iter().enumerate().filter(|(_, it)| !it.report.findings.is_empty()) {
        // A partition that is not in the metadata is known only to its own directory.
        let mut names = args.accept_loss.clone();
        names.retain(|name| knows(checked, name) || !all.iter().any(|other| knows(other, name)));
        repair::validate(&checked.contents, &checked.report, &names)
            .map_err(|e| name_dir(e, checked.dir, args))?;
        plans.push((index, names));
    }
    for (index, names) in plans {
        let Checked { dir, disk, contents, report, repaired } = &mut all[index];
        *repaired =
            Some(repair::repair(&*disk, contents, report, &names).map_err(|e| name_dir(e, dir, args))?);
    }
    Ok(())
}

/// Adds the directory to a failure, if there are several.
fn name_dir(failure: Failure, dir: &Path, args: &CheckArgs) -> Failure {
    match failure {
        Failure::Failed(why) if args.data_dir.len() > 1 => {
            Failure::failed(format!("{}: {why}", dir.display()))
        }
        other => other,
    }
}

pub fn require_data_dir(dir: &Path) -> Result<(), Failure> {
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
pub fn refuse_strangers(dir: &Path) -> Result<(), Failure> {
    // The folder may be a mount, which is often not the broker's own.
    let made = std::fs::metadata(dir.join("LOCK")).or_else(|_| std::fs::metadata(dir));
    let owner = made.map_err(|e| Failure::failed(format!("{}: {e}", dir.display())))?.uid();
    if owner == owner::user() {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "nothing was changed: the files in {} belong to another user, and the repair must run as that user: \
         put `sudo -u '#{owner}'` before the command",
        dir.display()
    )))
}

fn verdict(findings: usize) -> Result<(), Failure> {
    match findings {
        0 => Ok(()),
        1 => Err(Failure::failed("1 finding: see the report on standard output")),
        n => Err(Failure::failed(format!("{n} findings: see the report on standard output"))),
    }
}

fn print(all: &[Checked<'_>], as_json: bool) -> Result<(), Failure> {
    match (all, as_json) {
        ([only], true) => output::print_json(&to_json(only)),
        ([only], false) => print_text(only),
        (_, true) => {
            output::print_json(&json!({ "directories": all.iter().map(to_json).collect::<Vec<_>>() }))
        }
        (_, false) => all.iter().try_for_each(|checked| {
            output::print_line(&format!("{}:", checked.dir.display()))?;
            print_text(checked)
        }),
    }
}

fn to_json(Checked { dir, report, repaired, .. }: &Checked<'_>) -> Value {
    let (repairs, left) =
        repaired.as_ref().map_or((&[][..], None), |(done, left)| (done.as_slice(), Some(left)));
    let list = |report: &Report| report.findings.iter().map(Finding::json).collect::<Vec<Value>>();
    json!({
        "data_dir": dir.display().to_string(), "findings": list(report), "notes": report.notes,
        "partitions": report.partitions, "segments": report.segments, "batches": report.batches,
        "bytes": report.bytes, "repairs": repairs, "left_after_repair": left.map(list),
    })
}

fn print_text(Checked { report, repaired, .. }: &Checked<'_>) -> Result<(), Failure> {
    let (repairs, left) =
        repaired.as_ref().map_or((&[][..], None), |(done, left)| (done.as_slice(), Some(left)));
    for finding in &report.findings {
        output::print_lines(&finding.text())?;
    }
    for note in &report.notes {
        output::print_line(&format!("note: {note}"))?;
    }
    for repair in repairs {
        output::print_line(&format!("repaired: {repair}"))?;
    }
    for finding in left.map_or(&[][..], |left| &left.findings) {
        output::print_lines(&format!("not repaired: {}", finding.text()))?;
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
