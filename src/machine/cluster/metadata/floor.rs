//! Where a cluster stands in relation to [`LEVEL_FLOOR`].

use super::image::Image;
use crate::base::levels::LEVEL_FLOOR;

/// Whether brokers may serve at an image's metadata level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LevelState {
    /// The level is at the floor or above.
    Supported,
    /// The cluster is new. The registration of its last voter raises the level.
    Founding,
    /// An older release has run the cluster. Only the operator may raise the level, because that rules out a rollback.
    TooOld,
}

impl LevelState {
    /// Meaningful only for an image that holds the committed metadata: an empty one counts as a new cluster's.
    #[must_use]
    pub fn of(image: &Image) -> LevelState {
        if image.metadata_level() >= LEVEL_FLOOR {
            LevelState::Supported
        } else if image.partition_count() == 0
            && image.brokers().all(|broker| broker.founder_level() >= Some(LEVEL_FLOOR))
        {
            LevelState::Founding
        } else {
            LevelState::TooOld
        }
    }
}
