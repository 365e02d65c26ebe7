//! The invariants of share groups that need the log: deliveries match it, the start offset passes only finished records, and
//! exactly the failed records get dead letters.

use super::ledger::{Access, Ledger};
use super::member::keys_of;
use super::resets::offsets_request;
use super::sessions::Held;
use super::{DEAD_LETTER_TOPIC, GROUPS};
use crate::cluster::originals::records;
use crate::cluster::world::compaction::live_offsets;
use crate::cluster::world::{CALM_US, ShardId, World};
use ringlog_machine::coordinators::membership::GroupReply;
use ringlog_machine::coordinators::share::state::OffsetsAction;
use ringlog_machine::coordinators::share::{AckKind, Acknowledgement, Delivery};
use ringlog_machine::data_plane::replica::RecordHandle;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::records_of;
use ringlog_storage::transactions::Outcome;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The topic, partition and offset in a dead letter's headers.
type Source = (String, i32, i64);

/// A share group's settings and history.
#[derive(Default)]
pub(super) struct Queue {
    pub starts_earliest: bool,
    pub is_read_committed: bool,
    pub has_dead_letters: bool,
    pub delivery_limit: i16,
    pub ledgers: BTreeMap<PartitionKey, Ledger>,
    /// Those from before a reset. Their dead letters stay.
    old_ledgers: Vec<(PartitionKey, Ledger)>,
    /// Also of deleted topics.
    topic_names: BTreeMap<Uuid, String>,
}

impl Queue {
    /// Where the group starts without a stored offset, if that is predictable.
    pub fn default_start(&self) -> Option<i64> {
        self.starts_earliest.then_some(0)
    }

    pub fn reset(&mut self, key: PartitionKey, start: Option<i64>, now_us: u64) {
        let ledger =
            Ledger { since_us: now_us, floor: start.unwrap_or(0), verified: start, ..Ledger::default() };
        self.old_ledgers.extend(self.ledgers.insert(key, ledger).map(|old| (key, old)));
    }

    fn source(&self, key: &PartitionKey, offset: i64) -> Source {
        (self.topic_names[&key.topic].clone(), key.partition, offset)
    }
}

impl World {
    pub(super) fn ledger(&mut self, group: usize, key: PartitionKey) -> &mut Ledger {
        let queue = &mut self.members.groups[group].queue;
        let verified = queue.default_start();
        queue.ledgers.entry(key).or_insert_with(|| Ledger { verified, ..Ledger::default() })
    }

    pub(super) fn on_delivery(&mut self, shard: ShardId, access: Access, delivery: &Delivery) -> Held {
        self.log(|| format!("{access:?} acquires {:?}", delivery.acquired));
        let (group, key) = (access.session.group, access.key);
        let replica = self.nodes[shard.at].replica(&key).expect("the leader has it");
        let queue = &mut self.members.groups[group].queue;
        queue.topic_names.entry(key.topic).or_insert_with(|| replica.partition.topic.to_string());
        let (limit, is_read_committed) = (queue.delivery_limit, queue.is_read_committed);
        let bytes = delivery.records.iter().map(RecordHandle::as_bytes).collect::<Vec<_>>().concat();
        let batches = self.originals.borrow_mut().expand(key, &bytes);
        for batch in &batches {
            assert!(
                batch.end <= replica.high_watermark(),
                "{key}: {batch:?} is delivered before it is committed"
            );
            self.history.consumes(key, *batch, access.leader_epoch);
        }
        if self.ledger(group, key).entries.is_empty() {
            self.check_finished_below(group, key, delivery.acquired[0].offsets.start, "the first delivery");
        }
        let mut held = Held::new();
        for acquired in &delivery.acquired {
            self.counts.add("last deliveries", u64::from(acquired.delivery_count == limit));
            for offset in acquired.offsets.clone() {
                let is_sent = batches.iter().any(|batch| (batch.base..batch.end).contains(&offset));
                assert!(is_sent, "{key}: offset {offset} is acquired without its batch");
                self.ledger(group, key).on_delivered(access, offset, acquired.delivery_count, limit);
                held.insert(offset, false);
            }
        }
        for record in records(&bytes) {
            assert_eq!(record.marker, None, "{key}: a marker is delivered");
            held.entry(record.offset).and_modify(|has_record| *has_record = true);
            if let Some(number) = record.transaction.filter(|_| is_read_committed) {
                self.counts.note("committed transactional records shared");
                self.transactions.observe(number, Outcome::Commit);
            }
        }
        held
    }

    pub(super) fn on_ack_confirmed(&mut self, access: Access, acks: &[Acknowledgement]) {
        let ledger = self.ledger(access.session.group, access.key);
        if access.at_us > ledger.since_us {
            ledger.on_ack_confirmed(access, acks);
        }
        for Acknowledgement { offsets, kind } in acks {
            let name = match kind {
                AckKind::Gap => "gaps acknowledged",
                AckKind::Accept => "records accepted",
                AckKind::Release => "records released",
                AckKind::Reject => "records rejected",
                AckKind::Renew => "locks renewed",
            };
            self.counts.add(name, offsets.end.abs_diff(offsets.start));
        }
    }

    /// Every record below `end` was accepted or has failed, unless a leader may have deleted or compacted it.
    fn check_finished_below(&mut self, group: usize, key: PartitionKey, end: i64, what: &str) {
        let verified = *self.ledger(group, key).verified.get_or_insert(end);
        let Some(id) = self.keys.contains(&key).then(|| self.current_leader(&key)).flatten() else { return };
        let replica = self.shard(id).replica(&key).expect("the leader has it");
        let start = verified.max(replica.start()).max(self.history.deleted_below(&key));
        if start >= end {
            return;
        }
        let live = live_offsets(&records(&replica.bytes_from(start)), start);
        let ledger = self.ledger(group, key);
        for offset in live.range(..end) {
            let entry = ledger.entries.entry(*offset).or_default();
            assert!(
                entry.may_be_accepted || entry.may_have_failed,
                "{key}: {what} passes an unfinished record of {}: {offset} below {end}, {entry:?}",
                GROUPS[group].0
            );
            entry.needs_dead_letter |= !entry.may_be_accepted;
        }
        ledger.verified = Some(end);
    }

    /// The committed start offsets, if the coordinator has nothing in flight.
    fn start_offsets(&self, group: usize) -> Option<BTreeMap<PartitionKey, i64>> {
        let coordinator = self.coordinator(self.current_leader(&self.offsets_key(group))?, group);
        let start = |key: &PartitionKey| {
            Some((*key, coordinator.shares().get(GROUPS[group].0, key)?.snapshot.start_offset))
        };
        coordinator
            .is_settled()
            .then(|| self.keys.iter().filter_map(start).filter(|(_, start)| *start >= 0).collect())
    }

    pub(super) fn check_start_offsets(&mut self, group: usize) {
        let Some(offsets) = self.start_offsets(group) else { return };
        for key in self.consumable_keys() {
            let start = offsets.get(&key).copied();
            let before = std::mem::replace(&mut self.ledger(group, key).start_offset, start);
            assert!(start >= before, "{key}: the start offset goes back from {before:?} to {start:?}");
            match start {
                Some(start) => self.check_finished_below(group, key, start, "the start offset"),
                None => assert!(
                    self.ledger(group, key).entries.is_empty(),
                    "{key}: delivered without a start offset"
                ),
            }
        }
    }

    /// A partition whose start offset is not at the log end, with that start offset.
    fn unfinished(&self, group: usize) -> Option<(PartitionKey, Option<i64>)> {
        let offsets = self.start_offsets(group).unwrap_or_default();
        let end = |key: &PartitionKey| Some(self.shard(self.current_leader(key)?).replica(key)?.end());
        let mut starts = self.consumable_keys().into_iter().map(|key| (key, offsets.get(&key).copied()));
        starts.find(|(key, start)| start.is_none() || *start != end(key))
    }

    /// After the last fault, a group that subscribes to all topics finishes every record.
    pub(super) fn check_queue_drains(&mut self, group: usize) {
        let (name, is_drained) =
            (GROUPS[group].0, self.until(CALM_US, |world| world.unfinished(group).is_none()));
        assert!(
            is_drained,
            "{name} does not finish its records: {:?}; {}",
            self.unfinished(group),
            self.ails()
        );
        self.check_start_offsets(group);
        let reply = self.query(group, offsets_request(group, OffsetsAction::Describe(None)));
        let GroupReply::ShareOffsets(Ok(topics)) = reply else { panic!("{name} is described as {reply:?}") };
        for (topic, offsets) in
            topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.id, it)))
        {
            let end = self.ledger(group, PartitionKey { topic, partition: offsets.index }).start_offset;
            assert_eq!(offsets.lag(end), 0, "{name} has finished, but lags: {offsets:?}");
        }
    }

    fn dead_letters(&self, group: usize) -> BTreeSet<Source> {
        let mut sources = BTreeSet::new();
        for key in keys_of(self.image.topic_named(DEAD_LETTER_TOPIC).expect("the topic is never deleted")) {
            let id = self.leader(&key).expect("the cluster has converged");
            let log = self.shard(id).replica(&key).expect("the leader has it").bytes_from(0);
            let mut rest = &log[..];
            while !rest.is_empty() {
                let batch = records_of(rest, 1 << 20).expect("logs hold valid batches");
                for record in batch.iter().map(|record| record.expect("batches hold valid records")) {
                    let [name, topic, partition, offset] =
                        ["group", "topic", "partition", "offset"].map(|field| {
                            let found = { record.headers }.find(|(key, _)| {
                                key.strip_prefix(b"__dlq.errors.") == Some(field.as_bytes())
                            });
                            String::from_utf8_lossy(
                                found.and_then(|(_, value)| value).expect("the header is set"),
                            )
                            .into_owned()
                        });
                    if name == GROUPS[group].0 {
                        sources.insert((
                            topic,
                            partition.parse().expect("it is a number"),
                            offset.parse().expect("it is a number"),
                        ));
                    }
                }
                rest = &rest[batch.info.size..];
            }
        }
        sources
    }

    /// The group has finished every record.
    pub(super) fn check_dead_letters(&mut self, group: usize) {
        let (mut letters, queue) = (self.dead_letters(group), &self.members.groups[group].queue);
        self.counts.add("dead letters", letters.len() as u64);
        if queue.has_dead_letters {
            for (key, ledger) in queue.ledgers.iter().filter(|(key, _)| self.keys.contains(key)) {
                let mut failed = ledger.entries.iter().filter(|(_, entry)| entry.needs_dead_letter);
                let missing = failed.find(|(offset, _)| !letters.contains(&queue.source(key, **offset)));
                assert!(missing.is_none(), "{key}: a failed record has no dead letter: {missing:?}");
            }
            for (key, ledger) in
                queue.old_ledgers.iter().map(|(key, ledger)| (key, ledger)).chain(&queue.ledgers)
            {
                for (offset, _) in ledger.entries.iter().filter(|(_, entry)| entry.may_have_failed) {
                    letters.remove(&queue.source(key, *offset));
                }
            }
        }
        assert_eq!(letters.first(), None, "{} writes a dead letter without a cause", GROUPS[group].0);
    }
}
