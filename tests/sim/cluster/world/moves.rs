//! The safety checks of moves. They watch every record of the metadata log, and every step that the balancer starts.

use super::World;
use super::elastic::{DEAD_MS, MANUAL_TOPIC, REST_MS};
use super::loads::percent_of_disk;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::cluster::metadata::balancing::{BrokerMode, Reason};
use ringlog_machine::cluster::metadata::{Batch, Partition, Record};
use ringlog_machine::control_plane::balance::{Change, Event, Step};
use ringlog_machine::control_plane::consensus::Committed;
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};

/// A timer of the controller runs at least this part of its time on the world's clock, in thousandths. Clocks drift, and
/// surveys are 100 ms apart.
const TIMER_PART: u64 = 800;
/// A learner that has served for this long must be preferred to a smaller quorum. A voter change may wait for 3 s.
const READY_US: u64 = 4_000_000;

/// What the checks remember.
#[derive(Default)]
pub(super) struct MoveChecker {
    /// The last entry that was checked, and every partition after it.
    index: u64,
    partitions: BTreeMap<PartitionKey, Partition>,
    /// The partitions that the last batch changed, as they were before it.
    before_batch: BTreeMap<PartitionKey, Partition>,
    /// For each move: the original replicas, and how many controllers there had been when it began.
    originals: BTreeMap<PartitionKey, (Vec<i32>, usize)>,
    /// When an assignment last changed.
    pub changed_us: u64,
    manual: BTreeSet<PartitionKey>,
    /// The operator has asked to hand the manual assignments to the balancer.
    pub is_manual_released: bool,
    /// The reason of the last step of each partition, unless a manual move has followed.
    reasons: BTreeMap<PartitionKey, Reason>,
    /// The term and the time of each cancel that still holds.
    cancels: BTreeMap<PartitionKey, (u64, u64)>,
    /// For each registered broker: since when it has been fenced, and since when it has been active and in service.
    fenced_us: BTreeMap<i32, u64>,
    ready_us: BTreeMap<i32, u64>,
    /// The brokers that have ever been fenced past the timeout, draining, and over the disk limit.
    timed_out: BTreeSet<i32>,
    drained: BTreeSet<i32>,
    pub overfull: BTreeSet<i32>,
    /// The size that the quorum is to keep.
    pub voters: usize,
}

/// The replicas that a partition has apart from those that are being added.
fn established(partition: &Partition) -> impl Iterator<Item = &i32> {
    partition.replicas.iter().filter(|id| !partition.adding.contains(id))
}

fn is_same_set(one: &[i32], other: &[i32]) -> bool {
    one.len() == other.len() && one.iter().all(|id| other.contains(id))
}

impl World {
    pub(super) fn note_manual_topic(&mut self) {
        let topic = self.image.topic_id(MANUAL_TOPIC).expect("it was just created");
        self.elastic.checker.manual.extend(self.keys.iter().filter(|key| key.topic == topic));
    }

    /// A node has applied these entries, perhaps as the first one.
    pub(super) fn check_entries(&mut self, entries: &[Committed]) {
        for entry in entries {
            if entry.index <= self.elastic.checker.index {
                continue;
            }
            self.elastic.checker.index = entry.index;
            if entry.data.is_empty() {
                continue;
            }
            self.elastic.checker.before_batch.clear();
            for record in Batch::decode(&entry.data).expect("the controller proposes batches").records {
                match record {
                    Record::Partition { topic, index, partition } => {
                        let key = PartitionKey { topic, partition: index };
                        if let Some(was) = self.elastic.checker.partitions.insert(key, partition.clone()) {
                            self.check_record(key, &was, &partition);
                            self.elastic.checker.before_batch.entry(key).or_insert(was);
                        }
                    }
                    Record::BrokerUnregistered { .. } => {
                        self.elastic.counts.note("brokers drained and unregistered")
                    }
                    _ => {}
                }
            }
        }
    }

    fn check_record(&mut self, key: PartitionKey, was: &Partition, is: &Partition) {
        let Some(topic) = self.image.topic(key.topic) else { return };
        let early =
            established(is).find(|id| !established(was).any(|old| old == *id) && !is.isr.contains(id));
        assert!(
            early.is_none(),
            "{key}: a move to {early:?} completes before it is in the ISR: {was:?} to {is:?}"
        );
        let has_lost_copy = was.isr.iter().chain(&was.elr).any(|id| !is.replicas.contains(id));
        assert!(
            !has_lost_copy || is.isr.len() >= self.image.min_insync(topic, is),
            "{key}: a move leaves it under its min ISR: {was:?} to {is:?}"
        );
        let (checker, counts) = (&mut self.elastic.checker, &mut self.elastic.counts);
        if (&was.replicas, was.is_reassigning()) != (&is.replicas, is.is_reassigning()) {
            checker.changed_us = self.now_us;
        }
        if is.is_reassigning() && !was.is_reassigning() {
            checker.originals.insert(key, (was.replicas.clone(), self.controllers.len()));
        }
        if was.is_reassigning()
            && !is.is_reassigning()
            && !is_same_set(&checker.originals[&key].0, &is.replicas)
        {
            let (original, controllers) = &checker.originals[&key];
            let has_grown = &*topic.name == OFFSETS_TOPIC && is.replicas.len() > original.len();
            counts.note("moves completed");
            counts.add(
                "moves that outlived their controller",
                u64::from(self.controllers.len() > *controllers),
            );
            counts.add("internal topics grown", u64::from(has_grown));
        }
    }

    pub(super) fn on_balancer_event(&mut self, at: usize, event: Event) {
        self.log(|| format!("the balancer of broker {at}: {event:?}"));
        let node = self.nodes[at].control.node();
        // A deposed controller may learn late that its batch was applied.
        let is_current = node.applied_index() == self.elastic.checker.index;
        match (event, node.active_term().filter(|_| is_current)) {
            (Event::Started(step), Some(term)) => self.check_step(&step, term),
            (Event::Changed(change), Some(term)) => self.on_change(change, term),
            _ => {}
        }
    }

    fn key_of(&self, topic: &str, partition: i32) -> Option<PartitionKey> {
        Some(PartitionKey { topic: self.image.topic_id(topic)?, partition })
    }

    /// The last batch was an operator's change.
    fn on_change(&mut self, change: Change, term: u64) {
        match change {
            Change::Cancel { .. } => {
                let checker = &mut self.elastic.checker;
                for key in checker.before_batch.keys() {
                    let (original, is) = (&checker.originals[key].0, &checker.partitions[key]);
                    assert_eq!(
                        &is.replicas, original,
                        "{key}: a cancel restores the replicas in their order"
                    );
                    checker.cancels.insert(*key, (term, self.now_us));
                    self.elastic.counts.note("moves cancelled");
                }
            }
            Change::Move { topic, partition, .. } => {
                let key = self.key_of(&topic, partition).expect("its topic is never deleted");
                self.elastic.checker.manual.insert(key);
                self.elastic.checker.cancels.remove(&key);
                self.elastic.checker.reasons.remove(&key);
            }
            Change::Maintenance { .. } | Change::Recommission { .. } => {}
            other => {
                self.elastic.checker.cancels.clear();
                match other {
                    Change::Rebalance { .. } => self.elastic.counts.note("rebalances requested"),
                    Change::SetReplicationFactor { .. } => {
                        self.elastic.counts.note("replication factors changed")
                    }
                    _ => {}
                }
            }
        }
    }

    /// The racks of some brokers. One without a rack is a rack of its own.
    pub(super) fn rack_count(&self, brokers: impl IntoIterator<Item = i32>) -> usize {
        let rack = |id: i32| self.nodes[id as usize].rack.as_deref().ok_or(id);
        brokers.into_iter().map(rack).collect::<BTreeSet<_>>().len()
    }

    /// The last batch has started this step.
    fn check_step(&mut self, step: &Step, term: u64) {
        self.watch_brokers();
        let (checker, key) = (&self.elastic.checker, self.key_of(&step.topic, step.partition));
        let Some((key, was)) = key.and_then(|key| checker.before_batch.get_key_value(&key)) else { return };
        assert!(was.leader.is_some(), "{key}: the balancer moves a partition without a leader: {step:?}");
        assert!(
            step.leader.is_none() || was.adding.is_empty(),
            "{key}: the balancer moves the leadership during a copy: {step:?}"
        );
        let removed = || step.from.iter().filter(|id| !step.to.contains(id));
        assert!(
            step.reason != Reason::Dead || removed().any(|id| checker.timed_out.contains(id)),
            "{key}: a broker is replaced before its timeout: {step:?}"
        );
        assert!(
            step.reason < Reason::Rack
                || self.rack_count(step.to.clone()) >= self.rack_count(step.from.clone()),
            "{key}: the balancer moves it onto fewer racks: {step:?}"
        );
        let is_manual = checker.manual.contains(key) && !checker.is_manual_released && step.from != step.to;
        let must_leave = |id: &i32| {
            [&checker.timed_out, &checker.drained, &checker.overfull]
                .iter()
                .any(|brokers| brokers.contains(id))
                || was.adding.contains(id)
        };
        assert!(
            !is_manual || (step.reason <= Reason::Disk && removed().count() > 0 && removed().all(must_leave)),
            "{key}: the balancer changes a manual assignment: {step:?}"
        );
        let holds = |(of, at_us): &(u64, u64)| *of == term && self.now_us < at_us + REST_MS * TIMER_PART;
        // A repair may follow the cancel of a move that had another reason.
        let is_other_repair = step.reason <= Reason::Disk && checker.reasons.get(key) != Some(&step.reason);
        assert!(
            step.from == step.to || is_other_repair || !checker.cancels.get(key).is_some_and(holds),
            "{key}: a cancelled move is planned again at once: {step:?}"
        );
        let key = *key;
        self.elastic.checker.reasons.insert(key, step.reason);
        self.elastic.counts.add("manual assignments evacuated", u64::from(is_manual));
        self.elastic.counts.note(match step.reason {
            Reason::Dead => "steps off dead brokers",
            Reason::Drain => "steps off draining brokers",
            Reason::Retarget => "steps to another target",
            Reason::Maintenance => "steps for maintenance",
            Reason::Factor => "steps for the replication factor",
            Reason::Rack => "steps for racks",
            Reason::Disk => "steps for disks",
            Reason::Replicas => "steps for replica counts",
            Reason::Leaders => "steps for leader counts",
            Reason::Bytes => "steps for bytes",
            Reason::Traffic => "steps for traffic",
            other => unreachable!("the balancer takes no step for {other:?}"),
        });
    }

    /// Follows the brokers' states, and checks that a voter leaves without a successor only if there is none.
    pub(super) fn watch_brokers(&mut self) {
        let now_us = self.now_us;
        for (id, at) in (0..).zip(0..self.nodes.len()) {
            // The planner also counts the copies that are under way.
            let is_overfull = self.used_bytes(at) > percent_of_disk(70);
            let (checker, mode) = (&mut self.elastic.checker, self.image.broker_mode(id));
            let is_fenced = self.image.broker(id).is_some() && !self.image.is_active(id);
            let is_ready = self.image.is_unfenced(id) && mode == BrokerMode::Active;
            for (since_us, is_so) in [(&mut checker.fenced_us, is_fenced), (&mut checker.ready_us, is_ready)]
            {
                match is_so {
                    true => _ = since_us.entry(id).or_insert(now_us),
                    false => _ = since_us.remove(&id),
                }
            }
            let is_timed_out =
                checker.fenced_us.get(&id).is_some_and(|us| now_us - us >= DEAD_MS * TIMER_PART);
            checker.timed_out.extend(is_timed_out.then_some(id));
            checker.drained.extend((mode == BrokerMode::Draining).then_some(id));
            checker.overfull.extend(is_overfull.then_some(id));
        }
        let (checker, members) = (&mut self.elastic.checker, &self.elastic.members);
        if (1..checker.voters).contains(&members.voters.len()) {
            let is_ready = |id: &&i32| checker.ready_us.get(*id).is_some_and(|us| now_us - us >= READY_US);
            let successor = members.learners.iter().find(is_ready);
            assert!(successor.is_none(), "the quorum shrinks although {successor:?} could vote: {members:?}");
            checker.voters = members.voters.len();
        }
    }
}
