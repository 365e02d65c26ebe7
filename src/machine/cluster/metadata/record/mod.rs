//! The records of the metadata log, and their encoding.
//!
//! A record holds the whole new state of its subject (a partition, a broker), not a difference, so that there is one
//! format for creating and for changing, and a snapshot is made of the same records as the log.
//!
//! ```text
//! record    kind u8 | version u8 | fields
//! ```
//!
//! A new record takes the next kind, and a new field raises the version of its kind. Both need a new metadata level, because
//! an unknown kind or version is an error and is never skipped. Some records have no kind of their own: see [`reserved`].

mod archive;
mod broker;
mod durability;
#[cfg(test)]
pub(super) mod tests;
mod topic;
mod transfer;

pub use archive::ArchiveRecord;
pub use broker::{Broker, BrokerState, Endpoint};
pub use durability::DurabilityRecord;
pub use topic::{Partition, Topic};
pub use transfer::TransferRecord;

use super::balancing::{Reason, StoredMode};
use super::codec::{DecodeError, Reader, Writer};
use super::degraded::HealthChange;
use super::directories::record::{self as directory, DirectoryRecord};
use super::origin::Origin;
use super::replaced::Claims;
use super::reserved::{self, stored_as_setting};
use super::security::QuotaValue;
use super::sharding::ShardKey;
use crate::cluster::security::acl::Acl;
use crate::cluster::security::credential::{Credential, LoginSecret, ScramHash};
use crate::cluster::security::quota::{Entity, QuotaKey};
use broker::{broker_json, has_start, read_broker, write_broker};
use bytes::Bytes;
use ringlog_storage::PartitionKey;
use serde_json::{Value, json};
use topic::{partition_json, read_partition, write_partition};
use uuid::Uuid;

/// One change of the image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The cluster has this id. The first record of every log.
    Cluster {
        /// Never changes.
        id: Uuid,
    },
    /// A feature is finalized at this level; 0 takes it away.
    Feature {
        /// Kafka's or Ringlog's name of the feature.
        name: String,
        /// Level in use.
        level: i16,
    },
    /// A broker registered or changed its state.
    Broker(Broker),
    /// A broker is registered no more.
    BrokerUnregistered {
        /// Node id.
        id: i32,
    },
    /// Every broker epoch below this one was given. Needed where the broker that had the last one is gone.
    BrokerEpochs {
        /// The first one that is free.
        next: i64,
    },
    /// A topic exists; its partitions follow.
    Topic {
        /// Id.
        id: Uuid,
        /// Name.
        name: String,
    },
    /// A partition is like this now. New ones come in order of their index.
    Partition {
        /// The topic's id.
        topic: Uuid,
        /// Index in the topic.
        index: i32,
        /// Its whole state.
        partition: Partition,
    },
    /// A topic is gone, with its partitions and settings.
    TopicDeleted {
        /// Id.
        id: Uuid,
    },
    /// A setting of a topic; none takes it away.
    TopicSetting {
        /// The topic's id.
        topic: Uuid,
        /// The option's name.
        name: String,
        /// Its value.
        value: Option<String>,
    },
    /// A setting of one broker, or of all; none takes it away.
    BrokerSetting {
        /// Which broker; none for the cluster-wide default.
        broker: Option<i32>,
        /// The option's name.
        name: String,
        /// Its value.
        value: Option<String>,
    },
    /// Every producer id below this one was handed out.
    ProducerIds {
        /// The first one that is free.
        next: i64,
    },
    /// A command was decided in this batch: whoever asked it gets this answer, however often it is asked again.
    Outcome {
        /// Who asked, and which of its commands it was.
        origin: Origin,
        /// The answer, as [`crate::cluster::metadata::Reply::encode`] makes it.
        reply: Bytes,
    },
    /// The shard keys of a topic's next partitions. It precedes their records.
    ShardKeys {
        /// The topic's id.
        topic: Uuid,
        /// The index of the first of those partitions.
        first: usize,
        /// At least one.
        keys: Vec<ShardKey>,
    },
    /// The partitions that a replaced data directory may lead if it returns.
    ReplacedDirectory {
        /// The node id.
        node: i32,
        /// The directory's id.
        directory: Uuid,
        /// All its claims. Empty removes the directory.
        claims: Claims,
    },
    /// Whether the cluster was created with a balancer, which is then on by default.
    FoundedWithBalancer(bool),
    /// Whether an operator's rebalance is in progress.
    Rebalancing(bool),
    /// The mode of a node.
    BrokerMode {
        /// The node id.
        node: i32,
        /// `None` makes it active.
        mode: Option<StoredMode>,
    },
    /// Describes a reassignment until it ends. It follows the partition's record.
    Move {
        /// The topic's id.
        topic: Uuid,
        /// The partition's index.
        index: i32,
        /// Why it was started or last changed.
        reason: Reason,
        /// The replicas before it, in the order that a cancel restores.
        original: Vec<i32>,
    },
    /// The partitions of a topic that were assigned by hand.
    ManualPartitions {
        /// The topic's id.
        topic: Uuid,
        /// At least one index, added to the earlier ones. `None` hands all partitions to the balancer.
        added: Option<Vec<i32>>,
    },
    /// The replication factor that a topic is changing to.
    TargetFactor {
        /// The topic's id.
        topic: Uuid,
        /// `None` ends the change.
        factor: Option<usize>,
    },
    /// Creates or deletes an ACL.
    Acl {
        /// The ACL.
        acl: Acl,
        /// False deletes it.
        exists: bool,
    },
    /// Sets or deletes a SCRAM credential.
    Credential {
        /// The user name.
        user: String,
        /// The mechanism.
        hash: ScramHash,
        /// `None` deletes it.
        credential: Option<Credential>,
    },
    /// Sets or removes a quota.
    Quota {
        /// The clients that it applies to.
        entity: Entity,
        /// What it limits.
        key: QuotaKey,
        /// `None` removes it.
        value: Option<QuotaValue>,
    },
    /// The login secret. It is written with the first credential, and never removed.
    LoginSecret(LoginSecret),
    /// A change to a node's data directories.
    Directory {
        /// The node id.
        node: i32,
        /// The change.
        record: DirectoryRecord,
    },
    /// A setting of a group, which need not exist.
    GroupSetting {
        /// The group id.
        group: String,
        /// The option's name.
        name: String,
        /// `None` removes the setting.
        value: Option<String>,
    },
    /// A change to an import, or the report of a backup.
    Transfer(TransferRecord),
    /// A change to the archives of tiered topics.
    Archive(ArchiveRecord),
    /// A change to what elections need for the durability `quorum`.
    Durability(DurabilityRecord),
    /// A broker or directory is degraded, or healthy again.
    Health(HealthChange),
    /// A partition has another shard key. Its record follows, with new epochs.
    ShardKeyChanged(PartitionKey, ShardKey),
    /// A broker was fenced without a controlled shutdown. Only snapshots need it: in the log, the time is that of the
    /// batch. It follows the broker's record.
    BrokerFailed {
        /// The node id.
        id: i32,
        /// When it was fenced, in milliseconds since 1970.
        at_ms: i64,
    },
    /// Creates or deletes a role, or adds or removes one of its members.
    Role {
        /// The role's name.
        role: String,
        /// `User:NAME` or `Group:NAME`. `None` means the role itself.
        member: Option<String>,
        /// False deletes or removes it.
        exists: bool,
    },
}

const CLUSTER: u8 = 1;
const FEATURE: u8 = 2;
const BROKER: u8 = 3;
const TOPIC: u8 = 4;
const PARTITION: u8 = 5;
const TOPIC_DELETED: u8 = 6;
const TOPIC_SETTING: u8 = 7;
const BROKER_SETTING: u8 = 8;
const PRODUCER_IDS: u8 = 9;
const OUTCOME: u8 = 10;
const BROKER_UNREGISTERED: u8 = 11;
const BROKER_EPOCHS: u8 = 12;
const GROUP_SETTING: u8 = 17;
const HEALTH: u8 = 31;
const SHARD_KEY_CHANGED: u8 = 32;
const BROKER_FAILED: u8 = 34;
const ROLE: u8 = 35;
const KIND_MAX: u8 = transfer::ACCESS_MARKS;

/// The version of every kind at first. A record that says nothing beyond it is still written so, which keeps the
/// many partitions of a snapshot short.
const FIRST: u8 = 0;
/// A broker with the count of its folder's starts, and what it lost.
const BROKER_WITH_START: u8 = 1;
/// A partition with the replicas that a reassignment adds and takes away.
const PARTITION_REASSIGNED: u8 = 1;

/// The highest version known of a kind.
fn version_max(kind: u8) -> u8 {
    match kind {
        BROKER => BROKER_WITH_START,
        PARTITION => PARTITION_REASSIGNED,
        _ => FIRST,
    }
}

impl Record {
    /// Appends the record's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let w = &mut Writer(out);
        let start_as = |w: &mut Writer<'_>, kind: u8, version: u8| w.0.extend([kind, version]);
        let start = |w: &mut Writer<'_>, kind| start_as(w, kind, FIRST);
        match self {
            Record::Cluster { id } => {
                start(w, CLUSTER);
                w.id(*id);
            }
            Record::Feature { name, level } => {
                start(w, FEATURE);
                w.text(name);
                w.signed(i64::from(*level));
            }
            Record::Broker(broker) => {
                start_as(w, BROKER, if has_start(broker) { BROKER_WITH_START } else { FIRST });
                write_broker(w, broker);
            }
            Record::Topic { id, name } => {
                start(w, TOPIC);
                w.id(*id);
                w.text(name);
            }
            Record::Partition { topic, index, partition } => {
                start_as(w, PARTITION, if partition.is_reassigning() { PARTITION_REASSIGNED } else { FIRST });
                w.id(*topic);
                w.signed(i64::from(*index));
                write_partition(w, partition);
            }
            Record::TopicDeleted { id } => {
                start(w, TOPIC_DELETED);
                w.id(*id);
            }
            Record::TopicSetting { topic, name, value } => {
                start(w, TOPIC_SETTING);
                w.id(*topic);
                write_setting(w, name, value.as_deref());
            }
            Record::BrokerSetting { broker, name, value } => {
                start(w, BROKER_SETTING);
                w.option(*broker, |w, id| w.signed(i64::from(id)));
                write_setting(w, name, value.as_deref());
            }
            Record::ProducerIds { next } => {
                start(w, PRODUCER_IDS);
                w.signed(*next);
            }
            Record::BrokerUnregistered { id } => {
                start(w, BROKER_UNREGISTERED);
                w.signed(i64::from(*id));
            }
            Record::BrokerEpochs { next } => {
                start(w, BROKER_EPOCHS);
                w.signed(*next);
            }
            Record::Outcome { origin, reply } => {
                start(w, OUTCOME);
                write_origin(w, origin);
                w.bytes(reply);
            }
            Record::Directory { node, record } => {
                start(w, record.kind());
                record.write(w, *node);
            }
            Record::GroupSetting { group, name, value } => {
                start(w, GROUP_SETTING);
                w.text(group);
                write_setting(w, name, value.as_deref());
            }
            Record::Transfer(record) => record.write(w),
            Record::Archive(record) => record.write(w),
            Record::Durability(record) => record.write(w),
            Record::ShardKeyChanged(key, shard_key) => {
                start(w, SHARD_KEY_CHANGED);
                w.id(key.topic);
                w.signed(key.partition.into());
                w.signed((*shard_key).into());
            }
            Record::Health(change) => {
                start(w, HEALTH);
                change.write(w);
            }
            Record::BrokerFailed { id, at_ms } => {
                start(w, BROKER_FAILED);
                w.signed(i64::from(*id));
                w.signed(*at_ms);
            }
            Record::Role { role, member, exists } => {
                start(w, ROLE);
                write_setting(w, role, member.as_deref());
                w.u8((*exists).into());
            }
            stored_as_setting!() => self.reserved_setting().encode(w.0),
        }
    }

    /// Reads the record that these bytes are, all of them.
    ///
    /// # Errors
    /// The bytes are no record, or one of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Record, DecodeError> {
        let stored = Record::decode_stored(bytes)?;
        Ok(reserved::from_setting(&stored)?.unwrap_or(stored))
    }

    /// Like [`Record::decode`], but a setting with a reserved name stays a setting.
    pub(super) fn decode_stored(bytes: &[u8]) -> Result<Record, DecodeError> {
        let r = &mut Reader(bytes);
        let (kind, version) = (r.u8()?, r.u8()?);
        if kind > KIND_MAX {
            let (found, known) = (kind.into(), KIND_MAX.into());
            return Err(DecodeError::Newer { what: "record kind", found, known });
        }
        if version > version_max(kind) {
            let (found, known) = (version.into(), version_max(kind).into());
            return Err(DecodeError::Newer { what: "record version", found, known });
        }
        let record = match kind {
            CLUSTER => Record::Cluster { id: r.id()? },
            FEATURE => Record::Feature { name: r.text()?, level: r.small()? },
            BROKER => Record::Broker(read_broker(r, version)?),
            TOPIC => Record::Topic { id: r.id()?, name: r.text()? },
            PARTITION => {
                let (topic, index) = (r.id()?, index(r)?);
                Record::Partition { topic, index, partition: read_partition(r, version)? }
            }
            TOPIC_DELETED => Record::TopicDeleted { id: r.id()? },
            TOPIC_SETTING => {
                Record::TopicSetting { topic: r.id()?, name: r.text()?, value: r.option(Reader::text)? }
            }
            BROKER_SETTING => Record::BrokerSetting {
                broker: r.option(Reader::small)?,
                name: r.text()?,
                value: r.option(Reader::text)?,
            },
            PRODUCER_IDS => Record::ProducerIds { next: r.signed()? },
            OUTCOME => {
                let (node, incarnation) = (r.small()?, r.id()?);
                let (sequence, low) = (r.unsigned()?, r.unsigned()?);
                let origin = Origin { node, incarnation, sequence, low };
                Record::Outcome { origin, reply: Bytes::copy_from_slice(r.bytes()?) }
            }
            BROKER_UNREGISTERED => Record::BrokerUnregistered { id: r.small()? },
            BROKER_EPOCHS => Record::BrokerEpochs { next: r.signed()? },
            directory::TABLE..=directory::PREFERENCE => DirectoryRecord::read(r, kind)?,
            GROUP_SETTING => {
                Record::GroupSetting { group: r.text()?, name: r.text()?, value: r.option(Reader::text)? }
            }
            transfer::IMPORT..=transfer::BACKUP_FINISHED | transfer::ACCESS_MARKS => {
                Record::Transfer(TransferRecord::read(r, kind)?)
            }
            archive::ENABLED..=archive::CLAIM => Record::Archive(ArchiveRecord::read(r, kind)?),
            durability::DEFAULTS_TO_QUORUM..=durability::EMPTIED | durability::LOG_END => {
                Record::Durability(DurabilityRecord::read(r, kind)?)
            }
            BROKER_FAILED => Record::BrokerFailed { id: r.small()?, at_ms: r.signed()? },
            ROLE => Record::Role { role: r.text()?, member: r.option(Reader::text)?, exists: r.u8()? != 0 },
            HEALTH => Record::Health(HealthChange::read(r)?),
            SHARD_KEY_CHANGED => {
                Record::ShardKeyChanged(PartitionKey { topic: r.id()?, partition: index(r)? }, r.small()?)
            }
            _ => return Err(DecodeError::Invalid("record kind")),
        };
        r.end()?;
        Ok(record)
    }

    /// The stored kind and fields, as `ringlog dump` prints them. Secrets are hidden.
    #[must_use]
    pub fn to_json(&self) -> Value {
        match self {
            Record::Cluster { id } => json!({ "kind": "cluster", "cluster_id": id }),
            Record::Feature { name, level } => json!({ "kind": "feature", "name": name, "level": level }),
            Record::Broker(broker) => broker_json(broker),
            Record::Topic { id, name } => json!({ "kind": "topic", "topic_id": id, "name": name }),
            Record::Partition { topic, index, partition } => partition_json(topic, *index, partition),
            Record::TopicDeleted { id } => json!({ "kind": "topic_deleted", "topic_id": id }),
            Record::TopicSetting { topic, name, value } => {
                json!({ "kind": "topic_setting", "topic_id": topic, "name": name, "value": value })
            }
            Record::BrokerSetting { broker, name, value } => {
                json!({ "kind": "broker_setting", "broker": broker, "name": name, "value": value })
            }
            Record::BrokerUnregistered { id } => json!({ "kind": "broker_unregistered", "node_id": id }),
            Record::BrokerFailed { id, at_ms } => {
                json!({ "kind": "broker_failed", "node_id": id, "at_ms": at_ms })
            }
            Record::Role { role, member, exists } => {
                json!({ "kind": "role", "role": role, "member": member, "exists": exists })
            }
            Record::BrokerEpochs { next } => json!({ "kind": "broker_epochs", "next": next }),
            Record::Outcome { origin, reply } => json!({ "kind": "outcome", "node_id": origin.node,
                "incarnation": origin.incarnation, "sequence": origin.sequence, "low": origin.low,
                "reply_bytes": reply.len() }),
            Record::ProducerIds { next } => json!({ "kind": "producer_ids", "next": next }),
            Record::Directory { node, record } => record.to_json(*node),
            Record::GroupSetting { group, name, value } => {
                json!({ "kind": "group_setting", "group": group, "name": name, "value": value })
            }
            Record::Transfer(record) => record.to_json(),
            Record::Archive(record) => record.to_json(),
            Record::Durability(record) => record.to_json(),
            Record::ShardKeyChanged(key, shard_key) => {
                json!({ "kind": "shard_key", "topic_id": key.topic, "partition": key.partition, "key": shard_key })
            }
            Record::Health(change) => {
                json!({ "kind": "health", "subject": change.subject, "degradation": change.degradation })
            }
            stored_as_setting!() => {
                let mut json = self.reserved_setting().to_json();
                if matches!(self, Record::Credential { credential: Some(_), .. } | Record::LoginSecret(_)) {
                    json["value"] = json!("[hidden]");
                }
                json
            }
        }
    }

    /// The length of the name and value under which it is stored; 0 if it is not stored as a setting.
    pub(crate) fn setting_bytes(&self) -> usize {
        match self {
            Record::TopicSetting { name, value, .. } | Record::BrokerSetting { name, value, .. } => {
                name.len() + value.as_ref().map_or(0, String::len)
            }
            _ => reserved::to_setting(self).map_or(0, |setting| setting.setting_bytes()),
        }
    }

    fn reserved_setting(&self) -> Record {
        reserved::to_setting(self).expect("the record matches `stored_as_setting`")
    }
}

fn write_setting(w: &mut Writer<'_>, name: &str, value: Option<&str>) {
    w.text(name);
    w.option(value, Writer::text);
}

fn write_origin(w: &mut Writer<'_>, origin: &Origin) {
    w.signed(i64::from(origin.node));
    w.id(origin.incarnation);
    w.unsigned(origin.sequence);
    w.unsigned(origin.low);
}

pub(super) fn index(r: &mut Reader<'_>) -> Result<i32, DecodeError> {
    let index = r.small()?;
    if index < 0 { Err(DecodeError::Invalid("partition index")) } else { Ok(index) }
}
