//! Sessions over a log in which every batch has ten offsets and 100 bytes.

use super::catalog::Catalog;
use super::*;
use crate::data_plane::replica::fixture::MemoryDisk;
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::{Open, read_file};
use ringlog_storage::store::VolumeIx;
use std::ops::Range;
use uuid::Uuid;

const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(7), partition: 3 };

struct Lab {
    disk: MemoryDisk,
    catalog: Catalog,
    sessions: u128,
}

impl Lab {
    fn new(entries_max: usize) -> Lab {
        let mut catalog = Catalog::default();
        catalog.tuning = Tuning { block_bytes: 100, entries_max, ..Tuning::default() };
        catalog.open(KEY, VolumeIx::FIRST);
        Lab { disk: MemoryDisk::empty(), catalog, sessions: 0 }
    }

    fn files(&self) -> Vec<FileInfo> {
        self.catalog.entries[&KEY].files.clone()
    }

    fn ranges(&self) -> Vec<(i64, i64)> {
        self.files().iter().map(|file| (file.start, file.end)).collect()
    }

    fn begin(&mut self) -> Session {
        self.sessions += 1;
        let scope = Scope { partition: KEY, volume: VolumeIx::FIRST, version: 1, build_end: i64::MAX };
        Session::new(scope, self.catalog.tuning, self.files(), self.sessions.to_le_bytes())
    }

    /// The keys of a batch are its offsets, and -1.
    fn feed(&self, session: &mut Session, offsets: Range<i64>) {
        for base in offsets.step_by(10) {
            if session.begin_batch(&mut Io { disk: &self.disk, pause: &mut || {} }, base..base + 10, 11) {
                (base..base + 10).chain([-1]).for_each(|key| session.add_key(&key.to_le_bytes()));
                session.end_batch(100, true);
            }
        }
    }

    fn end(&mut self, mut session: Session) {
        session.flush(&mut Io { disk: &self.disk, pause: &mut || {} });
        session.built.into_iter().for_each(|file| self.catalog.insert(&KEY, file));
        self.catalog.check();
    }

    fn build(&mut self, offsets: Range<i64>) {
        let mut session = self.begin();
        self.feed(&mut session, offsets);
        self.end(session);
    }

    /// The ranges below `end` that a search scans.
    fn scanned(&mut self, key: i64, end: i64) -> Vec<(i64, i64)> {
        let (mut session, mut at, mut ranges) = (self.begin(), 0, Vec::new());
        while at < end {
            at = match session.step(
                &mut Io { disk: &self.disk, pause: &mut || {} },
                Some(&key.to_le_bytes()),
                at,
            ) {
                Step::Skip(to) => to,
                Step::Candidates(to) | Step::Unindexed(to) => {
                    ranges.push((at, to.min(end)));
                    to
                }
            };
        }
        ranges
    }

    fn overwrite(&self, path: &str, bytes: &[u8]) {
        self.disk.open(path, Open::Replace).unwrap().write_at(0, bytes).unwrap();
    }
}

#[test]
fn a_rare_key_names_one_block_and_a_common_key_spans_pages() {
    let mut lab = Lab::new(ENTRIES_MAX);
    lab.build(0..45_000);
    assert_eq!(lab.ranges(), [(0, 40_960), (40_960, 45_000)], "the limit of blocks ends a file");
    for base in (0..45_000).step_by(2_990) {
        assert_eq!(lab.scanned(base + 3, 45_000), [(base, base + 10)]);
    }
    assert_eq!(lab.scanned(-1, 45_000), lab.ranges());
    assert_eq!(lab.scanned(-2, 45_010), [(45_000, 45_010)]);
}

#[test]
fn short_requests_in_either_direction_leave_few_files() {
    for is_backwards in [false, true] {
        let mut lab = Lab::new(1_100);
        for request in 0..100 {
            let start = 30 * if is_backwards { 99 - request } else { request };
            lab.build(start..start + 30);
        }
        assert!(lab.files().len() <= 7, "{:?}", lab.ranges());
        for base in (0..3_000).step_by(70) {
            assert_eq!(lab.scanned(base, 3_000), [(base, base + 10)]);
        }
    }
}

#[test]
fn a_small_extension_does_not_rewrite_a_large_file() {
    let mut lab = Lab::new(1_100);
    [0..500, 500..510, 510..520].into_iter().for_each(|offsets| lab.build(offsets));
    assert_eq!(lab.ranges(), [(0, 500), (500, 520)]);
}

#[test]
fn skipped_abandoned_undecodable_and_oversized_batches_are_always_scanned() {
    let mut lab = Lab::new(100);
    let mut session = lab.begin();
    lab.feed(&mut session, 0..10);
    for (base, keys, has_all_keys) in [(20, 1, None), (40, 1, Some(false)), (60, 101, Some(true))] {
        assert!(session.begin_batch(&mut Io { disk: &lab.disk, pause: &mut || {} }, base..base + 10, 1));
        (0..keys).for_each(|key| session.add_key(&[key]));
        has_all_keys.into_iter().for_each(|has_all_keys| session.end_batch(100, has_all_keys));
        lab.feed(&mut session, base + 10..base + 20);
    }
    lab.end(session);
    assert_eq!(lab.scanned(-2, 80), [(10, 30), (40, 50), (60, 70)]);
}

#[test]
fn of_concurrent_builds_only_a_containing_one_replaces_another() {
    let mut lab = Lab::new(1_000);
    let sessions = [lab.begin(), lab.begin(), lab.begin()];
    for (mut session, offsets) in sessions.into_iter().zip([10..30, 0..40, 30..50]) {
        lab.feed(&mut session, offsets);
        lab.end(session);
    }
    assert_eq!((lab.ranges(), lab.catalog.obsolete.len()), (vec![(0, 40)], 2));
}

#[test]
fn a_damaged_file_is_scanned_and_never_absorbed() {
    let mut lab = Lab::new(1_000);
    lab.build(0..30);
    lab.build(100..130);
    let [own, other] = [0, 1].map(|at| read_file(&lab.disk, &lab.files()[at].path(&KEY)).unwrap());
    let flipped = |at: usize| [&own[..at], &[!own[at]], &own[at + 1..]].concat();
    let foreign_page = [&own[..4_096], &other[4_096..]].concat();
    for bytes in [Vec::new(), own[..4_096].to_vec(), flipped(72), other, foreign_page, flipped(4_099)] {
        lab.overwrite(&lab.files()[0].path(&KEY), &bytes);
        assert_eq!(lab.scanned(-1, 30), [(0, 30)]);
    }
    let mut session = lab.begin();
    lab.feed(&mut session, 30..60);
    session.flush(&mut Io { disk: &lab.disk, pause: &mut || {} });
    assert_eq!((session.damaged.len(), session.built[0].start, session.built[0].entries), (1, 30, 33));
}

#[test]
fn a_truncation_keeps_earlier_files_unless_the_log_starts_over() {
    for (log, kept) in [(0..25, 2), (0..20, 2), (0..19, 1), (15..15, 0), (20..20, 0), (99..99, 0)] {
        let mut lab = Lab::new(11);
        lab.build(0..30);
        lab.catalog.on_truncated(&KEY, log.clone());
        assert_eq!(lab.files().len(), kept, "{log:?}");
    }
}

#[test]
fn a_list_holds_only_intact_and_for_the_next_generation() {
    for (generation, is_torn, kept) in [(6, false, 1), (6, true, 0), (5, false, 0), (7, false, 0)] {
        let mut lab = Lab::new(11);
        lab.build(0..20);
        let saved = vec![(KEY, lab.files()[0])];
        list::save(&lab.disk, 5, &saved).unwrap();
        let bytes = read_file(&lab.disk, list::PATH).unwrap();
        lab.overwrite(list::PATH, &bytes[..bytes.len() - usize::from(is_torn)]);
        assert_eq!(list::load(&lab.disk, generation).unwrap(), saved[..kept]);
        assert_eq!(lab.disk.list(DIRECTORY).unwrap().len(), 2 * kept, "the list and its file");
    }
}

#[test]
fn less_than_a_block_is_indexed_only_beside_a_file() {
    let mut lab = Lab::new(1_000);
    lab.catalog.tuning.block_bytes = 200;
    [10..30, 30..40, 0..10, 90..100].into_iter().for_each(|offsets| lab.build(offsets));
    assert_eq!(lab.ranges(), [(0, 40)]);
}
