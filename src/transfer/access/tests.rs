//! Checks every step of random plans with the controller and the authorizer.

use super::*;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use ringlog_machine::base::levels::{LEVEL_MAX, METADATA_LEVEL};
use ringlog_machine::cluster::config::security::AclConfig;
use ringlog_machine::cluster::metadata::{Batch, Image, Record};
use ringlog_machine::cluster::security::acl::{
    AclMode, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use ringlog_machine::cluster::security::authorizer::{Action, Authorizer};
use ringlog_machine::cluster::security::request::{Request, decide};
use ringlog_machine::cluster::security::{Groups, Principal};

const RESOURCES: [(ResourceType, &str); 5] = [
    (ResourceType::Topic, "a"),
    (ResourceType::Topic, "ab"),
    (ResourceType::Topic, "ac"),
    (ResourceType::Topic, "b"),
    (ResourceType::Cluster, CLUSTER_NAME),
];

fn any_acl() -> impl Strategy<Value = Acl> {
    use PatternType::{Literal, Prefixed};
    let topics = [(Literal, "ab"), (Literal, "ab"), (Prefixed, "a"), (Literal, "b"), (Literal, WILDCARD)];
    let mut patterns = topics.map(|(pattern, name)| Acl::example(pattern, name)).to_vec();
    patterns.push(Acl { resource_type: ResourceType::Cluster, ..Acl::example(Literal, CLUSTER_NAME) });
    let principals =
        ["Role:p", "Role:p", "Role:p", "Role:q", "Role:q", "Role:r", "User:u", "User:*", "Group:g"];
    (
        select(patterns),
        select(principals.to_vec()),
        select(vec![Operation::Read, Operation::Write, Operation::All]),
        select(vec![Permission::Allow, Permission::Allow, Permission::Deny]),
        prop::bool::weighted(0.1),
    )
        .prop_map(|(pattern, principal, operation, permission, is_remote)| Acl {
            principal: principal.to_owned(),
            host: if is_remote { "10.0.0.0/8" } else { WILDCARD }.to_owned(),
            operation,
            permission,
            ..pattern
        })
}

fn any_roles() -> impl Strategy<Value = Members> {
    let members =
        || prop::sample::subsequence(["User:u", "User:v", "Group:g"].map(String::from).to_vec(), 0..=3);
    (members(), members(), prop::option::of(members())).prop_map(|(p, q, r)| {
        let roles = [("p", Some(p)), ("q", Some(q)), ("r", r)].into_iter();
        roles.filter_map(|(role, members)| Some((role.to_owned(), members?.into_iter().collect()))).collect()
    })
}

/// Each ACL is in the first state, in the second, or in both.
fn any_states() -> impl Strategy<Value = [Rules; 2]> {
    (prop::collection::vec((any_acl(), 0..3), 0..10), any_roles(), any_roles()).prop_map(
        |(acls, old, new)| {
            [(0, old), (1, new)].map(|(side, roles)| {
                let acls =
                    acls.iter().filter(|(_, only)| [side, 2].contains(only)).map(|(acl, _)| acl.clone());
                Rules {
                    acls: acls.filter(|it| role_of(it).is_none_or(|it| roles.contains_key(it))).collect(),
                    roles,
                }
            })
        },
    )
}

fn for_all_states(test: impl Fn(&Rules, &Rules)) {
    let config = Config { cases: 1_500, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&any_states(), |[from, to]| {
        test(&from, &to);
        Ok(())
    });
    result.unwrap();
}

#[derive(Clone)]
struct Cluster(Image);

impl Cluster {
    fn with(rules: &Rules) -> Cluster {
        let mut records = vec![Record::Feature { name: METADATA_LEVEL.to_owned(), level: LEVEL_MAX }];
        for (role, members) in &rules.roles {
            let members = [None].into_iter().chain(members.iter().cloned().map(Some));
            records.extend(members.map(|member| Record::Role { role: role.clone(), member, exists: true }));
        }
        records.extend(rules.acls.iter().map(|acl| Record::Acl { acl: acl.clone(), exists: true }));
        Cluster(Image::from_snapshot(&Batch { offset: 1, base: None, timestamp_ms: 0, records }))
    }

    fn run(&mut self, step: &Step) {
        let request = match step.clone() {
            Step::AlterAccess(change) => Request::AlterAccess(change),
            Step::AlterRoles(changes) => Request::AlterRoles(changes),
            Step::CreateAcls(acls) => Request::CreateAcls(acls),
            Step::DeleteAcls(delete_acls) => {
                Request::AlterAccess(AccessChange { delete_acls, ..AccessChange::default() })
            }
        };
        let (records, response) = decide(&self.0, &request).unwrap();
        assert!(response.iter().all(Result::is_ok), "{response:?}");
        records.iter().for_each(|record| self.0.apply_record(record));
        assert_eq!(decide(&self.0, &request).unwrap().0, [], "a step may be repeated");
    }

    /// The cluster after each step, and after each single ACL of a step that is not atomic.
    fn states(mut self, steps: &[Step]) -> Vec<Cluster> {
        let mut states = Vec::new();
        for step in steps {
            let singles: Vec<Step> = match step {
                Step::CreateAcls(acls) => acls.iter().map(|it| Step::CreateAcls(vec![it.clone()])).collect(),
                Step::DeleteAcls(acls) => acls.iter().map(|it| Step::DeleteAcls(vec![it.clone()])).collect(),
                atomic => vec![atomic.clone()],
            };
            for single in singles.iter().rev() {
                self.run(single);
                states.push(self.clone());
            }
        }
        states
    }

    fn rules(&self) -> Rules {
        Rules { acls: self.0.acls().iter().cloned().collect(), roles: self.0.acls().roles().to_members() }
    }

    /// One bit for each client, resource and operation: with `allow.everyone.if.no.acl.found` false, and true.
    fn allowed(&self) -> [u64; 2] {
        [false, true].map(|allows_without_acl| {
            let (mode, super_users) = (AclMode::Enforce, Vec::new());
            let config = AclConfig { mode, super_users, allows_without_acl, allows_plaintext_peers: false };
            let (group, mut bits) = (Groups::new(vec!["g".to_owned()]), 0);
            for (user, groups, net) in
                [("u", &Groups::NONE, 9), ("u", &group, 10), ("v", &group, 9), ("v", &Groups::NONE, 10)]
            {
                let user = Principal::user(user);
                let authorizer =
                    Authorizer::new(self.0.acls(), &config, &user, [net, 0, 0, 1].into()).with_groups(groups);
                for (resource_type, name) in RESOURCES {
                    for operation in [Operation::Read, Operation::Write, Operation::Describe] {
                        bits = bits << 1
                            | u64::from(authorizer.allows(Action { operation, resource_type, name }));
                    }
                }
            }
            bits
        })
    }
}

/// Asserts that no state allows what both deny, and that the last one is `to`. Returns, for each default, whether all that
/// both allow has stayed allowed.
fn check(from: &Rules, to: &Rules, steps: &[Step]) -> [bool; 2] {
    let start = Cluster::with(from);
    let (old, new, mut stays_allowed) = (start.allowed(), Cluster::with(to).allowed(), [true; 2]);
    let states = start.states(steps);
    for state in &states {
        for (at, now) in state.allowed().into_iter().enumerate() {
            assert_eq!(now & !old[at] & !new[at], 0, "{:?} in {steps:#?}", state.rules());
            stays_allowed[at] &= !now & old[at] & new[at] == 0;
        }
    }
    assert_eq!(states.last().map_or_else(|| from.clone(), Cluster::rules), *to);
    stays_allowed
}

#[test]
fn atomic_steps_keep_every_decision_that_both_states_share() {
    for_all_states(|from, to| {
        assert!(plan(from, to, Support::Atomic).len() <= 1);
        for weight_max in [3, 8, ACCESS_ITEMS_MAX] {
            let steps = plan_within(from, to, Support::Atomic, weight_max);
            let (parts, of_cluster) = parts::split(difference(from, to), from, to);
            let do_parts_fit = parts.iter().chain([&of_cluster]).all(|part| weight(part) <= weight_max);
            assert!(check(from, to, &steps) == [true; 2] || !do_parts_fit, "{steps:#?}");
        }
    });
}

#[test]
fn ordered_steps_never_allow_what_both_states_deny() {
    for_all_states(|from, to| {
        for weight_max in [1, ACCESS_ITEMS_MAX] {
            let steps = plan_within(from, to, Support::Ordered, weight_max);
            assert!(!steps.iter().any(|step| matches!(step, Step::AlterAccess(_))));
            let [stays_allowed, _] = check(from, to, &steps);
            let is_moved = |role: &str| to.roles.get(role).is_some_and(|it| Some(it) != from.roles.get(role));
            assert!(stays_allowed || from.acls.iter().filter_map(role_of).any(is_moved), "{steps:#?}");
        }
    });
}

/// A role with its members, and its ACLs for the topics of a prefix.
fn role(members: &[&str], acls: &[(Permission, Operation, &str)]) -> Rules {
    let acls = acls.iter().map(|&(permission, operation, prefix)| Acl {
        principal: "Role:p".to_owned(),
        operation,
        permission,
        ..Acl::example(PatternType::Prefixed, prefix)
    });
    let members = members.iter().map(|it| (*it).to_owned()).collect();
    Rules { acls: acls.collect(), roles: [("p".to_owned(), members)].into() }
}

#[test]
fn without_an_atomic_command_the_remaining_members_of_a_granting_role_keep_their_access() {
    let from = role(&["User:u", "User:x"], &[(Permission::Allow, Operation::Read, "a")]);
    let to = role(&["User:u", "User:v"], &[(Permission::Allow, Operation::All, "a")]);
    assert_eq!(check(&from, &to, &plan(&from, &to, Support::Ordered)), [true; 2]);
}

#[test]
fn two_roles_that_deny_each_others_grants_change_their_members_together() {
    let [from, to] = [&[][..], &["User:u"]].map(|members| {
        let [p, q] = [["a", "b"], ["b", "a"]].map(|[allowed, denied]| {
            role(
                members,
                &[(Permission::Allow, Operation::All, allowed), (Permission::Deny, Operation::All, denied)],
            )
        });
        let mut both = p;
        both.acls.extend(q.acls.into_iter().map(|it| Acl { principal: "Role:q".to_owned(), ..it }));
        both.roles.insert("q".to_owned(), both.roles["p"].clone());
        both
    });
    for (from, to) in [(&from, &to), (&to, &from)] {
        check(from, to, &plan_within(from, to, Support::Ordered, 1));
    }
}

#[test]
fn the_next_run_removes_the_placeholder_of_an_interrupted_one() {
    let denial = (Permission::Deny, Operation::All, "b");
    let from = role(&["User:u"], &[(Permission::Allow, Operation::Read, "a"), denial]);
    let to = role(&["User:v"], &[(Permission::Allow, Operation::Write, "a"), denial]);
    let states = Cluster::with(&from).states(&plan(&from, &to, Support::Ordered));
    let mut count = 0;
    for state in states {
        let (left, mut wanted) = (state.rules(), to.clone());
        // The caller keeps the ACLs that it does not know.
        wanted.acls.extend(left.acls.iter().filter(|it| role_of(it).is_none()).cloned());
        count += usize::from(wanted != to);
        check(&left, &to, &plan(&left, &wanted, Support::Ordered));
    }
    assert!(count > 0);
}

#[test]
fn a_large_change_fits_the_controllers_limits_and_ends_with_the_clusters_acls() {
    let members = Vec::from_iter((0..ACCESS_ITEMS_MAX + 1).map(|it| format!("User:{it}")));
    let prefixes = Vec::from_iter((0..ACCESS_ITEMS_MAX + 1).map(|it| format!("{it}.")));
    let acls = Vec::from_iter(prefixes.iter().map(|it| (Permission::Allow, Operation::Read, it.as_str())));
    let mut to = role(&Vec::from_iter(members.iter().map(String::as_str)), &acls);
    let own =
        Acl { resource_type: ResourceType::Cluster, ..Acl::example(PatternType::Literal, CLUSTER_NAME) };
    to.acls.insert(own.clone());
    let steps = plan(&Rules::default(), &to, Support::Atomic);
    check(&Rules::default(), &to, &steps);
    assert!(matches!(&steps[..], [_, _, _, Step::AlterAccess(last)] if last.create_acls.contains(&own)));
    assert_eq!(plan(&Rules::default(), &to, Support::Ordered).last(), Some(&Step::CreateAcls(vec![own])));
}
