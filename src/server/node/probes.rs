//! The requests that health checks have sent to the executors.

use crate::telemetry::probe::Probe;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::control_plane::control::Instability;
use ringlog_storage::PartitionKey;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// One check at a time uses the probes.
#[derive(Default)]
pub(crate) struct SharedProbes(Mutex<Probes>);

impl SharedProbes {
    pub fn lock(&self) -> MutexGuard<'_, Probes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(crate) struct Probes {
    pub control: Probe<Option<Instability>>,
    pub shards: Vec<Probe<ShardState>>,
}

pub(crate) struct ShardState {
    pub image: Arc<Image>,
    /// The demoted replicas that have caught up.
    pub standing_by: Vec<PartitionKey>,
}
