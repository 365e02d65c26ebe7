//! What the shard's machine needs from the process: the types of its tokens, and the state that all shards share.

use super::fetch::Changes;
use super::groups::GroupResponse;
use super::produce::ProducePart;
use super::transactions::TransactionResponse;
use super::watch::Watcher;
use super::{Commit, NodeState};
use crate::host::memory::remote_bytes;
use crate::runtime::oneshot;
use ringlog_machine::base::awaited::Awaited;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::io::Writes;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::metadata::sharding::Holders;
use ringlog_machine::data_plane::import::request::Imported;
use ringlog_machine::data_plane::partition::Quotas;
use ringlog_machine::data_plane::replica::archive::{ArchiveOptions, ArchiveRates};
use ringlog_machine::data_plane::replica::{CleanerLimits, Host, PartitionFetch};
use ringlog_storage::store::VolumeIx;
use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, Weak};

/// What waits for an [`Effect::Completed`](ringlog_machine::data_plane::replica::Effect::Completed).
pub enum WaitToken {
    /// A long poll.
    Poll(Watcher),
    /// A connection's fetches, with their likely next read. They have ended if the reference is dead.
    Subscriber(Box<(Weak<Changes>, PartitionFetch)>),
    /// A task of this shard.
    Task(oneshot::Sender<Result<i64, ErrorCode>>),
    /// A task that waits for an import instead.
    Import(oneshot::Sender<Result<Imported, ApiError>>),
}

impl WaitToken {
    /// Gives a token to `begin`, and waits until the machine completes it.
    pub(super) async fn wait(begin: impl FnOnce(WaitToken)) -> Result<i64, ErrorCode> {
        let (sender, result) = oneshot::local();
        begin(WaitToken::Task(sender));
        result.await.expect("the machine completes every token")
    }
}

/// What waits for a coordinator's reply.
pub enum RequestToken {
    Group(oneshot::Sender<GroupResponse>),
    Transaction(oneshot::Sender<TransactionResponse>),
    Share(oneshot::Sender<Vec<ErrorCode>>),
}

pub struct ShardHost {
    node: Arc<NodeState>,
    shard: usize,
    /// By volume, as of the last tick.
    pub(super) writes: Vec<Cell<Writes>>,
}

impl ShardHost {
    pub(super) fn new(node: &Arc<NodeState>, shard: usize) -> ShardHost {
        ShardHost {
            node: Arc::clone(node),
            shard,
            writes: vec![Cell::default(); node.data_dirs.online().len()],
        }
    }
}

impl Host for ShardHost {
    type Buffer = Commit;
    type AppendToken = ProducePart;
    type WaitToken = WaitToken;
    type RequestToken = RequestToken;

    fn is_disk_low(&self, volume: VolumeIx) -> bool {
        self.node.is_disk_low(volume)
    }

    fn is_disk_exhausted(&self, volume: VolumeIx) -> bool {
        self.node.data_dirs[volume].headroom.is_exhausted.load(Ordering::Relaxed)
            || self.node.perturb.disk_is_full()
    }

    fn disk_headroom(&self, volume: VolumeIx) -> u64 {
        self.node.data_dirs[volume].headroom.bytes.load(Ordering::Relaxed)
    }

    fn take_disk_headroom(&self, volume: VolumeIx, bytes: u64) {
        let take = |left: u64| Some(left.saturating_sub(bytes));
        let _ =
            self.node.data_dirs[volume].headroom.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, take);
    }

    fn with_holders<T>(&self, access: impl FnOnce(&mut Holders) -> T) -> T {
        access(&mut self.node.replicas.holders())
    }

    fn with_awaited<T>(&self, access: impl FnOnce(&mut Awaited) -> T) -> T {
        access(&mut self.node.replicas.awaited.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn with_cleaner_limits<T>(&self, access: impl FnOnce(&mut CleanerLimits) -> T) -> Option<T> {
        Some(access(&mut self.node.replicas.cleaner_limits.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    fn archive_options(&self) -> ArchiveOptions {
        match remote_bytes(&self.node.settings.file) as usize / self.node.shards {
            0 => ArchiveOptions::default(),
            bytes => ArchiveOptions { upload_bytes: bytes, cache_bytes: bytes, ..ArchiveOptions::default() },
        }
    }

    fn with_archive_rates<T>(&self, access: impl FnOnce(&mut ArchiveRates) -> T) -> Option<T> {
        Some(access(&mut self.node.replicas.archive_rates.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    fn has_found_marker(&self, id: uuid::Uuid) -> bool {
        self.node.remote.as_ref().is_some_and(|remote| remote.has_found_marker(id))
    }

    fn disk_used_percent(&self, volume: VolumeIx) -> u64 {
        let room = &self.node.data_dirs[volume].room;
        let bytes = room.bytes.get();
        (bytes.saturating_sub(room.free_bytes.get()) * 100).checked_div(bytes).unwrap_or(0)
    }

    fn is_hung(&self, volume: VolumeIx) -> bool {
        self.writes.len() > 1 && self.node.data_dirs[volume].state().is_hung()
    }

    fn lacks_controller(&self) -> bool {
        self.node.control_plane.links.isolation().may_be_deposed()
    }

    fn writes(&self, volume: VolumeIx) -> Writes {
        self.writes.get(volume.index()).map_or(Writes::Healthy, Cell::get)
    }

    fn is_disk_busy(&self, _: Time) -> bool {
        self.node.data_dirs.is_busy()
    }

    fn on_produced(&self, now: Time, volume: VolumeIx) {
        self.node.data_dirs[volume].device.on_produced(self.shard, now.ms());
    }

    fn with_quotas(&self, access: impl FnOnce(&mut Quotas)) {
        access(&mut self.node.replicas.quotas.lock().unwrap_or_else(PoisonError::into_inner));
    }
}
