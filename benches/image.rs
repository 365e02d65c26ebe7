//! What an image of 100,000 partitions takes: memory, and the time of what is done with it, as multiples of the
//! cheapest. `cargo bench --bench image`; under `cargo test --benches` it is small and shows that everything runs.

use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::metadata::{
    Batch, Command, Context, Delta, Endpoint, Image, NewTopic, Registration, Reports, decide,
    supported_features,
};
use ringlog_platform::clock::monotonic_ns;
use std::collections::BTreeSet;
use std::hint::black_box;
use uuid::Uuid;

const BROKERS: i32 = 30;
const PARTITIONS_PER_TOPIC: i32 = 50;
/// How often each is done; the median counts.
const ROUNDS: usize = 21;

struct Cluster {
    image: Image,
    ids: u128,
}

impl Cluster {
    fn decide(&mut self, command: &Command) -> Batch {
        let ids = &mut self.ids;
        let mut new_id = || {
            *ids += 1;
            Uuid::from_u128(*ids)
        };
        let (settings, reports, voters) = (Settings::new(), Reports::default(), BTreeSet::new());
        let mut context = Context {
            node_id: 1,
            settings: &settings,
            reports: &reports,
            voters: &voters,
            new_id: &mut new_id,
        };
        let records = decide(&self.image, &mut context, command).records;
        let base = self.image.offset();
        Batch { offset: base.map_or(0, |base| base + 1), base, timestamp_ms: 0, records }
    }

    fn run(&mut self, command: &Command) {
        let batch = self.decide(command);
        self.image.replay(&batch);
    }

    fn create(&mut self, name: String) {
        let (partitions, replication_factor) = (PARTITIONS_PER_TOPIC, 3);
        let topic = NewTopic { name, partitions, replication_factor, ..NewTopic::default() };
        self.run(&Command::CreateTopics { topics: vec![topic], validate_only: false });
    }
}

fn registration(id: i32) -> Registration {
    Registration {
        id,
        cluster_id: None,
        directory: Uuid::from_u128(1000 + id as u128),
        incarnation: Uuid::from_u128(2000 + id as u128),
        start: 1,
        endpoints: vec![Endpoint { listener: "PLAINTEXT".into(), host: "127.0.0.1".into(), port: 9092 }],
        rack: Some(format!("rack{}", id % 3)),
        features: supported_features().into(),
        capacity: Capacity::default(),
        lost: Vec::new(),
        unsynced: Vec::new(),
        clean: true,
        unfenced: true,
        directories: Vec::new(),
        unverified: Vec::new(),
    }
}

/// Bytes of memory that the process has resident.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux has it");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("a process has memory");
    let kib: u64 = line.split_whitespace().nth(1).and_then(|n| n.parse().ok()).expect("a number of KiB");
    kib << 10
}

/// The median time of some rounds, in nanoseconds.
fn median<T>(mut run: impl FnMut() -> T) -> u64 {
    let mut times: Vec<u64> = (0..ROUNDS)
        .map(|_| {
            let begun = monotonic_ns();
            let result = black_box(run());
            let took = monotonic_ns() - begun;
            drop(result);
            took
        })
        .collect();
    times.sort_unstable();
    times[ROUNDS / 2]
}

fn main() {
    let topics =
        if ringlog_tests::runner::bench_args().iter().any(|arg| arg == "--bench") { 2000 } else { 20 };
    let empty = resident();
    let mut cluster = Cluster { image: Image::default(), ids: 100 };
    (1..=BROKERS).for_each(|id| cluster.run(&Command::RegisterBroker(registration(id))));
    (0..topics).for_each(|at| cluster.create(format!("topic{at}")));
    let partitions = cluster.image.partition_count();
    let memory = resident().saturating_sub(empty);
    println!("{partitions} partitions: {} MiB, {} bytes each", memory >> 20, memory / partitions as u64);

    let before = cluster.image.clone();
    let one = cluster.decide(&Command::CreateTopics {
        topics: vec![NewTopic {
            name: "one".into(),
            partitions: 1,
            replication_factor: 3,
            ..NewTopic::default()
        }],
        validate_only: false,
    });
    let fence = cluster.decide(&Command::FenceBroker { id: 1, epoch: 0 });
    let applied = |batch: &Batch| {
        let mut after = before.clone();
        after.replay(batch);
        after
    };
    let (small, large) = (applied(&one), applied(&fence));
    let bytes = before.to_snapshot().expect("there is something").encode();
    let rows = [
        ("clone the image", median(|| before.clone())),
        ("apply: create one partition", median(|| applied(&one))),
        ("delta: create one partition", median(|| Delta::between(&before, &small))),
        ("decide: fence a broker", median(|| cluster.decide(&Command::FenceBroker { id: 1, epoch: 0 }))),
        ("apply: fence a broker", median(|| applied(&fence))),
        ("delta: fence a broker", median(|| Delta::between(&before, &large))),
        ("encode a snapshot", median(|| before.to_snapshot().map(|snapshot| snapshot.encode()))),
        (
            "restore from a snapshot",
            median(|| Batch::decode(&bytes).map(|snapshot| Image::from_snapshot(&snapshot))),
        ),
    ];
    println!(
        "fencing a broker writes {} records; a snapshot is {} KiB",
        fence.records.len(),
        bytes.len() >> 10
    );
    let least = rows.iter().map(|(_, time)| *time).min().unwrap_or(1).max(1);
    for (what, time) in rows {
        println!("{what:<32} {:>9} us {:>8.1} x", time / 1000, time as f64 / least as f64);
    }
}
