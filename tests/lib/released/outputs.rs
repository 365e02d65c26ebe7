//! Runs every subcommand, and lists its exit code and the keys of its JSON output.

use super::contents::Lines;
use super::fixture::SINGLE;
use crate::broker::{Broker, Start, eventually, folder};
use crate::cli::{Ran, measured, run};
use crate::cluster::Cluster;
use crate::files::{files, flip};
use crate::requests::record;
use serde_json::Value;
use std::time::Duration;

/// Run in this order, each with `--json`, against a cluster that `Contents::write` has filled.
const CLIENT_COMMANDS: &[&str] = &[
    "topic create t --partitions 2 --replication-factor 3 --config retention.ms=-1",
    "topic create t",
    "topic create t --if-not-exists",
    "topic create u --validate-only",
    "topic create u --partitions many",
    "topic alter t --partitions 3 --config segment.bytes=1048576",
    "topic list",
    "topic describe codecs",
    "topic describe missing",
    "topic trim codecs --partition 4 --before 1",
    "produce t --partition 0 --key k --header h=v --acks=-1",
    "consume codecs --exit-at-end",
    "consume missing --exit-at-end",
    "group list",
    "group describe billing",
    "group describe missing",
    "group reset billing --topic codecs --to earliest",
    "group delete audit missing",
    "cluster features",
    "cluster features --set ringlog.metadata.level=99",
    "cluster log",
    "cluster log ringlog::telemetry=info",
    "cluster unregister 1",
    "bench produce --rate 1MB/s --duration 1s --warmup 0s",
    "bench produce --rate 1..2MB/sx2 --until p99=100s --duration 1s --warmup 0s",
    "bench consume --passes 1",
    "bench e2e --rate 1MB/s --duration 1s --warmup 0s",
    "topic describe __cleaned",
    "transaction list",
    "transaction describe open",
    "transaction describe missing",
    "transaction describe --topic __transactional",
    "transaction abort open",
    "user create bob --generate",
    "user create bob --if-not-exists",
    "user set-password bob",
    "user list",
    "user delete bob",
    "user delete bob missing",
    "acl add --user bob --consumer --topic t --group g",
    "acl list",
    "acl remove --user bob --all",
    "acl mode",
    "quota set --default-user --client-id loader producer_byte_rate=10MB",
    "quota list",
    "quota unset --user alice",
    "cluster config set max.connections=6000",
    "cluster config get",
    "cluster config unset max.connections",
    "cluster move t 0 --to 3,1,2",
    "cluster moves",
    "cluster moves --cancel",
    "cluster decommission 3",
    "cluster maintenance 9",
    "cluster recommission 3",
    "topic delete t missing",
    "cluster status",
];

/// Adds the path of every key in a document. Keys that are data are left out: node ids, and the stages that a request
/// happened to spend time in.
pub(super) fn keys(path: &str, value: &Value, lines: &mut Lines) {
    match value {
        Value::Object(_) if path.contains(".stages_us_at.") => {}
        Value::Object(object) => {
            for (key, value) in object.iter().filter(|(key, _)| key.parse::<i64>().is_err()) {
                let path = format!("{path}.{key}");
                keys(&path, value, lines);
                lines.insert(path);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| keys(&format!("{path}[]"), item, lines)),
        _ => {}
    }
}

pub(super) fn add(label: &str, ran: &Ran, lines: &mut Lines) {
    lines.insert(format!("exit `{label}` {}", ran.status.expect("no signal ended it")));
    for document in ran.json_lines() {
        // The lines of a dump have different keys for each `type`.
        let kind = document["type"].as_str().unwrap_or_default();
        keys(&format!("json `{label}` {kind}"), &document, lines);
    }
}

/// The arguments of a command line, with `--json` and more.
pub(super) fn with_json<'a>(command: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    command.split(' ').chain(["--json"]).chain(more.iter().copied()).collect()
}

pub(super) fn of_client_commands(broker: &Broker, lines: &mut Lines) {
    for command in CLIENT_COMMANDS {
        let ran = measured(|seconds| {
            let command = command.replace("--duration 1s", &format!("--duration {seconds}s"));
            broker.cli_fed(&with_json(&command, &[]), "value\n")
        });
        add(command, &ran, lines);
    }
    let member = broker.cli_started(&["consume", "compacted", "--group", "active", "--from", "earliest"]);
    member.wait_out("round 0");
    add("group describe active", &broker.cli(&with_json("group describe active", &[])), lines);
    member.interrupt();
    lines.insert(format!("exit `consume` after SIGINT {:?}", member.end().status));
}

pub(super) fn of_quorum_commands(cluster: &Cluster, lines: &mut Lines) {
    let leader = cluster.quorum(1).leader_id.0;
    for command in ["cluster remove-voter", "cluster add-voter"] {
        let follower = (leader % 3 + 1).to_string();
        add(command, &cluster.broker(leader).cli(&with_json(command, &[&follower])), lines);
    }
}

/// `latency`, `/latency`, and the log and exit codes of `start`.
pub(super) fn of_single_broker(lines: &mut Lines) {
    let directory = folder();
    let mut broker = Start::new(directory.path()).args(&["--log-format", "json"]).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let latency = |command: &str| run(&with_json(command, &["--http", &broker.http]));
    let is_listed = |command: &str| latency(command).json().as_array().is_some_and(|all| !all.is_empty());
    eventually("a stall and a slow request are listed", || {
        assert_eq!(client.produce("t", 0, record(b"x")).0, 0);
        broker.signal("STOP");
        std::thread::sleep(Duration::from_millis(100));
        broker.signal("CONT");
        is_listed("latency --stalls") && is_listed("latency --slowest")
    });
    for command in ["latency --since-start", "latency --slowest", "latency --stalls"] {
        add(command, &latency(command), lines);
    }
    keys("json /latency ", &serde_json::from_str(&broker.get("/latency").1).expect("it is JSON"), lines);
    let refused = |args: &[&str]| Start::new(directory.path()).args(args).refused().0;
    lines.insert(format!("exit `start` on a directory in use {:?}", refused(&[])));
    lines.insert(format!(
        "exit `start` with an unknown setting {:?}",
        refused(&["--set", "no.such.setting=1"])
    ));
    broker.signal("TERM");
    lines.insert(format!("exit `start` after SIGTERM {:?}", broker.wait().code()));
    let log = broker.stderr();
    let first: Value =
        log.lines().find_map(|line| serde_json::from_str(line).ok()).expect("a JSON log message");
    let top_level = first.as_object().into_iter().flat_map(|object| object.keys());
    lines.extend(top_level.map(|key| format!("json log .{key}")));
}

/// `dump`, `check` and `doctor`, on the recorded data directory.
pub(super) fn of_file_commands(lines: &mut Lines) {
    let directory = SINGLE.extract(1);
    let root = directory.path().to_str().expect("the path is UTF-8");
    let below = |name: &str, extension: &str| files(&directory.path().join(name), extension);
    let current = vec![directory.path().join("metadata/raft/current")];
    let dumps = [
        ("dump wal --records", below("wal", "wal")),
        ("dump segment --records", below("topics", "log")),
        ("dump index", below("topics", "idx")),
        ("dump checkpoint", below("checkpoint", "ckpt")),
        ("dump metadata", [below("metadata", "log"), below("metadata", "snapshot"), current].concat()),
    ];
    for (command, paths) in dumps {
        for path in paths {
            add(command, &run(&with_json(command, &[path.to_str().expect("the path is UTF-8")])), lines);
        }
    }
    add("check", &run(&with_json("check", &["--data-dir", root])), lines);
    // The exit code of `doctor` and the fixes that it suggests depend on the host.
    let report = run(&with_json("doctor", &["--data-dir", root])).json();
    keys("json `doctor` ", &report, lines);
    for segment in below("topics", "log") {
        flip(&segment, 70);
    }
    add("check (damaged)", &run(&with_json("check", &["--data-dir", root])), lines);
    let repair = with_json("check --repair --accept-loss codecs/0", &["--data-dir", root]);
    add("check --repair (damaged)", &run(&repair), lines);
    let certificates = folder();
    let init = run(&["tls", "init", "--dir", certificates.path().to_str().expect("the path is UTF-8")]);
    lines.insert(format!("exit `tls init` {:?}", init.status));
    add("no-such-command", &run(&["no-such-command"]), lines);
}
