//! Adapts a source's topic to the destination.

use crate::config::{Settings, topic_option};
use crate::metadata::NewTopic;

/// Copied even if inherited: the destination's defaults could delete records that the source keeps.
const RETENTION: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// Clients rely on these, so an inherited value is copied unless it is the default.
const CLIENT_VISIBLE: [&str; 3] = ["compression.type", "max.message.bytes", "message.timestamp.type"];
/// These name the source's brokers.
const BROKER_SPECIFIC: [&str; 2] =
    ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"];

/// A topic as the source has it.
#[derive(Clone, Copy, Debug)]
pub struct SourceTopic<'a> {
    /// Its name in the destination.
    pub name: &'a str,
    /// The number of partitions.
    pub partitions: i32,
    /// The replication factor.
    pub replication_factor: i16,
    /// Its own settings.
    pub settings: &'a Settings,
    /// The effective values of its other settings.
    pub inherited: &'a Settings,
}

impl SourceTopic<'_> {
    /// The topic for a destination with this many brokers, and warnings about the differences.
    ///
    /// `min.insync.replicas` stays as it is, because brokers limit it to the number of replicas.
    #[must_use]
    pub fn adapt(&self, brokers: usize) -> (NewTopic, Vec<String>) {
        let (topic, mut warnings) = (self.name, Vec::new());
        let inherited = self.inherited.iter().filter(|(name, value)| {
            let is_default =
                || topic_option(name).is_some_and(|option| option.default == Some(value.as_str()));
            !self.settings.contains_key(*name)
                && (RETENTION.contains(&name.as_str())
                    || CLIENT_VISIBLE.contains(&name.as_str()) && !is_default())
        });
        let own = self.settings.iter().filter(|(name, _)| !BROKER_SPECIFIC.contains(&name.as_str()));
        let mut settings = Vec::new();
        for (name, value) in own.chain(inherited) {
            if topic_option(name).is_some_and(|option| option.validate(value).is_ok()) {
                settings.push((name.clone(), Some(value.clone())));
            } else {
                warnings.push(format!("topic {topic}: {name}={value} is not supported, and is not copied"));
            }
        }
        settings.sort();
        let wanted = self.replication_factor;
        let replication_factor = wanted.min(i16::try_from(brokers).unwrap_or(i16::MAX)).max(1);
        if replication_factor < wanted {
            warnings.push(format!(
                "topic {topic}: the replication factor is {replication_factor} instead of {wanted}, because no more \
                 brokers are running"
            ));
        }
        let (name, partitions) = (topic.to_owned(), self.partitions);
        (NewTopic { name, partitions, replication_factor, assignments: Vec::new(), settings }, warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Settings {
        text.split(' ')
            .filter_map(|it| it.split_once('='))
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    #[test]
    fn inherited_retention_is_pinned_and_broker_specific_settings_are_dropped() {
        let source = SourceTopic {
            name: "t",
            partitions: 2,
            replication_factor: 3,
            settings: &settings("retention.bytes=5 leader.replication.throttled.replicas=0:1 vendor.x=1"),
            inherited: &settings(
                "retention.ms=604800000 retention.bytes=-1 segment.ms=9 compression.type=producer max.message.bytes=7",
            ),
        };
        let (topic, warnings) = source.adapt(2);
        let copied: Settings =
            topic.settings.into_iter().map(|(name, value)| (name, value.unwrap())).collect();
        assert_eq!(copied, settings("retention.bytes=5 retention.ms=604800000 max.message.bytes=7"));
        assert_eq!((topic.replication_factor, source.adapt(5).0.replication_factor), (2, 3));
        assert!(warnings[0].contains("vendor.x=1") && warnings[1].contains("2 instead of 3"), "{warnings:?}");
    }
}
