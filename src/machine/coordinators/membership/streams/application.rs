//! The further state of a streams group. Only the topology is stored.

use super::layout::Layout;
use super::task::Role;
use super::{EndpointPartitions, InternalTopic, StreamsProfile, Subtopology, Topology};
use crate::coordinators::membership::context::Cx;
use crate::coordinators::membership::subscriptions::{Names, hash_topics, mix, names};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The approximate memory of a reference to a topic and of a key-value pair, without their text.
const REFERENCE_BYTES: usize = 128;
const PAIR_BYTES: usize = 48;

pub(crate) struct Application {
    pub topology: Arc<Topology>,
    /// The source and repartition topics.
    pub inputs: Names,
    /// For each input, the key of the active tasks that read it.
    readers: Vec<Uuid>,
    pub layout: Arc<Layout>,
    /// The `topics_version` at which the layout was last checked, and the hash of its topics.
    checked: Option<(u64, i64)>,
    /// The member that has asked all instances to stop.
    pub shutdown_by: Option<String>,
    /// With their epoch. `None` after a change.
    pub endpoints: Option<(i32, Arc<[EndpointPartitions]>)>,
}

impl Application {
    /// The layout is empty until `refresh`.
    pub fn new(topology: Arc<Topology>) -> Application {
        let mut readers = BTreeMap::new();
        for part in &topology.subtopologies {
            readers.extend(part.inputs().map(|name| (name.to_owned(), part.key())));
        }
        let (inputs, readers) = readers.into_iter().unzip();
        let (layout, checked, shutdown_by, endpoints) = Default::default();
        Application { topology, inputs: names(inputs), readers, layout, checked, shutdown_by, endpoints }
    }

    pub fn reader(&self, topic: &str) -> Option<Uuid> {
        self.inputs.binary_search_by(|name| name.as_str().cmp(topic)).ok().map(|at| self.readers[at])
    }

    /// Updates the layout. Returns a hash of the topics and the setting that an assignment depends on.
    pub(in crate::coordinators::membership) fn refresh(&mut self, cx: &Cx, group: &str) -> i64 {
        let (image, version) = (&cx.env.image, cx.shared.topics_version);
        let hash = match self.checked {
            Some((checked, hash)) if checked == version => hash,
            _ => hash_topics(image, self.topology.subtopologies.iter().flat_map(Subtopology::topics)),
        };
        if self.checked.replace((version, hash)).is_none_or(|(_, old)| old != hash) {
            (self.layout, self.endpoints) = (Arc::new(Layout::new(&self.topology, image)), None);
        }
        mix(hash as u64, cx.task_config(group).standby_replicas as u64) as i64
    }
}

fn pair_bytes(pairs: &[(String, String)]) -> usize {
    pairs.iter().map(|(key, value)| PAIR_BYTES + key.len() + value.len()).sum()
}

impl StreamsProfile {
    pub(crate) fn bytes(&self) -> usize {
        self.process_id.len()
            + self.endpoint.as_ref().map_or(0, |it| it.host.len())
            + pair_bytes(&self.client_tags)
    }
}

impl Topology {
    /// Its approximate memory, which exceeds the size of its record.
    pub(crate) fn bytes(&self) -> usize {
        let of_part = |part: &Subtopology| {
            size_of::<Subtopology>()
                + part.references() * REFERENCE_BYTES
                + part.topics().map(str::len).sum::<usize>()
                + part.internal_topics().map(|topic| pair_bytes(&topic.configs)).sum::<usize>()
        };
        self.subtopologies.iter().map(of_part).sum()
    }
}

impl Subtopology {
    /// Every topic that it reads or writes, except for the application's output.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        let written = self.changelog_topics.iter().map(|topic| &topic.name).chain(&self.repartition_sinks);
        self.inputs().chain(written.map(String::as_str))
    }

    pub(super) fn key(&self) -> Uuid {
        Role::Active.key(&self.id).expect("the id was validated")
    }

    pub(super) fn inputs(&self) -> impl Iterator<Item = &str> {
        self.source_topics
            .iter()
            .chain(self.repartition_sources.iter().map(|it| &it.name))
            .map(String::as_str)
    }

    pub(super) fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_sources.iter().chain(&self.changelog_topics)
    }

    /// How often it refers to a topic, by name or by index.
    pub(super) fn references(&self) -> usize {
        let groups = self.copartition_groups.iter();
        let indexes = groups.map(|it| (it.source_topics.len() + it.repartition_sources.len()).max(1));
        self.topics().count() + indexes.sum::<usize>()
    }
}
