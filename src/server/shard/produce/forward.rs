//! The partitions of a Produce request that other shards own.
//!
//! The connection's shard is the request's *home*. It sends each batch to the partition's owner, and the owner writes the
//! result into a slot that both share. A shared counter tells which shard finishes last, and only that one sends a
//! message home. So a request wakes its home at most once, however many shards it touches.

use super::{Produce, ProducePart};
use crate::shard::scratch::Lent;
use crate::shard::timing::AppendTimes;
use crate::shard::{ById, Shard, outbox, transactions};
use bytes::Bytes;
use ringlog_machine::data_plane::call::Call;
use ringlog_machine::data_plane::replica::{AppendOptions, InTransaction, Records};
use ringlog_net::produce::PartitionResult;
use ringlog_storage::PartitionKey;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// What the shards of one request share.
pub struct SharedProduce {
    home: usize,
    /// The request's key in [`Forwarded`].
    number: u64,
    options: AppendOptions,
    pub(super) transaction: Option<InTransaction>,
    /// The forwarded partitions without a result, plus one until the home shard has the results of its own.
    missing: AtomicUsize,
    /// The time that the owners have spent on appending. Their clocks are cached, so small batches show none.
    busy_ns: AtomicU64,
    /// By index in the request. Those of the home shard's partitions stay empty.
    slots: Box<[Slot]>,
}

#[derive(Default)]
struct Slot {
    /// When the batch had been copied into its log.
    appended_ns: AtomicU64,
    result: OnceLock<PartitionResult>,
}

/// The requests of this shard that wait for other shards.
#[derive(Default)]
pub(in crate::shard) struct Forwarded {
    requests: ById<Rc<Produce>>,
    last_number: Cell<u64>,
}

/// An entry of an outbox.
pub(in crate::shard) enum Item {
    /// To a partition's owner: append the batch at this index of the request.
    Append { request: Arc<SharedProduce>, index: usize, key: PartitionKey, batch: Batch },
    /// To a request's home: every partition has its result, and these are the times of the last.
    Finished { number: u64, times: AppendTimes },
    /// To a request's home: a partition without a result no longer needs this much memory.
    Release { number: u64, bytes: usize },
    /// Between a transaction coordinator and a partition's owner.
    Call(Box<Call>),
}

/// A batch on its way to another shard.
pub(in crate::shard) enum Batch {
    /// A slice of the request's own buffer, or a copy.
    Owned(Bytes),
    /// A slice of a scratch buffer.
    Lent(Lent),
}

impl Batch {
    fn new(shard: &Shard, records: Records<'_>) -> Batch {
        shard
            .clients
            .scratch
            .lend(records.bytes)
            .map_or_else(|| Batch::Owned(records.to_bytes()), Batch::Lent)
    }

    fn records(&self) -> Records<'_> {
        match self {
            Batch::Owned(bytes) => Records { bytes, frame: Some(bytes) },
            // A batch that has to wait in its partition's queue is copied, so that the scratch buffer is free again.
            Batch::Lent(lent) => Records { bytes: lent.as_bytes(), frame: None },
        }
    }
}

impl SharedProduce {
    /// Registers a request of `partitions` partitions on its home shard.
    pub(super) fn new(
        shard: &Shard,
        produce: &Rc<Produce>,
        partitions: usize,
        options: AppendOptions,
    ) -> Arc<SharedProduce> {
        let forwarded = &shard.requests.produces;
        forwarded.last_number.update(|number| number + 1);
        let number = forwarded.last_number.get();
        forwarded.requests.borrow_mut().insert(number, Rc::clone(produce));
        let slots = (0..partitions).map(|_| Slot::default()).collect();
        Arc::new(SharedProduce {
            home: shard.id,
            number,
            options,
            transaction: produce.transaction.clone(),
            missing: AtomicUsize::new(1),
            busy_ns: AtomicU64::new(0),
            slots,
        })
    }

    /// Sends the batch at `index` of the request to its partition's owner.
    pub(super) fn forward(
        self: &Arc<Self>,
        shard: &Shard,
        owner: usize,
        (index, key): (usize, PartitionKey),
        records: Records<'_>,
    ) {
        let is_same =
            |item: &Item| matches!(item, Item::Append { request, .. } if Arc::ptr_eq(request, self));
        if !shard.requests.outboxes.ends_with(owner, is_same) {
            shard.counters().requests_forwarded.increment();
        }
        // The home shard still holds its own count, so the counter cannot have reached zero.
        self.missing.fetch_add(1, Ordering::Relaxed);
        let batch = Batch::new(shard, records);
        outbox::push(shard, owner, Item::Append { request: Arc::clone(self), index, key, batch });
    }

    pub(super) fn appended_ns(&self, index: usize) -> u64 {
        self.slots[index].appended_ns.load(Ordering::Relaxed)
    }

    /// On an owner: a batch has been copied into its log.
    pub(super) fn set_appended(&self, index: usize, began_ns: u64, now_ns: u64) {
        self.slots[index].appended_ns.store(now_ns, Ordering::Relaxed);
        if now_ns > began_ns {
            self.busy_ns.fetch_add(now_ns - began_ns, Ordering::Relaxed);
        }
    }

    pub(super) fn busy_ns(&self) -> u64 {
        self.busy_ns.load(Ordering::Relaxed)
    }

    /// On an owner: stores a partition's result.
    pub(super) fn set_result(
        &self,
        shard: &Shard,
        index: usize,
        result: PartitionResult,
        times: AppendTimes,
    ) {
        assert!(self.slots[index].result.set(result).is_ok(), "a partition has one result");
        if self.finish_one() {
            outbox::push(shard, self.home, Item::Finished { number: self.number, times });
        }
    }

    /// On an owner: returns memory of the request before it has finished.
    pub(super) fn release_memory(&self, shard: &Shard, bytes: usize) {
        outbox::push(shard, self.home, Item::Release { number: self.number, bytes });
    }

    /// On the home shard: its own partitions have their results. Returns whether all others have theirs too.
    pub(super) fn finish_at_home(&self, shard: &Shard) -> bool {
        let is_last = self.finish_one();
        if is_last {
            shard.requests.produces.requests.borrow_mut().remove(&self.number);
        }
        is_last
    }

    fn finish_one(&self) -> bool {
        self.missing.fetch_sub(1, Ordering::AcqRel) == 1
    }

    /// The results that owners have stored so far, with their indexes in the request.
    pub(super) fn results(&self) -> impl Iterator<Item = (usize, &PartitionResult)> {
        self.slots.iter().enumerate().filter_map(|(index, slot)| Some((index, slot.result.get()?)))
    }
}

/// Handles the outbox of another shard.
pub(in crate::shard) fn handle(shard: &Rc<Shard>, items: impl Iterator<Item = Item>) {
    let requests = &shard.requests.produces.requests;
    let mut now = shard.timing.time();
    for item in items {
        match item {
            Item::Append { request, index, key, batch } => {
                let options = request.options;
                super::append(
                    shard,
                    &mut now,
                    &key,
                    batch.records(),
                    ProducePart::Remote(request, index),
                    options,
                );
            }
            Item::Call(call) => transactions::receive_call(shard, *call),
            Item::Finished { number, times } => {
                let produce = requests.borrow_mut().remove(&number).expect("one shard finishes last");
                produce.add_times(&times);
                produce.finish(shard);
            }
            Item::Release { number, bytes } => {
                // Results do not pass through the mailbox, so the request may have finished already.
                let produce = requests.borrow().get(&number).cloned();
                produce.iter().for_each(|produce| produce.shrink(shard, bytes));
            }
        }
    }
}

#[cfg(test)]
impl Forwarded {
    /// For each waiting request, how many of its forwarded partitions have a result.
    pub(in crate::shard) fn results(&self) -> Vec<usize> {
        let count = |produce: &Rc<Produce>| produce.shared.get().map_or(0, |shared| shared.results().count());
        self.requests.borrow().values().map(count).collect()
    }
}
