//! Whether the ACLs allow an action. The semantics are those of Kafka's `StandardAuthorizer`.
//!
//! The first line that applies decides:
//!
//! | case | result |
//! |---|---|
//! | the principal is a super user | allowed |
//! | an ACL of the resource denies the operation to the principal and host | denied |
//! | an ACL of the resource allows them the operation, or one that implies it | allowed |
//! | the resource has no ACL, for any principal or operation | `allow.everyone.if.no.acl.found` |
//! | otherwise | denied |

use super::Principal;
use super::acl::{Acl, Acls, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD};
use crate::config::security::AclConfig;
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

/// The ACLs as they apply to one client.
#[derive(Clone, Copy)]
pub struct Authorizer<'a> {
    acls: &'a Acls,
    allows_without_acl: bool,
    is_super_user: bool,
    user: &'a str,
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
            // A listener on `[::]` sees IPv4 clients as `::ffff:a.b.c.d`.
            host: host.to_canonical(),
        }
    }

    pub fn allows(&self, action: Action<'_>) -> bool {
        if self.is_super_user {
            return true;
        }
        let (mut has_acls, mut is_allowed) = (false, false);
        for acl in self.acls.matching(action.resource_type, action.name) {
            has_acls = true;
            if covers(acl, action.operation) && self.is_subject_of(acl) {
                if acl.permission == Permission::Deny {
                    return false;
                }
                is_allowed = true;
            }
        }
        if has_acls { is_allowed } else { self.allows_without_acl }
    }

    /// Whether the operation is allowed on at least one resource of the type, which need not exist.
    pub fn allows_any(&self, operation: Operation, resource_type: ResourceType) -> bool {
        // A name that only a wildcard ACL or the default can decide.
        if self.allows(Action { operation, resource_type, name: "" }) {
            return true;
        }
        let applies = |acl: &Acl| covers(acl, operation) && self.is_subject_of(acl);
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

    fn is_subject_of(&self, acl: &Acl) -> bool {
        let user = acl.principal.strip_prefix("User:");
        user.is_some_and(|user| user == self.user || user == WILDCARD) && host_matches(&acl.host, self.host)
    }
}

/// Whether an ACL decides an operation. Only an ACL that allows implies other operations.
fn covers(acl: &Acl, operation: Operation) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let is_implied = matches!(
        (acl.operation, operation),
        (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
    );
    acl.operation == All || acl.operation == operation || (is_implied && acl.permission == Permission::Allow)
}

/// Addresses are compared by value, because Java and Rust write IPv6 addresses differently.
fn host_matches(pattern: &str, host: IpAddr) -> bool {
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
    use crate::security::acl::AclMode;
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
