//! Checks and repairs of compacted logs.

use super::lab::{Lab, Life, filled, key, log_settings};
use crate::check::look::look;
use ringlog_storage::batch::HEADER_BYTES;
use ringlog_storage::compaction::{Budget, CompactionState, PassOptions, PassStatus};
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::layout::{self, SegmentId};
use ringlog_storage::store::PartitionIx;

const REWRITTEN: SegmentId = SegmentId { base: 0, revision: 1 };

/// Compacts partition 0 into a filler and one batch, without a checkpoint. Also returns the clean offset.
fn compact(lab: &Lab) -> (Life<'_>, PartitionIx, i64) {
    let mut life = lab.start();
    let store = &mut life.store;
    let ix = store.open(key(0), log_settings());
    let end_offset = store.active_segment(ix).base;
    let options = PassOptions {
        end_offset,
        high_watermark: end_offset,
        purge_offset: 0,
        delete_retention_ms: 0,
        merge_span_ms: i64::MAX,
        map_bytes: 4096,
        map_load_factor: 0.9,
        batch_bytes_max: 1 << 20,
    };
    let mut pass = store.begin_pass(ix, options);
    loop {
        match pass.status() {
            PassStatus::Working => pass.run(
                &lab.disk,
                Budget { piece_bytes: 1 << 16, output_bytes: u64::MAX },
                DecodeLimits::MAX,
            ),
            PassStatus::Rewritten => assert!(store.install(ix, &mut pass)),
            PassStatus::Ended(result) => break result.unwrap(),
        }
    }
    store.end_pass(ix, &pass, 1);
    (life, ix, end_offset)
}

/// Asserts that there are no findings. Returns the state of partition 0, and whether it has leftover files.
fn checked(lab: &Lab) -> (CompactionState, bool) {
    let (directory, report) = look(&lab.disk).unwrap();
    assert_eq!(report.findings, []);
    let has_leftovers = report.notes.iter().any(|note| note.contains("compaction left behind"));
    (directory.partitions[&key(0)].state.compaction(), has_leftovers)
}

#[test]
fn the_files_of_an_interrupted_pass_are_not_damage() {
    let lab = filled();
    let (mut life, ..) = compact(&lab);
    assert_eq!(checked(&lab), (CompactionState::default(), true), "no checkpoint names the output");
    life.checkpoint();
    drop(life);
    let (state, has_leftovers) = checked(&lab);
    assert_eq!((state.segment(0), has_leftovers), (REWRITTEN, false));
    std::fs::write(lab.path(&layout::segment_file(&key(0), 0)), b"a replaced input").unwrap();
    assert_eq!(checked(&lab), (state.clone(), true));
    lab.recover().unwrap();
    assert_eq!(checked(&lab), (state, false));
    std::fs::write(lab.path(&layout::segment_file(&key(0), 1_000)), b"never an input").unwrap();
    assert_eq!(lab.findings().len(), 1);
}

#[test]
fn the_compaction_state_follows_the_wal() {
    let lab = filled();
    let (mut life, ix, _) = compact(&lab);
    life.checkpoint();
    life.store.restart_at(ix, 0);
    life.settle();
    life.store.set_purge_offset(ix, 77);
    (0..20).for_each(|_| life.append(0));
    assert_eq!(checked(&lab), (life.store.compaction_state(ix).clone(), false));
}

#[test]
fn a_repair_lowers_the_compaction_state_and_appends_to_no_rewritten_segment() {
    for is_filler_damaged in [true, false] {
        let lab = filled();
        let (mut life, ix, clean_offset) = compact(&lab);
        life.store.set_purge_offset(ix, clean_offset);
        life.checkpoint();
        drop(life);
        let (position, end) =
            if is_filler_damaged { (0, 0) } else { (HEADER_BYTES as u64, clean_offset - 2) };
        lab.flip(&REWRITTEN.log_file(&key(0)), position + 30);
        assert_eq!(lab.findings()[0].path, REWRITTEN.log_file(&key(0)));
        lab.repair(&["t/0"]).unwrap();
        let (state, has_leftovers) = checked(&lab);
        assert_eq!((state.clean_offset, state.purge_offset, has_leftovers), (end, end, false));
        assert!(lab.path(&layout::damaged_file(&key(0), 0, position)).is_file());

        let mut life = lab.start();
        (0..20).for_each(|_| life.append(0));
        assert_eq!(life.read_all(0), end + 40);
        drop(life);
        compact(&lab).0.checkpoint();
        assert_eq!(checked(&lab).0.segment(0).revision, 2);
    }
}
