//! The directories of a registration. The first row that fits:
//!
//! | before | the registration has | the replicas |
//! |---|---|---|
//! | a table | any identity | stay in their directories, which are offline unless reported online |
//! | no table | the same identity, or a report of the registered directory | stay in that directory, the original |
//! | no table | neither | are lost, and the replaced directory gets claims |
//!
//! In each case, a replaced directory that is back gets the replicas for which its claims hold, and a misplaced log is
//! assigned to the directory that has it.

use super::{Draft, claims, invalid};
use crate::base::escape::CommandLine;
use crate::cluster::metadata::command::{ApiError, Registration};
use crate::cluster::metadata::decide::repeated;
use crate::cluster::metadata::directories::{
    DIRECTORIES_MAX, Directory, DirectoryRecord, DirectoryReport, DirectoryState,
};
use crate::cluster::metadata::image::Image;
use ringlog_storage::PartitionKey;

/// Checks the reported directories, and brings the broker's table up to date if it needs one.
pub(in crate::cluster::metadata::decide) fn register<'a>(
    image: &'a Image,
    registration: &Registration,
) -> Result<Draft<'a>, ApiError> {
    let (node, reports) = (registration.id, reports(image, registration));
    check_list(node, &reports)?;
    reports.iter().try_for_each(|report| check_report(image, registration, report))?;
    let mut draft = Draft::new(image);
    let (original, known) = match image.directories.of(node) {
        Some(table) => (table.original, table.directories.clone()),
        None if reports.iter().all(|it| it.id == registration.directory) => return Ok(draft),
        None => {
            let original = original(image, registration, &reports);
            (original.id, vec![new_directory(&original)])
        }
    };
    draft.push(DirectoryRecord::Table { original, directories: merge(known, &reports) }.of(node));
    for report in &reports {
        for &(topic, partition) in &report.misplaced {
            if image.partition(topic, partition).is_some_and(|it| it.replicas.contains(&node)) {
                let key = PartitionKey { topic, partition };
                // The copy may be incomplete, so it replaces an offline log only if that directory is dropped.
                let record = match draft.image.is_replica_offline(node, &key) {
                    true if report.state != DirectoryState::Online => continue,
                    true => DirectoryRecord::Preference { key, directory: report.id },
                    false => DirectoryRecord::assignment(key, report.id),
                };
                draft.push(record.of(node));
            }
        }
    }
    for (directory, claims) in claims::reclaimed(image, registration) {
        for (topic, partition) in claims.into_keys() {
            draft.push(DirectoryRecord::assignment(PartitionKey { topic, partition }, directory).of(node));
        }
    }
    draft.cancel_blocked_moves(node);
    draft.vacate_dropped(node);
    Ok(draft)
}

/// The reports in an order that does not depend on the broker's configuration. None means the identity's directory.
fn reports(image: &Image, registration: &Registration) -> Vec<DirectoryReport> {
    let mut reports = registration.directories.clone();
    if reports.is_empty() {
        let id = registration.directory;
        let known =
            image.directory(registration.id, id).map(|it| (it.path.clone(), it.start, it.total_bytes));
        let (path, start, total_bytes) = known.unwrap_or_else(|| (id.to_string(), 0, 0));
        reports.push(DirectoryReport {
            id,
            path,
            state: DirectoryState::Online,
            start,
            total_bytes,
            misplaced: Vec::new(),
        });
    }
    reports.sort_by(|a, b| (&a.path, a.id).cmp(&(&b.path, b.id)));
    reports
}

fn check_list(node: i32, reports: &[DirectoryReport]) -> Result<(), ApiError> {
    if reports.len() > DIRECTORIES_MAX {
        return invalid(format!(
            "Broker {node} has {} data directories: use at most {DIRECTORIES_MAX}.",
            reports.len()
        ));
    }
    if let Some(id) = repeated(reports.iter().map(|it| &it.id)).first() {
        let paths: Vec<&str> = reports.iter().filter(|it| it.id == **id).map(|it| it.path.as_str()).collect();
        return invalid(format!(
            "Data directories {} have the same id: remove the copy from log.dirs.",
            paths.join(" and ")
        ));
    }
    if reports.iter().all(|it| it.state != DirectoryState::Online) {
        return invalid(format!("Broker {node} has no online data directory: mount or add one."));
    }
    Ok(())
}

fn check_report(
    image: &Image,
    registration: &Registration,
    report: &DirectoryReport,
) -> Result<(), ApiError> {
    let (node, DirectoryReport { id, path, start, .. }) = (registration.id, report);
    // Releases without reports have never compared identities.
    let has_reports = !registration.directories.is_empty();
    let mut others = image.brokers().filter(|other| other.id != node);
    if let Some(owner) =
        others.find(|it| image.directory(it.id, *id).is_some() || (has_reports && it.directory == *id))
    {
        let owner = owner.id;
        return invalid(format!(
            "Data directory {path} belongs to broker {owner}, not {node}: remove it from log.dirs."
        ));
    }
    match image.directory(node, *id).filter(|_| report.state == DirectoryState::Online) {
        Some(known) if known.state == DirectoryState::Dropped => {
            invalid(format!("Data directory {path} was dropped: empty it, or remove it from log.dirs."))
        }
        Some(known) if *start < known.start => invalid(format!(
            "Data directory {path} is an old copy (start count {start}, but {} is registered): mount the current one, \
             or empty it and run `{}`.",
            known.start,
            CommandLine::new("ringlog disk drop").operand(node).operand(&known.path)
        )),
        _ => Ok(()),
    }
}

/// The directory that has the broker's replicas when it gets a table.
fn original(image: &Image, registration: &Registration, reports: &[DirectoryReport]) -> DirectoryReport {
    let kept = image.broker(registration.id).filter(|_| !claims::replaces(image, registration));
    let Some(id) = kept.map(|known| known.directory) else {
        let online = reports.iter().filter(|it| it.state == DirectoryState::Online);
        return online.min_by_key(|it| it.id != registration.directory).expect("one is online").clone();
    };
    // The path of an only directory was never registered.
    let missing = || DirectoryReport {
        id,
        path: id.to_string(),
        state: DirectoryState::Missing,
        start: 0,
        total_bytes: 0,
        misplaced: Vec::new(),
    };
    reports.iter().find(|it| it.id == id).cloned().unwrap_or_else(missing)
}

/// A directory that has not been online yet.
fn new_directory(report: &DirectoryReport) -> Directory {
    Directory {
        id: report.id,
        path: report.path.clone(),
        state: DirectoryState::Missing,
        start: 0,
        total_bytes: 0,
        is_draining: false,
        is_full: false,
        is_retry_requested: false,
    }
}

fn merge(mut directories: Vec<Directory>, reports: &[DirectoryReport]) -> Vec<Directory> {
    for report in reports.iter().filter(|it| it.state != DirectoryState::Dropped) {
        if directories.iter().all(|known| known.id != report.id) {
            directories.push(new_directory(report));
        }
    }
    for known in directories.iter_mut().filter(|it| it.state != DirectoryState::Dropped) {
        let is_retried = std::mem::take(&mut known.is_retry_requested);
        known.state = match reports.iter().find(|it| it.id == known.id) {
            Some(report) if report.state == DirectoryState::Online => {
                (known.path, known.start, known.total_bytes) =
                    (report.path.clone(), report.start, report.total_bytes);
                DirectoryState::Online
            }
            Some(report) if report.state == DirectoryState::Failed => DirectoryState::Failed,
            // Unmounting a failed drive must not readmit it.
            _ if known.state == DirectoryState::Failed && !is_retried => DirectoryState::Failed,
            _ => DirectoryState::Missing,
        };
        known.is_full &= known.is_online();
    }
    directories
}
