//! The storage simulation with WALs that are closed as at a clean stop. Crashes, full disks and further appends come at
//! every step of that.

use super::{Style, World};
use crate::counts::Counts;
use crate::damage;
use crate::seeds::{Simulated, run_all};
use crate::shard::Crashed;
use ringlog_storage::disk::BLOCK;
use ringlog_storage::recovery::{Plan, recover};
use ringlog_storage::wal::writer::FILE_BYTES_MIN;

struct Closing;

impl Simulated for Closing {
    const SEEDS: u64 = 60;
    const EXPECTED: &'static [&'static str] = &[
        "WALs closed",
        "crashes in a close",
        "full disks in a close",
        "work after a close",
        "power losses",
        "crashes in recovery",
        "damage reported",
    ];
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim closing::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::run_with(seed, counts, |style| Style { closes: true, ..style })
    }
}

impl World {
    pub(super) fn close_wals(&mut self) -> Result<(), Crashed> {
        if !self.style.closes {
            return Ok(());
        }
        self.disk.crash_in(None);
        self.disk.set_full(false);
        if self.rng.percent(70) {
            self.settle()?;
        }
        let operations = self.rng.below(12 * self.shards.len() as u64);
        self.disk.crash_in(self.rng.percent(40).then_some(operations));
        for at in 0..self.shards.len() {
            self.disk.set_full(self.style.full_disks && self.rng.percent(30));
            self.close_wal(at).inspect_err(|_| self.counts.note("crashes in a close"))?;
        }
        if self.rng.percent(40) {
            self.counts.note("work after a close");
            self.disk.crash_in(None);
            self.work()?;
        }
        Ok(())
    }

    fn close_wal(&mut self, at: usize) -> Result<(), Crashed> {
        for _ in 0..10_000 {
            let shard = &mut self.shards[at];
            if shard.store.close_wals() {
                if shard.store.is_full() {
                    self.counts.note("full disks in a close");
                } else {
                    self.counts.note("WALs closed");
                    self.check_only_the_last_file_is_read(at);
                }
                return Ok(());
            }
            self.now_ms += 1;
            shard.store.tick(self.now_ms);
            shard.take_turn();
            shard.submit(usize::MAX)?;
            shard.complete(&mut self.rng, &mut self.model, &mut self.counts)?;
            shard.take_jobs(&mut self.model);
            shard.store.check();
            if self.rng.percent(5) {
                self.step(at)?;
            }
            self.shards[at].run_job(&mut self.rng, &mut self.model, &mut self.counts)?;
        }
        panic!("the WAL does not close");
    }

    /// Recovers a copy of the disk on which each other file of the shard has a bad sector.
    fn check_only_the_last_file_is_read(&mut self, at: usize) {
        let (disk, generation) = (self.disk.copy(self.rng.fork()), self.shards[at].store.wal().generation());
        let mut files = damage::heads(&disk);
        files.retain(|(_, usage)| (usage.generation, usage.shard as usize) == (generation, at));
        files.sort_by_key(|(_, usage)| usage.sequence);
        assert_eq!(files.pop().map(|(_, usage)| usage.file_bytes), Some(FILE_BYTES_MIN));
        files.iter().for_each(|(path, _)| disk.spoil(path, BLOCK as u64));
        let mut plan = Plan {
            shards: 1,
            shard_of: &|_| 0,
            knows: &|_| true,
            expects_data: true,
            random: &mut || 7,
            first_file_bytes: FILE_BYTES_MIN,
            wall_ms: 0,
        };
        let read = recover(&disk, &mut plan).expect("no crash is set").report.unreadable;
        assert!(read.is_empty(), "a clean start reads covered files: {read:?}");
    }
}

#[test]
fn seeds() {
    run_all::<Closing>();
}
