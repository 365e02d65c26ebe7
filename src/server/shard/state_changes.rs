//! The state-change log: leader and ISR changes of a shard's replicated partitions. A metadata update logs one message per
//! kind of change, whether it affects one partition or thousands.

use crate::logging;
use crate::runtime::task::TimeSlice;
use crate::shard::Shard;
use ringlog_machine::cluster::metadata::{
    ImageChange, Partition as PartitionRecord, PartitionDelta, TopicDelta,
};
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;
use tracing::field;

const REASSIGNED: &str = "partition reassigned";
const FENCED: &str = "broker fenced or shutting down";
/// The metadata does not record which of these it was.
const OUT_OF_SYNC: &str = "follower lagged, disconnected or lost records";

/// The partitions that had one kind of change.
#[derive(Debug, Default)]
struct Changes {
    count: usize,
    /// Topic, index and new state of the first.
    first: Option<(String, i32, PartitionRecord)>,
}

impl Changes {
    fn add(&mut self, topic: &str, index: i32, after: &PartitionRecord) {
        self.first.get_or_insert_with(|| (topic.to_owned(), index, after.clone()));
        self.count += 1;
    }

    /// The partition, if exactly one changed.
    fn single(&self) -> Option<&(String, i32, PartitionRecord)> {
        self.first.as_ref().filter(|_| self.count == 1)
    }

    fn state(&self) -> Option<&PartitionRecord> {
        self.single().map(|(_, _, state)| state)
    }
}

/// Logs [`Changes`], unless there are none: a single partition by name, several as a count.
macro_rules! log_changes {
    ($changes:expr, $($fields_and_message:tt)+) => {
        if $changes.count > 0 {
            logging::info!(
                topic = $changes.single().map(|(topic, _, _)| field::display(topic)),
                partition = $changes.single().map(|(_, index, _)| *index),
                partitions = ($changes.count > 1).then_some($changes.count),
                $($fields_and_message)+
            );
        }
    };
}

/// The changes of one metadata update.
#[derive(Debug, Default)]
pub(super) struct StateChanges {
    me: i32,
    taken: Changes,
    left: Changes,
    shrunk: Changes,
    grown: Changes,
    /// Brokers that left an ISR.
    removed: BTreeSet<i32>,
    /// Why they left.
    reasons: BTreeSet<&'static str>,
    /// Brokers that joined an ISR.
    added: BTreeSet<i32>,
}

impl StateChanges {
    /// No changes yet, on the broker `me`.
    pub fn new(me: i32) -> StateChanges {
        StateChanges { me, ..StateChanges::default() }
    }

    /// Records a partition's change. Only the leader logs ISR changes.
    fn note(
        &mut self,
        (topic, index): (&str, i32),
        before: &PartitionRecord,
        after: &PartitionRecord,
        is_unfenced: impl Fn(i32) -> bool,
    ) {
        let [led, leads] = [before, after].map(|record| record.leader == Some(self.me));
        if leads && !led {
            self.taken.add(topic, index, after);
        }
        if led && !leads {
            self.left.add(topic, index, after);
        }
        if !leads {
            return;
        }
        let differing = |from: &PartitionRecord, to: &PartitionRecord| -> Vec<i32> {
            from.isr.iter().copied().filter(|id| *id != self.me && !to.isr.contains(id)).collect()
        };
        let (removed, added) = (differing(before, after), differing(after, before));
        if !removed.is_empty() {
            self.shrunk.add(topic, index, after);
        }
        if !added.is_empty() {
            self.grown.add(topic, index, after);
        }
        self.reasons.extend(removed.iter().map(|id| match (after.replicas.contains(id), is_unfenced(*id)) {
            (false, _) => REASSIGNED,
            (true, false) => FENCED,
            (true, true) => OUT_OF_SYNC,
        }));
        self.removed.extend(removed);
        self.added.extend(added);
    }

    /// The number of leaderships gained, ISR shrinks and ISR expansions.
    fn counts(&self) -> [u64; 3] {
        [&self.taken, &self.shrunk, &self.grown].map(|changes| changes.count as u64)
    }

    fn log(&self) {
        let StateChanges { taken, left, shrunk, grown, .. } = self;
        log_changes!(taken, epoch = taken.state().map(|state| state.leader_epoch), "became leader");
        log_changes!(
            left,
            leader = left.state().map(|state| state.leader.unwrap_or(-1)),
            epoch = left.state().map(|state| state.leader_epoch),
            "no longer leader"
        );
        log_changes!(
            shrunk,
            removed = ?Vec::from_iter(&self.removed),
            isr = shrunk.state().map(|state| field::debug(&state.isr)),
            reason = Vec::from_iter(self.reasons.iter().copied()).join("; "),
            "ISR shrank"
        );
        log_changes!(
            grown,
            added = ?Vec::from_iter(&self.added),
            isr = grown.state().map(|state| field::debug(&state.isr)),
            "ISR expanded"
        );
    }
}

/// Counts and logs the changes to the replicated partitions of this shard.
pub(super) async fn report(shard: &Shard, ImageChange { after: image, delta, .. }: &ImageChange) {
    let mut slice = TimeSlice::start();
    let mut changes = StateChanges::new(shard.shared.node_id);
    for TopicDelta { topic, partitions, .. } in &delta.changed {
        for PartitionDelta { index, before, after } in partitions {
            slice.yield_if_over().await;
            if let Some(before) = before.as_ref().filter(|_| after.replicas.len() > 1)
                && shard.replicas().view().shard_of(&PartitionKey { topic: topic.id, partition: *index })
                    == shard.id
            {
                changes.note((&topic.name, *index), before, after, |id| image.is_unfenced(id));
            }
        }
    }
    let [leaderships, shrinks, expansions] = changes.counts();
    shard.counters().leaderships_taken.add(leaderships);
    shard.counters().isr_shrinks.add(shrinks);
    shard.counters().isr_expansions.add(expansions);
    changes.log();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(leader: i32, isr: &[i32]) -> PartitionRecord {
        PartitionRecord {
            replicas: vec![1, 2, 3],
            isr: isr.to_vec(),
            leader: Some(leader),
            leader_epoch: leader,
            ..PartitionRecord::default()
        }
    }

    #[test]
    fn one_partition_is_named_and_many_are_counted() {
        let named = |index, state| Some(("t".to_owned(), index, state));
        let mut changes = StateChanges::new(1);
        changes.note(("t", 0), &record(1, &[1, 2, 3]), &record(1, &[1, 3]), |_| true);
        changes.note(("t", 1), &record(2, &[1, 2, 3]), &record(3, &[3]), |_| true);
        assert_eq!(changes.shrunk.single().cloned(), named(0, record(1, &[1, 3])), "others lead t-1");
        assert_eq!((changes.counts(), changes.left.count, &changes.removed), ([0, 1, 0], 0, &[2].into()));
        changes.note(("t", 2), &record(2, &[1, 2, 3]), &record(1, &[1, 3]), |_| true);
        assert_eq!(changes.taken.single().cloned(), named(2, record(1, &[1, 3])));
        assert_eq!((changes.counts(), changes.shrunk.single()), ([1, 2, 0], None));
        changes.note(("t", 0), &record(1, &[1, 3]), &record(2, &[2, 3]), |_| true);
        changes.note(("t", 2), &record(1, &[1]), &record(1, &[1, 2, 3]), |_| true);
        assert_eq!(changes.left.single().cloned(), named(0, record(2, &[2, 3])));
        assert_eq!(changes.grown.single().cloned(), named(2, record(1, &[1, 2, 3])));
        assert_eq!(changes.added, [2, 3].into());
    }

    #[test]
    fn an_isr_shrink_has_a_reason() {
        for (replicas, is_unfenced, reason) in [
            (vec![1, 2, 3], true, OUT_OF_SYNC),
            (vec![1, 2, 3], false, FENCED),
            (vec![1, 3], true, REASSIGNED),
        ] {
            let mut changes = StateChanges::new(1);
            let after = PartitionRecord { replicas, ..record(1, &[1, 3]) };
            changes.note(("t", 0), &record(1, &[1, 2, 3]), &after, |_| is_unfenced);
            assert_eq!(changes.reasons, [reason].into());
        }
    }
}
