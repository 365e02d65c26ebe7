//! The command line as a process: what scripts rely on. Exit status 0, 1 or 2; with `--json` one document, or one a
//! line, on standard output; a failure is one line that says what to do; and nothing else on standard error, where
//! that is no terminal.

use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::{Ran, Running, measured, run};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

fn start(data: &Path) -> Broker {
    Start::new(data).set("group.initial.rebalance.delay.ms", 0).ready()
}

/// A command that is done and had nothing to say to people.
#[track_caller]
pub(crate) fn done(ran: Ran) -> Ran {
    let ran = ran.done();
    assert_eq!(ran.err, "", "nothing went wrong");
    ran
}

/// The fields of a document that are named, in that order.
pub(crate) fn fields(document: &Value, names: &[&str]) -> Vec<Value> {
    let of = |name: &&str| document.get(name).unwrap_or_else(|| panic!("{name} in {document}")).clone();
    names.iter().map(of).collect()
}

/// One field of every element.
pub(crate) fn column(list: &Value, name: &str) -> Vec<Value> {
    list.as_array().expect("a list").iter().map(|element| element[name].clone()).collect()
}

/// Runs `ringlog` where nobody reads its standard output. Gives its exit status.
pub(crate) fn unheard(args: &[&str]) -> Option<i32> {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(ringlog_tests::broker::binary());
    command.args(args).stdout(writer).stderr(Stdio::null()).status().unwrap().code()
}

#[test]
fn topics_are_made_shown_and_changed() {
    let data = folder();
    let broker = start(data.path());
    let create = ["topic", "create", "b", "a", "--partitions", "3", "--config", "segment.bytes=1048576"];
    let made = done(broker.cli(&[&create[..], &["--json"]].concat())).json();
    assert_eq!(column(&made["topics"], "topic"), ["b", "a"]);
    assert_eq!(column(&made["topics"], "partitions"), [3, 3]);
    assert_eq!(column(&made["topics"], "replication_factor"), [1, 1]);
    assert!(column(&made["topics"], "id").iter().all(|id| id.as_str().is_some_and(|id| id.len() == 22)));
    // What is there is refused, the others are made, and the document says which is which.
    let ran = broker.cli(&["topic", "create", "a", "c", "--json"]);
    let says = "topic `a`: TOPIC_ALREADY_EXISTS: Topic 'a' already exists. (";
    assert!(ran.failed().starts_with(says) && ran.err.contains("--if-not-exists"), "{}", ran.err);
    assert_eq!(column(&ran.json()["topics"], "error"), [json!("TOPIC_ALREADY_EXISTS"), Value::Null]);
    let ran = done(broker.cli(&["topic", "create", "a", "d", "--if-not-exists"]));
    assert_eq!(ran.out, "a already exists\ncreated d\n");
    let ran = done(broker.cli(&["topic", "create", "a", "e", "--if-not-exists", "--json"]));
    assert_eq!(column(&ran.json()["topics"], "unchanged"), [json!(true), Value::Null]);
    assert_eq!(done(broker.cli(&["topic", "create", "x", "--validate-only"])).out, "would create x\n");
    assert!(
        broker.cli(&["topic", "create", "x", "--config", "retention=5"]).failed().contains("retention.ms")
    );
    assert!(broker.cli(&["topic", "create", "x y"]).failed().contains("INVALID_TOPIC_EXCEPTION"));
    let listed = done(broker.cli(&["topic", "list", "--json"])).json();
    assert_eq!(column(&listed["topics"], "topic"), ["a", "b", "c", "d", "e"]);
    assert_eq!(column(&listed["topics"], "partitions"), [3, 3, 1, 1, 1]);
    assert!(column(&listed["topics"], "internal").iter().all(|internal| *internal == json!(false)));
    let table = done(broker.cli(&["topic", "list"])).out;
    assert!(table.starts_with("TOPIC  PARTITIONS  REPLICATION FACTOR\na               3"), "{table}");
    let alter = ["topic", "alter", "a", "--partitions", "4", "--config", "retention.ms=7", "--delete-config"];
    assert_eq!(done(broker.cli(&[&alter[..], &["segment.bytes"]].concat())).out, "changed a\n");
    assert!(
        broker.cli(&["topic", "alter", "a", "--partitions", "2"]).failed().contains("INVALID_PARTITIONS")
    );
    let shown = done(broker.cli(&["topic", "describe", "a", "b", "--json"])).json();
    assert_eq!(column(&shown["topics"], "topic"), ["a", "b"]);
    let a = &shown["topics"][0];
    assert_eq!(a["configs"], json!([{ "name": "retention.ms", "value": "7", "source": "topic" }]));
    assert_eq!(column(&a["partitions"], "partition"), [0, 1, 2, 3]);
    let names = ["leader", "leader_epoch", "replicas", "isr", "log_start_offset", "end_offset"];
    let first = fields(&a["partitions"][0], &names);
    assert_eq!(first, [json!(1), json!(0), json!([1]), json!([1]), json!(0), json!(0)]);
    let all = done(broker.cli(&["topic", "describe", "a", "--all-configs"])).out;
    assert!(all.lines().any(|line| line.starts_with("cleanup.policy") && line.ends_with("default")), "{all}");
    assert!(broker.cli(&["topic", "describe", "nope", "--json"]).failed().contains("ringlog topic list"));
    broker.stop();
}

#[test]
fn topics_are_trimmed_and_deleted() {
    let data = folder();
    let broker = start(data.path());
    done(broker.cli(&["topic", "create", "a", "b", "--partitions", "2"]));
    for partition in ["0", "1"] {
        done(broker.cli_fed(&["produce", "a", "--partition", partition], "0\n1\n2\n3\n4\n"));
    }
    let trimmed = done(broker.cli(&["topic", "trim", "a", "--before", "3", "--partition", "1", "--json"]));
    let expected = json!({ "topic": "a", "partitions": [{ "partition": 1, "log_start_offset": 3 }] });
    assert_eq!(trimmed.json(), expected);
    let left = done(broker.cli(&["consume", "a", "--exit-at-end", "--format", "%p/%o=%s "])).out;
    assert_eq!(left, "0/0=0 0/1=1 0/2=2 0/3=3 0/4=4 1/3=3 1/4=4 ");
    let trimmed = done(broker.cli(&["topic", "trim", "a", "--before", "-1", "--json"])).json();
    assert_eq!(column(&trimmed["partitions"], "log_start_offset"), [4, 4], "each keeps its last one");
    let emptied = done(broker.cli(&["topic", "trim", "a", "--before", "end"])).out;
    assert_eq!(
        emptied,
        "PARTITION  LOG START OFFSET\n        0                 5\n        1                 5\n"
    );
    let wrong = broker.cli(&["topic", "trim", "a", "--before", "0", "--partition", "9"]);
    assert!(wrong.failed().contains("the topic has 2 partitions"), "{wrong:?}");
    let ran = broker.cli(&["topic", "delete", "a", "nope", "--json"]);
    assert!(ran.failed().starts_with("topic `nope`: UNKNOWN_TOPIC_OR_PARTITION"));
    assert_eq!(column(&ran.json()["topics"], "error"), [Value::Null, json!("UNKNOWN_TOPIC_OR_PARTITION")]);
    let ran = done(broker.cli(&["topic", "delete", "a", "b", "--if-exists"]));
    assert_eq!(ran.out, "a does not exist\ndeleted b\n");
    assert_eq!(done(broker.cli(&["topic", "list", "--json"])).json(), json!({ "topics": [] }));
    broker.stop();
}

#[test]
fn what_is_produced_is_consumed() {
    let data = folder();
    let broker = start(data.path());
    done(broker.cli(&["topic", "create", "t", "copy", "--partitions", "2"]));
    let produce =
        ["produce", "t", "--key-separator", ":", "--header", "h=1", "--compression", "zstd", "--json"];
    let written = done(broker.cli_fed(&[&produce[..], &["--partition", "0"]].concat(), "k1:a:b\nk2:\n:c\n"));
    let expected = json!({ "partition": 0, "records": 3, "first_offset": 0, "last_offset": 2 });
    assert_eq!(written.json(), json!({ "topic": "t", "records": 3, "partitions": [expected] }));
    let null = ["produce", "t", "--key-separator", "=", "--empty-as-null", "--partition", "1"];
    assert_eq!(done(broker.cli_fed(&null, "k3=\n")).out, "");
    let records = done(broker.cli(&["consume", "t", "--exit-at-end", "--json"])).json_lines();
    let shown: Vec<_> = records
        .iter()
        .map(|record| fields(record, &["topic", "partition", "offset", "key", "value"]))
        .collect();
    let expected = [
        [json!("t"), json!(0), json!(0), json!("k1"), json!("a:b")],
        [json!("t"), json!(0), json!(1), json!("k2"), json!("")],
        [json!("t"), json!(0), json!(2), json!(""), json!("c")],
        [json!("t"), json!(1), json!(0), json!("k3"), Value::Null],
    ];
    assert_eq!(shown, expected);
    assert_eq!(records[0]["headers"], json!([["h", "1"]]));
    let now = ringlog_platform::clock::wall_ms();
    assert!(records.iter().all(|r| (now - 600_000..=now).contains(&r["timestamp_ms"].as_i64().unwrap())));
    // What consume prints as JSON is what produce takes.
    let lines = done(broker.cli(&["consume", "t", "--exit-at-end", "--json"])).out;
    done(broker.cli_fed(&["produce", "copy", "--format", "json"], &lines));
    let copied = done(broker.cli(&["consume", "copy", "--exit-at-end", "--json"])).out;
    assert_eq!(copied, lines.replace("\"topic\":\"t\"", "\"topic\":\"copy\""));
    // Bytes that are no text, a timestamp, and where to begin.
    let line = r#"{"key_base64":"/w==","value":"old","timestamp_ms":1700000000000,"partition":1}"#;
    done(broker.cli_fed(&["produce", "t", "--format", "json", "--allow-expiry"], &format!("{line}\n")));
    let last = ["consume", "t", "--partition", "1", "--from", "-1", "--count", "1"];
    let record = done(broker.cli(&[&last[..], &["--json"]].concat())).json();
    assert_eq!(
        fields(&record, &["key_base64", "timestamp_ms"]),
        [json!("/w=="), json!(1_700_000_000_000_u64)]
    );
    assert_eq!(
        done(broker.cli(&[&last[..], &["--format", "%T %K %S %h\\n"]].concat())).out,
        "1700000000000 1 3 \n"
    );
    done(broker.cli(&["topic", "create", "times", "--config", "retention.ms=-1"]));
    let lines = "{\"value\":\"old\",\"timestamp_ms\":1700000000000}\n{\"value\":\"new\"}\n";
    done(broker.cli_fed(&["produce", "times", "--format", "json", "--key", "k"], lines));
    for (from, expected) in [
        ("beginning", "k|old\nk|new\n"),
        ("@1700000000000", "k|old\nk|new\n"),
        ("@1700000000001", "k|new\n"),
        ("@-10min", "k|new\n"),
        ("1", "k|new\n"),
        ("-1", "k|new\n"),
        ("end", ""),
    ] {
        let consume = ["consume", "times", "--exit-at-end", "--from", from, "--key-separator", "|"];
        assert_eq!(done(broker.cli(&consume)).out, expected, "{from}");
    }
    broker.stop();
}

#[test]
fn what_cannot_be_written_or_read_is_one_line() {
    let data = folder();
    let broker = start(data.path());
    done(broker.cli(&["topic", "create", "t"]));
    // What stands before the wrong line is written.
    let ran = broker.cli_fed(&["produce", "t", "--key-separator", ":", "--json"], "a:1\nb:2\nwrong\nc:3\n");
    assert_eq!(
        ran.failed(),
        "line 3: the key separator `:` is missing; write each line as KEY:VALUE; 2 records were already written"
    );
    assert_eq!(ran.json()["records"], 2);
    let ran = broker.cli_fed(&["produce", "t", "--format", "json"], "{\"valeu\":1}\n");
    assert!(ran.failed().starts_with("line 1: unknown field `valeu`; use topic,"), "{ran:?}");
    let large = "x".repeat(2 << 20);
    let ran = broker.cli_fed(&["produce", "t"], &format!("{large}\n"));
    assert!(ran.failed().contains("MESSAGE_TOO_LARGE"), "{ran:?}");
    let ran = broker.cli(&["consume", "nope", "--exit-at-end"]);
    assert!(ran.failed().contains("UNKNOWN_TOPIC_OR_PARTITION"), "{ran:?}");
    let ran = broker.cli(&["consume", "t", "--partition", "7", "--exit-at-end"]);
    assert!(ran.failed().contains("the topic has 1 partition"), "{ran:?}");
    assert_eq!(done(broker.cli(&["consume", "t", "--exit-at-end"])).out, "1\n2\n");
    broker.stop();
}

#[test]
fn groups_are_shown_reset_and_deleted() {
    let data = folder();
    let broker = start(data.path());
    done(broker.cli(&["topic", "create", "t"]));
    done(broker.cli_fed(&["produce", "t"], "0\n1\n2\n3\n4\n"));
    let read = |count: &str| done(broker.cli(&["consume", "t", "--group", "g", "--count", count])).out;
    assert_eq!(read("3"), "0\n1\n2\n");
    let listed = done(broker.cli(&["group", "list", "--json"])).json();
    let group = json!({ "group": "g", "state": "Empty", "type": "classic", "protocol_type": "consumer" });
    assert_eq!(listed, json!({ "groups": [group] }));
    assert_eq!(
        done(broker.cli(&["group", "list", "--state", "Stable", "--json"])).json()["groups"],
        json!([])
    );
    let described = || done(broker.cli(&["group", "describe", "g", "--json"])).json()["groups"][0].clone();
    let lag = || fields(&described()["partitions"][0], &["committed_offset", "end_offset", "lag"]);
    assert_eq!(lag(), [3, 5, 2]);
    assert_eq!((described()["lag"].clone(), described()["state"].clone()), (json!(2), json!("Empty")));
    let reset = |to: &str, more: &[&str]| {
        let args = [&["group", "reset", "g", "--topic", "t", "--json", "--to", to], more].concat();
        done(broker.cli(&args)).json()
    };
    let shown = reset("earliest", &["--dry-run"]);
    let moved = json!([{ "topic": "t", "partition": 0, "before": 3, "after": 0, "skipped": 0 }]);
    assert_eq!(shown, json!({ "group": "g", "dry_run": true, "partitions": moved }));
    assert_eq!(lag(), [3, 5, 2], "a dry run changes nothing");
    for (to, after) in [("earliest", 0), ("latest", 5), ("4", 4), ("-3", 2), ("@-1h", 0), ("1", 1)] {
        assert_eq!(reset(to, &[])["partitions"][0]["after"], after, "{to}");
        assert_eq!(lag()[0], after, "{to}");
    }
    assert_eq!(read("2"), "1\n2\n", "it goes on where it was set to");
    for group in ["a", "b"] {
        done(broker.cli(&["consume", "t", "--group", group, "--count", "1"]));
    }
    assert_eq!(unheard(&["group", "delete", "a", "b", "--bootstrap", &broker.address]), Some(0));
    let left = done(broker.cli(&["group", "list", "--json"])).json();
    assert_eq!(column(&left["groups"], "group"), ["g"], "all are deleted, whoever hears of it");
    // A group with members is left alone.
    let reader = broker.cli_started(&["consume", "t", "--group", "g"]);
    reader.wait_out("4\n");
    let described_now = described();
    assert_eq!(
        (described_now["state"].clone(), described_now["members"].as_array().unwrap().len()),
        (json!("Stable"), 1)
    );
    let args = ["group", "reset", "g", "--topic", "t", "--to", "earliest"];
    assert_eq!(broker.cli(&args).failed(), "group `g` has 1 active member; stop its consumers first");
    assert!(broker.cli(&["group", "delete", "g"]).failed().contains("NON_EMPTY_GROUP"));
    reader.interrupt();
    assert_eq!(done(reader.wait_end()).out, "3\n4\n");
    assert_eq!(lag(), [5, 5, 0], "what was printed is committed at Ctrl-C");
    let ran = broker.cli(&["group", "delete", "g", "nope", "--json"]);
    assert_eq!(ran.failed(), "group `nope`: GROUP_ID_NOT_FOUND (see `ringlog group list`)");
    let failed = json!([{ "group": "nope", "error": "GROUP_ID_NOT_FOUND" }]);
    assert_eq!(ran.json(), json!({ "deleted": ["g"], "failed": failed }));
    assert!(broker.cli(&["group", "describe", "g"]).failed().contains("ringlog group list"));
    broker.stop();
}

#[test]
fn partitions_that_are_added_are_written_and_read() {
    let data = folder();
    let broker = start(data.path());
    done(broker.cli(&["topic", "create", "t"]));
    let readers =
        [&["consume", "t"][..], &["consume", "t", "--group", "g"]].map(|args| broker.cli_started(args));
    let mut writer = broker.cli_started(&["produce", "t", "--format", "json"]);
    writer.write("{\"value\":\"first\"}\n");
    readers.iter().for_each(|reader| reader.wait_out("first\n"));
    done(broker.cli(&["topic", "alter", "t", "--partitions", "2"]));
    writer.write("{\"value\":\"second\",\"partition\":1}\n");
    for reader in readers {
        reader.wait_out("second\n");
        reader.interrupt();
        done(reader.wait_end());
    }
    done(writer.end());
    broker.stop();
}

#[test]
fn control_c_and_a_closed_pipe_are_clean_ends() {
    let data = folder();
    let broker = start(data.path());
    done(broker.cli(&["topic", "create", "t"]));
    let mut writer = broker.cli_started(&["produce", "t", "--json"]);
    let reader = broker.cli_started(&["consume", "t"]);
    writer.write("typed\n");
    reader.wait_out("typed\n");
    for running in [&writer, &reader] {
        running.interrupt();
    }
    // Its standard input stays open, as a terminal's does.
    assert_eq!(done(writer.wait_end()).json()["records"], 1);
    assert_eq!(done(reader.wait_end()).out, "typed\n");
    let long = broker.cli_started(&["bench", "produce", "--duration", "60s", "--warmup", "0s", "--json"]);
    // More records than can be in flight: some of them were answered.
    let read = ["consume", "ringlog-bench", "--count", "5000", "--format", "%o"];
    eventually("the benchmark is under way", || broker.cli(&read).status == Some(0));
    long.interrupt();
    assert!(done(long.wait_end()).json()["records"].as_u64().unwrap() > 0, "what was measured is told");
    // `ringlog consume t | head -n 1`: head goes away while the consumer waits at the end of its log.
    let mut piped = Command::new(ringlog_tests::broker::binary());
    piped
        .args(["consume", "t", "--bootstrap", &broker.address])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut piped = piped.spawn().unwrap();
    let mut first = String::new();
    BufReader::new(piped.stdout.take().unwrap()).read_line(&mut first).unwrap();
    assert_eq!(first, "typed\n");
    let output = piped.wait_with_output().unwrap();
    assert_eq!((output.status.code(), output.stderr.as_slice()), (Some(0), &b""[..]));
    broker.stop();
}

#[test]
fn a_benchmark_of_one_second_reports_what_it_promises() {
    let data = folder();
    let broker = start(data.path());
    let pid = broker.pid().to_string();
    let hdr = data.path().join("latency.hlog");
    let common = ["--topic", "load", "--broker-pid", &pid, "--json", "--connections", "2"];
    let promised =
        ["records_per_s", "mb_per_s", "p50_us", "p99_us", "p999_us", "max_us", "broker_cpu_s_per_gb"];
    let rate = ["--rate", "20/s", "--record-size", "512", "--partitions", "2"];
    let rest =
        ["--warmup", "0s", "--acks", "all", "--records-per-request", "1", "--hdr", hdr.to_str().unwrap()];
    let bench = |kind: &str, seconds: u64| {
        let duration = format!("--duration={seconds}s");
        broker.cli(&[&["bench", kind, duration.as_str()], &rate[..], &rest[..], &common[..]].concat())
    };
    let mut sent = 0_u64;
    let produced = measured(|seconds| {
        sent += 20 * seconds;
        bench("produce", seconds)
    });
    let produced = done(produced).json();
    let consumed = done(broker.cli(&[&["bench", "consume", "--passes", "2"], &common[..]].concat())).json();
    let both = done(measured(|seconds| bench("e2e", seconds))).json();
    for report in [&produced, &consumed, &both] {
        assert_eq!(report["errors"], 0, "{report}");
        for name in promised {
            assert!(report[name].as_f64().is_some_and(|value| value >= 0.0), "{name} in {report}");
        }
    }
    assert_eq!(fields(&produced, &["unanswered", "record_bytes", "partitions"]), [0, 512, 2]);
    // A response that arrives after the measured second is not counted. The consumer shows that all were sent.
    assert!(produced["records"].as_u64().is_some_and(|records| records <= sent), "{produced}");
    assert_eq!(both["unanswered"], 0, "behind what was there, each was read");
    let read: Vec<_> = column(&consumed["passes"], "records");
    assert_eq!(read, [sent, sent], "each pass reads all of it");
    let log = std::fs::read_to_string(&hdr).unwrap();
    assert!(log.starts_with('#') && log.lines().any(|line| line.contains("HIST")), "{log}");
    let closed = measured(|seconds| {
        let duration = format!("--duration={seconds}s");
        broker.cli(&["bench", "produce", &duration, "--warmup=0s", "--rate=max", "--topic=max"])
    });
    let text = done(closed).out;
    assert!(text.contains(" records/s ") && text.contains("errors 0"), "{text}");
    let empty = broker.cli(&["bench", "consume", "--topic", "nope"]);
    assert!(empty.failed().contains("UNKNOWN_TOPIC_OR_PARTITION"), "{empty:?}");
    broker.stop();
}

#[test]
fn a_benchmark_finds_the_highest_rate_that_meets_a_goal() {
    let data = folder();
    let broker = start(data.path());
    let steps = ["--topic", "steps", "--rate", "100..400/sx2", "--duration", "1s", "--warmup", "0s"];
    let rest = ["--records-per-request", "1", "--json", "--until"];
    let tried = |goal| {
        done(broker.cli(&[&["bench", "produce"], &steps[..], &rest[..], &[goal]].concat())).json_lines()
    };
    let told = tried("max=1us");
    assert!(told.len() == 2 && told[1]["highest_rate"].is_null(), "{told:?}");
    eventually("each rate meets an easy goal", || {
        tried("max=60s").last().is_some_and(|last| last["highest_rate"] == "400/s")
    });
    broker.stop();
}

#[test]
fn wrong_usage_is_two_and_nobody_there_is_one_line() {
    for (args, says) in [
        (&["nonsense"][..], "unrecognized subcommand 'nonsense'"),
        (&["topic"], "Usage: ringlog topic"),
        (&["topic", "create"], "<TOPIC>"),
        (&["topic", "create", "t", "--config", "x"], "`x` is not NAME=VALUE"),
        (&["topic", "create", "t", "--partitions", "0"], "0 is not in 1"),
        (&["topic", "alter", "t"], "give --partitions, --replication-factor, --config or --delete-config"),
        (&["produce", "t", "--acks", "2"], "possible values: all, 1, 0"),
        (&["consume", "t", "--from", "yesterday"], "--from"),
        (&["consume", "t", "--format", "%x"], "unknown token `%x`"),
        (&["consume", "t", "--group", "g", "--partition", "1"], "cannot be used with"),
        (&["group", "reset", "g", "--to", "earliest"], "--topic"),
        (&["bench", "produce", "--rate", "fast"], "--rate"),
        (&["bench", "e2e", "--rate", "max"], "needs a fixed rate"),
        (&["check", "--accept-loss", "t/0"], "--repair"),
        (&["dump", "nothing", "FILE"], "unrecognized subcommand"),
        (&["completions", "dos"], "possible values"),
        (&["start", "--http", "here"], "--http"),
        (&["start", "--log", "x=y=z"], "--log x=y=z"),
        (&["start", "--log", "warning"], "`warning` is not a log level"),
        (&["start", "--set", "x"], "`x` is not NAME=VALUE"),
        (&["topic", "list", "--bootstrap", "127.0.0.1:port"], "--bootstrap"),
    ] {
        let ran = run(args);
        assert!(ran.misused().contains(says), "{args:?}: {says:?} was due: {}", ran.err);
    }
    for args in [&["topic", "list"][..], &["produce", "t"], &["consume", "t"], &["group", "list"]] {
        let ran = run(&[args, &["--bootstrap", "127.0.0.1:1", "--timeout", "1s"]].concat());
        let says = "cannot connect to 127.0.0.1:1: connection refused \
                    (start the broker, or give its address with --bootstrap or RINGLOG_BOOTSTRAP)";
        assert_eq!(ran.failed(), says, "{args:?}");
        assert_eq!(ran.out, "");
    }
    for args in [&["--help"][..], &["topic", "create", "--help"], &["--version"], &["start", "--help"]] {
        assert!(!done(run(args)).out.is_empty());
    }
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = done(run(&["completions", shell])).out;
        assert!(script.contains("ringlog") && script.contains("bootstrap"), "{shell}: {script}");
    }
}

#[test]
fn a_setting_of_the_command_line_wins_over_the_file() {
    let data = folder();
    let file = data.path().join("ringlog.toml");
    std::fs::write(&file, "num.partitions = 3\n\"message.max.bytes\" = 2000000\n").unwrap();
    let args = ["--config", file.to_str().unwrap(), "--log-format", "json"];
    let broker = Start::new(&data.path().join("data")).args(&args).set("num.partitions", 5).ready();
    let made = done(broker.cli(&["topic", "create", "t", "--json"])).json();
    assert_eq!(made["topics"][0]["partitions"], 5);
    let described = done(broker.cli(&["topic", "describe", "t", "--all-configs", "--json"])).json();
    let configs = described["topics"][0]["configs"].as_array().unwrap();
    let max = configs.iter().find(|config| config["name"] == "max.message.bytes").unwrap();
    assert_eq!(fields(max, &["value", "source"]), ["2000000", "static broker"]);
    // A frame of a negative length is worth a line.
    broker.client().send_raw(&[0xff; 4]).unwrap();
    let logger = r#""target":"ringlog::shard::dispatch""#;
    broker.wait_stderr(logger, 1);
    assert!(broker.stderr().lines().any(|line| line.contains(logger) && line.contains(r#""level":"WARN""#)));
    for line in broker.stderr().lines() {
        serde_json::from_str::<Value>(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    }
    broker.stop();
}

#[test]
fn a_process_that_is_started_by_a_script_can_be_watched() {
    // The one line on standard output is all that a script needs: port 0 is told there.
    let data = folder();
    let path = data.path().to_str().unwrap();
    let args = ["start", "--data-dir", path, "--listen", "127.0.0.1:0", "--http", "off", "--shards", "1"];
    let running = Running::start(&args);
    running.wait_out(" ms\n");
    running.interrupt();
    let ran = running.wait_end().done();
    assert_eq!(ran.out.lines().count(), 1, "{}", ran.out);
    assert!(ran.out.starts_with("ringlog ready: 127.0.0.1:"), "{}", ran.out);
}
