//! Reads through a manager whose store the test controls.

use super::*;
use crate::cluster::metadata::{ArchiveRecord, ConfigResource};
use crate::data_plane::fetch_session::FetchParams;
use crate::data_plane::replica::fixture::{A, B, Broker, tiered_topic};
use crate::data_plane::replica::{FetchBudget, OffsetLookup, PartitionFetch, PartitionRead, TimestampTarget};
use crate::tiered::objects::{IdSource, Manifest, ObjectWriter, Source, StoreRequest};
use bytes::Bytes;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{BatchBuilder, filler};
use ringlog_storage::compression::{Codec, DecodeLimits};

/// Four batches fit a block, and eight blocks an object.
const BLOCK: usize = 16 << 10;
const PER_OBJECT: usize = 32;
const ABORTED: AbortedRange = AbortedRange { producer_id: 7, first_offset: 5, marker_offset: 40 };

fn batch(offset: i64, timestamp: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(timestamp, None, Some(&[offset as u8; 4_000]), &[]);
    builder.build(offset, 0)
}

fn batches(count: i64) -> Vec<Vec<u8>> {
    (0..count).map(|offset| batch(offset, 1)).collect()
}

/// A leader whose partitions all have the same archived batches, one for each offset, and no local records.
struct Lab {
    broker: Broker,
    keys: Vec<PartitionKey>,
    batches: Vec<Vec<u8>>,
    consumer: Consumer,
    max_bytes: usize,
}

impl Lab {
    fn new(partitions: i32, batches: Vec<Vec<u8>>, cache_bytes: usize) -> Lab {
        let mut broker = Broker::tiered();
        let topic = broker.create_topic(tiered_topic("t", partitions, &[1], &[("retention.ms", "-1")])).topic;
        let keys: Vec<_> = (0..partitions).map(|partition| PartitionKey { topic, partition }).collect();
        broker.run_until(|broker| {
            keys.iter().all(|key| broker.cluster.image.archives().pointer(key).is_some())
        });
        broker.remote.held = Some(Vec::new());
        let mut lab = Lab { broker, keys, batches, consumer: Consumer::default(), max_bytes: 1 << 20 };
        lab.commit(0);
        // The election restarts the logs at the archive end.
        lab.broker.restart(&[A, B]);
        let archive = &mut lab.broker.manager.archive;
        archive.options = ArchiveOptions { cache_bytes, block_bytes: BLOCK, ..archive.options };
        archive.reads = Reads::new(&archive.options);
        lab.broker
            .run_until(|broker| lab.keys.iter().all(|key| broker.manager.table.find_leader(key, -1).is_ok()));
        lab
    }

    /// Commits a new manifest of the same objects, and deletes the old one.
    fn commit(&mut self, log_start: i64) {
        let (mut records, mut ids, mut puts) = (Vec::new(), IdSource::new(0), Vec::new());
        let source = Source { topic: "t".into(), topic_id: self.keys[0].topic, partition: 0 };
        let mut manifest = Manifest::new(source.clone());
        for (index, batches) in self.batches.chunks(PER_OBJECT).enumerate() {
            let mut writer = ObjectWriter::with_sizes((index * PER_OBJECT) as i64, 1 << 20, BLOCK);
            writer.push(&mut Bytes::from(batches.concat())).unwrap();
            let (entry, payload) = writer.finish(ids.issue(0), &source, &[ABORTED]).unwrap();
            puts.push(StoreRequest::Put { name: entry.id.name(), payload });
            manifest.push(entry);
        }
        let Pointer { archive, version, .. } = self.broker.pointer(self.keys[0]);
        let (root, pages) = manifest.write_paged(&mut ids, version, 16).unwrap();
        let max_timestamp = manifest.entries().iter().map(|entry| entry.max_timestamp).max().unwrap();
        let (version, manifest) = (version + 1, Some(root));
        let pointer = Pointer {
            archive,
            version,
            log_start,
            end: root.end,
            last_epoch: 0,
            bytes: 1,
            max_timestamp,
            manifest,
            is_unconfirmed: false,
        };
        self.broker.remote.store.objects.clear();
        for &key in &self.keys {
            let prefix = Prefix { archive, partition: key.partition };
            for put in puts.iter().chain(&pages) {
                self.broker.remote.store.execute(&prefix.request(put.clone())).unwrap();
            }
            records.push(ArchiveRecord::Pointer { key, pointer }.into());
        }
        self.broker.cluster.record(|_, _| Ok(records)).unwrap();
        self.broker.settle();
    }

    fn read(&mut self, index: usize, fetch_offset: i64, budget: FetchBudget) -> PartitionRead {
        let params = FetchParams {
            fetch_offset,
            max_bytes: i32::MAX,
            current_leader_epoch: -1,
            last_fetched_epoch: 0,
        };
        let fetch = PartitionFetch { index, key: self.keys[index], params };
        let mut read = self.broker.manager.view().read(&fetch, &self.consumer, budget);
        if read.is_loading() {
            self.broker.manager.read_archive(self.broker.now, &fetch, &self.consumer, budget, &mut read);
        }
        read
    }

    fn try_read(&mut self, offset: i64) -> PartitionRead {
        self.read(0, offset, FetchBudget::new(self.max_bytes))
    }

    /// Lets one latency of the store pass, in which each thread completes a load.
    fn step(&mut self) {
        self.broker.run_for(20);
        let held = self.broker.remote.held.as_mut().unwrap();
        let jobs: Vec<_> =
            held.extract_if(.., |(_, job)| matches!(job, ArchiveJob::Read(_))).take(10).collect();
        jobs.into_iter().for_each(|(id, job)| self.broker.run_archive_job(id, job));
    }

    fn until<T>(&mut self, mut attempt: impl FnMut(&mut Lab) -> Option<T>) -> T {
        for _ in 0..2_000 {
            match attempt(self) {
                Some(result) => return result,
                None => self.step(),
            }
        }
        panic!("the read never ends");
    }

    /// A new request's long poll.
    fn fetch(&mut self, offset: i64) -> PartitionRead {
        self.consumer.request.1 += 1;
        self.until(|lab| Some(lab.try_read(offset)).filter(|read| !read.is_loading()))
    }

    /// Checks the records, and returns the offset after them.
    fn next_offset(&self, mut offset: i64, read: &PartitionRead) -> i64 {
        assert_eq!(read.error, ErrorCode::NONE);
        let mut rest = read.records.first().map_or(&[][..], |records| records.as_bytes());
        while !rest.is_empty() {
            rest = rest.strip_prefix(&self.batches[offset as usize][..]).expect("the next batch");
            offset += 1;
        }
        offset
    }

    /// Reads all partitions to their end at once. Returns how far one was ever ahead of another.
    fn consume(&mut self) -> i64 {
        let (mut offsets, mut lead) = (vec![0; self.keys.len()], 0);
        self.until(|lab| {
            loop {
                let (mut budget, mut response) = (FetchBudget::new(lab.max_bytes), Vec::new());
                for (index, offset) in offsets.iter_mut().enumerate() {
                    let read = lab.read(index, *offset, budget);
                    (*offset, budget) = (lab.next_offset(*offset, &read), budget.after(&read));
                    response.extend(read.records);
                }
                assert!(
                    lab.totals().cache_bytes as usize
                        <= lab.broker.manager.archive.options.cache_bytes + 3 * BLOCK
                );
                let slowest = *offsets.iter().min().unwrap();
                lead = lead.max(offsets.iter().max().unwrap() - slowest);
                if response.is_empty() {
                    return (slowest == lab.batches.len() as i64).then_some(lead);
                }
            }
        })
    }

    fn totals(&self) -> ReadTotals {
        self.broker.manager.archive_reads()
    }

    fn amplification(&self) -> f64 {
        self.totals().bytes as f64 / (self.keys.len() * self.batches.concat().len()) as f64
    }

    fn search(&mut self, target: TimestampTarget) -> Result<Option<i64>, ErrorCode> {
        self.search_below(target, i64::MAX)
    }

    fn search_below(&mut self, target: TimestampTarget, limit: i64) -> Result<Option<i64>, ErrorCode> {
        let mut search = ArchiveSearch::new(self.broker.ix(self.keys[0]), target, limit);
        self.until(|lab| match lab.broker.manager.search_archive(lab.broker.now, &mut search) {
            Ok(SearchStep::Wait) => None,
            Ok(SearchStep::Block(block)) => {
                search.on_block(block.clone(), block.run(DecodeLimits::MAX).unwrap());
                None
            }
            end => Some(end.map(|_| search.result(None).map(|found| found.offset))),
        })
    }
}

#[test]
fn a_sequential_reader_keeps_all_threads_busy_across_objects() {
    let mut lab = Lab::new(1, batches(3_200), 128 * BLOCK);
    assert_eq!(lab.totals().cache_bytes, 0);
    let start_ms = lab.broker.now.ms();
    lab.consume();
    // 200 extents and 100 footers are 30 loads for each thread.
    let latencies = (lab.broker.now.ms() - start_ms) / 20;
    assert!(latencies <= 42 && lab.amplification() < 1.01, "{latencies}, {}", lab.amplification());
}

#[test]
fn partitions_take_turns_in_a_small_cache() {
    // With fewer streams than partitions, with more, and with room for no block.
    for (partitions, cache_bytes, max_bytes) in
        [(100, 16 * BLOCK, 1 << 20), (12, 4 * BLOCK, 9_000), (2, 1, 1)]
    {
        let mut lab = Lab { max_bytes, ..Lab::new(partitions, batches(24), cache_bytes) };
        let lead = lab.consume();
        // Turns are not in a strict order, but no partition waits until another has finished.
        assert!(lead < 24 && lab.amplification() < 1.05, "{partitions}: {lead}, {}", lab.amplification());
    }
}

#[test]
fn a_single_read_loads_one_block_and_returns_whole_batches() {
    let mut lab = Lab::new(1, batches(64), 64 * BLOCK);
    let size = lab.batches[0].len();
    for (offset, max_bytes, end) in
        [(39, 0, 40), (37, 2 * size, 39), (36, 3 * size - 1, 38), (36, 9 * size, 40)]
    {
        lab.max_bytes = max_bytes;
        let read = lab.fetch(offset);
        assert_eq!((lab.next_offset(offset, &read), read.log_start_offset), (end, 0));
    }
    lab.step();
    assert!(lab.totals().bytes < 2 * BLOCK as u64);
}

#[test]
fn blocks_in_responses_count_but_do_not_stop_other_readers() {
    let mut lab = Lab::new(1, batches(64), 3 * BLOCK);
    let stalled = [0, 8, 16, 24].map(|offset| lab.fetch(offset + 3));
    assert!(stalled.iter().all(|read| read.memory > 4 * read.bytes), "a response pays for its whole block");
    assert!(lab.totals().cache_bytes as usize > stalled.iter().map(|read| read.memory).sum());
    drop(stalled);
    lab.fetch(40);
    assert!(lab.totals().cache_bytes as usize <= 3 * BLOCK);
}

#[test]
fn the_last_block_outlasts_a_dropped_plan() {
    let mut lab = Lab::new(2, batches(4), BLOCK);
    drop(lab.fetch(0));
    assert!(lab.read(1, 0, FetchBudget::new(1)).is_loading());
    assert!(lab.try_read(0).bytes > 0);
    (0..8).for_each(|_| lab.step());
    assert!(lab.read(1, 0, FetchBudget::new(1)).bytes > 0, "it is released long before an idle stream's");
}

#[test]
fn a_load_wakes_long_polls_and_share_partitions() {
    let mut lab = Lab::new(1, batches(4), 64 * BLOCK);
    let ix = lab.broker.ix(lab.keys[0]);
    assert!(!PartitionRead::satisfies(&[lab.try_read(0)], 0));
    (0..2).for_each(|_| lab.step());
    lab.broker.manager.pending().await_records(&lab.keys[0], 4, false, ());
    lab.broker.manager.await_growth(lab.broker.now, ix);
    lab.step();
    assert_eq!((lab.broker.manager.pending_counts(ix).polls, lab.broker.manager.next_grown()), (0, Some(ix)));
    assert!(lab.try_read(0).bytes > 0);
}

#[test]
fn every_failure_of_the_store_is_a_storage_error() {
    for fault in 0..7 {
        let mut lab = Lab::new(1, batches(4), 64 * BLOCK);
        let (intact, remote) = (lab.broker.remote.store.clone(), &mut lab.broker.remote);
        let (name, bytes) = intact.objects.iter().nth(fault % 2).unwrap();
        match fault / 2 {
            0 => _ = remote.store.objects.remove(name),
            1 => _ = remote.store.objects.insert(name.clone(), bytes.slice(..9)),
            2 => _ = remote.store.objects.insert(name.clone(), [&[!bytes[0]], &bytes[1..]].concat().into()),
            _ => remote.fails = Some(Box::new(|_| true)),
        }
        for attempts in 1..=2 {
            assert_eq!((lab.fetch(0).error, lab.totals().errors), (ErrorCode::KAFKA_STORAGE_ERROR, attempts));
        }
        assert_eq!(lab.search(TimestampTarget::AtOrAfter(0)), Err(ErrorCode::KAFKA_STORAGE_ERROR));
        assert_eq!(
            lab.broker.remote.warnings.iter().filter(|text| text.contains("archived offset 0")).count(),
            1
        );
        (lab.broker.remote.store, lab.broker.remote.fails) = (intact, None);
        let read = lab.until(|lab| Some(lab.fetch(0)).filter(|read| !read.error.is_error()));
        assert_eq!(lab.next_offset(0, &read), 4);
    }
}

#[test]
fn a_missing_manifest_is_retried_with_the_current_pointer() {
    let mut lab = Lab::new(1, batches(8), 64 * BLOCK);
    assert!(lab.try_read(1).is_loading() && lab.try_read(5).is_loading());
    lab.commit(2);
    assert!(lab.fetch(5).bytes > 0);
    assert_eq!((lab.fetch(1).error, lab.totals().errors), (ErrorCode::OFFSET_OUT_OF_RANGE, 0));
}

#[test]
fn aborted_ranges_come_with_their_records_even_if_the_marker_is_later() {
    let mut lab = Lab::new(1, batches(48), 64 * BLOCK);
    lab.consumer.read_committed = true;
    for (offset, overlaps) in [(41, false), (40, true), (31, true), (4, true), (0, false)] {
        let ranges = lab.fetch(offset).aborted.map(|lookup| lookup.into_ranges());
        assert_eq!(ranges, overlaps.then(|| vec![ABORTED]), "{offset}");
    }
}

#[test]
fn only_a_backup_gets_fillers() {
    let mut lab = Lab::new(1, vec![filler(0..1, 0).to_vec(), batch(1, 1)], 64 * BLOCK);
    for (exports, first) in [(false, 1), (true, 0)] {
        lab.consumer.exports = exports;
        let read = lab.fetch(0);
        assert_eq!(lab.next_offset(first, &read), 2);
    }
}

#[test]
fn loads_keep_to_the_rate_limit() {
    let mut lab = Lab::new(1, batches(100), 64 * BLOCK);
    lab.broker.set(ConfigResource::Broker(1), &[("remote.log.manager.fetch.max.bytes.per.second", "100000")]);
    let start_ms = lab.broker.now.ms();
    lab.consume();
    let elapsed_ms = lab.broker.now.ms() - start_ms;
    assert!((3_800..4_600).contains(&elapsed_ms), "400 kB in {elapsed_ms} simulated ms");
}

#[test]
fn searches_ignore_the_timestamps_of_deleted_records() {
    let timestamp = |offset: i64| if offset == 41 { 9_000 } else { offset * 37 % 500 };
    let mut lab = Lab::new(1, (0..600).map(|offset| batch(offset, timestamp(offset))).collect(), 4 * BLOCK);
    for start in [0, 42, 44, 599] {
        lab.commit(start);
        for wanted in [0, 300, 499, 500, 9_001] {
            let first = (start..600).find(|offset| timestamp(*offset) >= wanted);
            assert_eq!(lab.search(TimestampTarget::AtOrAfter(wanted)), Ok(first), "{wanted} from {start}");
        }
        let greatest = (start..600).min_by_key(|offset| -timestamp(*offset));
        assert_eq!(lab.search(TimestampTarget::MaxTimestamp), Ok(greatest), "from {start}");
    }
}

#[test]
fn a_limit_inside_a_block_does_not_hide_the_greatest_timestamp() {
    let timestamp = |offset: i64| if offset == 41 { 9_000 } else { 100 - offset };
    let mut lab = Lab::new(1, (0..64).map(|offset| batch(offset, timestamp(offset))).collect(), 4 * BLOCK);
    assert_eq!(lab.search_below(TimestampTarget::MaxTimestamp, 41), Ok(Some(41)));
}

#[test]
fn special_timestamps_need_no_store() {
    let mut lab = Lab::new(1, batches(8), 64 * BLOCK);
    lab.commit(2);
    lab.broker.produce(lab.keys[0], &batch(0, 1));
    let (manager, key) = (&lab.broker.manager, lab.keys[0]);
    let found = [-1, -2, -4, -5, -6].map(|special| {
        match manager.view().list_offset(manager.table.find(&key).unwrap(), special, false) {
            Ok(OffsetLookup::Found { offset, leader_epoch }) => (offset, leader_epoch),
            other => panic!("{other:?}"),
        }
    });
    let epoch = manager.table.find(&key).unwrap().leader_epoch;
    assert_eq!(found, [(9, epoch), (2, -1), (8, epoch), (7, 0), (8, epoch)]);
}

#[test]
fn a_timestamp_above_all_uploaded_ones_needs_no_store() {
    let mut lab = crate::data_plane::replica::archive::collect::fixture::Lab::new(0);
    lab.set(&[("local.retention.bytes", "0")]);
    for timestamp in [5, 9, 7, 1, 2] {
        lab.append(timestamp);
        lab.upload();
    }
    lab.check();
    let broker = &mut lab.broker;
    let is_local = [9, 10].map(|timestamp| {
        let mut search = ArchiveSearch::new(broker.ix(lab.key), TimestampTarget::AtOrAfter(timestamp), 5);
        matches!(broker.manager.search_archive(broker.now, &mut search), Ok(SearchStep::Local))
    });
    assert_eq!(is_local, [false, true]);
}
