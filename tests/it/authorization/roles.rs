//! Roles and groups: the commands, open connections, and the explanation of a decision.

use super::*;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::requests::{FETCH, fetch, produce, produced};
use serde_json::{Value, json};

#[test]
fn a_principal_that_matches_no_client_is_refused() {
    let mut secured = Secured::start(&[]);
    for (line, reason) in [
        ("--principal Team:eng", "does not evaluate"),
        ("--user group:eng", "does not evaluate"),
        ("--principal Group:*", "only User:*"),
        ("--principal Role:missing", "ringlog role create missing"),
    ] {
        let ran = secured.try_run(&format!("acl add {line} --deny --operation read --topic t"));
        assert!(ran.status != Some(0) && ran.err.contains(reason), "{line}: {ran:?}");
    }
    for line in ["quota set --user Group:eng producer_byte_rate=1MB", "user create Role:ops --generate"] {
        assert!(secured.try_run(line).misused().contains("is not a user"), "{line}");
    }
    assert!(
        secured.try_run("quota set --user User:* producer_byte_rate=1MB").misused().contains("no wildcard")
    );
    let invalid_request = 42;
    assert_eq!(secured.create(Permission::Deny, "Team:eng", Read, on_topic("t")), invalid_request);

    secured.run(
        "acl add --principal Group:eng --principal urn:a --user User:Group:b --deny --operation read --topic t",
    );
    let listed = secured.run("acl list --json");
    assert!(listed.err.contains("add them again for Group:b"), "{listed:?}");
    let listed = listed.json();
    let principals = Vec::from_iter(listed["acls"].as_array().unwrap().iter().map(|it| &it["principal"]));
    assert_eq!(json!(principals), json!(["Group:eng", "User:Group:b", "User:urn:a"]));
}

#[test]
fn roles_are_created_changed_and_deleted() {
    let secured = Secured::start(&[]);
    for line in ["role create ops alice Group:/eng", "role add ops bob", "role remove Role:ops User:alice"] {
        secured.run(line);
    }
    let roles = json!({ "roles": [{ "role": "ops", "members": ["Group:/eng", "User:bob"] }] });
    assert_eq!(secured.run("role list --json").json(), roles);
    secured.run("acl add --principal Role:ops --deny --operation read --topic t");
    for (line, reason) in [
        ("role create ops", "already exists"),
        ("role add other bob", "does not exist"),
        ("role add ops Role:ops", "only users and groups"),
        ("role add ops *", "name it in the ACL"),
        ("role delete ops", "ACLs name Role:ops"),
    ] {
        let ran = secured.try_run(line);
        assert!(ran.status != Some(0) && ran.err.contains(reason), "{line}: {ran:?}");
    }
    for line in ["acl remove --principal Role:ops --all", "role delete ops", "role delete ops --if-exists"] {
        secured.run(line);
    }
    assert_eq!(secured.run("role list --json").json(), json!({ "roles": [] }));
    let lines = crate::audit::lines(secured.data.path(), "admin");
    let removal = json!([{ "operation": "remove", "role": "ops", "member": "User:alice" }]);
    assert!(lines.iter().any(|line| line["api"] == "AlterRoles" && line["items"] == removal), "{lines:?}");
}

/// What a client has been allowed before, and has therefore been cached: a produce, a transactional produce, and the idle
/// partition of a fetch session.
struct Cached {
    client: Client,
    session: Option<(i32, i32)>,
}

impl Cached {
    fn denials(&mut self) -> [bool; 3] {
        let mut batch = BatchBuilder::new(Codec::None).producer(0, 0, 0).transactional(true, false);
        batch.push(0, None, Some(b"x"), &[]);
        let transactional = produce(-1, &[("t", 0, batch.build(0, -1).into())]);
        let transactional = self.client.call(&transactional.with_transactional_id(Some(text("x").into())), 9);
        let (id, epoch) = self.session.unwrap_or_default();
        let partitions = &[("idle", 0, 0)][..usize::from(epoch == 0)];
        let fetched =
            self.client.call(&fetch(1, 1, partitions).with_session_id(id).with_session_epoch(epoch), FETCH);
        self.session = Some((fetched.session_id, epoch + 1));
        [
            self.client.produce("t", 0, record(b"x")).0 == TOPIC_DENIED,
            produced(&transactional)[0].0 == TRANSACTION_DENIED,
            codes(&fetched) == [TOPIC_DENIED],
        ]
    }
}

#[test]
fn an_open_connection_follows_its_roles_and_its_latest_token() {
    let secured = Secured::start(&["t", "idle"]);
    secured.run("role create ops Group:/eng");
    secured.run("acl add --principal Role:ops --operation all --topic * --transactional-id x");
    let mut alice = Cached { client: secured.login_in("alice", &["/eng"]), session: None };
    let mut expect = |change: &dyn Fn(&mut Client), is_denied: bool| {
        change(&mut alice.client);
        // The repetitions let the fetch session become idle.
        (0..3).for_each(|_| assert_eq!(alice.denials(), [is_denied; 3]));
    };
    expect(&|_| {}, false);
    expect(&|client| secured.renew(client, "alice", &["other"]), true);
    expect(&|client| secured.renew(client, "alice", &["other", "/eng"]), false);
    expect(&|_| drop(secured.run("role remove ops Group:/eng")), true);
    expect(&|_| drop(secured.run("role add ops alice")), false);

    for name in ["Role:ops", "ops", "Group:/eng"] {
        let mut client = secured.login_in(name, &["alice", "User:alice", "Role:ops", "ops"]);
        assert_eq!(client.produce("t", 0, record(b"x")).0, TOPIC_DENIED, "{name}");
    }
}

/// The registry reads a subject's permissions from the authorized operations of a Metadata response.
#[test]
fn groups_and_roles_cover_subjects() {
    let secured = Secured::start(&[]);
    secured.run("role create ops Group:eng");
    secured.run("acl add --principal Role:ops --operation read,write --subject orders");
    secured.run("acl add --principal Group:guests --deny --operation write --subject *");
    let request = metadata(&[":subject:orders"])
        .with_allow_auto_topic_creation(false)
        .with_include_topic_authorized_operations(true);
    let operations =
        |groups| secured.login_in("alice", groups).call(&request, 12).topics[0].topic_authorized_operations;
    assert_eq!(operations(&["eng"]), bits(&[Read, Write, Describe]));
    assert_eq!(operations(&["eng", "guests"]), bits(&[Read, Describe]));
}

#[test]
fn the_listing_has_every_acl_that_the_authorizer_applies() {
    let secured = Secured::start(&[]);
    for line in [
        "--user alice --operation read --topic t --host 127.0.0.0/8",
        "--user alice --deny --operation read --topic t --host 0:0:0:0:0:0:0:1",
        "--user alice2 --operation all --topic * --host 10.0.0.1",
    ] {
        secured.run(&format!("acl add {line}"));
    }
    for (options, hosts) in [
        ("--user alice --host 127.0.0.1", json!(["127.0.0.0/8"])),
        ("--host ::ffff:127.0.0.1", json!(["127.0.0.0/8"])),
        ("--user alice --host ::1", json!(["0:0:0:0:0:0:0:1"])),
        ("--user alice --host 10.0.0.1", json!([])),
        ("--user alice --topic t --operation describe", json!(["127.0.0.0/8"])),
        ("--user alice --operation all", json!(["0:0:0:0:0:0:0:1", "127.0.0.0/8"])),
        ("--subject *", json!(["10.0.0.1"])),
    ] {
        let listed = secured.run(&format!("acl list --effective --json {options}")).json();
        let found = listed["acls"].as_array().unwrap().iter().map(|it| it["host"].clone());
        assert_eq!(found.collect::<Value>(), hosts, "{options}");
    }
    for hosts in ["10.0.0.0/8", "::1 --host 127.0.0.1"] {
        let ran = secured.try_run(&format!("acl list --effective --user alice --host {hosts}"));
        assert!(ran.misused().contains("one IP address"), "{hosts}");
    }
}

#[test]
fn the_listing_and_the_audit_log_name_the_acl_and_the_role_that_decide() {
    let secured = Secured::start(&["t"]);
    for line in [
        "role create ops alice",
        "role create guests Group:/guests",
        "acl add --principal Role:ops --operation write,delete --topic t",
        "acl add --principal Role:guests --deny --operation write --topic *",
    ] {
        secured.run(line);
    }
    let decisions = |options: &str| {
        let listed = secured.run(&format!("acl list --effective --topic t --json {options}")).json();
        let summary = |it: &Value| {
            json!([it["operation"], it["allowed"], it["acl"]["principal"], it["acl"]["through"]])
        };
        listed["decisions"].as_array().unwrap().iter().map(summary).collect::<Value>()
    };
    let delete = json!(["delete", true, "Role:ops", "User:alice"]);
    assert_eq!(decisions("--user alice"), json!([["write", true, "Role:ops", "User:alice"], delete]));
    assert_eq!(
        decisions("--user alice --member-of /guests"),
        json!([["write", false, "Role:guests", "Group:/guests"], delete])
    );
    assert_eq!(decisions("--user bob --operation read"), json!([["read", false, null, null]]));
    secured.run("acl add --user carol --operation create --cluster");
    let all = decisions("--user carol --operation all");
    let allowed = Vec::from_iter(all.as_array().unwrap().iter().filter(|it| it[1] == true));
    assert_eq!(json!(allowed), json!([["create", true, "User:carol", null]]));
    assert!(
        secured
            .run("acl list --effective --user ANONYMOUS --cluster --operation alter")
            .out
            .contains("super.users")
    );

    let mut alice = secured.login_in("alice", &["/guests"]);
    assert_eq!((alice.produce("t", 0, record(b"x")).0, alice.delete_topic("t")), (TOPIC_DENIED, 0));
    let names = |acl: &Value, role: &str, member: &str| acl["principal"] == role && acl["through"] == member;
    let deletion = crate::audit::lines(secured.data.path(), "admin").pop().unwrap();
    assert!(names(&deletion["acls"][0], "Role:ops", "User:alice"), "{deletion}");
    eventually("the denial is audited", || {
        let lines = crate::audit::lines(secured.data.path(), "access");
        lines
            .iter()
            .any(|line| line["api"] == "Produce" && names(&line["acl"], "Role:guests", "Group:/guests"))
    });
}
