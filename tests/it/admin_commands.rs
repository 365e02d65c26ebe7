//! `group`, `topic`, `cluster` and `bench` report the truth and escape text from clients.

use crate::cli::{column, done};
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{GroupId, JoinGroupRequest, SyncGroupRequest};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{create_topic, is_coordinator_coming};
use serde_json::json;
use std::path::Path;

/// Starts a new line, clears the screen and reverses the text that follows.
const HOSTILE: &str = "a\nforged\u{1b}[2J\u{202e}";
const ESCAPED: &str = r"a\nforged\u{1b}[2J\u{202e}";
const GROUP_MAX_SIZE_REACHED: i16 = 81;

fn start(data: &Path) -> Start {
    Start::new(data).set("group.initial.rebalance.delay.ms", 0).set("offsets.topic.num.partitions", 1)
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command line that must succeed silently.
#[track_caller]
fn ringlog(broker: &Broker, line: &str) -> Ran {
    done(broker.cli(&words(line)))
}

/// Joins the group `HOSTILE` with a protocol of that name, and returns the error code.
fn join(client: &mut Client) -> i16 {
    let hostile = || StrBytes::from_static_str(HOSTILE);
    let request = JoinGroupRequest::default()
        .with_group_id(GroupId(hostile()))
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type(hostile())
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(hostile())]);
    client.find_coordinator(HOSTILE);
    let mut joined = client.call(&request, 3);
    eventually("the coordinator is loaded", || {
        let is_loading = is_coordinator_coming(joined.error_code);
        if is_loading {
            joined = client.call(&request, 3);
        }
        !is_loading
    });
    if joined.error_code != 0 {
        return joined.error_code;
    }
    // The consumer protocol's format, with partition 0 of topics that cannot exist.
    let mut assignment = vec![0, 0, 0, 0, 0, 3];
    for name in [&b""[..], b"a b", &[0xff; 20_000]] {
        assignment.extend([&(name.len() as i16).to_be_bytes(), name, &[0, 0, 0, 1, 0, 0, 0, 0]].concat());
    }
    let own = SyncGroupRequestAssignment::default().with_member_id(joined.member_id.clone());
    let sync = SyncGroupRequest::default()
        .with_assignments(vec![own.with_assignment(assignment.into())])
        .with_group_id(GroupId(hostile()))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id);
    client.call(&sync, 2).error_code
}

#[track_caller]
fn assert_escaped(text: &str, times: usize) {
    assert_eq!(text.matches(ESCAPED).count(), times, "{text:?}");
    assert!(!text.contains(['\u{1b}', '\u{202e}']) && !text.contains("\nforged"), "{text:?}");
}

#[test]
fn text_from_clients_is_escaped_on_the_terminal_and_in_the_log_but_exact_in_json() {
    let data = folder();
    let broker = start(data.path()).set("group.max.size", 1).ready();
    let mut member = broker.client();
    assert_eq!(join(&mut member), 0);
    assert_escaped(&done(broker.cli(&["group", "list"])).out, 2);
    let described = done(broker.cli(&["group", "describe", HOSTILE])).out;
    assert_escaped(&described, 2);
    assert!(described.contains("\na b "), "the assignment is shown");
    let listed = ringlog(&broker, "group list --json");
    assert_escaped(&listed.out, 0);
    assert_eq!(column(&listed.json()["groups"], "group"), [HOSTILE]);
    // The first error ends the command, and the second is printed on the way.
    let refused = broker.cli(&["group", "delete", HOSTILE, HOSTILE]);
    assert_eq!(refused.status, Some(1));
    assert_escaped(&refused.err, 2);

    assert_eq!(join(&mut broker.client()), GROUP_MAX_SIZE_REACHED);
    broker.wait_stderr("forged", 1);
    assert_escaped(&broker.stderr(), 1);
    broker.stop();
}

#[test]
fn an_invalid_topic_in_another_members_subscription_does_not_end_consume() {
    let data = folder();
    let broker = start(data.path()).ready();
    done(broker.cli_fed(&words("produce t"), "first\n"));
    let leader = broker.cli_started(&words("consume t --group g --from earliest"));
    leader.wait_out("first");
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(StrBytes::from_static_str("range"))
        .with_metadata(b"\0\0\0\0\0\x01\0\x03a b\0\0\0\0"[..].into());
    let request = JoinGroupRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("g")))
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![protocol]);
    let mut other = broker.client();
    let joined = other.call(&request, 3);
    let sync = SyncGroupRequest::default()
        .with_group_id(request.group_id)
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id);
    assert_eq!(other.call(&sync, 2).error_code, 0);
    done(broker.cli_fed(&words("produce t"), "second\n"));
    leader.wait_out("second");
}

#[test]
fn records_in_a_partition_without_a_commit_count_as_lag() {
    let data = folder();
    let broker = start(data.path()).ready();
    ringlog(&broker, "topic create t --partitions 2");
    ringlog(&broker, "group reset g --topic t --partition 0 --to latest");
    done(broker.cli_fed(&words("produce t --partition 1"), &"x\n".repeat(600)));
    ringlog(&broker, "topic trim t --partition 1 --before 100");
    let group = &ringlog(&broker, "group describe g --json").json()["groups"][0];
    assert_eq!((&group["lag"], &group["partitions_without_lag"]), (&json!(500), &json!(0)));
    assert_eq!(column(&group["partitions"], "lag"), [0, 500]);
    assert_eq!(column(&group["partitions"], "committed_offset"), [json!(0), json!(null)]);
    let text = ringlog(&broker, "group describe g").out;
    assert!(text.contains("0 members  lag 500 (500 in 1 partition without a commit)\n"), "{text}");
    broker.stop();
}

#[test]
fn a_partition_name_selects_only_that_partition() {
    let data = folder();
    let broker = start(data.path()).ready();
    ringlog(&broker, "topic create a b --partitions 2");
    let selected = |line: &str| {
        let changed = ringlog(&broker, &format!("{line} --json")).json();
        column(&changed["partitions"], "partition")
    };
    assert_eq!(selected("topic trim a --partition a-1 --before end"), [1]);
    assert_eq!(selected("group reset g --topic a --topic b --partition b/1 --to end"), [1]);
    assert_eq!(
        selected("group reset g --topic a --topic b --partition 0 --partition a-1 --to end"),
        [0, 1, 0]
    );
    assert_eq!(selected("group reset g --all-topics --partition b-0 --to end"), [0]);
    for line in
        ["topic trim a --partition b-1 --before end", "group reset g --topic a --partition b/1 --to end"]
    {
        assert!(broker.cli(&words(line)).misused().contains("belongs to topic `b`"), "{line}");
    }
    broker.stop();
}

#[test]
fn a_benchmark_with_errors_prints_its_report_and_fails() {
    let data = folder();
    let broker = start(data.path()).ready();
    ringlog(&broker, "topic create small --partitions 2 --config max.message.bytes=1000");
    let load = "--topic small --partitions 2 --records-per-request 1 --duration 500ms --warmup 0s";
    let bench = |line: &str| broker.cli_started(&words(&format!("bench {line} {load}")));
    let [json, text, e2e, steps] = [
        "produce --rate 40/s --json",
        "produce --rate 40/s",
        "e2e --rate 40/s --json",
        "produce --rate 40..80/sx2 --json",
    ]
    .map(bench)
    .map(|running| running.end());
    for ran in [&json, &text, &e2e, &steps] {
        assert_eq!(ran.failed(), "the benchmark had 20 errors: MESSAGE_TOO_LARGE (20)");
    }
    assert!(text.out.contains("errors 20\nlatency     not measured"), "{}", text.out);
    for ran in [&json, &e2e, &steps] {
        let report = &ran.json_lines()[0];
        assert_eq!(report["errors_by_cause"], json!({ "MESSAGE_TOO_LARGE": 20 }));
        assert!(report["errors"] == 20 && report["p99_us"].is_null(), "{report}");
    }
    assert_eq!(steps.json_lines()[1], json!({ "until": null, "highest_rate": null }));
    broker.stop();
}

#[test]
fn a_benchmark_fails_even_if_most_requests_succeed() {
    let data = folder();
    let broker = start(data.path()).ready();
    let load =
        "bench produce --topic t --rate 100/s --records-per-request 1 --duration 600s --warmup 0s --json";
    ringlog(&broker, "topic create t --partitions 4");
    let running = broker.cli_started(&words(load));
    ringlog(&broker, "consume t --count 10");
    ringlog(&broker, "topic alter t --config max.message.bytes=1000");
    // Requests on a connection are handled in order, so refusals follow once the partition stops growing.
    let end = || broker.client().list_offset("t", 0, -1);
    eventually("the writes are refused", || {
        let before = end();
        std::thread::sleep(std::time::Duration::from_millis(500));
        end() == before
    });
    running.interrupt();
    let ran = running.wait_end();
    assert!(ran.failed().contains("MESSAGE_TOO_LARGE"), "{ran:?}");
    assert!(ran.json()["records"].as_u64() >= Some(10), "{ran:?}");
    broker.stop();
}

#[test]
fn missing_brokers_are_reported_as_an_incomplete_list_and_then_as_a_lost_quorum() {
    let settings = ["offsets.topic.replication.factor=1", "offsets.topic.num.partitions=3"];
    let mut cluster = Cluster::start_with(3, &settings);
    cluster.agreed();
    cluster.client(1).find_coordinator("g");
    cluster.take(3).kill();
    eventually("the list is reported as incomplete", || {
        let listed = cluster.broker(1).cli(&["group", "list"]).done();
        listed.err.contains("may be incomplete: __consumer_offsets has 1 partition without leader")
    });
    cluster.take(2).kill();
    let commands = ["status", "remove-voter 3", "features --set ringlog.metadata.level=3"];
    let started = |command| cluster.broker(1).cli_started(&words(&format!("cluster {command} --timeout 2s")));
    for running in commands.map(started) {
        let ran = running.end();
        assert!(ran.failed().contains("the metadata quorum is lost") && ran.out.is_empty(), "{ran:?}");
    }
}

/// Under min ISR, a restarted leader's high watermark cannot reach the start of its epoch, so it reports no end offset.
#[test]
fn a_partition_without_an_end_offset_does_not_hide_the_others() {
    let settings = ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"];
    let mut cluster = Cluster::start_with(3, &settings);
    cluster.agreed();
    let mut request = create_topic("t", -1, &[("min.insync.replicas", "2")]);
    let replicas = CreatableReplicaAssignment::default().with_broker_ids(vec![1.into(), 3.into()]);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = [0, 1].map(|index| replicas.clone().with_partition_index(index)).into();
    assert_eq!(cluster.client(2).call(&request, 6).topics[0].error_code, 0);
    for partition in ["0", "1"] {
        let _ = cluster.broker(2).cli_fed(&["produce", "t", "--partition", partition], "first\n").done();
    }
    let _ = cluster.broker(2).cli(&words("consume t --group g --exit-at-end")).done();
    cluster.take(3).stop();
    let unreplicated = words("produce t --partition 0 --acks 1");
    let _ = cluster.broker(2).cli_fed(&unreplicated, "second\n").done();
    cluster.take(1).stop();
    cluster.start_again(&[1]);
    eventually("broker 1 leads again", || cluster.leaders(2, "t")[0].0 == 1);

    for (command, key) in [("topic describe t --json", "topics"), ("group describe g --json", "groups")] {
        eventually("only the first partition's end is unknown", || {
            let ran = cluster.broker(2).cli(&words(command)).done();
            let ends = [0, 1].map(|index| ran.json()[key][0]["partitions"][index]["end_offset"].clone());
            ends == [json!(null), json!(1)] && ran.err.contains("end offset is unknown for t-0:")
        });
    }
}
