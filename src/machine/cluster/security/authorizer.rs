//! Whether the ACLs allow an action. The semantics are those of Kafka's `StandardAuthorizer`.
//!
//! An ACL applies to a client if it names the user, `User:*`, one of the client's groups, or a role that contains the user or
//! one of those groups. If its groups are unknown, every group counts for a denial, and none for a grant. The first line that
//! applies decides:
//!
//! | case | result |
//! |---|---|
//! | the principal is a super user | allowed |
//! | an ACL of the resource denies the operation to the principal and host | denied |
//! | an ACL of the resource allows them the operation, or one that implies it | allowed |
//! | the resource has no ACL, for any principal or operation | `allow.everyone.if.no.acl.found` |
//! | otherwise | denied |

use super::acl::{Acl, Acls, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD};
use super::{Groups, Principal, Subject};
use crate::cluster::config::security::AclConfig;
use core::net::IpAddr;
use std::fmt;

/// An operation on a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action<'a> {
    pub operation: Operation,
    pub resource_type: ResourceType,
    pub name: &'a str,
}

impl Action<'_> {
    pub fn on_cluster(operation: Operation) -> Action<'static> {
        Action { operation, resource_type: ResourceType::Cluster, name: CLUSTER_NAME }
    }
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} on {:?}:{}", self.operation, self.resource_type, self.name)
    }
}

/// An ACL that applies to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Match<'a> {
    pub acl: &'a Acl,
    /// If the ACL names a role: the member through which the client has it.
    pub member: Option<Subject<'a>>,
}

impl Match<'_> {
    /// Whether the ACL applies because of a group, which it names itself or through a role.
    pub fn is_by_group(&self) -> bool {
        matches!(self.member.or(Subject::of(&self.acl.principal)), Some(Subject::Group(_)))
    }
}

/// Whether an action is allowed, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    pub is_allowed: bool,
    /// `None` for a super user, and if no ACL applies.
    pub by: Option<Match<'a>>,
}

/// The ACLs as they apply to one client.
#[derive(Clone, Copy)]
pub struct Authorizer<'a> {
    acls: &'a Acls,
    allows_without_acl: bool,
    is_super_user: bool,
    user: &'a str,
    groups: &'a Groups,
    host: IpAddr,
}

impl<'a> Authorizer<'a> {
    pub fn new(acls: &'a Acls, config: &AclConfig, principal: &'a Principal, host: IpAddr) -> Self {
        let user: &str = &principal.name;
        Authorizer {
            acls,
            allows_without_acl: config.allows_without_acl,
            is_super_user: config.super_users.iter().any(|name| name == user),
            user,
            groups: const { &Groups::NONE },
            // A listener on `[::]` sees IPv4 clients as `::ffff:a.b.c.d`.
            host: host.to_canonical(),
        }
    }

    #[must_use]
    pub fn with_groups(self, groups: &'a Groups) -> Self {
        Authorizer { groups, ..self }
    }

    pub fn allows(&self, action: Action<'_>) -> bool {
        self.decide(action).is_allowed
    }

    pub fn decide(&self, action: Action<'_>) -> Decision<'a> {
        if self.is_super_user {
            return Decision { is_allowed: true, by: None };
        }
        let (mut has_acls, mut allowed_by) = (false, None);
        for acl in self.acls.matching(action.resource_type, action.name) {
            has_acls = true;
            let denies = acl.permission == Permission::Deny;
            if (denies || allowed_by.is_none()) && covers(acl, action.operation) {
                match self.match_of(acl) {
                    by @ Some(_) if denies => return Decision { is_allowed: false, by },
                    by => allowed_by = allowed_by.or(by),
                }
            }
        }
        Decision {
            is_allowed: if has_acls { allowed_by.is_some() } else { self.allows_without_acl },
            by: allowed_by,
        }
    }

    /// Whether the operation is allowed on at least one resource of the type, which need not exist.
    pub fn allows_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        // A name that only a wildcard ACL or the default can decide.
        if self.allows(Action { operation, resource_type, name: "" }) {
            return true;
        }
        let applies = |acl: &'a Acl| covers(acl, operation) && self.match_of(acl).is_some();
        let is_overridden = |allow: &Acl| {
            self.acls.matching(resource_type, &allow.name).any(|deny| {
                // Denying one name leaves the other names of an allowed prefix.
                let is_as_wide = allow.pattern_type == PatternType::Literal
                    || deny.pattern_type == PatternType::Prefixed
                    || deny.name == WILDCARD;
                deny.permission == Permission::Deny && is_as_wide && applies(deny)
            })
        };
        let mut acls = self.acls.of_type(resource_type);
        acls.any(|acl| acl.permission == Permission::Allow && applies(acl) && !is_overridden(acl))
    }

    /// Whether any denial applies only because the client's groups are unknown. It visits all ACLs.
    pub fn presumes_a_denial(&self) -> bool {
        self.groups.is_unknown()
            && !self.is_super_user
            && self.acls.iter().filter_map(|acl| self.match_of(acl)).any(|it| it.is_by_group())
    }

    fn match_of(&self, acl: &'a Acl) -> Option<Match<'a>> {
        self.match_principal(acl).filter(|_| host_matches(&acl.host, self.host))
    }

    /// Whether an ACL names one of the client's principals, whatever its host.
    pub fn match_principal(&self, acl: &'a Acl) -> Option<Match<'a>> {
        let direct = |is_named: bool| is_named.then_some(Match { acl, member: None });
        let has_every_group = self.groups.is_unknown() && acl.permission == Permission::Deny;
        match Subject::of(&acl.principal)? {
            Subject::Everyone => direct(true),
            Subject::User(name) => direct(name == self.user),
            Subject::Group(name) => direct(has_every_group || self.groups.names().contains(name)),
            Subject::Role(name) => {
                let roles = self.acls.roles();
                let member = roles.membership(name, self.user, self.groups);
                let member = member.or_else(|| has_every_group.then(|| roles.any_group(name))?)?;
                Some(Match { acl, member: Some(member) })
            }
        }
    }
}

/// Whether an ACL decides an operation. Only an ACL that allows implies other operations.
pub fn covers(acl: &Acl, operation: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let is_implied = matches!(
        (acl.operation, operation),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    acl.operation == All || acl.operation == operation || (is_implied && acl.permission == Permission::Allow)
}

/// Addresses are compared by value, because Java and Rust write IPv6 addresses differently.
pub fn host_matches(pattern: &str, host: IpAddr) -> bool {
    if pattern == WILDCARD {
        return true;
    }
    match (parse_range(pattern), host) {
        (Some((IpAddr::V4(network), bits)), IpAddr::V4(host)) => {
            (network.to_bits() ^ host.to_bits()).leading_zeros() >= bits
        }
        (Some((IpAddr::V6(network), bits)), IpAddr::V6(host)) => {
            (network.to_bits() ^ host.to_bits()).leading_zeros() >= bits
        }
        _ => false,
    }
}

/// Whether the host of an ACL is an IP address or a range in CIDR notation (KIP-1276).
pub fn is_valid_range(host: &str) -> bool {
    parse_range(host).is_some()
}

/// The network and the length of its prefix. An address is a range of one.
fn parse_range(pattern: &str) -> Option<(IpAddr, u32)> {
    let (address, bits) =
        pattern.split_once('/').map_or((pattern, None), |(address, bits)| (address, Some(bits)));
    let address = address.parse::<IpAddr>().ok()?.to_canonical();
    let bits_max = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.map_or(Some(bits_max), |bits| bits.parse().ok())?;
    (bits <= bits_max).then_some((address, bits))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::security::acl::AclMode;
    use Operation::*;
    use Permission::{Allow, Deny};

    /// An ACL of alice on any host. A name that ends in `+` is a prefix.
    fn acl(permission: Permission, operation: Operation, name: &str) -> Acl {
        let prefix = name.strip_suffix('+');
        Acl {
            resource_type: ResourceType::Topic,
            pattern_type: if prefix.is_some() { PatternType::Prefixed } else { PatternType::Literal },
            name: prefix.unwrap_or(name).into(),
            principal: "User:alice".into(),
            host: "*".into(),
            operation,
            permission,
        }
    }

    fn config(allows_without_acl: bool) -> AclConfig {
        let super_users = vec!["root".to_owned()];
        AclConfig { mode: AclMode::Enforce, super_users, allows_without_acl, allows_plaintext_peers: false }
    }

    fn decide(acls: &[Acl], config: &AclConfig, user: &str, ask: impl Fn(Authorizer<'_>) -> bool) -> bool {
        let acls: Acls = acls.iter().cloned().collect();
        ask(Authorizer::new(&acls, config, &Principal::user(user), "::ffff:10.0.0.1".parse().unwrap()))
    }

    fn on(operation: Operation, name: &str) -> impl Fn(Authorizer<'_>) -> bool {
        move |authorizer| authorizer.allows(Action { operation, resource_type: ResourceType::Topic, name })
    }

    fn alice_may(acls: &[Acl], operation: Operation, name: &str) -> bool {
        decide(acls, &config(false), "alice", on(operation, name))
    }

    #[test]
    fn patterns_match_and_deny_wins() {
        for (pattern, matches) in [
            ("ab", true),
            ("a", false),
            ("a+", true),
            ("ab+", true),
            ("abc+", false),
            ("*", true),
            ("*+", false),
        ] {
            assert_eq!(alice_may(&[acl(Allow, Read, pattern)], Read, "ab"), matches, "{pattern}");
            let with_deny = [acl(Allow, All, "ab"), acl(Deny, Read, pattern)];
            assert_eq!(alice_may(&with_deny, Read, "ab"), !matches, "{pattern}");
        }
    }

    #[test]
    fn only_an_allow_implies_other_operations() {
        for granted in [Read, Write, Create, Delete, Alter, DescribeConfigs, AlterConfigs] {
            let acls = [acl(Allow, granted, "t")];
            assert_eq!(alice_may(&acls, Describe, "t"), matches!(granted, Read | Write | Delete | Alter));
            assert_eq!(
                alice_may(&acls, DescribeConfigs, "t"),
                matches!(granted, DescribeConfigs | AlterConfigs)
            );
        }
        assert!(alice_may(&[acl(Allow, Read, "t"), acl(Deny, Read, "t")], Describe, "t"));
        assert!(alice_may(&[acl(Allow, Read, "t"), acl(Deny, Describe, "t")], Read, "t"));
        assert!(!alice_may(&[acl(Allow, Read, "t"), acl(Deny, All, "t")], Describe, "t"));
    }

    #[test]
    fn principals_match_exactly_or_by_wildcard() {
        for (principal, matches) in [
            ("User:*", true),
            ("User:Alice", false),
            ("User:a*", false),
            ("Group:alice", false),
            ("Group:*", false),
        ] {
            let acls = [Acl { principal: principal.into(), ..acl(Allow, Read, "t") }];
            assert_eq!(alice_may(&acls, Read, "t"), matches, "{principal}");
        }
    }

    /// The ACL's principal and the role's member that decide whether a client may read `t`.
    fn explain(acls: &[(Permission, &str)], user: &str, groups: &[&str]) -> (bool, String) {
        let of = |(permission, principal): &(Permission, &str)| Acl {
            principal: (*principal).into(),
            ..acl(*permission, Read, "t")
        };
        let mut acls: Acls = acls.iter().map(of).collect();
        for member in [None, Some("User:alice"), Some("Group:/eng")] {
            acls.roles_mut().set("ops", member, true);
        }
        let (user, groups) =
            (Principal::user(user), Groups::new(groups.iter().map(|it| it.to_string()).collect()));
        let authorizer =
            Authorizer::new(&acls, &config(false), &user, [10, 0, 0, 1].into()).with_groups(&groups);
        let Decision { is_allowed, by } =
            authorizer.decide(Action { operation: Read, resource_type: ResourceType::Topic, name: "t" });
        assert_eq!(authorizer.allows_any(Read, ResourceType::Topic), is_allowed);
        let member = by.and_then(|it| it.member).map(|it| format!(" {it}")).unwrap_or_default();
        (is_allowed, by.map(|it| format!("{}{member}", it.acl.principal)).unwrap_or_default())
    }

    #[test]
    fn a_denial_for_any_principal_of_a_client_wins() {
        let principals = [("User:bob", ""), ("User:*", ""), ("Group:/eng", ""), ("Role:ops", " Group:/eng")];
        for (first, member) in principals {
            let by = format!("{first}{member}");
            assert_eq!(explain(&[(Allow, first)], "bob", &["a", "/eng"]), (true, by.clone()));
            for (second, _) in principals {
                assert_eq!(explain(&[(Deny, first), (Allow, second)], "bob", &["/eng"]), (false, by.clone()));
            }
        }
        assert_eq!(explain(&[(Allow, "Role:ops")], "alice", &[]), (true, "Role:ops User:alice".into()));
    }

    proptest::proptest! {
        /// Leaving the groups out of a token never gains anything, and costs only what some group is denied.
        #[test]
        fn unknown_groups_get_only_what_every_set_of_groups_gets(
            rules in proptest::collection::vec((proptest::bool::ANY, 0..6_usize), 0..5),
            members in proptest::collection::vec(0..4_usize, 0..3),
            allows_without_acl in proptest::bool::ANY,
        ) {
            let principals = ["User:alice", "User:bob", "Group:a", "Group:b", "Role:r", "User:*"];
            let of = |(allows, at): (bool, usize)| Acl {
                principal: principals[at].into(),
                ..acl(if allows { Allow } else { Deny }, Read, "t")
            };
            let mut acls: Acls = rules.into_iter().map(of).collect();
            acls.roles_mut().set("r", None, true);
            members.into_iter().for_each(|at| acls.roles_mut().set("r", Some(principals[at]), true));
            let (alice, config) = (Principal::user("alice"), config(allows_without_acl));
            let allows = |groups: Groups| {
                on(Read, "t")(Authorizer::new(&acls, &config, &alice, [10, 0, 0, 1].into()).with_groups(&groups))
            };
            let sets = ["", "a", "b", "ab"].map(|set| Groups::new(set.chars().map(String::from).collect()));
            proptest::prop_assert_eq!(allows(Groups::UNKNOWN), sets.into_iter().all(allows));
        }
    }

    #[test]
    fn a_name_never_passes_for_another_type() {
        let acls =
            ["Role:ops", "Group:/eng", "Role:*", "Group:*", "Role:gone", "Team:ops"].map(|it| (Allow, it));
        for user in ["ops", "Role:ops", "/eng", "Group:/eng", "*", "User:alice"] {
            let groups = ["alice", "User:alice", "ops", "Role:ops", "Group:/eng", "*", "gone"];
            assert_eq!(explain(&acls, user, &groups), (false, String::new()), "{user}");
        }
    }

    #[test]
    fn hosts_match_by_address_or_range() {
        for (host, matches) in [
            ("10.0.0.1", true),
            ("10.0.0.2", false),
            ("10.0.0.0/31", true),
            ("10.0.0.2/31", false),
            ("0.0.0.0/0", true),
            ("::/0", false),
            ("localhost", false),
        ] {
            let acls = [Acl { host: host.into(), ..acl(Allow, Read, "t") }];
            assert_eq!(alice_may(&acls, Read, "t"), matches, "{host}");
        }
        assert!(host_matches("0:0:0:0:0:0:0:1", "::1".parse().unwrap()));
        assert!(host_matches("2001:db8::/32", "2001:db8:1::7".parse().unwrap()));
        assert_eq!(
            ["10.0.0.0/8", "10.0.0.0/33", "10.0.0/8", "::/"].map(is_valid_range),
            [true, false, false, false]
        );
    }

    #[test]
    fn a_super_user_ignores_denials() {
        let acls = [Acl { principal: "User:*".into(), ..acl(Deny, All, "*") }];
        assert!(decide(&acls, &config(false), "root", on(Read, "t")));
    }

    #[test]
    fn the_default_applies_only_to_a_resource_without_any_acl() {
        let acls = [acl(Deny, Write, "a+")];
        assert!(decide(&acls, &config(true), "bob", on(Read, "b")));
        assert!(!decide(&acls, &config(true), "bob", on(Read, "ab")));
        assert!(!decide(&acls, &config(false), "bob", on(Read, "b")));
    }

    #[test]
    fn any_resource_needs_an_allow_that_no_deny_covers() {
        let any = |authorizer: Authorizer<'_>| authorizer.allows_any(Write, ResourceType::Topic);
        for (allowed, denied, expected) in [
            ("ab", "x", true),
            ("ab", "ab", false),
            ("ab", "a+", false),
            ("ab+", "ab", true),
            ("ab+", "abc+", true),
            ("ab+", "ab+", false),
            ("ab+", "*", false),
            ("*", "a+", true),
            ("*", "*", false),
        ] {
            let acls = [acl(Allow, Write, allowed), acl(Deny, All, denied)];
            assert_eq!(decide(&acls, &config(false), "alice", any), expected, "{allowed} {denied}");
            assert!(!decide(&acls, &config(false), "bob", any));
        }
        assert!(!decide(&[acl(Allow, Read, "*")], &config(false), "alice", any));
        assert!(decide(&[], &config(true), "alice", any));
    }
}
