//! Damage in the files of a single replica.

use super::*;
use crate::data_plane::partition::fixture::batch;
use crate::data_plane::replica::MoveEvent;
use crate::data_plane::replica::fixture::{A, B, Broker};
use ringlog_storage::disk::{Disk, Open};
use ringlog_storage::layout::segment_file;
use ringlog_storage::reader::Segments;

const DAY_MS: i64 = 86_400_000;

/// A broker with three batches in a file, and their size.
fn written() -> (Broker, PartitionKey, u64) {
    let mut broker = Broker::new();
    let key = broker.create("t", &[1]);
    (0..3).for_each(|_| broker.produce(key, &batch(0, 20)));
    broker.restart(&[A, B]);
    broker.settle();
    let bytes = broker.manager.store().bytes(broker.ix(key));
    (broker, key, bytes)
}

fn flip(broker: &Broker, key: PartitionKey, bit: u64) {
    let (file, mut byte) = (broker.drives[0].open(&segment_file(&key, 0), Open::Direct).unwrap(), [0]);
    file.read_at(bit / 8, &mut byte).unwrap();
    file.write_at(bit / 8, &[byte[0] ^ (1 << (bit % 8))]).unwrap();
}

fn run(scrubber: &mut Scrubber, broker: &mut Broker, day: i64) -> ScrubStats {
    let now = Time { wall_ms: day * DAY_MS, ..broker.now };
    while let Some(job) = scrubber.next_job(now, broker.manager.view()) {
        scrubber.on_job(broker.manager.damage(), job.run(&Segments::new(1), &broker.drives[0]));
    }
    scrubber.stats(now, broker.manager.view())
}

#[test]
fn every_flipped_bit_is_found_in_its_batch() {
    let ((mut broker, key, bytes), mut scrubber) = (written(), Scrubber::default());
    for bit in 0..8 * bytes {
        flip(&broker, key, bit);
        scrubber.request(broker.now, broker.manager.view());
        assert_eq!(run(&mut scrubber, &mut broker, 0).corrupt_replicas, 1);
        let report = scrubber.report().unwrap();
        assert_eq!(
            (report.pending_replicas, report.pending_bytes, report.failed_replicas),
            (0, 0, 1),
            "bit {bit}"
        );
        assert_eq!(report.findings[0].offset as u64, bit / 8 / (bytes / 3), "bit {bit}");
        flip(&broker, key, bit);
    }
}

#[test]
fn a_replica_is_scrubbed_once_per_period_despite_daily_restarts() {
    let (mut broker, _, bytes) = written();
    let (mut progress_ms, mut verified_bytes) = (None, 0);
    for day in 100..=121 {
        let mut scrubber = Scrubber::default();
        progress_ms.into_iter().for_each(|ms| scrubber.resume(ms));
        verified_bytes += run(&mut scrubber, &mut broker, day).verified_bytes;
        progress_ms = scrubber.progress_ms();
    }
    assert_eq!(verified_bytes, 3 * bytes);
}

#[test]
fn a_move_does_not_copy_a_corrupt_batch() {
    let (mut broker, key, bytes) = written();
    flip(&broker, key, 8 * bytes - 20);
    broker.request_move(key, B);
    broker.run_until(
        |broker| matches!(broker.events.last(), Some(MoveEvent::Failed(cause)) if cause.contains("checksum")),
    );
    broker.run_until(|broker| broker.copies(key) == [A]);
    assert_eq!(Scrubber::default().stats(broker.now, broker.manager.view()).corrupt_replicas, 1);
}

#[test]
fn a_scan_in_steps_finds_every_due_replica() {
    let (mut broker, mut scrubber) = (Broker::new(), Scrubber::default());
    broker.cluster.topic("t", SCAN_STEP as i32 + 1, 2);
    broker.run_until(|broker| broker.manager.table.partitions().len() == SCAN_STEP + 1);
    let period_ms = broker.manager.config().scrub_interval_ms;
    scrubber.resume(period_ms);
    scrubber.scan(2 * period_ms, broker.manager.view());
    assert_eq!((scrubber.tasks.len(), scrubber.progress_ms()), (0, Some(period_ms)));
    scrubber.scan(2 * period_ms + 1_000, broker.manager.view());
    assert_eq!((scrubber.tasks.len(), scrubber.scanned_ms), (SCAN_STEP + 1, Some(2 * period_ms)));
}
