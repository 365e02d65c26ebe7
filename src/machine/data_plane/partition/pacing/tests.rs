//! Which records pacing holds back, on each side.

use super::super::{Action, Ask, FetchFrom, Head, Lane, Leader, Mark, Role, Settings, fixture};
use super::*;
use crate::cluster::metadata::Partition as PartitionRecord;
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
const LOAD: Option<usize> = Some(6_000_000);
const TRICKLE: Option<usize> = Some(100);

/// A shard with two partitions, whose slots are their indexes.
struct Shard {
    replication: Replication,
    store: Store<Vec<u8>>,
    partitions: Vec<PartitionIx>,
    quotas: Quotas,
    now_ms: u64,
    /// What producers write in each interval.
    produced_bytes: Option<usize>,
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
        let mut shard = Shard {
            replication,
            store,
            partitions,
            quotas,
            now_ms: 0,
            produced_bytes: LOAD,
            out: Vec::new(),
        };
        shard.run(LOOK_MS);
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
                if let Some(bytes) = self.produced_bytes {
                    replication.note_producer_write(bytes);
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
    let sent: u64 = shard.sent(LOOK_MS)[0].iter().sum();
    let rate = PIECES_PER_S_MIN * PIECE_BYTES;
    assert_eq!(sent, (rate * LOOK_MS / 1_000).div_ceil(BATCH_BYTES));
    assert_eq!(shard.replication.copy_stats().1, Some(rate));
    assert_eq!(shard.replication.next_refill_ms(), Some(shard.now_ms + REFILL_MS));
    shard.run(3 * LOOK_MS);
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
    shard.run(2 * LOOK_MS);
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
        shard.produced_bytes = LOAD.filter(|_| has_producers);
        shard.run(WINDOW_MS);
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
    shard.run(LOOK_MS);
    assert!(shard.store.is_truncating(moved));
    assert_eq!(shard.store.volume(Default::default()).flush_debt(), Debt::NONE);
    shard.store.restart_at(other, END);
    assert_eq!(shard.store.volume(Default::default()).flush_debt(), Debt::FULL);
}

#[test]
fn a_followers_pieces_follow_its_rate_only_beside_a_trickle() {
    for (produced_bytes, batches) in [(LOAD, PIECE), (TRICKLE, 80)] {
        let mut shard = Shard { produced_bytes, ..Shard::follower() };
        shard.run(WINDOW_MS);
        shard.replication.pacing.received.charge(80 * BATCH_BYTES * LOOK_MS / REFILL_MS);
        shard.run(LOOK_MS);
        shard.receive(0, BACKLOG, 1_000);
        assert_eq!(shard.appended(), [batches, 0]);
    }
}

const BUDGET_BYTES: u64 = 64 << 20;

/// Copies an endless file over a link. Returns the MB/s of the third second, and its longest queueing delay in µs.
fn copy_over(round_trip_us: u64, mb_per_s: u64, produced_bytes: Option<usize>) -> (u64, u64) {
    let mut shard = Shard { produced_bytes, ..Shard::leader(&[1, 4], &[2]) };
    let settings = shard.replication.settings;
    shard.replication.configure(Settings {
        read_bytes: 1 << 20,
        all_windows_bytes: BUDGET_BYTES,
        ..settings
    });
    shard.replication.sources.get_mut(&2).unwrap().slots.values_mut().for_each(|slot| slot.next = 0);
    let mut acks = VecDeque::<(u64, u64, u64)>::new();
    let [mut sent, mut free_us, mut bytes, mut queued_us] = [0_u64; 4];
    let start_us = shard.now_ms * 1_000;
    for now_us in (start_us..start_us + 3_000_000).step_by(100) {
        if now_us == start_us + 2_000_000 {
            (bytes, queued_us) = (0, 0);
        }
        while let Some((_, taken, size)) = acks.pop_front_if(|(at_us, ..)| *at_us <= now_us) {
            assert!(sent - taken <= BUDGET_BYTES);
            let (at, ask) = ((now_us / 1_000, 2), Ask::Ends { taken, ends: Vec::new() });
            shard.replication.take_asked(at, ask, |_| None, &shard.store, &mut shard.out).unwrap();
            bytes += size;
        }
        for action in shard.run(now_us / 1_000 - shard.now_ms) {
            let Action::ReadFile { head, max_bytes, .. } = action else { continue };
            let size = max_bytes as u64;
            shard.replication.file_read(2, head, Some((0, size)), &shard.store);
            (sent, free_us) = (sent + size, now_us.max(free_us) + size / mb_per_s);
            queued_us = queued_us.max(free_us - now_us);
            // The follower acknowledges with its commit, which takes 0.3 to 1.2 ms.
            acks.push_back((free_us + round_trip_us + 300 + sent % 907, sent, size));
        }
    }
    println!("{round_trip_us} µs, {mb_per_s} MB/s, {produced_bytes:?}: {bytes} bytes, {queued_us} µs");
    (bytes / 1_000_000, queued_us)
}

#[test]
fn a_copy_fills_a_long_link_and_queues_little_beside_producers() {
    for mb_per_s in [54, 125, 1_250] {
        let [alone, trickle, load] = [None, TRICKLE, LOAD].map(|bytes| copy_over(30_000, mb_per_s, bytes));
        assert!([alone, trickle, load].iter().all(|(rate, _)| 10 * rate >= 9 * mb_per_s));
        assert!(trickle.1.max(load.1) <= 30_000 / QUEUED_PART + 4_000 + 3 * PIECE_BYTES / mb_per_s);
    }
}

#[test]
fn the_budget_bounds_the_window() {
    let (mb_per_s, _) = copy_over(100_000, 5_000, None);
    assert!((BUDGET_BYTES / 2..BUDGET_BYTES).contains(&(mb_per_s * 100_000)));
}

#[test]
fn a_short_link_has_one_piece_in_flight_beside_a_load() {
    assert_eq!(copy_over(100, 1_250, LOAD).1, PIECE_BYTES / 1_250);
}
