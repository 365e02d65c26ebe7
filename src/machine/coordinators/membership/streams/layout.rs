//! Derives the tasks and the internal topics of a valid topology from the cluster's topics.
//!
//! The partition counts follow Kafka's rules, because an application may bring its internal topics from there:
//! 1. A repartition topic without a count gets that of the largest input of the subtopology that writes it.
//! 2. A copartition group overrides such counts. This does not affect topics further downstream.
//! 3. A changelog topic has one partition for each task.

use super::task::Role;
use super::{CopartitionGroup, InternalTopic, Status, StatusCode, Subtopology, Topology};
use crate::cluster::metadata::Image;
use crate::coordinators::membership::{Partitions, TopicPartition, limit};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// How many topics a status names.
const NAMES_MAX: usize = 10;

/// Partition counts by topic name.
type Counts<'a> = BTreeMap<&'a str, i32>;

#[derive(Default)]
pub(crate) struct Layout {
    /// Why the group is not ready. It then has no tasks.
    pub problem: Option<Status>,
    pub missing: Arc<[InternalTopic]>,
    /// By the key of their active tasks.
    pub parts: BTreeMap<Uuid, PartLayout>,
}

/// The layout of a subtopology.
pub(crate) struct PartLayout {
    pub tasks: i32,
    pub is_stateful: bool,
    /// The ids and partition counts of the topics that it reads.
    inputs: Vec<(Uuid, i32)>,
}

impl Layout {
    pub fn new(topology: &Topology, image: &Image) -> Layout {
        Layout::derive(topology, image).unwrap_or_else(|it| Layout { problem: Some(it), ..Layout::default() })
    }

    fn derive(topology: &Topology, image: &Image) -> Result<Layout, Status> {
        let counts = counts(topology, image)?;
        let mut missing = BTreeMap::new();
        for topic in topology.subtopologies.iter().flat_map(Subtopology::internal_topics) {
            let (name, partitions) = (&*topic.name, counts[&*topic.name]);
            match existing(image, name) {
                0 => _ = missing.insert(name, InternalTopic { partitions, ..topic.clone() }),
                found if found == partitions => {}
                found => {
                    return Err(mispartitioned(format!(
                        "Internal topic {name} has {found} partitions, but needs {partitions}. Reset the application."
                    )));
                }
            }
        }
        if !missing.is_empty() {
            let detail = format!("Internal topics are missing: {}", listed(missing.keys().copied()));
            let problem = Some(Status { code: StatusCode::MissingInternalTopics, detail });
            return Ok(Layout { problem, missing: missing.into_values().collect(), ..Layout::default() });
        }
        let parts = topology.subtopologies.iter().map(|part| {
            let inputs =
                part.inputs().filter_map(|name| Some((image.topic_id(name)?, counts[name]))).collect();
            let is_stateful = !part.changelog_topics.is_empty();
            (part.key(), PartLayout { tasks: tasks(part, &counts), is_stateful, inputs })
        });
        Ok(Layout { parts: parts.collect(), ..Layout::default() })
    }

    pub fn has(&self, (key, index): TopicPartition) -> bool {
        self.parts.get(&Role::Active.rekey(key)).is_some_and(|part| (0..part.tasks).contains(&index))
    }

    /// The input partitions of the tasks that have this role.
    pub fn partitions(&self, role: Role, tasks: impl Iterator<Item = TopicPartition>) -> Partitions {
        let of_task = |(key, index): TopicPartition| {
            let inputs = self.parts.get(&Role::Active.rekey(key)).into_iter().flat_map(|part| &part.inputs);
            inputs.filter(move |(_, count)| index < *count).map(move |(topic, _)| (*topic, index))
        };
        tasks.filter(|(key, _)| Role::of(*key) == role).flat_map(of_task).collect()
    }
}

/// The topology with the partition counts of its internal topics, if they can be derived.
pub(crate) fn with_counts(topology: &Topology, image: &Image) -> Topology {
    let mut filled = topology.clone();
    if let Ok(counts) = counts(topology, image) {
        for part in &mut filled.subtopologies {
            let topics = part.changelog_topics.iter_mut().chain(&mut part.repartition_sources);
            topics.for_each(|topic| topic.partitions = counts[&*topic.name]);
        }
    }
    filled
}

fn existing(image: &Image, name: &str) -> i32 {
    image.topic_named(name).map_or(0, |topic| topic.partitions.len() as i32)
}

fn tasks(part: &Subtopology, counts: &Counts) -> i32 {
    part.inputs().filter_map(|name| counts.get(name).copied()).max().unwrap_or(0)
}

fn counts<'a>(topology: &'a Topology, image: &Image) -> Result<Counts<'a>, Status> {
    let parts = &topology.subtopologies;
    let sources = parts.iter().flat_map(|part| &part.source_topics).map(String::as_str);
    let missing: BTreeSet<&str> = sources.filter(|name| existing(image, name) == 0).collect();
    if !missing.is_empty() {
        let detail = format!("Source topics {} are missing.", listed(missing.into_iter()));
        return Err(Status { code: StatusCode::MissingSourceTopics, detail });
    }
    let mut counts = propagate(topology, &|name| existing(image, name));
    for part in parts {
        part.copartition_groups.iter().try_for_each(|group| copartition(part, group, &mut counts))?;
    }
    let total: usize = parts.iter().flat_map(Subtopology::inputs).map(|name| counts[name] as usize).sum();
    if total > limit::TOPOLOGY_PARTITIONS_MAX {
        let max = limit::TOPOLOGY_PARTITIONS_MAX;
        return Err(mispartitioned(format!(
            "The topology reads {total} partitions, and the limit is {max}."
        )));
    }
    let mut all = Counts::new();
    for part in parts {
        let tasks = tasks(part, &counts);
        for topic in &part.changelog_topics {
            all.entry(&topic.name).and_modify(|count| *count = tasks.max(*count)).or_insert(tasks);
        }
    }
    // An input topic that also serves as a changelog keeps its count.
    all.extend(counts);
    Ok(all)
}

/// The counts of the source topics, and of the repartition topics that have one or can be reached from one.
pub(super) fn propagate<'a>(topology: &'a Topology, source_count: &dyn Fn(&str) -> i32) -> Counts<'a> {
    let mut parts: Vec<&Subtopology> = topology.subtopologies.iter().collect();
    parts.sort_by_key(|part| part.key());
    let (mut counts, mut readers) = (Counts::new(), BTreeMap::<&str, Vec<usize>>::new());
    for (at, part) in parts.iter().enumerate() {
        counts.extend(part.source_topics.iter().map(|name| (&**name, source_count(name))));
        for topic in &part.repartition_sources {
            readers.entry(&topic.name).or_default().push(at);
            counts.extend((topic.partitions > 0).then_some((&*topic.name, topic.partitions)));
        }
    }
    // A foreign-key join is a cycle, so a subtopology is visited as soon as one of its inputs has a count. The visits
    // have the order of repeated passes over all subtopologies.
    let mut due: BTreeSet<(usize, usize)> = (0..parts.len()).map(|at| (0, at)).collect();
    let mut is_done = vec![false; parts.len()];
    while let Some((pass, at)) = due.pop_first() {
        let tasks = if is_done[at] { 0 } else { tasks(parts[at], &counts) };
        if tasks == 0 {
            continue;
        }
        is_done[at] = true;
        for sink in &parts[at].repartition_sinks {
            let Some(readers) = readers.remove(&**sink) else { continue };
            counts.entry(sink).or_insert(tasks);
            due.extend(readers.into_iter().map(|reader| (pass + usize::from(reader < at), reader)));
        }
    }
    counts
}

fn copartition<'a>(
    part: &'a Subtopology,
    group: &CopartitionGroup,
    counts: &mut Counts<'a>,
) -> Result<(), Status> {
    let repartitioned = |is_fixed| {
        let topics = group.repartition_sources.iter().map(|at| &part.repartition_sources[*at as usize]);
        topics.filter(move |it| (it.partitions > 0) == is_fixed).map(|it| it.name.as_str())
    };
    let sources = group.source_topics.iter().map(|at| part.source_topics[*at as usize].as_str());
    let mut fixed = sources.chain(repartitioned(true));
    let Some(model) = fixed.next().or_else(|| repartitioned(false).max_by_key(|name| counts[name])) else {
        return Ok(());
    };
    let count = counts[model];
    if let Some(other) = fixed.find(|name| counts[name] != count) {
        return Err(mispartitioned(format!(
            "Joined topics need the same number of partitions, but {model} has {count} and {other} has {}.",
            counts[other]
        )));
    }
    counts.extend(repartitioned(false).map(|name| (name, count)));
    Ok(())
}

fn mispartitioned(detail: String) -> Status {
    Status { code: StatusCode::IncorrectlyPartitionedTopics, detail }
}

fn listed<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let first = names.by_ref().take(NAMES_MAX).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
