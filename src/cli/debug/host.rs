//! The collectors that read this host. They neither lock nor change a data directory.

use std::fs;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use regex_lite::Regex;
use serde_json::{Value, json};

use super::collection::{Collection, Output, pretty};
use crate::doctor;

const JOURNAL_LINES: &str = "20000";

pub(super) fn start(collection: &Collection, directories: &[PathBuf], unit: &str) {
    let (all, unit) = (directories.to_vec(), unit.to_owned());
    collection.start("host/doctor.json", move |out| out.append(&pretty(&doctor::read_only_document(&all))));
    collection.start("host/journal.txt", move |out| journal(&unit, out));
    for (number, directory) in (1..).zip(directories.to_vec()) {
        collection.start(&format!("host/files-{number}.jsonl"), move |out| files(directory, out));
    }
}

fn files(root: PathBuf, out: &Output) -> Result<(), String> {
    let mut pending = vec![root.clone()];
    while let Some(path) = pending.pop() {
        match visit(&path, path == root, &mut pending) {
            Ok(document) => out.line(&document)?,
            // A running broker deletes files.
            Err(error) if error.kind() == io::ErrorKind::NotFound && path != root => {}
            Err(error) => out.error(format!("cannot read {}: {error}", path.display())),
        }
    }
    Ok(())
}

/// Describes a path, and adds its children to `pending`.
fn visit(path: &Path, follow_link: bool, pending: &mut Vec<PathBuf>) -> io::Result<Value> {
    let metadata = if follow_link { path.metadata() } else { path.symlink_metadata() }?;
    if metadata.is_dir() {
        let children = fs::read_dir(path)?.map(|entry| Ok(entry?.path()));
        let mut children = children.collect::<io::Result<Vec<_>>>()?;
        children.sort();
        pending.extend(children.into_iter().rev());
    }
    Ok(json!({
        "path": path.display().to_string(),
        "bytes": metadata.len(),
        "allocated_bytes": metadata.blocks() * 512,
        "mode": format!("{:o}", metadata.mode()),
        "uid": metadata.uid(),
        "modified_s": metadata.mtime(),
    }))
}

fn journal(unit: &str, out: &Output) -> Result<(), String> {
    let failed = |error: io::Error| format!("cannot run journalctl: {error}");
    let mut child = Command::new("journalctl")
        .args(["--unit", unit, "--lines", JOURNAL_LINES, "--output=short-iso-precise", "--utc", "--quiet"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(failed)?;
    // No secret setting is logged, but URLs are. Their user, query or fragment can be a credential.
    let url = Regex::new(r#"://(?:[^\s"]*@)?([^\s"?#]*)[^\s"]*"#).expect("the pattern is valid");
    let mut is_empty = true;
    let copied =
        BufReader::new(child.stdout.take().expect("stdout is piped")).split(b'\n').try_for_each(|line| {
            is_empty = false;
            let line = format!("{}\n", String::from_utf8_lossy(&line.map_err(failed)?));
            out.append(url.replace_all(&line, "://$1").as_bytes())
        });
    let status = child.wait().map_err(failed)?;
    copied?;
    if is_empty {
        return Err(format!("no journal entries of the unit {unit}; check --unit, or run as root"));
    }
    if status.success() { Ok(()) } else { Err(format!("journalctl failed: {status}")) }
}
