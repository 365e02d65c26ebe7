//! Access control lists as the metadata stores them, with Kafka's wire codes and names.

use super::role::Roles;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// The literal resource name, the host and the user name that match all others.
pub const WILDCARD: &str = "*";
/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// `ringlog.acl.mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AclMode {
    /// Every request is allowed, and the ACL APIs are disabled.
    #[default]
    Off,
    /// Every request is allowed, and what the ACLs would deny is audited.
    Log,
    /// The ACLs decide.
    Enforce,
}

impl AclMode {
    /// The name of the setting.
    pub const SETTING: &str = "ringlog.acl.mode";
    /// Every mode.
    pub const ALL: [AclMode; 3] = [AclMode::Off, AclMode::Log, AclMode::Enforce];

    /// The value of the setting.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["off", "log", "enforce"][self as usize]
    }

    /// The mode with this name, in any case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<AclMode> {
        AclMode::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name))
    }
}

/// Defines enums with Kafka's wire codes and names. They are serialized as their codes.
macro_rules! coded {
    ($($(#[$doc:meta])* $type:ident { $($variant:ident = $code:literal $name:literal,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(into = "i8", try_from = "i8")]
        pub enum $type {
            $(#[doc = concat!("Kafka's `", $name, "`.")] $variant = $code,)*
        }

        impl $type {
            /// Every value, by ascending code.
            pub const ALL: [$type; [$($code),*].len()] = [$($type::$variant),*];

            /// The wire code.
            #[must_use]
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// The value with this wire code. Kafka's `UNKNOWN`, `ANY` and `MATCH` are not values.
            #[must_use]
            pub fn from_code(code: i8) -> Option<$type> {
                $type::ALL.into_iter().find(|value| value.code() == code)
            }

            /// Kafka's name, in upper case.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $name,)*
                }
            }

            /// The value with this name, ignoring case, `_` and `-`.
            #[must_use]
            pub fn from_name(name: &str) -> Option<$type> {
                let fold = |name: &str| name.replace(['_', '-'], "").to_ascii_uppercase();
                $type::ALL.into_iter().find(|value| fold(value.name()) == fold(name))
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }

        impl From<$type> for i8 {
            fn from(value: $type) -> i8 {
                value.code()
            }
        }

        impl TryFrom<i8> for $type {
            type Error = &'static str;

            fn try_from(code: i8) -> Result<$type, &'static str> {
                $type::from_code(code).ok_or(concat!("unknown ", stringify!($type)))
            }
        }
    )*};
}

coded! {
    /// What a principal does to a resource.
    Operation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
    /// The kind of a resource.
    ResourceType {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
    /// How an ACL's name is compared with a resource's.
    PatternType {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
    /// Whether an ACL grants or forbids.
    Permission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

/// The wire code with which a filter matches every value of an enum.
pub const ANY_CODE: i8 = 1;
/// The wire code of [`PatternFilter::Match`].
pub const MATCH_CODE: i8 = 2;

/// One access control entry with its resource pattern: Kafka's `AclBinding`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// The kind of the resources.
    pub resource_type: ResourceType,
    /// How `name` is compared.
    pub pattern_type: PatternType,
    /// A resource name, a prefix, or the literal [`WILDCARD`].
    pub name: String,
    /// `TYPE:NAME`, such as `User:alice`, `User:*`, `Group:eng` or `Role:ops`.
    pub principal: String,
    /// A client address, a CIDR range or [`WILDCARD`].
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
}

impl Acl {
    /// Whether the pattern covers the resource of its type with this name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    /// Whether some resource is covered by both.
    #[must_use]
    pub fn overlaps(&self, other: &Acl) -> bool {
        self.resource_type == other.resource_type && (self.covers(&other.name) || other.covers(&self.name))
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl { resource_type, pattern_type, name, principal, host, operation, permission } = self;
        write!(
            f,
            "{permission} {principal} {operation} on {pattern_type} {resource_type} `{name}` from host {host}"
        )
    }
}

/// Which patterns a filter selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PatternFilter {
    /// Those of any type with exactly the filter's name.
    #[default]
    Any,
    /// Those that cover a resource with the filter's name.
    Match,
    /// Those of this type with exactly the filter's name.
    Exact(PatternType),
}

/// Selects ACLs to describe or delete. `None` matches every value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Whether it selects this ACL. A wildcard principal or host, and `ALL`, match only themselves.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        let is_name = |name: &String| match self.pattern {
            PatternFilter::Match => acl.covers(name),
            PatternFilter::Any | PatternFilter::Exact(_) => acl.name == *name,
        };
        self.resource_type.is_none_or(|it| it == acl.resource_type)
            && !matches!(self.pattern, PatternFilter::Exact(it) if it != acl.pattern_type)
            && self.name.as_ref().is_none_or(is_name)
            && self.principal.as_ref().is_none_or(|it| *it == acl.principal)
            && self.host.as_ref().is_none_or(|it| *it == acl.host)
            && self.operation.is_none_or(|it| it == acl.operation)
            && self.permission.is_none_or(|it| it == acl.permission)
    }
}

/// ACLs by the name in their pattern. Copies of an image share the sets that have not changed.
type ByName = BTreeMap<Arc<str>, Arc<BTreeSet<Acl>>>;

/// The ACLs of one resource type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Patterns {
    literal: ByName,
    /// By the length of the prefix, so that a lookup tries only the lengths that exist.
    prefixed: BTreeMap<usize, ByName>,
}

impl Patterns {
    fn covering<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<BTreeSet<Acl>>> {
        let wildcard = self.literal.get(WILDCARD).filter(|_| name != WILDCARD);
        let lengths = self.prefixed.range(..=name.len());
        let prefixed = lengths.filter_map(move |(len, by_name)| by_name.get(name.get(..*len)?));
        self.literal.get(name).into_iter().chain(wildcard).chain(prefixed)
    }

    fn iter(&self) -> impl Iterator<Item = &Acl> {
        let sets = self.literal.values().chain(self.prefixed.values().flat_map(BTreeMap::values));
        sets.flat_map(|set| set.iter())
    }

    fn by_name(&mut self, acl: &Acl) -> &mut ByName {
        match acl.pattern_type {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => self.prefixed.entry(acl.name.len()).or_default(),
        }
    }
}

/// A set of ACLs, indexed by resource, and the roles that they can name. Both are one value, so that a cache of decisions
/// has only one pointer to compare.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    by_type: [Patterns; ResourceType::ALL.len()],
    len: usize,
    roles: Arc<Roles>,
}

fn slot(resource_type: ResourceType) -> usize {
    resource_type as usize - ResourceType::ALL[0] as usize
}

impl Acls {
    /// The number of ACLs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The ACLs whose pattern covers this resource: literal, wildcard and prefixed ones.
    pub fn matching<'a>(&'a self, resource_type: ResourceType, name: &str) -> impl Iterator<Item = &'a Acl> {
        self.by_type[slot(resource_type)].covering(name).flat_map(|set| set.iter())
    }

    /// All ACLs of a resource type.
    pub fn of_type(&self, resource_type: ResourceType) -> impl Iterator<Item = &Acl> {
        self.by_type[slot(resource_type)].iter()
    }

    /// All ACLs. Those with the same pattern are adjacent.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_type.iter().flat_map(Patterns::iter)
    }

    /// The ACLs that a filter has to be compared with. It visits all of them unless the filter has a name.
    pub fn candidates<'a>(&'a self, filter: &'a AclFilter) -> Box<dyn Iterator<Item = &'a Acl> + 'a> {
        let types = ResourceType::ALL.into_iter();
        let types = types.filter(move |it| filter.resource_type.is_none_or(|wanted| wanted == *it));
        match &filter.name {
            Some(name) => Box::new(types.flat_map(move |it| self.matching(it, name))),
            None => Box::new(types.flat_map(move |it| self.of_type(it))),
        }
    }

    /// Whether this ACL is in the set.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        self.by_type[slot(acl.resource_type)].covering(&acl.name).any(|set| set.contains(acl))
    }

    pub fn roles(&self) -> &Roles {
        &self.roles
    }

    pub fn roles_mut(&mut self) -> &mut Roles {
        Arc::make_mut(&mut self.roles)
    }

    /// Adds an ACL, unless it is in the set.
    pub fn insert(&mut self, acl: Acl) {
        let by_name = self.by_type[slot(acl.resource_type)].by_name(&acl);
        let set = by_name.entry(acl.name.as_str().into()).or_default();
        self.len += usize::from(Arc::make_mut(set).insert(acl));
    }

    /// Removes an ACL, if it is in the set.
    pub fn remove(&mut self, acl: &Acl) {
        let patterns = &mut self.by_type[slot(acl.resource_type)];
        let by_name = patterns.by_name(acl);
        if let Some(set) = by_name.get_mut(acl.name.as_str()) {
            self.len -= usize::from(Arc::make_mut(set).remove(acl));
            if set.is_empty() {
                by_name.remove(acl.name.as_str());
            }
        }
        patterns.prefixed.retain(|_, by_name| !by_name.is_empty());
    }
}

impl FromIterator<Acl> for Acls {
    fn from_iter<I: IntoIterator<Item = Acl>>(all: I) -> Acls {
        let mut acls = Acls::default();
        all.into_iter().for_each(|acl| acls.insert(acl));
        acls
    }
}

impl Acl {
    /// For tests: allows `User:alice` to read the topics of a pattern.
    pub fn example(pattern_type: PatternType, name: &str) -> Acl {
        Acl {
            resource_type: ResourceType::Topic,
            pattern_type,
            name: name.to_owned(),
            principal: "User:alice".to_owned(),
            host: WILDCARD.to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_acl() -> impl Strategy<Value = Acl> {
        (0..2usize, 0..2usize, "[aé*]{1,3}").prop_map(|(resource, pattern, name)| Acl {
            resource_type: ResourceType::ALL[resource],
            ..Acl::example(PatternType::ALL[pattern], &name)
        })
    }

    proptest! {
        #[test]
        fn the_index_finds_what_a_scan_finds(
            steps in prop::collection::vec((any_acl(), any::<bool>()), 0..60),
            name in "[aé*]{0,4}",
        ) {
            let (mut acls, mut model) = (Acls::default(), BTreeSet::new());
            for (acl, is_insert) in steps {
                prop_assert_eq!(acls.contains(&acl), model.contains(&acl));
                if is_insert {
                    model.insert(acl.clone());
                    acls.insert(acl);
                } else {
                    model.remove(&acl);
                    acls.remove(&acl);
                }
            }
            prop_assert_eq!(acls.len(), model.len());
            prop_assert_eq!(&acls, &model.iter().cloned().collect::<Acls>());
            let mut found: Vec<&Acl> = acls.matching(ResourceType::Topic, &name).collect();
            found.sort();
            let covers = |acl: &&Acl| acl.resource_type == ResourceType::Topic && acl.covers(&name);
            prop_assert_eq!(found, model.iter().filter(covers).collect::<Vec<_>>());
        }
    }

    #[test]
    fn filters_select_patterns_as_in_kafka() {
        use PatternType::{Literal, Prefixed};
        let patterns = [(Literal, "ab"), (Literal, "*"), (Prefixed, "a"), (Prefixed, "ab"), (Literal, "a")];
        let acls: Acls = patterns.iter().map(|(kind, name)| Acl::example(*kind, name)).collect();
        let select = |pattern, name: Option<&str>| {
            let filter = AclFilter { pattern, name: name.map(str::to_owned), ..AclFilter::default() };
            acls.candidates(&filter).filter(|acl| filter.matches(acl)).count()
        };
        assert_eq!(select(PatternFilter::Any, None), 5);
        assert_eq!(select(PatternFilter::Any, Some("ab")), 2);
        assert_eq!(select(PatternFilter::Match, Some("ab")), 4);
        assert_eq!(select(PatternFilter::Exact(Literal), Some("ab")), 1);
        assert_eq!(select(PatternFilter::Exact(Prefixed), None), 2);
    }

    #[test]
    fn names_are_accepted_in_the_spellings_of_kafkas_tools() {
        for name in ["DescribeConfigs", "DESCRIBE_CONFIGS", "describe-configs"] {
            assert_eq!(Operation::from_name(name), Some(Operation::DescribeConfigs));
        }
        assert_eq!(Operation::from_code(ANY_CODE), None);
    }
}
