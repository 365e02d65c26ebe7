//! Worlds with tiered topics and a faulty object store. The usual clients, faults and checks run too, over both tiers.
//!
//! | file | what it does |
//! |---|---|
//! | `store`, `jobs` | inject the store's faults; run the real jobs against it |
//! | `checks` | invariants A to D, elections and retention |
//! | `readers` | consumers and timestamp searches; invariant E |
//! | `liveness` | uploads, local retention and garbage collection finish |
//! | `histories` | unclean elections, and fixed sequences for rare cases |

mod checks;
pub mod histories;
mod jobs;
mod liveness;
mod readers;
mod store;

use super::{Event, Promise, ShardId, World, directories};
use crate::counts::Counts;
use crate::rng::Rng;
use checks::Archive;
pub use readers::Reader;
use ringlog_machine::data_plane::replica::archive::ArchiveOptions;
use ringlog_machine::tiered::archive::names::Prefix;
use ringlog_machine::tiered::objects::StoreRequest;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use store::{Faults, Store};

/// Everything that a run of 40 seeds meets.
pub const EXPECTED: &[&str] = &[
    "objects archived",
    "objects with a later abort marker",
    "objects deleted",
    "archives deleted",
    "archived batches consumed",
    "archived segments dropped",
    "archives expired by size",
    "archives expired by age",
    "log starts beyond the archive end",
    "seeds sent",
    "power losses around a seed",
    "leaders elected without their history",
    "pointer changes that timed out",
    "pointer changes of former leaders",
    "fetches failed by the store",
    "searches of an archive",
    "calls during a store outage",
    "store responses lost",
    "late store requests",
    "jobs that stalled",
    "stale listings",
    "corrupt reads",
    "stores emptied",
];

/// The part of a world that only these worlds use.
#[derive(Default)]
pub(super) struct Tiering {
    pub is_enabled: bool,
    store: Store,
    faults: Faults,
    /// Every archive that has had a pointer.
    archives: BTreeMap<Prefix, Archive>,
    /// The readers that must still reach the log end.
    unfinished_readers: usize,
    is_job_stalled: bool,
}

pub(super) enum TieringEvent {
    Read(Reader),
    /// A request that has timed out takes effect.
    Late(StoreRequest),
}

/// Runs a seed. It ends with a permanent outage of the store and another permanent fault, or with an empty store.
pub fn run(seed: u64, counts: &mut Counts) -> u64 {
    let mut rng = Rng::new(seed);
    let brokers = rng.pick(&[3, 4, 4]);
    run_in(World::with_nodes(rng, brokers, 0..3), seed, counts)
}

pub(super) fn run_in(world: World, seed: u64, counts: &mut Counts) -> u64 {
    let mut world = world.tiered();
    if world.promise == Promise::Copies && world.rng.percent(25) {
        world.promise = Promise::Disks;
    }
    world.transactions.is_enabled = seed.is_multiple_of(2);
    world.tiering.faults = Faults::some(&mut world.rng);
    match seed % 7 {
        0 => return directories::run_in(world, seed, counts),
        1 => world = world.throttled(),
        _ => {}
    }
    world.set_up();
    world.inject_faults(6_000_000);
    world.check_convergence();
    if world.rng.percent(50) {
        world.tiering.faults.down_until_us = u64::MAX;
        world.go_on_without_one();
    } else {
        world.check_store_empties();
    }
    world.finish(counts)
}

impl World {
    /// Gives every broker the store.
    pub(super) fn tiered(mut self) -> World {
        let rng = &mut self.rng;
        self.tiering.is_enabled = true;
        self.sizes.log.segment_bytes = rng.pick(&[4 << 10, 16 << 10]);
        self.sizes.archive = ArchiveOptions {
            upload_bytes: rng.pick(&[32 << 10, 256 << 10]),
            cache_bytes: rng.pick(&[16 << 10, 256 << 10, 1 << 20]),
            object_bytes: rng.pick(&[4 << 10, 32 << 10]),
            block_bytes: rng.pick(&[500, 8 << 10]),
            page_entries: rng.pick(&[2, 3, 16]),
            backoff_ms_max: 200,
            orphan_interval_ms: 2_000,
            tombstone_delay_ms: 2_000,
            list_page: rng.pick(&[7, 1_000]),
        };
        let rates = &["1000000", "9223372036854775807"];
        let settings: [(&str, &[&str]); 7] = [
            ("ringlog.remote.delete.delay.ms", &["0", "300"]),
            ("remote.log.storage.system.enable", &["true"]),
            ("ringlog.remote.url", &["file:///simulated"]),
            ("ringlog.remote.upload.interval.ms", &["50", "400"]),
            ("remote.log.reader.threads", &["1", "10"]),
            ("remote.log.manager.copy.max.bytes.per.second", rates),
            ("remote.log.manager.fetch.max.bytes.per.second", rates),
        ];
        for (name, values) in settings {
            self.settings.insert(name.to_owned(), rng.pick(values).to_owned());
        }
        self
    }

    /// Tiers most topics. The others follow once they have records.
    pub(super) fn set_up_tiering(&mut self) {
        for key in self.first_partitions() {
            if self.rng.percent(75) {
                self.enable_tiering(&key);
            }
        }
        self.await_commands();
    }

    /// One partition for each of the clients' topics.
    fn first_partitions(&self) -> Vec<PartitionKey> {
        self.keys.iter().copied().filter(|key| key.partition == 0 && !self.is_internal(key)).collect()
    }

    fn enable_tiering(&mut self, key: &PartitionKey) {
        let limits = self.rng.pick(&[("-2", "1"), ("-2", "20000"), ("100", "-2"), ("1000", "-2")]);
        self.configure_tiering(key, limits, "false");
    }

    fn configure_tiering(&mut self, key: &PartitionKey, (ms, bytes): (&str, &str), is_copy_disabled: &str) {
        let settings = [
            ("remote.storage.enable", "true"),
            ("remote.log.copy.disable", is_copy_disabled),
            ("local.retention.ms", ms),
            ("local.retention.bytes", bytes),
        ];
        self.set_options(&self.topic_name(key), &settings);
    }

    fn disable_tiering(&mut self, key: &PartitionKey) {
        let settings = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
        self.set_options(&self.topic_name(key), &settings);
    }

    /// Runs beside each request of the usual clients.
    pub(super) fn act_on_tiers(&mut self) {
        let key = self.rng.pick(&self.keys);
        let is_tiered = self.image.archives().id(key.topic).is_some();
        match self.rng.below(2_000) {
            _ if self.is_internal(&key) => {}
            0..60 => self.start_random_reader(key),
            60..160 => {
                let at = self.rng.index(self.nodes.len());
                if let Some(id) = self.shard_with(at, &key).filter(|_| self.is_awake(at)) {
                    self.hasten_retention(id);
                }
            }
            160..162 => {
                self.tiering.faults.down_until_us = self.now_us + self.rng.pick(&[100_000, 1_500_000])
            }
            _ if !self.commands.is_empty() => {}
            162..200 if !is_tiered => self.enable_tiering(&key),
            200..206 => self.enable_tiering(&key),
            206 => self.configure_tiering(&key, ("-2", "-2"), "true"),
            207..209 if !self.is_output(&key) => self.disable_tiering(&key),
            209..215 => self.reassign(),
            _ => {}
        }
    }

    /// Now and then a follower loses power while it restarts its log with a seed.
    pub(super) fn disturb_seed(&mut self, at: usize) {
        self.counts.note("seeds sent");
        if !self.is_calm && self.promise != Promise::Memory && self.rng.percent(8) {
            self.counts.note("power losses around a seed");
            let delay_us = self.rng.below(15_000);
            self.after(delay_us, Event::PowerLoss(at));
        }
    }

    /// The shortest interval between retention checks would leave a seed only a few.
    fn hasten_retention(&mut self, id: ShardId) {
        let now = self.time(id.at);
        self.shard_mut(id).machine.replicas.apply_retention(now);
        self.pump(id);
    }

    pub(super) fn tiering_event(&mut self, event: TieringEvent) {
        match event {
            TieringEvent::Read(reader) => self.continue_reader(reader),
            TieringEvent::Late(request) => drop(self.apply_to_store(&request)),
        }
    }
}
