//! Worlds with compacted topics: their records, crashes inside the cleaner's steps, and the checks of compacted logs.

use super::{CALM_US, Promise, ShardId, World};
use crate::cluster::broker::Replica;
use crate::cluster::originals::{Record, scan};
use ringlog_machine::data_plane::replica::CompactionEvent;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compaction::{Budget, Failure, Pass, PassStatus};
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::layout::{self, SegmentId};
use std::collections::{BTreeMap, BTreeSet};

/// What a run of compacted worlds meets.
pub const COMPACTION_EXPECTED: &[&str] = &[
    "compaction passes",
    "passes with a full key map",
    "passes cancelled",
    "passes without disk space",
    "power losses inside a pass",
    "followers that missed tombstones",
    "fetches resumed after empty batches",
    "compacted logs checked",
];

/// New keys come into use at this interval, and the oldest ones get no more values.
const KEY_INTERVAL_US: u64 = 30_000;

/// The offsets that a consumer keeps after reading records from `start` on: the last value of each key, and all without a key.
pub(super) fn live_offsets(records: &[Record], start: i64) -> BTreeSet<i64> {
    let records = scan(records, start).0.into_iter();
    let last: BTreeMap<_, _> =
        records.map(|record| (record.key.as_ref().ok_or(record.offset), record)).collect();
    last.values().filter(|record| !record.is_tombstone).map(|record| record.offset).collect()
}

impl World {
    /// Makes all topics compacted.
    pub fn compacted(mut self) -> World {
        self.originals.borrow_mut().is_enabled = true;
        self.sizes.log.segment_bytes = self.rng.pick(&[2 << 10, 16 << 10]);
        let settings: [(&str, &[&str]); 9] = [
            ("log.cleanup.policy", &["compact", "compact,delete"]),
            ("log.cleaner.delete.retention.ms", &["0", "0", "0", "400"]),
            ("log.cleaner.max.compaction.lag.ms", &["500", "2000"]),
            ("log.cleaner.min.compaction.lag.ms", &["0", "0", "200"]),
            ("log.cleaner.min.cleanable.ratio", &["0", "0.5"]),
            ("log.cleaner.dedupe.buffer.size", &["2048", "1000000"]),
            ("log.cleaner.io.buffer.size", &["8192", "65536"]),
            ("log.cleaner.threads", &["1", "4"]),
            ("ringlog.cleaner.replica.wait.ms", &["0", "0", "0", "1000"]),
        ];
        for (name, values) in settings {
            self.settings.insert(name.to_owned(), self.rng.pick(values).to_owned());
        }
        if self.rng.percent(25) { self.throttled() } else { self }
    }

    /// Turns compaction on for a topic of a running cluster.
    pub(super) fn compact_topic(&mut self, key: &PartitionKey) {
        self.originals.borrow_mut().is_enabled = true;
        for (name, value) in
            [("cleanup.policy", "compact"), ("delete.retention.ms", "0"), ("max.compaction.lag.ms", "100")]
        {
            self.set_option(&self.topic_name(key), name, value);
        }
        self.await_commands();
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.originals.borrow().is_enabled
    }

    /// Values for recent keys, and tombstones also for old ones, which then stay deleted.
    pub(super) fn push_keyed_records(&mut self, builder: &mut BatchBuilder, wall_ms: i64) {
        for _ in 0..self.rng.between(1, 5) {
            let is_tombstone = self.rng.percent(30);
            let key = (self.now_us / KEY_INTERVAL_US).wrapping_sub(self.rng.below(if is_tombstone {
                100
            } else {
                8
            }));
            let unique = self.rng.next().to_le_bytes();
            let repeats = if self.rng.percent(2) { 1_000 } else { self.rng.below(60) };
            let value = (!is_tombstone).then(|| unique.repeat(repeats as usize));
            let timestamp = wall_ms - self.rng.below(50) as i64;
            builder.push(timestamp, Some(&key.to_le_bytes()), value.as_deref(), &[(b"id", Some(&unique))]);
        }
    }

    /// Runs a step of a pass. Now and then the power fails at one of its disk operations, or right after it.
    pub(super) fn clean(&mut self, id: ShardId, mut pass: Box<Pass>, budget: Budget) {
        let loses_power = !self.is_calm
            && self.promise != Promise::Memory
            && self.rng.below(1_000) == 0
            && self.faults != [super::Fault::Mend];
        let disk = self.shard(id).volumes[pass.volume().index()].disk.clone();
        disk.crash_in(loses_power.then(|| 1 + self.rng.below(6)));
        pass.run(&disk, budget, DecodeLimits::MAX);
        disk.crash_in(None);
        if loses_power {
            self.counts.note("power losses inside a pass");
            return self.lose_power(id.at, 10_000);
        }
        match pass.status() {
            PassStatus::Ended(Ok(())) if pass.is_partial() => self.counts.note("passes with a full key map"),
            PassStatus::Ended(Err(Failure::Cancelled)) => self.counts.note("passes cancelled"),
            _ => {}
        }
        let now = self.time(id.at);
        self.shard_mut(id).machine.replicas.on_cleaner_step(now, pass);
        self.pump(id);
    }

    pub(super) fn on_compaction(&mut self, id: ShardId, key: PartitionKey, event: &CompactionEvent) {
        self.log(|| format!("{id:?}, {key}: {event:?}"));
        match event {
            CompactionEvent::Cleaned { .. } => {
                self.counts.note("compaction passes");
                self.check_compacted(id.at, key);
            }
            CompactionEvent::StartedOver => {
                self.counts.note("followers that missed tombstones");
                assert!(
                    !self.may_lead(id.at, &key),
                    "{key}: broker {} starts over although it may lead",
                    id.at
                );
            }
            CompactionEvent::Failed(Failure::NoSpace) => self.counts.note("passes without disk space"),
            CompactionEvent::Failed(Failure::Corrupt { .. })
                if self.nodes[id.at].disks().any(|disk| disk.has_rotted()) => {}
            CompactionEvent::Failed(_) | CompactionEvent::Undecodable { .. } => {
                panic!("{key}: the cleaner of {id:?} meets {event:?}")
            }
        }
    }

    fn may_lead(&self, at: usize, key: &PartitionKey) -> bool {
        let is_known = self.is_registered(at) && !self.image.health().is_unverified(at as i32, key);
        let record = self.image.partition(key.topic, key.partition).filter(|_| is_known);
        record.is_some_and(|record| record.isr.iter().chain(&record.elr).any(|id| *id as usize == at))
    }

    /// A replica that may lead, read from its start, gives the same last value per key as the uncompacted history. It also
    /// knows the last sequence number of each producer.
    pub(super) fn check_compacted(&mut self, at: usize, key: PartitionKey) {
        let replica = self.nodes[at].replica(&key).filter(|it| !it.store.is_truncating(it.ix));
        let Some(replica) = replica.filter(|_| self.is_compacted() && self.may_lead(at, &key)) else {
            return;
        };
        let log = replica.log();
        let history = self.originals.borrow().records(key, &log);
        let transactions = replica.store.transactions(replica.ix);
        // After a truncation, a transaction may stay open although retention has deleted its records.
        let mut open = scan(&history, replica.start()).1;
        open.extend(
            transactions.open().filter(|it| it.first_offset < replica.start()).map(|it| it.producer.id),
        );
        assert!(
            transactions.open().map(|it| it.producer.id).eq(open),
            "{key}: a fresh scan of broker {at} does not give {transactions:?}"
        );
        let expected = live_offsets(&history, replica.start());
        let found = live_offsets(&replica.records(), replica.start());
        assert_eq!(
            expected.difference(&found).next(),
            None,
            "{key}: broker {at} has lost the last value of a key"
        );
        assert_eq!(found.difference(&expected).next(), None, "{key}: a deleted key is back on broker {at}");
        let sent = log.iter().filter_map(|batch| {
            batch.sent.map(|(id, first)| (id, first + (batch.end - batch.base) as i32 - 1))
        });
        for (id, last_sequence) in sent.collect::<BTreeMap<_, _>>() {
            let known =
                replica.store.producers(replica.ix).active().find(|producer| producer.producer_id == id);
            assert_eq!(
                known.map(|it| it.last_sequence),
                Some(last_sequence),
                "{key}: broker {at} has lost a producer's sequence number"
            );
        }
        self.counts.note("compacted logs checked");
    }

    /// Without faults and writes, every replica ends with only the live records, and with no file but its segments'.
    pub(super) fn check_compaction_converges(&mut self) {
        if !self.is_compacted() {
            return;
        }
        let unfinished =
            |world: &World| world.nodes.iter().flat_map(|node| node.replicas()).find_map(garbage);
        let is_done =
            self.until_every(500_000, 2 * CALM_US, |world| world.is_well() && unfinished(world).is_none());
        assert!(is_done, "compaction does not converge: {:?}; {}", unfinished(self), self.ails());
        for key in self.keys.clone() {
            (0..self.nodes.len()).for_each(|at| self.check_compacted(at, key));
        }
        self.compare();
    }
}

/// Something that compaction has yet to remove from a replica.
fn garbage(replica: Replica<'_>) -> Option<String> {
    let (key, state) = (replica.partition.key, replica.store.compaction_state(replica.ix));
    if !replica.partition.config.cleanup_policy.compact || replica.start() == replica.end() {
        return None;
    }
    if state.clean_offset < replica.end() || replica.store.is_truncating(replica.ix) {
        return Some(format!("{key} ends at {}: {state:?}", replica.end()));
    }
    let segments: Vec<SegmentId> =
        replica.store.segments(replica.ix).iter().map(|segment| state.segment(segment.base)).collect();
    let is_orphan = |path: &String| {
        path.rsplit('/').next().and_then(SegmentId::parse).is_some_and(|(id, _)| !segments.contains(&id))
    };
    let orphan = replica.volume().disk.files(&layout::partition_dir(&key)).into_iter().find(is_orphan);
    orphan.map(|path| format!("{path} is none of {segments:?}: {state:?}")).or_else(|| {
        let records = replica.records();
        let live = live_offsets(&records, replica.start());
        let dead =
            records.iter().find(|record| record.offset >= replica.start() && !live.contains(&record.offset));
        dead.map(|record| format!("{key} has {record:?}: {state:?}"))
    })
}
