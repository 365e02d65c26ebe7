//! Connects [`Replication`](crate::data_plane::partition::Replication) to the host's connections and files, and to the other
//! parts of the manager.

use super::effect::Outbox;
use super::logs::Logs;
use super::metadata::Metadata;
use super::proposals::{Proposals, Report};
use super::{
    CompactionEvent, Effect, FileCheck, FileRead, Host, LogEvent, PartitionTable, PeerEffect, ReplicaManager,
    hangs,
};
use crate::base::levels::LEVEL_15;
use crate::base::time::Time;
use crate::cluster::metadata::BrokerState;
use crate::data_plane::partition::{
    Action, Ask, Broken, Delays, Head, LOOK_MS, Lane, Leader, PurgeOffset, Receipt, SeedResponse, Tell,
    receipts, steps,
};
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::is_damage;
use ringlog_storage::reader::FileRecords;
use ringlog_storage::store::{PartitionIx, VolumeIx};
use std::io;

/// The largest queue of actions that is kept for reuse.
const ACTIONS_KEPT_MAX: usize = 1024;

/// The part of the manager that replication uses.
pub struct Peers<'a, H: Host> {
    pub(super) host: &'a H,
    pub(super) metadata: &'a Metadata,
    pub(super) table: &'a PartitionTable,
    pub(super) logs: &'a mut Logs<H::Buffer>,
    pub(super) proposals: &'a mut Proposals<H>,
    /// When the followers are checked next.
    pub(super) isr_check_ms: &'a mut u64,
    pub(super) out: &'a mut Outbox<H>,
}

impl<H: Host> Peers<'_, H> {
    /// The connection to a leader was opened or closed.
    pub fn on_leader_connection(&mut self, leader: Leader, is_open: bool) {
        self.logs.replication.connected(leader, is_open, &self.logs.store);
    }

    /// A leader has sent records.
    #[inline]
    pub fn on_leader_records(&mut self, now: Time, leader: Leader, head: Head, records: &[u8]) {
        let Logs { store, replication, actions, .. } = &mut *self.logs;
        replication.take_records(leader, head, records, (store, now.wall_ms), actions);
        if leader.lane == Lane::Tail {
            replication.note_producer_write(records.len());
        }
    }

    /// A leader has sent a message.
    #[inline]
    pub fn on_leader_message(&mut self, leader: Leader, message: &Tell) {
        let Logs { store, replication, actions, .. } = &mut *self.logs;
        if let Tell::Parted { slot, .. } | Tell::OutOfRange { slot, .. } = message
            && let Some(partition) =
                replication.followed(leader, *slot).and_then(|key| self.table.find(&key).ok())
        {
            // The log may be emptied, which moves its high watermark under the long polls.
            actions.push(Action::Watermark(partition.ix));
        }
        replication.take_told(leader, message, store, actions);
    }

    /// A leader has sent its purge offset.
    pub fn on_purge_offset(&mut self, leader: Leader, message: PurgeOffset) {
        self.logs.replication.on_purge_offset(leader, message, &self.logs.store);
    }

    /// A leader has sent a seed.
    pub fn on_seed(&mut self, leader: Leader, response: SeedResponse) {
        let start = response.seed.start;
        // Refusing it could keep the partition under min ISR for as long as the store is down.
        let seeded =
            self.logs.replication.on_seed(leader, response, &mut self.logs.store, &mut self.logs.actions);
        if let Some(found) = seeded.and_then(|ix| self.table.get(ix))
            && self.metadata.lacks_marker(self.host)
        {
            let (topic, partition) = (found.topic.clone(), found.key.partition);
            let message = format!(
                "this replica skips the archived offsets below {start}, but this broker has not found the \
                 cluster's marker in its store (see `ringlog cluster status`)"
            );
            self.out.push(Effect::Log(LogEvent::Archive { topic, partition, message }));
        }
    }

    /// A follower has connected. The host gives each connection a new number.
    pub fn on_follower_connected(&mut self, connection: u64, node_id: i32, broker_epoch: i64) {
        self.logs.replication.accepted(connection, node_id, broker_epoch);
    }

    /// A follower has sent a message.
    ///
    /// # Errors
    /// The message violates the protocol: close the connection.
    pub fn on_follower_message(&mut self, now: Time, connection: u64, message: Ask) -> Result<(), Broken> {
        let Logs { store, replication, actions, .. } = &mut *self.logs;
        let find = |key: &PartitionKey| self.table.find(key).ok().map(|partition| partition.ix);
        replication.take_asked((now.ms(), connection), message, find, store, actions)
    }

    /// The same for receipts.
    pub fn on_receipts(&mut self, connection: u64, message: &[Receipt]) -> Result<(), Broken> {
        let Logs { store, replication, actions, .. } = &mut *self.logs;
        receipts::receive(replication, connection, message, store, actions)
    }

    /// A follower's connection has closed.
    pub fn on_follower_disconnected(&mut self, now: Time, connection: u64) {
        self.logs.replication.ended(now.ms(), connection);
    }

    /// The replication delays measured since the last call.
    pub fn take_replication_delays(&mut self) -> Delays {
        self.logs.replication.take_delays()
    }

    /// Finds followers that must leave or may join an ISR, refills the throttles, and reports corrupt replicas.
    pub fn check_followers(&mut self, now: Time) {
        for volume in self.logs.store.volumes() {
            let is_working = !hangs::is_isolated(self.host, &self.metadata.config, &self.logs.store, volume);
            let has_room = is_working && !self.logs.is_read_only(self.host, volume);
            let for_coordinators = is_working && self.logs.has_coordinator_space(self.host, volume);
            let Logs { store, replication, actions, .. } = &mut *self.logs;
            replication.intake.set_exhausted(volume, !for_coordinators);
            replication.set_room(volume, has_room, (store, now.wall_ms), actions);
        }
        let Logs { store, replication, actions, .. } = &mut *self.logs;
        let unfenced_epoch = |id: i32| {
            let broker =
                self.metadata.image.broker(id).filter(|broker| broker.state == BrokerState::Unfenced)?;
            Some(broker.epoch)
        };
        if !replication.is_restless() || now.ms() < *self.isr_check_ms {
            if replication.has_steps() {
                steps::step(replication, now.ms(), unfenced_epoch, store, actions);
            }
            return;
        }
        *self.isr_check_ms = now.ms() + LOOK_MS;
        replication.look(now.ms(), unfenced_epoch, store, actions);
        if replication.uses_quotas() {
            self.host.with_quotas(|quotas| replication.settle_quotas(now.ms(), quotas));
            replication.resume_throttled((store, now.wall_ms), actions);
        }
        self.proposals
            .report(now, Report::Corruption, self.out, || self.metadata.corruption_report(replication));
    }

    /// The bytes of replicas out of sync that have become durable in a volume since the last call.
    pub fn take_copied_bytes(&mut self, volume: VolumeIx) -> u64 {
        self.logs.replication.take_copied_bytes(volume)
    }

    /// Starts or ends the pacing of copies, and keeps them to their minimum rate.
    pub(super) fn pace_copies(&mut self, now: Time) {
        let Logs { store, replication, actions, .. } = &mut *self.logs;
        if replication.is_copy_report_due(now.ms()) {
            self.host.with_quotas(|quotas| replication.report_copies(now.ms(), quotas));
        }
        replication.refill_copies(now.ms());
        replication.resume_copies(store, now.wall_ms, actions);
    }

    /// Lets tests drive replication without an image.
    pub fn assign(&mut self, ix: PartitionIx, role: crate::data_plane::partition::Role<'_>) {
        self.logs.replication.assign(ix, role, &mut self.logs.store, &mut self.logs.actions);
    }

    /// Logs the high watermarks that have moved, so that they are known at once after a restart.
    pub fn checkpoint_high_watermarks(&mut self) {
        self.logs.replication.note_watermarks(&mut self.logs.store);
    }
}

impl<H: Host> ReplicaManager<H> {
    /// A [`PeerEffect::ReadFile`] has returned batches and their end offset, or has failed.
    pub fn on_file_read(&mut self, now: Time, read: &FileRead, result: io::Result<(FileRecords, i64)>) {
        let FileRead { to, head, ix, offset, .. } = *read;
        let is_current = self.logs.is_read_current(&self.table, ix, &read.read, offset);
        let Logs { store, replication, actions, .. } = &mut self.logs;
        match result {
            Ok((records, end_offset)) if is_current => {
                replication.file_read(to, head, Some((end_offset, records.bytes() as u64)), store);
                // Earlier messages for this follower must leave first.
                self.process_replication_actions(now);
                self.out.push(Effect::Peer(PeerEffect::SendFile(to, head, records)));
            }
            Err(error) if is_current && is_damage(&error) => {
                replication.file_lost(to, head, (ix, offset), store, actions)
            }
            // The read is reported even if the partition is gone: the follower's next read waits for this one.
            _ => replication.file_read(to, head, None, store),
        }
    }

    /// Returns whether there were any.
    pub(super) fn process_replication_actions(&mut self, now: Time) -> bool {
        if self.logs.actions.is_empty() {
            return false;
        }
        let mut isr_changes = Vec::new();
        let mut actions = std::mem::take(&mut self.logs.actions);
        for action in actions.drain(..) {
            let effect = match action {
                Action::Dial(leader) => PeerEffect::Connect(leader),
                Action::HangUp(leader) => PeerEffect::Disconnect(leader),
                Action::Ask(leader, message) => PeerEffect::SendToLeader(leader, message),
                Action::Tell(to, message) => PeerEffect::SendToFollower(to, message),
                Action::Records { to, head, slices } => PeerEffect::SendTail(to, head, slices),
                Action::ReadFile { to, head, ix, read, offset, limit, max_bytes } => {
                    PeerEffect::ReadFile(Box::new(FileRead { to, head, ix, read, offset, limit, max_bytes }))
                }
                Action::CheckFile { ix, read, offset, epoch } => {
                    PeerEffect::CheckFile(Box::new(FileCheck { ix, read, offset, epoch }))
                }
                Action::PurgeOffset(to, message) => PeerEffect::SendPurgeOffset(to, message),
                Action::Receipts(leader, receipts) => PeerEffect::SendReceipts(leader, receipts),
                Action::Seed(to, mut response) => {
                    if self.metadata.image.metadata_level() < LEVEL_15 {
                        response.seed.limit_to_level_14();
                    }
                    PeerEffect::SendSeed(to, response)
                }
                Action::CheckArchive(ix) => {
                    self.with_archive(now, |archive, cx| archive.confirmations.check_replica(cx, ix));
                    continue;
                }
                Action::StartedOver(ix) => {
                    if let Some(found) = self.table.get(ix) {
                        let (topic, partition) = (found.topic.clone(), found.key.partition);
                        let event = CompactionEvent::StartedOver;
                        self.out.push(Effect::Log(LogEvent::Compaction { topic, partition, event }));
                    }
                    continue;
                }
                Action::Watermark(ix) => {
                    self.complete_waits(now, ix);
                    continue;
                }
                Action::Reassign(ix) => {
                    self.update_role(now, ix);
                    self.out.push(Effect::Reschedule);
                    continue;
                }
                Action::ChangeIsr(change) => {
                    isr_changes.push(change);
                    continue;
                }
                Action::Lost(ix, offset) => {
                    if let Some(found) = self.table.get(ix) {
                        let (topic, partition) = (found.topic.clone(), found.key.partition);
                        self.out.push(Effect::Log(LogEvent::CorruptReplica { topic, partition, offset }));
                    }
                    continue;
                }
            };
            self.out.push(Effect::Peer(effect));
        }
        if self.logs.actions.is_empty() && actions.capacity() <= ACTIONS_KEPT_MAX {
            self.logs.actions = actions;
        }
        self.peers().propose_isr_changes(isr_changes);
        true
    }
}
