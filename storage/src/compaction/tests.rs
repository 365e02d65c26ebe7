//! Passes over real files.

use super::{Budget, Failure, PassOptions, PassStatus};
use crate::PartitionKey;
use crate::batch::{BatchBuilder, BatchInfo, HEADER_BYTES, peek, records_of, stored};
use crate::compression::{Codec, DecodeLimits};
use crate::disk::faulty::{Broken, Fault, FaultyDisk};
use crate::disk::{Disk, read_file, replace_file};
use crate::layout;
use crate::store::life::Life;
use crate::store::{LogSettings, PartitionIx};

const KEY: PartitionKey = PartitionKey { topic: uuid::Uuid::from_u128(1), partition: 0 };

#[derive(Clone, Debug, PartialEq)]
struct Record {
    offset: i64,
    timestamp: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    header: Option<Vec<u8>>,
}

/// A log, and the settings of its next pass.
struct Log<'a> {
    disk: &'a FaultyDisk,
    life: Life<'a>,
    ix: PartitionIx,
    options: PassOptions,
    budget: Budget,
    /// The steps that have needed more than 1 MiB to decompress.
    large_steps: usize,
}

fn with_log(test: impl FnOnce(Log<'_>)) {
    let directory = tempfile::tempdir().unwrap();
    test(Log::open(&FaultyDisk::new(directory.path())));
}

impl<'a> Log<'a> {
    fn open(disk: &'a FaultyDisk) -> Log<'a> {
        let mut life = Life::start(disk);
        let ix = life.open(KEY, LogSettings { segment_bytes: 64 << 10, ..LogSettings::default() });
        let options = PassOptions {
            end_offset: 0,
            high_watermark: i64::MAX,
            purge_offset: 0,
            delete_retention_ms: 0,
            merge_span_ms: i64::MAX,
            map_bytes: 1 << 20,
            map_load_factor: 0.9,
            batch_bytes_max: 1 << 20,
        };
        let budget = Budget { piece_bytes: 8192, output_bytes: u64::MAX };
        Log { disk, life, ix, options, budget, large_steps: 0 }
    }

    fn crash(self) -> Log<'a> {
        drop(self.life);
        Log::open(self.disk)
    }

    /// The next batch. Key 0 is no key, an empty value is a tombstone, and a timestamp is ten times the offset.
    fn build(&self, mut builder: BatchBuilder, records: &[(u32, &str)]) -> Vec<u8> {
        let end = self.life.store.end_offset(self.ix);
        for (offset, (key, value)) in (end..).zip(records) {
            let (key, value) = (
                (*key > 0).then(|| key.to_be_bytes()),
                Some(value.as_bytes()).filter(|value| !value.is_empty()),
            );
            builder.push(
                offset * 10,
                key.as_ref().map(|key| &key[..]),
                value,
                &[(b"h", Some(&offset.to_be_bytes()))],
            );
        }
        builder.build(end, 0)
    }

    /// Appends a batch as a sealed segment.
    fn seal(&mut self, batch: &[u8]) {
        let batch = stored(batch).unwrap();
        assert!(!self.life.store.must_wait(self.ix));
        self.life.store.append(self.ix, &batch, 0, batch.info.max_timestamp);
        self.life.store.roll(self.ix);
        self.checkpoint();
    }

    fn append(&mut self, codec: Codec, records: &[(u32, &str)]) {
        self.seal(&self.build(BatchBuilder::new(codec), records));
    }

    fn checkpoint(&mut self) {
        self.life.settle();
        self.life.store.begin_checkpoint();
        self.life.settle();
    }

    /// Runs a pass, and returns whether its map was full.
    fn compact(&mut self) -> Result<bool, Failure> {
        let (store, ix) = (&mut self.life.store, self.ix);
        let mut pass = store.begin_pass(ix, PassOptions { end_offset: store.end_offset(ix), ..self.options });
        loop {
            match pass.status() {
                PassStatus::Working if pass.deferred_batch_bytes().is_some() => {
                    self.large_steps += 1;
                    pass.run(self.disk, self.budget, DecodeLimits::MAX);
                }
                PassStatus::Working => pass.run(self.disk, self.budget, DecodeLimits::new(1 << 20, 1 << 20)),
                PassStatus::Rewritten => assert!(store.install(ix, &mut pass)),
                PassStatus::Ended(result) => {
                    store.end_pass(ix, &pass, 1);
                    return result.map(|()| pass.is_partial()).map_err(Failure::clone);
                }
            }
        }
    }

    /// The batches in the files. Asserts that their offsets are contiguous.
    fn batches(&self) -> Vec<(BatchInfo, Vec<u8>)> {
        let (store, mut batches, mut next) = (&self.life.store, Vec::new(), 0);
        for segment in store.sealed_segments(self.ix) {
            let file =
                read_file(self.disk, &store.compaction_state(self.ix).segment(segment.base).log_file(&KEY))
                    .unwrap();
            let mut rest = &file[..segment.bytes as usize];
            while !rest.is_empty() {
                let info = stored(rest).unwrap().info;
                assert_eq!(std::mem::replace(&mut next, info.last_offset() + 1), info.base_offset);
                batches.push((info, rest.split_off(..info.size).unwrap().to_vec()));
            }
        }
        assert_eq!(next, store.end_offset(self.ix));
        batches
    }

    fn records(&self) -> Vec<Record> {
        let mut all = Vec::new();
        for (info, batch) in self.batches() {
            all.extend(records_of(&batch, 16 << 20).unwrap().iter().map(Result::unwrap).map(|mut record| {
                Record {
                    offset: info.base_offset + i64::from(record.offset_delta),
                    timestamp: info.timestamp_of(record.timestamp_delta),
                    key: record.key.map(<[u8]>::to_vec),
                    value: record.value.map(<[u8]>::to_vec),
                    header: record.headers.next().unwrap().1.map(<[u8]>::to_vec),
                }
            }));
        }
        all
    }

    /// Asserts that a pass leaves exactly the records at these offsets, unchanged.
    #[track_caller]
    fn compacts_to(&mut self, offsets: &[i64]) {
        let mut expected = self.records();
        expected.retain(|record| offsets.contains(&record.offset));
        assert_eq!(self.compact(), Ok(false));
        let found = self.records();
        assert_eq!(found.iter().map(|record| record.offset).collect::<Vec<_>>(), offsets);
        assert!(found == expected, "a kept record has changed");
    }

    /// The base offset and the revision of each segment file.
    fn files(&self) -> Vec<(i64, u32)> {
        let entries = self.disk.list(&layout::partition_dir(&KEY)).unwrap();
        let ids = entries.iter().filter_map(|entry| layout::SegmentId::parse(&entry.name));
        ids.filter(|(_, extension)| *extension == "log").map(|(id, _)| (id.base, id.revision)).collect()
    }
}

#[test]
fn last_values_and_keyless_records_stay_in_their_codec_and_tombstones_until_they_are_purged() {
    for codec in Codec::ALL {
        with_log(|mut log| {
            log.append(codec, &[(1, "a"), (2, "b")]);
            log.append(codec, &[(1, "c"), (0, "d"), (3, "e"), (0, ""), (4, "f")]);
            log.append(codec, &[(2, ""), (1, "g"), (3, "")]);
            log.compacts_to(&[3, 5, 6, 7, 8, 9]);
            log.options.purge_offset = 9;
            log.compacts_to(&[3, 5, 6, 8, 9]);
            assert_eq!(log.life.store.compaction_state(log.ix).first_tombstone, Some(9));
            let batches = log.batches();
            assert!(
                batches[0].0.is_filler() && batches[1..].iter().all(|(info, _)| info.compression() == codec)
            );
        });
    }
}

#[test]
fn a_batch_that_expands_beyond_the_buffer_is_streamed() {
    let large = "x".repeat(2_200_000);
    for codec in &Codec::ALL[1..] {
        with_log(|mut log| {
            log.append(*codec, &[(1, "a"), (2, &large), (3, "b"), (1, &large), (2, "c")]);
            log.compacts_to(&[2, 3, 4]);
        });
    }
}

#[test]
fn a_batch_beyond_the_limits_of_a_step_gets_a_step_of_its_own() {
    let large = "x".repeat(1_100_000);
    with_log(|mut log| {
        for (key, value) in [(1, "a"), (2, &large), (3, &large), (4, "b")] {
            let batch = log.build(BatchBuilder::new(Codec::Zstd), &[(key, value), (9, "old")]);
            log.life.store.append(log.ix, &stored(&batch).unwrap(), 0, 0);
        }
        log.append(Codec::Zstd, &[(9, &large)]);
        log.compacts_to(&[0, 2, 4, 6, 8]);
        assert_eq!(log.large_steps, 6, "each large batch is mapped and filtered");
        assert_eq!(log.life.store.compaction_state(log.ix).undecodable_batches, 0);
    });
}

#[test]
fn a_batch_with_more_records_than_a_chunk_or_the_map_takes_several_passes() {
    with_log(|mut log| {
        log.append(Codec::Lz4, &(0..5_000).map(|n| (n % 2_500 + 1, "v")).collect::<Vec<_>>());
        let expected = log.records().split_off(2_500);
        log.options.map_bytes = 16 * 2_000;
        assert_eq!([(); 3].map(|()| log.compact()), [Ok(true), Ok(true), Ok(false)]);
        assert_eq!(log.records(), expected);
    });
}

#[test]
fn an_undecodable_batch_stays_and_so_do_the_tombstones_after_it() {
    with_log(|mut log| {
        log.append(Codec::None, &[(1, "a"), (2, "b")]);
        let mut batch = log.build(BatchBuilder::new(Codec::Zstd), &[(1, "c"), (2, "d")]);
        batch[HEADER_BYTES] ^= 1;
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &batch[21..]) as u32;
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        log.seal(&batch);
        log.append(Codec::None, &[(2, "")]);
        for purge_offset in [0, 5] {
            log.options.purge_offset = purge_offset;
            assert_eq!(log.compact(), Ok(false));
            let (batches, state) = (log.batches(), log.life.store.compaction_state(log.ix));
            assert_eq!(batches.iter().map(|(info, _)| info.record_count).collect::<Vec<_>>(), [1, 2, 1]);
            assert_eq!((&batches[1].1, state.undecodable_batches, state.first_tombstone), (&batch, 1, None));
        }
    });
}

#[test]
fn a_corrupt_batch_ends_the_pass_and_supersedes_nothing() {
    with_log(|mut log| {
        (0..2).for_each(|_| log.append(Codec::None, &[(1, "a")]));
        let path = layout::segment_file(&KEY, 1);
        let intact = read_file(log.disk, &path).unwrap();
        // The base offset, the length, the checksum and a record.
        for position in [0, 7, 11, 17, peek(&intact).unwrap().size - 1] {
            let mut damaged = intact.clone();
            damaged[position] ^= 0x7f;
            replace_file(log.disk, &path, &damaged).unwrap();
            assert!(matches!(log.compact(), Err(Failure::Corrupt { offset: 1, .. })), "byte {position}");
            assert_eq!(log.files(), [(0, 0), (1, 0)]);
        }
    });
}

#[test]
fn a_pass_without_space_removes_its_output() {
    with_log(|mut log| {
        log.append(Codec::None, &[(1, "a"), (1, "b")]);
        log.disk.broken(&[Broken::full(Fault::Write, ".1.log")]);
        for output_bytes in [u64::MAX, HEADER_BYTES as u64] {
            log.budget.output_bytes = output_bytes;
            assert_eq!((log.compact(), log.files()), (Err(Failure::NoSpace), vec![(0, 0)]));
        }
        log.budget.output_bytes = 1_000;
        log.compacts_to(&[1]);
    });
}

#[test]
fn segments_merge_within_their_size_and_time_span_and_unchanged_ones_are_not_written() {
    with_log(|mut log| {
        (1..=5).for_each(|key| log.append(Codec::None, &[(key, &"x".repeat(15_000))]));
        for (span_ms, files) in [(10, &[(0, 1), (2, 1), (4, 0)][..]), (i64::MAX, &[(0, 2), (4, 0)])] {
            log.options.merge_span_ms = span_ms;
            log.compacts_to(&[0, 1, 2, 3, 4]);
            log.checkpoint();
            assert_eq!(log.files(), files);
        }
        assert_eq!(log.life.store.segments(log.ix)[0].max_timestamp, 30);
    });
}

#[test]
fn only_a_checkpoint_commits_a_pass() {
    with_log(|mut log| {
        (0..2).for_each(|_| log.append(Codec::None, &[(1, "a")]));
        log.compacts_to(&[1]);
        let mut log = log.crash();
        assert_eq!(log.records().len(), 2);
        log.compacts_to(&[1]);
        log.checkpoint();
        let log = log.crash();
        assert_eq!((log.records().len(), log.files()), (1, vec![(0, 1)]));
    });
}

#[test]
fn a_timestamp_search_finds_only_kept_records() {
    with_log(|mut log| {
        log.append(Codec::None, &[(1, "a")]);
        log.seal(&log.build(BatchBuilder::new(Codec::Gzip).producer(7, 0, 0), &[(1, "b")]));
        log.append(Codec::Lz4, &[(1, "c"), (2, "d"), (1, "e")]);
        log.append(Codec::None, &[(3, "f"), (1, "")]);
        log.compacts_to(&[3, 5, 6]);
        log.options.purge_offset = 7;
        log.compacts_to(&[3, 5]);
        let emptied = log.batches()[1].0;
        assert_eq!((emptied.producer_id, emptied.size), (7, HEADER_BYTES));
        let Life { store, segments, .. } = &log.life;
        let found = |search: crate::store::TimeSearch| {
            search
                .run(segments, log.disk, DecodeLimits::new(1 << 20, 1 << 20))
                .unwrap()
                .map(|found| found.offset)
        };
        assert_eq!(
            [0, 30, 31, 51].map(|ms| found(store.search(log.ix, ms, 7))),
            [Some(3), Some(3), Some(5), None]
        );
        let mut guesses = store.max_timestamp_guesses(log.ix, 7).into_iter();
        assert_eq!(guesses.find_map(|guess| found(store.search_max_timestamp(log.ix, guess, 7))), Some(5));
    });
}

#[test]
fn a_pass_yields_for_every_batch_and_lends_its_key_map_only_while_it_is_unused() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let mut log = Log::open(&disk);
    (0..5).for_each(|_| log.append(Codec::None, &[(1, "value")]));
    let store = &mut log.life.store;
    let mut pass = store.begin_pass(log.ix, PassOptions { end_offset: 5, ..log.options });
    let (sender, yields) = std::sync::mpsc::channel();
    pass.set_yield(Some(Box::new(move || sender.send(()).unwrap())));
    assert!(pass.unused_key_map().is_some());
    while pass.status() == PassStatus::Working {
        pass.run(&disk, log.budget, DecodeLimits::MAX);
        assert!(pass.unused_key_map().is_none());
    }
    assert_eq!(yields.try_iter().count(), 1 + 2 * 5, "the map has one page, and each batch is read twice");
    assert!(store.install(log.ix, &mut pass));
    pass.run(&disk, log.budget, DecodeLimits::MAX);
    assert!(pass.unused_key_map().is_some());
}
