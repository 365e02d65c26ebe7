//! The balancer's work within brokers that have several data directories.
//!
//! | file | what it does |
//! |---|---|
//! | `planner` | chooses the next moves between one broker's directories |
//! | `history` | recent and aborted moves, and how long each directory has been offline |
//! | `changes` | turns the operator's changes and the planned moves into records |

pub(super) mod changes;
mod history;
mod planner;

pub(crate) use history::{History, Timeouts};
pub(crate) use planner::DirectoryStep;
pub(super) use planner::plan;

use crate::cluster::metadata::Image;
use crate::cluster::metadata::directories::{Directory, DirectoryState};

/// Whether a replica has anywhere to move: to another broker, or to another directory.
pub(crate) fn can_move_replicas(image: &Image) -> bool {
    image.brokers().nth(1).is_some() || all(image).next().is_some()
}

/// The directories of all brokers that have a table.
pub(super) fn all(image: &Image) -> impl Iterator<Item = (i32, &Directory)> {
    image.brokers().flat_map(|broker| image.directories(broker.id).iter().map(|it| (broker.id, it)))
}

/// The directories that are missing or have failed.
pub(super) fn offline(image: &Image) -> impl Iterator<Item = (i32, &Directory)> {
    all(image).filter(|(_, it)| matches!(it.state, DirectoryState::Missing | DirectoryState::Failed))
}
