//! `ringlog apply` changes ACLs and roles while clients run.

use super::*;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::Acl;
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

impl Secured {
    fn apply(&self, flags: &str, text: &str) -> Ran {
        self.broker.cli_fed(&Vec::from_iter(["apply", "-"].into_iter().chain(flags.split(' '))), text)
    }
}

fn may_read(client: &mut Client, topic: &str) -> bool {
    client.fetch(topic, 0, 0).error_code != TOPIC_DENIED
}

/// Each round changes the role's members and replaces its grants. The role also denies, so no order of steps would do.
fn team(round: usize) -> String {
    let (member, operation) = [("x", "all"), ("y", "read, alter, describe")][round % 2];
    format!(
        "roles: [{{name: team, members: [User:alice, User:{member}]}}]
acls:
  - {{principal: Role:team, resource: topic, name: t, operations: [{operation}]}}
  - {{principal: Role:team, resource: cluster, operations: [{operation}]}}
  - {{principal: Role:team, resource: topic, name: secret, operations: [all], permission: deny}}"
    )
}

#[test]
fn a_client_and_the_pipeline_keep_the_access_that_both_files_give() {
    let secured = Secured::start(&["t"]);
    _ = secured.apply("--yes", &team(0)).done();
    secured.broker.client().produce("t", 0, record(b"x"));
    let password = secured.data.path().join("password");
    std::fs::write(&password, "pw").unwrap();
    let (address, file) = (secured.broker.listener("USERS"), secured.data.path().join("team.yaml"));
    let line = format!(
        "apply {} --yes --prune acls,roles --all-names -b {address} -X security.protocol=SASL_PLAINTEXT \
         --sasl-mechanism PLAIN --sasl-user alice --sasl-password-file {}",
        file.display(),
        password.display()
    );
    let apply_as_alice = |round| {
        std::fs::write(&file, team(round)).unwrap();
        ringlog_tests::cli::run(&Vec::from_iter(line.split(' ')))
    };
    let (mut alice, is_done) = (secured.login("alice"), AtomicBool::new(false));
    let (runs, refusals) = thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let reads =
                std::iter::from_fn(|| (!is_done.load(Ordering::Relaxed)).then(|| may_read(&mut alice, "t")));
            reads.filter(|is_allowed| !is_allowed).count()
        });
        let runs = Vec::from_iter((1..=4).map(apply_as_alice));
        is_done.store(true, Ordering::Relaxed);
        (runs, reader.join().unwrap())
    });
    assert!(runs.iter().all(|ran| ran.status == Some(0)), "{runs:?}");
    assert_eq!(refusals, 0);

    let lines = crate::audit::lines(secured.data.path(), "admin");
    let lines = Vec::from_iter(lines.iter().filter(|line| line["principal"] == "User:alice"));
    assert!(lines.len() == 4 && lines.iter().all(|line| line["api"] == "AlterAccess"), "{lines:?}");
    let removal = json!({
        "change": "delete", "principal": "Role:team", "host": "*", "permission": "ALLOW", "operation": "ALL",
        "resource_type": "TOPIC", "pattern_type": "LITERAL", "resource": "t",
    });
    for item in [removal, json!({ "operation": "add", "role": "team", "member": "User:y" })] {
        assert!(lines[0]["items"].as_array().unwrap().contains(&item), "{lines:?}");
    }
}

#[test]
fn a_declared_role_has_exactly_its_members_and_a_kafka_user_exactly_its_acls() {
    let secured = Secured::start(&["t", "u"]);
    let file = |members: &str, spec: &str| {
        format!(
            "roles: [{{name: team, members: [{members}]}}]
acls: [{{principal: Role:team, resource: topic, name: t, operations: [read]}}]
---
{{apiVersion: kafka.strimzi.io/v1, kind: KafkaUser, metadata: {{name: bob}}, spec: {spec}}}"
        )
    };
    let grant =
        "{authorization: {type: simple, acls: [{resource: {type: topic, name: u}, operation: Read}]}}";
    _ = secured.apply("--yes", &file("User:alice", grant)).done();
    secured.run("acl add --principal Role:team --principal User:carol --operation read --topic other");
    secured.run("acl add --principal User:CN=bob --operation read --topic other");
    let (mut alice, mut bob) = (secured.login("alice"), secured.login("bob"));
    assert!(may_read(&mut alice, "t") && may_read(&mut bob, "u"));

    for dropped in [file("", grant), file("User:alice", "{}")] {
        assert_eq!(secured.apply("--check", &dropped).status, Some(3), "{dropped}");
    }
    _ = secured.apply("--yes", &file("", "{}")).done();
    assert!(!may_read(&mut alice, "t") && !may_read(&mut bob, "u"));
    assert_eq!(secured.run("acl list --topic other --json").json()["acls"].as_array().unwrap().len(), 2);
}

#[test]
fn a_drift_check_finds_a_declared_roles_grant_outside_the_prefixes() {
    let secured = Secured::start(&[]);
    let file = "roles: [{name: shop, members: [User:alice]}]\nacls: []";
    let apply = |flag: &str| secured.apply(&format!("{flag} --prune acls,roles --prefix shop"), file);
    _ = apply("--yes").done();
    secured.run("acl add --principal Role:shop --deny --operation all --topic billing");
    _ = apply("--check").done();

    secured.run("acl add --principal Role:shop --operation all --topic *");
    // Another team's file may have granted it, so it stays.
    _ = apply("--yes").done();
    let checked = apply("--check");
    assert!(checked.status == Some(3) && checked.err.contains("Role:shop allow all topic *"), "{checked:?}");
    _ = secured.apply("--check", file).done();
}

#[test]
fn alter_access_checks_acls_as_create_acls_does() {
    let mut secured = Secured::start(&[]);
    let error = |admin: &mut Client, host: &str| {
        let acl = Acl { host: host.to_owned(), ..Acl::example(PatternType::Literal, "t") };
        let roles = json!([{ "create": { "role": "r", "members": [] } }]);
        let body = json!({ "roles": roles, "create_acls": [acl], "delete_acls": [] }).to_string();
        let response = crate::export::call_raw(admin, 20_015, body.as_bytes());
        serde_json::from_slice::<serde_json::Value>(&response).unwrap()["Err"]["code"].clone()
    };
    assert_eq!(error(&mut secured.admin, "10.0.0.0/33"), ErrorCode::INVALID_REQUEST.0);
    secured.run("acl mode off");
    assert_eq!(error(&mut secured.admin, "*"), ErrorCode::SECURITY_DISABLED.0);
    assert_eq!(secured.run("role list --json").json(), json!({ "roles": [] }));
}
