//! `ringlog bench`: a load generator for any Kafka broker that costs little itself: requests are built once
//! and sent again and again with only their correlation id changed, answers are read no further than needed.
//!
//! Open loop (`--rate 200MB/s`): every request has a due time, fixed before the run, and its latency counts
//! from then, whether or not the generator could send it: a broker that stalls cannot hide it (coordinated
//! omission). Closed loop (`--rate max`): so many in flight on each connection; the next leaves when one is
//! answered.
//!
//! Bytes are those of record batches as they travel; MB and GB are powers of ten.

mod answers;
mod consume;
mod cpu;
mod e2e;
mod frames;
mod meter;
mod produce;
mod report;
mod request;
mod stats;
mod steps;

use std::thread;
use std::time::Duration;

use clap::{Args, Subcommand};
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;

use super::failure::Failure;
use super::{ConnectArgs, units};
use crate::kafka::error::Result as ClientResult;
use crate::kafka::{Client, TopicPartition, caps, check, topic_name};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::escape::CommandLine;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::units::duration_ms;

/// The subcommands of `ringlog bench` that generate load.
#[derive(Subcommand, Debug)]
pub enum BenchCommand {
    /// Measure produce throughput and latency, at a fixed rate or in a closed loop
    Produce(ProduceArgs),
    /// Measure fetch throughput by reading a topic from start to end
    Consume(ConsumeArgs),
    /// Measure end-to-end latency at a fixed rate, from a record's scheduled send time until it is consumed
    #[command(name = "e2e", mut_arg("rate", |arg| arg.default_value("10MB/s")), mut_arg("in_flight", |arg| arg.hide(true)), mut_arg("until", |arg| arg.hide(true)), mut_arg("partitions_per_request", |arg| arg.hide(true)))]
    EndToEnd(ProduceArgs),
}

/// What all benchmarks take.
#[derive(Args, Debug)]
struct CommonArgs {
    /// Topic to use; produce and e2e create it if it does not exist
    #[arg(long, value_name = "TOPIC", default_value = "ringlog-bench")]
    topic: String,
    /// Number of connections, at least one per leader; partitions are divided among them
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=4096))]
    connections: u16,
    /// Report the CPU time of this local broker process; repeatable, and summed
    #[arg(long = "broker-pid", value_name = "PID")]
    broker_pids: Vec<u32>,
    /// Write latencies to an HdrHistogram log (V2), in intervals of one second
    #[arg(long, value_name = "FILE")]
    hdr: Option<std::path::PathBuf>,
}

/// Options of `ringlog bench produce`.
#[derive(Args, Debug)]
pub struct ProduceArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Number of partitions to write to; a new topic is created with this many
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(i32).range(1..=100_000))]
    partitions: i32,
    /// Total rate of all connections: max (closed loop), 200MB/s or 50000/s (records). A range such as 50..400MB/sx1.5
    /// raises the rate in steps until the broker falls behind
    #[arg(long, value_name = "RATE", default_value = "max", value_parser = units::rates)]
    rate: units::Rates,
    /// Stop a --rate range at the first step that misses this latency goal: p99=10ms, p99.9=500us, max=1s
    #[arg(long, value_name = "GOAL", value_parser = steps::goal)]
    until: Option<steps::Goal>,
    /// Requests in flight per connection with --rate max
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=4096))]
    in_flight: u16,
    /// Size of each record value; values are random and incompressible
    #[arg(long, value_name = "SIZE", default_value = "1KiB", value_parser = units::bytes_i32)]
    record_size: i32,
    /// Number of partitions per request, with one batch for each
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    partitions_per_request: u16,
    /// Size of each batch; it holds as many records as fit, and at least one
    #[arg(long, value_name = "SIZE", default_value = "64KiB", value_parser = units::bytes_i32)]
    batch_bytes: i32,
    /// Number of records per batch, instead of --batch-bytes
    #[arg(long, value_name = "N", conflicts_with = "batch_bytes", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    records_per_request: Option<u32>,
    /// Acknowledgements to wait for; with 0, latency covers only the send
    #[arg(long, value_name = "ACKS", default_value = "all", allow_negative_numbers = true)]
    acks: super::produce::Acks,
    /// Duration of the measurement
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration_ms)]
    duration: u64,
    /// Duration of the warm-up before the measurement
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration_ms)]
    warmup: u64,
}

/// Options of `ringlog bench consume`.
#[derive(Args, Debug)]
pub struct ConsumeArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Number of times to read the topic; each pass is reported, and the last is the result
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=1000))]
    passes: u16,
    /// Maximum size of a fetch response
    #[arg(long, value_name = "SIZE", default_value = "50MiB", value_parser = units::bytes_i32)]
    max_bytes: i32,
    /// Maximum size per partition in a fetch response
    #[arg(long, value_name = "SIZE", default_value = "1MiB", value_parser = units::bytes_i32)]
    partition_max_bytes: i32,
}

/// Runs one of the benchmarks.
pub fn run(connect: &ConnectArgs, command: &BenchCommand) -> Result<(), Failure> {
    // The fault of a huge page can take milliseconds, which would count as the broker's latency.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    match command {
        BenchCommand::Produce(produce) => produce::run(connect, produce),
        BenchCommand::Consume(consume) => consume::run(connect, consume),
        BenchCommand::EndToEnd(produce) => e2e::run(connect, produce),
    }
}

/// One connection's share of the work.
#[derive(Debug, PartialEq, Eq)]
struct Share {
    /// Address of the leader of these partitions.
    peer: String,
    /// Partitions it works on.
    partitions: Vec<i32>,
}

/// Deals partitions out over connections, so that each connection talks to one leader only. There are at
/// least as many connections as leaders; connections without a partition of their own share one.
fn deal(leaders: &[(String, Vec<i32>)], connections: usize) -> Vec<Share> {
    let connections = connections.max(leaders.len());
    let mut shares = Vec::new();
    for (index, (peer, partitions)) in leaders.iter().enumerate() {
        let mine = connections / leaders.len() + usize::from(index < connections % leaders.len());
        for connection in 0..mine {
            let own: Vec<i32> = partitions.iter().copied().skip(connection).step_by(mine).collect();
            let partitions =
                if own.is_empty() { vec![partitions[connection % partitions.len()]] } else { own };
            shares.push(Share { peer: peer.clone(), partitions });
        }
    }
    shares
}

/// The leaders' addresses with their partitions of the topic.
fn leaders_of(client: &mut Client, partitions: &[TopicPartition]) -> ClientResult<Vec<(String, Vec<i32>)>> {
    client.retry(|client| {
        let leaders = client.by_leader(partitions)?;
        let with_peer = leaders.into_iter().map(|(node, list)| {
            Ok((client.peer_of(node)?, list.into_iter().map(|at| at.partition).collect()))
        });
        with_peer.collect()
    })
}

/// Creates the topic if it is not there, and returns its partitions, as many as asked for.
fn prepare_topic(client: &mut Client, topic: &str, partitions: i32) -> Result<Vec<TopicPartition>, Failure> {
    let wanted = CreatableTopic::default()
        .with_name(topic_name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(-1);
    let request =
        CreateTopicsRequest::default().with_topics(vec![wanted]).with_timeout_ms(client.timeout_i32());
    client.retry(|client| {
        for result in client.call_controller(&request, caps::ANY)?.topics {
            if result.error_code != ErrorCode::TOPIC_ALREADY_EXISTS.0 {
                check(result.error_code, || format!("topic `{topic}`"), result.error_message.as_ref())?;
            }
        }
        Ok(())
    })?;
    let have = client.topic_made_by_use(topic)?.partitions.len() as i32;
    if have < partitions {
        let alter = CommandLine::new("ringlog topic alter").operand(topic).option("--partitions", partitions);
        return Err(Failure::failed(format!(
            "topic `{topic}` has only {have} of {partitions} partitions; use --partitions {have}, or add them with \
             `{alter}`"
        )));
    }
    let list: Vec<TopicPartition> = (0..partitions).map(|p| TopicPartition::new(topic, p)).collect();
    await_leaders(client, &list)?;
    Ok(list)
}

/// Waits until the leaders of a fresh topic know that they lead: a broker's metadata name it before that, and
/// the first requests would be refused.
fn await_leaders(client: &mut Client, partitions: &[TopicPartition]) -> ClientResult<()> {
    let deadline = monotonic_ms() + client.timeout_ms();
    loop {
        match client.retry(|client| client.latest(partitions)) {
            Err(error)
                if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                    && monotonic_ms() < deadline =>
            {
                thread::sleep(Duration::from_millis(20));
            }
            done => return done.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn share(peer: &str, partitions: &[i32]) -> Share {
        Share { peer: peer.into(), partitions: partitions.to_vec() }
    }

    #[test]
    fn connections_have_partitions_of_their_own() {
        let leaders = [("a".to_owned(), vec![0, 1, 2, 3])];
        assert_eq!(deal(&leaders, 2), [share("a", &[0, 2]), share("a", &[1, 3])]);
        assert_eq!(deal(&[("a".to_owned(), vec![7])], 2), [share("a", &[7]), share("a", &[7])]);
    }

    #[test]
    fn every_leader_has_a_connection() {
        let leaders = [("a".to_owned(), vec![0]), ("b".to_owned(), vec![1]), ("c".to_owned(), vec![2])];
        assert_eq!(deal(&leaders, 1), [share("a", &[0]), share("b", &[1]), share("c", &[2])]);
    }

    proptest! {
        #[test]
        fn no_partition_is_left_out(counts in proptest::collection::vec(1usize..9, 1..5), connections in 1usize..20) {
            let mut next = 0..;
            let leaders: Vec<(String, Vec<i32>)> = counts
                .iter()
                .enumerate()
                .map(|(node, count)| (node.to_string(), next.by_ref().take(*count).collect()))
                .collect();
            let shares = deal(&leaders, connections);
            prop_assert_eq!(shares.len(), connections.max(leaders.len()));
            for (peer, partitions) in &leaders {
                for partition in partitions {
                    prop_assert!(shares.iter().any(|s| s.peer == *peer && s.partitions.contains(partition)));
                }
            }
        }
    }
}
