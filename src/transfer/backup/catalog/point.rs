//! What a restore point stores. These types are the format: a field may be added with a default, but never changed.

use crate::backup::outcomes::Outcomes;
use base64::prelude::{BASE64_STANDARD, Engine};
use ringlog_machine::cluster::security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use ringlog_machine::cluster::security::credential::{Credential, ScramHash};
use ringlog_machine::cluster::security::quota::{Entity, QuotaKey};
use ringlog_machine::cluster::security::request::{CredentialChange, QuotaChange};
use ringlog_machine::cluster::security::role::Members;
use ringlog_machine::tiered::objects::ManifestRef;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Values by the names of their settings.
pub type Settings = BTreeMap<String, String>;

/// A restore point, or the progress towards one. Names in it are untrusted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// The selected topics and `__consumer_offsets`.
    pub topics: Vec<Topic>,
    /// Group settings, by group id.
    pub group_settings: BTreeMap<String, Settings>,
    /// All ACLs.
    pub acls: Vec<StoredAcl>,
    /// All roles.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub roles: Members,
    /// All client quotas.
    pub quotas: Vec<StoredQuota>,
    /// All SCRAM credentials.
    pub credentials: Vec<StoredCredential>,
}

/// A topic in a [`Point`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Its id in the source cluster.
    pub id: Uuid,
    /// Its replication factor in the source cluster.
    pub replication_factor: i16,
    /// The settings of the topic itself.
    pub settings: Settings,
    /// What it inherited from the source cluster. Its own settings override these.
    pub inherited_settings: Settings,
    /// By index. They are stored apart, because they change with every point.
    #[serde(skip)]
    pub partitions: Vec<Partition>,
}

/// A partition in a [`Point`].
///
/// The manifest's objects cover `start..end` without gaps. The first may begin below `start`; the last ends at `end`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The log start offset. It can lie inside a batch.
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// `None` if the range is empty.
    pub manifest: Option<ManifestRef>,
    /// The record bytes of the range. It is an estimate once the start has moved.
    pub bytes: u64,
    /// The source's leader epoch. No batch has a higher one.
    pub leader_epoch: i32,
    /// The leader epoch of the last batch.
    pub last_epoch: i32,
    /// The checksum of the last batch. Release 0.3.0 did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_crc: Option<u32>,
    /// Of the transactions whose markers the source has lost.
    #[serde(default, skip_serializing_if = "Outcomes::is_empty")]
    pub outcomes: Outcomes,
    /// Tombstones may be missing only below this offset.
    pub purge_offset: i64,
    /// Records may be missing because records below this offset replaced them. It exceeds `end` in an unfinished copy.
    pub compacted_end: i64,
    /// The partition was unavailable, so this is an older copy, or empty. Only a point that is not atomic has such partitions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stale: bool,
}

/// An ACL, with Kafka's names for its enums.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredAcl {
    resource_type: String,
    pattern_type: String,
    name: String,
    principal: String,
    host: String,
    operation: String,
    permission: String,
}

/// The quotas of one entity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredQuota {
    /// Names by entity type. `None` is the type's default entity.
    entity: BTreeMap<String, Option<String>>,
    values: BTreeMap<String, f64>,
}

/// A SCRAM credential, with its bytes in base64.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCredential {
    user: String,
    mechanism: String,
    iterations: u32,
    salt: String,
    stored_key: String,
    server_key: String,
}

impl Point {
    /// Every partition, with its topic and index.
    pub fn partitions(&self) -> impl Iterator<Item = (&Topic, i32, &Partition)> {
        self.topics.iter().flat_map(|topic| {
            (0..).zip(&topic.partitions).map(move |(index, partition)| (topic, index, partition))
        })
    }
}

impl Topic {
    /// The effective value of a setting.
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).or_else(|| self.inherited_settings.get(name)).map(String::as_str)
    }
}

impl StoredAcl {
    /// The stored form.
    #[must_use]
    pub fn new(acl: &Acl) -> StoredAcl {
        StoredAcl {
            resource_type: acl.resource_type.name().to_owned(),
            pattern_type: acl.pattern_type.name().to_owned(),
            name: acl.name.clone(),
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation.name().to_owned(),
            permission: acl.permission.name().to_owned(),
        }
    }

    /// `None` if this release does not know one of the names.
    #[must_use]
    pub fn to_acl(&self) -> Option<Acl> {
        Some(Acl {
            resource_type: ResourceType::from_name(&self.resource_type)?,
            pattern_type: PatternType::from_name(&self.pattern_type)?,
            name: self.name.clone(),
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: Operation::from_name(&self.operation)?,
            permission: Permission::from_name(&self.permission)?,
        })
    }
}

impl StoredQuota {
    /// The stored form.
    pub fn new(entity: &Entity, values: impl IntoIterator<Item = (QuotaKey, f64)>) -> StoredQuota {
        StoredQuota {
            entity: entity.parts().map(|(kind, name)| (kind.to_owned(), name.map(str::to_owned))).collect(),
            values: values.into_iter().map(|(key, value)| (key.name().to_owned(), value)).collect(),
        }
    }

    /// The change that sets these quotas. `None` if this release does not know one of the names.
    #[must_use]
    pub fn to_change(&self) -> Option<QuotaChange> {
        let entity =
            Entity::from_parts(self.entity.iter().map(|(kind, name)| (kind.as_str(), name.as_deref())))?;
        let values = self.values.iter().map(|(key, value)| Some((QuotaKey::from_name(key)?, Some(*value))));
        Some(QuotaChange { entity, values: values.collect::<Option<_>>()? })
    }
}

impl StoredCredential {
    /// The stored form.
    #[must_use]
    pub fn new(user: &str, hash: ScramHash, credential: &Credential) -> StoredCredential {
        StoredCredential {
            user: user.to_owned(),
            mechanism: hash.name().to_owned(),
            iterations: credential.iterations,
            salt: BASE64_STANDARD.encode(&credential.salt),
            stored_key: BASE64_STANDARD.encode(&credential.stored_key),
            server_key: BASE64_STANDARD.encode(&credential.server_key),
        }
    }

    /// The change that sets this credential. `None` if it is malformed, or if this release does not know the mechanism.
    #[must_use]
    pub fn to_change(&self) -> Option<CredentialChange> {
        let credential = Credential {
            salt: BASE64_STANDARD.decode(&self.salt).ok()?,
            iterations: self.iterations,
            stored_key: BASE64_STANDARD.decode(&self.stored_key).ok()?,
            server_key: BASE64_STANDARD.decode(&self.server_key).ok()?,
        };
        let hash = ScramHash::from_name(&self.mechanism)?;
        Some(CredentialChange { user: self.user.clone(), hash, credential: Some(credential) })
    }
}

impl std::fmt::Debug for StoredCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {:?}", self.mechanism, self.user)
    }
}
