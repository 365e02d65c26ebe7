//! Turns the operator's changes to a directory, and the planned moves between directories, into records.

use crate::base::error::ErrorCode;
use crate::cluster::metadata::directories::DirectoryChange;
use crate::cluster::metadata::{ApiError, Context, Image, Record, alter_directories};
use crate::control_plane::balance::{DirectoryAction, PlannedMoves};
use ringlog_storage::PartitionKey;
use uuid::Uuid;

/// Decides an operator's change.
pub(in crate::control_plane::balance) fn decide(
    image: &Image,
    context: &Context<'_>,
    (node, directory, path): (i32, Uuid, &str),
    action: DirectoryAction,
) -> Result<Vec<Record>, ApiError> {
    let Some(found) = image.directories(node).iter().find(|it| it.id == directory && it.path == path) else {
        let message = format!("Broker {node} has no directory {path} with this id. See `ringlog disk list`.");
        return Err(ApiError::new(ErrorCode::LOG_DIR_NOT_FOUND, message));
    };
    let mut changes = vec![match action {
        DirectoryAction::Drain => DirectoryChange::Drain { node, directory, is_draining: true },
        DirectoryAction::CancelDrain => DirectoryChange::Drain { node, directory, is_draining: false },
        DirectoryAction::Drop { accept_data_loss } => {
            DirectoryChange::Drop { node, directory, accept_data_loss }
        }
        DirectoryAction::Retry => DirectoryChange::Retry { node, directory },
    }];
    if action == DirectoryAction::CancelDrain && found.is_draining {
        let leaving = image
            .directory_moves()
            .filter(|(id, key, _)| *id == node && image.directory_of(node, key) == Some(directory));
        changes.extend(leaving.map(|(_, key, _)| move_to(node, key, directory)));
    }
    let mut records = Vec::new();
    alter_directories(image, context, &changes, &mut records).swap_remove(0)?;
    Ok(records)
}

/// Appends the records that start a plan's moves between directories, except those that are out of date.
pub(in crate::control_plane::balance) fn start(
    image: &Image,
    context: &Context<'_>,
    moves: &PlannedMoves,
    records: &mut Vec<Record>,
) {
    let changes = moves.directory_steps.iter().filter_map(|step| {
        let (node, key) = (step.node, PartitionKey { topic: step.topic, partition: step.partition });
        // A step of the same plan may remove the replica.
        let is_current = image.partition(key.topic, key.partition)?.replicas.contains(&node)
            && !moves.steps.iter().any(|it| (it.topic_id, it.partition) == (key.topic, key.partition))
            && image.directory_of(node, &key) == Some(step.from)
            && image.directory_move(node, &key).is_none();
        is_current.then(|| move_to(node, key, step.to))
    });
    let changes: Vec<DirectoryChange> = changes.collect();
    if !changes.is_empty() {
        // The next plan replaces a move that is refused.
        alter_directories(image, context, &changes, records);
    }
}

fn move_to(node: i32, key: PartitionKey, target: Uuid) -> DirectoryChange {
    DirectoryChange::Move { node, topic: key.topic, index: key.partition, target }
}
