//! The options that name ACLs: which ACLs they stand for, and which existing ones they select.

use std::collections::BTreeSet;
use std::net::IpAddr;

use clap::Args;

use super::entry::Entry;
use crate::user::{has_principal_type, user_name};
use ringlog_client::failure::Failure;
use ringlog_machine::cluster::security::acl::{
    Acl, Acls, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType,
};
use ringlog_machine::cluster::security::authorizer::{covers, host_matches, is_valid_range};
use ringlog_registry::acl::RESOURCE_PREFIX;

#[derive(Args, Debug)]
pub(super) struct Selection {
    /// User, with or without the User: prefix, or '*' for all; repeatable
    #[arg(long = "user", value_name = "NAME", value_parser = principal)]
    users: Vec<String>,
    /// User:NAME, Group:NAME or Role:NAME; repeatable
    #[arg(long = "principal", alias = "allow-principal", value_name = "NAME", value_parser = principal)]
    principals: Vec<String>,
    /// Topic, or '*' for all; repeatable
    #[arg(long = "topic", value_name = "NAME")]
    topics: Vec<String>,
    /// Consumer group, or '*' for all; repeatable
    #[arg(long = "group", value_name = "NAME")]
    groups: Vec<String>,
    /// Transactional id, or '*' for all; repeatable
    #[arg(long = "transactional-id", value_name = "ID")]
    transactional_ids: Vec<String>,
    /// Subject of the schema registry, or '*' for all; repeatable. It is stored as the topic :subject:NAME
    #[arg(long = "subject", value_name = "NAME", value_parser = subject)]
    subjects: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    cluster: bool,
    /// All names of topics, groups, transactional ids and subjects are prefixes
    #[arg(long)]
    prefixed: bool,
    /// all, read, write, create, delete, alter, describe, describe-configs, alter-configs, cluster-action or
    /// idempotent-write
    #[arg(long = "operation", value_name = "OPERATION,...", value_delimiter = ',', value_parser = operation)]
    operations: Vec<Operation>,
    /// A producer's operations: write, describe and create on topics, write and describe on transactional ids,
    /// read and write on subjects
    #[arg(long, requires = "topics", conflicts_with_all = ["operations", "cluster", "deny"])]
    producer: bool,
    /// A consumer's operations: read and describe on topics, read on groups and subjects
    #[arg(long, requires = "topics", conflicts_with_all = ["operations", "cluster", "deny"])]
    consumer: bool,
    /// The ACLs deny, which overrides those that allow
    #[arg(long)]
    deny: bool,
    /// IP address or CIDR range of the client; repeatable [default: any]
    #[arg(long = "host", value_name = "IP", value_parser = host)]
    hosts: Vec<String>,
}

/// A name with a type stays as it is, and is validated only when an ACL is added. So any stored ACL can be listed and removed.
pub fn principal(text: &str) -> Result<String, String> {
    if has_principal_type(text) { Ok(text.to_owned()) } else { Ok(format!("User:{}", user_name(text)?)) }
}

/// The operations that brokers check on a type of resource.
fn operations_of(resource_type: ResourceType) -> &'static [Operation] {
    use Operation::*;
    match resource_type {
        ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => {
            &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
        }
        _ => &[Write, Describe],
    }
}

fn operation(text: &str) -> Result<Operation, String> {
    Operation::from_name(text.trim())
        .ok_or_else(|| format!("`{text}` is not an operation; --help lists them"))
}

/// The resource name. That of `*` is the prefix of all subjects.
fn subject(text: &str) -> Result<String, String> {
    match text {
        "" => Err("name a subject, or '*' for all".to_owned()),
        "*" => Ok(RESOURCE_PREFIX.to_owned()),
        _ => Ok(format!("{RESOURCE_PREFIX}{text}")),
    }
}

/// Brokers compare addresses, so a host name would never match.
pub fn host(text: &str) -> Result<String, String> {
    match text == "*" || is_valid_range(text) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "`{text}` is not an IP address or a range like 10.0.0.0/8; host names are not supported"
        )),
    }
}

impl Selection {
    /// Every combination of the users, resources, operations and hosts.
    pub(super) fn entries(&self) -> Result<BTreeSet<Entry>, Failure> {
        let resources = self.resources();
        if self.principals().next().is_none() {
            return Err(Failure::usage("add --user or --principal"));
        } else if resources.is_empty() {
            return Err(Failure::usage("add --topic, --group, --transactional-id, --subject or --cluster"));
        } else if self.operations.is_empty() && !self.producer && !self.consumer {
            return Err(Failure::usage("add --operation, --producer or --consumer"));
        }
        let hosts = if self.hosts.is_empty() { vec!["*".to_owned()] } else { self.hosts.clone() };
        let mut entries = BTreeSet::new();
        for (resource_type, name) in resources {
            let operations = self.operations_on(resource_type, name);
            if operations.is_empty() {
                return Err(Failure::usage(
                    "--group needs --consumer, and --transactional-id needs --producer",
                ));
            }
            if name.ends_with('*') && (self.prefixed || name != "*") {
                return Err(Failure::usage(format!(
                    "`{name}` would match only that exact text; for a prefix, leave out the * and add --prefixed"
                )));
            }
            for (user, host) in self.principals().flat_map(|user| hosts.iter().map(move |host| (user, host)))
            {
                entries.extend(operations.iter().map(|operation| Entry {
                    principal: user.clone(),
                    resource_type,
                    name: name.to_owned(),
                    pattern_type: self.pattern_of(resource_type, name),
                    operation: *operation,
                    permission: if self.deny { Permission::Deny } else { Permission::Allow },
                    host: host.clone(),
                }));
            }
        }
        Ok(entries)
    }

    /// Whether it names a user or a resource.
    pub(super) fn is_narrow(&self) -> bool {
        self.principals().next().is_some() || !self.resources().is_empty()
    }

    pub(super) fn principals(&self) -> impl Iterator<Item = &String> {
        self.users.iter().chain(&self.principals)
    }

    /// The client's address for `--effective`. A range or several addresses have no single result.
    pub(super) fn address(&self) -> Result<Option<IpAddr>, Failure> {
        let address = self.hosts.first().map(|host| host.parse()).transpose().ok();
        address
            .filter(|_| self.hosts.len() <= 1)
            .ok_or_else(|| Failure::usage("with --effective, --host must be one IP address"))
    }

    /// The actions that the options name. `entries` supply the resources and operations that they leave out.
    pub(super) fn actions<'a>(
        &'a self,
        entries: &'a [Entry],
    ) -> BTreeSet<(ResourceType, &'a str, Operation)> {
        let mut resources = BTreeSet::from_iter(self.resources());
        if resources.is_empty() {
            resources.extend(entries.iter().map(|it| (it.resource_type, it.name.as_str())));
        }
        let (acls, mut actions) = (Acls::from_iter(entries.iter().map(Entry::acl)), BTreeSet::new());
        for (resource_type, name) in resources {
            let mut operations = self.operations_on(resource_type, name);
            if operations.is_empty() {
                operations.extend(acls.matching(resource_type, name).map(|acl| acl.operation));
            }
            // A denial of one operation overrides a grant of all, so `all` has no single result.
            if operations.contains(&Operation::All) {
                operations.retain(|it| *it != Operation::All);
                operations.extend(operations_of(resource_type));
            }
            actions.extend(operations.into_iter().map(|operation| (resource_type, name, operation)));
        }
        actions
    }

    /// Whether `entry` has exactly the values of every option that is given.
    pub(super) fn selects(&self, entry: &Entry) -> bool {
        let has_resource = |(resource_type, name): &(ResourceType, &str)| {
            (*resource_type, self.pattern_of(*resource_type, name), *name)
                == (entry.resource_type, entry.pattern_type, entry.name.as_str())
        };
        let resources = self.resources();
        (self.principals().next().is_none() || self.principals().any(|it| *it == entry.principal))
            && (resources.iter().any(has_resource)
                || (resources.is_empty() && (!self.prefixed || entry.pattern_type == PatternType::Prefixed)))
            && (!self.names_operations()
                || self.operations_on(entry.resource_type, &entry.name).contains(&entry.operation))
            && (!self.deny || entry.permission == Permission::Deny)
            && (self.hosts.is_empty() || self.hosts.contains(&entry.host))
    }

    /// Whether the authorizer applies `acl` to an action that the options name, for a client with the ACL's principal.
    pub(super) fn is_affected_by(&self, acl: &Acl, address: Option<IpAddr>) -> bool {
        let has_operation = |name: &str| {
            let mut operations = self.operations_on(acl.resource_type, name).into_iter();
            !self.names_operations() || operations.any(|it| it == Operation::All || covers(acl, it))
        };
        let has_action = |(resource_type, name): &(ResourceType, &str)| {
            *resource_type == acl.resource_type && acl.covers(name) && has_operation(name)
        };
        let resources = self.resources();
        (resources.iter().any(has_action) || (resources.is_empty() && has_operation(&acl.name)))
            && (!self.deny || acl.permission == Permission::Deny)
            && address.is_none_or(|address| host_matches(&acl.host, address.to_canonical()))
    }

    fn names_operations(&self) -> bool {
        self.producer || self.consumer || !self.operations.is_empty()
    }

    fn resources(&self) -> Vec<(ResourceType, &str)> {
        let named = [
            (ResourceType::Topic, &self.topics),
            (ResourceType::Topic, &self.subjects),
            (ResourceType::Group, &self.groups),
            (ResourceType::TransactionalId, &self.transactional_ids),
        ];
        let named =
            named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        named.chain(self.cluster.then_some((ResourceType::Cluster, CLUSTER_NAME))).collect()
    }

    fn pattern_of(&self, resource_type: ResourceType, name: &str) -> PatternType {
        let is_every_subject = resource_type == ResourceType::Topic && name == RESOURCE_PREFIX;
        if is_every_subject || (self.prefixed && resource_type != ResourceType::Cluster) {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        }
    }

    /// The roles grant what the options of the same names in kafka-acls grant.
    fn operations_on(&self, resource_type: ResourceType, name: &str) -> Vec<Operation> {
        use Operation::{Create, Describe, Read, Write};
        let is_subject = name.starts_with(RESOURCE_PREFIX);
        let roles: [(bool, ResourceType, &[Operation]); 4] = [
            (
                self.producer,
                ResourceType::Topic,
                if is_subject { &[Read, Write] } else { &[Write, Describe, Create] },
            ),
            (self.producer, ResourceType::TransactionalId, &[Write, Describe]),
            (self.consumer, ResourceType::Topic, if is_subject { &[Read] } else { &[Read, Describe] }),
            (self.consumer, ResourceType::Group, &[Read]),
        ];
        let granted = roles.into_iter().filter(|(is_given, kind, _)| *is_given && *kind == resource_type);
        granted.flat_map(|(_, _, operations)| operations).chain(&self.operations).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        selection: Selection,
    }

    fn selection(options: &str) -> Selection {
        Line::try_parse_from(["acl"].into_iter().chain(options.split_whitespace())).unwrap().selection
    }

    #[test]
    fn a_role_expands_by_resource_type() {
        let entries = selection("--user User:a --consumer --topic t --group g --prefixed").entries().unwrap();
        let rows: Vec<String> = entries.iter().map(|entry| entry.cells().join(" ")).collect();
        let expected = ["read topic t", "describe topic t", "read group g"];
        assert_eq!(rows, expected.map(|middle| format!("User:a allow {middle} prefixed *")));
    }

    #[test]
    fn incomplete_or_misleading_options_are_refused() {
        for (options, expected) in [
            ("--topic t --producer", "--user"),
            ("--user a --operation read", "--topic"),
            ("--user a --topic t", "--operation"),
            ("--user a --topic t --group g --producer", "needs --consumer"),
            ("--user a --topic t* --producer", "--prefixed"),
        ] {
            let error = selection(options).entries().unwrap_err().to_string();
            assert!(error.contains(expected), "{options}: {error}");
        }
    }

    #[test]
    fn only_an_effective_filter_follows_wildcards_and_prefixes() {
        for stored in ["--user a --topic *", "--user a --topic ord --prefixed"] {
            let entry =
                selection(&format!("{stored} --operation read")).entries().unwrap().pop_first().unwrap();
            let filter = selection("--user a --topic orders");
            assert!(filter.is_affected_by(&entry.acl(), None) && !filter.selects(&entry), "{stored}");
            assert!(selection(stored).selects(&entry) && selection("").selects(&entry), "{stored}");
            for other in ["--group orders", "--deny", "--operation write"] {
                assert!(!selection(other).is_affected_by(&entry.acl(), None), "{stored}: {other}");
            }
        }
    }

    #[test]
    fn a_host_is_an_address_or_a_range() {
        assert_eq!(
            ["10.0.0.0/8", "::1", "10.0.0.0/33", "db"].map(|text| host(text).is_ok()),
            [true, true, false, false]
        );
    }
}
