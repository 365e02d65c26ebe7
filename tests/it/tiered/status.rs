//! What commands and metrics show of tiered storage.

use super::{Remote, append, create, wait_archived, wait_local_start};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Running;
use serde_json::{Value, json};

fn tiers(broker: &Broker, topic: &str, partition: usize) -> Value {
    let mut document = broker.cli(&["topic", "describe", topic, "--json"]).json();
    document["topics"][0]["partitions"][partition]["tiered_storage"].take()
}

#[test]
fn ranges_lag_and_the_cause_of_an_outage_are_shown() {
    let (remote, data) = (Remote::new(), folder());
    let broker = remote.start(data.path()).shards(2).ready();
    let mut client = broker.client();
    // The last partition is on the second page of DescribeArchive.
    create(&mut client, "t", 501, 1, &[]);
    create(&mut client, "local", 1, 1, &[("remote.storage.enable", "false")]);
    append(&mut client, "t", 500, 0..3);
    wait_archived(&mut client, "t", 500, 3);
    wait_local_start(&mut client, "t", 500, 2);
    let found = tiers(&broker, "t", 500);
    let keys = ["remote_start_offset", "remote_end_offset", "local_end_offset", "lag_bytes"];
    assert_eq!(json!(keys.map(|key| &found[key])), json!([0, 3, 3, 0]), "{found}");
    assert!(found["local_start_offset"].as_i64() >= Some(2), "{found}");
    assert_eq!(tiers(&broker, "local", 0), Value::Null);
    let status = broker.cli(&["cluster", "status"]).done().out;
    assert!(status.contains(&format!("{}, 501 partitions, 1.2 MB archived", remote.url())), "{status}");
    eventually("the size is exported", || {
        found["remote_bytes"] == broker.metric("ringlog_remote_size_bytes")
    });

    remote.unmount();
    append(&mut client, "t", 500, 3..4);
    for name in ["store_failing", "failing_partitions", "upload_lag_seconds", "upload_lag_bytes"] {
        eventually(name, || broker.metric(&format!("ringlog_remote_{name}")) > 0.0);
    }
    let described = broker.cli(&["topic", "describe", "t"]).done().out;
    assert!(described.contains("partition 500 cannot be uploaded: "), "{described}");
    broker.stop();

    let broker = Start::new(data.path()).shards(2).ready();
    let status = broker.cli(&["cluster", "status"]).done().out;
    assert!(status.contains("cannot use the object store: this broker has no object store"), "{status}");
    broker.stop();
}

#[test]
fn doctor_checks_the_store_of_a_configuration_file_and_writes_nothing() {
    let (remote, directory) = (Remote::new(), folder());
    let file = directory.path().join("server.properties");
    std::fs::write(&file, format!("node.id=1\n{}\n", remote.settings().join("\n"))).unwrap();
    let cases = [
        ("num.partitions=2", Some("ok")),
        (&format!("ringlog.remote.url={}/missing", remote.url()), Some("warn")),
        (&format!("ringlog.remote.url={}/missing/too", remote.url()), Some("fail")),
        ("ringlog.remote.url=bucket", Some("fail")),
        ("ringlog.remote.checksum=sha", Some("fail")),
        ("remote.log.storage.system.enable=false", None),
    ];
    let [data, file] = [directory.path(), &file].map(|path| path.to_str().unwrap());
    // In parallel, because each measures the disk for a second.
    let doctors = cases.map(|(setting, _)| {
        Running::start(&["doctor", "--json", "--data-dir", data, "--config", file, "--set", setting])
    });
    for ((setting, level), doctor) in cases.into_iter().zip(doctors) {
        let report: Value = serde_json::from_str(&doctor.end().out).unwrap();
        let finding = report["findings"].as_array().unwrap().iter().find(|it| it["check"] == "object store");
        assert_eq!(finding.and_then(|it| it["level"].as_str()), level, "{setting}: {finding:?}");
    }
    assert_eq!(std::fs::read_dir(remote.path()).unwrap().count(), 0);
}

#[test]
fn a_password_or_token_in_a_url_is_not_shown() {
    let data = folder();
    let start = Start::new(data.path()).set("ringlog.remote.url", "az://container?sv=1&sig=hidden");
    let broker = start.set("ringlog.remote.endpoint", "http://user:hidden@127.0.0.1:1").ready();
    let shown = broker.cli(&["cluster", "config", "get", "--json"]).done().out;
    assert!(shown.contains("ringlog.remote.endpoint") && !shown.contains("hidden@"), "{shown}");
    assert!(shown.contains("ringlog.remote.url") && !shown.contains("sig="), "{shown}");
}

#[test]
fn confluents_setting_causes_a_warning() {
    let data = folder();
    Start::new(data.path())
        .shards(1)
        .set("confluent.tier.enable", true)
        .ready()
        .wait_stderr("confluent.tier.enable has no effect", 1);
}
