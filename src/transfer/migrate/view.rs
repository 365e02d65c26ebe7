//! What a survey has found in both clusters.

use super::slot::Origin;
use crate::contract::kafka::{Access, TopicMetadata, TopicPartition};
use crate::contract::{Failure, Selection};
use crate::sink::{Destination, Group};
use ringlog_machine::base::escape::CommandLine;
use ringlog_machine::cluster::config::{Settings, is_tiered};
use ringlog_machine::cluster::security::request::QuotaChange;
use ringlog_machine::data_plane::import::request::{Checkpoint, ImportedTopic, Phase, Run};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

pub(super) const RECOPY: &str = "copy it again with `ringlog migrate --recopy`";

#[derive(Default)]
pub(super) struct View {
    /// The wall-clock time at which the survey began.
    pub wall_ms: i64,
    /// `None` if the source was not contacted.
    pub cluster_id: Option<String>,
    pub source_brokers: Vec<i32>,
    pub destination: Destination,
    /// The selected topics of the source, and the selected mirrors.
    pub topics: BTreeMap<Arc<str>, Topic>,
    /// With their offsets in those topics that are not open.
    pub groups: BTreeMap<String, Group>,
    /// All groups of the coordinators, and whether they have an offset in any topic.
    pub listed_groups: BTreeMap<String, bool>,
    /// Those of `groups` that have members or an open transaction in the source.
    pub active_groups: BTreeSet<String>,
    /// Whether a group coordinator has no broker. No request then lists its groups, and none fails.
    pub hides_groups: bool,
    /// Whether any topic of this source has been cut over, selected or not.
    pub has_cutover: bool,
    pub group_settings: BTreeMap<String, Settings>,
    /// Whether the source has refused to describe group settings, as Kafka does before 4.0.
    pub lacks_group_settings: bool,
    /// The destination's marks of what was copied from this source. `None` below metadata level 15.
    pub access_marks: Option<BTreeSet<Uuid>>,
    pub source_access: Option<Access>,
    pub destination_access: Option<Access>,
    pub quotas: Option<Vec<QuotaChange>>,
    pub warnings: Vec<String>,
}

#[derive(Default)]
pub(super) struct Topic {
    pub source: Option<TopicMetadata>,
    pub destination: Option<TopicMetadata>,
    /// The import of the destination's topic, if it mirrors this source cluster.
    pub mirror: Option<ImportedTopic>,
    pub source_settings: Option<TopicSettings>,
    pub destination_settings: Option<Settings>,
    /// By partition.
    pub offsets: Vec<Offsets>,
}

#[derive(Default)]
pub(super) struct TopicSettings {
    pub own: Settings,
    pub inherited: Settings,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Offsets {
    pub start: i64,
    pub stable: i64,
    pub end: i64,
    /// The end of the source's records in the destination.
    pub copied: i64,
}

/// Kafka has no topic ids before 2.8, and assigns them during an upgrade.
pub(super) fn may_be_same(one: Uuid, other: Uuid) -> bool {
    one == other || one.is_nil() || other.is_nil()
}

pub(super) fn run_of(mirror: &ImportedTopic) -> Run {
    Run { topic: mirror.id, run: mirror.state.run }
}

impl View {
    /// Fails if a pattern selects nothing.
    pub fn check_selection(&self, selection: &Selection) -> Result<(), Failure> {
        selection.unmatched(self.topics.keys().map(|name| &**name)).map_or(Ok(()), |pattern| {
            let fix = "check --topic, and that the source's user may describe the topic";
            Err(Failure::new(format!("no topic matches `{pattern}`"), fix))
        })
    }
}

impl Topic {
    pub fn phase(&self) -> Option<Phase> {
        self.mirror.as_ref().map(|mirror| mirror.state.phase)
    }

    pub fn is_sealed(&self) -> bool {
        self.phase() >= Some(Phase::Sealed)
    }

    pub fn is_open(&self) -> bool {
        self.phase() == Some(Phase::Open)
    }

    /// The source's topic, unless it has replaced the one that was mirrored.
    pub fn original(&self) -> Option<&TopicMetadata> {
        self.source.as_ref().filter(|source| {
            self.mirror.as_ref().is_none_or(|mirror| {
                let has_shrunk =
                    source.id.is_nil() && (1..mirror.partitions as usize).contains(&source.partitions.len());
                may_be_same(source.id, mirror.state.source.topic_id) && !has_shrunk
            })
        })
    }

    pub fn checkpoint(&self, partition: i32) -> Option<Checkpoint> {
        self.mirror.as_ref()?.checkpoints.get(&partition).copied()
    }

    /// `delete.retention.ms`, if the source compacts the topic.
    pub fn tombstone_ms(&self) -> Option<i64> {
        let settings = self.source_settings.as_ref()?;
        let value = |name: &str| settings.own.get(name).or_else(|| settings.inherited.get(name));
        let is_compacted = value("cleanup.policy")?.contains("compact");
        is_compacted.then(|| value("delete.retention.ms").and_then(|it| it.parse().ok()).unwrap_or(0))
    }

    pub fn origin(&self, name: &Arc<str>, partition: i32) -> Origin {
        let topic_id = self.source.as_ref().map_or(Uuid::nil(), |source| source.id);
        Origin {
            at: TopicPartition { topic: name.clone(), partition },
            topic_id,
            tombstone_ms: self.tombstone_ms(),
            is_tiered: self.source_settings.as_ref().is_some_and(|it| is_tiered(&it.own)),
        }
    }

    /// What needs an operator.
    pub fn problem(&self, name: &str) -> Option<Failure> {
        let stopped = |reason: &str| Failure::new(format!("topic {name} is stopped: {reason}"), RECOPY);
        let Some(mirror) = &self.mirror else {
            let cause =
                format!("topic {name} already exists in the destination, and is no mirror of this source");
            let fix = "check --bootstrap; then delete the topic there, or select others with --topic";
            return self.destination.as_ref().map(|_| Failure::new(cause, fix));
        };
        if self.is_sealed() {
            let (partition, left) = self.offsets.iter().enumerate().find(|(_, it)| it.end > it.copied)?;
            let range = format!("offsets {} to {}", left.copied, left.end - 1);
            let cause = format!("records were left behind in the source: {name}-{partition} has the {range}");
            Some(Failure::new(cause, "move their producer, and produce them again"))
        } else if self.source.is_none() {
            let cause =
                format!("topic {name} is stopped: it was deleted in the source, or is no longer visible");
            let cutover = CommandLine::new("ringlog migrate cutover --force").option("--topic", name);
            Some(Failure::new(cause, &format!("delete the copy, or keep it with `{cutover}`")))
        } else if self.original().is_none() {
            Some(stopped("it was recreated in the source"))
        } else if let Some(reason) = &mirror.state.halted {
            Some(stopped(reason))
        } else {
            let (partition, ahead) = self.offsets.iter().enumerate().find(|(_, it)| it.end < it.copied)?;
            Some(stopped(&format!(
                "partition {partition}: the source was truncated below offset {}",
                ahead.copied
            )))
        }
    }
}
