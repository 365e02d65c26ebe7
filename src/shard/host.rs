//! What the shard's machine needs from the process: the types of its tokens, and the state that all shards share.

use super::disk_share::DiskShare;
use super::fetch::ShardFetch;
use super::file_reads::COMMIT_GAP_MS;
use super::groups::GroupResponse;
use super::produce::ProducePart;
use super::transactions::TransactionResponse;
use super::watch::Watcher;
use super::{Commit, Shard};
use crate::node::Node;
use futures_channel::oneshot;
use ringlog_machine::awaited::Awaited;
use ringlog_machine::error::ErrorCode;
use ringlog_machine::partition::Quotas;
use ringlog_machine::replica::{CleanerLimits, Host, Time};
use std::cell::OnceCell;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// What waits for an [`Effect::Completed`](ringlog_machine::replica::Effect::Completed).
pub enum WaitToken {
    /// A long poll.
    Poll(Watcher),
    /// A long poll of another shard. It has ended if the reference is dead.
    RemotePoll(Weak<ShardFetch>),
    /// A task of this shard.
    Task(oneshot::Sender<Result<i64, ErrorCode>>),
}

impl WaitToken {
    /// Gives a token to `begin`, and waits until the machine completes it.
    pub(super) async fn wait(begin: impl FnOnce(WaitToken)) -> Result<i64, ErrorCode> {
        let (sender, result) = oneshot::channel();
        begin(WaitToken::Task(sender));
        result.await.expect("the machine completes every token")
    }
}

/// What waits for a coordinator's reply.
pub enum RequestToken {
    Group(oneshot::Sender<GroupResponse>),
    Transaction(oneshot::Sender<TransactionResponse>),
}

pub struct ShardHost {
    node: Arc<Node>,
    /// Set once the broker serves.
    pub(super) disk_share: OnceCell<Arc<DiskShare>>,
    /// Set by shard 0. A shard locks them ten times a second, and twice as often while it has throttled traffic.
    quotas: OnceCell<Arc<Mutex<Quotas>>>,
    /// Set by shard 0. A shard locks them for each step of a compaction pass.
    cleaner_limits: OnceCell<Arc<Mutex<CleanerLimits>>>,
}

impl ShardHost {
    pub(super) fn new(node: &Arc<Node>) -> ShardHost {
        ShardHost {
            node: Arc::clone(node),
            disk_share: OnceCell::new(),
            quotas: OnceCell::new(),
            cleaner_limits: OnceCell::new(),
        }
    }
}

/// On shard 0, creates the replication quotas and the cleaners' limits, and sends them to all shards.
pub(super) fn share_quotas(shard: &Shard) {
    if shard.id != 0 {
        return;
    }
    let quotas = Arc::new(Mutex::new(Quotas::default()));
    let limits = Arc::new(Mutex::new(CleanerLimits::default()));
    for to in 0..shard.node.shards {
        let (quotas, limits) = (Arc::clone(&quotas), Arc::clone(&limits));
        shard.send(to, move |shard| {
            assert!(shard.replicas().host().quotas.set(quotas).is_ok());
            assert!(shard.replicas().host().cleaner_limits.set(limits).is_ok());
        });
    }
}

impl Host for ShardHost {
    type Buffer = Commit;
    type AppendToken = ProducePart;
    type WaitToken = WaitToken;
    type RequestToken = RequestToken;

    fn is_disk_low(&self) -> bool {
        self.node.is_disk_low()
    }

    fn disk_headroom(&self) -> u64 {
        self.disk_share.get().map_or(u64::MAX, |share| share.headroom.load(Ordering::Relaxed))
    }

    fn take_disk_headroom(&self, bytes: u64) {
        if let Some(share) = self.disk_share.get() {
            let take = |left: u64| Some(left.saturating_sub(bytes));
            let _ = share.headroom.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        }
    }

    fn with_awaited<T>(&self, access: impl FnOnce(&mut Awaited) -> T) -> T {
        access(&mut self.node.awaited.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn with_cleaner_limits<T>(&self, access: impl FnOnce(&mut CleanerLimits) -> T) -> Option<T> {
        Some(access(&mut self.cleaner_limits.get()?.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    fn is_disk_busy(&self, now: Time) -> bool {
        now.ms() < self.node.committed_ms.load(Ordering::Relaxed) + COMMIT_GAP_MS
    }

    fn with_quotas(&self, access: impl FnOnce(&mut Quotas)) {
        if let Some(quotas) = self.quotas.get() {
            access(&mut quotas.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }
}
