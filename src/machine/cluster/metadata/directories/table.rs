//! The directory tables of an image.
//!
//! Copies of an image share them. A new assignment copies one topic's assignments on one node, and a change of a leader or
//! an ISR copies nothing.

use super::{Directory, DirectoryMove, DirectoryRecord, DirectoryState};
use crate::cluster::metadata::cow::CowMap;
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::Record;
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// The tables, by node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables(BTreeMap<i32, Arc<Table>>);

/// One node's directories and their replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// The directory of the replicas that `assigned` lacks.
    pub original: Uuid,
    /// In the order in which they were added.
    pub directories: Vec<Directory>,
    pub moves: Arc<BTreeMap<PartitionKey, DirectoryMove>>,
    /// For existing partitions of which the node is not a replica, or whose directory may be dropped.
    pub preferences: Arc<BTreeMap<PartitionKey, Uuid>>,
    /// The replicas outside the original directory, by topic and index.
    assigned: CowMap<Uuid, Arc<BTreeMap<i32, Uuid>>>,
    /// How often each directory occurs in `assigned`.
    counts: BTreeMap<Uuid, u64>,
}

impl Tables {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn of(&self, node: i32) -> Option<&Table> {
        self.0.get(&node).map(Arc::as_ref)
    }

    pub fn iter(&self) -> impl Iterator<Item = (i32, &Table)> {
        self.0.iter().map(|(node, table)| (*node, &**table))
    }

    pub fn apply(&mut self, node: i32, record: &DirectoryRecord) {
        if let DirectoryRecord::Table { original, .. } = record {
            self.0.entry(node).or_insert_with(|| Arc::new(Table { original: *original, ..Table::default() }));
        }
        let table = Arc::make_mut(self.0.get_mut(&node).expect("a table precedes its other records"));
        match record {
            DirectoryRecord::Table { original, directories } => {
                assert_eq!(table.original, *original, "the original directory never changes");
                table.directories.clone_from(directories);
            }
            DirectoryRecord::Assignment { topic, directory, indexes } => {
                for index in indexes {
                    table.assign(&PartitionKey { topic: *topic, partition: *index }, *directory);
                }
            }
            DirectoryRecord::Move { key, started: Some(started) } => {
                Arc::make_mut(&mut table.moves).insert(*key, *started);
            }
            DirectoryRecord::Move { key, started: None } => remove(&mut table.moves, key),
            DirectoryRecord::Preference { key, directory } => {
                Arc::make_mut(&mut table.preferences).insert(*key, *directory);
            }
        }
    }

    /// A removed replica loses its assignment and its move. An added one has used its preference.
    pub fn on_replicas(&mut self, key: &PartitionKey, before: &[i32], after: &[i32]) {
        for node in before.iter().chain(after) {
            if let Some(table) = self.0.get_mut(node)
                && before.contains(node) != after.contains(node)
            {
                let table = Arc::make_mut(table);
                table.unassign(key);
                remove(&mut table.preferences, key);
            }
        }
    }

    pub fn on_topic_deleted(&mut self, topic: Uuid) {
        for table in self.0.values_mut().map(Arc::make_mut) {
            for directory in table.assigned.remove(&topic).unwrap_or_default().values() {
                table.uncount(*directory);
            }
            remove_topic(&mut table.moves, topic);
            remove_topic(&mut table.preferences, topic);
        }
    }

    pub fn on_unregistered(&mut self, node: i32) {
        self.0.remove(&node);
    }

    pub fn changed_topics(&self, later: &Tables, node: i32) -> Vec<Uuid> {
        match (self.of(node), later.of(node)) {
            (Some(before), Some(after)) if !std::ptr::eq(before, after) => before.changed_topics(after),
            (Some(table), None) | (None, Some(table)) => table.changed_topics(&Table::default()),
            _ => Vec::new(),
        }
    }

    /// The records that restore them from a snapshot, after all topics.
    pub fn snapshot(&self, records: &mut Vec<Record>) {
        for (node, table) in self.iter() {
            records.push(table.with(table.directories.clone()).of(node));
            for (topic, assigned) in table.assigned.iter() {
                records.extend(assignments(node, *topic, assigned.iter().map(|(index, id)| (*index, *id))));
            }
            for (key, started) in table.moves.iter() {
                records.push(DirectoryRecord::Move { key: *key, started: Some(*started) }.of(node));
            }
            for (key, directory) in table.preferences.iter() {
                records.push(DirectoryRecord::Preference { key: *key, directory: *directory }.of(node));
            }
        }
    }

    pub fn check(&self, image: &Image) {
        let mut ids = BTreeSet::new();
        for (node, table) in self.iter() {
            assert!(image.broker(node).is_some(), "a table ends with its broker");
            assert!(table.directories.iter().all(|it| ids.insert(it.id)), "a directory is listed once");
            table.check(image, node);
        }
    }
}

impl Table {
    pub fn directory_of(&self, key: &PartitionKey) -> Uuid {
        let assigned = self.assigned.get(&key.topic).and_then(|topic| topic.get(&key.partition));
        assigned.copied().unwrap_or(self.original)
    }

    /// Whether a replica's directory matches. The replica is looked up only if some directory does.
    pub fn is_in(&self, key: &PartitionKey, matches: impl Fn(&Directory) -> bool) -> bool {
        self.directories.iter().any(|it| matches(it) && it.id == self.directory_of(key))
    }

    /// How many of the node's `total` replicas are in a directory.
    pub fn replicas(&self, directory: Uuid, total: u64) -> u64 {
        if directory == self.original {
            return total - self.counts.values().sum::<u64>();
        }
        self.counts.get(&directory).copied().unwrap_or(0)
    }

    /// The record that replaces its directories.
    pub fn with(&self, directories: Vec<Directory>) -> DirectoryRecord {
        DirectoryRecord::Table { original: self.original, directories }
    }

    fn assign(&mut self, key: &PartitionKey, directory: Uuid) {
        self.unassign(key);
        remove(&mut self.preferences, key);
        if directory == self.original {
            return;
        }
        *self.counts.entry(directory).or_default() += 1;
        match self.assigned.get_mut(&key.topic) {
            Some(topic) => _ = Arc::make_mut(topic).insert(key.partition, directory),
            None => _ = self.assigned.insert(key.topic, Arc::new([(key.partition, directory)].into())),
        }
    }

    fn unassign(&mut self, key: &PartitionKey) {
        remove(&mut self.moves, key);
        let directory = self.directory_of(key);
        if directory == self.original {
            return;
        }
        self.uncount(directory);
        let topic = Arc::make_mut(self.assigned.get_mut(&key.topic).expect("it has an assignment"));
        topic.remove(&key.partition);
        if topic.is_empty() {
            self.assigned.remove(&key.topic);
        }
    }

    fn uncount(&mut self, directory: Uuid) {
        let count = self.counts.get_mut(&directory).expect("every assignment is counted");
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&directory);
        }
    }

    fn changed_topics(&self, other: &Table) -> Vec<Uuid> {
        let candidates = self.assigned.changed_keys(&other.assigned).into_iter().copied();
        let mut topics: BTreeSet<Uuid> =
            candidates.filter(|id| self.assigned.get(id) != other.assigned.get(id)).collect();
        if !Arc::ptr_eq(&self.moves, &other.moves) {
            let keys = self.moves.keys().chain(other.moves.keys());
            topics
                .extend(keys.filter(|key| self.moves.get(key) != other.moves.get(key)).map(|key| key.topic));
        }
        topics.into_iter().collect()
    }

    fn check(&self, image: &Image, node: i32) {
        let directory = |id: Uuid| image.directory(node, id).expect("the table lists every directory in use");
        let is_replica = |topic: Uuid, index: i32| {
            image.partition(topic, index).expect("an entry ends with its topic").replicas.contains(&node)
        };
        let mut counts: BTreeMap<Uuid, u64> = BTreeMap::new();
        for (topic, assigned) in self.assigned.iter() {
            assert!(!assigned.is_empty(), "a topic without assignments has no entry");
            for (index, id) in assigned.iter() {
                assert!(is_replica(*topic, *index), "an assignment ends with its replica");
                *counts.entry(directory(*id).id).or_default() += 1;
            }
        }
        assert_eq!(self.counts, counts, "the replica counts of broker {node}");
        assert!(!counts.contains_key(&directory(self.original).id), "the original directory is implied");
        for (key, DirectoryMove { target, .. }) in self.moves.iter() {
            let source = self.directory_of(key);
            assert!(
                is_replica(key.topic, key.partition) && source != *target,
                "a move has a replica to move"
            );
            assert!(
                directory(source).is_online() && directory(*target).is_online(),
                "a move is between online directories"
            );
        }
        assert!(
            self.preferences.keys().all(|key| image.partition(key.topic, key.partition).is_some()),
            "a preference ends with its topic"
        );
        let has_online = self.directories.iter().any(Directory::is_online);
        assert!(has_online || !image.is_active(node), "a broker in service has an online directory");
        for dropped in self.directories.iter().filter(|it| has_online && it.state == DirectoryState::Dropped)
        {
            assert_eq!(image.directory_replicas(node, dropped.id), 0, "a dropped directory has no replicas");
        }
        for (topic, partition, _) in image.partitions().filter(|(_, _, it)| it.isr.contains(&node)) {
            let key = PartitionKey { topic: topic.id, partition };
            assert!(
                image.is_electable(node, &key),
                "{}-{partition}: an offline replica is in the ISR",
                topic.name
            );
        }
    }
}

/// The records that assign these partitions of a topic: one for each directory.
pub fn assignments(
    node: i32,
    topic: Uuid,
    assigned: impl Iterator<Item = (i32, Uuid)>,
) -> impl Iterator<Item = Record> {
    let mut grouped: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    assigned.for_each(|(index, directory)| grouped.entry(directory).or_default().push(index));
    grouped
        .into_iter()
        .map(move |(directory, indexes)| DirectoryRecord::Assignment { topic, directory, indexes }.of(node))
}

/// Copies a shared map only if it has the key.
fn remove<V: Clone>(map: &mut Arc<BTreeMap<PartitionKey, V>>, key: &PartitionKey) {
    if map.contains_key(key) {
        Arc::make_mut(map).remove(key);
    }
}

fn remove_topic<V: Clone>(map: &mut Arc<BTreeMap<PartitionKey, V>>, topic: Uuid) {
    if map.range(PartitionKey { topic, partition: 0 }..).next().is_some_and(|(key, _)| key.topic == topic) {
        Arc::make_mut(map).retain(|key, _| key.topic != topic);
    }
}
