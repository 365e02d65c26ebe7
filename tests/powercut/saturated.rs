//! Power cuts of brokers whose drives are at their limits, so that they gather batches and write them in runs.

use crate::broker::{Binary, Broker};
use crate::load::{Load, SATURATING};
use crate::model::{Model, SPREAD, record_count};
use crate::rig::{await_trigger, choose_survivors};
use crate::{is_available, report, seed};
use ringlog_test_support::meter::Limits;
use ringlog_tests::broker::{binary, eventually};
use ringlog_tests::cli;
use ringlog_tests::client::Client;
use ringlog_tests::drive::disk::{Disk, Image};
use ringlog_tests::drive::mount::{Cache, FileSystem, Mount};
use ringlog_tests::ports::free_address;
use ringlog_tests::rng::Rng;
use std::time::Duration;

/// Slow enough that a debug build saturates it on a busy host. Bytes must run out before operations, also with a journal.
const LIMITS: Limits = Limits { bytes_per_s: 8_000_000, operations_per_s: 8_000, latency_ns: 200_000 };
/// Before a cut, each broker writes at least the first and at most the second number of direct bytes while it gathers.
const DIRECT_BYTES: (usize, usize) = (256 << 10, 6 << 20);
const SETTINGS: [&str; 6] = [
    // A checkpoint begins when a quarter of the WAL is in use.
    "wal.max.bytes=16777216",
    "ringlog.memory.bytes=16777216",
    "log.retention.check.interval.ms=100",
    // The load knows only the first broker, so that must stay the leader on a busy host.
    "replica.lag.time.max.ms=30000",
    "broker.session.timeout.ms=9000",
    "ringlog.demotion.enable=false",
];

struct Cluster {
    file_system: FileSystem,
    /// The peer address of each broker.
    peers: Vec<String>,
    image: Option<Image>,
    model: Model,
    rng: Rng,
    records: i64,
    lossy_cuts: usize,
}

/// Cuts the power of all brokers at once, and checks every acknowledged record afterwards.
pub fn survives(file_system: FileSystem, brokers: usize, cuts: usize) {
    if !is_available(file_system) {
        return;
    }
    let (seed, name) = (seed(), format!("{brokers} saturated on {}", file_system.name));
    let mut cluster = Cluster {
        file_system,
        peers: (0..brokers).map(|_| free_address()).collect(),
        image: None,
        model: Model::new(&[&SPREAD]),
        rng: Rng::new(seed),
        records: 0,
        lossy_cuts: 0,
    };
    for cut in 0..=cuts {
        if let Err(error) = cluster.run(cut < cuts) {
            panic!("{error} ({name}, RINGLOG_SEED={seed}, after {cut} cuts)");
        }
        report(&format!("{name}: checked after {cut}/{cuts} cuts"));
    }
    let Cluster { records, lossy_cuts, .. } = cluster;
    assert!(lossy_cuts > 0 || cuts < 10, "no cut has lost a sector");
    report(&format!(
        "{name} passed, RINGLOG_SEED={seed}: {cuts} cuts ({lossy_cuts} lost sectors), {records} records"
    ));
}

impl Cluster {
    /// Starts the brokers and checks their records. If `cuts`, it then saturates them and cuts their power.
    fn run(&mut self, cuts: bool) -> Result<(), String> {
        let is_new = self.image.is_none();
        let prepare = if is_new { self.file_system.mkfs } else { self.file_system.fsck };
        let image = self.image.take().unwrap_or_else(Image::zeroed);
        let disk = Disk::new(image, choose_survivors(&mut self.rng), self.rng.next_u64());
        let mount = |device| {
            Mount::metered(&disk.device(device), self.file_system, prepare, Cache::Volatile(Duration::ZERO))
        };
        let mounts = (0..self.peers.len()).map(mount).collect::<Result<Vec<_>, _>>()?;
        // Before the start: a broker that has seen a faster drive needs long to learn a lower limit.
        mounts.iter().for_each(|mount| mount.set_limits(Some(LIMITS)));
        let mut brokers = self.start(&mounts)?;
        let mut client = Client::connect(&brokers[0].address);
        if is_new {
            let replicas: Vec<i32> = (1..=brokers.len() as i32).collect();
            eventually("all brokers serve", || serving(&brokers[0]) == brokers.len());
            SPREAD.create_on(&mut client, &replicas, &[]);
        }
        eventually("the first broker leads all partitions", || leads_all(&brokers[0], &mut client));
        self.model.check(&mut client)?;
        if !cuts {
            return Ok(());
        }

        let load = Load::start(&brokers[0].address, &[SATURATING], &disk, &mut self.rng);
        let is_gathering = |broker: &Broker<'_>| broker.metric("ringlog_drive_gathering") == Some(1.0);
        eventually("all brokers gather", || load.is_broken() || brokers.iter().all(is_gathering));
        let shows_headroom = || brokers[0].metric("ringlog_drive_used_ratio").is_some();
        eventually("a saturated drive shows its headroom", || load.is_broken() || shows_headroom());
        let direct_bytes =
            |broker: &Broker<'_>| broker.metric("ringlog_direct_write_bytes_total").unwrap_or(0.0) as usize;
        let more = DIRECT_BYTES.0 + self.rng.below(DIRECT_BYTES.1 - DIRECT_BYTES.0);
        let goals: Vec<usize> = brokers.iter().map(|broker| direct_bytes(broker) + more).collect();
        let has_written = || brokers.iter().zip(&goals).all(|(broker, goal)| direct_bytes(broker) >= *goal);
        eventually("all brokers write runs", || load.is_broken() || has_written());
        let is_broken = load.is_broken();
        await_trigger(&disk, &mut self.rng);
        disk.cut_power();
        brokers.iter_mut().for_each(Broker::kill);
        // The disk stays off until the producer has ended, so no later flush can lead to an acknowledgement.
        let sent = load.finish();
        let cut = disk.take_cut().expect("the power is off");
        for sent in sent? {
            self.records += sent.offset.map_or(0, |_| record_count(&sent.batch));
            self.model.record(sent)?;
        }
        if is_broken {
            return Err("the broker has closed the connection".to_owned());
        }
        brokers.iter_mut().for_each(|broker| drop(broker.finish()));
        self.lossy_cuts += usize::from(cut.lost_sectors > 0);
        self.image = Some(cut.image);
        Ok(())
    }

    fn start<'a>(&mut self, mounts: &'a [Mount]) -> Result<Vec<Broker<'a>>, String> {
        let (binary, settings) =
            (Binary { path: binary().to_owned(), mutant: None }, SETTINGS.map(str::to_owned));
        let voters: Vec<String> = (1..).zip(&self.peers).map(|(id, peer)| format!("{id}@{peer}")).collect();
        let shards = if mounts.len() == 1 { 1 + self.rng.below(2) } else { 1 };
        let spawn = |(index, mount): (usize, &'a [Mount])| {
            let arguments = format!(
                "--node-id {} --peer-listen {} --voters {}",
                index + 1,
                self.peers[index],
                voters.join(",")
            );
            let arguments: Vec<String> = arguments.split(' ').map(str::to_owned).collect();
            Broker::spawn_with(&binary, mount, shards, &settings, &arguments)
        };
        let mut brokers: Vec<Broker<'a>> = mounts.chunks(1).enumerate().map(spawn).collect();
        let are_ready = brokers.iter_mut().all(|broker| broker.wait_ready(|| false));
        if are_ready { Ok(brokers) } else { Err("a broker does not start".to_owned()) }
    }
}

fn serving(broker: &Broker<'_>) -> usize {
    broker.metric("ringlog_brokers_unfenced").unwrap_or(0.0) as usize
}

/// Whether the broker leads all partitions, with a current high watermark. Otherwise it asks for that.
fn leads_all(broker: &Broker<'_>, client: &mut Client) -> bool {
    let leads = (0..SPREAD.partitions as i32).all(|index| client.list_offset(SPREAD.name, index, -1).0 == 0);
    if !leads {
        // The election fails until the broker is in sync.
        cli::run(&["cluster", "elect", "--bootstrap", &broker.address]);
    }
    leads && broker.metric("ringlog_partitions_under_replicated") == Some(0.0)
}
