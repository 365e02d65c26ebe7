//! What can happen to `_schemas`: compaction, backup, migration, deletion, wrong settings and another registry.

use super::{LIFT, NO_BODY, assert_error, cli, numbered, register, script, start, words};
use crate::security_commands::await_level;
use ringlog_machine::base::error::ErrorCode;
use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::registry::Registry;
use ringlog_tests::requests::Resource;

const SERVE: &str = "registry serve --listen 127.0.0.1:0";
const CREATE: &str = "topic create _schemas --config cleanup.policy=compact";

#[test]
fn a_deleted_id_stays_used_after_compaction_and_a_restart() {
    let dir = folder();
    let broker = start(dir.path()).set("log.cleaner.backoff.ms", 100).ready();
    cli(&broker, &format!("{CREATE} --config max.compaction.lag.ms=1 --config delete.retention.ms=0"));
    script(
        &Registry::start(&broker.address, &[]),
        r#"POST /subjects/kept/versions 1 => {"id":1}
        POST /subjects/gone/versions 2 => {"id":2}
        DELETE /subjects/gone => [1]
        DELETE /subjects/gone?permanent=true => [1]"#,
    );
    eventually("compaction", || !cli(&broker, "consume _schemas --exit-at-end").contains("gone"));
    let registry = Registry::start(&broker.address, &[]);
    assert_eq!(register(&registry, "kept", &numbered(3))["id"], 3);
    broker.kill();
    script(
        &registry,
        r#"GET /schemas/ids/1 => {}
        GET /subjects/kept/versions/2 => {"id":3}
        GET /schemas/ids/4 => !50001"#,
    );
}

#[test]
fn old_records_decode_after_a_restore_and_after_a_migration() {
    let dir = folder();
    let [source, restored, migrated] = ["a", "b", "c"].map(|name| start(&dir.path().join(name)).ready());
    // A running registry does not create the topic, and notices its arrival.
    let registries = [&source, &restored, &migrated].map(|broker| Registry::start(&broker.address, &[]));
    (1..=2)
        .for_each(|number| assert_eq!(register(&registries[0], "t-value", &numbered(number))["id"], number));
    let _ = source.cli_fed(&words("produce t --raw"), "\0\0\0\0\x02\x54\n").done();

    let backup = format!("file://{}", dir.path().join("backup").display());
    cli(&source, &format!("backup create {backup}"));
    cli(&restored, &format!("restore {backup}"));

    let migrate = |step| format!("migrate --refresh 100ms {step} --from {}", source.address);
    let _mirror = migrated.cli_started(&words(&migrate("")));
    eventually("the mirror has the id", || {
        registries[2].call("GET /schemas/ids/2", NO_BODY)["schema"].is_string()
    });
    assert_error(&register(&registries[2], "t-value", &numbered(9)), 50001, "migrate cutover");
    cli(&migrated, &migrate("cutover --quiet-period 100ms"));

    drop(source);
    for (broker, registry) in [&restored, &migrated].into_iter().zip(&registries[1..]) {
        let decoded = cli(broker, &format!("consume t --exit-at-end --schema-registry {}", registry.url));
        assert_eq!(decoded.trim(), r#"{"total":42}"#);
        script(registry, r#"POST /subjects/t-value/versions 3 => {"id":3,"version":3}"#);
    }
}

#[test]
fn a_kafka_client_cannot_make_the_registry_lose_an_id() {
    let dir = folder();
    let broker = start(dir.path()).ready();
    await_level(&broker);
    assert_eq!(register(&Registry::start(&broker.address, &[]), "charged", &numbered(1))["id"], 1);
    let (mut client, refused) = (broker.client(), ErrorCode::POLICY_VIOLATION.0);
    assert_eq!(client.delete_topic("_schemas"), refused);
    for change in [
        ("cleanup.policy", Some("compact,delete")),
        ("cleanup.policy", None),
        ("unclean.leader.election.enable", Some("true")),
        ("ringlog.durability", Some("async")),
    ] {
        assert_eq!(client.alter(Resource::Topic, "_schemas", &[change]), refused, "{change:?}");
    }
    let forced = broker.cli(&words("topic alter _schemas --partitions 2 --force"));
    assert!(forced.failed().contains("unprotected.topics"), "{forced:?}");

    // Other topics can still have these defaults.
    cli(&broker, "topic alter _schemas --delete-config unclean.leader.election.enable");
    cli(&broker, "cluster config set ringlog.durability=async unclean.leader.election.enable=true");
    let described = cli(&broker, "topic describe _schemas --all-configs");
    for (name, value) in [("ringlog.durability", "commit"), ("unclean.leader.election.enable", "false")] {
        assert!(described.lines().any(|line| line.contains(name) && line.contains(value)), "{described}");
    }
    assert_eq!(register(&Registry::start(&broker.address, &[]), "refunded", &numbered(2))["id"], 2);
}

#[test]
fn a_deleted_or_replaced_topic_stops_changes_until_it_is_restored() {
    let dir = folder();
    let broker = start(&dir.path().join("data")).ready();
    let (registry, backup) = (Registry::start(&broker.address, &[]), dir.path().join("backup"));
    register(&registry, "a", &numbered(1));
    cli(&broker, &format!("backup create file://{}", backup.display()));
    cli(&broker, LIFT);
    broker.client().delete_topic("_schemas");
    assert_error(&register(&registry, "a", &numbered(2)), 50001, "was deleted");
    cli(&broker, CREATE);
    assert_error(&register(&registry, "a", &numbered(2)), 50001, "was replaced");
    script(&registry, "GET /schemas/ids/1 => {}");
    broker.client().delete_topic("_schemas");
    cli(&broker, &format!("restore file://{}", backup.display()));
    script(&registry, r#"POST /subjects/a/versions 2 => {"id":2}"#);
}

#[test]
fn a_topic_that_can_lose_or_reorder_records_is_refused() {
    let dir = folder();
    let broker = start(dir.path()).ready();
    let registry = Registry::start(&broker.address, &[]);
    let refusal = |flags| broker.cli(&words(&format!("{SERVE} {flags}"))).err;
    cli(&broker, "topic create wide --partitions 2 --config cleanup.policy=compact");
    assert!(refusal("--topic wide").contains("2 partitions"));
    cli(&broker, "topic create _schemas");
    let fix = "topic alter _schemas --config cleanup.policy=compact";
    assert!(refusal("").contains(fix));
    assert_error(&register(&registry, "a", &numbered(1)), 50001, fix);

    let _ = broker.cli_fed(&words("produce _schemas -k x"), "1\n").done();
    assert_eq!(broker.client().delete_records("_schemas", 0, 1).0, ErrorCode::POLICY_VIOLATION.0);
    cli(&broker, LIFT);
    broker.client().delete_records("_schemas", 0, 1);
    cli(&broker, "cluster config unset ringlog.topic.policy.unprotected.topics");
    cli(&broker, fix);
    assert!(refusal("").contains("were deleted"));
    let _ = broker.cli_fed(&words("produce _schemas -k x"), "2\n").done();
    let registry = Registry::start(&broker.address, &[]);
    let refused = register(&registry, "a", &numbered(1));
    assert_error(&refused, 50001, "the highest id is unknown");
    let key = refused["message"].as_str().unwrap().split(' ').find(|it| it.contains("keytype")).unwrap();
    let _ = broker.cli_fed(&["produce", "_schemas", "-k", key], r#"{"id":100}"#).done();
    assert_eq!(register(&registry, "a", &numbered(1))["id"], 101);
}

#[test]
fn changes_wait_until_the_other_registry_has_stopped() {
    let dir = folder();
    let broker = start(dir.path()).set("group.initial.rebalance.delay.ms", 0).ready();
    cli(&broker, CREATE);
    let line = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}|{"id":40,"schema":"\"int\""}"#;
    let _ = broker.cli_fed(&words("produce _schemas -K |"), line).done();
    let member = broker.cli_started(&words("consume _schemas --group schema-registry --from earliest"));
    member.wait_out("schema");
    let registry = Registry::start(&broker.address, &[]);
    script(&registry, r#"POST /subjects/a/versions {"schema":"\"int\""} => {"id":40}"#);
    assert_error(&register(&registry, "b", &numbered(1)), 50001, "another registry");
    member.interrupt();
    let _ = member.end();
    script(&registry, r#"POST /subjects/b/versions 1 => {"id":41}"#);
}

#[test]
fn the_start_reports_what_an_inherited_topic_has_that_cannot_be_served() {
    let dir = folder();
    let broker = start(dir.path()).ready();
    cli(&broker, CREATE);
    let line = r#"{"keytype":"CONFIG","subject":"a","magic":0}|{"validateFields":true}"#;
    let _ = broker.cli_fed(&words("produce _schemas -K |"), line).done();
    let registry = Registry::start(&broker.address, &[]);
    registry.process.wait_err("'a' has the unsupported setting validateFields");
    script(
        &registry,
        r#"POST /subjects/a/versions 1 => !42205
        PUT /config/a {"validateFields":false} => {}
        POST /subjects/a/versions 1 => {"id":1}"#,
    );
}
