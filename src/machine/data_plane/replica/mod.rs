//! The partitions of one shard: their logs, their roles, and every request that waits on an offset.
//!
//! To see how a produce is acknowledged, read `append`.
//!
//! | file | what it does |
//! |---|---|
//! | `mod`, `schedule` | [`ReplicaManager`]: its contract, time, and disk completions |
//! | `effect`, `host` | its outputs, and what it needs from the process that runs it |
//! | `metadata`, `table` | the image and the broker's settings; where each partition is |
//! | `logs` | the store and replication; the only place that treats a single replica specially |
//! | `roles`, `image_work` | applies an image: opens and closes partitions, and changes leaders |
//! | `directories`, `moves` | which copy of a replica is used; moves replicas between data directories |
//! | `shard_moves` | hands replicas to other shards |
//! | `append`, `sequences`, `queue` | validates, appends and acknowledges batches; keeps blocked appends in order |
//! | `waits`, `progress` | the wait lists, and what completes or fails their entries |
//! | `fetch`, `record_handle`, `offsets` | plans reads; answers ListOffsets and OffsetForLeaderEpoch |
//! | `import` | appends the batches of a migration or a restore at their original offsets |
//! | `export` | a leader's side of a backup: the state of its logs, and leases |
//! | `retention` | advances the log start offset: by time, by size, and for DeleteRecords |
//! | `cleaner`, `resume` | compacts logs; lets fetches continue past what that has removed |
//! | `archive`, `rate` | tiered storage; the rate limit that it and the cleaner use |
//! | `scrub`, `repair` | verifies the stored records periodically; replaces damaged ones |
//! | `key_index` | what a search may index, and which index files are dropped |
//! | `transactions` | verifies transactional writes with their coordinators, and appends markers |
//! | `peers` | messages and file reads of replication |
//! | `proposals` | requests to the controller: ISR changes, corrupt replicas, full directories, confirming leadership |
//! | `hangs` | isolates one of several drives that completes nothing |
//! | `comparisons` | reports and compares the ends of logs that have no leader after a crash |
//! | `fixture` | a broker with two data directories, for the tests |

mod append;
#[path = "../../tiered/replica/mod.rs"]
pub mod archive;
mod cleaner;
mod comparisons;
mod directories;
mod effect;
pub mod export;
mod fetch;
#[cfg(test)]
pub(crate) mod fixture;
pub mod hangs;
mod host;
pub(crate) mod image_work;
mod import;
mod key_index;
mod logs;
mod metadata;
mod moves;
mod offsets;
mod peers;
mod progress;
mod proposals;
mod queue;
mod rate;
mod record_handle;
pub mod repair;
mod resume;
mod retention;
mod roles;
mod schedule;
pub mod scrub;
mod sequences;
pub mod shard_moves;
mod table;
#[cfg(test)]
mod tests;
mod transactions;
mod waits;

pub use crate::time::Time;
pub use append::{Acks, AppendOptions, Origin, Records};
pub use cleaner::{Backlog, Cleaner, CleanerTotals, CompactionStatus, cpu_slice_ns};
pub use cleaner::{CleanerLimits, CompactionEvent};
pub use effect::{
    Ack, AppendError, AppendTiming, CoordinatorEvent, Effect, FileCheck, FileRead, LogEvent, MoveEvent,
    MoveLog, PeerEffect, Validation,
};
pub use fetch::{Consumer, FetchBudget, PartitionFetch, PartitionRead, SegmentRead, Subscription, Tier};
pub use host::Host;
pub use key_index::{IndexEvent, KeyIndex};
pub use metadata::ShardIdentity;
pub use offsets::{OffsetLookup, TimestampTarget};
pub use proposals::PROPOSAL_TIMEOUT_MS;
pub use record_handle::RecordHandle;
pub use resume::ResumedReads;
pub use retention::FIRST_RETENTION_MS;
pub use schedule::{TICK_INTERVAL_MS_MAX, TIMEOUT_RESOLUTION_MS};
pub use table::{Partition, PartitionTable, Place, TopicTraffic, TopicView, rules};
pub use transactions::InTransaction;
pub use waits::Until;

use crate::config::{BrokerConfig, CoordinatorMemory, TransactionConfig};
use crate::metadata::{Image, Topic};
use crate::partition::{Map, Replication};
use archive::{Archive, ArchiveOutput, Uploads};
use effect::Outbox;
use logs::Logs;
use metadata::Metadata;
use moves::Moves;
use proposals::{Proposals, Report};
use queue::AppendQueues;
use ringlog_storage::PartitionKey;
use ringlog_storage::compaction::Pass;
use ringlog_storage::job::{JobId, Output};
use ringlog_storage::store::{Event, PartitionIx, Store, VolumeIx};
use ringlog_storage::wal::writer::Submission;
use schedule::{SECOND_MS, Schedule};

use std::rc::Rc;
use std::sync::Arc;
use waits::Waits;

/// The replicas of one shard.
///
/// # Contract
/// - Inputs are the methods that take `&mut self`. After one or more of them, call [`poll`](Self::poll) until it
///   returns `None`.
/// - The host decides when to group appends into a commit: it calls [`next_commit`](Self::next_commit), writes the
///   commit durably, and reports [`on_commit`](Self::on_commit).
/// - [`tick`](Self::tick) is due at [`next_deadline`](Self::next_deadline), and at least every
///   [`TICK_INTERVAL_MS_MAX`].
/// - Every token comes back in exactly one [`Effect::Appended`], [`Effect::Imported`] or [`Effect::Completed`], unless it
///   is cancelled.
/// - Appends to one partition take effect in the order of the calls.
pub struct ReplicaManager<H: Host> {
    host: H,
    metadata: Metadata,
    table: PartitionTable,
    logs: Logs<H::Buffer>,
    queues: AppendQueues<H>,
    waits: Waits<H>,
    proposals: Proposals<H>,
    cleaner: Cleaner,
    moves: Moves,
    archive: Archive,
    schedule: Schedule,
    out: Outbox<H>,
}

impl<H: Host> ReplicaManager<H> {
    /// A manager over a recovered store. No partition is open before the first [`apply_image`](Self::apply_image).
    pub fn new(
        now: Time,
        host: H,
        identity: ShardIdentity,
        config: BrokerConfig,
        store: Store<H::Buffer>,
    ) -> ReplicaManager<H> {
        let replication = Replication::new(identity.node_id, host.tune_replication(logs::settings(&config)));
        let retention_ms = now.ms() + retention::interval_ms(&config).min(FIRST_RETENTION_MS);
        ReplicaManager {
            archive: Archive::new(host.archive_options()),
            host,
            cleaner: Cleaner::new(identity.shard),
            metadata: Metadata::new(identity, config),
            table: PartitionTable::default(),
            logs: Logs::new(store, replication),
            queues: AppendQueues::default(),
            moves: Moves::default(),
            waits: Waits::default(),
            proposals: Proposals::default(),
            schedule: Schedule { retention_ms, ..Schedule::default() },
            out: Outbox::default(),
        }
    }

    /// The next effect to carry out.
    pub fn poll(&mut self, now: Time) -> Option<Effect<H>> {
        loop {
            if let Some(effect) = self.out.next_effect() {
                return Some(effect);
            }
            if let Some((id, job)) = self.logs.store.next_job() {
                return Some(Effect::Job(id, job));
            }
            while let Some((change, result)) = self.proposals.archive.next_result() {
                self.with_archive(now, |archive, cx| archive.on_proposal(cx, change, result));
            }
            let had_events = self.process_store_events(now)
                || (self.table.shard_moves.has_work() && shard_moves::advance(self, now));
            self.logs.flush(now);
            if !(self.process_replication_actions(now) || had_events) {
                // Last, so that no records of a replaced segment are sent after a higher purge offset.
                if !self.cleaner.is_idle() {
                    self.with_cleaner(now, Cleaner::advance);
                }
                return self.out.next_effect().or_else(|| self.proposals.next_archive_effect(now.ms()));
            }
        }
    }

    /// The next event for the coordinator of an internal partition.
    pub fn next_coordinator_event(&mut self) -> Option<(PartitionIx, CoordinatorEvent)> {
        self.out.next_coordinator_event()
    }

    /// All that was appended in a volume since its last commit, if its WAL has room for it.
    pub fn next_commit(&mut self, volume: VolumeIx) -> Option<Submission<H::Buffer>> {
        self.logs.store.volume_mut(volume).next_commit()
    }

    /// A commit is written.
    #[inline]
    pub fn on_commit(&mut self, now: Time, volume: VolumeIx, commit: u64) {
        self.logs.store.volume_mut(volume).commit_written(commit);
        self.on_wal_progress(now, volume);
    }

    fn on_wal_progress(&mut self, now: Time, volume: VolumeIx) {
        self.process_store_events(now);
        self.logs.replication.resume_copies(&mut self.logs.store, now.wall_ms, &mut self.logs.actions);
        self.complete_wal_waits(now, volume);
    }

    /// An [`Effect::Job`] is done.
    pub fn on_job(&mut self, now: Time, id: JobId, output: Output) {
        let volume = VolumeIx::of_job(id);
        let durable = self.logs.store.volume(volume).wal().durable();
        self.logs.store.job_done(id, output);
        if self.logs.store.volume(volume).wal().durable() > durable {
            self.on_wal_progress(now, volume);
        } else {
            self.process_store_events(now);
        }
    }

    /// An [`Effect::Clean`] is done.
    pub fn on_cleaner_step(&mut self, now: Time, pass: Box<Pass>) {
        self.with_cleaner(now, |cleaner, cx| cleaner.on_step(cx, pass));
    }

    /// An [`Effect::Archive`] is done.
    pub fn on_archive_job(&mut self, now: Time, id: u64, output: ArchiveOutput) {
        self.with_archive(now, |archive, cx| archive.on_job(cx, id, output));
    }

    fn with_archive<T>(
        &mut self,
        now: Time,
        input: impl FnOnce(&mut Archive, &mut archive::Context<'_, H>) -> T,
    ) -> T {
        let ReplicaManager { host, metadata, table, logs, proposals, out, archive, cleaner, .. } = self;
        let (options, leases, is_owner) = (archive.options, &cleaner.leases, archive.ownership.is_held(now));
        let mut cx = archive::Context {
            now,
            host,
            options,
            metadata,
            table,
            leases,
            logs,
            proposals,
            out,
            is_owner,
            woken: Vec::new(),
            released: Vec::new(),
            damaged: Vec::new(),
        };
        let result = input(archive, &mut cx);
        let archive::Context { woken, released, .. } = cx;
        woken.into_iter().for_each(|ix| self.wake_readers(ix));
        for ix in released {
            if self.table.get(ix).is_some_and(|partition| !partition.is_leader) {
                self.update_role(now, ix);
                self.out.push(Effect::Reschedule);
            }
        }
        result
    }

    fn with_cleaner(&mut self, now: Time, input: impl FnOnce(&mut Cleaner, &mut cleaner::Context<'_, H>)) {
        let ReplicaManager { host, table, logs, out, cleaner, .. } = self;
        input(cleaner, &mut cleaner::Context { now, host, table, logs, out });
    }

    fn with_moves(&mut self, now: Time, input: impl FnOnce(&mut Moves, &mut moves::Context<'_, H>)) {
        let ReplicaManager { host, metadata, table, logs: Logs { store, .. }, proposals, out, moves, .. } =
            self;
        input(moves, &mut moves::Context { now_ms: now.ms(), host, metadata, table, store, proposals, out });
    }

    /// A move may have changed its phase, or ended: continues it, and all that its pause has deferred.
    fn on_move_progress(&mut self, now: Time, ix: PartitionIx) {
        if !self.logs.store.is_paused(ix) {
            self.update_role(now, ix);
            for deletion in self.waits.take_paused(ix) {
                self.continue_deletion(now, ix, deletion);
            }
            self.resume_queue(now, ix);
            self.complete_waits(now, ix);
        }
        self.with_moves(now, Moves::advance);
    }

    fn tick_directories(&mut self, now: Time) {
        if !self.table.opening.is_empty() {
            self.open_pending(now);
            self.with_moves(now, Moves::start_next);
        }
        self.with_moves(now, Moves::tick);
        let stalled: Vec<PartitionIx> = self.moves.stalled(now.ms()).collect();
        stalled.into_iter().for_each(|ix| self.resume_queue(now, ix));
        self.proposals
            .report(now, Report::Fullness, &mut self.out, || self.metadata.fullness_report(&self.host));
    }

    /// Returns whether there were any.
    fn process_store_events(&mut self, now: Time) -> bool {
        let mut any = false;
        while let Some(event) = self.logs.store.next_event() {
            any = true;
            let (Event::Durable(ix)
            | Event::BlockLoaded(ix)
            | Event::Offline(ix)
            | Event::Truncated(ix)
            | Event::TruncationFailed(ix)) = event;
            let Some(partition) = self.table.get_mut(ix) else { continue };
            self.logs.on_store_event(now, partition, event);
            match event {
                Event::Durable(_) => {
                    if !crate::metadata::is_internal(&partition.topic) {
                        self.host.on_produced(now, self.logs.store.volume_of(ix));
                    }
                    self.complete_waits(now, ix);
                }
                Event::BlockLoaded(_) if self.metadata.has_assignments() => self.on_move_progress(now, ix),
                Event::BlockLoaded(_) | Event::Offline(_) => self.resume_queue(now, ix),
                Event::Truncated(_) | Event::TruncationFailed(_) => {
                    // A replica does not become leader while it is being truncated.
                    self.update_role(now, ix);
                    self.resume_queue(now, ix);
                    self.complete_waits(now, ix);
                }
            }
        }
        any
    }

    /// The part of a [`tick`](Self::tick) that requests wait for: empty commits, late commits and timeouts.
    pub(crate) fn tick_requests(&mut self, now: Time) {
        self.schedule.last_tick_ms = now.ms();
        self.logs.store.tick(now.ms());
        self.logs.replication.intake.receipts.tick(now.ms(), &self.logs.store);
        self.expire_waits(now);
        self.expire_verifications(now);
    }

    /// Does what is due.
    pub fn tick(&mut self, now: Time) {
        let now_ms = now.ms();
        self.tick_requests(now);
        self.resume_postponed_deletions(now);
        self.check_followers(now);
        self.pace_copies(now);
        self.retry_isr_changes(now);
        let ends = || comparisons::next_command(&self.metadata, &self.table, &self.logs, &mut self.schedule);
        self.proposals.report(now, Report::Comparison, &mut self.out, ends);
        self.with_cleaner(now, Cleaner::tick);
        self.with_archive(now, Archive::tick);
        if self.metadata.has_assignments() {
            self.tick_directories(now);
        }
        if now_ms >= self.schedule.each_second_ms {
            self.schedule.each_second_ms = now_ms + SECOND_MS;
            self.release_request_memory();
        }
        if now_ms >= self.schedule.high_watermarks_ms {
            self.schedule.high_watermarks_ms = now_ms.saturating_add(self.config().watermark_interval_ms);
            self.checkpoint_high_watermarks();
        }
        if now_ms >= self.schedule.retention_ms {
            self.schedule.retention_ms = now_ms + retention::interval_ms(self.config());
            self.apply_retention(now);
        }
    }

    /// When [`tick`](Self::tick) is due, in ms of the monotonic clock.
    #[inline]
    pub fn next_deadline(&self) -> Option<u64> {
        let earliest_timeout_ms = self.schedule.last_tick_ms + TIMEOUT_RESOLUTION_MS;
        let deadlines = [
            self.logs.store.next_deadline(),
            self.logs.needs_ticks().then_some(earliest_timeout_ms),
            self.waits.next_deadline().map(|at| at.max(earliest_timeout_ms)),
            self.next_housekeeping_ms(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// When the work of a tick beyond [`tick_requests`](Self::tick_requests) is due.
    #[inline]
    pub(crate) fn next_housekeeping_ms(&self) -> Option<u64> {
        let deadlines = [
            self.replication().is_restless().then_some(self.schedule.isr_check_ms),
            self.replication().has_steps().then_some(self.schedule.last_tick_ms),
            self.replication().next_refill_ms(),
            self.proposals.next_deadline(),
            self.cleaner.next_deadline(),
            self.moves.next_deadline(),
            self.archive.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Logs the high watermarks that have moved, so that they are known at once after a restart.
    pub fn checkpoint_high_watermarks(&mut self) {
        self.logs.replication.note_watermarks(&mut self.logs.store);
    }

    /// Prepares for a shutdown. Ends the periodic work that writes: a replica check may start a truncation that the
    /// shutdown would have to wait for, and a high watermark may land behind the last checkpoint.
    pub fn stop(&mut self) {
        self.schedule.isr_check_ms = u64::MAX;
        self.schedule.high_watermarks_ms = u64::MAX;
        self.cleaner.stop();
        self.table.shard_moves.is_stopped = true;
        self.moves.stop::<H>(&mut self.logs.store);
        self.checkpoint_high_watermarks();
    }

    /// Whether a change of leader waits for replication.
    pub fn is_handing_over(&self) -> bool {
        !self.logs.handovers.is_empty()
    }

    /// Whether appends in a volume are rejected for lack of disk space.
    pub fn is_read_only(&self, volume: VolumeIx) -> bool {
        self.host.is_disk_low(volume) || self.logs.store.volume(volume).is_full()
    }

    /// The bytes and records appended as leader since the last call.
    pub fn take_produced(&mut self) -> (u64, u64) {
        std::mem::take(&mut self.out.produced)
    }

    /// The host.
    pub fn host(&self) -> &H {
        &self.host
    }

    /// The last image applied.
    pub fn image(&self) -> &Arc<Image> {
        &self.metadata.image
    }

    /// The broker's settings in that image.
    pub fn config(&self) -> &Rc<BrokerConfig> {
        &self.metadata.config
    }

    pub(crate) fn coordinator_memory(&self) -> CoordinatorMemory {
        self.metadata.coordinator_memory
    }

    pub(crate) fn transaction_config(&self) -> TransactionConfig {
        self.metadata.transactions
    }

    /// The topics and the open partitions.
    pub fn table(&self) -> &PartitionTable {
        &self.table
    }

    /// The store.
    pub fn store(&self) -> &Store<H::Buffer> {
        &self.logs.store
    }

    /// The store, for what does not change the records of a log: disk shares, checkpoints, rolling segments.
    pub fn store_mut(&mut self) -> &mut Store<H::Buffer> {
        &mut self.logs.store
    }

    /// The state of the partitions that have several replicas.
    pub fn replication(&self) -> &Replication {
        &self.logs.replication
    }

    /// How far the moves from or to a volume have fallen behind the producers.
    pub fn move_debt(&self, volume: VolumeIx) -> crate::io::Debt {
        self.moves.debt(volume)
    }

    pub fn key_index(&mut self) -> KeyIndex<'_, H> {
        KeyIndex(self)
    }

    /// Whether the key index has anything to maintain or to delete.
    pub fn has_key_index(&self) -> bool {
        !self.logs.index.entries.is_empty() || !self.logs.index.obsolete.is_empty()
    }

    /// The first partition with a key index after this one, or the first of all.
    pub fn next_indexed(&self, after: Option<PartitionKey>) -> Option<PartitionKey> {
        self.logs.index.next_key(after)
    }

    pub fn uploads(&self) -> &Uploads {
        &self.archive.uploads
    }

    pub fn cleaner(&self) -> &Cleaner {
        &self.cleaner
    }

    /// What compaction has yet to do in a partition. `None` if it is not compacted.
    pub(crate) fn compaction_backlog(&self, partition: &Partition, wall_ms: i64) -> Option<Backlog> {
        cleaner::backlog(&self.logs, partition, wall_ms, i64::MAX)
    }

    /// The offset below which consumers may read.
    pub fn high_watermark(&self, partition: &Partition) -> i64 {
        self.logs.offset(partition, Until::HighWatermark)
    }

    /// Whether a leader's high watermark covers all that earlier leaders acknowledged.
    pub(crate) fn is_high_watermark_current(&self, ix: PartitionIx) -> bool {
        self.table.leader(ix).is_ok_and(|partition| self.logs.is_high_watermark_current(partition))
    }

    /// A topic's `max.message.bytes`, with this broker's default.
    pub(crate) fn max_message_bytes(&self, topic: &Topic) -> usize {
        self.metadata.topic_config(topic).max_message_bytes as usize
    }

    /// The offset below which `read_committed` consumers may read.
    pub fn last_stable_offset(&self, partition: &Partition) -> i64 {
        self.logs.store.last_stable_offset(partition.ix, self.high_watermark(partition))
    }

    /// Whether this broker leads a partition with fewer replicas in the ISR than `min.insync.replicas`.
    pub fn is_under_min_isr(&self, partition: &Partition) -> bool {
        partition.is_leader && !self.logs.has_min_isr(partition)
    }

    /// Asserts every invariant. It walks all state, so only tests and the simulator call it.
    pub fn check(&self) {
        self.table.check();
        self.logs.check(&self.table);
        self.queues.check(&self.table);
        self.waits.check(&self.table);
        self.moves.check(&self.table);
        self.archive.check();
    }
}
