//! Raises a data directory's format when the store first wants a feature that needs it.

use super::{Shard, blocking_on};
use crate::clock::monotonic_ms;
use crate::logging;
use crate::runtime::blocking::Lane;
use crate::runtime::task;
use ringlog_machine::cluster::metadata::features::{LEVEL_4, LEVEL_14};
use ringlog_machine::control_plane::files::version_file::{
    COMPACTION_FORMAT, DIRECT_FORMAT, RUNS_FORMAT, raise_format,
};
use ringlog_storage::store::{DIRECT_RUN_BYTES, VolumeIx};
use std::rc::Rc;
use std::sync::Arc;

/// The time after a failure before the next attempt.
const RETRY_MS: u64 = 10_000;

/// Raises the format if that is due, and then enables the feature.
pub(in crate::shard) fn raise_when_wanted(shard: &Rc<Shard>, volume: VolumeIx) {
    // Format 8 is wanted only after this broker or a leader has seen the level that rules out a rollback.
    let format = if shard.store().volume(volume).wants_format_8() {
        COMPACTION_FORMAT
    } else if shard.store().volume(volume).wants_direct_writes()
        && shard.replicas().image().metadata_level() >= LEVEL_4
    {
        DIRECT_FORMAT
    } else if shard.store().volume(volume).wants_gathering()
        && shard.replicas().image().metadata_level() >= LEVEL_14
    {
        RUNS_FORMAT
    } else {
        return;
    };
    if monotonic_ms() >= shard.storage[volume].next_format_attempt_ms.get() {
        shard.storage[volume].next_format_attempt_ms.set(u64::MAX);
        task::spawn(raise(Rc::clone(shard), volume, format));
    }
}

async fn raise(shard: Rc<Shard>, volume: VolumeIx, format: u32) {
    let disk = Arc::clone(&shard.shared.data_dirs[volume].disk);
    let result = blocking_on(&shard, volume, Lane::Direct, move || raise_format(&*disk, format)).await;
    shard.storage[volume].next_format_attempt_ms.set(if result.is_ok() {
        0
    } else {
        monotonic_ms() + RETRY_MS
    });
    match (result, format) {
        (Ok(()), DIRECT_FORMAT) => {
            shard.input().replicas.store_mut().volume_mut(volume).enable_direct_writes(DIRECT_RUN_BYTES)
        }
        (Ok(()), RUNS_FORMAT) => shard.input().replicas.store_mut().volume_mut(volume).enable_gathering(),
        (Ok(()), _) => shard.input().replicas.store_mut().volume_mut(volume).enable_format_8(),
        (Err(error), DIRECT_FORMAT | RUNS_FORMAT) => {
            logging::warn!(%error, "cannot raise the format in VERSION; batches are still written twice");
        }
        (Err(error), _) => {
            logging::warn!(%error, "cannot raise the format in VERSION; compaction and transactions wait")
        }
    }
}
