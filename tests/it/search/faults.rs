//! What happens during a search, and what it then reports.

use super::{command, found};
use crate::cli::done;
use crate::security_commands::{ALICE, Secured, await_level};
use ringlog_tests::broker::{Broker, Start, binary, eventually, folder};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::{files, flip};
use ringlog_tests::requests::record;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// More than one response holds.
const RECORDS: usize = 20;

fn fill(broker: &Broker) {
    let input = format!("{}\n", "x".repeat(100_000)).repeat(RECORDS);
    done(broker.cli_fed(&["produce", "t", "--batch-bytes", "1KiB"], &input));
}

struct Disturbed {
    status: Option<i32>,
    offsets: Vec<usize>,
    err: String,
}

/// Calls `disturb` with the pid of a search that is blocked on its output, between its first and second request.
fn disturbed(address: &str, flags: &str, disturb: impl FnOnce(u32)) -> Disturbed {
    let mut search = Command::new(binary());
    search.args(["search", "t", "-b", address, "-f", "%o %s\n"]).args(flags.split_whitespace());
    let mut child = search.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap());
    out.fill_buf().unwrap();
    disturb(child.id());
    let offsets = out.lines().map(|line| line.unwrap().split_once(' ').unwrap().0.parse().unwrap()).collect();
    let output = child.wait_with_output().unwrap();
    Disturbed { status: output.status.code(), offsets, err: String::from_utf8(output.stderr).unwrap() }
}

impl Disturbed {
    /// Exactly the offsets of one gap, which ends at `end`, are missing.
    #[track_caller]
    fn assert_gap(&self, end: usize, cause: &str) {
        let start = self.offsets.iter().filter(|offset| **offset < end).count();
        assert_eq!(self.offsets, Vec::from_iter((0..start).chain(end..RECORDS)), "{}", self.err);
        for part in
            [&format!("gap in t-0, offsets {start} to {}: ", end - 1), cause, "incomplete, with 1 gap:"]
        {
            assert!(self.err.contains(part), "{}", self.err);
        }
        assert_eq!(self.status, Some(1));
    }
}

#[test]
fn a_recreated_topic_is_a_gap() {
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    let create = || {
        done(command(&broker, "topic create t --partitions 1"));
        fill(&broker);
    };
    create();
    let searched = disturbed(&broker.address, "--timeout 2s", |_| {
        done(command(&broker, "topic delete t"));
        create();
    });
    searched.assert_gap(RECORDS, "the topic was deleted");
}

#[test]
fn a_search_continues_at_the_new_leader_and_keeps_its_end() {
    let mut cluster = Cluster::start(3);
    done(command(cluster.broker(1), "topic create t --partitions 1 --replication-factor 3"));
    fill(cluster.broker(1));
    let leader = cluster.metadata(1, Some("t")).topics[0].partitions[0].leader_id.0;
    let broker = cluster.take(leader);
    let ran = disturbed(&broker.address.clone(), "", |_| {
        assert_eq!(broker.client().produce("t", 0, record(b"later")).0, 0);
        broker.kill();
    });
    assert_eq!((ran.status, ran.offsets), (Some(0), Vec::from_iter(0..RECORDS)), "{}", ran.err);
}

#[test]
fn a_search_over_tls_needs_read_until_its_end() {
    let secured = Secured::start(&[("super.users", "User:ANONYMOUS")]);
    let administer = |line: &str| drop(secured.run("PLAINTEXT", line).done());
    fill(&secured.broker);
    administer("acl mode enforce");
    administer("acl add --user alice --topic t --operation Describe --operation Read");
    let flags = ALICE.replace("DIR", secured.dir.path().to_str().unwrap());
    let ran = disturbed(&secured.broker.listener("SASL_SSL"), &flags, |_| {
        administer("acl add --deny --user alice --topic t --operation Read");
        eventually("a new search is refused", || {
            let ran = secured.run("SASL_SSL", &format!("search t --count 1 {ALICE}"));
            ran.out.is_empty() && ran.failed().contains("TOPIC_AUTHORIZATION_FAILED")
        });
    });
    ran.assert_gap(RECORDS, "TOPIC_AUTHORIZATION_FAILED");
}

#[test]
fn corruption_and_retention_leave_gaps() {
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    fill(&broker);
    broker.stop();
    flip(&files(&dir.path().join("topics"), "log")[0], 1_450_000);
    let broker = Start::new(dir.path()).ready();
    for flags in ["", "--newest"] {
        let ran = command(&broker, &format!("search t --contains y {flags}"));
        assert!(ran.status == Some(1) && ran.err.contains("gap in t-0, offset 14: corrupt"), "{ran:?}");
    }
    // The search ends before the damage.
    assert_eq!(command(&broker, "search t --newest --count 2 -f %o,").done().out, "19,18,");
    let trim = |_| assert_eq!(broker.client().delete_records("t", 0, 17), (0, 17));
    disturbed(&broker.address, "", trim).assert_gap(17, "deleted");
}

#[test]
fn a_dead_broker_leaves_a_gap() {
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    fill(&broker);
    disturbed(&broker.address.clone(), "--timeout 2s", |_| broker.kill())
        .assert_gap(RECORDS, "cannot connect");
}

#[test]
fn ctrl_c_ends_a_search_that_a_quota_delays() {
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    await_level(&broker);
    fill(&broker);
    assert_eq!(found(&broker, "t --contains y"), "");
    done(command(&broker, "quota set --user ANONYMOUS consumer_byte_rate=1000"));
    let running = broker.cli_started(&["search", "t", "-f", "%o,\n"]);
    running.wait_out("0,");
    running.interrupt();
    let ran = running.end();
    assert!(
        ran.failed().starts_with("search interrupted: ") && ran.err.contains(" of 20 offsets"),
        "{ran:?}"
    );
}
