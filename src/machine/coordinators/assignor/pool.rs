//! Groups the topics that have the same subscribers. Their partitions are interchangeable, so a group whose members all
//! have one subscription is a single pool, however many topics it consumes.

use super::MemberSpec;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use uuid::Uuid;

/// Partitions, and the members that may own each of them. Neither list is empty, and both are sorted.
pub(super) struct Pool {
    /// Indexes into the group's members.
    pub members: Vec<usize>,
    pub partitions: Vec<PartitionKey>,
    /// The previous target, as pairs of indexes into these two lists.
    pub current: Vec<(usize, usize)>,
}

impl Pool {
    /// Lets `work` change the loads of this pool's members.
    pub fn with_loads<T>(&self, loads: &mut [usize], work: impl FnOnce(&mut [usize]) -> T) -> T {
        let mut own: Vec<usize> = self.members.iter().map(|member| loads[*member]).collect();
        let result = work(&mut own);
        self.members.iter().zip(own).for_each(|(member, load)| loads[*member] = load);
        result
    }

    /// Adds pairs like those of `current` to the targets of the group's members.
    pub fn assign(&self, pairs: impl Iterator<Item = (usize, usize)>, targets: &mut [Vec<PartitionKey>]) {
        pairs.for_each(|(member, partition)| targets[self.members[member]].push(self.partitions[partition]));
    }
}

pub(super) fn pools(counts: &BTreeMap<Uuid, i32>, members: &[MemberSpec]) -> Vec<Pool> {
    let classes = classes(members);
    let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    for (index, class) in classes.iter().enumerate() {
        for repeats in members[class[0]].topics.chunk_by(Uuid::eq) {
            subscribers.entry(repeats[0]).or_default().push(index);
        }
    }
    let (mut pools, mut by_subscribers, mut places) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
    for (&topic, subscribers) in &subscribers {
        let Some(&count) = counts.get(&topic).filter(|count| **count > 0) else { continue };
        let pool = *by_subscribers.entry(subscribers).or_insert_with(|| {
            let mut members: Vec<usize> =
                subscribers.iter().flat_map(|class| &classes[*class]).copied().collect();
            members.sort_unstable();
            pools.push(Pool { members, partitions: Vec::new(), current: Vec::new() });
            pools.len() - 1
        });
        places.insert(topic, (pool, pools[pool].partitions.len(), count));
        pools[pool].partitions.extend((0..count).map(|partition| PartitionKey { topic, partition }));
    }
    for (index, member) in members.iter().enumerate() {
        for keys in member.current.chunk_by(|left, right| left.topic == right.topic) {
            let Some(&(pool, first, count)) = places.get(&keys[0].topic) else { continue };
            let Ok(rank) = pools[pool].members.binary_search(&index) else { continue };
            let existing = keys.iter().filter(|key| (0..count).contains(&key.partition));
            pools[pool].current.extend(existing.map(|key| (rank, first + key.partition as usize)));
        }
    }
    pools
}

/// The members of each distinct subscription, in the order of first appearance.
fn classes(members: &[MemberSpec]) -> Vec<Vec<usize>> {
    // The address only saves comparing long lists. It has no influence on the result.
    let (mut classes, mut by_address, mut by_topics) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
    for (index, MemberSpec { topics, .. }) in members.iter().enumerate() {
        let class = *by_address
            .entry((topics.as_ptr(), topics.len()))
            .or_insert_with(|| *by_topics.entry(topics).or_insert(classes.len()));
        if class == classes.len() {
            classes.push(Vec::new());
        }
        classes[class].push(index);
    }
    classes
}
