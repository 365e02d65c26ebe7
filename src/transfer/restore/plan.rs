//! Chooses the restore point, and what to create from it.

use super::{At, Options};
use crate::backup::catalog::{Catalog, Partition, PointInfo, Topic};
use crate::contract::kafka::TopicPartition;
use crate::contract::{Calls, Failure};
use crate::sink::{Begun, Destination, SourceTopic};
use ringlog_machine::base::topics::{OFFSETS_TOPIC, check_topic_name, is_internal};
use ringlog_machine::cluster::config::{Layers, REMOTE_STORAGE, Settings, TopicConfig};
use ringlog_machine::cluster::metadata::NewTopic;
use ringlog_machine::data_plane::import::request::{ImportedTopic, Kind, Phase, Source};
use ringlog_machine::tiered::objects::{Entry, Walk};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The warnings about single topics that are shown.
const WARNINGS_MAX: usize = 10;

/// A selected topic.
#[derive(Debug)]
pub(super) struct Planned {
    pub new: NewTopic,
    pub source: Source,
    pub partitions: Vec<Partition>,
    /// Its state in the destination, once that is known.
    pub begun: Option<Begun>,
}

impl Planned {
    pub fn phase(&self) -> Phase {
        self.begun.map_or(Phase::Copying, |begun| begun.phase)
    }

    pub fn bytes(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.bytes).fold(0, u64::saturating_add)
    }

    pub fn config(&self) -> TopicConfig {
        let settings =
            self.new.settings.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
        let none = &Settings::new();
        TopicConfig::resolve(&settings.collect(), Layers { broker: none, cluster: none, file: none })
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// By their names in the backup.
    pub topics: BTreeMap<Arc<str>, Planned>,
    /// The partitions of `__consumer_offsets`, if groups are restored.
    pub offsets: Vec<Partition>,
    /// The archive ids of the topics that are not in a backup.
    pub archives: BTreeMap<Arc<str>, Uuid>,
    /// The partitions of those that have no manifest.
    pub objects: BTreeMap<TopicPartition, Vec<Entry>>,
}

impl Plan {
    /// `source` lacks only the topic id.
    pub fn new(
        topics: Vec<Topic>,
        source: &Source,
        destination: Destination,
        options: &Options,
        calls: &mut Calls,
    ) -> Result<Plan, Failure> {
        let (mut plan, mut warnings) = (Plan::default(), Vec::new());
        for topic in topics {
            let is_selected = !is_internal(&topic.name) && options.selection.matches(&topic.name);
            let has_groups = topic.name == OFFSETS_TOPIC && (options.groups || options.selection.is_all());
            if (is_selected || has_groups) && topic.partitions.iter().any(|partition| partition.is_stale) {
                warnings.push(format!(
                    "topic {}: some partitions were offline, and are older or empty",
                    topic.name
                ));
            }
            if has_groups {
                plan.offsets = topic.partitions;
            } else if is_selected {
                let new = new_topic(&topic, destination, options, &mut warnings)?;
                let source = Source { topic_id: topic.id, ..source.clone() };
                let planned = Planned { new, source, partitions: topic.partitions, begun: None };
                if plan.topics.insert(topic.name.as_str().into(), planned).is_some() {
                    return Err(Failure(format!(
                        "the restore point is damaged: it has topic {} twice",
                        topic.name
                    )));
                }
            }
        }
        if let Some(pattern) = options.selection.unmatched(plan.topics.keys().map(|name| &**name)) {
            let fix = "check the name, or choose an earlier point with --at";
            return Err(Failure::new(format!("the restore point has no topic `{pattern}`"), fix));
        }
        if options.rename.is_some() && plan.topics.len() != 1 {
            let cause = format!("--as needs exactly one topic, but {} are selected", plan.topics.len());
            return Err(Failure::new(cause, "name it with --topic"));
        }
        let hidden = warnings.len().saturating_sub(WARNINGS_MAX);
        warnings.truncate(WARNINGS_MAX);
        warnings.extend((hidden > 0).then(|| format!("{hidden} more warnings are not shown")));
        warnings.into_iter().for_each(|warning| calls.warn(warning));
        Ok(plan)
    }

    pub fn requests(&self) -> Vec<(NewTopic, Source)> {
        self.topics.values().map(|topic| (topic.new.clone(), topic.source.clone())).collect()
    }

    /// A partition of a selected topic.
    pub fn partition(&self, at: &TopicPartition) -> &Partition {
        &self.topics[&at.topic].partitions[at.partition as usize]
    }

    /// A walk over a partition's objects. `None` if the offsets begin at or above its end.
    pub fn walk(&self, at: &TopicPartition, offsets: std::ops::Range<i64>) -> Option<Walk> {
        let stored = Some(self.partition(at)).filter(|stored| offsets.start < stored.end)?;
        Some(match self.objects.get(at) {
            Some(objects) => Walk::over(objects, offsets),
            None => Walk::new(stored.manifest?, offsets),
        })
    }
}

fn new_topic(
    topic: &Topic,
    destination: Destination,
    options: &Options,
    warnings: &mut Vec<String>,
) -> Result<NewTopic, Failure> {
    let name = options.rename.as_ref().unwrap_or(&topic.name);
    let checked =
        if is_internal(name) { Err(format!("{name} is an internal topic")) } else { check_topic_name(name) };
    checked.map_err(|cause| Failure::new(cause, "choose another name with --topic and --as"))?;
    let source = SourceTopic {
        name,
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        replication_factor: options.replication_factor.unwrap_or(topic.replication_factor),
        settings: &topic.settings,
        inherited: &topic.inherited_settings,
    };
    // The destination refuses an explicit replication factor or setting that it cannot honour.
    let (mut new, found) = source.adapt(Destination {
        brokers: if options.replication_factor.is_some() { usize::MAX } else { destination.brokers },
        can_tier: destination.can_tier || options.settings.contains_key(REMOTE_STORAGE),
    });
    new.settings.retain(|(name, _)| !options.settings.contains_key(name));
    new.settings.extend(options.given_settings());
    warnings.extend(found);
    Ok(new)
}

/// [`Source::point`]. The root tells apart two backups of one cluster.
pub(super) fn point_name(point: &PointInfo) -> String {
    format!("{}-{:016x}", point.id, point.root.random)
}

/// By default an unfinished restore keeps its point, because the backup may have gained newer ones since.
pub(super) fn choose_point(
    catalog: &Catalog,
    imports: &[ImportedTopic],
    options: &Options,
) -> Result<PointInfo, Failure> {
    let Some(newest) = catalog.points.last() else {
        let cause =
            if catalog.version == 0 { "the store has no backup" } else { "the backup has no restore point" };
        return Err(Failure::new(cause, "check the URL, and that `ringlog backup create` has finished once"));
    };
    let missing = |which: &str| {
        Failure::new(format!("the backup has no restore point {which}"), "see `ringlog backup list`")
    };
    match options.at {
        At::Time(ms) => catalog.point_at(ms).copied().ok_or_else(|| missing("at or before that time")),
        At::Point(id) => {
            catalog.points.iter().find(|it| it.id == id).copied().ok_or_else(|| missing(&id.to_string()))
        }
        At::Newest | At::Archives => {
            let unfinished = imports.iter().find(|ImportedTopic { name, state, .. }| {
                let is_selected =
                    options.rename.as_ref().map_or_else(|| options.selection.matches(name), |it| it == name);
                is_selected
                    && state.phase != Phase::Open
                    && state.source.kind == Kind::Restore
                    && state.source.cluster_id == catalog.cluster_id
            });
            let resumed = unfinished.and_then(|topic| {
                catalog.points.iter().rfind(|point| point_name(point) == topic.state.source.point)
            });
            Ok(*resumed.unwrap_or(newest))
        }
    }
}
