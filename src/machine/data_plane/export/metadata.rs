//! What a restore point keeps of the cluster's metadata.

use super::{Leader, Metadata, TopicMetadata};
use crate::cluster::config::describe::{self, Source};
use crate::cluster::config::{Layers, Settings};
use crate::cluster::metadata::{Image, Topic, id_text};
use crate::cluster::security::request::{CredentialChange, QuotaChange};

/// These decide which records a topic keeps, so another cluster's defaults must not replace them.
const ALWAYS_KEPT: [&str; 5] =
    ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms", "retention.bytes", "retention.ms"];

impl Metadata {
    /// Walks the whole image, so a shard must not call it. `file` has the static settings of broker `node`.
    pub fn of(image: &Image, node: i32, file: &Settings) -> Metadata {
        let groups =
            image.groups_with_settings().map(|group| (group.to_owned(), image.group_settings(group).clone()));
        let quotas = image.quotas().iter().map(|(entity, values)| QuotaChange {
            entity,
            values: values.into_iter().map(|(key, value)| (key, Some(value))).collect(),
        });
        let credentials = image.credentials().iter().map(|(user, hash, credential)| CredentialChange {
            user: user.to_owned(),
            hash,
            credential: Some(credential.clone()),
        });
        Metadata {
            cluster_id: image.cluster_id().map(id_text).unwrap_or_default(),
            topics: image.topics_by_name().into_iter().map(|it| topic(image, it)).collect(),
            topic_defaults: topic_defaults(image.layers(node, file)),
            group_settings: groups.collect(),
            acls: image.acls().iter().cloned().collect(),
            roles: image.acls().roles().to_members(),
            quotas: quotas.collect(),
            credentials: credentials.collect(),
        }
    }
}

fn topic(image: &Image, topic: &Topic) -> TopicMetadata {
    TopicMetadata {
        name: topic.name.to_string(),
        id: topic.id,
        replication_factor: i16::try_from(topic.replication_factor()).unwrap_or(i16::MAX),
        settings: topic.settings.clone(),
        is_importing: image.is_importing(topic.id),
        partitions: topic
            .partitions
            .iter()
            .map(|it| Leader { node: it.leader, epoch: it.leader_epoch })
            .collect(),
    }
}

fn topic_defaults(layers: Layers<'_>) -> Settings {
    let none = Settings::new();
    let kept = describe::topic(&none, layers, 1, None).into_iter().filter(|entry| match entry.name {
        // Its default follows the replication factor, and is described as if the cluster set it.
        "min.insync.replicas" => layers.cluster.contains_key(entry.name),
        name => entry.source != Source::Default || ALWAYS_KEPT.contains(&name),
    });
    kept.filter_map(|entry| Some((entry.name.to_owned(), entry.value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inherited_settings_get_their_topic_names_and_units() {
        let file = [("log.retention.hours", "2"), ("message.max.bytes", "5000000")];
        let file = file.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let defaults = Metadata::of(&Image::default(), 1, &file).topic_defaults;
        let names = ["retention.ms", "max.message.bytes", "cleanup.policy"];
        assert_eq!(names.map(|name| defaults[name].as_str()), ["7200000", "5000000", "delete"]);
        assert_eq!(defaults.len(), ALWAYS_KEPT.len() + 1, "{defaults:?}");
    }
}
