//! The logs of a shard and their replication.
//!
//! A partition with one replica behaves like an ISR of one, but it never enters [`Replication`]: it would pay for that
//! machine's maps on every append, and log watermarks that it can derive. This file hides the difference.

use super::{Partition, PartitionTable, Time, Until};
use crate::config::{BrokerConfig, IndexMode};
use crate::partition::{Actions, Leadership, Replication, Role, Settings};
use crate::search::index::catalog::Catalog;
use ringlog_storage::batch::Checked;
use ringlog_storage::store::{Appended, Event, StartCause, Store};
use ringlog_storage::wal::Lsn;
use ringlog_storage::wal::writer::CommitBuffer;

/// The most bytes of records in flight on one replication connection.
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
    pub index: Catalog,
}

impl<B: CommitBuffer> Logs<B> {
    pub fn new(store: Store<B>, replication: Replication) -> Logs<B> {
        Logs { store, replication, actions: Actions::new(), index: Catalog::default() }
    }

    /// The current value of the offset that `until` names.
    pub fn offset(&self, partition: &Partition, until: Until) -> i64 {
        let (store, ix) = (&self.store, partition.ix);
        match until {
            Until::Durable => store.durable_offset(ix),
            Until::HighWatermark if partition.is_replicated => self.replication.high_watermark(ix, store),
            Until::HighWatermark if partition.is_async() => store.async_end_offset(ix),
            Until::HighWatermark => store.durable_offset(ix),
            Until::LowWatermark => {
                self.leadership(partition).map_or_else(|| store.start_offset(ix), Leadership::low_watermark)
            }
        }
    }

    /// The ISR and the followers of a replicated partition that this broker leads.
    pub fn leadership(&self, partition: &Partition) -> Option<&Leadership> {
        partition.is_replicated.then(|| self.replication.leadership(partition.ix)).flatten()
    }

    /// Whether a leader's ISR is large enough for `acks=all`.
    pub fn has_min_isr(&self, partition: &Partition) -> bool {
        !partition.is_replicated || self.leadership(partition).is_some_and(Leadership::has_enough)
    }

    /// Whether a leader's high watermark covers all that earlier leaders acknowledged (KIP-207).
    pub fn is_high_watermark_current(&self, partition: &Partition) -> bool {
        !partition.is_replicated || self.leadership(partition).is_some_and(Leadership::is_settled)
    }

    /// Assigns a role. Returns whether this broker leads now: it does not while the log is being truncated.
    pub fn assign(
        &mut self,
        partition: &mut Partition,
        role: Role<'_>,
        is_sole_replica: bool,
        is_throttled: impl FnOnce() -> [bool; 2],
    ) -> bool {
        let Logs { store, replication, actions, index } = self;
        match partition.config.search_index {
            IndexMode::Off => index.close(&partition.key),
            IndexMode::OnDemand => {}
            // A new leader epoch ends the extension in progress.
            IndexMode::Always => index.open(partition.key, store.volume_of(partition.ix)).extended_to = 0,
        }
        if !partition.is_replicated {
            if is_sole_replica {
                return matches!(role, Role::Leader { .. });
            }
            partition.is_replicated = true;
            replication.open(partition.ix, partition.key, partition.is_leader, store);
            if partition.is_transaction_log() {
                replication.allow_reserve(partition.ix);
            }
        }
        let [as_leader, as_follower] = is_throttled();
        replication.set_in_memory(partition.ix, partition.is_async(), store, actions);
        replication.set_throttled(partition.ix, as_leader, as_follower);
        replication.assign(partition.ix, role, store, actions)
    }

    /// Appends a batch as leader. Followers receive it with the next [`flush`](Self::flush).
    pub fn append(&mut self, now: Time, partition: &Partition, batch: &Checked<'_>) -> Appended {
        assert!(partition.is_leader, "only the leader assigns offsets");
        let end_offset = self.store.end_offset(partition.ix);
        let appended = self.store.append(partition.ix, batch, partition.leader_epoch, now.wall_ms);
        assert_eq!(appended.base_offset, end_offset, "a leader's offsets have no gap or overlap");
        assert_eq!(appended.last_offset + 1, self.store.end_offset(partition.ix), "the batch ends the log");
        self.replication.note_producer_write();
        if partition.is_replicated {
            self.replication.note_append(partition.ix, &self.store, &mut self.actions);
            self.replication.note_ingest(partition.ix, batch.info.size as u64);
        }
        appended
    }

    /// Advances the log start offset, here and on the followers. Returns the WAL frame that records it.
    pub fn advance_start(&mut self, partition: &Partition, start: i64, cause: StartCause) -> Lsn {
        assert!(start > self.store.start_offset(partition.ix), "the log start offset only grows");
        let lsn = self.store.advance_start_for(partition.ix, start, cause);
        self.replication.note_start(partition.ix, &self.store, &mut self.actions);
        lsn
    }

    pub fn delete(&mut self, partition: &Partition) {
        self.replication.close(partition.ix, &mut self.actions);
        self.index.close(&partition.key);
        self.store.delete(partition.ix);
    }

    pub fn on_store_event(&mut self, now: Time, partition: &mut Partition, event: Event) {
        if let Event::Truncated(ix) = event {
            // Before replication appends again.
            self.index.on_truncated(&partition.key, self.store.start_offset(ix)..self.store.end_offset(ix));
        }
        if partition.is_replicated {
            self.replication.note_event(event, (&mut self.store, now.wall_ms), &mut self.actions);
        }
        if let Event::Durable(ix) = event {
            partition.unsynced.durable(self.store.durable_offset(ix), self.store.end_offset(ix));
        }
    }

    /// Turns what has accumulated into messages for leaders and followers.
    pub fn flush(&mut self) {
        self.replication.flush(&self.store, &mut self.actions);
    }

    /// The bytes that wait in memory for the WAL of any volume.
    pub fn backlog_bytes(&self) -> u64 {
        self.store.volumes().map(|volume| self.store.volume(volume).wal().backlog_bytes()).sum()
    }

    pub fn check(&self, table: &PartitionTable) {
        self.store.check();
        self.replication.check();
        self.index.check();
        for partition in table.partitions().filter(|partition| partition.is_replicated) {
            let epoch = self.leadership(partition).map(Leadership::epoch);
            assert_eq!(
                epoch,
                partition.is_leader.then_some(partition.leader_epoch),
                "both agree on the leader"
            );
        }
    }
}
