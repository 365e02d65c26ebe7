//! Produce latency while other clients log in with Kerberos, against the same broker without logins.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use ringlog_tests::ports::free_address;

use super::{PARTITIONS, RETENTION, WRITTEN};
use crate::generator::{Topic, number, without_errors};
use crate::peers::Peer;
use crate::run::Turn;
use crate::server::{Layout, Server};
use crate::{Outcome, feature_page, process, warm};

const ROW: &str = "kerberos";
const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");
const LOGINS_PER_S: &str = "100";
const WARMUP_MS: u32 = 200;

pub const SECTION: feature_page::Section<'static> = (
    "Kerberos logins beside 2,000 produce requests/s",
    ROW,
    &[
        ("reference", "produce p99 without logins, ms"),
        ("value", "produce p99 with logins, ms"),
        ("ratio", "ratio"),
        ("logins_per_s", "logins/s"),
    ],
);

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let (setup, address) = (turn.setup, free_address());
    if let Err(error) = process::output(Command::new(format!("{TESTS}/setup")).args(["kerberos", "java"])) {
        turn.skip(ROW, &error.to_string());
        return Ok(());
    }
    let realm = tempfile::tempdir_in(setup.data_dir())?;
    let mut logins = Logins::start(realm.path(), &address, setup.scale.is_full)?;
    let variables: BTreeMap<String, String> = serde_json::from_str(&logins.read_line()?)?;
    let mut server = Server::start(setup, Peer::Ringlog, Layout::Default)?;
    server.restart_with(&["--listen", &format!("SASL_PLAINTEXT://{address}")], &variables)?;
    warm::up(&server, &setup.scale)?;
    let topic = Topic::existing(&server, WRITTEN);
    topic.create(PARTITIONS, &RETENTION)?;
    let run_ms = if setup.scale.is_full { 2_000 } else { 500 };
    let options = format!(
        "produce --partitions {PARTITIONS} --rate 2000/s --records-per-request 1 --warmup {WARMUP_MS}ms --duration {run_ms}ms"
    );
    let p99_ms = || -> Outcome<f64> { Ok(number(&without_errors(topic.run(&options)?)?, "p99_us")? / 1e3) };
    // Round 0 is not recorded. The order is reversed every round.
    for round in 0..=setup.args.rounds {
        let before = round.is_multiple_of(2).then(p99_ms).transpose()?;
        // The second warm-up time covers the start of the producer.
        logins.begin(run_ms + 2 * WARMUP_MS)?;
        let (during, rate) = (p99_ms()?, logins.read_line()?.parse()?);
        let without = before.map_or_else(p99_ms, Ok)?;
        if round > 0 {
            turn.round = round;
            turn.record_pair_in(ROW, without, during);
            turn.record(ROW, "logins_per_s", rate);
        }
    }
    Ok(())
}

/// A running `kerberos_load.py`.
struct Logins {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Logins {
    /// If it `yields`, any other thread preempts it, as if it ran on another machine.
    fn start(realm: &Path, address: &str, yields: bool) -> Outcome<Logins> {
        let mut child = Command::new("chrt")
            .args([if yields { "--idle" } else { "--batch" }, "0", "python3", "-B"])
            .arg(format!("{TESTS}/clients/kerberos_load.py"))
            .arg(realm.canonicalize()?)
            .args([address, LOGINS_PER_S])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        Ok(Logins { output: BufReader::new(child.stdout.take().expect("it is piped")), child })
    }

    fn begin(&mut self, duration_ms: u32) -> Outcome<()> {
        Ok(writeln!(self.child.stdin.as_mut().expect("it is piped"), "{}", f64::from(duration_ms) / 1e3)?)
    }

    fn read_line(&mut self) -> Outcome<String> {
        Ok((&mut self.output).lines().next().ok_or("kerberos_load.py has failed")??)
    }
}

impl Drop for Logins {
    /// Waiting closes its input, which ends it.
    fn drop(&mut self) {
        let _ = self.child.wait();
    }
}
