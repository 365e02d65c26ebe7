//! `consume` into a pipe: a record is delivered only once the reader has read it.

use super::members::Worker;
use super::{describe, fill, run, start};
use ringlog_tests::broker::{Broker, binary, eventually, folder};
use std::io::Read;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};

/// A `consume` whose output is read only on request. It ends when its pipe closes.
struct Piped {
    child: Child,
    padding: String,
}

impl Piped {
    /// Each line has a record's value, and then `padding` dots.
    fn start(broker: &Broker, flags: &str, padding: usize) -> Piped {
        let padding = ".".repeat(padding);
        let mut command = Command::new(binary());
        command.args(["consume", "t", "-b", &broker.address]).args(flags.split(' '));
        command.args((flags != "--export").then(|| format!("--format=%s{padding}\\n")));
        Piped { child: command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap(), padding }
    }

    fn read_bytes(&mut self, count: usize) -> String {
        let mut bytes = vec![0; count];
        self.child.stdout.as_mut().unwrap().read_exact(&mut bytes).unwrap();
        String::from_utf8(bytes).unwrap()
    }

    #[track_caller]
    fn read(&mut self, values: Range<usize>) {
        let expected = lines(values, &self.padding);
        assert_eq!(self.read_bytes(expected.len()), expected);
    }

    /// Closes the pipe after one more byte, and returns the exit code and the errors.
    fn close(mut self) -> (Option<i32>, String) {
        self.read_bytes(1);
        drop(self.child.stdout.take());
        let output = self.child.wait_with_output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    }

    /// Sends SIGTERM, and waits for the end while the pipe stays open.
    fn terminate(&mut self) {
        assert!(Command::new("kill").arg(self.child.id().to_string()).status().unwrap().success());
        eventually("the command ends", || self.child.try_wait().unwrap().is_some());
    }
}

fn lines(values: Range<usize>, padding: &str) -> String {
    values.map(|value| format!("{value}{padding}\n")).collect()
}

/// All records fit into the pipe, or only some; or one record needs several writes.
const PADDINGS: [usize; 3] = [0, 300, 5_000];

#[test]
fn a_group_commits_only_what_has_left_the_pipe() {
    let data = folder();
    let broker = start(data.path()).set("group.initial.rebalance.delay.ms", 0).ready();
    fill(&broker, 1_000);
    for padding in PADDINGS {
        for (index, flag) in ["--exit-at-end", "--count 900", "--from 0"].into_iter().enumerate() {
            let group = format!("g{padding}-{index}");
            let mut piped = Piped::start(&broker, &format!("--group {group} {flag}"), padding);
            piped.read(0..10);
            assert_eq!(piped.close(), (Some(0), String::new()));
            let committed = describe(&broker, &group)["partitions"][0]["committed_offset"].as_i64();
            assert!(matches!(committed, Some(0..=10)), "{group}: {committed:?}");
        }
    }
    let mut piped = Piped::start(&broker, "--group stopped", 0);
    piped.read(0..10);
    piped.terminate();
    assert_eq!(run(&broker, "consume t --group stopped --exit-at-end"), lines(10..1_000, ""));
}

#[test]
fn a_rebalance_does_not_repeat_the_records_in_the_pipe() {
    let data = folder();
    let broker = start(data.path()).set("group.initial.rebalance.delay.ms", 0).ready();
    fill(&broker, 100);
    let mut piped = Piped::start(&broker, "--group g", 0);
    piped.read(0..10);
    run(&broker, "topic alter t --partitions 2");
    eventually("the member has the new partition", || {
        describe(&broker, "g")["partitions"][1]["member_ids"][0].is_string()
    });
    assert_eq!(describe(&broker, "g")["partitions"][0]["committed_offset"], 10);
    let _ = broker.cli_fed(&["produce", "t", "--partition", "0"], "100\n101\n").done();
    piped.read(10..101);
    assert_eq!(piped.close(), (Some(0), String::new()));
}

#[test]
fn a_share_group_accepts_only_what_has_left_the_pipe() {
    let data = folder();
    let broker = start(data.path()).ready();
    fill(&broker, 1_000);
    for padding in PADDINGS {
        run(&broker, "group reset q --topic t --to earliest --share");
        let mut piped = Piped::start(&broker, "--share-group q --exit-at-end", padding);
        piped.read(0..10);
        assert_eq!(piped.close(), (Some(0), String::new()));
        assert_eq!(run(&broker, "consume t --share-group q --exit-at-end"), lines(10..1_000, ""));
    }
    run(&broker, "group reset q --topic t --to earliest");
    let mut piped = Piped::start(&broker, "--share-group q", 300);
    piped.read(0..10);
    piped.terminate();
    let left = std::io::read_to_string(piped.child.stdout.take().unwrap()).unwrap();
    assert_eq!(left, lines(10..10 + left.lines().count(), &piped.padding), "no record is cut off");
    assert_eq!(run(&broker, "consume t --share-group q --exit-at-end"), lines(10..1_000, ""));
}

#[test]
fn a_socket_whose_reader_ends_unread_gets_no_job_accepted() {
    let data = folder();
    let broker = start(data.path()).ready();
    fill(&broker, 20);
    run(&broker, "group reset q --topic t --to earliest --share");
    let consume = |socket: UnixStream| {
        let mut command = Command::new(binary());
        command.args(["consume", "t", "--share-group", "q", "--exit-at-end", "-b", &broker.address]);
        command.stdout(OwnedFd::from(socket)).stderr(Stdio::piped()).spawn().unwrap()
    };
    let (mut reader, writer) = UnixStream::pair().unwrap();
    let child = consume(writer);
    reader.read_exact(&mut [0]).unwrap();
    drop(reader);
    let output = child.wait_with_output().unwrap();
    assert!(output.status.code() == Some(1) && output.stderr.ends_with(b"were released\n"), "{output:?}");

    let (reader, writer) = UnixStream::pair().unwrap();
    let mut child = consume(writer);
    assert_eq!(std::io::read_to_string(reader).unwrap(), lines(0..20, ""));
    assert!(child.wait().unwrap().success());
}

#[test]
fn a_slow_reader_keeps_its_locks() {
    let data = folder();
    let start = start(data.path()).set("group.share.min.record.lock.duration.ms", 1_000);
    let broker = start.set("group.share.record.lock.duration.ms", 3_000).ready();
    fill(&broker, 600);
    let wait_for_locks =
        |count: f64| eventually("the locks", || broker.metric("ringlog_share_locked_records") == count);
    let mut piped = Piped::start(&broker, "--share-group q", 300);
    piped.read(0..10);
    wait_for_locks(490.0);
    // These later locks are not renewed, so they expire.
    let mut worker = Worker::join(&broker, "a");
    worker.acquire(500..=599);
    wait_for_locks(590.0);
    wait_for_locks(490.0);
    piped.read(10..20);
    assert_eq!(piped.close(), (Some(0), String::new()));
    assert_eq!(describe(&broker, "q")["lag"], 580);
}

#[test]
fn an_export_that_stays_in_the_pipe_is_incomplete() {
    let data = folder();
    let broker = start(data.path()).ready();
    fill(&broker, 5);
    let mut piped = Piped::start(&broker, "--export", 0);
    piped.read_bytes(1);
    // Time for a command that does not wait for its reader to end.
    run(&broker, "topic describe t");
    let (code, errors) = piped.close();
    assert!(code == Some(1) && errors.contains("incomplete"), "{errors}");
}
