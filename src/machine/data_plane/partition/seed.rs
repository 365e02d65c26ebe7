//! Replication of a tiered partition, whose replicas keep different parts of the archived records.
//!
//! The leader's local start does not bound the history, so followers never learn it. A follower that cannot continue from
//! the leader's local log gets a [`Seed`] instead, and copies only what the leader has not found in the store.

use super::message::{FetchFrom, Tell};
use super::parting::{self, Log};
use super::seed_mutant::{self as mutant, Mutant};
use ringlog_storage::producer::Producers;
use ringlog_storage::seed::Seed;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;

/// A leader's response to a fetch: the follower restarts its log with the seed, and fetches again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeedResponse {
    /// The partition.
    pub slot: u64,
    /// The state at the archive end.
    pub seed: Seed,
}

/// The offsets of a partition's committed [pointer](crate::tiered::archive::pointer::Pointer).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Archived {
    pub log_start: i64,
    pub end: i64,
    /// The leader epoch of the offset before `end`, or -1 if that offset was deleted or is in a gap.
    pub last_epoch: i32,
}

/// What a recent check of the store has shown about a replica's archived records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Confirmed,
    /// The store has responded, and lacks some.
    Missing,
    /// The store does not respond, or belongs to another copy of the cluster.
    Unknown,
}

/// How a leader responds to a fetch that it does not simply accept.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    Seed(Archived),
    Tell(Tell),
    /// The response depends on the [`Presence`].
    Unchecked,
}

impl Archived {
    /// Whether logs can be compared with the archive by its last record.
    fn has_last_record(self) -> bool {
        self.log_start < self.end && self.last_epoch >= 0
    }

    /// A leader deletes its records below this offset. That includes those that it cannot compare with the archive.
    pub fn local_start_min(self) -> i64 {
        if self.has_last_record() { self.log_start } else { self.end }
    }

    /// Whether a log continues the archive, and its records below the archive end are the archived ones.
    pub fn is_matched_by(self, log: Log<'_>) -> bool {
        (log.start..=log.end).contains(&self.end)
            && (log.start == self.end || log.epochs.epoch_at(self.end - 1) == Some(self.last_epoch))
    }

    /// Whether a log is shorter than the archive or diverges from it. It must restart at the archive end before it leads,
    /// because the other replicas may have deleted the archived records.
    pub fn overrules(self, log: Log<'_>) -> bool {
        let diverges = self.has_last_record()
            && log.start < self.end
            && log.epochs.epoch_at(self.end - 1).is_some_and(|epoch| epoch != self.last_epoch);
        (log.end < self.end || diverges) && !mutant::on(Mutant::LogBeatsArchive)
    }

    /// Whether a leader with this log seeds its followers. Otherwise its log starts at or above the archive end, perhaps
    /// inside a batch, and is replicated like an untiered one.
    pub(super) fn can_seed(self, log: Log<'_>) -> bool {
        self.has_last_record() && (log.start..=log.end).contains(&self.end)
    }

    pub(super) fn seed(self, producers: &Producers) -> Seed {
        if mutant::on(Mutant::SeedWithoutProducers) {
            return Seed::new(self.end, self.last_epoch, &Producers::new(1));
        }
        Seed::new(self.end, self.last_epoch, producers)
    }
}

/// The offset below which a leader has its followers delete their records. It is at least `sent`, the last such offset of
/// this leadership: a follower must reach that to join the ISR.
pub(super) fn replicated_start(archive: Option<Archived>, log: Log<'_>, sent: i64) -> i64 {
    match archive {
        Some(archive) if archive.can_seed(log) && !mutant::on(Mutant::MarkHasLocalStart) => {
            archive.log_start.max(sent).min(log.start)
        }
        _ => log.start,
    }
}

/// Decides whether a follower continues, truncates or gets a seed.
pub(super) fn check<B: CommitBuffer>(
    archive: Option<Archived>,
    presence: Option<Presence>,
    store: &Store<B>,
    ix: PartitionIx,
    fetch: &FetchFrom,
) -> Result<(), Rejection> {
    let log = Log::of(store, ix);
    match check_fetch(archive, log, fetch) {
        Err(Rejection::Seed(archive)) => {
            check_seed(archive, presence, (log, store.segment_start(ix, log.start) == log.start), fetch)
        }
        result => result,
    }
}

/// Decides on a follower that needs a seed. It skips the leader's local records only if the store has them.
fn check_seed(
    archive: Archived,
    presence: Option<Presence>,
    (log, starts_with_segment): (Log<'_>, bool),
    fetch: &FetchFrom,
) -> Result<(), Rejection> {
    let discards_records = fetch.last_epoch >= 0 && fetch.offset > archive.log_start;
    match presence {
        None => Err(Rejection::Unchecked),
        // The leader has deleted them, so they may be the only copy.
        Some(Presence::Missing) if discards_records => {
            Err(Rejection::Tell(Tell::Refused { slot: fetch.slot }))
        }
        Some(presence) if presence == Presence::Confirmed || log.start == archive.end => {
            Err(Rejection::Seed(archive))
        }
        Some(_) => {
            let untiered = check_fetch(None, log, fetch);
            let continues = untiered.is_ok() && fetch.durable_end >= 0;
            // Only a seed has the earlier producers, but it cannot start inside a batch. The log has forgotten the epoch
            // before its start, and its first one serves as well.
            match log
                .epochs
                .epoch_at(log.start)
                .filter(|_| !continues && starts_with_segment && log.start > archive.log_start)
            {
                Some(last_epoch) => Err(Rejection::Seed(Archived { end: log.start, last_epoch, ..archive })),
                None => untiered,
            }
        }
    }
}

/// Checks that a follower can continue from a leader's log.
pub(super) fn check_fetch(
    archive: Option<Archived>,
    log: Log<'_>,
    fetch: &FetchFrom,
) -> Result<(), Rejection> {
    let FetchFrom { slot, offset, last_epoch, .. } = *fetch;
    let Log { start, end, epochs } = log;
    let starts_over = fetch.durable_end < 0;
    let archive = archive.filter(|archive| archive.can_seed(log));
    if let Some(archive) = archive {
        // The pointer still has this epoch when the leader's log has forgotten it.
        if (offset, last_epoch) == (archive.end, archive.last_epoch) {
            return Ok(());
        }
        let needs_seed = if last_epoch < 0 {
            starts_over || !(archive.end..=end).contains(&offset)
        } else {
            offset < start || (offset == start && parting::is_gone(log, last_epoch))
        };
        if needs_seed {
            return Err(Rejection::Seed(archive));
        }
    }
    if last_epoch >= 0 {
        let (known, ended) =
            epochs.end_offset_for(last_epoch, end).ok_or(Rejection::Tell(Tell::Refused { slot }))?;
        if known < last_epoch || ended < offset || parting::is_gone(log, last_epoch) {
            let start = archive.map_or(start, |archive| archive.log_start);
            return Err(Rejection::Tell(Tell::Parted { slot, epoch: known, end: ended, log: (start, end) }));
        }
    }
    // A follower that starts over waits for a batch to do so, and must learn if there is none.
    if offset < start || offset > end || (starts_over && offset == end) {
        return Err(Rejection::Tell(Tell::OutOfRange { slot, start, end }));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
