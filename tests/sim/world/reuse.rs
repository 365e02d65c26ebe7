//! The storage simulation with steady retention, so that most segments overwrite an expired one.

use super::{Style, World};
use crate::counts::Counts;
use crate::model::Change;
use crate::seeds::{Simulated, must_be_caught, run_all};
use crate::shard::Crashed;
use ringlog_storage::disk::block_ceil;
use ringlog_storage::disk::mutant::{self, Mutant};
use ringlog_storage::layout::{TOPICS, partition_dir, segment_file};
use ringlog_storage::recovery::Recovered;
use ringlog_storage::store::{LogSettings, ReusePolicy, StartCause};

pub(super) const POLICY: ReusePolicy = ReusePolicy {
    retention_ms: None,
    retention_bytes: Some(64 << 10),
    check_interval_ms: 1_000,
    small_segment_bytes: 0,
};

struct Reusing;

impl Simulated for Reusing {
    const SEEDS: u64 = 60;
    const EXPECTED: &'static [&'static str] = &[
        "segments reused",
        "spare files in use",
        "starts with spare files",
        "direct writes",
        "truncations",
        "restarts",
        "full disk",
        "power losses",
        "crashes in recovery",
    ];
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim reuse::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let log = LogSettings { segment_bytes: 96 << 10, ..LogSettings::default() };
        World::run_with(seed, counts, |style| Style {
            reuses: true,
            streams: true,
            large_percent: 70,
            log,
            ..style
        })
    }
}

impl World {
    /// Expires all but the last segments. Also runs a job, so that seals and removals keep up with the rolls.
    pub(super) fn apply_retention(&mut self, at: usize) -> Result<(), Crashed> {
        if !self.style.reuses || self.rng.percent(50) {
            return Ok(());
        }
        let shard = &mut self.shards[at];
        for (key, ix) in &shard.parts {
            let partition = self.model.get(key);
            let start = shard.store.segments(*ix).iter().rev().nth(2).map_or(0, |segment| segment.base);
            if start > partition.start() {
                let cause = self.rng.pick(&[StartCause::Retention, StartCause::Leader]);
                partition.change(shard.store.advance_start_for(*ix, start, cause), Change::Start(start));
            }
        }
        shard.take_jobs(&mut self.model);
        shard.run_job(&mut self.rng, &mut self.model, &mut self.counts).map(|_| ())
    }

    pub(super) fn count_spare_files(&mut self) {
        let has_any =
            self.style.reuses && self.disk.files(TOPICS).iter().any(|path| path.ends_with(".log.tmp"));
        self.counts.add("starts with spare files", u64::from(has_any));
    }

    pub(super) fn check_nothing_lingers(&self, recovered: &Recovered) {
        let states = recovered.shards.iter().flat_map(|shard| &shard.partitions);
        for state in states.filter(|state| self.style.reuses && state.segments[0].base > 0) {
            let files = self.disk.files(&partition_dir(&state.key));
            assert!(!files.iter().any(|path| path.ends_with(".log.tmp")), "spare files linger: {files:?}");
            let path = segment_file(&state.key, state.active().base);
            let size = self.disk.contents(&path).map_or(0, |bytes| bytes.len() as u64);
            assert!(size <= block_ceil(state.active().bytes), "{path}: stale batches linger");
        }
    }
}

#[test]
fn seeds() {
    run_all::<Reusing>();
}

#[test]
fn catches_a_rename_that_is_not_synced() {
    must_be_caught::<Reusing, _>(Mutant::ReuseNotSynced, mutant::set, "bytes were synced", 366);
}

#[test]
fn catches_the_reuse_of_a_file_with_a_reader() {
    must_be_caught::<Reusing, _>(
        Mutant::ReusedWhileRead,
        mutant::set,
        "a sealed file with a reader is never ",
        4,
    );
}

#[test]
fn catches_a_stale_tail_after_a_start() {
    must_be_caught::<Reusing, _>(Mutant::StaleTailKept, mutant::set, "stale batches linger", 3);
}
