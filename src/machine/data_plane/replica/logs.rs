//! The logs of a shard and their replication.
//!
//! A partition with one replica behaves like an ISR of one, but it never enters [`Replication`]: it would pay for that
//! machine's maps on every append, and log watermarks that it can derive. This file hides the difference.

use super::metadata::Metadata;
use super::{Ack, Host, Map, Partition, PartitionTable, Until};
use crate::base::time::Time;
use crate::cluster::config::{BrokerConfig, IndexMode};
use crate::cluster::metadata::durability_mutant::{self as mutant, Mutant};
use crate::data_plane::key_index::catalog::Catalog;
use crate::data_plane::partition::{
    Action, Actions, Archived, Handovers, Leadership, Log, Policy, Presence, Replication, ReserveUse, Role,
    Settings,
};
use crate::tiered::archive::pointer::Pointer;
use ringlog_storage::batch::Checked;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::store::{
    Appended, Event, MovingLogs, PartitionIx, ReusePolicy, StartCause, Store, VolumeIx,
};
use ringlog_storage::wal::Lsn;
use ringlog_storage::wal::writer::CommitBuffer;

/// The most bytes of records in flight on one replication connection, unless a long link needs more.
const WINDOW_BYTES: u64 = 8 << 20;

pub(super) fn settings(config: &BrokerConfig) -> Settings {
    Settings {
        lag_ms: config.replica_lag_time_max_ms,
        window_bytes: WINDOW_BYTES,
        all_windows_bytes: config.budget_peer_bytes,
        catch_up_bytes_per_s: u64::MAX,
        read_bytes: config.replica_fetch_max_bytes as usize,
        marks_at_once: config.reads_from_nearest,
    }
}

pub(super) struct Logs<B: CommitBuffer> {
    pub store: Store<B>,
    pub replication: Replication,
    /// Outputs of `replication` that have not been processed yet.
    pub actions: Actions,
    pub handovers: Handovers,
    pub index: Catalog,
    /// The pointers of the current image.
    archives: Map<PartitionIx, Archived>,
    /// Where a read has last found a log corrupt. An entry outlives the damage: see [`Logs::is_corrupt`].
    pub corrupt: Map<PartitionIx, i64>,
}

impl<B: CommitBuffer> Logs<B> {
    pub fn new(store: Store<B>, replication: Replication) -> Logs<B> {
        Logs {
            store,
            replication,
            actions: Actions::new(),
            handovers: Handovers::default(),
            index: Catalog::default(),
            archives: Map::default(),
            corrupt: Map::default(),
        }
    }

    /// The current value of the offset that `until` names.
    pub fn offset(&self, partition: &Partition, until: Until) -> i64 {
        let (store, ix) = (&self.store, partition.ix);
        match until {
            Until::Durable => store.durable_offset(ix),
            Until::HighWatermark if partition.is_replicated => self.replication.high_watermark(ix, store),
            Until::HighWatermark if partition.is_async() => store.async_end_offset(ix),
            Until::HighWatermark => store.durable_offset(ix),
            Until::LowWatermark => self
                .leadership(partition)
                .map_or_else(|| self.log_start(partition), Leadership::low_watermark),
        }
    }

    /// The archived offsets, if the partition has a pointer.
    #[inline]
    pub fn archive(&self, partition: &Partition) -> Option<Archived> {
        self.archives.get(&partition.ix).copied()
    }

    /// The log start offset that clients see. The local log may start later.
    #[inline]
    pub fn log_start(&self, partition: &Partition) -> i64 {
        self.archive(partition)
            .map_or_else(|| self.store.start_offset(partition.ix), |archive| archive.log_start)
    }

    /// Whether the local records below the archive end are the archived ones, and the rest continue them.
    pub fn matches_archive(&self, partition: &Partition) -> bool {
        let (store, ix) = (&self.store, partition.ix);
        self.archive(partition)
            .is_some_and(|archive| !store.is_truncating(ix) && archive.is_matched_by(Log::of(store, ix)))
    }

    fn is_overruled(&self, partition: &Partition) -> bool {
        self.archive(partition).is_some_and(|archive| archive.overrules(Log::of(&self.store, partition.ix)))
    }

    /// Takes over a partition's pointer from the image. An unconfirmed one must not cause deletions.
    pub fn set_archive(&mut self, ix: PartitionIx, pointer: Option<&Pointer>) {
        let pointer = pointer.filter(|pointer| !pointer.is_unconfirmed);
        let archive = pointer.map(|&Pointer { log_start, end, last_epoch, .. }| Archived {
            log_start,
            end,
            last_epoch,
        });
        let before = match archive {
            Some(archive) => self.archives.insert(ix, archive),
            None => self.archives.remove(&ix),
        };
        if before != archive {
            self.replication.set_archive(ix, archive, &self.store, &mut self.actions);
            self.actions.push(Action::Watermark(ix));
        }
    }

    /// Restarts an elected replica's log at the archive end if it is shorter or divergent, and then returns that offset.
    /// A log stays while the store lacks its records.
    pub fn restart_if_overruled(&mut self, partition: &Partition) -> Option<i64> {
        let (ix, Archived { log_start, end, .. }) = (partition.ix, self.archive(partition)?);
        if !self.is_overruled(partition) || self.store.is_truncating(ix) || self.store.is_paused(ix) {
            return None;
        }
        let has_records = self.store.start_offset(ix).max(log_start) < self.store.end_offset(ix);
        if has_records && matches!(self.replication.presences.get(&ix), None | Some(Presence::Missing)) {
            self.actions.push(Action::CheckArchive(ix));
            return None;
        }
        self.replication.on_restart(ix, end, &mut self.actions);
        self.store.restart_at(ix, end);
        Some(end)
    }

    /// See [`ReplicaView::epoch_end`](super::ReplicaView::epoch_end).
    ///
    /// The log of a single replica omits epochs without records. Clients have seen them in metadata, so such an epoch ends
    /// at the log end: any other response would make the client assume a truncation.
    pub fn epoch_end(&self, partition: &Partition, epoch: i32) -> Option<(i32, i64)> {
        let (epochs, end) = (self.store.epochs(partition.ix), self.store.end_offset(partition.ix));
        epochs.end_offset_for(epoch, end).or_else(|| {
            let latest = epochs.latest().map_or(epoch, |latest| latest.epoch);
            (0..=partition.leader_epoch).contains(&epoch).then_some((latest, end))
        })
    }

    /// Deletes a leader's records below the pointer's log start. Returns whether there were any.
    pub fn apply_log_start(&mut self, partition: &Partition) -> bool {
        let Some(archive) = self.archive(partition).filter(|_| partition.is_leader) else { return false };
        let (store, ix) = (&self.store, partition.ix);
        let start = archive.local_start_min().min(store.end_offset(ix));
        let advances = start > store.start_offset(ix) && !store.is_paused(ix);
        if advances {
            // Like a follower, the leader does not know whether retention or DeleteRecords was the cause.
            self.advance_start(partition, start, StartCause::Leader);
            self.actions.push(Action::Watermark(ix));
        }
        advances
    }

    /// The ISR and the followers of a replicated partition that this broker leads.
    pub fn leadership(&self, partition: &Partition) -> Option<&Leadership> {
        (partition.is_replicated && partition.is_leader)
            .then(|| self.replication.leadership(partition.ix))
            .flatten()
    }

    /// Whether a leader's ISR is large enough for `acks=all`.
    pub fn has_min_isr(&self, partition: &Partition) -> bool {
        !partition.is_replicated || self.leadership(partition).is_some_and(Leadership::has_enough)
    }

    /// Whether a leader's high watermark covers all that earlier leaders acknowledged (KIP-207).
    pub fn is_high_watermark_current(&self, partition: &Partition) -> bool {
        !partition.is_replicated || self.leadership(partition).is_some_and(Leadership::is_settled)
    }

    /// Sets up a log that the store has just opened.
    pub fn open(&mut self, ix: PartitionIx, topic: &str, reuse: Option<ReusePolicy>) {
        self.store.set_reuse_policy(ix, reuse);
        if crate::base::topics::is_internal(topic) {
            self.store.exempt_from_gathering(ix);
        }
    }

    /// Gives an acknowledgement the frame that made its batch durable, if the batch had none at its append. A batch can be
    /// acknowledged before it is durable here, and then gets none. Nor does one whose log has moved to another WAL.
    #[inline]
    pub fn with_frame(&self, ix: PartitionIx, mut ack: Ack) -> Ack {
        if ack.timing.appended.lsn == Appended::GATHERED
            && ack.timing.volume == self.store.volume_of(ix)
            && ack.base_offset < self.store.durable_offset(ix)
        {
            ack.timing.appended.lsn = self.store.last_durable_append(ix);
        }
        ack
    }

    /// Assigns a role. Returns whether this broker leads now: not during a handover or a truncation, or if the log has
    /// yet to [restart at the archive end](Self::restart_if_overruled).
    pub fn assign(
        &mut self,
        now: Time,
        partition: &mut Partition,
        role: Role<'_>,
        metadata: &mut Metadata,
    ) -> bool {
        let (image, key, me) = (&metadata.image, partition.key, metadata.identity.node_id);
        let record = image.partition(key.topic, key.partition).expect("an open partition is in the image");
        let archive = self.archive(partition);
        let role = match role {
            Role::Leader { .. }
                if archive.is_some()
                    && (self.store.is_truncating(partition.ix) || self.is_overruled(partition)) =>
            {
                Role::Idle
            }
            role => role,
        };
        let Logs { store, replication, actions, handovers, index, .. } = self;
        match partition.config.search_index {
            IndexMode::Off => index.close(&partition.key),
            IndexMode::OnDemand => {}
            // A new leader epoch ends the extension in progress.
            IndexMode::Always => index.open(partition.key, store.volume_of(partition.ix)).extended_to = 0,
        }
        if !partition.is_replicated {
            if record.replicas == [me] {
                return matches!(role, Role::Leader { .. });
            }
            partition.is_replicated = true;
            replication.open(partition.ix, partition.key, partition.is_leader, store);
            replication.set_archive(partition.ix, archive, store, actions);
            if partition.is_transaction_log() {
                replication.allow_reserve(partition.ix, ReserveUse::All);
            } else if partition.has_coordinator() {
                replication.allow_reserve(partition.ix, ReserveUse::CoordinatorPart);
            }
        }
        if handovers.delays(now.ms(), partition.ix, role, image, replication) {
            return false;
        }
        replication.set_policy(partition.ix, Policy::of(image, &key, me, partition.is_quorum()), store);
        let [as_leader, as_follower] = metadata.is_throttled(&key);
        replication.set_in_memory(partition.ix, partition.is_async(), store, actions);
        replication.set_throttled(partition.ix, as_leader, as_follower);
        replication.assign(partition.ix, role, store, actions)
    }

    /// Appends a batch as leader. Followers receive it with the next [`flush`](Self::flush).
    pub fn append(&mut self, now: Time, partition: &Partition, batch: &Checked<'_>) -> Appended {
        assert!(partition.is_leader, "only the leader assigns offsets");
        let end_offset = self.store.end_offset(partition.ix);
        let appended = self.store.append_or_gather(partition.ix, batch, partition.leader_epoch, now.wall_ms);
        assert_eq!(appended.base_offset, end_offset, "a leader's offsets have no gap or overlap");
        assert_eq!(appended.last_offset + 1, self.store.end_offset(partition.ix), "the batch ends the log");
        self.replication.note_producer_write(batch.info.size);
        if partition.is_replicated {
            self.replication.note_append(partition.ix, &self.store, &mut self.actions);
            self.replication.note_ingest(partition.ix, batch.info.size as u64);
        }
        appended
    }

    /// Advances the local start, and that of the followers unless the records are archived. Returns the WAL frame that records it.
    pub fn advance_start(&mut self, partition: &Partition, start: i64, cause: StartCause) -> Lsn {
        assert!(start > self.store.start_offset(partition.ix), "the log start offset only grows");
        let lsn = self.store.advance_start_for(partition.ix, start, cause);
        self.replication.note_start(partition.ix, &self.store, &mut self.actions);
        lsn
    }

    /// Settles the transactions whose markers are committed, and durable here: their aborted ranges may go to a file.
    #[inline]
    pub fn settle_transactions(&mut self, partition: &Partition) {
        let ix = partition.ix;
        if self.store.transactions(ix).has_unsettled() && !self.store.is_paused(ix) {
            let durable =
                if mutant::on(Mutant::SettlesUnsynced) { i64::MAX } else { self.store.durable_offset(ix) };
            self.store.settle_transactions(ix, self.offset(partition, Until::HighWatermark).min(durable));
        }
    }

    pub fn on_corrupt(&mut self, ix: PartitionIx, offset: i64) {
        self.corrupt.insert(ix, offset);
        self.replication.note_lost(ix, offset, &mut self.actions);
    }

    /// Whether the log is known to have damage that neither a repair nor retention has removed.
    pub fn is_corrupt(&self, partition: &Partition) -> bool {
        let ix = partition.ix;
        if partition.is_replicated {
            return self.replication.is_corrupt(ix);
        }
        self.corrupt.get(&ix).is_some_and(|offset| *offset >= self.store.start_offset(ix))
    }

    /// The number of such logs. Intact ones cost nothing.
    pub fn corrupt_count(&self, table: &PartitionTable) -> usize {
        let single = self.corrupt.keys().filter_map(|ix| table.get(*ix)).filter(|it| !it.is_replicated);
        single.filter(|it| self.is_corrupt(it)).count() + self.replication.corrupt_count()
    }

    /// Deletes a log, unless it is kept for another shard.
    pub fn close(&mut self, partition: &Partition, is_kept: bool) {
        if is_kept && partition.is_replicated && !self.store.is_truncating(partition.ix) {
            self.store.note_high_watermark(partition.ix, self.offset(partition, Until::HighWatermark));
        }
        self.replication.close(partition.ix, &mut self.actions);
        self.index.close(&partition.key);
        self.archives.remove(&partition.ix);
        self.handovers.on_closed(partition.ix);
        self.corrupt.remove(&partition.ix);
        if is_kept {
            MovingLogs::close(&mut self.store, partition.ix);
        } else {
            self.store.delete(partition.ix);
        }
    }

    #[inline]
    pub fn on_store_event(&mut self, now: Time, partition: &mut Partition, event: Event) {
        if let Event::Truncated(ix) = event {
            // Before replication appends again.
            self.index.on_truncated(&partition.key, self.store.start_offset(ix)..self.store.end_offset(ix));
        }
        if partition.is_replicated {
            self.replication.note_event(event, (&mut self.store, now.wall_ms), &mut self.actions);
        }
        if let Event::BlockLoaded(ix) = event
            && let Some(offset) = self.store.move_status(ix).and_then(|it| it.corrupt_offset)
        {
            self.on_corrupt(ix, offset);
        }
        if let Event::Durable(ix) = event {
            partition.unsynced.durable(self.store.durable_offset(ix), self.store.end_offset(ix));
        }
    }

    /// Turns what has accumulated into messages for leaders and followers.
    pub fn flush(&mut self, now: Time) {
        self.handovers.poll(now.ms(), &self.replication, &mut self.actions);
        self.replication.flush(&self.store, &mut self.actions);
    }

    /// Whether something may time out within milliseconds.
    pub fn needs_ticks(&self) -> bool {
        self.replication.intake.receipts.is_waiting() || !self.handovers.is_empty()
    }

    /// Whether appends in a volume are rejected for lack of disk space.
    #[inline]
    pub fn is_read_only(&self, host: &impl Host, volume: VolumeIx) -> bool {
        host.is_disk_low(volume) || self.store.volume(volume).is_full()
    }

    /// Whether a volume has disk space for the coordinators' records.
    pub fn has_coordinator_space(&self, host: &impl Host, volume: VolumeIx) -> bool {
        !host.is_disk_exhausted(volume) && !self.store.volume(volume).is_full()
    }

    /// Whether the result of a file read can be trusted: the log was not truncated or deleted in the meantime.
    pub fn is_read_current(
        &self,
        table: &PartitionTable,
        ix: PartitionIx,
        read: &ColdRead,
        offset: i64,
    ) -> bool {
        let store = &self.store;
        table.get(ix).is_some() && store.is_read_current(ix, read) && offset >= store.start_offset(ix)
    }

    /// The bytes that wait in memory for the WAL of any volume.
    pub fn backlog_bytes(&self) -> u64 {
        self.store.volumes().map(|volume| self.store.volume(volume).wal().backlog_bytes()).sum()
    }

    pub fn check(&self, table: &PartitionTable) {
        self.store.check();
        self.replication.check();
        self.index.check();
        for partition in table.partitions().filter(|it| it.is_replicated && !self.handovers.contains(it.ix)) {
            let epoch = self.replication.leadership(partition.ix).map(Leadership::epoch);
            assert_eq!(
                epoch,
                partition.is_leader.then_some(partition.leader_epoch),
                "both agree on the leader"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{A, B, Broker, Reach};
    use super::*;
    use crate::cluster::metadata::ArchiveRecord;
    use crate::data_plane::partition::fixture::batch;
    use crate::tiered::objects::{ManifestRef, ObjectId};
    use ringlog_storage::PartitionKey;
    use uuid::Uuid;

    /// A single replica with three records of epoch 0. Its store is down.
    fn broker() -> (Broker, PartitionKey) {
        let mut broker = Broker::new();
        broker.remote.fails = Some(Box::new(|_| true));
        let key = broker.create("t", &[1]);
        (0..3).for_each(|_| broker.produce(key, &batch(0, 10)));
        (broker, key)
    }

    fn commit(broker: &mut Broker, key: PartitionKey, Archived { log_start, end, last_epoch }: Archived) {
        let (archive, id) = (Uuid::from_u128(9), ObjectId { version: 0, random: 0 });
        let manifest = Some(ManifestRef { id, bytes: 1, copy: 0, start: 0, end });
        let pointer =
            Pointer { version: 1, end, last_epoch, bytes: 1, manifest, ..Pointer::empty(archive, log_start) };
        let records = vec![
            ArchiveRecord::Enabled { topic: key.topic, archive }.into(),
            ArchiveRecord::Pointer { key, pointer }.into(),
        ];
        broker.cluster.record(|_, _| Ok(records)).unwrap();
    }

    #[test]
    fn a_single_replica_continues_the_archive() {
        // The log matches, is shorter, diverges, and cannot be compared.
        for (end, last_epoch, offsets) in [(2, 0, 0..4), (5, 0, 5..6), (2, 1, 2..3), (2, -1, 2..4)] {
            let (mut broker, key) = broker();
            commit(&mut broker, key, Archived { log_start: 0, end, last_epoch });
            broker.restart(&[A, B]);
            broker.run_until(|broker| broker.manager.table.find_leader(&key, -1).is_ok());
            broker.produce(key, &batch(0, 10));
            assert_eq!(broker.offsets(key), offsets);
            assert_eq!(broker.manager.view().log_start(broker.manager.table.find(&key).unwrap()), 0);
        }
    }

    #[test]
    fn a_paused_log_follows_the_pointer_after_its_move() {
        for (end, offsets) in [(2, 1..3), (5, 5..5)] {
            let (mut broker, key) = broker();
            broker.pause(key);
            commit(&mut broker, key, Archived { log_start: 1, end, last_epoch: 0 });
            broker.settle();
            assert_eq!(broker.offsets(key), 0..3);
            broker.reach = Reach::All;
            broker.run_until(|broker| broker.copies(key) == [B]);
            assert_eq!(broker.offsets(key), offsets);
        }
    }

    #[test]
    fn a_short_log_stays_while_the_store_lacks_its_records() {
        let (mut broker, key) = broker();
        broker.remote.fails = None;
        commit(&mut broker, key, Archived { log_start: 0, end: 5, last_epoch: 0 });
        broker.restart(&[A, B]);
        broker.run_for(15_000);
        assert_eq!(broker.offsets(key), 0..3);
    }
}
