//! Long polls. A fetch that found too little leaves a watcher at each of its partitions, on their shards, and the first
//! change of a high watermark wakes it.

use super::Shard;
use super::fetch::Changes;
use super::host::WaitToken;
use crate::runtime::signal::Signal;
use ringlog_machine::data_plane::replica::PartitionFetch;
use ringlog_storage::PartitionKey;
use std::rc::Weak;
use std::sync;

/// A fetch that waits for records of a partition. It is woken once.
pub type Watcher = Weak<Signal>;

/// Leaves a watcher at a partition of this shard, whose high watermark was `seen`.
pub(super) fn watch(shard: &Shard, key: &PartitionKey, seen: i64, reads_followers: bool, watcher: Watcher) {
    await_records(shard, key, seen, reads_followers, WaitToken::Poll(watcher));
}

/// Leaves a subscriber's watcher, in place of its earlier one.
pub(super) fn subscribe(
    shard: &Shard,
    expected: PartitionFetch,
    seen: i64,
    reads_followers: bool,
    changes: &sync::Weak<Changes>,
) {
    await_records(
        shard,
        &expected.key,
        seen,
        reads_followers,
        WaitToken::Subscriber(Box::new((changes.clone(), expected))),
    );
}

fn await_records(shard: &Shard, key: &PartitionKey, seen: i64, reads_followers: bool, token: WaitToken) {
    let replicas = &mut shard.input().replicas;
    // A fetch leaves its watchers behind when it ends. They must not pile up at an idle partition.
    replicas.pending().cancel_polls(key, |earlier| match earlier {
        WaitToken::Poll(signal) => signal.strong_count() == 0,
        WaitToken::Subscriber(old) => {
            old.0.strong_count() == 0 || matches!(&token, WaitToken::Subscriber(new) if new.0.ptr_eq(&old.0))
        }
        WaitToken::Task(_) | WaitToken::Import(_) => false,
    });
    replicas.pending().await_records(key, seen, reads_followers, token);
}
