//! Worlds with transactions: the network between coordinators and leaders, `read_committed` consumers, and the checks.

use super::members::DEAD_LETTER_TOPIC;
use super::wires::pair;
use super::workers::{LOOPS, Worker};
use super::{CALM_US, Event, ShardEvent, ShardId, World};
use crate::cluster::originals::{Record, records};
use ringlog_machine::base::topics::TRANSACTION_TOPIC;
use ringlog_machine::cluster::metadata::NewTopic;
use ringlog_machine::data_plane::call::{Address, Call};
use ringlog_machine::data_plane::replica::{PartitionRead, RecordHandle};
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::{AbortedRange, Outcome};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What a run of these worlds meets.
pub const TRANSACTIONS_EXPECTED: &[&str] = &[
    "transactions committed",
    "transactions aborted",
    "transactions timed out",
    "zombies fenced",
    "reused sequence numbers refused",
    "producer epochs used up",
    "unstable offsets",
    "markers refused",
    "aborted records skipped",
    "files of aborted ranges read",
    "inputs emitted once",
    "compaction passes",
];

/// Nothing is ever deleted from it.
pub(super) const OUTPUT_TOPIC: &str = "output";
/// The topic of the loops' committed offsets, in worlds that have it.
pub(super) const INPUT_TOPIC: &str = "input";

/// A transaction that a worker has begun.
#[derive(Debug)]
pub(super) struct Attempt {
    /// Its loop.
    pub index: usize,
    pub inputs: Range<i64>,
    /// The worker has asked for a commit.
    pub may_commit: bool,
    /// What a response or a consumer has shown.
    pub outcome: Option<Outcome>,
}

#[derive(Default)]
pub(super) struct Transactions {
    pub is_enabled: bool,
    /// The share of the calls that are lost, of those that are repeated, and of those that are late.
    pub unreliable_percent: u64,
    /// By ticket.
    pub workers: BTreeMap<u64, Worker>,
    pub attempts: Vec<Attempt>,
    /// Each loop's committed offset after the last fault.
    pub final_positions: Vec<(usize, i64)>,
}

impl Transactions {
    /// A transaction has one outcome, in every partition, on every replica, and for its producer.
    pub fn observe(&mut self, number: usize, outcome: Outcome) {
        let attempt = &mut self.attempts[number];
        let is_allowed = *attempt.outcome.get_or_insert(outcome) == outcome
            && (attempt.may_commit || outcome == Outcome::Abort);
        assert!(is_allowed, "transaction {number} is not atomic: {outcome:?} is seen of {attempt:?}");
    }
}

impl World {
    /// Adds transactional workers. Most of these worlds compact their topics.
    pub fn transactional(self) -> World {
        let mut world = self.compacted();
        (world.transactions.is_enabled, world.transactions.unreliable_percent) =
            (true, world.rng.pick(&[0, 3, 15]));
        let settings = [
            ("log.cleanup.policy", world.rng.pick(&["compact", "compact,delete", "delete"])),
            ("transactional.id.expiration.ms", world.rng.pick(&["1000", "1000000"])),
            ("transaction.remove.expired.transaction.cleanup.interval.ms", "300"),
        ];
        world.settings.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        world
    }

    pub(super) fn create_transaction_topics(&mut self) {
        for (name, partitions) in [(TRANSACTION_TOPIC, 2), (OUTPUT_TOPIC, 3)] {
            let replication_factor = self.replication_factor();
            self.create(NewTopic {
                name: name.to_owned(),
                partitions,
                replication_factor,
                ..NewTopic::default()
            });
        }
    }

    /// Whether the random clients leave a partition alone.
    pub(super) fn is_internal(&self, key: &PartitionKey) -> bool {
        self.is_offsets(key)
            || [TRANSACTION_TOPIC, DEAD_LETTER_TOPIC, INPUT_TOPIC]
                .iter()
                .any(|name| self.image.topic_id(name) == Some(key.topic))
    }

    pub(super) fn is_output(&self, key: &PartitionKey) -> bool {
        self.image.topic_id(OUTPUT_TOPIC) == Some(key.topic)
    }

    /// A late call may also reach a later process.
    pub(super) fn send_call(&mut self, from: ShardId, to: Address, call: &Call) {
        let (to, percent) = (
            ShardId { at: to.node as usize, shard: to.shard },
            if self.is_calm { 0 } else { self.transactions.unreliable_percent },
        );
        self.counts.add("markers refused", u64::from(matches!(call, Call::MarkerDone(_, false))));
        if self.cut.contains(&pair(from.at, to.at)) || (self.rng.percent(percent) && self.rng.percent(10)) {
            return;
        }
        for is_repeat in [false, true].into_iter().take(1 + usize::from(self.rng.percent(3 * percent))) {
            let most_us = if is_repeat {
                self.rng.pick(&[50_000, 500_000, 3_000_000])
            } else if self.rng.percent(percent) {
                200_000
            } else {
                1_000
            };
            let delay_us = self.rng.below(most_us);
            self.after(delay_us, Event::Call(to, Box::new(call.clone())));
        }
    }

    pub(super) fn deliver_call(&mut self, to: ShardId, call: Box<Call>) {
        if to.shard < self.nodes[to.at].shards().len() {
            self.log(|| format!("{to:?} receives {call:?}"));
            self.on_shard(to, 0, ShardEvent::Call(call));
        }
    }

    /// Fetches and filters as a `read_committed` client does. Returns the records that it sees, and its next offset.
    pub(super) fn read_committed(
        &mut self,
        id: ShardId,
        key: PartitionKey,
        from: i64,
    ) -> Option<(Vec<Record>, i64)> {
        let read = self.read(id, key, from, true)?;
        self.filter_committed(id, key, from, read)
    }

    pub(super) fn filter_committed(
        &mut self,
        id: ShardId,
        key: PartitionKey,
        from: i64,
        read: PartitionRead,
    ) -> Option<(Vec<Record>, i64)> {
        let bytes = read.records.iter().map(RecordHandle::as_bytes).collect::<Vec<_>>().concat();
        let next = crate::cluster::history::batches(&bytes).last()?.end;
        assert!(next <= read.last_stable_offset, "{key}: read beyond the last stable offset");
        let mut lookup = *read.aborted.unwrap_or_default();
        self.counts.add("files of aborted ranges read", lookup.files().len() as u64);
        let disk = &self.shard(id).volumes[lookup.volume().index()].disk;
        lookup.load(disk).expect("the files of aborted ranges are readable");
        self.log(|| format!("{id:?} serves {key} from {from}"));
        Some((self.skip_aborted(key, from, &bytes, lookup.into_ranges()), next))
    }

    /// The transactional records from `from` on that these sorted ranges leave. Checks the outcome of each transaction.
    pub(super) fn skip_aborted(
        &mut self,
        key: PartitionKey,
        from: i64,
        bytes: &[u8],
        ranges: Vec<AbortedRange>,
    ) -> Vec<Record> {
        let (mut ranges, mut aborting, mut seen) =
            (ranges.into_iter().peekable(), BTreeSet::new(), Vec::new());
        for record in records(bytes) {
            aborting.extend(
                std::iter::from_fn(|| ranges.next_if(|range| range.first_offset <= record.offset))
                    .map(|range| range.producer_id),
            );
            let is_aborted = record.producer_id.is_some_and(|producer_id| aborting.contains(&producer_id));
            if record.marker == Some(Outcome::Abort) {
                aborting.retain(|producer_id| Some(*producer_id) != record.producer_id);
            }
            if let Some(number) = record.transaction.filter(|_| record.offset >= from) {
                self.log(|| {
                    format!("{key} at {}: transaction {number}, aborted: {is_aborted}", record.offset)
                });
                self.transactions.observe(number, if is_aborted { Outcome::Abort } else { Outcome::Commit });
                self.counts.add("aborted records skipped", u64::from(is_aborted));
                seen.extend((!is_aborted).then_some(record));
            }
        }
        seen
    }

    /// After the last fault all workers die. No transaction stays open, and the output has each consumed input once.
    pub(super) fn check_transactions(&mut self) {
        let hanging = |world: &World| {
            let mut replicas = world.nodes.iter().flat_map(|node| node.replicas());
            let open =
                replicas.find(|it| it.shard.manager().view().last_stable_offset(it.partition) < it.end());
            open.map(|it| format!("{}: {:?}", it.partition.key, it.store.transactions(it.ix)))
        };
        let is_stable = self.until(CALM_US, |world| world.is_all_answered() && hanging(world).is_none());
        assert!(is_stable, "a transaction hangs: {:?}; {}", hanging(self), self.ails());
        (0..LOOPS).for_each(|index| self.start_worker_of(index));
        let is_done =
            self.until(CALM_US, |world| world.transactions.final_positions.len() == LOOPS && world.is_well());
        assert!(is_done, "a transaction hangs at its coordinator: {:?}", self.transactions.final_positions);
        let mut emitted = vec![Vec::new(); LOOPS];
        for key in self.keys.iter().copied().filter(|key| self.is_output(key)).collect::<Vec<_>>() {
            let (id, mut from) = (self.leader(&key).expect("the cluster has converged"), 0);
            while let Some((seen, next)) =
                self.await_read(id, key, from).and_then(|read| self.filter_committed(id, key, from, read))
            {
                from = next;
                for record in seen {
                    let (text, number) = (
                        String::from_utf8(record.key.unwrap_or_default()).expect("keys are text"),
                        record.transaction.expect("only workers write"),
                    );
                    emitted[self.transactions.attempts[number].index].extend(
                        text.split_once(' ')
                            .map(|(input, _)| (input.parse::<i64>().expect("inputs are numbers"), number)),
                    );
                }
            }
        }
        for &(index, position) in &self.transactions.final_positions {
            emitted[index].sort_unstable();
            let is_exact = emitted[index].iter().map(|(input, _)| *input).eq(0..position);
            assert!(
                is_exact,
                "loop {index} does not emit each input below {position} once: {:?}",
                emitted[index]
            );
            self.counts.add("inputs emitted once", position as u64);
        }
        for (number, attempt) in self
            .transactions
            .attempts
            .iter()
            .enumerate()
            .filter(|(_, it)| it.outcome == Some(Outcome::Commit))
        {
            let is_whole =
                attempt.inputs.clone().all(|input| emitted[attempt.index].contains(&(input, number)));
            assert!(is_whole, "transaction {number} is not atomic: records of {attempt:?} are missing");
        }
    }
}
