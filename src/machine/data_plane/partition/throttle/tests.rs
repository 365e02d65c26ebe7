//! Which replicas a throttle holds back, on each side.

use super::super::{Action, Ask, FetchFrom, LOOK_MS, Mark, Role, Settings, fixture};
use super::*;
use crate::cluster::metadata::Partition as PartitionRecord;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch;

/// Bytes a second: one batch.
const RATE: u64 = 10_000;
const LEADER: Leader = Leader { node: 2, shard: 0, lane: Lane::CatchUp };
/// Where the fixture's logs end.
const END: i64 = 250;

/// A shard with two partitions. The first is listed on both sides.
struct Shard {
    replication: Replication,
    store: Store<Vec<u8>>,
    partitions: Vec<PartitionIx>,
    quotas: Quotas,
    now_ms: u64,
    out: Actions,
}

impl Shard {
    fn new(rates: ThrottleRates, role: Role<'_>) -> Shard {
        let (mut replication, mut store, partitions) = fixture::broker(2, 4_096);
        let mut out = Actions::new();
        for ix in &partitions {
            replication.assign(*ix, role, &mut store, &mut out);
        }
        replication.set_throttle_rates(rates);
        replication.set_throttled(partitions[0], true, true);
        Shard { replication, store, partitions, quotas: Quotas::default(), now_ms: 0, out }
    }

    /// Leads both, with 20 batches in each that broker 2 fetches. The slots are the partitions' indexes.
    fn leader(isr: &[i32]) -> Shard {
        let (replicas, isr, leader) = (vec![1, 2], isr.to_vec(), Some(1));
        let record = PartitionRecord { replicas, isr, leader, leader_epoch: 1, ..PartitionRecord::default() };
        let rates = ThrottleRates { leader: Some(RATE), follower: None };
        let mut shard = Shard::new(rates, Role::Leader { record: &record, min_isr: 1 });
        let Shard { replication, store, partitions, out, .. } = &mut shard;
        for ix in partitions.iter().cycle().take(40) {
            store.append(*ix, &batch::stored(&fixture::batch(0, RATE as usize)).unwrap(), 1, 1);
            replication.note_append(*ix, store, out);
        }
        let fetch = |partition: i32| {
            let (slot, key) = (partition as u64, fixture::key(partition));
            FetchFrom { slot, key, leader_epoch: 1, offset: END, last_epoch: -1, durable_end: END }
        };
        let find = |key: &PartitionKey| Some(partitions[key.partition as usize]);
        replication.accepted(1, 2, 20);
        replication.take_asked((0, 1), Ask::Fetch(vec![fetch(0), fetch(1)]), find, store, out).unwrap();
        shard
    }

    /// Follows both. The slots are the partitions' indexes.
    fn follower(leader: Leader) -> Shard {
        let rates = ThrottleRates { leader: None, follower: Some(RATE) };
        let mut shard = Shard::new(rates, Role::Follower { leader, epoch: 1, counts: false });
        shard.replication.connected(leader, true, &shard.store);
        shard.run(0);
        shard
    }

    /// Lets time pass, and returns the actions since the last call.
    fn run(&mut self, ms: u64) -> Actions {
        let Shard { replication, store, quotas, now_ms, out, .. } = self;
        replication.flush(store, out);
        for _ in 0..ms / LOOK_MS {
            *now_ms += LOOK_MS;
            replication.settle_quotas(*now_ms, quotas);
            replication.resume_throttled((store, 1), out);
            replication.flush(store, out);
            replication.check();
        }
        std::mem::take(out)
    }

    /// Lets time pass, and returns how many batches were sent of each partition.
    fn sent(&mut self, ms: u64) -> [u64; 2] {
        let mut bytes = [0; 2];
        for action in self.run(ms) {
            if let Action::Records { head, slices, .. } = action {
                bytes[head.slot as usize] += slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
            }
        }
        bytes.map(|bytes| bytes / RATE)
    }

    /// Receives ten batches on a slot. Returns their bytes.
    fn receive(&mut self, leader: Leader, slot: u64, high_watermark: i64) -> u64 {
        let head = Head { slot, mark: Mark { high_watermark, log_start: 0 } };
        let batches = (END..END + 10).map(|offset| fixture::batch(offset, RATE as usize));
        let receive = |batch: Vec<u8>| {
            self.replication.take_records(leader, head, &batch, (&mut self.store, 1), &mut self.out);
            batch.len() as u64
        };
        batches.map(receive).sum()
    }

    fn appended(&self) -> [i64; 2] {
        [0, 1].map(|at| self.store.end_offset(self.partitions[at]) - END)
    }
}

fn requests(actions: Actions) -> Vec<Ask> {
    let request = |action| if let Action::Ask(_, ask) = action { Some(ask) } else { None };
    actions.into_iter().filter_map(request).collect()
}

/// The offsets that were fetched.
fn fetched(actions: Actions) -> Vec<i64> {
    let fetches = |ask| if let Ask::Fetch(fetches) = ask { fetches } else { Vec::new() };
    requests(actions).into_iter().flat_map(fetches).map(|fetch| fetch.offset).collect()
}

#[test]
fn a_leader_sends_a_listed_partition_at_its_rate_and_others_at_once() {
    let mut shard = Shard::leader(&[1]);
    assert_eq!(shard.sent(0), [0, 20]);
    assert!(shard.replication.is_restless());
    assert_eq!(shard.sent(4_500), [5, 0]);
    shard.replication.set_throttle_rates(ThrottleRates::default());
    assert_eq!(shard.sent(LOOK_MS), [15, 0]);
    shard.run(2 * LOOK_MS);
    assert!(!shard.replication.uses_quotas());
}

#[test]
fn a_leader_never_holds_back_a_follower_in_the_isr() {
    assert_eq!(Shard::leader(&[1, 2]).sent(0), [20, 20]);
    let mut joins = Shard::leader(&[1]);
    assert_eq!(joins.sent(0), [0, 20]);
    // It has reached the high watermark, so the leader requests it for the ISR.
    joins.replication.look(0, |id| Some(10 * i64::from(id)), &mut joins.store, &mut joins.out);
    assert_eq!(joins.sent(LOOK_MS), [20, 0]);
}

#[test]
fn a_follower_appends_a_listed_partition_at_its_rate_and_keeps_the_window_open() {
    let mut shard = Shard::follower(LEADER);
    let taken = shard.receive(LEADER, 0, 1_000) + shard.receive(LEADER, 1, 1_000);
    assert_eq!(shard.appended(), [0, 10]);
    assert_eq!(requests(shard.run(0)), [Ask::Leave(vec![0]), Ask::Ends { taken, ends: Vec::new() }]);
    assert_eq!((fetched(shard.run(4_500)), shard.appended()), (vec![], [5, 10]));
    assert_eq!((fetched(shard.run(5_000)), shard.appended()), (vec![], [10, 10]));
    assert_eq!(fetched(shard.run(1_000)), [END + 10], "the last batch is paid for");
    assert_eq!(shard.replication.links[&LEADER].taken, taken, "every byte is taken once");
}

#[test]
fn a_follower_never_holds_back_a_replica_that_is_in_sync_or_has_caught_up() {
    for (leader, high_watermark) in [(Leader { lane: Lane::Tail, ..LEADER }, 1_000), (LEADER, END)] {
        let mut shard = Shard::follower(leader);
        shard.receive(leader, 0, high_watermark);
        assert_eq!(shard.appended(), [10, 0]);
    }
    let mut shard = Shard::follower(LEADER);
    shard.receive(LEADER, 0, END + 1);
    assert_eq!(fetched(shard.run(LOOK_MS)), [END + 1], "in spite of its debt");
}

#[test]
fn a_follower_continues_once_it_is_no_longer_listed() {
    let mut shard = Shard::follower(LEADER);
    shard.receive(LEADER, 0, 1_000);
    shard.replication.set_throttled(shard.partitions[0], true, false);
    assert_eq!(fetched(shard.run(LOOK_MS)), [END + 10]);
}

#[test]
fn records_beyond_the_memory_limit_are_fetched_again() {
    let mut shard = Shard::follower(LEADER);
    shard.replication.configure(Settings { all_windows_bytes: 3 * RATE, ..shard.replication.settings });
    shard.receive(LEADER, 0, 1_000);
    assert_eq!(fetched(shard.run(11_000)), [END + 3]);
}

#[test]
fn deferred_records_do_not_outlive_their_connection() {
    let mut shard = Shard::follower(LEADER);
    shard.receive(LEADER, 0, 1_000);
    shard.replication.connected(LEADER, true, &shard.store);
    assert_eq!((fetched(shard.run(1_000)), shard.appended()), (vec![END, END], [0, 0]));
    assert!(!shard.replication.uses_quotas());
}
