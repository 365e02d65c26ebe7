//! `produce` and `consume` with files as editors save them, Kafka's usual flags, and errors that name their cause.

use crate::cli::{done, fields};
use ringlog_tests::broker::{Broker, Start, binary, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::saved::utf16;
use serde_json::Value;
use std::io::{BufRead, BufReader, Seek, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};

/// Runs a command line whose arguments contain no spaces, and returns the output of its success.
#[track_caller]
fn output(broker: &Broker, line: &str, input: &str) -> String {
    done(broker.cli_fed(&line.split(' ').collect::<Vec<_>>(), input)).out
}

/// Runs `produce` with a file of these bytes as standard input. Returns the exit status and standard error.
fn produce_file(broker: &Broker, topic: &str, flags: &[&str], bytes: &[u8]) -> (Option<i32>, String) {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).and_then(|()| file.rewind()).unwrap();
    let mut command = Command::new(binary());
    let ran =
        command.args(["produce", topic, "-b", &broker.address]).args(flags).stdin(file).output().unwrap();
    (ran.status.code(), String::from_utf8(ran.stderr).unwrap())
}

/// These fields of each record of a topic.
fn records(broker: &Broker, topic: &str, names: &[&str]) -> Vec<Vec<Value>> {
    let ran = done(broker.cli(&["consume", topic, "--exit-at-end", "--json"]));
    ran.json_lines().iter().map(|record| fields(record, names)).collect()
}

#[test]
fn saved_files_give_the_same_records_as_clean_ones() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let keyed = "alice:é\nbob:日本\n";
    let json = "{\"key\":\"alice\",\"value\":\"é\"}\n{\"key\":\"bob\",\"value\":\"日本\"}\n";
    for (topic, flags, clean) in
        [("keyed", ["--key-separator", ":"], keyed), ("json", ["--format", "json"], json)]
    {
        let crlf = clean.replace('\n', "\r\n");
        let files = [
            format!("\u{feff}{clean}").into_bytes(),
            format!("\n{}", clean.replace('\n', "\n\n \r\n")).into_bytes(),
            clean.trim_end().as_bytes().to_vec(),
            utf16(&crlf, u16::to_le_bytes),
            utf16(&crlf, u16::to_be_bytes),
            crlf.into_bytes(),
        ];
        for file in &files {
            assert_eq!(produce_file(&broker, topic, &flags, file), (Some(0), String::new()), "{file:?}");
        }
        let expected = [["alice", "é"], ["bob", "日本"]].repeat(files.len());
        assert_eq!(records(&broker, topic, &["key", "value"]), expected);
    }
    // Without keys, a blank line is a record.
    assert_eq!(produce_file(&broker, "plain", &[], &utf16("a\r\n\r\nb\r\n", u16::to_le_bytes)).0, Some(0));
    assert_eq!(records(&broker, "plain", &["value"]), [["a"], [""], ["b"]]);
    broker.stop();
}

#[test]
fn input_that_is_not_text_is_sent_unchanged() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let file = b"\xef\xbb\xbfa\r\n\ncaf\xe9\0\n";
    let (code, errors) = produce_file(&broker, "text", &[], file);
    assert!(code == Some(0) && errors.starts_with("ringlog: warning: line 3 is not UTF-8 text"), "{errors}");
    let consumed = Command::new(binary()).args(["consume", "text", "-e", "-b", &broker.address]).output();
    assert_eq!(consumed.unwrap().stdout, b"a\n\ncaf\xe9\0\n");
    assert_eq!(produce_file(&broker, "raw", &["--raw"], file), (Some(0), String::new()));
    let mut consume = Command::new(binary());
    assert_eq!(consume.args(["consume", "raw", "-e", "-b", &broker.address]).output().unwrap().stdout, file);
    // Neither line ends nor UTF-16 without its mark are guessed.
    for (topic, line) in [("cr", &b"a\rb\r"[..]), ("wide", b"a\0b\0")] {
        let (code, errors) = produce_file(&broker, topic, &[], line);
        assert!(code == Some(0) && errors.contains("to UTF-8 with LF or CRLF line ends"), "{errors}");
        assert_eq!(records(&broker, topic, &["value"]), [[str::from_utf8(line).unwrap()]]);
    }
    // A binary separator implies --raw.
    output(&broker, r"produce nul --key-separator \0", "k\0v\0\n");
    assert_eq!(records(&broker, "nul", &["key", "value"]), [["k", "v\0"]]);
    broker.stop();
}

#[test]
fn a_failure_reports_the_records_written_and_the_line() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let large = format!("a\nb\n{}\nc\n", "x".repeat(2 << 20));
    let ran = broker.cli_fed(&["produce", "t"], &large);
    let end = "; 2 records were already written; the first unacknowledged record is on line 3";
    assert!(ran.failed().starts_with("t-0: MESSAGE_TOO_LARGE") && ran.failed().ends_with(end), "{ran:?}");
    // Skipped lines count.
    let lines = "{\"value\":\"d\"}\n\n{\"value\":\"e\",\"partition\":7}\n";
    assert_eq!(
        broker.cli_fed(&["produce", "t", "--format", "json"], lines).failed(),
        "line 3: topic `t` has no partition 7; its partitions are 0 to 0; 1 record was already written"
    );
    assert_eq!(output(&broker, "consume t -e", ""), "a\nb\nd\n");
    // Errors can quote untrusted text.
    let ran = broker.cli_fed(&["produce", "t", "--format", "json"], r#"{"\u001b[2J\n":1}"#);
    assert!(ran.failed().starts_with(r"line 1: unknown field `\u{1b}[2J\n`"), "{ran:?}");
    broker.stop();
}

#[test]
fn a_line_on_an_open_pipe_is_sent_at_once() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    output(&broker, "topic create t", "");
    let mut producer = broker.cli_started(&["produce", "t"]);
    let consumer = broker.cli_started(&["consume", "t"]);
    for (typed, printed) in [("a\n", "a\n"), ("b\r\n", "a\nb\n")] {
        producer.write(typed);
        consumer.wait_out(printed);
    }
    done(producer.end());
    consumer.interrupt();
    assert_eq!(done(consumer.wait_end()).out, "a\nb\n");
    broker.stop();
}

#[test]
fn consume_fails_when_its_topic_is_recreated() {
    let dir = folder();
    let broker = Start::new(dir.path()).set("group.initial.rebalance.delay.ms", 0).ready();
    for (topic, flags) in [("alone", &[][..]), ("export", &["--export"]), ("member", &["--group", "g"])] {
        // More than one fetch returns, so the consumer waits for its reader in the middle of the topic.
        let create = |word: &str| {
            output(&broker, &format!("topic create {topic} --partitions 1"), "");
            output(&broker, &format!("produce {topic}"), &format!("{}\n", word.repeat(30_000)).repeat(60));
        };
        create("old");
        let mut consume = Command::new(binary());
        consume.args(["consume", topic, "--exit-at-end", "--bootstrap", &broker.address]).args(flags);
        let mut child = consume.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        out.fill_buf().unwrap();
        output(&broker, &format!("topic delete {topic}"), "");
        create("new");
        let new_records = out.lines().filter(|line| line.as_ref().unwrap().contains("new")).count();
        let ended = child.wait_with_output().unwrap();
        let err = String::from_utf8(ended.stderr).unwrap();
        assert_eq!((ended.status.code(), new_records), (Some(1), 0), "{topic}: {err}");
        assert!(err.contains("deleted and created again"), "{topic}: {err}");
    }
    let unread = output(&broker, "consume member --group g --exit-at-end", "");
    assert_eq!(unread.lines().count(), 60, "no offset of the old topic is committed");
}

#[test]
fn help_and_version_are_commands() {
    assert_eq!(done(run(&["version"])).out, done(run(&["--version"])).out);
    for command in [&[][..], &["produce"], &["topic", "create"]] {
        let help = done(run(&[&["help"], command].concat())).out;
        assert_eq!(help, done(run(&[command, &["--help"]].concat())).out);
    }
}

#[test]
fn bench_takes_acks_minus_one() {
    // Arguments are parsed in order, so a wrong one fails before --help is seen.
    for command in ["produce", "e2e"] {
        done(run(&["bench", command, "--acks", "-1", "--help"]));
    }
}

#[test]
fn the_flags_of_kafkas_tools_and_kcat_work() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    output(&broker, "topic create t", "");
    let port = format!(":{}", broker.address.rsplit_once(':').unwrap().1);
    for (flag, address) in [("-b", &port), ("--bootstrap-server", &broker.address)] {
        assert!(done(run(&["topic", flag, address, "list"])).out.contains("\nt "));
    }
    // The environment gives the address, and the flag overrides it before or after the subcommand.
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let other_address = other.local_addr().unwrap().to_string();
    for (variable, args) in [
        (&broker.address, &["topic", "list"][..]),
        (&other_address, &["topic", "-b", &broker.address, "list"]),
        (&other_address, &["topic", "list", "-b", &broker.address]),
    ] {
        let ran = Command::new(binary()).env("RINGLOG_BOOTSTRAP", variable).args(args).output().unwrap();
        assert!(ran.status.success() && String::from_utf8_lossy(&ran.stdout).contains("\nt "), "{ran:?}");
    }
    output(
        &broker,
        "produce --topic t --acks -1 --property parse.key=true --property key.separator=:",
        "a:1\n",
    );
    output(&broker, "produce -t t -p 0 -K = -H h=v -z lz4 -Z", "b=\n");
    output(
        &broker,
        "produce noon --format json --allow-expiry",
        r#"{"key":"c","value":"3","timestamp_ms":1704110400000}"#,
    );
    for (line, expected) in [
        ("consume --topic t --from-beginning --max-messages 1 --property print.key=true", "a\t1\n"),
        ("consume -t t -p 0 -o 1 -c 1 -f %k|%S|%h", "b|-1|h=v"),
        ("consume noon -e --from 2024-01-01T14:00:00+02:00 -K :", "c:3\n"),
        ("consume noon -e --from @2024-01-01T07:00:00.001-05:00", ""),
    ] {
        assert_eq!(output(&broker, line, ""), expected, "{line}");
    }
    let json = output(&broker, "consume t -e --format json", "");
    assert_eq!((json.lines().count(), &json), (2, &output(&broker, "consume t -e --json", "")));
    broker.stop();
}

#[test]
fn a_partition_has_three_spellings() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    output(&broker, "topic create a-1 b --partitions 2", "");
    for (topic, partition) in [("a-1", "0"), ("a-1", "a-1-1"), ("b", "b/1")] {
        output(&broker, &format!("produce {topic} --partition {partition}"), partition);
    }
    for (partitions, expected) in [("1", "a-1-1\nb/1\n"), ("a-1/1", "a-1-1\n"), ("b-1 -p a-1-0", "0\nb/1\n")]
    {
        assert_eq!(output(&broker, &format!("consume a-1 b -e -p {partitions}"), ""), expected);
    }
    for command in [&["produce", "b"][..], &["consume", "b"]] {
        let ran = broker.cli(&[command, &["--partition", "a-1"]].concat());
        assert!(ran.misused().contains("belongs to topic `a`"), "{ran:?}");
    }
    broker.stop();
}

#[test]
fn an_unreachable_advertised_address_is_named() {
    // The advertised address closes every connection, like a proxy without a backend.
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = proxy.local_addr().unwrap().to_string();
    std::thread::spawn(move || proxy.incoming().for_each(drop));
    let data = folder();
    let broker = Start::new(data.path()).args(&["--node-id", "7", "--advertise", &advertised]).ready();
    let mut running = [&["produce", "t"][..], &["topic", "create", "u"]]
        .map(|command| broker.cli_started(&[command, &["--timeout", "4s"]].concat()));
    running[0].write("a\n");
    for ran in running.map(|running| running.end()) {
        let error = ran.failed();
        let cause = format!("cannot connect to broker 7 at its advertised address {advertised}: ");
        assert!(error.contains(&cause) && error.contains("--advertise"), "{error}");
        assert!(!error.contains("--bootstrap") && !error.contains("quorum"), "{error}");
    }
    broker.stop();
}

#[test]
fn a_lost_quorum_is_named() {
    let mut cluster = Cluster::start(3);
    output(cluster.broker(1), "topic create t --replication-factor 3", "");
    cluster.agreed();
    for id in [2, 3] {
        cluster.take(id).kill();
    }
    let survivor = cluster.broker(1);
    let mut running =
        [&["produce", "t"][..], &["produce", "new"], &["topic", "create", "u"], &["cluster", "status"]]
            .map(|command| survivor.cli_started(&[command, &["--timeout", "3s"]].concat()));
    running[0].write("a\n");
    for ran in running.map(|running| running.end()) {
        let cause = format!("the metadata quorum is lost: {} is up but has no controller", survivor.address);
        assert!(ran.failed().contains(&cause) && ran.failed().contains("brokers: 2, 3"), "{ran:?}");
    }
}
