//! The wait of a long poll.

use super::Fetch;
use super::subscriber::Waiter;
use crate::runtime::signal::Signal;
use crate::shard::Shard;
use ringlog_machine::data_plane::replica::{PartitionFetch, PartitionRead};
use std::cell::Cell;
use std::rc::Rc;

/// A read that another shard has sent with its wake-up, which saves a round trip.
pub(super) type Carried = (PartitionFetch, PartitionRead);

/// The part of a long poll that wake-ups from other shards reach.
#[derive(Default)]
pub(in crate::shard) struct Inbox {
    pub signal: Rc<Signal>,
    carried: Cell<Option<Carried>>,
}

/// A registered long poll.
pub(in crate::shard) struct LongPoll {
    shard: Rc<Shard>,
    pub number: u64,
    inbox: Rc<Inbox>,
}

impl LongPoll {
    pub fn new(shard: &Rc<Shard>) -> LongPoll {
        let (fetches, inbox) = (&shard.requests.fetches, Rc::new(Inbox::default()));
        let number = fetches.next_number();
        fetches.polls.borrow_mut().insert(number, Rc::clone(&inbox));
        LongPoll { shard: Rc::clone(shard), number, inbox }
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
pub(in crate::shard) fn wake(shard: &Shard, number: u64, carried: Option<Carried>) {
    if let Some(inbox) = shard.requests.fetches.polls.borrow().get(&number) {
        inbox.carried.set(carried);
        inbox.signal.set();
    }
}

/// Wakes every long poll of this shard.
pub(in crate::shard) fn wake_all(shard: &Shard) {
    shard.requests.fetches.polls.borrow().values().for_each(|inbox| inbox.signal.set());
}

impl Fetch {
    /// Waits until a partition changes, a load ends, or the deadline passes. The caller then plans again. No budget is charged for
    /// its earlier reads, so it must have dropped them.
    pub(super) async fn wait_for_records(&self, max_bytes: usize, deadline_ms: u64) -> Option<Carried> {
        let Some(changes) = self.subscriber.borrow().changes.clone() else {
            self.subscriber.borrow_mut().start_watching(&self.shard);
            return None;
        };
        let poll = LongPoll::new(&self.shard);
        if changes.begin_wait(Waiter { poll: poll.number, consumer: self.consumer.clone(), max_bytes }) {
            self.conn.alarm(poll.signal());
            self.shard.timers.set_at(deadline_ms, poll.signal());
            poll.signal().wait().await;
        }
        changes.end_wait();
        poll.inbox.carried.take()
    }
}
