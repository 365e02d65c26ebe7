//! Checks the load generator against Kafka's ProducerPerformance.

use ringlog_tests::client::Client;

use super::generator::{Topic, number};
use super::process::wait_until;
use super::run::Turn;
use super::server::Server;
use super::{Outcome, kafka};

const PARTITIONS: i32 = 4;
const RECORD_BYTES: f64 = 1024.0;
const LATEST_OFFSET: i64 = -1;
/// Records per second in the generator check, which neither generator has trouble with.
const CHECKED_RATE: u64 = 5_000;

/// Checks `ringlog bench` against ProducerPerformance: both send the same slow load to Kafka.
pub fn generator_check(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let (row, scale) = (turn.step, &turn.setup.scale);
    let topic = ready_topic(server)?;
    let warmup = 3 * CHECKED_RATE;
    let options = format!(
        "--num-records {} --warmup-records {warmup} --throughput {CHECKED_RATE} --command-property linger.ms=0",
        warmup + CHECKED_RATE * scale.seconds
    );
    let summary = producer_performance(server, &topic, &options)?;
    let report =
        topic.run(&format!("produce --rate {CHECKED_RATE}/s --records-per-request 1 {}", scale.timing()))?;
    for (metric, unit, factor) in
        [("records_per_s", "records/sec", 1.0), ("p50_us", "50th", 1e3), ("p99_us", "99th", 1e3)]
    {
        turn.record(row, metric, number(&report, metric)?);
        turn.record(row, &format!("java_{metric}"), field(&summary, unit)? * factor);
    }
    topic.delete()
}

fn ready_topic(server: &Server) -> Outcome<Topic<'_>> {
    let topic = Topic::new(server, "client");
    topic.create(PARTITIONS, &[])?;
    wait_until("the new partitions have a leader", || Ok(stored_records(server, &topic).is_some()))?;
    Ok(topic)
}

/// `None` if a partition returns an error.
fn stored_records(server: &Server, topic: &Topic) -> Option<i64> {
    let mut client = Client::connect(&server.bootstrap);
    let ends = (0..PARTITIONS).map(|partition| client.list_offset(&topic.name, partition, LATEST_OFFSET));
    ends.map(|(error, _, offset)| (error == 0).then_some(offset)).sum()
}

/// Returns the last summary line, which leaves out the warm-up records.
fn producer_performance(server: &Server, topic: &Topic, options: &str) -> Outcome<String> {
    let printed = kafka::tool(&format!(
        "ProducerPerformance --bootstrap-server {} --topic {} --record-size {RECORD_BYTES} {options}",
        server.bootstrap, topic.name
    ))?;
    let summary = printed.lines().rfind(|line| line.contains("99.9th"));
    Ok(summary.ok_or("ProducerPerformance printed no result")?.to_owned())
}

/// A number in `30000 records sent, 4999.2 records/sec (4.88 MB/sec), ..., 1 ms 50th, 1 ms 95th, 4 ms 99th, ...`.
fn field(summary: &str, unit: &str) -> Outcome<f64> {
    let part = summary.split(", ").find(|part| part.contains(unit));
    Ok(part
        .and_then(|part| part.split(' ').next())
        .ok_or_else(|| format!("no {unit} in {summary}"))?
        .parse()?)
}
