//! Transactions of Java producers on three brokers. `Loads.java` runs and times them.

use crate::Outcome;
use crate::generator::Topic;
use crate::jvm::{Figures, Jvm};
use crate::peers::Peer;
use crate::run::{Setup, Turn};
use crate::server::{Layout, Server};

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
    clients: Jvm,
    server: Server,
}

impl Subject {
    fn start(setup: &Setup, peer: Peer) -> Outcome<Subject> {
        let server = Server::start(setup, peer, Layout::Three)?;
        let topic = Topic::new(&server, "transactions");
        topic.create(PARTITIONS, &["min.insync.replicas=2"])?;
        let clients = Jvm::start(&[SOURCE, &server.bootstrap, &topic.name])?;
        let mut subject = Subject { clients, server };
        if setup.scale.is_full {
            for row in ROWS {
                subject.run(row, warmup_seconds(peer))?;
            }
        }
        Ok(subject)
    }

    /// Runs a load, and returns its figures.
    fn run(&mut self, row: &str, seconds: u64) -> Outcome<Figures> {
        self.clients.send(&format!("{row} {}", seconds * 1000))?;
        let failed = |error| format!("the load `{row}` has failed on {}: {error}", self.server.peer.name());
        let figures = self.clients.await_figures().map_err(failed)?;
        // Kafka's writeback must not delay Ringlog's fsyncs in the next load.
        self.server.settle()?;
        Ok(figures)
    }
}
