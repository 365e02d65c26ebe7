//! Adapts a source's topic to the destination.

use ringlog_machine::cluster::config::{REMOTE_STORAGE, Settings, is_tiered, topic_option};
use ringlog_machine::cluster::metadata::NewTopic;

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
const CLIENT_VISIBLE: [&str; 5] = [
    "compression.type",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
];
/// These name the source's brokers.
const BROKER_SPECIFIC: [&str; 2] =
    ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"];

/// What the destination can honour.
#[derive(Clone, Copy, Debug, Default)]
pub struct Destination {
    /// The number of registered brokers. One that is down gets its replicas when it returns.
    pub brokers: usize,
    /// Whether it accepts tiered topics.
    pub can_tier: bool,
}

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
    /// The topic for a destination, and warnings about the differences.
    ///
    /// `min.insync.replicas` stays as it is, because brokers limit it to the number of replicas.
    #[must_use]
    pub fn adapt(&self, Destination { brokers, can_tier }: Destination) -> (NewTopic, Vec<String>) {
        let (topic, mut warnings) = (self.name, Vec::new());
        let is_tiered = is_tiered(self.settings);
        let inherited = self.inherited.iter().filter(|(name, value)| {
            let is_default =
                || topic_option(name).is_some_and(|option| option.default == Some(value.as_str()));
            let matters =
                CLIENT_VISIBLE.contains(&name.as_str()) || is_tiered && name.starts_with("local.retention.");
            !self.settings.contains_key(*name)
                && (RETENTION.contains(&name.as_str()) || matters && !is_default())
        });
        let own = self.settings.iter().filter(|(name, _)| !BROKER_SPECIFIC.contains(&name.as_str()));
        let mut settings = Vec::new();
        for (name, value) in own.chain(inherited) {
            if is_tiered && !can_tier && name == REMOTE_STORAGE {
                warnings.push(format!(
                    "topic {topic}: the destination has no tiered storage, so all records go to its disks"
                ));
            } else if topic_option(name).is_some_and(|option| option.validate(value).is_ok()) {
                settings.push((name.clone(), Some(value.clone())));
            } else {
                warnings.push(format!("topic {topic}: {name}={value} is not supported, and is not copied"));
            }
        }
        let copy_disabled = self.settings.get("remote.log.copy.disable");
        if is_tiered && can_tier && copy_disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            warnings.push(format!(
                "topic {topic}: with remote.log.copy.disable=true, all copied records stay on disk"
            ));
        }
        settings.sort();
        let wanted = self.replication_factor;
        let replication_factor = wanted.min(i16::try_from(brokers).unwrap_or(i16::MAX)).max(1);
        if replication_factor < wanted {
            warnings.push(format!(
                "topic {topic}: the replication factor is {replication_factor} instead of {wanted}, because no more \
                 brokers are registered"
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
    fn a_tiered_topic_keeps_its_local_retention_and_needs_a_store_to_stay_tiered() {
        let source = SourceTopic {
            name: "t",
            partitions: 1,
            replication_factor: 1,
            settings: &settings("remote.storage.enable=true"),
            inherited: &settings("local.retention.ms=5 local.retention.bytes=-2"),
        };
        for (can_tier, names) in
            [(true, &["local.retention.ms", REMOTE_STORAGE][..]), (false, &["local.retention.ms"])]
        {
            let (topic, warnings) = source.adapt(Destination { brokers: 1, can_tier });
            assert_eq!(topic.settings.iter().map(|it| it.0.as_str()).collect::<Vec<_>>(), names);
            assert_eq!(warnings.is_empty(), can_tier);
        }
    }

    #[test]
    fn inherited_retention_is_pinned_and_broker_specific_settings_are_dropped() {
        let source = SourceTopic {
            name: "t",
            partitions: 2,
            replication_factor: 3,
            settings: &settings("retention.bytes=5 leader.replication.throttled.replicas=0:1 vendor.x=1"),
            inherited: &settings(
                "retention.ms=604800000 retention.bytes=-1 segment.ms=9 compression.type=producer max.message.bytes=7 message.timestamp.after.max.ms=8",
            ),
        };
        let adapt = |brokers| source.adapt(Destination { brokers, can_tier: false });
        let (topic, warnings) = adapt(2);
        let copied: Settings =
            topic.settings.into_iter().map(|(name, value)| (name, value.unwrap())).collect();
        assert_eq!(
            copied,
            settings(
                "retention.bytes=5 retention.ms=604800000 max.message.bytes=7 message.timestamp.after.max.ms=8"
            )
        );
        assert_eq!((topic.replication_factor, adapt(5).0.replication_factor), (2, 3));
        assert!(warnings[0].contains("vendor.x=1") && warnings[1].contains("2 instead of 3"), "{warnings:?}");
    }
}
