//! The storage simulation on a drive that is short of time: batches wait for their frames, and are written in runs.

use super::{Style, World};
use crate::counts::Counts;
use crate::pace;
use crate::seeds::{Simulated, must_be_caught, run_all};
use ringlog_storage::store::{LogSettings, VolumeIx};
use ringlog_storage::wal::mutant::{self, Mutant};

struct Gathering;

impl Simulated for Gathering {
    const SEEDS: u64 = 100;
    const EXPECTED: &'static [&'static str] = &[
        "turns",
        "runs of several batches",
        "checkpoints beside gathered batches",
        "truncations",
        "segments reused",
        "WALs closed",
        "WAL stalled",
        "full disk",
        "power losses",
        "crashes in recovery",
    ];
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim gathering::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::run_with(seed, counts, |style| {
            let (reuses, closes) = (seed % 8 == 1, seed % 8 == 2);
            let style =
                Style { gathers: true, closes, backlog_max: style.backlog_max.max(128 << 10), ..style };
            if seed.is_multiple_of(4) {
                return style;
            }
            let log = LogSettings {
                segment_bytes: if reuses { 96 << 10 } else { 512 << 10 },
                ..LogSettings::default()
            };
            Style { streams: true, reuses, large_percent: 20 + seed % 5 * 10, log, ..style }
        })
    }
}

impl World {
    /// Sometimes changes a shard's pace, or gives it a turn.
    pub(super) fn pace(&mut self, at: usize) {
        if !self.style.gathers {
            return;
        }
        let shard = &mut self.shards[at];
        if !std::mem::replace(&mut shard.gathers, true) || self.rng.percent(1) {
            shard.store.volume_mut(VolumeIx::FIRST).set_pace(pace::random(&mut self.rng));
        }
        if self.rng.percent(15) && shard.take_turn() {
            self.counts.note("turns");
        }
        let has_gathered = shard.parts.values().any(|ix| shard.store.gathered_bytes(*ix) > 0);
        self.counts.add(
            "checkpoints beside gathered batches",
            u64::from(has_gathered && shard.store.is_checkpointing()),
        );
    }
}

#[test]
fn seeds() {
    run_all::<Gathering>();
}

macro_rules! bugs {
    ($($name:ident: $bug:ident, $check:literal, from $seed:literal;)*) => {
        $(
            #[test]
            fn $name() {
                must_be_caught::<Gathering, _>(Mutant::$bug, mutant::set, $check, $seed);
            }
        )*
    };
}

bugs! {
    catches_a_frame_that_overtakes: FrameOvertakesGathered, "is in memory", from 1;
    catches_a_roll_over_gathered_batches: GatheredAcrossRoll, "a gathered batch is not durable", from 1;
    catches_a_run_within_a_block: RunWithinBlock, "crosses a block boundary", from 1;
    catches_a_checkpoint_without_its_frames: CaptureBeforeItsFrames, "does not continue the log", from 2;
    catches_a_missing_block_image: NoImageBehindGathered, "writing starts on a block", from 2;
    catches_a_wal_without_room: NoRoomForGathered, "the WAL goes on", from 1092;
}
