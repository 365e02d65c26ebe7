//! `ringlog disk`, Kafka's APIs for log directories, and the balancer on brokers with several directories.

use crate::audit::lines;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::{BrokerId, DescribeTopicPartitionsRequest, MetadataRequest};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::directories::KAFKA_STORAGE_ERROR;
use ringlog_tests::requests::{Resource, record, topic};
use ringlog_tests::sasl;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
const INVALID_CONFIG: i16 = 40;
const LOG_DIR_NOT_FOUND: i16 = 57;

fn start(dirs: &[&Path], mode: &str) -> Start {
    let start = dirs[1..].iter().fold(Start::new(dirs[0]), |start, dir| start.data_dir(dir));
    start.set("ringlog.balance.mode", mode).set("ringlog.balance.delay.ms", 0)
}

/// Runs a `disk` command for a directory of broker 1.
fn disk(broker: &Broker, command: &str, path: &Path, flags: &[&str]) -> Ran {
    broker.cli(&[&["disk", command, "1", &path.to_string_lossy()], flags].concat())
}

/// A directory's row in `disk list`, or null.
fn listed(broker: &Broker, path: &Path) -> Value {
    let list = broker.cli(&["disk", "list", "--json"]).done().json();
    let mut rows = list["directories"].as_array().expect("it is a list").iter();
    rows.find(|row| row["path"] == json!(path)).cloned().unwrap_or_default()
}

#[test]
fn cluster_status_shows_the_headroom_of_each_drive() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut drive = Value::Null;
    eventually("the drive is listed", || {
        drive = broker.cli(&["cluster", "status", "--json"]).done().json()["drives"][0].take();
        drive["path"] == json!(data.path())
    });
    assert!(drive.get("produce_bytes_per_second_max").is_some() && drive["is_gathering"] == false, "{drive}");
    assert!(broker.cli(&["cluster", "status"]).done().out.contains("MAX MB/s"));
}

#[test]
fn the_stored_estimate_of_a_drive_is_shown_after_a_restart() {
    let data = folder();
    Start::new(data.path()).ready().stop();
    std::fs::create_dir_all(data.path().join("scrub")).unwrap();
    std::fs::write(data.path().join("scrub/headroom"), "35000000\n").unwrap();
    let broker = Start::new(data.path()).ready();
    eventually("the estimate is shown", || {
        let status = broker.cli(&["cluster", "status", "--json"]).done().json();
        status["drives"][0]["produce_bytes_per_second_max"] == 35_000_000
    });
}

#[test]
fn an_added_directory_is_filled_drained_and_dropped() {
    let dirs = [folder(), folder()];
    let [old, new] = dirs.each_ref().map(|dir| dir.path());
    let broker = start(&[old], "full").ready();
    let mut client = broker.client();
    client.create_topic("t", 4, &[]);
    (0..4).for_each(|index| assert_eq!(client.produce("t", index, record(b"value")), (0, 0)));
    assert_eq!(listed(&broker, old)["replicas"], 4);
    assert!(disk(&broker, "drain", old, &[]).failed().contains("only one data directory"));
    broker.stop();

    let broker = start(&[old, new], "full").ready();
    let mut client = broker.client();
    eventually("the added directory has its share", || client.log_dirs()[new].replicas.len() == 2);
    assert!(listed(&broker, new)["log_bytes"].as_u64().unwrap() > 0);
    assert!(disk(&broker, "drain", Path::new("/none"), &[]).failed().contains("has no directory /none"));
    assert!(disk(&broker, "drop", new, &[]).failed().contains("drain"));
    assert_eq!(disk(&broker, "drain", new, &["--json"]).done().json()["state"], "empty");
    assert_eq!(client.log_dirs()[old].partitions("t"), [0, 1, 2, 3]);
    assert!(broker.cli(&["disk", "list", "1"]).done().out.contains("online,draining"));
    assert_eq!(disk(&broker, "drain", new, &["--cancel", "--json"]).done().json()["state"], "online");
    assert!(broker.cli(&["cluster", "rebalance"]).done().out.contains("has ended"));
    assert_eq!(listed(&broker, new)["replicas"], 2);

    assert!(disk(&broker, "drain", new, &[]).done().out.contains("is empty"));
    assert!(disk(&broker, "drop", new, &[]).done().out.starts_with("dropped"));
    assert_eq!((listed(&broker, new), client.log_dirs().len()), (Value::Null, 1));
    (0..4).for_each(|index| assert_eq!(client.read_all("t", index, 0).len(), 1));
}

#[test]
fn a_replica_stays_where_an_operator_has_named_its_current_directory() {
    let dirs = [folder(), folder()];
    let paths = dirs.each_ref().map(|dir| dir.path());
    let broker = start(&paths, "full").ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    let target = client.log_dir_of("t", 0).unwrap();
    (0..2).for_each(|index| client.move_replica("t", index, &target));
    assert_eq!(broker.cli(&["cluster", "moves", "--wait", "--json"]).done().json()["directory_moves"], 0);
    assert_eq!(client.log_dirs()[&target].partitions("t"), [0, 1]);
}

#[test]
fn an_offline_directory_is_reported_and_dropping_its_last_copies_needs_consent() {
    let dirs = [folder(), folder()];
    let [healthy, lost] = dirs.each_ref().map(|dir| dir.path());
    // The first directory keeps the metadata log.
    start(&[healthy], "off").ready().stop();
    let broker = start(&[healthy, lost], "off").ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    client.move_replica("t", 0, healthy);
    client.move_replica("t", 1, lost);
    assert_eq!(client.alter_log_dir("t", 0, Path::new("/none")), LOG_DIR_NOT_FOUND);
    let mut cordon =
        |path: &Path| client.alter(Resource::Broker, "1", &[("cordoned.log.dirs", path.to_str())]);
    assert_eq!([cordon(Path::new("/none")), cordon(lost)], [INVALID_CONFIG, 0]);
    assert_eq!(client.alter_log_dir("t", 0, lost), INVALID_REPLICA_ASSIGNMENT);
    assert_eq!(client.alter_log_dir("t", 2, lost), UNKNOWN_TOPIC_OR_PARTITION);
    broker.stop();
    fs::remove_dir_all(lost).unwrap();

    let broker = start(&[healthy, lost], "off").ready();
    let mut client = broker.client();
    let log_dirs = client.log_dirs();
    assert_eq!((log_dirs[healthy].partitions("t"), log_dirs[lost].error), (vec![0], KAFKA_STORAGE_ERROR));
    assert_eq!(client.alter_log_dir("t", 0, lost), KAFKA_STORAGE_ERROR);
    assert_eq!(client.alter_log_dir("t", 1, healthy), KAFKA_STORAGE_ERROR);
    let offline = [vec![], vec![BrokerId(1)]];
    let metadata = client.call(&MetadataRequest::default().with_topics(None), 12);
    assert!(metadata.topics[0].partitions.iter().map(|it| &it.offline_replicas).eq(&offline));
    let topics = vec![TopicRequest::default().with_name(topic("t"))];
    let described = client.call(&DescribeTopicPartitionsRequest::default().with_topics(topics), 0);
    assert!(described.topics[0].partitions.iter().map(|it| &it.offline_replicas).eq(&offline));
    assert_eq!(listed(&broker, lost)["state"], "missing");
    let warning = format!("warning: directory {} of broker 1 is offline", lost.display());
    assert!(broker.cli(&["cluster", "status"]).done().out.contains(&warning));

    assert!(disk(&broker, "drop", lost, &[]).failed().contains("--accept-data-loss"));
    assert_eq!(
        disk(&broker, "drop", lost, &["--accept-data-loss", "--json"]).done().json()["state"],
        "dropped"
    );
    eventually("the partition starts again", || client.produce("t", 1, record(b"value")) == (0, 0));
}

#[test]
fn the_replicas_of_an_offline_directory_are_restored_on_another_broker() {
    let mut cluster =
        Cluster::stopped_with_dirs(3, 1, &["ringlog.balance.mode=off", "ringlog.balance.delay.ms=0"]);
    cluster.add_data_dir(1);
    // A new broker keeps its metadata log in the path that sorts first.
    let lost = cluster.data_dirs(1).into_iter().max().unwrap();
    cluster.start_again(&[1, 2, 3]);
    cluster.agreed();
    let run = |cluster: &Cluster, command: &str| {
        drop(cluster.broker(2).cli(&Vec::from_iter(command.split(' '))).done())
    };
    run(&cluster, "topic create t --partitions 1");
    run(&cluster, "cluster move t 0 --to 2,1");
    cluster.agreed();
    cluster.client(1).move_replica("t", 0, &lost);
    cluster.take(1).stop();
    fs::remove_dir_all(&lost).unwrap();
    cluster.start_again(&[1]);
    run(&cluster, "cluster config set ringlog.balance.mode=repair ringlog.balance.dead.timeout.ms=1000");
    eventually("broker 3 has the replica", || {
        cluster.metadata(2, Some("t")).topics[0].partitions[0].replica_nodes == [BrokerId(2), BrokerId(3)]
    });
    assert!(disk(cluster.broker(2), "drop", &lost, &[]).done().out.starts_with("dropped"));
}

#[test]
fn disk_commands_need_cluster_permissions_and_are_audited() {
    let dirs = [folder(), folder(), folder()];
    let [home, other, config] = dirs.each_ref().map(|dir| dir.path());
    let broker =
        sasl::with_users(start(&[home, other], "off"), config, &[("admin", "secret"), ("bob", "secret")])
            .args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"])
            .set("metadata.log.dir", home.display())
            .set("ringlog.acl.mode", "enforce")
            .set("super.users", "User:admin")
            .ready();
    let password = config.join("password");
    fs::write(&password, "secret").unwrap();
    let run = |user: &str, args: &[&str]| {
        broker
            .cli(&[args, &["--sasl-user", user, "--sasl-password-file", password.to_str().unwrap()]].concat())
    };
    let allow = |operation| {
        drop(run("admin", &["acl", "add", "--user", "bob", "--operation", operation, "--cluster"]).done())
    };
    let is_denied = |args: &[&str]| run("bob", args).failed().contains("CLUSTER_AUTHORIZATION_FAILED");
    let path = other.to_str().unwrap();

    assert!(is_denied(&["disk", "list"]));
    allow("describe");
    for command in ["drain", "drop", "retry"] {
        assert!(is_denied(&["disk", command, "1", path]), "{command}");
    }
    assert_eq!(run("bob", &["disk", "list"]).done().out.matches(" online ").count(), 2);
    allow("alter");
    assert!(run("bob", &["disk", "drain", "1", path, "--no-wait"]).done().out.ends_with("is draining\n"));
    let entry = lines(home, "admin").pop().unwrap();
    let item = &entry["items"][0]["directory"];
    assert_eq!([&entry["principal"], &item["path"], &item["action"]], ["User:bob", path, "drain"]);
}
