//! `ringlog export` and `ringlog apply`.

use std::fmt::Write;
use std::fs;

use crate::cli::done;
use crate::security_commands::{ALICE, Secured, await_level};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{AlterClientQuotasRequest, CreateAclsRequest};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::released::fixture::SINGLE;
use tempfile::TempDir;

const ADMIN: (&str, &str) = ("super.users", "User:ANONYMOUS");

/// The directory comes first, because a pattern's variables are dropped in reverse order.
fn start() -> (TempDir, Broker) {
    let dir = folder();
    let broker = Start::new(&dir.path().join("data")).set(ADMIN.0, ADMIN.1).ready();
    await_level(&broker);
    (dir, broker)
}

fn apply(broker: &Broker, flags: &str, text: &str) -> Ran {
    broker.cli_fed(&Vec::from_iter(["apply", "-"].into_iter().chain(flags.split_whitespace())), text)
}

fn export(broker: &Broker) -> String {
    broker.cli(&["export"]).done().out
}

#[track_caller]
fn assert_fails(ran: &Ran, status: i32, parts: &[&str]) {
    assert!(ran.status == Some(status) && parts.iter().all(|part| ran.err.contains(part)), "{ran:?}");
}

/// 1,000 topics and 10,000 ACLs, as `export` writes them.
fn large_export() -> String {
    let mut text = "settings:\n  ringlog.acl.mode: enforce\ntopics:\n".to_owned();
    for n in 0..1_000 {
        let numbers = "partitions: 1\n    replication_factor: 1";
        writeln!(text, "  - name: t{n:03}\n    {numbers}\n    settings:\n      retention.ms: 8640000{n}")
            .unwrap();
    }
    text += "roles:\n  - name: shop\n    members:\n      - Group:eng\n      - User:a\nacls:\n";
    for principal in ["Group:eng", "Role:shop", "User:a", "User:b", "User:c"] {
        let permission = if principal == "User:c" { "deny" } else { "allow" };
        for n in 0..1_000 {
            let rest = format!("operations: [read, write]\n    resource: topic\n    name: t{n:03}");
            writeln!(text, "  - principal: {principal}\n    permission: {permission}\n    {rest}").unwrap();
        }
    }
    text + "quotas:\n  - default_user: true\n    client_id: c\n    producer_byte_rate: 1000000\n"
}

#[test]
fn a_large_export_applies_to_an_empty_cluster_despite_an_interruption() {
    let ((dir, broker), text) = (start(), large_export());
    let path = dir.path().join("cluster.yaml");
    fs::write(&path, &text).unwrap();
    let line = ["apply", "--yes", path.to_str().unwrap()];

    // The quota stalls the command among the topics, where it is killed.
    done(broker.cli(&["quota", "set", "--default-user", "controller_mutation_rate=0.01"]));
    let running = broker.cli_started(&line);
    eventually("a topic exists", || broker.cli(&["topic", "list"]).out.contains("t000"));
    drop(running);
    done(broker.cli(&["quota", "unset", "--default-user"]));
    assert_fails(&apply(&broker, "--check", &text), 3, &["differs"]);

    done(broker.cli(&line));
    assert!(export(&broker) == text, "the export differs");
    assert_eq!(done(broker.cli(&line)).out, "no changes\n");
}

#[test]
fn nothing_changes_without_consent_or_after_an_error() {
    let (_dir, broker) = start();
    done(apply(&broker, "--yes", "topics: [{name: old, partitions: 2}]"));
    let before = export(&broker);
    assert_fails(&apply(&broker, "", "topics: [{name: new}]"), 2, &["--yes"]);
    assert_fails(&apply(&broker, "--yes --prune topics", "topics: []"), 2, &["--prefix"]);
    assert_fails(&apply(&broker, "--yes --prune topics --prefix=", "topics: []"), 2, &["--prefix"]);
    assert_fails(&apply(&broker, "--yes --prune topics --all-names", ""), 1, &["is empty"]);

    let text = "\
topics:
  - name: good
  - name: bad
    settings:
      retention.ms: 1.5
  - {name: old, partitions: 1}
  - {name: wide, replication_factor: 3}
settings:
  min.insync.replicas: many
quotas:
  - {user: a, connection_creation_rate: 1}
";
    let ran = apply(&broker, "--yes --json", text);
    assert_fails(&ran, 1, &["standard input:5: topic `bad`", "nothing was changed"]);
    let lines = Vec::from_iter(ran.json()["errors"].as_array().unwrap().iter().map(|it| it["line"].clone()));
    assert_eq!(lines, [5, 6, 7, 9, 11]);
    assert_eq!(export(&broker), before);
}

#[test]
fn pruning_keeps_to_its_scope() {
    let (dir, broker) = start();
    let first = "
settings: {ringlog.acl.mode: log}
topics: [{name: a-1, settings: {retention.ms: 7000000}}, {name: a-2}, {name: b}, {name: _schemas}]
roles: [{name: a-1, members: [User:x, User:y]}, {name: a-2, members: [User:x]}]
acls: [{principal: Role:a-2, resource: topic, name: a-2, operations: [read]}]
quotas: [{user: a-1, producer_byte_rate: 1MB}]
";
    done(apply(&broker, "--yes", first));
    let second = "\u{feff}topics: [{name: a-1, partitions: 2}]\r\nacls: []\r\nquotas: []\r\n";
    fs::create_dir_all(dir.path().join("in/.hidden")).unwrap();
    for (name, text) in
        [("a.yaml", second), ("b.yml", "roles: [{name: a-1, members: [User:y]}]"), (".hidden/a.yaml", "?")]
    {
        fs::write(dir.path().join("in").join(name), text).unwrap();
    }
    let input = dir.path().join("in").display().to_string();
    let kept = broker.cli(&["apply", "--yes", &input]).done();
    assert!(kept.out.ends_with("applied 2 changes\n") && kept.err.contains("retention.ms"), "{kept:?}");

    done(broker.cli(&[
        "apply",
        "--yes",
        "--prune=topics,topic-settings,roles,acls,quotas",
        "--prefix=a-",
        &input,
    ]));
    let expected = "\
settings:
  ringlog.acl.mode: log
topics:
  - name: a-1
    partitions: 2
    replication_factor: 1
  - name: b
    partitions: 1
    replication_factor: 1
roles:
  - name: a-1
    members:
      - User:y
acls: []
quotas: []
";
    assert_eq!(export(&broker), expected);
    done(apply(&broker, "--yes --prune topics,settings --all-names", "{topics: [], settings: {}}"));
    assert_fails(
        &apply(&broker, "--yes", "topics: [{name: _schemas, partitions: 2}]"),
        1,
        &[":1: ", "schema registry"],
    );
    assert!(export(&broker).starts_with("settings:\n  ringlog.acl.mode: log\ntopics: []\n"));
}

#[test]
fn a_file_deletes_only_the_topics_that_it_names() {
    let (_dir, broker) = start();
    done(apply(&broker, "--yes", "topics: [{name: old}, {name: newer}, {name: _schemas}]"));
    let file = "deleted_topics: [old, never-created]";
    assert_fails(&apply(&broker, "--check", file), 3, &["1 change"]);
    assert_fails(&apply(&broker, "--yes --prune topics --all-names", file), 1, &["needs `topics`"]);
    assert_fails(
        &apply(&broker, "--yes", &format!("topics: [{{name: old}}]\n{file}")),
        1,
        &[":2: topic `old`"],
    );
    assert_fails(&apply(&broker, "--yes", "deleted_topics: [old, _schemas]"), 1, &["is internal"]);
    assert_eq!(done(apply(&broker, "--yes", file)).out, "delete topic old\napplied 1 change\n");
    assert_eq!(done(apply(&broker, "--yes", file)).out, "no changes\n");
    let left = export(&broker);
    assert!(left.contains("name: newer") && !left.contains("name: old"), "{left}");
}

#[test]
fn resources_apply_as_helm_renders_them_and_strimzi_takes_them() {
    let (dir, broker) = start();
    let rendered = "
# Source: shop/templates/all.yaml
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaTopic
metadata:
  name: logs
  annotations:
  labels: {app: shop, app: shop}
spec:
  partitions: 2.0
  replicas:
  config: {retention.ms: 8.64e+07, segment.bytes: '1.073741824e+09', min.cleanable.dirty.ratio: 0.5}
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaTopic
metadata: {name: plain}
spec:
  config:
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaUser
metadata: {name: u}
spec:
  template:
  quotas: {producerByteRate: 1.048576e+06, consumerByteRate: }
  authorization:
    type: simple
    acls:
      - resource: {type: cluster, name: my-cluster, patternType: prefix}
        operations: [Describe]
        host:
---
settings: {ringlog.acl.mode: log, log.retention.ms: 6.048e+08}
";
    let input = dir.path().join("in");
    fs::create_dir(&input).unwrap();
    fs::write(input.join("all.yaml"), rendered).unwrap();
    fs::write(input.join("kustomization.yaml"), "resources:\n- all.yaml\n").unwrap();
    let run = |flag: &str| broker.cli(&["apply", flag, input.to_str().unwrap()]).done();
    assert!(run("--yes").err.contains("kustomization.yaml is ignored"));
    assert_eq!(run("--check").out, "no changes\n");
    let pruned = broker.cli(&["apply", "--yes", "--prune", "topics", "--all-names", input.to_str().unwrap()]);
    assert!(pruned.status == Some(1) && pruned.err.contains("kubectl kustomize"), "{pruned:?}");
    let exported = export(&broker);
    for part in [
        "log.retention.ms: 604800000\n",
        "partitions: 2\n",
        "retention.ms: 86400000\n      segment.bytes: 1073741824\n",
        "name: plain\n",
        "resource: cluster\nquotas:\n  - user: u\n    producer_byte_rate: 1048576\n",
    ] {
        assert!(exported.contains(part), "{part}: {exported}");
    }
}

#[test]
fn what_other_clients_stored_is_exported_and_applies_to_another_cluster() {
    let (_dir, source) = start();
    done(apply(&source, "--yes", "settings: {ringlog.acl.mode: log}"));
    let (topic, literal, prefixed, read, allow) = (2, 3, 4, 3, 3);
    let acls = [
        ("foo*", literal, "User:a", "*"),
        ("*", prefixed, "User:a", "*"),
        ("t ", literal, "User: a\t", "*"),
        ("t", literal, "User:a", "db.example"),
    ];
    let acls =
        acls.map(|(name, pattern, principal, host): (&'static str, i8, &'static str, &'static str)| {
            AclCreation::default()
                .with_resource_type(topic)
                .with_resource_name(name.into())
                .with_resource_pattern_type(pattern)
                .with_principal(principal.into())
                .with_host(host.into())
                .with_operation(read)
                .with_permission_type(allow)
        });
    let mut client = source.client();
    let created = client.call(&CreateAclsRequest::default().with_creations(acls.into()), 3);
    assert!(created.results.iter().all(|it| it.error_code == 0), "{created:?}");
    let user = EntityData::default().with_entity_type("user".into()).with_entity_name(Some("*".into()));
    let rate = OpData::default().with_key("producer_byte_rate".into()).with_value(i64::MAX as f64);
    let quota = EntryData::default().with_entity(vec![user]).with_ops(vec![rate]);
    let altered = client.call(&AlterClientQuotasRequest::default().with_entries(vec![quota]), 1);
    assert_eq!(altered.entries[0].error_code, 0);

    let ((_dir, target), exported) = (start(), export(&source));
    let typed = apply(&target, "--yes", &exported.replace("    verbatim: true\n", ""));
    assert_eq!((typed.status, typed.err.matches("`verbatim: true`").count()), (Some(1), 5), "{typed:?}");
    done(apply(&target, "--yes", &exported));
    assert_eq!(export(&target), exported);
    done(apply(&target, "--check", &source.cli(&["export", "--json"]).done().out));
}

#[test]
fn acls_that_were_stored_while_off_are_pruned_before_enforcement() {
    let (_dir, broker) = start();
    let file = |mode: &str, user: &str| {
        let acl = format!("{{principal: User:{user}, resource: group, name: g, operations: [read]}}");
        format!("settings: {{ringlog.acl.mode: {mode}}}\nacls: [{acl}]")
    };
    done(apply(&broker, "--yes", &file("log", "old")));
    done(apply(&broker, "--yes", "settings: {ringlog.acl.mode: off}"));
    let ran = done(apply(&broker, "--yes --json --prune acls --all-names", &file("enforce", "new"))).json();
    let actions = Vec::from_iter(ran["changes"].as_array().unwrap().iter().map(|it| it["action"].clone()));
    assert_eq!(actions, ["change", "create", "delete", "change"]);
    assert!(!export(&broker).contains("User:old"));
}

#[test]
fn level_14_changes_roles_and_acls_in_several_requests() {
    let data = SINGLE.extract(1);
    let broker = Start::new(data.path()).args(&["--upgrade"]).set(ADMIN.0, ADMIN.1).ready();
    let file = |member: &str, operation: &str| {
        format!(
            "settings: {{ringlog.acl.mode: enforce}}
roles: [{{name: r, members: [User:{member}]}}]
acls:
  - {{principal: Role:r, resource: topic, name: t, operations: [{operation}]}}
  - {{principal: Role:r, resource: topic, name: u, operations: [all], permission: deny}}"
        )
    };
    for text in [file("a", "read"), file("b", "write")] {
        done(apply(&broker, "--yes --prune acls --all-names", &text));
    }
    let exported = export(&broker);
    assert!(exported.contains("User:b") && exported.contains("[write]"), "{exported}");
    assert!(["User:a", "read", "placeholder"].iter().all(|it| !exported.contains(it)), "{exported}");
}

#[test]
fn a_team_applies_its_part_and_no_export_is_silently_incomplete() {
    let secured = Secured::start(&[ADMIN]);
    let as_alice = |line: &str| secured.run("SASL_SSL", &format!("{line} {ALICE}"));
    let platform = "
settings: {ringlog.acl.mode: enforce}
topics: [{name: b}, {name: a-secret}]
acls:
  - {principal: User:alice, resource: topic, name: a-, pattern: prefixed, operations: [all]}
  - {principal: User:alice, resource: cluster, operations: [describe]}
";
    done(apply(&secured.broker, "--yes", platform));
    let acl = "acls: [{principal: User:alice, resource: topic, name: a-secret, operations: [all], permission: deny}]";
    fs::write(secured.dir.path().join("topics.yaml"), "topics: [{name: a-1}]").unwrap();
    fs::write(secured.dir.path().join("acls.yaml"), acl).unwrap();

    let both = as_alice("apply --yes DIR/topics.yaml DIR/acls.yaml");
    assert_fails(&both, 1, &["CLUSTER_AUTHORIZATION_FAILED", "nothing was changed"]);
    assert_fails(&as_alice("apply --check DIR/acls.yaml"), 3, &["not validated"]);
    done(as_alice("apply --yes DIR/topics.yaml"));
    fs::write(secured.dir.path().join("hidden.yaml"), "deleted_topics: [b]").unwrap();
    assert_fails(&as_alice("apply --yes DIR/hidden.yaml"), 1, &["topic `b` may still exist"]);
    assert_fails(&as_alice("export"), 1, &["--only"]);
    assert_fails(&as_alice("export --only topics"), 1, &["may not describe `*`"]);
    assert!(done(as_alice("export --only topics --prefix a-")).out.contains("a-secret"));
    done(apply(&secured.broker, "--yes", acl));
    assert_fails(&as_alice("export --only topics --prefix a-"), 1, &["may not describe `a-secret`"]);
    assert!(as_alice("export --only topics --allow-hidden").done().out.contains("a-1"));
}

#[test]
fn the_manuals_two_teams_get_their_access_rules_and_leaders() {
    let page = include_str!("../../docs/operating/teams.md");
    let blocks = |language: &str| {
        let rests = page.split("```").skip(1).step_by(2);
        Vec::from_iter(rests.filter_map(|block| block.strip_prefix(language)))
    };
    let settings = ["super.users=User:ANONYMOUS", "ringlog.acl.mode=log", "ringlog.balance.delay.ms=0"];
    let (cluster, dir) = (Cluster::start_with(3, &settings), folder());
    cluster.agreed();
    let broker = cluster.broker(1);
    await_level(broker);
    for (name, text) in ["platform", "shop", "billing"].into_iter().zip(blocks("yaml")) {
        fs::write(dir.path().join(format!("{name}.yaml")), text).unwrap();
    }
    let run = |line: &str| {
        let line = line.replace("cluster/", &format!("{}/", dir.path().display()));
        broker.cli(&Vec::from_iter(line.split_whitespace().skip(1)))
    };
    let outputs = Vec::from_iter(blocks("sh")[0].trim().lines().map(|line| run(line).done().out));
    assert!(outputs[2] == "no changes\n" && outputs[3].contains("Role:billing"), "{outputs:?}");
    eventually("the rack leads", || cluster.leaders(1, "shop.orders").iter().all(|(leader, _)| *leader == 2));
    assert_fails(&run("ringlog topic create scratch --replication-factor 3"), 1, &["name.pattern"]);
    // Validation finds the protected topic, so the other one is not created.
    let pruning = apply(
        broker,
        "--yes --prune topics --prefix billing.",
        "topics: [{name: billing.new, replication_factor: 3}]",
    );
    assert_fails(&pruning, 1, &["protected.topics", "nothing was changed"]);
    done(apply(broker, "--yes --prune settings --prefix ringlog.topic.policy.", "settings: {}"));
    let left = export(broker);
    assert!(left.contains("protected.topics") && !left.contains("name.pattern"), "{left}");
}
