//! What a connection keeps between its fetches, so that each reads only the partitions that have changed.
//!
//! A partition's shard leaves a watcher when it plans a read. When the watcher fires, that shard adds the partition to the
//! connection's [`Changes`], before a producer gets its acknowledgement. It sends a message only if a fetch is waiting.

use super::poll::{self, Carried};
use super::read::Planner;
use super::{Fetch, TopicKey};
use crate::shard::{Message, Shard, access};
use crossbeam_queue::{ArrayQueue, SegQueue};
use ringlog_machine::data_plane::fetch_session::{
    FetchPartition, FetchRequest, INITIAL_EPOCH, Plan, next_epoch,
};
use ringlog_machine::data_plane::replica::{
    Consumer, FetchBudget, PartitionFetch, PartitionRead, Subscription,
};
use ringlog_storage::PartitionKey;
use std::sync::atomic::{Ordering, fence};
use std::sync::{Arc, Weak};

/// A subscriber is replaced after this time. That frees its memory, and picks up what fires no watcher, such as a new log start.
const LIFETIME_MS: u64 = 5_000;

/// The part of a subscriber that the partitions' shards reach. Dropping it ends its watchers, without a message.
pub struct Changes {
    home: usize,
    /// A watcher fires once, so this has an entry or two for each partition at most.
    partitions: SegQueue<PartitionKey>,
    /// The waiting fetch. The first change takes it.
    waiter: ArrayQueue<Waiter>,
}

pub(super) struct Waiter {
    pub poll: u64,
    pub consumer: Consumer,
    pub max_bytes: usize,
}

impl Changes {
    /// Registers a fetch that is about to wait. Returns false if it must not, because a partition has changed.
    pub(super) fn begin_wait(&self, waiter: Waiter) -> bool {
        self.waiter.force_push(waiter);
        // Pairs with the fence in `notify`: this shard sees the change, or the other one sees the waiter.
        fence(Ordering::SeqCst);
        self.partitions.is_empty()
    }

    pub(super) fn end_wait(&self) {
        self.waiter.pop();
    }
}

/// On a partition's shard: a watcher has fired. `expected` is the consumer's likely next read, which the wake-up carries.
pub(in crate::shard) fn notify(shard: &Shard, watching: Weak<Changes>, expected: PartitionFetch) {
    let Some(changes) = watching.upgrade() else { return };
    changes.partitions.push(expected.key);
    fence(Ordering::SeqCst);
    let Some(Waiter { poll, consumer, max_bytes }) = changes.waiter.pop() else { return };
    if changes.home == shard.id {
        return poll::wake(shard, poll, None);
    }
    let read =
        Planner { consumer, watching: Some(watching) }.plan(shard, &expected, FetchBudget::new(max_bytes));
    // Not `Shard::send`, which would flush acknowledgements before the partition's other watchers have fired.
    shard.shared.mailboxes[changes.home]
        .send(Message::Run(Box::new(move |home| poll::wake(home, poll, Some((expected, read))))));
}

/// What the results of reads depend on, besides their partitions.
#[derive(Default, PartialEq)]
struct Scope {
    /// Covers ACLs, the ISR and topic names.
    image_offset: Option<i64>,
    version: i16,
    read_committed: bool,
    reads_followers: bool,
    rack: Option<Arc<str>>,
    /// The id and the epoch of an incremental request.
    session: Option<(i32, i32)>,
}

/// The default watches nothing.
#[derive(Default)]
pub(super) struct Subscriber {
    pub subscription: Subscription<TopicKey>,
    pub changes: Option<Arc<Changes>>,
    /// Of the next fetch that may use this subscriber.
    scope: Scope,
    expires_ms: u64,
    /// The version of the ACLs that allowed the idle partitions.
    acls: u64,
    /// The partitions of the session that are not idle.
    active: Option<Vec<(TopicKey, i32)>>,
}

impl Subscriber {
    /// Takes the connection's subscriber if it fits the request. Also returns the only partitions that the session must plan.
    pub fn resume(
        fetch: &Fetch,
        request: &FetchRequest<TopicKey>,
    ) -> (Subscriber, Option<Vec<(TopicKey, i32)>>) {
        let (shard, consumer) = (&fetch.shard, &fetch.consumer);
        let kept = shard.requests.fetches.subscribers.borrow_mut().remove(&fetch.conn.id);
        if fetch.request.max_wait_ms == 0 || fetch.request.min_bytes == 0 {
            // It would not wait for a watcher that is about to fire.
            return Default::default();
        }
        let scope = Scope {
            image_offset: shard.replicas().image().offset(),
            version: fetch.version,
            read_committed: consumer.read_committed,
            reads_followers: consumer.reads_followers,
            rack: consumer.rack.clone(),
            session: (request.session_epoch > INITIAL_EPOCH)
                .then_some((request.session_id, request.session_epoch)),
        };
        let now_ms = shard.timing.now_ms();
        let Some(mut kept) = kept.filter(|kept| kept.scope == scope && !kept.is_expired(now_ms)) else {
            let mut new = Subscriber { scope, expires_ms: now_ms + LIFETIME_MS, ..Subscriber::default() };
            new.start_watching(shard);
            return (new, None);
        };
        for key in request.forgotten.iter().filter_map(|(topic, partition)| topic.resolve(shard, *partition))
        {
            kept.subscription.invalidate(&key);
        }
        let mut active = kept.active.take();
        if let Some(active) = &mut active {
            active.extend(kept.take_changed(&mut None).into_iter().map(|it| (it.topic, it.partition)));
        }
        (kept, active)
    }

    pub fn is_expired(&self, now_ms: u64) -> bool {
        now_ms >= self.expires_ms
    }

    pub fn start_watching(&mut self, shard: &Shard) {
        self.changes = Some(Arc::new(Changes {
            home: shard.id,
            partitions: SegQueue::new(),
            waiter: ArrayQueue::new(1),
        }));
    }

    /// Returns the partitions that are no longer idle. Drops the carried read unless its change is the only one.
    pub fn take_changed(&mut self, carried: &mut Option<Carried>) -> Vec<FetchPartition<TopicKey>> {
        let (mut count, mut changed) = (0, Vec::new());
        while let Some(key) = self.changes.as_ref().and_then(|changes| changes.partitions.pop()) {
            count += 1;
            changed.extend(self.subscription.invalidate(&key));
        }
        carried.take_if(|_| count != 1);
        changed
    }

    /// Before each round of reads: adds the changed partitions to the plan, or all that it has left out.
    pub fn refresh(
        &mut self,
        fetch: &Fetch,
        plan: &mut Plan<TopicKey>,
        reads_all: bool,
        carried: &mut Option<Carried>,
    ) {
        let mut changed = self.take_changed(carried);
        let acls = access::version(&fetch.shard, &fetch.conn);
        if std::mem::replace(&mut self.acls, acls) != acls || reads_all {
            changed.extend(self.subscription.invalidate_all());
        }
        if plan.incremental() && !changed.is_empty() {
            let planned: hashbrown::HashSet<_, foldhash::fast::RandomState> =
                plan.partitions.iter().map(|it| (&it.topic, it.partition)).collect();
            changed.retain(|it| !planned.contains(&(&it.topic, it.partition)));
            drop(planned);
            plan.partitions.append(&mut changed);
        }
    }

    /// Prepares for the session's next request, given the reads of the response.
    pub fn finish(&mut self, shard: &Shard, plan: &Plan<TopicKey>, reads: &[PartitionRead]) {
        let Some((_, epoch)) = &mut self.scope.session else { return };
        *epoch = next_epoch(*epoch);
        let is_idle = |wanted: &FetchPartition<TopicKey>| {
            let fetch = |key| PartitionFetch { index: 0, key, params: wanted.params };
            wanted
                .topic
                .resolve(shard, wanted.partition)
                .is_some_and(|key| self.subscription.empty_read(&fetch(key)).is_some())
        };
        let active =
            plan.partitions.iter().zip(reads).filter(|(wanted, read)| read.bytes > 0 || !is_idle(wanted));
        self.active = Some(active.map(|(it, _)| (it.topic.clone(), it.partition)).collect());
    }
}
