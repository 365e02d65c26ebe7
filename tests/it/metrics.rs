//! Metrics by topic, group and error code, and the dashboard and alert rules that use them.

use crate::replication::{replicated, whole};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, CreatePartitionsRequest, DeleteGroupsRequest, FindCoordinatorRequest, GroupId,
    HeartbeatRequest, MetadataRequest, OffsetCommitRequest, create_partitions_request::CreatePartitionsTopic,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_platform::clock::wall_ms;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::{Client, frame, read_frame};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{FETCH, LONG_MS, PRODUCE, batch, create_topic, fetch, produce, record, topic};
use ringlog_tests::sasl::login;
use ringlog_tests::tls::Ca;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The series of one metric in a scrape: the labels as they are written, and the value.
pub fn series(broker: &Broker, name: &str) -> BTreeMap<String, f64> {
    let (status, text) = broker.get("/metrics");
    assert_eq!(status, 200);
    let mut all = BTreeMap::new();
    for line in text.lines() {
        let Some(rest) = line.strip_prefix(name).and_then(|rest| rest.strip_prefix('{')) else { continue };
        let (labels, value) = rest.rsplit_once("} ").unwrap();
        assert_eq!(all.insert(labels.to_owned(), value.parse().unwrap()), None, "duplicate: {line}");
    }
    all
}

/// Waits until a metric has exactly these series. On a loaded machine, a scrape can return a shard's previous sample.
#[track_caller]
pub fn expect(broker: &Broker, name: &str, expected: &[(&str, usize)]) {
    let expected: BTreeMap<_, _> =
        expected.iter().map(|(labels, n)| ((*labels).to_owned(), *n as f64)).collect();
    let mut last = None;
    eventually(&format!("{name} is {expected:?}"), || {
        let found = series(broker, name);
        if last.as_ref() != Some(&found) {
            println!("{name}: {found:?}");
        }
        *last.insert(found) == expected
    });
}

fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}

/// Appends one batch of `count` records and returns its size.
pub fn append(client: &mut Client, name: &str, partition: i32, count: usize) -> usize {
    let records = batch(&vec![&b"value"[..]; count], wall_ms(), None);
    eventually("the batch is appended", || client.produce(name, partition, records.clone()).0 == 0);
    records.len()
}

/// Commits (partition, offset) pairs at the group's coordinator.
pub fn commit(client: &mut Client, group: &str, name: &str, offsets: &[(i32, i64)]) {
    let partition = |&(index, offset): &(i32, i64)| {
        OffsetCommitRequestPartition::default().with_partition_index(index).with_committed_offset(offset)
    };
    let committed = OffsetCommitRequestTopic::default()
        .with_name(topic(name))
        .with_partitions(offsets.iter().map(partition).collect());
    let request = OffsetCommitRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![committed]);
    client.find_coordinator(group);
    eventually("the offsets are committed", || {
        client.call(&request, 8).topics[0].partitions.iter().all(|partition| partition.error_code == 0)
    });
}

fn start(data: &Path) -> Start {
    Start::new(data).shards(3).set("offsets.topic.num.partitions", 4)
}

pub const LAG: &str = "ringlog_consumer_lag_records";

#[test]
fn topic_traffic_and_size_are_summed_over_shards_until_the_topic_is_deleted() {
    let data = folder();
    let broker = start(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 8, &[]);
    client.create_topic("idle", 1, &[]);
    let sizes: Vec<usize> = (0..8).map(|partition| append(&mut client, "t", partition, 5)).collect();
    // Connections are spread over the shards, so most of these fetches cross from one shard to another.
    for _ in 0..3 {
        broker.client().call(&fetch(0, 0, &[("t", 0, 0), ("t", 1, 0), ("idle", 0, 0)]), FETCH);
    }
    // More partitions must not reset the counters.
    let more = CreatePartitionsTopic::default().with_name(topic("t")).with_count(9).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![more]).with_timeout_ms(LONG_MS);
    assert_eq!(client.call(&request, 3).results[0].error_code, 0);
    let bytes = sizes.iter().sum::<usize>() + append(&mut client, "t", 8, 2);
    let all = [
        ("ringlog_topic_produce_bytes_total", bytes),
        ("ringlog_topic_produce_records_total", 42),
        ("ringlog_topic_fetch_bytes_total", 3 * (sizes[0] + sizes[1])),
        ("ringlog_topic_size_bytes", bytes),
    ];
    for (name, value) in all {
        expect(&broker, name, &[(r#"topic="t""#, value), (r#"topic="idle""#, 0)]);
    }
    assert_eq!((client.delete_topic("t"), client.delete_topic("idle")), (0, 0));
    client.create_topic("t", 1, &[]);
    for (name, _) in all {
        expect(&broker, name, &[(r#"topic="t""#, 0)]);
    }
    broker.stop();
}

#[test]
fn lag_follows_commits_and_disappears_with_its_group_or_topic() {
    const ODD: &str = "a\"b\\c\n# EOF";
    const ODD_LABELS: &str = r#"group="a\"b\\c\n# EOF",topic="t""#;
    let data = folder();
    let broker = start(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 6, &[]);
    client.create_topic("u", 1, &[]);
    (0..6).for_each(|partition| _ = append(&mut client, "t", partition, 10));
    append(&mut client, "u", 0, 7);
    commit(&mut client, "g", "t", &[(0, 10), (1, 10), (2, 10), (3, 10), (4, 9), (5, 8)]);
    commit(&mut client, "g", "u", &[(0, 7)]);
    commit(&mut client, ODD, "t", &[(0, 4)]);
    let (t, u) = (r#"group="g",topic="t""#, r#"group="g",topic="u""#);
    expect(&broker, LAG, &[(t, 3), (u, 0), (ODD_LABELS, 56)]);

    // A partition without a commit counts from its log start.
    assert_eq!(client.delete_records("t", 1, 5), (0, 5));
    append(&mut client, "u", 0, 2);
    expect(&broker, LAG, &[(t, 3), (u, 2), (ODD_LABELS, 51)]);

    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group_id(ODD)]);
    assert_eq!(client.call(&delete, 2).results[0].error_code, 0);
    assert_eq!(client.delete_topic("u"), 0);
    expect(&broker, LAG, &[(t, 3)]);
    broker.stop();
}

#[test]
fn series_beyond_the_cardinality_limit_are_summed_up() {
    let data = folder();
    let broker = start(data.path()).set("ringlog.metrics.cardinality.max", 1).ready();
    let mut client = broker.client();
    for (name, records) in [("b", 20), ("a", 1), ("c", 3)] {
        client.create_topic(name, 1, &[]);
        append(&mut client, name, 0, records);
        // The first topic that a scrape sees keeps the only place.
        eventually("b has series", || {
            series(&broker, "ringlog_topic_size_bytes").contains_key(r#"topic="b""#)
        });
    }
    expect(
        &broker,
        "ringlog_topic_produce_records_total",
        &[(r#"topic="b""#, 20), (r#"topic="(other)""#, 4)],
    );
    for (group, offset) in [("x", 19), ("y", 5), ("z", 18)] {
        commit(&mut client, group, "b", &[(0, offset)]);
    }
    expect(&broker, LAG, &[(r#"group="y",topic="b""#, 15), (r#"group="(other)",topic="(other)""#, 3)]);
    // `__consumer_offsets` is beyond the limit too.
    expect(&broker, "ringlog_metrics_overflow", &[(r#"kind="topic""#, 3), (r#"kind="consumer_lag""#, 2)]);
    broker.stop();
}

#[test]
fn errors_are_counted_by_api_and_code() {
    let data = folder();
    let broker = start(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let parts = [("t", 0, record(b"x")), ("t", 1, record(b"x")), ("missing", 0, record(b"x"))];
    broker.client().call(&produce(1, &parts), PRODUCE);
    let mut silent = broker.client();
    silent.send(&produce(0, &parts[2..]), PRODUCE);
    assert!(silent.is_closed());
    broker.client().call(&fetch(0, 0, &[("t", 0, 99), ("missing", 0, 0)]), FETCH);
    broker.client().call(&fetch(0, 0, &[]).with_session_id(12_345).with_session_epoch(1), FETCH);
    broker.client().list_offset("t", 7, -1);
    broker.client().call(&create_topic("t", 1, &[]), 6);
    broker.client().call(&HeartbeatRequest::default().with_group_id(group_id("g")), 4);
    let mut too_new = frame(&ApiVersionsRequest::default(), 3, 1);
    too_new[6..8].copy_from_slice(&99_i16.to_be_bytes());
    client.send_raw(&too_new).unwrap();
    read_frame(&mut client.stream).unwrap();
    let expected = [
        (r#"api="Produce",code="UNKNOWN_TOPIC_OR_PARTITION""#, 3),
        (r#"api="Fetch",code="OFFSET_OUT_OF_RANGE""#, 1),
        (r#"api="Fetch",code="UNKNOWN_TOPIC_OR_PARTITION""#, 1),
        (r#"api="Fetch",code="FETCH_SESSION_ID_NOT_FOUND""#, 1),
        (r#"api="ListOffsets",code="UNKNOWN_TOPIC_OR_PARTITION""#, 1),
        (r#"api="CreateTopics",code="TOPIC_ALREADY_EXISTS""#, 1),
        (r#"api="Heartbeat",code="NOT_COORDINATOR""#, 1),
        (r#"api="ApiVersions",code="UNSUPPORTED_VERSION""#, 1),
    ];
    expect(&broker, "ringlog_response_errors_total", &expected);
    broker.stop();
}

#[test]
fn process_series_match_what_the_kernel_reports() {
    let data = folder();
    let before_ms = wall_ms();
    let broker = Start::new(data.path()).ready();
    let started_ms = broker.metric("process_start_time_seconds") * 1e3;
    assert!((before_ms - 2..=wall_ms() + 2).contains(&(started_ms as i64)), "{started_ms}");
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", broker.pid())).unwrap();
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
    assert_eq!(broker.metric("process_max_fds").to_string(), files.split_whitespace().next().unwrap());
    let resident = broker.metric("process_resident_memory_bytes");
    assert!(resident > 1e6 && resident < broker.metric("process_virtual_memory_bytes"), "{resident}");
    assert!(broker.metric("process_cpu_seconds_total") > 0.0 && broker.metric("process_threads") > 4.0);
    let open = broker.metric("process_open_fds");
    let mut clients: Vec<Client> = (0..50).map(|_| broker.client()).collect();
    clients.iter_mut().for_each(Client::ping);
    assert!(broker.metric("process_open_fds") > open + 40.0);
    drop(clients);
    broker.stop();
}

#[test]
fn the_coordinator_exports_the_lag_of_partitions_on_other_brokers() {
    const UNKNOWN: &str = "ringlog_consumer_lag_unknown_partitions";
    let mut cluster = Cluster::start_with(3, &["offsets.topic.num.partitions=1"]);
    // Each broker has the only replica of one partition of `spread`, and a replica of every partition of `copied`.
    cluster.client(1).create_topic("spread", 3, &[]);
    replicated(&mut cluster.client(1), "copied", 3);
    cluster.client(1).find_coordinator("g");
    whole(&cluster, "copied");
    whole(&cluster, "__consumer_offsets");
    cluster.agreed();
    let leaders = |name| cluster.leaders(1, name).into_iter().map(|(leader, _)| leader).collect::<Vec<_>>();
    let spread = leaders("spread");
    assert_eq!(BTreeSet::from_iter(&spread).len(), 3, "{spread:?}");
    for name in ["spread", "copied"] {
        for partition in 0..3 {
            eventually("the leader appends the batch", || {
                let records = batch(&[&b"value"[..]; 10], wall_ms(), None);
                let leader = leaders(name)[partition as usize];
                leader > 0 && cluster.client(leader).produce(name, partition, records) == (0, 0)
            });
        }
    }
    let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
    let coordinator = cluster.client(1).call(&find, 3).node_id.0;
    let mut remote = (0..3).filter(|partition| spread[*partition as usize] != coordinator);
    let (frozen, uncommitted) = (remote.next().unwrap(), remote.next().unwrap());
    let local = 3 - frozen - uncommitted;
    let (frozen_id, killed_id) = (spread[frozen as usize], spread[uncommitted as usize]);
    assert_eq!(cluster.client(killed_id).delete_records("spread", uncommitted, 6), (0, 6));
    commit(&mut cluster.client(coordinator), "g", "spread", &[(local, 9), (frozen, 8)]);
    commit(&mut cluster.client(coordinator), "g", "copied", &[(0, 0), (1, 5), (2, 10)]);
    let (spread, copied) = (r#"group="g",topic="spread""#, r#"group="g",topic="copied""#);
    expect(cluster.broker(coordinator), LAG, &[(spread, 1 + 2 + 4), (copied, 15)]);
    assert_eq!(cluster.broker(coordinator).metric(UNKNOWN), 0.0);
    for other in [frozen_id, killed_id] {
        expect(cluster.broker(other), LAG, &[]);
    }

    // Without a quorum both stay leaders in the metadata. One never responds, and the other refuses connections.
    cluster.broker(frozen_id).signal("STOP");
    cluster.take(killed_id).kill();
    expect(cluster.broker(coordinator), LAG, &[(spread, 1), (copied, 15)]);
    assert_eq!(cluster.broker(coordinator).metric(UNKNOWN), 2.0);
}

#[test]
fn lag_is_complete_on_a_secured_cluster() {
    const PARTITIONS: i32 = 8;
    let ca = Ca::new();
    (1..=2).for_each(|id| _ = ca.node(id));
    let peer_tls = ca.peer_settings("require", "{id}");
    let mut settings = vec![
        "listeners=SASL_PLAINTEXT://{listen}",
        "sasl.enabled.mechanisms=PLAIN",
        "ringlog.sasl.allow.plaintext=true",
        r#"sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="secret";"#,
        "ringlog.acl.mode=enforce",
        "super.users=User:admin",
        "offsets.topic.num.partitions=1",
        "offsets.topic.replication.factor=1",
    ];
    settings.extend(peer_tls.iter().map(String::as_str));
    let cluster = Cluster::start_with(2, &settings);
    let admin = |id| {
        let mut client = cluster.client(id);
        login(&mut client, "PLAIN", "admin", "secret").unwrap();
        client
    };
    admin(1).create_topic("t", PARTITIONS, &[]);
    let partitions =
        admin(1).call(&MetadataRequest::default().with_topics(None), 9).topics.remove(0).partitions;
    assert_eq!(partitions.iter().filter(|partition| partition.replica_nodes == [1]).count(), 4);
    for partition in partitions {
        append(&mut admin(partition.replica_nodes[0].0), "t", partition.partition_index, 101);
    }
    let (find, mut coordinator) = (FindCoordinatorRequest::default().with_key("g".into()), -1);
    eventually("the group has a coordinator", || {
        coordinator = admin(1).call(&find, 3).node_id.0;
        coordinator > 0
    });
    let offsets: Vec<_> = (0..PARTITIONS).map(|partition| (partition, 1)).collect();
    commit(&mut admin(coordinator), "g", "t", &offsets);
    expect(cluster.broker(coordinator), LAG, &[(r#"group="g",topic="t""#, 800)]);
}

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

#[test]
fn the_dashboard_and_the_alert_rules_use_only_exported_metrics() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let (_, text) = broker.get("/metrics");
    let mut exported = BTreeSet::new();
    for family in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        let (name, kind) = family.split_once(' ').unwrap();
        let suffixes: &[&str] = match kind {
            "counter" => &["_total"],
            "histogram" => &["_bucket", "_sum", "_count"],
            "info" => &["_info"],
            _ => &[""],
        };
        exported.extend(suffixes.iter().map(|suffix| format!("{name}{suffix}")));
    }
    for (path, at_least) in [("tools/grafana/ringlog.json", 50), ("tools/prometheus/alerts.yml", 15)] {
        let file = read(path);
        let words = file.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let is_metric = |word: &&str| word.starts_with("ringlog_") || word.starts_with("process_");
        let used: BTreeSet<String> = words.filter(is_metric).map(str::to_owned).collect();
        assert!(used.len() >= at_least, "{path}: {used:?}");
        let missing: Vec<_> = used.difference(&exported).collect();
        assert!(missing.is_empty(), "{path} uses {missing:?}, which the broker does not export");
    }
    broker.stop();
}

#[test]
fn every_alert_has_a_summary_and_points_to_a_section_of_the_manual() {
    let rules: yaml_serde::Value = yaml_serde::from_str(&read("tools/prometheus/alerts.yml")).unwrap();
    let groups = rules["groups"].as_sequence().unwrap();
    let alerts: Vec<_> = groups.iter().flat_map(|group| group["rules"].as_sequence().unwrap()).collect();
    assert!(alerts.len() > 10);
    for alert in alerts {
        let name = alert["alert"].as_str().unwrap();
        assert!(alert["annotations"]["summary"].is_string(), "{name}");
        assert!(
            read("docs/operating/monitoring.md").contains(&format!("`{name}`")),
            "{name} is not documented"
        );
        let (page, anchor) = alert["annotations"]["runbook"].as_str().unwrap().split_once('#').unwrap();
        let is_heading = |line: &str| {
            line.starts_with('#')
                && line.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-") == anchor
        };
        assert!(read(page).lines().any(is_heading), "{name}: {page} has no section {anchor}");
    }
}
