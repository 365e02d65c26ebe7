//! The audit log records admin requests, logins and denials, shows no secret, and survives a full disk.

use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::*;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{Resource, create_topic, record, topic};
use ringlog_tests::sasl;
use ringlog_tests::small_disk::with_small_disk;
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::path::Path;

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

/// The complete lines of the first file of a series.
pub(crate) fn lines(data: &Path, series: &str) -> Vec<Value> {
    let text = fs::read_to_string(data.join(format!("audit/{series}-00000001.jsonl"))).unwrap_or_default();
    let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    complete.map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The number of logins or denials that have these fields.
fn count(data: &Path, fields: &Value) -> u64 {
    let has_fields =
        |line: &&Value| fields.as_object().unwrap().iter().all(|(key, value)| line[key] == *value);
    lines(data, "access").iter().filter(has_fields).map(|line| line["count"].as_u64().unwrap()).sum()
}

/// Logs in with PLAIN.
fn login(broker: &Broker, user: &str, password: &str) -> Option<Client> {
    let mut client = broker.client();
    sasl::login(&mut client, "PLAIN", user, password).ok().map(|_| client)
}

#[test]
fn admin_requests_logins_and_denials_are_recorded_without_secrets() {
    let (data, config) = (folder(), folder());
    let (data, users) = (data.path(), [("admin", "secret-of-admin"), ("bob", "secret-of-bob")]);
    let broker = sasl::with_users(Start::new(data), config.path(), &users)
        .args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"])
        .set("ringlog.acl.mode", "enforce")
        .set("super.users", "User:admin")
        .ready();
    assert!(login(&broker, "bob", "secret-but-wrong").is_none());
    let mut bob = login(&broker, "bob", "secret-of-bob").unwrap();
    assert_eq!(bob.call(&create_topic("denied", 1, &[]), 7).topics[0].error_code, TOPIC_AUTHORIZATION_FAILED);

    let mut admin = login(&broker, "admin", "secret-of-admin").unwrap();
    admin.call(&create_topic("validated", 1, &[]).with_validate_only(true), 7);
    admin.create_topic("t", 2, &[("retention.ms", "5000")]);
    let acl = AclCreation::default().with_principal("User:bob".into()).with_host("*".into());
    let acl = acl.with_resource_type(2).with_resource_name("t".into()).with_resource_pattern_type(3);
    admin.call(
        &CreateAclsRequest::default().with_creations(vec![acl.with_operation(4).with_permission_type(3)]),
        3,
    );
    let credential = ScramCredentialUpsertion::default().with_name("carol".into()).with_mechanism(1);
    let credential = credential.with_iterations(4096).with_salt("secret-salt".into());
    let credential = credential.with_salted_password("secret-of-carol-0123456789abcdef".into());
    admin.call(&AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]), 0);
    assert_ne!(admin.alter(Resource::Broker, "", &[("ssl.key.password", Some("secret-of-a-key"))]), 0);

    // Each line was written before its response.
    let recorded = lines(data, "admin");
    let apis: Vec<_> = recorded.iter().map(|line| line["api"].as_str().unwrap()).collect();
    assert_eq!(apis, ["CreateTopics", "CreateAcls", "AlterUserScramCredentials", "IncrementalAlterConfigs"]);
    assert!(recorded.iter().all(|line| line["principal"] == "User:admin" && line["address"] == "127.0.0.1"));
    assert_eq!(recorded[0]["items"][0]["settings"], json!([{"name": "retention.ms", "value": "5000"}]));
    let acl = json!({"principal": "User:bob", "host": "*", "permission": "ALLOW", "operation": "WRITE",
        "resource_type": "TOPIC", "pattern_type": "LITERAL", "resource": "t"});
    assert_eq!(recorded[1]["items"], json!([acl]));
    assert_eq!(
        recorded[2]["items"],
        json!([{"operation": "set", "user": "carol", "mechanism": "SCRAM-SHA-256"}])
    );
    assert_eq!(recorded[3]["items"][0]["settings"][0]["value"], "[hidden]");

    for fields in [
        json!({"event": "login", "result": "failure", "user": "bob", "mechanism": "PLAIN"}),
        json!({"event": "login", "result": "success", "user": "bob"}),
        json!({"event": "denial", "enforced": true, "principal": "User:bob", "operation": "CREATE", "resource": "denied"}),
    ] {
        eventually(&format!("{fields} is recorded"), || count(data, &fields) == 1);
    }
    assert_eq!(broker.metric("ringlog_logins_total"), 3.0);
    assert!(broker.metric("ringlog_acl_denials_total") >= 1.0);
    broker.stop();

    assert_eq!(count(data, &json!({"event": "login"})), 3);
    for file in fs::read_dir(data.join("audit")).unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        assert!(!text.contains("secret-"), "{text}");
    }
    _ = run(&["check", "--data-dir", data.to_str().unwrap()]).done();
}

#[test]
fn a_plain_broker_has_no_audit_log_until_acls_are_turned_on() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    assert!(!data.path().join("audit").exists());
    assert_eq!(client.alter(Resource::Broker, "", &[("ringlog.acl.mode", Some("log"))]), 0);
    assert_eq!(client.delete_topic("t"), 0);
    assert_eq!(lines(data.path(), "admin").last().unwrap()["items"], json!([{"topic": "t"}]));
    broker.stop();
    assert!(count(data.path(), &json!({"event": "denial", "enforced": false, "resource": "t"})) >= 1);

    // The restarted broker appends to the same file.
    let broker = Start::new(data.path()).ready();
    broker.client().create_topic("u", 1, &[]);
    let recorded = lines(data.path(), "admin");
    let apis: Vec<_> = recorded.iter().map(|line| line["api"].as_str().unwrap()).collect();
    assert!(apis.ends_with(&["DeleteTopics", "CreateTopics"]), "{apis:?}");
    broker.stop();
}

#[test]
fn a_full_disk_stops_neither_admin_requests_nor_their_lines() {
    with_small_disk(|disk| {
        let start =
            Start::new(&disk.data()).set("wal.max.bytes", 16 << 20).set("ringlog.memory.bytes", 16 << 20);
        let broker = start.set("ringlog.audit.enable", true).set("ringlog.audit.file.bytes", 1 << 20).ready();
        let mut client = broker.client();
        client.create_topic("t", 1, &[]);
        let mut filler = fs::File::create(disk.mount_point().join("filler")).unwrap();
        for bytes in [1 << 20, 1 << 10] {
            while filler.write_all(&vec![1; bytes]).is_ok() {}
        }
        // This line needs new blocks.
        let names = (0..100).map(|n| topic(&format!("{n:0>200}"))).collect();
        client.call(&DeleteTopicsRequest::default().with_topic_names(names), 5);
        assert_eq!(client.delete_topic("t"), 0);
        assert_eq!(lines(&disk.data(), "admin").len(), 3);
        assert_eq!(broker.metric("ringlog_audit_dropped_lines_total"), 0.0);
        broker.kill();
    });
}

#[test]
fn the_uses_of_audited_topics_and_resets_are_recorded() {
    let (data, backup) = (folder(), folder());
    let broker = Start::new(data.path()).set("ringlog.audit.topics", "secret-*").ready();
    let mut client = broker.client();
    for topic in ["secret-a", "open"] {
        client.create_topic(topic, 2, &[]);
        (0..5).for_each(|_| assert_eq!(client.produce(topic, 1, record(b"x")).0, 0));
    }
    let (producer_id, url) = (client.producer_id().0, format!("file://{}/b", backup.path().display()));
    for line in [
        "consume open --exit-at-end",
        "consume secret-a --partition 1 --from 2 --exit-at-end",
        "search secret-a --key none",
        "group config set queue share.auto.offset.reset=earliest",
        "consume secret-a --share-group queue --count 5",
        &format!("backup create {url}"),
    ] {
        let _ = broker.cli(&line.split(' ').collect::<Vec<_>>()).done();
    }
    client.find_coordinator("g");
    let reset = crate::cluster::commit("g", 3);
    client.create_topic("t", 1, &[]);
    assert_eq!(client.call(&reset, 7).topics[0].partitions[0].error_code, 0);
    let expected = [
        "Export READ secret-a 1:0-4",
        "Fetch READ secret-a 1:2-4",
        "OffsetCommit COMMIT t g 0:3-3",
        "Produce WRITE secret-a 1:0-4",
        "SearchRecords SEARCH secret-a 1:0-4",
        "ShareFetch READ secret-a 1:0-4",
    ];
    let first_uses = || lines(data.path(), "records").iter().filter(|it| it["event"] == "first_use").count();
    eventually("every first use is written", || first_uses() >= expected.len());
    broker.stop();
    // An hour can end during the test, so the lines of a use are merged.
    let mut found = std::collections::BTreeMap::new();
    for line in lines(data.path(), "records").iter().filter(|line| line["event"] == "use") {
        let names = ["api", "operation", "topic", "group"].map(|key| line[key].as_str());
        for it in line["offsets"].as_array().unwrap() {
            let key =
                format!("{} {}", names.into_iter().flatten().collect::<Vec<_>>().join(" "), it["partition"]);
            let [first, last] = ["first", "last"].map(|end| it[end].as_i64().unwrap());
            let range = found.entry(key).or_insert((first, last));
            *range = (first.min(range.0), last.max(range.1));
        }
    }
    assert_eq!(
        Vec::from_iter(found.iter().map(|(key, (first, last))| format!("{key}:{first}-{last}"))),
        expected
    );
    assert_eq!(count(data.path(), &json!({"event": "producer_id", "producer_id": producer_id})), 1);
}

#[test]
fn a_list_of_audited_topics_that_would_audit_nothing_is_refused() {
    let data = folder();
    for (topics, enable, cause) in
        [(".*", "auto", "prefix"), ("a|b", "auto", "prefix"), ("a", "false", "no effect")]
    {
        let settings = [format!("ringlog.audit.topics={topics}"), format!("ringlog.audit.enable={enable}")];
        let start =
            ["start", "--listen=127.0.0.1:0", "--http=off", "--data-dir", data.path().to_str().unwrap()];
        let ran = run(&[&start[..], &["--set", &settings[0], "--set", &settings[1]]].concat());
        assert!(ran.status != Some(0) && ran.err.contains(cause), "{}", ran.err);
    }
}
