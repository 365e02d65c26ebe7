//! The steps of `--security`, and their tables.
//!
//! Some costs are a few percent, which is less than the noise of one run. So a step keeps its brokers running and
//! alternates short runs between its subjects, and the page reports the median of the ratios within each round.
//!
//! | file | what it does |
//! |---|---|
//! | `plaintext` | this build against the baseline, without security |
//! | `acls` | one broker with 10,000 ACLs, enforced and off |
//! | `groups` | the same for a client with 200 groups, which is allowed through a role |
//! | `tls` | Ringlog without and with TLS, and Kafka with TLS |
//! | `quota` | the rate that a byte quota allows |
//! | `kerberos` | produce latency with and without Kerberos logins |
//! | `page` | the tables |

pub mod acls;
pub mod groups;
pub mod kerberos;
pub mod page;
pub mod plaintext;
pub mod quota;
pub mod tls;

use crate::generator::{Topic, number};
use crate::process::cpu_during;
use crate::run::Turn;
use crate::scale::Scale;
use crate::server::Server;
use crate::{Outcome, warm};

const PARTITIONS: i32 = 4;
/// The topic that is written. Its retention keeps the disk from filling.
const WRITTEN: &str = "bench-written";
const RETENTION: [&str; 2] = ["retention.bytes=134217728", "segment.bytes=67108864"];
/// The topic that is read, and its size at full scale.
const READ: &str = "bench-read";
const READ_MB: u64 = 600;
/// The length of one produce run.
const RUN_MS: u64 = 600;

/// What the generator does in one run.
#[derive(Clone, Copy)]
enum Load {
    Large,
    Small,
    Consume,
}

impl Load {
    /// Its name in the results and on the page.
    fn label(self) -> &'static str {
        match self {
            Load::Large => "produce, 64 KiB requests",
            Load::Small => "produce, one record per request",
            Load::Consume => "consume",
        }
    }

    /// Runs it, and returns the broker's CPU seconds per GB.
    fn cost(self, server: &Server, uses_tls: bool) -> Outcome<f64> {
        self.cost_of(server, |topic| topic.with_tls(uses_tls))
    }

    /// The same with any way to connect.
    fn cost_of<'a>(self, server: &'a Server, connect: impl Fn(Topic<'a>) -> Topic<'a>) -> Outcome<f64> {
        let produce =
            |shape| format!("produce {shape} --partitions {PARTITIONS} --warmup 0s --duration {RUN_MS}ms");
        let (topic, options) = match self {
            Load::Large => (WRITTEN, produce("--batch-bytes 64KiB --in-flight 4")),
            Load::Small => (WRITTEN, produce("--records-per-request 1 --in-flight 64")),
            Load::Consume => (READ, "consume --passes 1".to_owned()),
        };
        let topic = connect(Topic::existing(server, topic));
        let (seconds, report) = cpu_during(&server.pids, || topic.run(&options))?;
        Ok(seconds / number(&report, "bytes")? * 1e9)
    }
}

/// Creates and fills the topics, and warms a Ringlog broker up.
fn prepare(server: &Server, scale: &Scale) -> Outcome<()> {
    if !server.peer.is_kafka() {
        warm::up(server, scale)?;
    }
    let (rate, seconds) = if scale.is_full { (READ_MB / 3, 3) } else { (5, 1) };
    let fill =
        format!("produce --partitions {PARTITIONS} --rate {rate}MB/s --warmup 0s --duration {seconds}s");
    Topic::existing(server, READ).run(&fill)?;
    let written = Topic::existing(server, WRITTEN);
    written.create(PARTITIONS, &RETENTION)?;
    warm::fill_memory(server, &written, PARTITIONS, scale)
}

/// Measures each load for all subjects in each round, and records it under the subject's name.
///
/// The order of the subjects is reversed every round, so that none always follows another. Round 0 is not recorded.
fn alternate(
    turn: &mut Turn,
    rounds: usize,
    loads: &[Load],
    subjects: &[&str],
    cost: impl Fn(Load, &str) -> Outcome<f64>,
) -> Outcome<()> {
    for load in loads {
        let mut order = subjects.to_vec();
        for round in usize::from(!turn.setup.scale.is_full)..=rounds {
            turn.round = round;
            for subject in &order {
                let value = cost(*load, subject)?;
                if round > 0 {
                    turn.record(load.label(), subject, value);
                }
            }
            order.reverse();
        }
    }
    Ok(())
}
