//! The resources that files declare and a cluster has, and the scopes that select some of them.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;

use super::yaml::{Place, Remark};
use crate::{acl, quota};
use ringlog_machine::cluster::security::acl::ResourceType;
use ringlog_machine::cluster::security::quota::{CLIENT_ID, USER};
use ringlog_registry::acl::RESOURCE_PREFIX;

/// The start of the principal of a role.
pub(super) const ROLE: &str = "Role:";

/// Settings or quotas by name.
pub(super) type Values = BTreeMap<String, String>;
/// The members of each role.
pub(super) type Roles = BTreeMap<String, BTreeSet<String>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Kind {
    Settings,
    Topics,
    TopicSettings,
    Roles,
    Acls,
    Quotas,
}

impl Kind {
    /// The kinds that are keys of a document, in the order of an export.
    pub const SECTIONS: [Kind; 5] = [Kind::Settings, Kind::Topics, Kind::Roles, Kind::Acls, Kind::Quotas];

    pub fn name(self) -> &'static str {
        ["settings", "topics", "topic-settings", "roles", "acls", "quotas"][self as usize]
    }

    pub fn section(self) -> Kind {
        if self == Kind::TopicSettings { Kind::Topics } else { self }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topic {
    /// `None` accepts the cluster's default, or what the topic has.
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    /// Without the inherited ones.
    pub settings: Values,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub settings: Values,
    pub topics: BTreeMap<String, Topic>,
    pub roles: Roles,
    pub acls: BTreeSet<acl::Entry>,
    pub quotas: BTreeMap<quota::Entity, Values>,
}

/// What a cluster has, of the kinds that were requested.
#[derive(Clone, Debug, Default)]
pub(super) struct Actual {
    pub state: State,
    /// The topics that are neither exported nor pruned.
    pub internal: BTreeSet<String>,
    /// The cluster settings whose values the brokers withhold.
    pub secrets: BTreeSet<String>,
    /// The ACL APIs are disabled, so the stored ACLs are unknown.
    pub are_acls_off: bool,
    /// It is read with the ACLs, and is 0 for Kafka.
    pub metadata_level: i16,
}

/// Identifies a declaration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Setting(String),
    Topic(String),
    TopicSetting(String, String),
    Role(String),
    Acl(acl::Entry),
    Quota(quota::Entity),
}

/// What the files declare.
#[derive(Debug, Default)]
pub(super) struct Declared {
    pub state: State,
    /// The ACLs and quotas that are marked as meant exactly so.
    pub verbatim: BTreeSet<Key>,
    /// The topics that must not exist.
    pub deleted_topics: BTreeSet<String>,
    /// The sections that occur, even if empty.
    pub sections: BTreeSet<Kind>,
    /// The principals of the `KafkaUser` resources. They have exactly their declared ACLs.
    pub users: BTreeSet<String>,
    pub places: BTreeMap<Key, Place>,
}

impl Declared {
    pub fn remark(&self, key: &Key, text: impl Into<String>) -> Remark {
        Remark { place: self.places.get(key).cloned(), text: text.into() }
    }
}

/// Kinds of resources, and the names among them.
#[derive(Clone, Debug, Default)]
pub(super) struct Scope {
    pub kinds: Vec<Kind>,
    /// Empty for all names.
    pub prefixes: Vec<String>,
}

impl Scope {
    pub fn has(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }

    pub fn covers(&self, kind: Kind, name: &str) -> bool {
        let has_prefix = self.prefixes.iter().any(|prefix| name.starts_with(prefix));
        self.has(kind) && (self.prefixes.is_empty() || has_prefix)
    }

    /// An ACL goes by the name of its resource. The cluster has no name, so no prefix selects it.
    pub fn covers_acl(&self, acl: &acl::Entry) -> bool {
        let name = match acl.resource_type {
            ResourceType::Cluster => "",
            ResourceType::Topic => acl.name.strip_prefix(RESOURCE_PREFIX).unwrap_or(&acl.name),
            _ => &acl.name,
        };
        self.covers(Kind::Acls, name)
    }

    /// A quota goes by its user, or without one by its client id.
    pub fn covers_quota(&self, entity: &quota::Entity) -> bool {
        let name = entity.get(USER).or(entity.get(CLIENT_ID)).and_then(Option::as_deref);
        self.covers(Kind::Quotas, name.unwrap_or_default())
    }
}
