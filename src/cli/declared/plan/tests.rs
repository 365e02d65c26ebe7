//! The order, the scope of pruning, and every point of interruption.

use clap::ValueEnum;

use super::*;
use crate::acl::Entry;
use crate::declared::model::State;
use crate::declared::tests::declared;
use ringlog_machine::base::levels::LEVEL_MAX;
use ringlog_machine::cluster::security::acl::{Operation, PatternType, Permission, ResourceType};

fn actual(text: &str) -> Actual {
    Actual { state: declared(text).state, ..Actual::default() }
}

fn everything(prefixes: &[&str]) -> Scope {
    Scope {
        kinds: Kind::value_variants().to_vec(),
        prefixes: prefixes.iter().map(|it| (*it).to_owned()).collect(),
    }
}

#[track_caller]
fn lines(wanted: &str, found: &Actual, prune: &Scope) -> Vec<String> {
    let plan = plan(&declared(wanted), found, prune);
    assert_eq!(plan.errors, []);
    plan.changes().map(Change::to_string).collect()
}

const FOUND: &str = "
settings: {ringlog.acl.mode: enforce, num.partitions: 2}
topics: [{name: a-1, partitions: 2, replication_factor: 1, settings: {retention.ms: 5}}, {name: a-2}, {name: b}]
roles: [{name: a-r, members: [User:x]}, {name: b-r, members: []}]
quotas: [{user: a-u, producer_byte_rate: 1}, {default_user: true, producer_byte_rate: 1}]
acls:
  - {principal: User:x, resource: group, name: a-, pattern: prefixed, operations: [read]}
  - {principal: User:x, resource: group, name: a, pattern: prefixed, operations: [read]}
  - {principal: User:x, resource: cluster, operations: [alter]}
";

#[test]
fn only_what_the_scope_covers_is_deleted() {
    let (wanted, mut found) = ("topics: [{name: a-1}]\nroles: [{name: a-r, members: []}]", actual(FOUND));
    let kept = plan(&declared(wanted), &found, &Scope::default());
    assert_eq!((kept.phases.len(), kept.warnings.len()), (1, 1));
    let expected = [
        "change topic a-1: remove retention.ms=5",
        "delete topic a-2",
        "change quota user=a-u: remove producer_byte_rate=1",
        "change role a-r: remove member=User:x",
        "delete acl User:x allow read group a- prefixed *",
    ];
    assert_eq!(lines(wanted, &found, &everything(&["a-", "kafka"])), expected);
    found.internal.insert("b".to_owned());
    let all = lines(wanted, &found, &everything(&[]));
    let last = [
        "change cluster: remove num.partitions=2",
        "delete acl User:x allow alter cluster kafka-cluster literal *",
    ];
    assert!(all.contains(&last[0].to_owned()) && all.last().unwrap() == last[1], "{all:?}");
    assert!(!all.iter().any(|it| it == "delete topic b" || it.contains("acl.mode")), "{all:?}");
}

#[test]
fn spellings_and_secrets_are_no_drift() {
    let mut found = actual(
        "topics: [{name: t, settings: {cleanup.policy: 'compact,delete', min.cleanable.dirty.ratio: 0.5}}]",
    );
    found.secrets.extend(["a.url".to_owned(), "ssl.key.password".to_owned()]);
    let wanted = "settings: {a.url: 'x://u:p@h', ssl.truststore.password: p}
topics: [{name: t, settings: {cleanup.policy: 'compact, delete', min.cleanable.dirty.ratio: 0.50}}]";
    assert_eq!(lines(wanted, &found, &everything(&[])), [""; 0]);
}

#[test]
fn impossible_changes_are_refused() {
    let acl = |fields: &str| format!("acls: [{{resource: topic, operations: [read], {fields}}}]");
    for (wanted, expected) in [
        ("topics: [{name: a-1, partitions: 1}]".to_owned(), "none can be removed"),
        ("topics: [{name: a-1, replication_factor: 3}]".to_owned(), "topic alter a-1 --replication-factor 3"),
        (acl("principal: x, name: t"), "User:x"),
        (acl("principal: User:x, name: t*"), "only that exact text"),
        (acl("principal: User:x, name: t, host: db"), "not an IP address"),
        (acl("principal: User:x, name: 't '"), "a space at an end"),
        (acl("principal: User:x, name: t, host: 10.0.0.0/33"), "not a valid CIDR range"),
        (acl("principal: Role:none, name: t"), "does not exist"),
        (acl("principal: Role:a-r, name: t"), "would be pruned"),
    ] {
        let errors = plan(&declared(&wanted), &actual(FOUND), &everything(&[])).errors;
        assert!(
            errors.len() == 1 && errors[0].place.is_some() && errors[0].text.contains(expected),
            "{errors:?}"
        );
    }
}

#[test]
fn acls_are_enabled_first_and_enforced_last() {
    let found = Actual { are_acls_off: true, ..Actual::default() };
    let rest = "topics: [{name: t}]
acls:
  - {principal: User:a, resource: topic, name: t, operations: [read]}
  - {principal: User:b, resource: topic, name: t, operations: [read], permission: deny}";
    let expected = [
        "change cluster: ringlog.acl.mode=log",
        "create acl User:a allow read topic t literal *",
        "create acl User:b deny read topic t literal *",
        "create topic t",
        "change cluster: ringlog.acl.mode=enforce (was log)",
    ];
    let wanted = format!("settings: {{ringlog.acl.mode: enforce}}\n{rest}");
    assert_eq!(lines(&wanted, &found, &Scope::default()), expected);
    assert!(plan(&declared(rest), &found, &Scope::default()).errors[0].text.starts_with("ACLs are off"));
}

#[test]
fn a_new_topic_follows_its_restrictions_and_precedes_mere_grants() {
    let acl = |principal: &str, name: &str| {
        format!("{{principal: {principal}, resource: topic, name: {name}, operations: [all]}}")
    };
    let (of_role, dropped, added) = (acl("Role:r", "a"), acl("User:x", "b"), acl("User:x", "c"));
    let found = actual(&format!("roles: [{{name: r, members: [User:x]}}]\nacls: [{of_role}, {dropped}]"));
    let wanted = format!(
        "topics: [{{name: a}}, {{name: b}}, {{name: c}}]\nroles: [{{name: r, members: []}}]\nacls: [{of_role}, {added}]"
    );
    let lines = lines(&wanted, &found, &everything(&[]));
    assert_eq!(lines[0], "create topic c");
    assert_eq!(lines[4..], ["create topic a", "create topic b"]);
}

/// Seven bits: whether the user is in the roles `a` and `d`, and five ACLs for the cluster.
fn state(bits: u32) -> State {
    let has = |bit: usize| bits & (1 << bit) != 0;
    let mut state = State::default();
    for (bit, role) in ["a", "d"].into_iter().enumerate() {
        state.roles.insert(role.to_owned(), has(bit).then(|| "User:u".to_owned()).into_iter().collect());
    }
    let (allow, deny) = (Permission::Allow, Permission::Deny);
    let acls = [("User:u", allow), ("User:u", deny), ("Role:a", allow), ("Role:d", allow), ("Role:d", deny)];
    for (_, (principal, permission)) in acls.into_iter().enumerate().filter(|(at, _)| has(at + 2)) {
        state.acls.insert(Entry {
            principal: principal.to_owned(),
            resource_type: ResourceType::Cluster,
            name: "kafka-cluster".to_owned(),
            pattern_type: PatternType::Literal,
            operation: Operation::Alter,
            permission,
            host: "*".to_owned(),
        });
    }
    state
}

fn is_granted(state: &State) -> bool {
    let applies =
        |it: &&Entry| it.principal.strip_prefix("Role:").is_none_or(|role| !state.roles[role].is_empty());
    let permissions = Vec::from_iter(state.acls.iter().filter(applies).map(|it| it.permission));
    permissions.contains(&Permission::Allow) && !permissions.contains(&Permission::Deny)
}

#[test]
fn removing_the_clusters_acls_last_changes_no_decision_that_both_states_share() {
    let prune = everything(&[]);
    for (old, new) in (0..128).flat_map(|old| (0..128).map(move |new| (old, new))) {
        let wanted = Declared { state: state(new), ..Declared::default() };
        let mut found = Actual { state: state(old), metadata_level: LEVEL_MAX, ..Actual::default() };
        let decisions = [is_granted(&found.state), is_granted(&wanted.state)];
        for phase in plan(&wanted, &found, &prune).phases {
            assert!(matches!(phase.steps[..], [Step::AlterAccess(_)]));
            let state = &mut found.state;
            for change in phase.changes {
                match change {
                    Change::AddAcl(entry) => assert!(state.acls.insert(entry)),
                    Change::RemoveAcl(entry) => assert!(state.acls.remove(&entry)),
                    Change::AddMembers(role, members) => state.roles.get_mut(&role).unwrap().extend(members),
                    Change::RemoveMembers(role, _) => state.roles.get_mut(&role).unwrap().clear(),
                    other => panic!("{other}"),
                }
            }
            assert!(decisions.contains(&is_granted(state)), "{old:07b} to {new:07b}");
        }
        assert_eq!(found.state, wanted.state);
    }
}

#[test]
fn a_topic_inherits_a_default_only_once_that_has_changed() {
    let found = actual("settings: {log.retention.ms: 1}\ntopics: [{name: a, settings: {retention.ms: -1}}]");
    let wanted = "settings: {log.retention.ms: -1}\ntopics: [{name: a, settings: {retention.bytes: 5}}]";
    let lines = lines(wanted, &found, &everything(&[]));
    let steps = ["retention.bytes", "change cluster", "remove retention.ms"];
    assert!(lines.len() == 3 && lines.iter().zip(steps).all(|(line, step)| line.contains(step)), "{lines:?}");
}
