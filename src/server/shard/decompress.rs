//! Batches that helper threads decompress: to validate and recompress them, to search them by timestamp, and to compact them.
//!
//! Batches are decompressed as streams, but how much memory and work one needs is known only afterwards. So a batch gets
//! up to three attempts, and each is charged to the memory budget before it starts:
//!
//! | attempt | window | output | charged |
//! |---|---|---|---|
//! | first | what nearly all batches stay within | the same, or more for a produced batch | little, so many run at once |
//! | streaming | 32 MiB | 4 GiB | so much that two run at once, and long work never occupies all helper threads |
//! | largest | 256 MiB, for large zstd windows and snappy blocks | 4 GiB | more than the budget; one runs at a time in the whole process |

use crate::clock::wall_ms;
use crate::runtime::blocking::{Lane, blocking_in_set};
use crate::runtime::perturb::{Step, pause};
use crate::shard::file_reads::SEARCHES_MAX;
use crate::shard::memory::Held;
use crate::shard::storage_io::{DmaCommit, hold_unless_hung, thread_set};
use crate::shard::{Shard, cleaner};
use bytes::Bytes;
use ringlog_machine::base::budget::Class;
use ringlog_machine::data_plane::replica::TimestampTarget;
use ringlog_machine::data_plane::replica::archive::BlockSearch;
use ringlog_storage::batch::{self, Checked, Refusal, RefusalKind, Rules};
use ringlog_storage::compaction::{Budget, Pass};
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::reader::Found;
use ringlog_storage::store::{PartitionIx, SearchError, Store, TimeSearch};
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};

/// The default of `ringlog.budget.decompression.bytes`: two streaming attempts with the default of
/// `max.message.bytes`, and some first attempts.
pub const OPENED_BYTES_MAX: usize = 80 << 20;
/// The limits of the streaming attempt. The window covers zstd up to level 20.
pub const STREAMING: DecodeLimits = DecodeLimits::new(32 << 20, DecodeLimits::MAX.output_bytes);
/// The first attempt at a produced batch allows an output of so many times its size, and at least [`FIRST_BYTES_MIN`].
const FIRST_OUTPUT_TIMES: usize = 64;
const FIRST_BYTES_MIN: usize = 1 << 20;
/// Its window is so many times the size, and covers zstd up to level 19, unless the output is less.
const FIRST_WINDOW_TIMES: usize = 8;
const FIRST_WINDOW_BYTES_MIN: usize = 8 << 20;
/// What the first attempt at a search allows: its batches are not known yet.
const SEARCH_BYTES: usize = 16 << 20;
/// What the first attempt at a step of compaction allows for each batch.
const COMPACTION_BYTES: usize = 2 << 20;

// Concurrent searches leave memory for produce.
const _: () = assert!(SEARCH_BYTES * SEARCHES_MAX < OPENED_BYTES_MAX);

/// The limits of each attempt. The first is left out if it would cost as much as the second.
fn attempts_from(first: DecodeLimits) -> impl Iterator<Item = DecodeLimits> {
    (first.window_bytes < STREAMING.window_bytes)
        .then_some(first)
        .into_iter()
        .chain([STREAMING, DecodeLimits::MAX])
}

fn attempts(first_bytes: usize) -> impl Iterator<Item = DecodeLimits> {
    attempts_from(DecodeLimits::new(first_bytes, first_bytes))
}

/// Runs an attempt on a helper thread. The largest attempts of all shards take turns, because the memory total has room
/// for only one window of that size.
async fn run_attempt<T: Send + 'static>(
    set: usize,
    lane: Lane,
    limits: DecodeLimits,
    attempt: impl FnOnce() -> T + Send + 'static,
) -> T {
    static LARGEST: Mutex<()> = Mutex::new(());
    blocking_in_set(set, lane, move || {
        let _turn =
            (limits == DecodeLimits::MAX).then(|| LARGEST.lock().unwrap_or_else(PoisonError::into_inner));
        attempt()
    })
    .await
}

/// Waits for memory to decompress in.
async fn acquire_memory(shard: &Rc<Shard>, bytes: usize) -> Held {
    shard.memory.wait_for(Class::Opened, bytes).await
}

/// Checks a batch that is recompressed, or too large to decompress on the shard.
pub(super) async fn validate(
    shard: &Rc<Shard>,
    records: Bytes,
    rules: Rules,
) -> Result<Checked<'static>, Refusal> {
    let output_bytes = (records.len() * FIRST_OUTPUT_TIMES).max(FIRST_BYTES_MIN);
    let window_bytes = (records.len() * FIRST_WINDOW_TIMES).max(FIRST_WINDOW_BYTES_MIN).min(output_bytes);
    for limits in attempts_from(DecodeLimits::new(window_bytes, output_bytes)) {
        // A window that is as large as the output is not filled, which leaves room for the batch to store.
        let has_room = limits.output_bytes == limits.window_bytes;
        let stored_bytes = if has_room { 0 } else { rules.max_message_bytes };
        let held = acquire_memory(shard, limits.window_bytes + stored_bytes).await;
        let decompressed_max_bytes = limits.output_bytes.min(rules.decompressed_max_bytes);
        let (records, rules) = (records.clone(), Rules { decompressed_max_bytes, ..rules.clone() });
        let check = move || {
            let checked = batch::check_within(&records, &rules, wall_ms(), limits.window_bytes);
            checked.map(|batch| batch.into_shared(&records))
        };
        let checked = run_attempt(0, Lane::General, limits, check).await;
        pause(Step::Check).await;
        drop(held);
        let needs_more = checked.as_ref().is_err_and(|refusal| refusal.kind == RefusalKind::OpensTooLarge);
        if !needs_more || limits == DecodeLimits::MAX {
            return checked;
        }
    }
    unreachable!("the last attempt has the highest limits")
}

/// Runs a step of a compaction pass, off the shard. Later attempts handle only the batch that needs them.
pub(super) async fn compact(shard: &Rc<Shard>, mut pass: Box<Pass>, budget: Budget) -> Box<Pass> {
    let (volume, set) = (pass.volume(), thread_set(shard, pass.volume()));
    for limits in attempts(COMPACTION_BYTES) {
        // Beside the window, a step holds a small batch's records, and the batch that it rewrites.
        let batch_bytes = 2 * COMPACTION_BYTES + pass.deferred_batch_bytes().unwrap_or(0);
        let held = acquire_memory(shard, limits.window_bytes + batch_bytes).await;
        let node = Arc::clone(&shard.shared);
        let step = move || {
            cleaner::work(&node, &mut pass, budget, limits);
            pass
        };
        pass = hold_unless_hung(shard, volume, held, run_attempt(set, Lane::Read, limits, step)).await;
        if pass.deferred_batch_bytes().is_none() {
            break;
        }
    }
    pass
}

/// Searches the records of a partition below `limit`, off the shard.
pub(super) async fn search(
    shard: &Rc<Shard>,
    ix: PartitionIx,
    target: TimestampTarget,
    limit: i64,
) -> Result<Option<Found>, SearchError> {
    if let TimestampTarget::AtOrAfter(timestamp) = target {
        return run_search(shard, ix, |store| store.search(ix, timestamp, limit)).await;
    }
    let guesses = shard.store().max_timestamp_guesses(ix, limit);
    for guess in guesses {
        let found = run_search(shard, ix, |store| store.search_max_timestamp(ix, guess, limit)).await?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Searches an archived block, off the shard.
pub(super) async fn search_block(shard: &Rc<Shard>, block: &BlockSearch) -> io::Result<Option<Found>> {
    for limits in attempts(SEARCH_BYTES) {
        let (_held, block) = (acquire_memory(shard, limits.window_bytes).await, block.clone());
        let found = run_attempt(0, Lane::General, limits, move || block.run(limits)).await;
        let needs_more = found.as_ref().is_err_and(|error| error.kind() == ErrorKind::FileTooLarge);
        if !needs_more || limits == DecodeLimits::MAX {
            return found;
        }
    }
    unreachable!("the last attempt has the highest limits")
}

async fn run_search(
    shard: &Rc<Shard>,
    ix: PartitionIx,
    plan: impl Fn(&Store<DmaCommit>) -> TimeSearch,
) -> Result<Option<Found>, SearchError> {
    let current_volume = || {
        let volume = shard.replicas().table().get(ix).map(|_| shard.store().volume_of(ix));
        volume.ok_or(io::Error::from(ErrorKind::NotFound))
    };
    for limits in attempts(SEARCH_BYTES) {
        // Memory before the permit, so that a search that waits for memory blocks no fetch.
        let held = acquire_memory(shard, limits.window_bytes).await;
        let attempt = async {
            let _permit = shard.file_reads.thread_permit(current_volume()?).await;
            // The log may have been moved or deleted meanwhile.
            let volume = current_volume()?;
            let (dir, set) = (&shard.shared.data_dirs[volume], thread_set(shard, volume));
            // Planned last, because a plan keeps tail chunks in memory.
            let plan = plan(&shard.store());
            let (disk, segments) = (dir.disk.clone(), dir.segments.clone());
            let found =
                run_attempt(set, Lane::General, limits, move || plan.run(&segments, &*disk, limits)).await;
            pause(Step::Read).await;
            found
        };
        let found = hold_unless_hung(shard, current_volume()?, held, attempt).await;
        let needs_more = found.as_ref().is_err_and(|failed| failed.error.kind() == ErrorKind::FileTooLarge);
        if !needs_more || limits == DecodeLimits::MAX {
            return found;
        }
    }
    unreachable!("the last attempt has the highest limits")
}
