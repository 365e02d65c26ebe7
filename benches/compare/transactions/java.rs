//! Transactions of Java producers on three brokers. `Loads.java` runs and times them.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Stdio};

use crate::generator::Topic;
use crate::peers::Peer;
use crate::run::{Setup, Turn};
use crate::server::{Layout, Server};
use crate::{Outcome, kafka};

/// The rows. Each name is also a command of `Loads.java`.
pub const ONE_PRODUCER: &str = "rate 1";
pub const MANY_PRODUCERS: &str = "rate 100";
pub const ONE_PARTITION: &str = "latency 1";
pub const MANY_PARTITIONS: &str = "latency 100";
const ROWS: [&str; 4] = [MANY_PRODUCERS, ONE_PRODUCER, MANY_PARTITIONS, ONE_PARTITION];
pub const PARTITIONS: i32 = 100;
const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/compare/transactions/Loads.java");

/// How long each load runs before the rounds. With Kafka, the brokers' JVMs have to warm up too.
pub fn warmup_seconds(peer: Peer) -> u64 {
    if peer.is_kafka() { 12 } else { 5 }
}

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let setup = turn.setup;
    let mut subjects =
        setup.brokers().map(|peer| Subject::start(setup, peer)).collect::<Outcome<Vec<_>>>()?;
    for round in 1..=setup.args.rounds {
        for row in ROWS {
            for subject in &mut subjects {
                (turn.peer, turn.round) = (subject.server.peer, round);
                for (metric, value) in subject.run(row, setup.scale.seconds)? {
                    turn.record(row, &metric, value);
                }
            }
        }
        subjects.reverse();
    }
    Ok(())
}

/// A cluster and the JVM of its clients. Dropping it kills both.
struct Subject {
    server: Server,
    clients: Child,
    output: BufReader<ChildStdout>,
}

impl Subject {
    fn start(setup: &Setup, peer: Peer) -> Outcome<Subject> {
        let server = Server::start(setup, peer, Layout::Three)?;
        let topic = Topic::new(&server, "transactions");
        topic.create(PARTITIONS, &["min.insync.replicas=2"])?;
        let mut command = kafka::java()?;
        command.arg(SOURCE).arg(&server.bootstrap).arg(&topic.name);
        let mut clients = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(clients.stdout.take().expect("it is piped"));
        let mut subject = Subject { server, clients, output };
        if setup.scale.is_full {
            for row in ROWS {
                subject.run(row, warmup_seconds(peer))?;
            }
        }
        Ok(subject)
    }

    /// Runs a load, and returns its figures.
    fn run(&mut self, row: &str, seconds: u64) -> Outcome<BTreeMap<String, f64>> {
        writeln!(self.clients.stdin.as_mut().expect("it is piped"), "{row} {}", seconds * 1000)?;
        for line in (&mut self.output).lines() {
            let line = line?;
            if line.starts_with('{') {
                // Kafka's writeback must not delay Ringlog's fsyncs in the next load.
                self.server.settle()?;
                return Ok(serde_json::from_str(&line)?);
            }
            eprintln!("{line}");
        }
        Err(format!("the load `{row}` has failed on {}", self.server.peer.name()).into())
    }
}

impl Drop for Subject {
    fn drop(&mut self) {
        // The JVM may have exited already.
        let _ = self.clients.kill();
        let _ = self.clients.wait();
    }
}
