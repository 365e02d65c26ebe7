//! What the share partitions of a shard have in common, and what one of them sees during an input.

use super::buffers::Buffers;
use super::persistence::Outgoing;
use super::waits::Waits;
use super::{PartitionId, ShareEffect, ShareRead, ShareStats};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::config::groups::GroupConfig;
use crate::data_plane::fetch_session::FetchParams;
use crate::data_plane::replica::{Consumer, FetchBudget, Host, PartitionFetch, ReplicaManager, ReplicaView};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::PartitionIx;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The pause before a refused call or a failed read is repeated.
pub(super) const RETRY_MS: u64 = 50;

/// Which partition a state belongs to. None of it changes.
#[derive(Clone)]
pub(super) struct Identity {
    pub id: PartitionId,
    pub group: Arc<str>,
    pub key: PartitionKey,
    pub ix: PartitionIx,
    pub leader_epoch: i32,
}

impl Identity {
    /// The offsets that the group may read.
    ///
    /// # Errors
    /// The leadership has ended.
    pub fn readable<H: Host>(
        &self,
        replicas: ReplicaView<'_, H>,
        config: &GroupConfig,
    ) -> Result<Range<i64>, ErrorCode> {
        let partition = replicas.table().leader(self.ix)?;
        if (partition.key, partition.leader_epoch) != (self.key, self.leader_epoch) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let end = match config.delivery.is_read_committed {
            true => replicas.last_stable_offset(partition),
            false => replicas.high_watermark(partition),
        };
        Ok(replicas.log_start(partition)..end)
    }
}

pub(super) struct Common<T> {
    pub waits: Waits<T>,
    pub buffers: Buffers,
    pub outgoing: Outgoing,
    /// The logs whose next high watermark is awaited, and the partitions that wait for it.
    pub watches: BTreeMap<PartitionIx, BTreeSet<PartitionId>>,
    pub stats: ShareStats,
    last_number: u64,
}

impl<T> Common<T> {
    pub fn new() -> Common<T> {
        let (buffers, outgoing, watches, stats) = Default::default();
        Common { waits: Waits::new(), buffers, outgoing, watches, stats, last_number: 0 }
    }

    /// An id, ticket or sequence above `floor` and above all earlier ones.
    pub fn number_above(&mut self, floor: u64) -> u64 {
        self.last_number = self.last_number.max(floor) + 1;
        self.last_number
    }

    pub fn push(&mut self, effect: ShareEffect<T>) {
        self.waits.effects.push_back(effect);
    }
}

/// The surroundings of a partition that this broker still leads.
pub(super) struct Context<'a, H: Host> {
    pub now: Time,
    pub replicas: &'a mut ReplicaManager<H>,
    pub common: &'a mut Common<H::RequestToken>,
    pub config: &'a GroupConfig,
    pub identity: &'a Identity,
    /// The offsets that the group may read.
    pub readable: Range<i64>,
}

impl<H: Host> Context<'_, H> {
    /// Plans a read of at least one batch.
    pub fn plan_read(&mut self, offset: i64, max_bytes: usize, read_committed: bool) -> ShareRead {
        let key = self.identity.key;
        let params = FetchParams {
            fetch_offset: offset,
            max_bytes: i32::MAX,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
        };
        let consumer = Consumer { read_committed, ..Consumer::default() };
        let fetch = PartitionFetch { index: 0, key, params };
        let budget = FetchBudget::new(max_bytes);
        let mut read = self.replicas.view().read(&fetch, &consumer, budget);
        if read.is_loading() {
            self.replicas.read_archive(self.now, &fetch, &consumer, budget, &mut read);
        }
        ShareRead { key, offset, consumer, read }
    }

    /// Advances the partition again when its high watermark has moved, archived records have been loaded, or its
    /// leadership has ended.
    pub fn watch_log(&mut self) {
        let Identity { id, ix, .. } = *self.identity;
        let watchers = self.common.watches.entry(ix).or_insert_with(|| {
            self.replicas.await_growth(self.now, ix);
            BTreeSet::new()
        });
        watchers.insert(id);
    }
}
