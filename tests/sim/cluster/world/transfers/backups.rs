//! Backs a cluster up during its faults, with competing commands, and restores a point during the faults of another.

use super::{Host, TURN_MS};
use crate::cluster::world::transactions::OUTPUT_TOPIC;
use crate::cluster::world::{Fault, World};
use crate::counts::Counts;
use ringlog_transfer::backup::create::{self, Create};
use ringlog_transfer::backup::prune::Prune;
use ringlog_transfer::backup::verify::{Verified, Verify};
use ringlog_transfer::restore::{self, At, Restore, Restored};
use ringlog_transfer::sink::WriterOptions;

/// What a run of these worlds meets.
pub const EXPECTED: &[&str] = &[
    "restore points checked",
    "compacted copies checked",
    "transactions open at a point",
    "inputs emitted once",
    "holds that failed",
    "progress commits",
    "commits whose number was taken",
    "objects deleted",
    "stale listings",
    "corrupt reads",
    "calls during a store outage",
    "calls that failed",
    "commands killed",
    "commands paused",
    "points restored",
    "imports that failed",
    "imports of fenced runs",
    "imported transactions aborted",
    "imported logs compacted",
];

pub fn run(seed: u64, counts: &mut Counts) -> u64 {
    let mut host = Host::with_source(seed, World::new(seed).transactional());
    host.source.set_up();
    host.source.create_input_topic();
    host.back_up_during_faults();
    host.check_backups_progress();
    host.restore_during_faults();
    host.finish(counts)
}

impl Host {
    fn create_options(&mut self) -> create::Options {
        let limits = create::Limits {
            memory_bytes: self.rng.pick(&[32 << 10, 1 << 20]),
            object_bytes: self.rng.pick(&[2 << 10, 8 << 10]),
            request_bytes: self.rng.pick(&[2 << 10, 8 << 10]),
            commit_interval_ms: self.rng.pick(&[20, 500]),
            commit_bytes_per_partition: 0,
            lease_ms: 1_000,
        };
        create::Options { limits, ..create::Options::default() }
    }

    fn start_backup(&mut self) -> u64 {
        let options = create::Options {
            every_ms: self.rng.pick(&[None, Some(300)]),
            keep_ms: self.rng.pick(&[None, None, Some(500)]),
            is_full: self.rng.percent(10),
            ..self.create_options()
        };
        self.start(Create::new(options))
    }

    fn back_up_during_faults(&mut self) {
        // A point needs every partition, so lasting faults would leave few to check.
        self.source.faults.extend(vec![Fault::Mend; self.source.faults.len() / 2]);
        self.source.server.ignores_leases = self.rng.percent(40);
        self.source.start_clients_and_faults();
        self.start_call_faults();
        let (mut writers, mut verifier) = (vec![0; self.rng.between(1, 2) as usize], 0);
        for _ in 0..self.rng.between(2_000, 4_000) / TURN_MS {
            for writer in &mut writers {
                if self.disturb(*writer, 60) && self.rng.percent(20) {
                    *writer = self.start_backup();
                }
            }
            // Neither a concurrent prune nor a stale listing is damage.
            if let Some(Ok(verified)) =
                self.take::<Verified>(verifier).filter(|_| self.store.corrupt_percent == 0)
            {
                assert!(
                    verified.problems.is_empty(),
                    "an intact backup fails its check: {:?}",
                    verified.problems
                );
            }
            match self.rng.below(100) {
                0..3 => {
                    let prune = Prune::new(self.rng.pick(&[None, Some(0), Some(1_000)]));
                    let id = self.start(prune);
                    let running_ms = self.rng.below(TURN_MS);
                    self.wait(running_ms);
                    self.disturb(id, 2);
                }
                3 if !self.is_running(verifier) => verifier = self.start(Verify::new(false)),
                4 => self.store.down_until_ms = self.elapsed_ms + self.rng.below(300),
                _ => self.commit_end_of(OUTPUT_TOPIC),
            }
            self.wait(TURN_MS);
        }
    }

    /// Once faults end, a backup succeeds although the clients continue, and pruning leaves no garbage.
    fn check_backups_progress(&mut self) {
        self.kill_all();
        self.end_call_faults();
        self.source.end_faults();
        self.source.server.ignores_leases = false;
        let options = self.create_options();
        self.back_up(options);
        // The source has done its part.
        self.source.queue.clear();
        self.until(|host| !host.is_in_transit(|_| true));
        let prune = Prune::new(self.rng.pick(&[None, None, Some(3_000)]));
        self.run(prune);
        assert_eq!(self.store.garbage(), [], "pruning leaves garbage");
        let problems = self.run(Verify::new(true)).problems;
        assert!(problems.is_empty(), "an intact backup fails its check: {problems:?}");
    }

    /// The new point has every record that was acknowledged before the command.
    pub(super) fn back_up(&mut self, options: create::Options) {
        let ends = self
            .source
            .keys
            .iter()
            .filter_map(|key| Some((*key, self.source.history.acknowledged(key).pop()?.end)));
        let (ends, before): (Vec<_>, _) = (ends.collect(), self.store.catalog.version);
        self.run(Create::new(options));
        let (_, point) = self.store.points.range(before + 1..).next_back().expect("a backup commits a point");
        for (key, end) in ends.into_iter().filter(|(key, _)| self.source.keys.contains(key)) {
            let has_all = point.iter().any(|it| it.key == key && it.stored.end >= end);
            assert!(has_all, "{key}: a point lacks records that were acknowledged before the backup");
        }
    }

    fn restore_command(&mut self, point: u64) -> Restore {
        let writer = WriterOptions {
            request_bytes: self.rng.pick(&[1 << 10, 16 << 10]),
            lanes: self.rng.pick(&[1, 2]),
            depth: self.rng.pick(&[1, 5]),
        };
        let limits = restore::Limits {
            memory_bytes: self.rng.pick(&[16 << 10, 256 << 10]),
            read_bytes: 4 << 10,
            writer,
        };
        Restore::new(restore::Options {
            at: At::Point(point),
            allow_expiry: true,
            limits,
            ..restore::Options::default()
        })
    }

    fn restore_during_faults(&mut self) {
        let point = self.rng.pick(&self.store.catalog.points).id;
        self.destination.set_up_destination();
        self.start_destination_faults();
        self.start_call_faults();
        let (mut id, one_in) = (0, self.rng.pick(&[6, 30]));
        for _ in 0..3_000 / TURN_MS {
            if matches!(self.take::<Restored>(id), Some(Ok(_))) {
                self.end_destination_faults();
                return self.destination.check_restored(&self.store.points[&point], &self.source);
            }
            if self.disturb(id, one_in) {
                let restore = self.restore_command(point);
                id = self.start(restore);
            }
            self.move_an_importing_partition();
            self.wait(TURN_MS);
        }
        self.kill_all();
        self.end_call_faults();
        self.end_destination_faults();
        // A late request to begin a run would fence the next command.
        self.until(|host| !host.is_in_transit(|_| true) && host.destination.is_idle());
        self.restore(point);
    }

    pub(super) fn restore(&mut self, point: u64) {
        let restore = self.restore_command(point);
        self.run(restore);
        self.destination.check_restored(&self.store.points[&point], &self.source);
    }
}
