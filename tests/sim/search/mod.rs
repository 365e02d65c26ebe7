//! A search returns what a filtered consume returns, whatever has happened to the log and its key index.
//!
//! The real replica manager, scan and index run over simulated disks, with tiny segments, blocks and files.

pub mod broker;
mod client;
mod records;

use crate::counts::Counts;
use crate::disk::Survives;
use crate::rng::Rng;
use crate::seeds::{self, Simulated};
use broker::{Broker, KEY};
use ringlog_machine::data_plane::key_index::{DIRECTORY, Session, Tuning, list};
use ringlog_machine::data_plane::replica::IndexEvent;
use ringlog_storage::disk::{BLOCK, Disk};
use ringlog_storage::store::VolumeIx;
use ringlog_storage::transactions::{Outcome, Producer, marker_batch};

const STEPS: usize = 40;

struct World<'a> {
    rng: Rng,
    counts: &'a mut Counts,
    broker: Broker,
    is_compacted: bool,
    /// Sessions whose thread has not returned them to the shard yet.
    late: Vec<Session>,
}

impl Simulated for World<'_> {
    const SEEDS: u64 = 60;
    const EXPECTED: &'static [&'static str] = &[
        "matches",
        "offsets excluded",
        "aborted batches",
        "undecodable batches",
        "compaction passes",
        "changes during a request",
        "truncations",
        "logs started over",
        "moves",
        "index files restored",
        "index files damaged",
        "index files unwritten",
        "extensions",
    ];
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim search::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut rng = Rng::new(seed);
        let tuning = Tuning {
            block_bytes: rng.pick(&[1, 400, 1_500]),
            entries_max: rng.pick(&[5, 40, 1_000]),
            hash_mask: rng.pick(&[0xf, u32::MAX]),
            extension_bytes: 1_000,
        };
        let (broker, is_compacted) = (Broker::new(&mut rng, tuning), rng.percent(40));
        let mut world = World { rng, counts, broker, is_compacted, late: Vec::new() };
        world.configure();
        (0..STEPS).for_each(|_| world.step());
        world.check_files();
        world
            .broker
            .directories
            .iter()
            .fold(world.rng.next(), |hash, directory| hash ^ directory.disk.trace())
    }
}

impl World<'_> {
    fn step(&mut self) {
        match self.rng.below(20) {
            0..8 => self.append(),
            8..12 => self.disturb(),
            12..14 => self.truncate(),
            14..16 => self.restart(),
            16..18 => self.damage_index(),
            18 => self.configure(),
            _ => self.check_files(),
        }
        self.end_late_sessions();
        if let Some(offsets) = self.broker.replicas.key_index().take_extension(&KEY) {
            client::extend(self, offsets);
        }
        (0..self.rng.below(4)).for_each(|_| client::search_and_compare(self));
    }

    /// What can also happen to a leader in the middle of a request.
    fn disturb(&mut self) {
        let (ix, offsets) = (self.broker.ix(), self.broker.offsets());
        let passes = self.broker.replicas.view().cleaner().totals().passes;
        match self.rng.below(8) {
            0..3 => {
                self.broker.replicas.store_mut().roll(ix);
                (0..4).for_each(|_| self.broker.wait(300));
            }
            3 => {
                self.broker.move_log();
                self.counts.note("moves");
            }
            4 => {
                let start =
                    offsets.start + self.rng.between(0, offsets.end.abs_diff(offsets.start) / 2) as i64;
                self.broker.replicas.delete_records(self.broker.now, (&KEY, -1), start, 1_000, ());
                self.broker.settle();
            }
            5 => self.append(),
            _ => self.maintain(),
        }
        self.counts.add("compaction passes", self.broker.replicas.view().cleaner().totals().passes - passes);
    }

    fn append(&mut self) {
        let wall_ms = self.broker.now.wall_ms;
        for _ in 0..self.rng.between(1, 10) {
            let transaction = self.rng.percent(25).then(|| self.rng.pick(&[1, 2]));
            self.broker.append(&records::batch(&mut self.rng, wall_ms, transaction));
            if self.rng.percent(30) {
                let producer = Producer { id: self.rng.pick(&[1, 2]), epoch: 0 };
                let outcome = self.rng.pick(&[Outcome::Abort, Outcome::Commit]);
                self.broker.append(&marker_batch(producer, outcome, 0, wall_ms));
            }
        }
        if self.rng.percent(80) {
            self.broker.wait(100);
        }
    }

    /// As a follower does after an unclean election. Other records then take the offsets.
    fn truncate(&mut self) {
        self.broker.settle();
        let (ix, offsets) = (self.broker.ix(), self.broker.offsets());
        let to = (offsets.end - self.rng.below(20) as i64).max(offsets.start);
        let store = self.broker.replicas.store_mut();
        if self.rng.percent(25) {
            store.restart_at(ix, self.rng.pick(&[0, offsets.start, to]));
            self.counts.note("logs started over");
        } else if store.truncate(ix, to.max(store.truncation_floor(ix))) {
            self.counts.note("truncations");
        }
        self.broker.run_until(|replicas| !replicas.store().is_truncating(ix));
        (0..2).for_each(|_| self.append());
    }

    fn restart(&mut self) {
        self.late.clear();
        let survives = self.rng.pick(&[Survives::Written, Survives::Written, Survives::Percent(90)]);
        self.broker.restart(self.rng.percent(60), survives);
        let volume = self.broker.volume();
        self.counts.add("index files restored", self.broker.replicas.key_index().list(volume).len() as u64);
    }

    fn configure(&mut self) {
        self.broker.configure(&[
            (
                "ringlog.search.index",
                self.rng.pick(&["on_demand", "on_demand", "on_demand", "always", "always", "off"]),
            ),
            ("cleanup.policy", if self.is_compacted { "compact" } else { "delete" }),
            ("min.cleanable.dirty.ratio", "0"),
            ("delete.retention.ms", "0"),
        ]);
    }

    fn damage_index(&mut self) {
        let disk = &self.broker.directory().disk;
        for path in disk.files(DIRECTORY) {
            let pages = disk.contents(&path).map_or(0, |bytes| bytes.len() / BLOCK);
            match self.rng.below(8) {
                0 => disk.remove_file(&path).expect("a removal"),
                // The rest of a page is mostly padding.
                1..5 if pages > 0 => {
                    let byte = self.rng.index(pages) * BLOCK + self.rng.index(80);
                    disk.flip(&path, byte as u64, self.rng.below(8) as u8);
                }
                _ => {}
            }
        }
    }

    fn end_session(&mut self, session: Session) {
        for event in self.broker.replicas.key_index().end(session) {
            self.counts.note(match event {
                IndexEvent::Damaged(..) => "index files damaged",
                IndexEvent::Unwritten(..) => "index files unwritten",
                IndexEvent::Full(_) => panic!("the catalog has room"),
            });
        }
    }

    fn end_late_sessions(&mut self) {
        std::mem::take(&mut self.late).into_iter().for_each(|session| self.end_session(session));
    }

    fn maintain(&mut self) {
        self.broker.replicas.key_index().maintain(&KEY);
        for (volume, key, file) in self.broker.replicas.key_index().take_obsolete() {
            // It may have been lost, or never created.
            let _ = self.broker.directories[volume.index()].disk.remove_file(&file.path(&key));
        }
    }

    /// After maintenance, the disks hold only files that a search can use.
    fn check_files(&mut self) {
        self.end_late_sessions();
        let is_disk_low = self.rng.percent(25);
        self.broker.replicas.host().is_disk_low.set(is_disk_low);
        self.maintain();
        self.broker.replicas.host().is_disk_low.set(false);
        let log_bytes = self.broker.replicas.store().bytes(self.broker.ix());
        for volume in [VolumeIx(0), VolumeIx(1)] {
            let listed = self.broker.replicas.key_index().list(volume);
            assert!(listed.is_empty() || !is_disk_low, "a full disk has no index");
            assert!(
                listed.iter().all(|(_, file)| file.end > self.broker.offsets().start),
                "retention drops files"
            );
            let indexed_bytes: u64 = listed.iter().map(|(_, file)| file.log_bytes).sum();
            assert!(indexed_bytes <= 5 * log_bytes, "an index shrinks with its log");
            for path in self.broker.directories[volume.index()].disk.files(DIRECTORY) {
                let is_listed = listed.iter().any(|(key, file)| file.path(key) == path);
                assert!(is_listed || path == list::PATH, "{path} has leaked");
            }
        }
    }
}

#[test]
fn seeds() {
    seeds::run_all::<World<'_>>();
}

mod mutants {
    use super::World;
    use super::client::{MISSED_RECORD, UNREPORTED_BATCH};
    use crate::seeds::must_be_caught;
    use ringlog_machine::data_plane::key_index::mutant::{Mutant, set};

    #[test]
    fn every_bug_of_the_key_index_is_caught() {
        for (bug, check, seed) in [
            (Mutant::TruncatedFilesKept, MISSED_RECORD, 1),
            (Mutant::StaleBuildKept, MISSED_RECORD, 42),
            (Mutant::SkippedOffsetsCovered, MISSED_RECORD, 4),
            (Mutant::OpaqueBlocksExcluded, UNREPORTED_BATCH, 2),
            (Mutant::PagesNotVerified, MISSED_RECORD, 41),
            (Mutant::StaleListTrusted, MISSED_RECORD, 52),
        ] {
            must_be_caught::<World<'_>, _>(bug, set, check, seed);
        }
    }
}
