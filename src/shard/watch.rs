//! Long polls. A fetch that found too little leaves a watcher at each of its partitions, on their shards, and the first
//! change of a high watermark wakes it.

use super::Shard;
use super::host::WaitToken;
pub use crate::runtime::signal::Signal;
use ringlog_storage::PartitionKey;
use std::rc::Weak;

/// A fetch that waits for records of a partition. It is woken once.
#[derive(Clone)]
pub enum Watcher {
    /// A fetch of this shard.
    Here(Weak<Signal>),
    /// A fetch of another shard.
    Shard {
        /// The shard.
        shard: usize,
        /// The fetch's number there.
        fetch: u64,
    },
}

/// Leaves a watcher at a partition of this shard, whose high watermark was `seen`.
pub(super) fn watch(shard: &Shard, key: &PartitionKey, seen: i64, reads_followers: bool, watcher: Watcher) {
    let replicas = &mut shard.input().replicas;
    // A fetch of this shard leaves its watchers behind when it ends. They must not pile up at an idle partition.
    replicas.cancel_polls(
        key,
        |token| matches!(token, WaitToken::Poll(Watcher::Here(signal)) if signal.strong_count() == 0),
    );
    replicas.await_records(key, seen, reads_followers, WaitToken::Poll(watcher));
}

/// Removes the watchers of a fetch of another shard.
pub(super) fn unwatch(shard: &Shard, keys: &[PartitionKey], from: usize, number: u64) {
    let is_of_fetch = |token: &WaitToken| matches!(token, WaitToken::Poll(Watcher::Shard { shard, fetch }) if (*shard, *fetch) == (from, number));
    let replicas = &mut shard.input().replicas;
    keys.iter().for_each(|key| replicas.cancel_polls(key, is_of_fetch));
}

pub(super) fn wake(shard: &Shard, watcher: Watcher) {
    match watcher {
        Watcher::Here(signal) => signal.upgrade().iter().for_each(|signal| signal.set()),
        Watcher::Shard { shard: to, fetch } => shard.send(to, move |shard| {
            if let Some(signal) = shard.requests.fetches.polls.borrow().get(&fetch) {
                signal.set();
            }
        }),
    }
}
