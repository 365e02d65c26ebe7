//! Tiered storage: enabling and disabling it for a topic, and the changes that brokers propose.

#[cfg(test)]
mod tests;

use super::Context;
use crate::base::error::ErrorCode;
use crate::base::topics::is_internal;
use crate::cluster::config::{REMOTE_STORAGE, Settings, TopicConfig, is_tiered, split_list};
use crate::cluster::metadata::{ApiError, ArchiveRecord, Archives, Image, Partition, Record};
use crate::tiered::archive::pointer::{ArchiveChange, Pointer, PointerChange, Tombstone};
use ringlog_storage::PartitionKey;

/// Decides each change on the result of those before it.
pub(super) fn alter(
    image: &Image,
    changes: &[ArchiveChange],
    records: &mut Vec<Record>,
) -> Vec<Result<(), ErrorCode>> {
    let mut archives = image.archives().clone();
    let results = changes.iter().map(|change| {
        if let Some(record) = decide_change(image, &archives, change)? {
            archives.apply(&record);
            records.push(record.into());
            records.extend(raised_epoch(image, change));
        }
        Ok(())
    });
    results.collect()
}

fn decide_change(
    image: &Image,
    archives: &Archives,
    change: &ArchiveChange,
) -> Result<Option<ArchiveRecord>, ErrorCode> {
    Ok(match *change {
        ArchiveChange::SetClaim { from, to } if archives.claim() == from => Some(ArchiveRecord::Claim(to)),
        ArchiveChange::SetClaim { .. } => return Err(ErrorCode::INVALID_UPDATE_VERSION),
        ArchiveChange::Pointer { topic, partition, archive, leader_epoch, change } => {
            let record = image.partition(topic, partition).filter(|_| archives.id(topic) == Some(archive));
            if record.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?.leader_epoch != leader_epoch {
                return Err(ErrorCode::FENCED_LEADER_EPOCH);
            }
            let key = PartitionKey { topic, partition };
            let before = archives.pointer(&key).copied();
            let pointer = match (before, change) {
                (Some(before), _) => next_pointer(before, change)?,
                (None, PointerChange::Create { log_start }) => Pointer::empty(archive, log_start),
                (None, _) => return Err(ErrorCode::INVALID_UPDATE_VERSION),
            };
            if !pointer.is_consistent() {
                return Err(ErrorCode::INVALID_REQUEST);
            }
            (before != Some(pointer)).then_some(ArchiveRecord::Pointer { key, pointer })
        }
        ArchiveChange::SetMarker(id) => match archives.marker() {
            Some(marker) if marker != id => return Err(ErrorCode::INVALID_UPDATE_VERSION),
            marker => marker.is_none().then_some(ArchiveRecord::Marker { id }),
        },
        ArchiveChange::SetEmptySince { archive, time_ms } => archives
            .tombstone(archive)
            .map(|tombstone| ArchiveRecord::Tombstone(Tombstone { empty_since_ms: time_ms, ..*tombstone })),
        ArchiveChange::DropTombstone(archive) => {
            archives.tombstone(archive).map(|_| ArchiveRecord::TombstoneDropped { archive })
        }
    })
}

/// The epochs of a log never decrease, so a leader that continues another copy's archive needs a higher one than that.
fn raised_epoch(image: &Image, change: &ArchiveChange) -> Option<Record> {
    let ArchiveChange::Pointer {
        topic,
        partition: index,
        change: PointerChange::CatchUp { leader_epoch, .. },
        ..
    } = *change
    else {
        return None;
    };
    let mut partition = Partition::clone(image.partition(topic, index)?);
    partition.leader_epoch = partition.leader_epoch.max(leader_epoch).saturating_add(1);
    partition.partition_epoch += 1;
    Some(Record::Partition { topic, index, partition })
}

fn next_pointer(mut pointer: Pointer, change: PointerChange) -> Result<Pointer, ErrorCode> {
    match change {
        PointerChange::Adopt(found) if pointer.is_unconfirmed => {
            pointer = Pointer { archive: pointer.archive, is_unconfirmed: false, ..found };
        }
        PointerChange::Create { .. } | PointerChange::Adopt(_) => {}
        PointerChange::CatchUp { version, found, .. } if version == pointer.version => {
            pointer = Pointer { archive: pointer.archive, ..found }
        }
        PointerChange::CatchUp { .. } => return Err(ErrorCode::INVALID_UPDATE_VERSION),
        PointerChange::Commit { manifest, .. } if pointer.manifest == Some(manifest) => {}
        PointerChange::Commit { manifest, .. } if manifest.id.version != pointer.version => {
            return Err(ErrorCode::INVALID_UPDATE_VERSION);
        }
        PointerChange::Commit { manifest, last_epoch, bytes, max_timestamp } => {
            // The log start may have overtaken the upload. The commit still counts, so that its objects are collected.
            if manifest.end > pointer.end {
                (pointer.end, pointer.last_epoch) = (manifest.end, last_epoch);
            }
            pointer = Pointer {
                version: pointer.version + 1,
                manifest: Some(manifest),
                bytes,
                max_timestamp,
                ..pointer
            };
        }
        PointerChange::AdvanceStart { log_start, bytes } => {
            pointer.advance_start(log_start);
            if let Some((_, bytes)) = bytes.filter(|(version, _)| *version == pointer.version) {
                pointer.bytes = pointer.bytes.min(bytes);
            }
        }
    }
    Ok(if pointer.is_empty() { Pointer { bytes: 0, ..pointer } } else { pointer })
}

/// Adds the archives of the topics that a decision has tiered, and the tombstones of those that are no longer tiered.
pub(super) fn follow_topics(image: &Image, context: &mut Context<'_>, records: &mut Vec<Record>) {
    let added = records.iter().filter_map(|record| {
        let (topic, is_enabled) = match record {
            Record::TopicSetting { topic, name, value } if name == REMOTE_STORAGE => {
                (*topic, value.as_deref() == Some("true"))
            }
            Record::TopicDeleted { id } => (*id, false),
            _ => return None,
        };
        match image.archives().id(topic) {
            None if is_enabled => Some(ArchiveRecord::Enabled { topic, archive: (context.new_id)() }),
            Some(archive) if !is_enabled => {
                let partitions = image.topic(topic)?.partitions.len() as i32;
                let version = image.archives().version_max(topic);
                Some(ArchiveRecord::Tombstone(Tombstone {
                    archive,
                    topic,
                    partitions,
                    version,
                    empty_since_ms: None,
                }))
            }
            _ => None,
        }
    });
    let added: Vec<Record> = added.map(Record::from).collect();
    records.extend(added);
}

/// Checks whether a new or existing topic may enable or disable tiering (KIP-950), if these settings do so.
pub(super) fn check_topic(
    image: &Image,
    context: &Context<'_>,
    name: &str,
    after: &Settings,
) -> Result<(), ApiError> {
    let was_tiered = image.topic_named(name).is_some_and(|topic| is_tiered(&topic.settings));
    let config = || TopicConfig::resolve(after, image.layers(context.node_id, context.settings));
    match (was_tiered, is_tiered(after)) {
        (false, true) if is_internal(name) => refuse(format!("The internal topic {name} cannot be tiered.")),
        (false, true) => match image.broker_without_store() {
            Some(broker) => refuse(format!(
                "Tiered storage is disabled on broker {}. Start every broker with \
                 remote.log.storage.system.enable=true and ringlog.remote.url.",
                broker.id
            )),
            None => Ok(()),
        },
        (true, false) if !config().remote_delete_on_disable => refuse(format!(
            "Disabling {REMOTE_STORAGE} deletes the archived records, so it needs remote.log.delete.on.disable=true. To \
             keep them and stop uploads, set remote.log.copy.disable=true instead."
        )),
        _ => Ok(()),
    }
}

/// Refuses a new broker default that would compact a tiered topic.
pub(super) fn check_defaults(image: &Image, before: &Settings, after: &Settings) -> Result<(), ApiError> {
    let compacts = |settings: &Settings| {
        settings
            .get("log.cleanup.policy")
            .is_some_and(|policy| split_list(policy).any(|word| word == "compact"))
    };
    if compacts(before) || !compacts(after) {
        return Ok(());
    }
    let mut tiered = image.archives().topics().filter_map(|id| image.topic(id));
    tiered.find(|topic| !topic.settings.contains_key("cleanup.policy")).map_or(Ok(()), |topic| {
        refuse(format!(
            "log.cleanup.policy would compact the tiered topic {}. Set cleanup.policy=delete on that topic first.",
            topic.name
        ))
    })
}

fn refuse(message: String) -> Result<(), ApiError> {
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
}
