//! The wait of a long poll.
//!
//! Other shards leave their watchers when they plan the fetch's reads, and the wake-up that they send carries new reads.
//! A wait therefore costs two messages for each other shard, and a third for a shard that gets records.

use super::Fetch;
use super::read::{Round, ShardFetch};
use crate::shard::Shard;
use crate::shard::watch::{self, Signal, Watcher};
use ringlog_machine::replica::PartitionRead;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// The part of a long poll that wake-ups from other shards reach.
#[derive(Default)]
pub(in crate::shard) struct Inbox {
    pub signal: Rc<Signal>,
    /// The reads that wake-ups have carried.
    reads: RefCell<Vec<PartitionRead>>,
}

/// A registered long poll. Dropping it ends its watchers on all shards, without a message.
pub(in crate::shard) struct LongPoll {
    shard: Rc<Shard>,
    pub number: u64,
    inbox: Rc<Inbox>,
    /// What the watchers on other shards refer to, weakly.
    pub watched: Vec<Arc<ShardFetch>>,
}

impl LongPoll {
    pub fn new(shard: &Rc<Shard>) -> LongPoll {
        let (fetches, inbox) = (&shard.requests.fetches, Rc::new(Inbox::default()));
        let number = fetches.next_number();
        fetches.polls.borrow_mut().insert(number, Rc::clone(&inbox));
        LongPoll { shard: Rc::clone(shard), number, inbox, watched: Vec::new() }
    }

    /// Set when the poll is woken.
    pub fn signal(&self) -> &Rc<Signal> {
        &self.inbox.signal
    }
}

impl Drop for LongPoll {
    fn drop(&mut self) {
        self.shard.requests.fetches.polls.borrow_mut().remove(&self.number);
    }
}

/// Wakes a long poll of this shard, unless it has ended.
pub(in crate::shard) fn wake(shard: &Shard, number: u64, reads: Vec<PartitionRead>) {
    if let Some(inbox) = shard.requests.fetches.polls.borrow().get(&number) {
        inbox.reads.borrow_mut().extend(reads);
        inbox.signal.set();
    }
}

/// Wakes every long poll of this shard.
pub(in crate::shard) fn wake_all(shard: &Shard) {
    shard.requests.fetches.polls.borrow().values().for_each(|inbox| inbox.signal.set());
}

impl Fetch {
    /// Waits until a high watermark differs from that in `round`, a load ends, or the deadline passes. Returns the reads if
    /// they are enough for a response and no other shard had to be asked. Otherwise the caller plans again.
    pub(super) async fn wait_for_records(&self, mut round: Round, deadline_ms: u64) -> Option<Round> {
        let shard = &self.shard;
        if round.shards.len() > 1 && round.reads.iter().any(PartitionRead::is_loading) {
            // A load of this shard may have ended while the others planned.
            self.plan_local_reads(&mut round, self.max_bytes);
            if PartitionRead::satisfies(&round.reads, self.min_bytes) {
                return None;
            }
        }
        let poll = round.poll.take().unwrap_or_else(|| LongPoll::new(shard));
        let signal = &poll.inbox.signal;
        for part in round.shards.iter().filter(|(owner, _)| *owner == shard.id).flat_map(|(_, parts)| parts) {
            let (seen, watcher) =
                (round.reads[part.index].high_watermark, Watcher::Here(Rc::downgrade(signal)));
            watch::watch(shard, &part.key, seen, self.consumer.reads_followers, watcher);
        }
        // No budget is charged for records yet, so none may be held during the wait. Reads without records stay valid
        // until their shard sends a wake-up.
        let is_reusable = !poll.watched.is_empty() && round.reads.iter().all(|read| read.bytes == 0);
        let round = is_reusable.then_some(round);
        self.conn.alarm(signal);
        shard.timers.set_at(deadline_ms, signal);
        signal.wait().await;

        let (mut round, carried) = (round?, poll.inbox.reads.take());
        drop(poll);
        round.replace(carried);
        self.plan_local_reads(&mut round, self.max_bytes);
        if !PartitionRead::satisfies(&round.reads, self.min_bytes) {
            return None;
        }
        self.fit(&mut round, self.max_bytes).await;
        Some(round).filter(|round| PartitionRead::satisfies(&round.reads, self.min_bytes))
    }
}
