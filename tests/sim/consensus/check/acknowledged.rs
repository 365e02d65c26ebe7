//! Every command takes effect once at most; one that is acknowledged did, by that very answer, and stays; a read sees
//! all that was acknowledged before it.

use bytes::Bytes;
use ringlog_machine::cluster::metadata::{Batch, Origin, Record, Reply};
use std::collections::BTreeMap;
use uuid::Uuid;

type Key = (i32, Uuid, u64);

/// See the module's documentation.
#[derive(Default)]
pub struct Acknowledged {
    /// Where each command was decided, and the answer.
    decided: BTreeMap<Key, (u64, Bytes)>,
    /// The newest entry with a command that was acknowledged.
    newest: u64,
    number: usize,
    /// Blocks of producer ids that were handed out: the first, and how many.
    blocks: BTreeMap<i64, i64>,
}

fn key(origin: &Origin) -> Key {
    (origin.node, origin.incarnation, origin.sequence)
}

impl Acknowledged {
    /// An entry is applied for the first time anywhere.
    pub fn takes_effect(&mut self, batch: &Batch, index: u64) {
        for record in &batch.records {
            if let Record::Outcome { origin, reply } = record {
                let before = self.decided.insert(key(origin), (index, reply.clone()));
                assert!(
                    before.is_none(),
                    "command {} of node {} took effect twice",
                    origin.sequence,
                    origin.node
                );
            }
        }
    }

    /// A command that changes something was answered. Returns the index of its entry.
    pub fn command(&mut self, node: i32, incarnation: Uuid, sequence: u64, reply: &Reply) -> u64 {
        self.number += 1;
        if let Reply::ProducerIds(Ok((first, count))) = reply {
            let before = self.blocks.range(..first + count).next_back();
            assert!(
                before.is_none_or(|(other, number)| other + number <= *first),
                "producer ids from {first} on are handed out twice"
            );
            self.blocks.insert(*first, *count);
        }
        let Some((index, decided)) = self.decided.get(&(node, incarnation, sequence)) else {
            panic!(
                "the acknowledged command {sequence} of node {node} is in no entry that was applied: {reply:?}"
            );
        };
        assert!(
            *decided == reply.encode(),
            "command {sequence} of node {node} has another answer: {reply:?}"
        );
        self.newest = self.newest.max(*index);
        *index
    }

    pub fn number(&self) -> usize {
        self.number
    }

    /// The entry that a read that begins now must see.
    pub fn newest(&self) -> u64 {
        self.newest
    }

    /// A read that began when entry `before` was the newest with an acknowledged command is answered at this index.
    pub fn read(before: u64, index: u64) {
        assert!(index >= before, "a read at entry {index} misses the acknowledged command of entry {before}");
    }

    /// At the end, everything is in the state.
    pub fn all_in(&self, index: u64) {
        assert!(index >= self.newest, "the acknowledged command of entry {} is lost", self.newest);
    }
}
