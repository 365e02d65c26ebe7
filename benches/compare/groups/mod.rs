//! The steps of `--groups`, and their tables. Each step runs its own rounds.
//!
//! | file | what it does |
//! |---|---|
//! | `rebalance`, `consumers` | the steps about consumer groups; their members |
//! | `queue`, `workers` | the steps about share groups; their members |
//! | `streams` | the step about streams groups |

mod consumers;
pub mod queue;
pub mod rebalance;
pub mod streams;
mod workers;

use std::ops::RangeInclusive;

use kafka_protocol::messages::FindCoordinatorRequest;

use crate::Outcome;
use crate::feature_page::{pair, sections};
use crate::moves::connect;
use crate::peers::Peer::{Kafka, Ringlog};
use crate::report::cell;
use crate::results::Results;
use crate::run::Turn;
use crate::server::{Layout, Server};

/// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE and NOT_COORDINATOR, which clients retry.
const COORDINATOR_ERRORS: RangeInclusive<i16> = 14..=16;

fn check(what: &str, error_code: i16) -> Outcome<()> {
    if error_code == 0 { Ok(()) } else { Err(format!("{what} failed with error {error_code}").into()) }
}

/// The address of a group's coordinator.
fn coordinator_of(server: &Server, group: &str) -> String {
    let mut client = connect(server);
    client.find_coordinator(group);
    let found = client.call(&FindCoordinatorRequest::default().with_key(group.to_owned().into()), 3);
    format!("{}:{}", found.host, found.port)
}

/// One broker of each peer.
fn start_all(turn: &Turn) -> Outcome<Vec<Server>> {
    turn.setup.brokers().map(|peer| Server::start(turn.setup, peer, Layout::Default)).collect()
}

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    let against_kafka = |title: &str, row: &str, metrics: &[(&str, &str)]| {
        let ratio = results.ratio((row, metrics[0].0, Ringlog), (row, metrics[0].0, Kafka));
        let ratio = ratio.map(|ratio| format!("\nRinglog / Kafka: {}\n", cell(Some(ratio), 1.0)));
        sections(results, &[(title, row, metrics)]) + &ratio.unwrap_or_default()
    };
    let mut text =
        against_kafka("A join into a group of 100", "join", &[("seconds", "until it has settled, s")]);
    for (row, title) in streams::ROWS {
        text += &against_kafka(title, row, &[("seconds", "until it runs its tasks, s")]);
    }
    for (row, ..) in queue::LOADS {
        let metrics = [
            ("per_s", "accepted records/s"),
            ("cpu_us", "broker CPU per record, µs"),
            ("disk_mb", "read from disk, MB"),
        ];
        text += &against_kafka(&format!("Share group: {row}"), row, &metrics);
    }

    let details = [("max_ms", "slowest request, ms"), ("heartbeats_per_s", "heartbeats/s")];
    let rebalance = [&pair("produce p99 without, ms", "produce p99 during, ms")[..], &details].concat();
    let latency = pair("produce p50, ms", "acknowledgement p50, ms");
    let sizes = pair("1,000 members", "10,000 members");
    let own: [(_, _, &[_]); 6] = [
        (
            "Share group: 100 partitions, 1 KiB, from disk",
            "queue-from-disk",
            &[("per_s", "accepted records/s")],
        ),
        ("1,000 members rebalance 10,000 partitions", "rebalance", &rebalance),
        ("Broker CPU for forming a group, s", "scaled-cpu", &sizes),
        ("Memory of a group, MB", "scaled-memory", &sizes),
        ("Acknowledgement on one broker", "acknowledgement", &latency),
        ("Acknowledgement on three brokers", "replicated-acknowledgement", &latency),
    ];
    text + &sections(results, &own)
}
