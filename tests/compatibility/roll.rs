//! Rolls a loaded cluster of three from the released binary to the current one and back: first with clean stops, then
//! with SIGKILL. After every restart, all acknowledged records, offsets and settings must be unchanged, and every
//! broker must forward security and balance changes. Brokers have two data directories, and every round also uses a share
//! group, uploads to a tiered store, extends a backup, registers a schema and writes to a `quorum` topic.

use crate::forwarding;
use ringlog_platform::clock::monotonic_ms;
use ringlog_storage::batch::records_of;
use ringlog_tests::broker::{binary, eventually, folder};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::ports::free_address;
use ringlog_tests::released::Release;
use ringlog_tests::released::contents::{Contents, UNREAD_PREFIX};
use ringlog_tests::released::fixture::format_of;
use ringlog_tests::released::state::State;
use ringlog_tests::requests::{Stored, batches};
use ringlog_tests::writer::{Writer, Writers, value};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

const IDS: [i32; 3] = [1, 2, 3];
const PARTITIONS: usize = 6;
/// Records that each partition must acknowledge while a broker is down, and again after it is back.
const RECORDS_PER_PHASE: i32 = 100;

/// The topic to which one idempotent producer for each partition writes consecutive numbers with `acks=all`.
struct Load {
    topic: String,
}

impl Load {
    /// Reads at least `count` batches from the start of a partition, from whichever broker leads it.
    fn read(&self, cluster: &Cluster, partition: usize, count: usize) -> Vec<Stored> {
        let mut log: Vec<Stored> = Vec::new();
        eventually(&format!("partition {partition} serves its {count} acknowledged records"), || {
            let (leader, _) = cluster.leaders(1, &self.topic)[partition];
            if leader >= 0 {
                let next = log.last().map_or(0, |batch| batch.end);
                let data = cluster.client(leader).fetch(&self.topic, partition as i32, next);
                log.extend(batches(data.records.unwrap_or_default()));
            }
            log.len() >= count
        });
        log
    }

    /// Asserts that offset N holds number N, and that the batches which were read before have the same bytes now.
    fn verify(&self, cluster: &Cluster, counts: &[i32], seen: &mut [Vec<Stored>]) {
        for (partition, count) in counts.iter().enumerate() {
            let log = self.read(cluster, partition, (*count as usize).max(seen[partition].len()));
            assert!(log.starts_with(&seen[partition]), "partition {partition}: a batch was altered");
            for (number, batch) in (0..).zip(&log) {
                let records = records_of(&batch.bytes, usize::MAX).expect("the batch is valid");
                let values: Vec<_> =
                    records.iter().map(|record| record.expect("it is valid").value).collect();
                let expected = value(number);
                assert_eq!(
                    (batch.base, values),
                    (number.into(), vec![Some(expected.as_slice())]),
                    "partition {partition}: record {number} is lost, duplicated or out of order"
                );
            }
            seen[partition] = log;
        }
    }
}

/// The binary that each broker runs, and the binaries of each sender and controller that have exchanged changes.
struct Versions {
    running: BTreeMap<i32, &'static str>,
    forwarded: BTreeSet<(&'static str, &'static str)>,
}

impl Versions {
    fn change_through_every_broker(&mut self, cluster: &Cluster) {
        for id in IDS {
            forwarding::change_security(cluster.broker(id));
            let controller = forwarding::change_balance(cluster.broker(id));
            self.forwarded.insert((self.running[&id], self.running[&controller]));
        }
    }
}

/// Starts the cluster on the released binary. Also returns the brokers' addresses.
fn start(release: Release, state: &State, released: &Path) -> (Cluster, [String; 3]) {
    let places = IDS.map(|_| (folder(), free_address(), Some(free_address())));
    let addresses = places.each_ref().map(|(_, address, _)| address.clone());
    let mut cluster = Cluster::stopped(places, &[]);
    state.configure(&mut cluster, &[]);
    for id in (1..release.directories).flat_map(|_| IDS) {
        cluster.add_data_dir(id);
    }
    IDS.iter().for_each(|id| cluster.use_binary(*id, released));
    // Unequal, so that each version must find a partition's shard on a leader of the other.
    IDS.iter().zip([2, 3, 2]).for_each(|(id, shards)| cluster.use_shards(*id, shards));
    cluster.start_again(&IDS);
    (cluster, addresses)
}

/// Ends a broker, and checks the format of its data directories.
fn stop(cluster: &mut Cluster, id: i32, signal: &str, release: Release) {
    let broker = cluster.take(id);
    if signal == "SIGKILL" {
        broker.kill()
    } else {
        broker.stop()
    }
    for directory in cluster.data_dirs(id) {
        assert!(format_of(&directory) <= release.format, "the released binary must still be able to open it");
    }
}

pub fn run(release: Release, released: &Path) {
    let (current, started_ms) = (binary(), monotonic_ms());
    println!("released: {}\ncurrent:  {}", released.display(), current.display());
    let state = State::new(release, folder);
    let (mut cluster, addresses) = start(release, &state, released);
    let contents = Contents(&addresses[0]);
    contents.wait_in_sync(IDS.len());
    state.create(&cluster);
    let topic = format!("{UNREAD_PREFIX}load");
    contents.create_topic(&topic, PARTITIONS as i32, &[("segment.bytes", "1048576")]);
    let load = Load { topic };

    let directions = [("current", current), ("released", released)];
    let passes = ["SIGTERM", "SIGKILL"].into_iter().flat_map(|signal| directions.map(|to| (signal, to)));
    let steps: Vec<_> = passes.flat_map(|(signal, to)| IDS.map(|id| (signal, to, id))).collect();
    let mut seen = vec![Vec::new(); PARTITIONS];
    let mut versions =
        Versions { running: IDS.map(|id| (id, "released")).into(), forwarded: BTreeSet::new() };
    let writer = |partition| Writer::new(&addresses, &load.topic, partition);
    let writers = Writers::start((0..PARTITIONS as i32).map(writer), Duration::ZERO);
    for (round, &(signal, (name, binary), id)) in (0..).zip(&steps) {
        println!("[{}/{}] broker {id}: {signal}, then the {name} binary", round + 1, steps.len());
        state.write(&cluster, round);
        cluster.agreed();
        let expected = contents.read();
        stop(&mut cluster, id, signal, release);
        writers.await_progress(RECORDS_PER_PHASE);
        cluster.use_binary(id, binary);
        cluster.start_again(&[id]);
        IDS.iter().for_each(|id| Contents(&cluster.broker(*id).address).wait_in_sync(IDS.len()));
        writers.await_progress(RECORDS_PER_PHASE);
        contents.assert_equal(&expected);
        versions.running.insert(id, name);
        versions.change_through_every_broker(&cluster);
        state.verify(&cluster);
        load.verify(&cluster, &writers.counts(), &mut seen);
        let (records, seconds) =
            (seen.iter().map(Vec::len).sum::<usize>(), (monotonic_ms() - started_ms) / 1000);
        println!("  all replicas in sync, {records} records verified, {seconds} s");
    }
    let counts: Vec<i32> = writers.stop().iter().map(|writer| writer.next).collect();
    load.verify(&cluster, &counts, &mut seen);
    assert_eq!(versions.forwarded.len(), 4, "a pair of versions is untested: {:?}", versions.forwarded);
    state.resume(&cluster);
    IDS.iter().for_each(|id| cluster.take(*id).stop());
    println!("ok: {} acknowledged records, none lost, reordered or altered", counts.iter().sum::<i32>());
}
