//! Which records pacing holds back, on each side.

use super::super::{Action, Ask, FetchFrom, Head, Lane, Leader, Mark, Role, Settings, fixture};
use super::*;
use crate::metadata::Partition as PartitionRecord;
use ringlog_storage::{PartitionKey, batch};

const BATCH_BYTES: u64 = 10_000;
/// The batches that fill a piece.
const PIECE: u64 = PIECE_BYTES.div_ceil(BATCH_BYTES);
/// The batches that a leader sends without an acknowledgement, one at a time.
const AHEAD: u64 = PIECE.div_ceil(2);
/// The batches in each led partition.
const BACKLOG: u64 = 100;
const LEADER: Leader = Leader { node: 2, shard: 0, lane: Lane::CatchUp };
/// Where the fixture's logs end.
const END: i64 = 250;

/// A shard with two partitions, whose slots are their indexes.
struct Shard {
    replication: Replication,
    store: Store<Vec<u8>>,
    partitions: Vec<PartitionIx>,
    quotas: Quotas,
    now_ms: u64,
    has_producers: bool,
    out: Actions,
}

fn record(isr: &[i32], partition_epoch: i32) -> PartitionRecord {
    let (replicas, isr, leader) = (vec![1, 2, 3, 4], isr.to_vec(), Some(1));
    PartitionRecord { replicas, isr, leader, leader_epoch: 1, partition_epoch, ..PartitionRecord::default() }
}

impl Shard {
    fn new() -> Shard {
        let (mut replication, store, partitions) = fixture::broker(2, 4_096);
        let (read_bytes, all_windows_bytes) = (BATCH_BYTES as usize, 8 << 20);
        replication.configure(Settings {
            read_bytes,
            window_bytes: 8 << 20,
            all_windows_bytes,
            catch_up_bytes_per_s: u64::MAX,
            ..replication.settings
        });
        let quotas = Quotas::default();
        let mut shard =
            Shard { replication, store, partitions, quotas, now_ms: 0, has_producers: true, out: Vec::new() };
        shard.run(INTERVAL_MS);
        shard
    }

    /// Leads both partitions. Each of these brokers fetches both backlogs, on a connection with its id as number.
    fn leader(isr: &[i32], followers: &[i32]) -> Shard {
        let mut shard = Shard::new();
        for at in 0..2 {
            shard.lead(at, &record(isr, 1));
            (0..BACKLOG).for_each(|_| shard.produce(at));
        }
        let Shard { replication, store, partitions, out, .. } = &mut shard;
        let fetch = |partition: i32| {
            let (slot, key) = (partition as u64, fixture::key(partition));
            FetchFrom { slot, key, leader_epoch: 1, offset: END, last_epoch: -1, durable_end: END }
        };
        for id in followers {
            let find = |key: &PartitionKey| Some(partitions[key.partition as usize]);
            let (number, ask) = (*id as u64, Ask::Fetch(vec![fetch(0), fetch(1)]));
            replication.accepted(number, *id, 20);
            replication.take_asked((0, number), ask, find, store, out).unwrap();
        }
        shard
    }

    fn follower() -> Shard {
        let mut shard = Shard::new();
        for ix in &shard.partitions {
            let role = Role::Follower { leader: LEADER, epoch: 1, counts: false };
            shard.replication.assign(*ix, role, &mut shard.store, &mut shard.out);
        }
        shard.replication.connected(LEADER, true, &shard.store);
        shard
    }

    fn lead(&mut self, at: usize, record: &PartitionRecord) {
        let role = Role::Leader { record, min_isr: 2 };
        self.replication.assign(self.partitions[at], role, &mut self.store, &mut self.out);
    }

    fn batch(base: i64) -> Vec<u8> {
        let overhead = fixture::batch(0, 9_000).len() - 9_000;
        fixture::batch(base, BATCH_BYTES as usize - overhead)
    }

    fn produce(&mut self, at: usize) {
        let ix = self.partitions[at];
        self.store.append(ix, &batch::stored(&Shard::batch(0)).unwrap(), 1, 1);
        self.replication.note_append(ix, &self.store, &mut self.out);
        self.replication.note_ingest(ix, BATCH_BYTES);
    }

    /// Receives batches of a partition.
    fn receive(&mut self, at: usize, batches: u64, high_watermark: i64) {
        let head = Head { slot: at as u64, mark: Mark { high_watermark, log_start: 0 } };
        let Shard { replication, store, partitions, out, .. } = self;
        replication.take_mark(partitions[at], head.mark, store, out);
        for offset in (store.end_offset(partitions[at])..).take(batches as usize) {
            let batch = Shard::batch(offset);
            replication.take_records(LEADER, head, &batch, (store, 1), out);
        }
    }

    /// Makes all appended batches durable.
    fn commit(&mut self) {
        while let Some(submission) = self.store.next_commit() {
            self.store.commit_written(submission.commit);
        }
        self.replication.resume_copies(&mut self.store, 1, &mut self.out);
    }

    /// The batches that a follower has appended to each partition.
    fn appended(&self) -> [u64; 2] {
        [0, 1].map(|at| self.store.end_offset(self.partitions[at]).abs_diff(END))
    }

    /// Lets time pass, and returns the actions since the last call.
    fn run(&mut self, ms: u64) -> Actions {
        let Shard { replication, store, quotas, now_ms, out, .. } = self;
        replication.flush(store, out);
        for _ in 0..ms / REFILL_MS {
            *now_ms += REFILL_MS;
            if replication.is_copy_report_due(*now_ms) {
                if self.has_producers {
                    replication.note_producer_write();
                }
                replication.look(*now_ms, |_| None, store, out);
                replication.report_copies(*now_ms, quotas);
            }
            replication.refill_copies(*now_ms);
            replication.resume_copies(store, 1, out);
            replication.flush(store, out);
            replication.check();
        }
        std::mem::take(out)
    }

    /// Lets time pass, and returns how many batches of each partition were sent to broker 2 and to broker 3.
    fn sent(&mut self, ms: u64) -> [[u64; 2]; 2] {
        let mut batches = [[0; 2]; 2];
        for action in self.run(ms) {
            if let Action::Records { to, head, .. } = action {
                batches[to as usize - 2][head.slot as usize] += 1;
            }
        }
        batches
    }

    /// Lets time pass, and returns how many batches the leader knows to be taken, if it was sent that.
    fn acknowledged(&mut self, ms: u64) -> Option<u64> {
        self.run(ms).iter().rev().find_map(|action| match action {
            Action::Ask(_, Ask::Ends { taken, .. }) => Some(taken / BATCH_BYTES),
            _ => None,
        })
    }
}

#[test]
fn a_leader_sends_the_next_piece_when_the_last_is_acknowledged() {
    let mut shard = Shard::leader(&[1, 4], &[2, 3]);
    assert_eq!(shard.sent(0), [[AHEAD / 2; 2]; 2]);
    assert_eq!(shard.sent(REFILL_MS), [[0; 2]; 2]);
    let ask = Ask::Ends { taken: AHEAD * BATCH_BYTES, ends: Vec::new() };
    shard.replication.take_asked((0, 3), ask, |_| None, &shard.store, &mut shard.out).unwrap();
    assert_eq!(shard.sent(0), [[0; 2], [AHEAD / 2; 2]]);
}

#[test]
fn late_acknowledgements_leave_the_minimum_rate() {
    let mut shard = Shard::leader(&[1, 4], &[2]);
    let sent: u64 = shard.sent(INTERVAL_MS)[0].iter().sum();
    let rate = PIECES_PER_S_MIN * PIECE_BYTES;
    assert_eq!(sent, (rate * INTERVAL_MS / 1_000).div_ceil(BATCH_BYTES));
    assert_eq!(shard.replication.copy_stats().1, Some(rate));
    assert_eq!(shard.replication.next_refill_ms(), Some(shard.now_ms + REFILL_MS));
    shard.run(3 * INTERVAL_MS);
    assert_eq!(shard.replication.copy_stats(), (2 * BACKLOG * BATCH_BYTES, None));
    assert_eq!(shard.replication.next_refill_ms(), None);
}

#[test]
fn a_copy_gains_on_producers_that_are_faster_than_the_minimum_rate() {
    let mut shard = Shard::leader(&[1, 4], &[2]);
    let (mut produced, mut sent) = (2 * BACKLOG, 0);
    while sent < produced {
        assert!(shard.now_ms < 2_000, "{sent} of {produced} batches");
        (0..10).for_each(|batch| shard.produce(batch % 2));
        (produced, sent) = (produced + 10, sent + shard.sent(REFILL_MS)[0].iter().sum::<u64>());
        // On a long link, more than a piece is always in flight.
        let ask = Ask::Ends { taken: sent.saturating_sub(PIECE) * BATCH_BYTES, ends: Vec::new() };
        shard.replication.take_asked((0, 2), ask, |_| None, &shard.store, &mut shard.out).unwrap();
    }
}

#[test]
fn a_leader_does_not_pace_the_isr() {
    let [in_sync, copied] = Shard::leader(&[1, 2], &[2, 3]).sent(0);
    assert_eq!((in_sync, copied), ([BACKLOG; 2], [AHEAD / 2; 2]));
}

#[test]
fn a_partition_under_min_isr_goes_first_and_is_not_paced_again_at_its_end() {
    let mut shard = Shard::leader(&[1, 4], &[2]);
    shard.run(0);
    shard.lead(1, &record(&[1], 2));
    shard.replication.review_copies();
    assert_eq!(shard.sent(0)[0], [0, BACKLOG - AHEAD / 2]);
    shard.lead(1, &record(&[1, 4], 3));
    shard.produce(1);
    assert_eq!(shard.sent(0)[0], [0, 1]);
}

#[test]
fn reads_of_files_have_debt_under_min_isr() {
    for (isr, debt) in [(&[1, 4][..], Debt::NONE), (&[1], Debt::FULL)] {
        let mut shard = Shard::leader(isr, &[2]);
        shard.replication.sources.get_mut(&2).unwrap().slots.get_mut(&0).unwrap().next = 0;
        assert!(shard.run(0).iter().any(|action| matches!(action, Action::ReadFile { .. })));
        assert_eq!(shard.replication.copy_debt(), debt);
    }
}

#[test]
fn reads_that_stay_below_the_minimum_rate_reach_full_debt() {
    let mut shard = Shard::leader(&[1, 4], &[2]);
    shard.replication.sources.get_mut(&2).unwrap().slots.get_mut(&0).unwrap().next = 0;
    let head = Head { slot: 0, mark: Mark { high_watermark: 0, log_start: 0 } };
    shard.run(0);
    assert_eq!(shard.replication.copy_debt(), Debt::NONE);
    for _ in 0..30 {
        shard.replication.file_read(2, head, Some((0, BATCH_BYTES)), &shard.store);
        shard.run(50);
    }
    assert_eq!(shard.replication.copy_debt(), Debt::FULL);
    shard.replication.pacing.charge_read(PIECES_PER_S_MIN * PIECE_BYTES);
    assert_eq!(shard.replication.copy_debt(), Debt::NONE);
}

#[test]
fn a_follower_appends_one_piece_per_commit_and_partitions_take_turns() {
    let mut shard = Shard::follower();
    (0..2).for_each(|at| shard.receive(at, BACKLOG, 1_000));
    assert_eq!(shard.appended(), [PIECE, 1], "a first batch shows how large the backlog is");
    shard.commit();
    assert_eq!(shard.appended(), [2 * PIECE, 1]);
    assert_eq!(shard.replication.take_copied_bytes(Default::default()), (PIECE + 1) * BATCH_BYTES);
    shard.commit();
    assert_eq!(shard.appended(), [2 * PIECE, PIECE + 1]);
    assert_eq!(shard.acknowledged(0), Some(3 * PIECE + 1));
    shard.run(2 * INTERVAL_MS);
    assert_eq!(shard.appended(), [BACKLOG; 2], "a slow disk leaves the minimum rate");
}

#[test]
fn a_follower_acknowledges_nothing_while_it_holds_more_than_its_budget() {
    let mut shard = Shard::follower();
    let all_windows_bytes = (PIECE + 1) * BATCH_BYTES;
    shard.replication.configure(Settings { all_windows_bytes, ..shard.replication.settings });
    shard.receive(0, 4 * PIECE, 1_000);
    for acknowledged in [None, Some(3 * PIECE)] {
        shard.commit();
        assert_eq!(shard.acknowledged(0), acknowledged);
    }
}

#[test]
fn a_follower_holds_nothing_under_min_isr_at_the_high_watermark_or_without_producers() {
    for (is_urgent, high_watermark, has_producers) in
        [(true, 1_000, true), (false, END, true), (false, 1_000, false)]
    {
        let mut shard = Shard::follower();
        shard.has_producers = has_producers;
        shard.run(IDLE_MS);
        shard.replication.set_urgent(shard.partitions[0], is_urgent);
        shard.receive(0, BACKLOG, high_watermark);
        assert_eq!(shard.appended(), [BACKLOG, 0]);
    }
}

#[test]
fn dropping_a_moved_replica_gives_flushes_no_debt() {
    let mut shard = Shard::follower();
    let [moved, other] = [0, 1].map(|at| shard.partitions[at]);
    shard.replication.assign(moved, Role::Removed, &mut shard.store, &mut shard.out);
    shard.run(INTERVAL_MS);
    assert!(shard.store.is_truncating(moved));
    assert_eq!(shard.store.volume(Default::default()).flush_debt(), Debt::NONE);
    shard.store.restart_at(other, END);
    assert_eq!(shard.store.volume(Default::default()).flush_debt(), Debt::FULL);
}
