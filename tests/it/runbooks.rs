//! Runs the commands of `docs/operating/runbooks.md` as they are written.

use crate::transactions::producer::Producer;
use ringlog_tests::broker::{Broker, Start, binary, eventually, folder};
use ringlog_tests::cli::{Ran, run};
use serde_json::{Value, json};
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The first code block that contains `text`.
pub(crate) fn code_block(text: &str) -> &'static str {
    let mut blocks = include_str!("../../docs/operating/runbooks.md").split("```").skip(1).step_by(2);
    blocks.find(|block| block.contains(text)).unwrap().split_once('\n').unwrap().1
}

#[track_caller]
pub(crate) fn shell(script: &str, directory: &Path, broker: &Broker) {
    let mut bash = Command::new("bash");
    bash.args(["-ec", &format!("ringlog() {{ \"$binary\" \"$@\"; }}\n{script}")]).current_dir(directory);
    let output = bash.env("binary", binary()).env("brokers", &broker.address).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

fn cli(broker: &Broker, line: &str) -> Ran {
    broker.cli(&line.split(' ').collect::<Vec<_>>())
}

fn start(data: &Path) -> Broker {
    Start::new(data).set("transaction.state.log.num.partitions", 1).set("log.cleaner.backoff.ms", 100).ready()
}

fn spawn(broker: &Broker, line: &str, input: Stdio) -> Child {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).args(["-b", &broker.address]);
    command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Writes the keys 0 to 59, which are more bytes than one fetch returns.
fn fill(broker: &Broker) {
    let lines: Vec<String> = (0..60).map(|key| format!("{key}:{}", "x".repeat(100_000))).collect();
    let _ = broker.cli_fed(&["produce", "t", "-K", ":"], &lines.join("\n")).done();
}

/// Starts a consumer, which the full pipe holds in its first fetch.
fn blocked(broker: &Broker, line: &str) -> Child {
    let mut child = spawn(broker, line, Stdio::null());
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    child
}

fn terminate(child: &Child) {
    assert!(Command::new("kill").arg(child.id().to_string()).status().unwrap().success());
}

#[track_caller]
fn assert_fails(child: Child, cause: &str) {
    let output = child.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && errors.contains(cause), "{}: {errors}", output.status);
}

#[test]
fn an_export_restores_exactly_the_committed_records() {
    let (data, files) = (folder(), folder());
    let broker = start(data.path());
    let mut client = broker.client();
    client.create_topic("t", 6, &[("message.timestamp.after.max.ms", "9000000000000")]);
    let mut producer = Producer::init(&mut client, "x");
    producer.write(&mut client, 0, "aborted");
    producer.end(&mut client, false);
    producer.write(&mut client, 0, "committed");
    // Default settings refuse the first two: one is too large without compression, and one is from the future.
    let records = [
        json!({ "partition": 0, "value": "x".repeat(2 << 20) }),
        json!({ "partition": 0, "value": "future", "timestamp_ms": 4_000_000_000_000_i64 }),
        json!({ "partition": 5, "key_base64": "/wA=", "value": null, "headers": [["h", null], ["h", "\r\0"]] }),
    ];
    let input = records.map(|record| record.to_string()).join("\n");
    let _ = broker.cli_fed(&["produce", "t", "--format", "json", "-z", "lz4"], &input).done();

    eventually("an open transaction fails the export", || {
        cli(&broker, "consume t --export --timeout 1s")
            .failed()
            .contains("open transaction blocks t-0 at offset 2")
    });
    producer.end(&mut client, true);
    shell(&code_block("| gzip >").replace(" orders ", " t "), files.path(), &broker);
    shell(code_block("gunzip -c"), files.path(), &broker);

    let read = |line: &str| {
        let mut records = cli(&broker, line).done().json_lines();
        records.sort_by_key(|record| record["partition"].as_i64());
        records
            .iter_mut()
            .for_each(|record| (record["topic"], record["offset"]) = (Value::Null, Value::Null));
        records
    };
    let restored = read("consume orders -e --json");
    assert_eq!(restored.len(), 4);
    assert!(restored == read("consume t -e --json --isolation read_committed"));
    broker.stop();
}

#[test]
fn an_incomplete_export_or_restore_fails() {
    let (data, files) = (folder(), folder());
    let broker = start(data.path());
    broker.client().create_topic("t", 1, &[]);
    fill(&broker);
    let blocked = |line: &str| blocked(&broker, line);
    for line in ["consume t --exit-at-end", "consume t --export"] {
        let interrupted = blocked(line);
        terminate(&interrupted);
        assert_fails(interrupted, "incomplete: interrupted after");
    }
    let mut unread = blocked("consume t --export");
    drop(unread.stdout.take());
    assert_fails(unread, "standard output was closed");
    let overtaken = blocked("consume t --export");
    assert_eq!(broker.client().delete_records("t", 0, 59).0, 0);
    assert_fails(overtaken, "records of t-0 were deleted");

    let path = files.path().join("input");
    std::fs::write(&path, "{}\n".repeat(3_000_000)).unwrap();
    let restore =
        spawn(&broker, "produce t --format json --batch-bytes 1", std::fs::File::open(path).unwrap().into());
    eventually("the restore has begun", || broker.client().list_offset("t", 0, -1).2 > 60);
    terminate(&restore);
    assert_fails(restore, "interrupted before the end of the input");
    broker.stop();
}

#[test]
fn an_export_keeps_a_key_that_is_compacted_meanwhile() {
    let data = folder();
    let broker = start(data.path());
    broker.client().create_topic("t", 1, &[("cleanup.policy", "compact")]);
    fill(&broker);
    let export = blocked(&broker, "consume t --export");
    let _ = broker.cli_fed(&["produce", "t", "-K", ":"], "59:replacement").done();
    let _ = cli(&broker, "topic alter t --config max.compaction.lag.ms=1").done();
    eventually("the old record is gone", || cli(&broker, "consume t -e -o 59 -f %o").done().out == "60");
    let output = export.wait_with_output().unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("replacement"));
    broker.stop();
}

#[test]
fn deleting_the_last_super_user_warns_and_the_runbook_restores_access() {
    let (data, files) = (folder(), folder());
    let path = |name: &str| files.path().join(name).display().to_string();
    let _ = run(&["tls", "init", "--dir", &path(""), "--node", "1=127.0.0.1"]).done();
    for (name, text) in
        [("users", "admin=old\nops=old"), ("old", "old"), ("new", "new"), ("temporary", "TEMPORARY")]
    {
        std::fs::write(path(name), text).unwrap();
    }
    let start = |settings: &str| {
        let start = Start::new(data.path())
            .args(&["--listen", "SASL_SSL://127.0.0.1:0", "--bootstrap-user-file", &path("users")])
            .set("ringlog.tls.cert.file", path("node-1/server.pem"))
            .set("ringlog.tls.key.file", path("node-1/server.key"))
            .set("ringlog.acl.mode", "enforce")
            .set("super.users", "User:admin; User:ops;User:absent");
        settings.trim().lines().fold(start, |start, line| start.args(&["--set", line.trim()])).ready()
    };
    let login = |password: &str| {
        format!("--tls-ca {} --sasl-user admin --sasl-password-file {}", path("ca.pem"), path(password))
    };
    let admin =
        |broker: &Broker, line: &str, password: &str| cli(broker, &format!("{line} {}", login(password)));

    let broker = start("");
    eventually("the admin exists", || admin(&broker, "user list", "old").status == Some(0));
    assert_eq!(admin(&broker, "user delete ops", "old").done().err, "");
    let on_terminal =
        format!("echo n | script -qc \"$binary user delete admin -b $brokers {}\" /dev/null", login("old"));
    shell(&format!("{on_terminal} | grep 'no user was deleted'"), files.path(), &broker);
    assert!(admin(&broker, "user delete admin", "old").done().err.contains("leaves no super user"));
    assert_eq!(admin(&broker, "user list", "old").status, Some(1));
    broker.stop();

    let broker = start(code_block("user_admin="));
    shell(code_block("--password-file new"), files.path(), &broker);
    broker.stop();
    let broker = start("");
    let _ = admin(&broker, "topic create t", "new").done();
    broker.stop();
}
