//! The control plane of three brokers, Ringlog's and Kafka's, asked the same: `cargo bench --bench cluster`.
//!
//! ```sh
//! cargo bench --bench cluster                          # both, 20 elections each
//! cargo bench --bench cluster -- --peers ringlog --elections 5
//! cargo bench --bench cluster -- --replicas 3 --elections 0   # what 10,000 replicated partitions cost at rest
//! cargo bench --bench cluster -- --failover 20         # how long producers wait when a broker is killed or stopped
//! cargo bench --bench cluster -- --stable 600          # the term under load and a disk that stalls, Ringlog alone
//! cargo bench --bench cluster -- --behind 60           # followers' lag, and what one that missed a minute costs clients
//! ```
//!
//! All brokers and who asks share one machine. Under `cargo test --benches` it is small and shows that everything runs.

mod behind;
mod failover;
mod nodes;
mod stable;

use clap::Parser;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    CreateTopicsRequest, DescribeQuorumRequest, MetadataRequest, MetadataResponse,
};
use nodes::{Nodes, PeerKind};
use ringlog::clock::monotonic_ns;
use ringlog_tests::broker::use_binary;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{Resource, create_topic, topic};
use std::time::Duration;

const CREATE: i16 = 6;
/// Nothing that is waited for takes longer.
const PATIENCE_NS: u64 = 120_000_000_000;
/// Between two looks at something that changes.
const LOOK: Duration = Duration::from_millis(1);

#[derive(Parser, Debug)]
#[command(
    name = "cluster",
    about = "Benchmark metadata changes and failover with three brokers, for Ringlog and Kafka"
)]
struct Args {
    /// Brokers to measure, in this order
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "ringlog,kafka")]
    peers: Vec<PeerKind>,
    /// Number of times to kill the active controller
    #[arg(long, value_name = "N", default_value_t = 20)]
    elections: usize,
    /// Number of metadata changes of each kind
    #[arg(long, value_name = "N", default_value_t = 300)]
    changes: usize,
    /// Partitions to create in one request
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    partitions: i32,
    /// Replication factor of those partitions
    #[arg(long, value_name = "N", default_value_t = 1)]
    replicas: i16,
    /// Seconds to measure idle CPU use
    #[arg(long, value_name = "N", default_value_t = 10)]
    idle: u64,
    /// Measure failover instead: each round kills and stops the controller and another broker under full load
    #[arg(long, value_name = "ROUNDS")]
    failover: Option<usize>,
    /// Seconds of load before Kafka's first failover
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    jvm_warm_up: u64,
    /// Count controller elections instead, under full load on a disk that stalls for 500 ms every 10 s
    #[arg(long, value_name = "SECONDS")]
    stable: Option<u64>,
    /// Measure replication lag instead, and produce latency while a broker catches up after this much downtime
    #[arg(long, value_name = "SECONDS")]
    behind: Option<u64>,
    /// Passed by `cargo bench`; without it (`cargo test --benches`) a smoke test runs
    #[arg(long, hide = true)]
    bench: bool,
}

/// A row of the table: what was measured, and the times in microseconds.
type Row<'a> = (&'a str, Vec<u64>);

fn main() {
    let mut args = Args::parse_from(ringlog_tests::runner::bench_args());
    if !args.bench {
        args = Args {
            peers: vec![PeerKind::Ringlog],
            elections: 1,
            changes: 3,
            partitions: 20,
            replicas: 3,
            idle: 0,
            ..args
        };
    }
    if std::env::var_os("RINGLOG_BIN").is_none() {
        use_binary(env!("CARGO_BIN_EXE_ringlog"));
    }
    if let Some(seconds) = args.stable {
        return stable::run(seconds);
    }
    if let Some(seconds) = args.behind {
        return behind::run(seconds);
    }
    for peer in &args.peers {
        println!("\n{peer:?}, 3 brokers\n");
        println!("| operation | min | p50 | p99 | max | samples |\n| --- | --- | --- | --- | --- | --- |");
        let warm_up = Duration::from_secs(if *peer == PeerKind::Kafka { args.jvm_warm_up } else { 0 });
        match args.failover {
            Some(rounds) => failover::run(&mut Nodes::start(*peer), rounds, 64 << 10, warm_up),
            None => measure(*peer, &args),
        }
        if !args.bench {
            failover::run(&mut Nodes::start(*peer), 1, 1 << 10, warm_up);
        }
    }
}

fn show((what, mut times): Row<'_>) {
    if times.is_empty() {
        return;
    }
    times.sort_unstable();
    let at = |percent: usize| times[(times.len() * percent / 100).min(times.len() - 1)] as f64 / 1000.0;
    println!(
        "| {what} | {:.2} ms | {:.2} ms | {:.2} ms | {:.2} ms | {} |",
        at(0),
        at(50),
        at(99),
        at(100),
        times.len()
    );
}

/// POLICY_VIOLATION: a request that would become more metadata than an entry may hold.
const TOO_MANY: i16 = 44;

/// Microseconds that something takes.
fn timed<T>(run: impl FnOnce() -> T) -> (u64, T) {
    let begun = monotonic_ns();
    let result = run();
    ((monotonic_ns() - begun) / 1000, result)
}

fn measure(peer: PeerKind, args: &Args) {
    let (took, mut nodes) = timed(|| Nodes::start(peer));
    show(("start until all brokers are ready", vec![took]));
    show(("create 20 topics of 5 partitions concurrently, until all brokers list them", vec![burst(&nodes)]));
    let leader = leader(&nodes, None).0;
    let other = nodes.ids().into_iter().find(|id| *id != leader).expect("there are three");
    show(("change a topic config through the controller", settings(&nodes, leader, args.changes)));
    show(("create a topic through the controller", topics(&nodes, leader, "led", args.changes)));
    show(("create a topic through another broker", topics(&nodes, other, "forwarded", args.changes)));
    let (took, partitions) = many(&nodes, other, "many", args.partitions, args.replicas);
    let name = format!("create {partitions} partitions in one request, until all have a leader");
    show((&name, vec![took]));
    if args.idle > 0 {
        let mut there = partitions;
        while there < args.partitions {
            there += many(&nodes, other, &format!("many-{there}"), args.partitions - there, args.replicas).1;
        }
        let cpu = nodes.idle_percent(args.idle);
        let name = format!(
            "idle CPU of all three brokers, {there} partitions, replication factor {}",
            args.replicas
        );
        println!("| {name} | | {cpu:.1} % of a core | | | {} s |", args.idle);
    }
    let (mut elected, mut decided) = (Vec::new(), Vec::new());
    for round in 0..args.elections {
        let (new, change) = election(&mut nodes, round);
        elected.push(new);
        decided.push(change);
    }
    show(("controller killed, until a new one is elected", elected));
    show(("controller killed, until a topic is created", decided));
}

fn created(client: &mut Client, name: &str, partitions: i32, replicas: i16) -> i16 {
    let mut request: CreateTopicsRequest = create_topic(name, partitions, &[]);
    request.topics[0].replication_factor = replicas;
    client.call(&request, CREATE).topics[0].error_code
}

fn metadata(client: &mut Client, name: &str) -> MetadataResponse {
    let wanted = vec![MetadataRequestTopic::default().with_name(Some(topic(name)))];
    let request = MetadataRequest::default().with_topics(Some(wanted)).with_allow_auto_topic_creation(false);
    client.call(&request, 12)
}

/// Waits until a broker names a leader for each partition of a topic.
fn wait_led(client: &mut Client, name: &str, partitions: i32) {
    until(|| {
        let found = metadata(client, name);
        let all = &found.topics[0].partitions;
        all.len() == partitions as usize && all.iter().all(|partition| partition.leader_id.0 >= 0)
    });
}

fn until(mut is_so: impl FnMut() -> bool) {
    let deadline = monotonic_ns() + PATIENCE_NS;
    while !is_so() {
        assert!(monotonic_ns() < deadline, "timed out waiting for the cluster");
        std::thread::sleep(LOOK);
    }
}

/// Many topics from several clients, each at another broker, as soon as the cluster is there.
fn burst(nodes: &Nodes) -> u64 {
    let ids = nodes.ids();
    let (took, ()) = timed(|| {
        std::thread::scope(|scope| {
            for number in 0..20 {
                let mut client = nodes.client(ids[number % ids.len()]);
                scope.spawn(move || assert_eq!(created(&mut client, &format!("first-{number}"), 5, 1), 0));
            }
        });
        for id in &ids {
            let mut client = nodes.client(*id);
            (0..20).for_each(|number| wait_led(&mut client, &format!("first-{number}"), 5));
        }
    });
    took
}

fn settings(nodes: &Nodes, at: i32, changes: usize) -> Vec<u64> {
    let mut client = nodes.client(at);
    let change = |number: usize| {
        let value = (1_000_000 + number).to_string();
        let settings = [("retention.ms", Some(value.as_str()))];
        let (took, error) = timed(|| client.alter(Resource::Topic, "first-0", &settings));
        assert_eq!(error, 0);
        took
    };
    (0..changes).map(change).collect()
}

fn topics(nodes: &Nodes, at: i32, prefix: &str, changes: usize) -> Vec<u64> {
    let mut client = nodes.client(at);
    let create = |number: usize| {
        let (took, error) = timed(|| created(&mut client, &format!("{prefix}-{number}"), 1, 1));
        assert_eq!(error, 0);
        took
    };
    (0..changes).map(create).collect()
}

/// Creates a topic of so many partitions, or of half as many as often as that is refused. How long the last attempt took, and
/// how many they were.
fn many(nodes: &Nodes, at: i32, name: &str, mut partitions: i32, replicas: i16) -> (u64, i32) {
    loop {
        let (took, error) = timed(|| {
            let error = created(&mut nodes.client(at), name, partitions, replicas);
            if error == 0 {
                nodes.ids().iter().for_each(|id| wait_led(&mut nodes.client(*id), name, partitions));
            }
            error
        });
        match error {
            0 => return (took, partitions),
            TOO_MANY if partitions > 1 => partitions /= 2,
            _ => panic!("cannot create {partitions} partitions: error code {error}"),
        }
    }
}

/// Who leads the metadata in which term, as all others say once they agree; not `but`.
fn leader(nodes: &Nodes, but: Option<i32>) -> (i32, i32) {
    let asked = TopicData::default()
        .with_topic_name(topic("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![asked]);
    let mut clients: Vec<Client> = nodes.ids().into_iter().map(|id| nodes.client(id)).collect();
    let mut agreed = (-1, -1);
    until(|| {
        let mut told = clients.iter_mut().map(|client| {
            let response = client.call(&request, 0);
            let quorum = response.topics.first().and_then(|topic| topic.partitions.first());
            quorum.map_or((-1, -1), |quorum| (quorum.leader_id.0, quorum.leader_epoch))
        });
        agreed = told.next().expect("somebody is there");
        let is_known = agreed.0 >= 0 && Some(agreed.0) != but;
        told.all(|other| other == agreed) && is_known
    });
    agreed
}

/// Kills the controller and starts it again. Microseconds until the others name another one, and until a topic is created.
fn election(nodes: &mut Nodes, round: usize) -> (u64, u64) {
    let (old, _) = leader(nodes, None);
    let survivor = nodes.ids().into_iter().find(|id| *id != old).expect("there are three");
    let mut client = nodes.client(survivor);
    nodes.kill(old);
    let begun = monotonic_ns();
    let since = || (monotonic_ns() - begun) / 1000;
    let nodes_left: &Nodes = nodes;
    let (elected, decided) = std::thread::scope(|scope| {
        let named = scope.spawn(move || {
            leader(nodes_left, Some(old));
            since()
        });
        let mut attempt = 0;
        until(|| {
            attempt += 1;
            created(&mut client, &format!("after-{round}-{attempt}"), 1, 1) == 0
        });
        (named.join().expect("it asserts"), since())
    });
    nodes.start_again(old);
    (elected, decided)
}
