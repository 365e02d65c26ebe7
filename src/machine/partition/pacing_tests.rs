//! Which records the copy rate holds back, on each side.

use super::super::{Action, Ask, FetchFrom, Head, Lane, Leader, Mark, Role, Settings, fixture};
use super::*;
use crate::metadata::Partition as PartitionRecord;
use ringlog_storage::{PartitionKey, batch};

const BATCH_BYTES: u64 = 10_000;
/// The copy rate, in batches a second.
const RATE: u64 = 10;
/// The batches in each led partition.
const BACKLOG: u64 = 30;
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
    /// The latency of its producers, if it has any.
    latency_ms: Option<u64>,
    out: Actions,
}

fn record(isr: &[i32], partition_epoch: i32) -> PartitionRecord {
    let (replicas, isr, leader) = (vec![1, 2, 3, 4], isr.to_vec(), Some(1));
    PartitionRecord { replicas, isr, leader, leader_epoch: 1, partition_epoch, ..PartitionRecord::default() }
}

impl Shard {
    /// Its producers have just become slow, which keeps the rate at its minimum for some seconds.
    fn new() -> Shard {
        let (mut replication, store, partitions) = fixture::broker(2, 4_096);
        let (read_bytes, all_windows_bytes) = (BATCH_BYTES as usize, 8 << 20);
        replication.configure(Settings {
            read_bytes,
            all_windows_bytes,
            catch_up_bytes_per_s: u64::MAX,
            ..replication.settings
        });
        let quotas = Quotas::with_min_copy_rate(RATE * BATCH_BYTES);
        let mut shard =
            Shard { replication, store, partitions, quotas, now_ms: 0, latency_ms: Some(1), out: Vec::new() };
        shard.run(20_000);
        shard.latency_ms = Some(100);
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
        shard
            .replication
            .configure(Settings { window_bytes: 16 * BATCH_BYTES, ..shard.replication.settings });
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

    /// Receives batches of a partition, and writes them.
    fn receive(&mut self, at: usize, batches: u64, high_watermark: i64) {
        let head = Head { slot: at as u64, mark: Mark { high_watermark, log_start: 0 } };
        let Shard { replication, store, partitions, out, .. } = self;
        replication.take_mark(partitions[at], head.mark, store, out);
        for _ in 0..batches {
            let batch = Shard::batch(store.end_offset(partitions[at]));
            replication.take_records(LEADER, head, &batch, (store, 1), out);
        }
        while let Some(submission) = store.next_commit() {
            store.commit_written(submission.commit);
        }
    }

    /// Lets time pass, and returns the actions since the last call.
    fn run(&mut self, ms: u64) -> Actions {
        let Shard { replication, store, quotas, now_ms, out, .. } = self;
        replication.flush(store, out);
        for _ in 0..ms / REFILL_MS {
            *now_ms += REFILL_MS;
            if replication.is_copy_report_due(*now_ms) {
                self.latency_ms.iter().for_each(|ms| replication.note_latency(ms * 1_000_000));
                replication.look(*now_ms, |_| None, store, out);
                replication.report_copies(*now_ms, quotas);
            }
            replication.refill_copies(*now_ms);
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
fn followers_and_partitions_share_the_rate_until_the_producers_stop() {
    let mut shard = Shard::leader(&[1, 4], &[2, 3]);
    assert_eq!(shard.sent(3_950), [[RATE; 2]; 2]);
    assert_eq!(shard.replication.next_refill_ms(), Some(shard.now_ms + REFILL_MS));
    assert_eq!(shard.replication.copy_stats().1, Some(RATE * BATCH_BYTES));
    shard.latency_ms = None;
    assert_eq!(shard.sent(1_500), [[BACKLOG - RATE; 2]; 2]);
    assert_eq!((shard.replication.next_refill_ms(), shard.replication.copy_stats().1), (None, None));
}

#[test]
fn a_leader_does_not_pace_the_isr() {
    let [in_sync, copied] = Shard::leader(&[1, 2], &[2, 3]).sent(0);
    assert_eq!((in_sync, copied), ([BACKLOG; 2], [1, 0]));
}

#[test]
fn a_partition_that_falls_under_min_isr_goes_first() {
    let mut shard = Shard::leader(&[1, 4], &[2]);
    assert_eq!(shard.sent(0)[0], [1, 0]);
    shard.lead(1, &record(&[1], 2));
    assert_eq!(shard.sent(INTERVAL_MS)[0], [1, BACKLOG]);
}

#[test]
fn a_follower_that_has_reached_the_end_does_not_wait_behind_a_copy() {
    let mut shard = Shard::leader(&[1, 4], &[2]);
    shard.lead(1, &record(&[1], 2));
    assert_eq!(shard.sent(0)[0], [1, BACKLOG]);
    shard.lead(1, &record(&[1, 4], 3));
    shard.produce(1);
    assert_eq!(shard.sent(0)[0], [0, 1]);
}

#[test]
fn a_leader_adds_one_and_a_half_times_the_ingest() {
    let mut shard = Shard::leader(&[1, 4], &[2]);
    let mut second = || {
        let sent = (0..10).map(|_| {
            shard.produce(0);
            shard.sent(100)[0].iter().sum::<u64>()
        });
        sent.sum::<u64>()
    };
    second();
    let sent = second();
    assert!(sent.abs_diff(RATE + 15) <= 1, "{sent} batches");
}

#[test]
fn a_follower_acknowledges_copies_at_the_rate() {
    let mut shard = Shard::follower();
    shard.receive(0, 30, 1_000);
    assert_eq!(shard.store.end_offset(shard.partitions[0]), END + 30);
    assert_eq!(shard.acknowledged(1_000), Some(RATE));
    // These have nearly caught up.
    shard.receive(1, 5, END + 10);
    assert_eq!(shard.acknowledged(0), Some(RATE + 5));
    shard.replication.set_urgent(shard.partitions[1], true);
    shard.receive(1, 1, 1_000);
    assert_eq!(shard.acknowledged(0), Some(36));
}

#[test]
fn a_follower_adds_one_and_a_half_times_the_ingest() {
    let mut shard = Shard::follower();
    shard.receive(0, 60, 1_000);
    let mut high_watermarks = 1_001..;
    let mut second = || {
        let acknowledged = high_watermarks.by_ref().take(10).map(|high_watermark| {
            shard.receive(0, 0, high_watermark);
            shard.acknowledged(100).unwrap()
        });
        acknowledged.max().unwrap()
    };
    let before = second();
    let acknowledged = second() - before;
    assert!(acknowledged.abs_diff(RATE + 15) <= 1, "{acknowledged} batches");
}
