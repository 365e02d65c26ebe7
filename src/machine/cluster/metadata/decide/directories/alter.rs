//! AlterDirectories. Each change is decided on the result of those before it.

use super::drop::drop_directory;
use super::{Draft, invalid};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::command::ApiError;
use crate::cluster::metadata::decide::Context;
use crate::cluster::metadata::decide::life::hand_over;
use crate::cluster::metadata::decide::life::registered;
use crate::cluster::metadata::directories::mutant::{self, Mutant};
use crate::cluster::metadata::directories::{
    Directory, DirectoryChange, DirectoryMove, DirectoryRecord, DirectoryState,
};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::Record;
use crate::cluster::metadata::sharding;
use ringlog_storage::PartitionKey;
use uuid::Uuid;

/// Decides each change by itself, and appends the records. Those already in `records` must not remove a replica that is
/// moved, unless `image` includes them.
pub(crate) fn alter_directories(
    image: &Image,
    context: &Context<'_>,
    changes: &[DirectoryChange],
    records: &mut Vec<Record>,
) -> Vec<Result<(), ApiError>> {
    let mut draft = Draft::new(image);
    let results = changes.iter().map(|change| alter(&mut draft, context, change)).collect();
    records.append(&mut draft.records);
    results
}

fn alter(draft: &mut Draft<'_>, context: &Context<'_>, change: &DirectoryChange) -> Result<(), ApiError> {
    match *change {
        DirectoryChange::Move { node, topic, index, target } => {
            start_move(draft, node, PartitionKey { topic, partition: index }, target)
        }
        DirectoryChange::EndMove { node, epoch, topic, index, id, is_complete } => {
            end_move(draft, (node, epoch), PartitionKey { topic, partition: index }, id, is_complete)
        }
        DirectoryChange::SetFull { node, epoch, directory, is_full } => {
            registered(&draft.image, node, epoch)?;
            let known = find(&draft.image, node, directory)?;
            check_online(node, &known)?;
            draft.update(node, &Directory { is_full, ..known });
            if is_full {
                let records = hand_over(&draft.image, context, node);
                draft.extend(records);
            }
            Ok(())
        }
        DirectoryChange::Drain { node, directory, is_draining } => {
            let known = find(&draft.image, node, directory)?;
            if is_draining {
                check_drain(&draft.image, node, &known)?;
            }
            draft.update(node, &Directory { is_draining, ..known });
            Ok(())
        }
        DirectoryChange::Retry { node, directory } => {
            let known = find(&draft.image, node, directory)?;
            check_retry(&draft.image, node, &known)?;
            draft.update(node, &Directory { is_retry_requested: true, ..known });
            Ok(())
        }
        DirectoryChange::Drop { node, directory, accept_data_loss } => {
            let known = find(&draft.image, node, directory)?;
            drop_directory(draft, context, node, known, accept_data_loss)
        }
    }
}

fn find(image: &Image, node: i32, id: Uuid) -> Result<Directory, ApiError> {
    image.broker(node).ok_or_else(|| ApiError::not_registered(node))?;
    image.directory(node, id).cloned().ok_or_else(|| {
        let message = match image.directories(node) {
            [] => format!("Broker {node} has only one data directory."),
            _ => format!("Broker {node} has no data directory {id}: see `ringlog disk list`."),
        };
        ApiError::new(ErrorCode::LOG_DIR_NOT_FOUND, message)
    })
}

fn check_online(node: i32, directory: &Directory) -> Result<(), ApiError> {
    if directory.is_online() {
        return Ok(());
    }
    let (path, state) = (&directory.path, directory.state.name());
    let message =
        format!("Data directory {path} of broker {node} is offline ({state}): see `ringlog disk list`.");
    Err(ApiError::new(ErrorCode::KAFKA_STORAGE_ERROR, message))
}

fn check_target(image: &Image, node: i32, target: Uuid) -> Result<(), ApiError> {
    let known = find(image, node, target)?;
    check_online(node, &known)?;
    let (code, why) = match known {
        _ if image.accepts_replicas(node, target) => return Ok(()),
        Directory { is_full: true, .. } => (ErrorCode::KAFKA_STORAGE_ERROR, "full"),
        Directory { is_draining: true, .. } => (ErrorCode::INVALID_REPLICA_ASSIGNMENT, "draining"),
        _ => (ErrorCode::INVALID_REPLICA_ASSIGNMENT, "cordoned"),
    };
    Err(ApiError::new(
        code,
        format!("Data directory {} of broker {node} is {why}: choose another.", known.path),
    ))
}

fn check_drain(image: &Image, node: i32, directory: &Directory) -> Result<(), ApiError> {
    check_online(node, directory)?;
    if image.directories(node).iter().any(|it| it.id != directory.id && image.is_directory_open(node, it)) {
        return Ok(());
    }
    invalid(format!(
        "No other data directory of broker {node} can take the replicas of {}: add one, or decommission the broker.",
        directory.path
    ))
}

fn check_retry(image: &Image, node: i32, Directory { path, state, .. }: &Directory) -> Result<(), ApiError> {
    match state {
        DirectoryState::Dropped => invalid(format!(
            "Data directory {path} of broker {node} was dropped: empty it and restart the broker to use the drive again."
        )),
        // A fenced broker may have stopped because of a failure that it has not registered yet.
        DirectoryState::Online if image.is_active(node) => {
            invalid(format!("Data directory {path} of broker {node} is online and needs no retry."))
        }
        _ => Ok(()),
    }
}

fn start_move(draft: &mut Draft<'_>, node: i32, key: PartitionKey, target: Uuid) -> Result<(), ApiError> {
    let image = &*draft.image;
    let broker = image.broker(node).ok_or_else(|| ApiError::not_registered(node))?;
    let partition = image.partition(key.topic, key.partition);
    let partition = partition.ok_or_else(|| ApiError::bare(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
    let is_only_directory = image.directories(node).is_empty() && target == broker.directory;
    if !partition.replicas.contains(&node) {
        if !is_only_directory {
            check_target(image, node, target)?;
            draft.push(DirectoryRecord::Preference { key, directory: target }.of(node));
        }
        let message = format!("Broker {node} has no replica of this partition yet.");
        return Err(ApiError::new(ErrorCode::REPLICA_NOT_AVAILABLE, message));
    }
    if is_only_directory {
        return Ok(());
    }
    let source = find(image, node, image.directory_of(node, &key).unwrap_or(broker.directory))?;
    check_online(node, &source)?;
    if target == image.directory_move(node, &key).map_or(source.id, |running| running.target) {
        return Ok(());
    }
    let mut started = None;
    if target != source.id {
        check_target(image, node, target)?;
        // Brokers see only the last move that a batch starts for a replica, so the batch's base identifies it.
        let id = Uuid::from_u64_pair(image.offset().unwrap_or(0) as u64, sharding::hash(&key) ^ node as u64);
        started = Some(DirectoryMove { id, target });
    }
    draft.push(DirectoryRecord::Move { key, started }.of(node));
    Ok(())
}

/// After a restart or a cancel the source may have taken appends that the target lacks, so a late request must fail.
fn end_move(
    draft: &mut Draft<'_>,
    (node, epoch): (i32, i64),
    key: PartitionKey,
    id: Uuid,
    is_complete: bool,
) -> Result<(), ApiError> {
    let mut running = draft.image.directory_move(node, &key);
    if !mutant::on(Mutant::EndMoveNotFenced) {
        registered(&draft.image, node, epoch)?;
        running = running.filter(|it| it.id == id);
    }
    let record = match running {
        Some(running) if is_complete => DirectoryRecord::assignment(key, running.target),
        Some(_) => DirectoryRecord::Move { key, started: None },
        None => {
            return Err(ApiError::new(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, "The move has already ended."));
        }
    };
    draft.push(record.of(node));
    Ok(())
}
