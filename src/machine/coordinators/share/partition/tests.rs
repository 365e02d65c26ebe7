//! Record states: single rules, and a comparison with a model that tracks each offset.

use super::*;
use crate::cluster::config::Settings;
use crate::cluster::config::groups::DeadLetterConfig;
use crate::cluster::metadata::Image;
use proptest::prelude::*;

const A: Lock = Lock { holder: Holder(1), deadline_ms: 100 };
const B: Lock = Lock { holder: Holder(2), deadline_ms: 200 };

struct Queue {
    records: SharePartition,
    config: GroupConfig,
    stats: ShareStats,
}

impl Queue {
    fn new() -> Queue {
        let config = GroupConfig::resolve(
            &Settings::new(),
            &Image::default().resolve_broker_config(1, &Settings::new()),
        );
        Queue { records: SharePartition::starting_at(0), config, stats: ShareStats::default() }
    }

    fn acquire(
        &mut self,
        lock: Lock,
        batch: Range<i64>,
        max_records: i32,
        is_strict: bool,
    ) -> Vec<(Range<i64>, i16)> {
        let mut acquired = Vec::new();
        self.records.acquire(
            batch,
            lock,
            &self.config,
            &mut Quota::new(max_records, 1, is_strict),
            &mut acquired,
        );
        self.records.check();
        acquired.into_iter().map(|range| (range.offsets, range.delivery_count)).collect()
    }

    fn ack(&mut self, lock: Lock, offsets: Range<i64>, kind: AckKind) -> bool {
        let result = self.records.acknowledge(
            &[Acknowledgement { offsets, kind }],
            lock,
            &self.config,
            &mut self.stats,
        );
        self.records.check();
        result.is_ok()
    }
}

#[test]
fn only_a_strict_quota_splits_a_batch() {
    let mut queue = Queue::new();
    assert_eq!(queue.acquire(A, 0..10, 3, true), [(0..3, 1)]);
    assert_eq!(queue.acquire(B, 0..10, 3, false), [(3..10, 1)]);
    assert_eq!(queue.acquire(A, 10..1 << 20, i32::MAX, true), [(10..2_000, 1)]);
    assert_eq!(queue.acquire(A, 10..1 << 20, 1, false), [(2_000..2_000 + OVERSHOOT_MAX, 1)]);
}

#[test]
fn a_full_window_redelivers_and_opens_with_the_start_offset() {
    let mut queue = Queue::new();
    queue.acquire(A, 0..3_000, 1, false);
    assert_eq!(queue.records.next_available(0..9_000, &queue.config), None);
    assert!(queue.ack(A, 2_500..2_501, AckKind::Release));
    assert_eq!(queue.acquire(B, 0..9_000, 9, true), [(2_500..2_501, 2)]);
    assert!(queue.ack(A, 0..1_001, AckKind::Accept));
    assert_eq!(queue.records.next_available(0..9_000, &queue.config), Some(3_000));
}

#[test]
fn a_renewal_outlasts_the_timeout_without_a_write() {
    let mut queue = Queue::new();
    queue.acquire(A, 0..2, 2, true);
    assert!(queue.ack(Lock { deadline_ms: 150, ..A }, 0..1, AckKind::Renew));
    assert_eq!(queue.records.revision(), 1);
    queue.records.expire(100, &queue.config, &mut queue.stats);
    assert_eq!(queue.acquire(B, 0..2, 2, true), [(1..2, 2)]);
    assert_eq!((queue.records.expiry_ms(), queue.stats.expired), (150, 1));
}

#[test]
fn a_poison_record_exhausts_only_itself() {
    for limit in 2..=10 {
        let mut queue = Queue::new();
        queue.config.delivery.delivery_count_limit = limit;
        while queue.records.start_offset() < 100 {
            let acquired = queue.acquire(A, 0..100, 500, false);
            assert!(!acquired.is_empty());
            let crashes = acquired.iter().any(|(offsets, _)| offsets.contains(&37));
            for (offsets, _) in acquired {
                queue.ack(A, offsets, if crashes { AckKind::Release } else { AckKind::Accept });
            }
        }
        assert_eq!((queue.stats.accepted, queue.stats.exhausted), (99, 1));
    }
}

#[test]
fn skipping_spares_locked_records_whatever_the_span() {
    let mut queue = Queue::new();
    queue.acquire(A, 0..1, 1, true);
    queue.records.skip(0..1 << 40);
    assert_eq!(queue.records.start_offset(), 0);
    assert!(queue.ack(A, 0..1, AckKind::Accept));
    assert_eq!(queue.records.snapshot(), Snapshot { start_offset: 1 << 40, ranges: Vec::new() });
}

#[test]
fn a_dead_letter_follows_its_commit_and_holds_the_start_offset() {
    let mut queue = Queue::new();
    queue.config.dead_letters = Some(DeadLetterConfig { topic: "dlq.t".into(), copies_records: false });
    queue.acquire(A, 0..2, 2, true);
    queue.ack(A, 1..2, AckKind::Reject);
    let committed = queue.records.revision();
    queue.ack(A, 0..1, AckKind::Reject);
    let failed = |offset| Failed { offset, delivery_count: 1, cause: Cause::Rejected };
    assert_eq!(queue.records.failed(committed).collect::<Vec<_>>(), [failed(1)]);
    queue.records.archive_failed(committed, 2);
    let restored = SharePartition::restore(&queue.records.snapshot(), 2, &queue.config);
    assert_eq!((restored.start_offset(), restored.failed(0).collect()), (0, vec![failed(0)]));
}

#[test]
fn state_beyond_the_log_end_is_dropped() {
    let accepted =
        |last| vec![StoredRange { first: 7, last, state: StoredState::Acknowledged, delivery_count: 0 }];
    let restore = |log_end| {
        let restored = SharePartition::restore(
            &Snapshot { start_offset: 5, ranges: accepted(9) },
            log_end,
            &Queue::new().config,
        );
        (restored.start_offset(), restored.snapshot().ranges, restored.revision())
    };
    assert_eq!([10, 8, 3].map(restore), [(5, accepted(9), 0), (5, accepted(7), 1), (3, Vec::new(), 1)]);
}

/// One offset in the model.
#[derive(Clone, Copy, Default)]
struct Record {
    holder: Option<Holder>,
    count: i16,
    is_finished: bool,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn runs_behave_like_single_offsets(steps in prop::collection::vec((0..10, any::<bool>(), 0..20_usize, 1..5_usize), 0..200)) {
        let (mut queue, mut model) = (Queue::new(), [Record::default(); 25]);
        let unlock = |record: &mut Record, is_accepted| (record.holder, record.is_finished) = (None, is_accepted || record.count == 5);
        for (step, is_a, first, count) in steps {
            let (lock, offsets) = (if is_a { A } else { B }, first as i64..(first + count) as i64);
            match step {
                0..4 => for (offsets, count) in queue.acquire(lock, offsets, 2, step == 0) {
                    for record in &mut model[offsets.start as usize..offsets.end as usize] {
                        assert!(record.holder.is_none() && !record.is_finished && record.count + 1 == count);
                        (record.holder, record.count) = (Some(lock.holder), count);
                    }
                },
                4..8 => {
                    let records = &mut model[first..first + count];
                    let is_held = records.iter().all(|record| record.holder == Some(lock.holder));
                    assert_eq!(queue.ack(lock, offsets, if step < 6 { AckKind::Accept } else { AckKind::Release }), is_held);
                    records.iter_mut().filter(|_| is_held).for_each(|record| unlock(record, step < 6));
                }
                8 => {
                    queue.records.release(lock.holder, &queue.config, &mut queue.stats);
                    model.iter_mut().filter(|record| record.holder == Some(lock.holder)).for_each(|record| unlock(record, false));
                }
                _ => {
                    queue.records = SharePartition::restore(&queue.records.snapshot(), 25, &queue.config);
                    model.iter_mut().for_each(|record| record.count -= i16::from(record.holder.take().is_some()));
                }
            }
            let first = |test: fn(&Record) -> bool| model.iter().position(test).map(|offset| offset as i64);
            assert_eq!(Some(queue.records.start_offset()), first(|record| !record.is_finished));
            assert_eq!(queue.records.next_available(0..25, &queue.config), first(|record| !record.is_finished && record.holder.is_none()));
        }
    }
}
