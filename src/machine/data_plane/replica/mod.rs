//! The partitions of one shard: their logs, their roles, and every request that waits on an offset.
//!
//! To see how a produce is acknowledged, read `append`.
//!
//! | file | what it does |
//! |---|---|
//! | `mod`, `schedule` | [`ReplicaManager`]: its contract, time, and disk completions |
//! | `effect`, `host` | its outputs, and what it needs from the process that runs it |
//! | `view` | [`ReplicaView`]: read-only access |
//! | `metadata`, `table` | the image and the broker's settings; where each partition is |
//! | `logs` | the store and replication; the only place that treats a single replica specially |
//! | `roles`, `image_work` | applies an image: opens and closes partitions, and changes leaders |
//! | `directories`, `moves` | which copy of a replica is used; moves replicas between data directories |
//! | `shard_moves` | hands replicas to other shards |
//! | `append`, `sequences`, `queue` | validates, appends and acknowledges batches; keeps blocked appends in order |
//! | `validation` | decides whether the shard or a worker validates a batch |
//! | `producer_budget` | expires idempotent producers, and refuses new ones that the shard has no memory for |
//! | `waits`, `progress`, `pending` | the wait lists; completes their entries; long polls, and fails requests |
//! | `fetch`, `record_handle`, `offsets` | plans reads; answers ListOffsets and OffsetForLeaderEpoch |
//! | `import` | appends the batches of a migration or a restore at their original offsets |
//! | `export` | a leader's side of a backup: the state of its logs, and leases |
//! | `retention` | advances the log start offset: by time, by size, and for DeleteRecords |
//! | `cleaner`, `resume` | compacts logs; lets fetches continue past what that has removed |
//! | `archive` | tiered storage |
//! | `scrub`, `damage`, `repair` | verifies the stored records periodically; records failed reads; replaces damaged records |
//! | `key_index` | what a search may index, and which index files are dropped |
//! | `transactions` | verifies transactional writes with their coordinators, and appends markers |
//! | `peers` | messages and file reads of replication |
//! | `proposals` | requests to the controller: ISR changes, corrupt replicas, full directories, confirming leadership |
//! | `hangs` | isolates one of several drives that completes nothing |
//! | `comparisons` | reports and compares the ends of logs that have no leader after a crash |
//! | `fixture` | a broker with two data directories, for the tests |

mod append;
pub mod archive;
mod cleaner;
mod comparisons;
mod damage;
mod directories;
mod effect;
pub mod export;
mod fetch;
#[cfg(test)]
pub(crate) mod fixture;
pub mod hangs;
mod host;
mod image_work;
mod import;
mod key_index;
mod logs;
mod metadata;
mod moves;
mod offsets;
mod peers;
mod pending;
mod producer_budget;
mod progress;
mod proposals;
mod queue;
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
mod validation;
mod view;
mod waits;

pub use append::{Acks, AppendOptions, Origin, Records};
pub use cleaner::{Backlog, Cleaner, CleanerTotals, CompactionStatus, cpu_slice_ns};
pub use cleaner::{CleanerLimits, CompactionEvent};
pub use damage::Damage;
pub use effect::{
    Ack, AppendError, AppendTiming, CoordinatorEvent, Effect, FileCheck, FileRead, LogEvent, MoveEvent,
    MoveLog, PeerEffect, Validation,
};
pub use fetch::{Consumer, FetchBudget, PartitionFetch, PartitionRead, SegmentRead, Subscription, Tier};
pub use host::Host;
pub use key_index::{IndexEvent, KeyIndex};
pub use metadata::ShardIdentity;
pub use offsets::{OffsetLookup, TimestampTarget};
pub use peers::Peers;
pub use pending::{PendingCounts, PendingRequests};
pub use proposals::PROPOSAL_TIMEOUT_MS;
pub use record_handle::RecordHandle;
pub use resume::ResumedReads;
pub use retention::FIRST_RETENTION_MS;
pub use schedule::{TICK_INTERVAL_MS_MAX, TIMEOUT_RESOLUTION_MS};
pub use table::{Partition, PartitionTable, Place, TopicTraffic, TopicView, rules};
pub use transactions::InTransaction;
pub use view::ReplicaView;
pub use waits::Until;

use crate::base::time::Time;
use crate::cluster::config::BrokerConfig;
use crate::cluster::metadata::Image;
use crate::data_plane::partition::{Map, Replication};
use archive::{Archive, ArchiveOutput, Uploads};
use effect::Outbox;
use logs::Logs;
use metadata::Metadata;
use moves::Moves;
use proposals::{Proposals, Report};
use queue::AppendQueues;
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
/// - Inputs are the methods that take `&mut self`, here and on the parts that such methods return. After one or more of
///   them, call [`poll`](Self::poll) until it returns `None`.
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
        self.queues.validation.on_poll();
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
                || (self.table.shard_moves.has_work() && self.advance_shard_moves(now));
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
        woken.into_iter().for_each(|ix| self.pending().wake_readers(ix));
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
        let overdue: Vec<PartitionIx> = self.moves.overdue(now.ms()).collect();
        overdue.into_iter().for_each(|ix| self.resume_queue(now, ix));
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
                    if !crate::base::topics::is_internal(&partition.topic) {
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
        self.pending().expire_waits(now);
        self.expire_verifications(now);
    }

    /// Does what is due.
    pub fn tick(&mut self, now: Time) {
        let now_ms = now.ms();
        self.tick_requests(now);
        self.resume_postponed_deletions(now);
        self.peers().check_followers(now);
        self.peers().pace_copies(now);
        self.peers().retry_isr_changes(now);
        let ends = || comparisons::next_command(&self.metadata, &self.table, &self.logs, &mut self.schedule);
        self.proposals.report(now, Report::Comparison, &mut self.out, ends);
        self.with_cleaner(now, Cleaner::tick);
        self.with_archive(now, Archive::tick);
        if self.metadata.has_assignments() {
            self.tick_directories(now);
        }
        if now_ms >= self.schedule.each_second_ms {
            self.schedule.each_second_ms = now_ms + SECOND_MS;
            self.pending().release_request_memory();
            self.queues.producers.compare_clocks(now, &mut self.logs.store);
        }
        if now_ms >= self.schedule.high_watermarks_ms {
            self.schedule.high_watermarks_ms = now_ms.saturating_add(self.config().watermark_interval_ms);
            self.peers().checkpoint_high_watermarks();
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

    /// Prepares for a shutdown. Ends the periodic work that writes: a replica check may start a truncation that the
    /// shutdown would have to wait for, and a high watermark may land behind the last checkpoint.
    pub fn stop(&mut self) {
        self.schedule.isr_check_ms = u64::MAX;
        self.schedule.high_watermarks_ms = u64::MAX;
        self.cleaner.stop();
        self.table.shard_moves.is_stopped = true;
        self.moves.stop::<H>(&mut self.logs.store);
        self.peers().checkpoint_high_watermarks();
    }

    /// The bytes and records appended as leader since the last call.
    pub fn take_produced(&mut self) -> (u64, u64) {
        std::mem::take(&mut self.out.produced)
    }

    /// Read-only access: plans reads and looks up offsets.
    #[inline]
    pub fn view(&self) -> ReplicaView<'_, H> {
        let ReplicaManager { host, metadata, table, logs, cleaner, .. } = self;
        ReplicaView { host, metadata, table, logs, cleaner }
    }

    /// For the messages of leaders and followers.
    #[inline]
    pub fn peers(&mut self) -> Peers<'_, H> {
        let ReplicaManager { host, metadata, table, logs, proposals, schedule, out, .. } = self;
        Peers { host, metadata, table, logs, proposals, isr_check_ms: &mut schedule.isr_check_ms, out }
    }

    /// For long polls, and to fail requests.
    #[inline]
    pub fn pending(&mut self) -> PendingRequests<'_, H> {
        let ReplicaManager { host, metadata, table, logs, cleaner, queues, waits, out, .. } = self;
        PendingRequests { view: ReplicaView { host, metadata, table, logs, cleaner }, queues, waits, out }
    }

    /// For tests.
    pub fn pending_counts(&self, ix: PartitionIx) -> PendingCounts {
        let waiting = Until::ALL.map(|until| self.waits.len(ix, until));
        PendingCounts { queued: self.queues.len(ix), waiting, polls: self.waits.polls(ix) }
    }

    /// For the reads that have failed.
    pub fn damage(&mut self) -> Damage<'_, H> {
        let ReplicaManager { metadata, table, logs, out, .. } = self;
        Damage { metadata, table, logs, out }
    }

    /// For the messages of other shards.
    pub fn shard_moves(&mut self) -> shard_moves::Context<'_, H> {
        let ReplicaManager { host, metadata, table, logs: Logs { store, .. }, out, .. } = self;
        shard_moves::Context { host, metadata, table, store, out }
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
    pub fn move_debt(&self, volume: VolumeIx) -> ringlog_storage::background::Debt {
        self.moves.debt(volume)
    }

    pub fn key_index(&mut self) -> KeyIndex<'_, H> {
        let ReplicaManager { host, metadata, table, logs, .. } = self;
        KeyIndex { host, metadata, table, logs }
    }

    pub fn uploads(&self) -> &Uploads {
        &self.archive.uploads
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
