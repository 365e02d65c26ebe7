//! Share groups: the rate of accepted records, and the latency of an acknowledgement.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use hdrhistogram::Histogram;
use kafka_protocol::messages::{MetadataRequest, ProduceRequest};
use ringlog_platform::clock::{monotonic_ns, wall_ms};
use ringlog_tests::client::Client;
use ringlog_tests::requests;
use uuid::Uuid;

use super::workers::{self, Worker};
use super::{check, coordinator_of, start_all};
use crate::Outcome;
use crate::generator::Topic;
use crate::moves::{connect, partitions};
use crate::process::{PATIENCE, cpu_during, io_bytes, seconds_since, wait_until};
use crate::run::Turn;
use crate::server::{Layout, Server};
use crate::timeline::quantile_ms;

/// The row, the partitions and the size of a record.
pub const LOADS: [(&str, i32, usize); 4] = [
    ("1 partition, 100 B", 1, 100),
    ("100 partitions, 100 B", 100, 100),
    ("1 partition, 1 KiB", 1, 1024),
    ("100 partitions, 1 KiB", 100, 1024),
];
const WORKERS: usize = 4;
/// The default of Java's `batch.size`.
const BATCH_BYTES: usize = 16_384;
const TOPIC_BYTES: f64 = 400e6;
/// Kafka's JVM runs each load for this long before the rounds.
const WARMUP_SECONDS: f64 = 12.0;

/// Each pass reads the same backlog with a new group. Both brokers have it in memory.
pub fn throughput(turn: &mut Turn) -> Outcome<()> {
    let (setup, servers) = (turn.setup, start_all(turn)?);
    servers.iter().try_for_each(Server::pause)?;
    // Ringlog's cache grows only after it has had to drop records.
    for server in servers.iter().filter(|server| !server.peer.is_kafka()) {
        let backlog = Backlog::write(server, 100, 1024, setup.scale.sized(3.0 * TOPIC_BYTES))?;
        server.await_idle()?;
        backlog.topic.delete()?;
    }
    for (row, partitions, record_bytes) in LOADS {
        let mut backlogs = Vec::new();
        for server in &servers {
            server.resume()?;
            let backlog = Backlog::write(server, partitions, record_bytes, setup.scale.sized(TOPIC_BYTES))?;
            let began_ns = monotonic_ns();
            while server.peer.is_kafka() && seconds_since(began_ns) < setup.scale.timed(WARMUP_SECONDS) {
                backlog.pass()?;
            }
            server.pause()?;
            backlogs.push(backlog);
        }
        for round in 1..=setup.args.rounds {
            for backlog in &backlogs {
                let server = backlog.topic.server;
                server.resume()?;
                let disk_bytes = io_bytes(server.pids[0], "read_bytes")?;
                let (per_s, cpu_us) = backlog.pass()?;
                let disk_bytes = io_bytes(server.pids[0], "read_bytes")? - disk_bytes;
                server.pause()?;
                (turn.peer, turn.round) = (server.peer, round);
                turn.record(row, "per_s", per_s);
                turn.record(row, "cpu_us", cpu_us);
                turn.record(row, "disk_mb", disk_bytes as f64 / 1e6);
            }
            backlogs.reverse();
        }
        for backlog in backlogs.into_iter().filter(|backlog| !backlog.topic.server.peer.is_kafka()) {
            backlog.topic.delete()?;
        }
    }
    Ok(())
}

/// The last load with its backlog on disk.
pub fn from_disk(turn: &mut Turn) -> Outcome<()> {
    let [.., (_, partitions, record_bytes)] = LOADS;
    let server = Server::start(turn.setup, turn.peer, Layout::Uncached { brokers: 1, shards: 1 })?;
    let backlog = Backlog::write(&server, partitions, record_bytes, turn.setup.scale.sized(TOPIC_BYTES))?;
    server.await_idle()?;
    for round in 1..=turn.setup.args.rounds {
        turn.round = round;
        turn.record_own("per_s", backlog.pass()?.0);
    }
    if turn.setup.args.headline.verbose {
        server.print_slowest()?;
    }
    Ok(())
}

struct Backlog<'a> {
    topic: Topic<'a>,
    partitions: i32,
    records: u64,
}

impl<'a> Backlog<'a> {
    fn write(server: &'a Server, partitions: i32, record_bytes: usize, bytes: f64) -> Outcome<Backlog<'a>> {
        const IN_FLIGHT: usize = 100;
        let (topic, mut client) = (Topic::new(server, "queue"), connect(server));
        topic.create(partitions, &[])?;
        wait_until("the partitions have a leader", || {
            Ok((0..partitions).all(|index| client.list_offset(&topic.name, index, -1).0 == 0))
        })?;
        let (value, per_batch) = (vec![b'x'; record_bytes], BATCH_BYTES / (record_bytes + 10));
        let batch = requests::batch(&vec![&value[..]; per_batch], wall_ms(), None);
        let request = |index| requests::produce(-1, &[(&topic.name, index, batch.clone())]);
        let window: Vec<_> = (0..partitions).cycle().take(IN_FLIGHT).map(request).collect();
        let windows = (bytes as usize).div_ceil(IN_FLIGHT * batch.len());
        for _ in 0..windows {
            let ids: Vec<i32> =
                window.iter().map(|request| client.send(request, requests::PRODUCE)).collect();
            for id in ids {
                let response = client.receive::<ProduceRequest>(requests::PRODUCE, id);
                check("Produce", requests::produced(&response)[0].0)?;
            }
        }
        Ok(Backlog { topic, partitions, records: (windows * IN_FLIGHT * per_batch) as u64 })
    }

    /// Returns the accepted records per second, and the broker's CPU microseconds for each.
    ///
    /// The clock runs from the first tenth of the records to the ninth: a group first has to load its state, and its last
    /// fetches wait for more records.
    fn pass(&self) -> Outcome<(f64, f64)> {
        let mut workers = workers::join(&self.topic, &Uuid::new_v4().to_string(), self.partitions, WORKERS)?;
        let (accepted, began_ns) = (AtomicU64::new(0), monotonic_ns());
        let marks = [1, 9].map(|tenths| (self.records * tenths / 10, OnceLock::new()));
        let work = |worker: &mut Worker| -> Result<(), String> {
            while marks[1].1.get().is_none() && seconds_since(began_ns) < PATIENCE.as_secs_f64() {
                let count = worker.fetch().map_err(|error| error.to_string())?;
                let total = accepted.fetch_add(count, Ordering::Relaxed) + count;
                for (_, reached) in marks.iter().filter(|(records, _)| total >= *records) {
                    reached.get_or_init(|| (total, monotonic_ns()));
                }
            }
            // Locked records would keep the other workers' last fetches waiting.
            worker.acknowledge().map_err(|error| error.to_string())
        };
        let (cpu_s, ()) = cpu_during(&self.topic.server.pids, || {
            thread::scope(|scope| {
                let threads: Vec<_> = workers.iter_mut().map(|worker| scope.spawn(|| work(worker))).collect();
                threads
                    .into_iter()
                    .try_for_each(|thread| Ok(thread.join().map_err(|_| "a worker has panicked")??))
            })
        })?;
        let (first, last) = marks[0].1.get().zip(marks[1].1.get()).ok_or("the group has stalled")?;
        Ok(((last.0 - first.0) as f64 * 1e9 / (last.1 - first.1) as f64, cpu_s * 1e6 / last.0 as f64))
    }
}

/// One client produces a record, fetches it and acknowledges it, again and again.
pub fn acknowledgement(turn: &mut Turn, layout: Layout) -> Outcome<()> {
    let server = Server::start(turn.setup, turn.peer, layout)?;
    let (topic, mut admin) = (Topic::new(&server, "queue"), connect(&server));
    topic.create(3, &[])?;
    let mut worker = workers::join(&topic, "workers", 3, 1)?.remove(0);
    // The slower case in a cluster: the leader is not the coordinator.
    let (brokers, coordinator) =
        (admin.call(&MetadataRequest::default(), 12).brokers, coordinator_of(&server, "workers"));
    let leaders = partitions(&mut admin, &topic.name).into_iter().filter_map(|partition| {
        let leader = brokers.iter().find(|broker| broker.node_id == partition.leader_id)?;
        Some((partition.partition_index, format!("{}:{}", leader.host, leader.port)))
    });
    let (partition, leader) = leaders.min_by_key(|(_, leader)| *leader == coordinator).ok_or("no leader")?;
    (worker.client, worker.partitions) = (Client::connect(&leader), vec![partition]);
    server.await_idle()?;
    let record = requests::record(&[b'x'; 100]);
    for round in 1..=turn.setup.args.rounds {
        let (mut produces, mut acknowledgements) = (Histogram::new(3)?, Histogram::new(3)?);
        let end_ns = monotonic_ns() + turn.setup.scale.load_ms() * 1_000_000;
        while monotonic_ns() < end_ns {
            let began_ns = monotonic_ns();
            check("Produce", worker.client.produce(&topic.name, partition, record.clone()).0)?;
            produces.record(monotonic_ns() - began_ns)?;
            worker.acquire()?;
            let began_ns = monotonic_ns();
            worker.acknowledge()?;
            acknowledgements.record(monotonic_ns() - began_ns)?;
        }
        turn.round = round;
        turn.record_pair(quantile_ms(&produces, 0.5), quantile_ms(&acknowledgements, 0.5));
    }
    Ok(())
}
