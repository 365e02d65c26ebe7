//! Collects what Produce and transactions send to other shards, so that a burst of requests costs one message and one
//! wake-up for each destination.
//!
//! An item must not be overtaken by anything that its shard sends later. `Shard::send` and `controller::call`
//! therefore call [`flush`] first. Otherwise the outboxes leave when the shard has carried out its effects.

use super::produce::forward::{self, Item};
use super::{Message, Shard};
use std::cell::RefCell;
use std::rc::Rc;

/// An outbox with this many items is sent at once.
pub(super) const ITEMS_MAX: usize = 256;

pub(super) struct Outboxes {
    /// By destination.
    items: RefCell<Vec<Vec<Item>>>,
    /// The destinations that have items.
    filled: RefCell<Vec<usize>>,
}

impl Outboxes {
    pub fn new(shards: usize) -> Outboxes {
        Outboxes {
            items: RefCell::new((0..shards).map(|_| Vec::new()).collect()),
            filled: RefCell::default(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.filled.borrow().is_empty()
    }

    /// Whether the last item for a destination satisfies `test`.
    pub fn ends_with(&self, to: usize, test: impl FnOnce(&Item) -> bool) -> bool {
        self.items.borrow()[to].last().is_some_and(test)
    }
}

/// Queues an item for another shard. It leaves by the end of the executor's turn.
pub(super) fn push(shard: &Shard, to: usize, item: Item) {
    let outboxes = &shard.requests.outboxes;
    if outboxes.is_empty() {
        // Wakes the task that carries out effects, which flushes even if the caller does not pump.
        drop(shard.input());
    }
    let len = {
        let items = &mut outboxes.items.borrow_mut()[to];
        items.push(item);
        items.len()
    };
    match len {
        1 => outboxes.filled.borrow_mut().push(to),
        ITEMS_MAX => flush(shard),
        _ => {}
    }
}

/// Sends every outbox that has items.
pub(super) fn flush(shard: &Shard) {
    let (outboxes, from) = (&shard.requests.outboxes, shard.id);
    for to in outboxes.filled.borrow_mut().drain(..) {
        let items = std::mem::take(&mut outboxes.items.borrow_mut()[to]);
        shard.shared.mailboxes[to].send(Message::Run(Box::new(move |shard| receive(shard, from, items))));
    }
}

fn receive(shard: &Rc<Shard>, from: usize, mut items: Vec<Item>) {
    forward::handle(shard, items.drain(..));
    // The vector carries the reply, so two shards pass the same few vectors back and forth.
    let outbox = &mut shard.requests.outboxes.items.borrow_mut()[from];
    if outbox.capacity() == 0 {
        *outbox = items;
    }
}
