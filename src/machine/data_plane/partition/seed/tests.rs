//! A leader and a follower of a tiered partition, connected in memory.

use super::super::{Action, Actions, Lane, Leader, Replication, Role, fixture};
use super::*;
use crate::cluster::metadata::Partition as PartitionRecord;
use crate::data_plane::partition::repair::{Remedy, set_remedy};
use ringlog_storage::batch::{self, BatchBuilder};
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::compression::Codec;
use ringlog_storage::epochs::Epochs;
use ringlog_storage::job::Output;
use ringlog_storage::store::{PartitionIx, Store};
use std::ops::Range;

const LEADER: Leader = Leader { node: 2, shard: 0, lane: Lane::CatchUp };
/// The archive has four records of epoch 1.
const ARCHIVE: Archived = Archived { log_start: 0, end: 4, last_epoch: 1 };

struct Broker {
    replication: Replication,
    store: Store<Vec<u8>>,
    ix: PartitionIx,
    out: Actions,
}

impl Broker {
    /// Has a record for each of these epochs from offset 0 on, and has deleted those below `start`.
    fn new(id: i32, epochs: &[i32], start: i64) -> Broker {
        let (other, mut store, _) = fixture::broker(0, 0);
        let ix = store.open(fixture::key(0), Default::default());
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(1, None, None, &[]);
        let bytes = builder.build(0, 0);
        for epoch in epochs {
            store.append(ix, &batch::stored(&bytes).unwrap(), *epoch, 1);
        }
        if start > 0 {
            store.advance_start(ix, start);
        }
        let mut replication = Replication::new(id, other.settings);
        replication.open(ix, fixture::key(0), false, &mut store);
        let mut broker = Broker { replication, store, ix, out: Actions::new() };
        broker.set_archive(Some(ARCHIVE));
        broker.step();
        broker
    }

    fn set_archive(&mut self, archive: Option<Archived>) {
        self.replication.presences.insert(self.ix, super::Presence::Confirmed);
        self.replication.set_archive(self.ix, archive, &self.store, &mut self.out);
    }

    fn offsets(&self) -> Range<i64> {
        self.store.start_offset(self.ix)..self.store.end_offset(self.ix)
    }

    /// Commits, truncates, and returns the actions. All records stay in memory.
    fn step(&mut self) -> Actions {
        let Broker { replication, store, out, .. } = self;
        while let Some(submission) = store.next_commit() {
            store.commit_written(submission.commit);
        }
        while let Some((id, job)) = store.next_job() {
            if job.cuts().is_some() {
                store.job_done(id, Output::Done);
            } else if !job.prepares_wal() {
                let (disk, files) = (
                    crate::data_plane::replica::fixture::MemoryDisk::empty(),
                    ringlog_storage::job::Files::new(1),
                );
                store.job_done(id, ringlog_storage::job::run(&disk, &files, job).unwrap());
            }
        }
        while let Some(event) = store.next_event() {
            replication.note_event(event, (store, 1), out);
        }
        replication.look(0, |_| Some(0), store, out);
        replication.flush(store, out);
        replication.check();
        std::mem::take(out)
    }
}

/// A leader of epoch 5 with a follower outside its ISR.
struct Pair {
    leader: Broker,
    follower: Broker,
    seeds: usize,
    has_joined: bool,
}

impl Pair {
    fn new(mut leader: Broker, mut follower: Broker) -> Pair {
        let (replicas, isr) = (vec![1, 2], vec![2]);
        let record =
            PartitionRecord { replicas, isr, leader: Some(2), leader_epoch: 5, ..PartitionRecord::default() };
        let roles = [Role::Leader { record: &record, min_isr: 1 }, Role::follower(&record, 1, (2, 0))];
        for (broker, role) in [&mut leader, &mut follower].into_iter().zip(roles) {
            broker.replication.assign(broker.ix, role, &mut broker.store, &mut broker.out);
        }
        leader.replication.accepted(1, 1, 0);
        follower.replication.connected(LEADER, true, &follower.store);
        Pair { leader, follower, seeds: 0, has_joined: false }
    }

    fn run(&mut self) {
        for _ in 0..20 {
            let Broker { replication, store, ix, out } = &mut self.leader;
            for action in self.follower.step() {
                if let Action::Ask(_, request) = action {
                    replication.take_asked((0, 1), request, |_| Some(*ix), store, out).unwrap();
                }
            }
            let Broker { replication, store, out, .. } = &mut self.follower;
            for action in self.leader.step() {
                match action {
                    Action::Tell(_, message) => replication.take_told(LEADER, &message, store, out),
                    Action::Records { head, slices, .. } => {
                        let records = slices.iter().map(ChunkSlice::as_bytes).collect::<Vec<_>>().concat();
                        replication.take_records(LEADER, head, &records, (store, 1), out);
                    }
                    Action::Seed(_, response) => {
                        self.seeds += 1;
                        replication.on_seed(LEADER, *response, store, out);
                    }
                    Action::ChangeIsr(_) => self.has_joined = true,
                    _ => {}
                }
            }
        }
    }
}

#[test]
fn a_follower_is_seeded_only_if_it_cannot_continue_and_then_joins_the_isr() {
    // The follower's epochs, the leader's local start, and the follower's resulting start.
    let cases: [(&str, &[i32], i64, i64); 9] = [
        ("empty", &[], 0, 4),
        ("within the local log", &[1, 1], 2, 0),
        ("below the local log", &[1], 2, 4),
        ("at the archive end, whose epoch the leader has forgotten", &[1, 1, 1, 1], 4, 0),
        ("the same with an uncommitted tail", &[1, 1, 1, 1, 1, 2], 4, 0),
        ("divergent within the local log", &[1, 1, 1, 2, 2], 2, 0),
        ("divergent below the local log", &[1, 2, 2, 2, 2], 2, 4),
        ("divergent at the archive end", &[1, 1, 2, 2], 4, 4),
        ("of an older history", &[0, 0, 0, 0, 0, 0, 0], 4, 4),
    ];
    for (name, epochs, local_start, start) in cases {
        let mut pair = Pair::new(Broker::new(2, &[1, 1, 1, 1, 3, 3], local_start), Broker::new(1, epochs, 0));
        pair.run();
        let found = (pair.follower.offsets(), pair.seeds, pair.has_joined);
        assert_eq!(found, (start..6, usize::from(start > 0), true), "{name}");
        assert!(ARCHIVE.is_matched_by(Log::of(&pair.follower.store, pair.follower.ix)), "{name}");
    }
}

#[test]
fn a_replica_of_a_fully_archived_partition_joins_without_records() {
    let mut pair = Pair::new(Broker::new(2, &[1; 4], 4), Broker::new(1, &[], 0));
    pair.run();
    assert_eq!((pair.follower.offsets(), pair.seeds, pair.has_joined), (4..4, 1, true));
}

#[test]
fn a_corrupt_replica_is_repaired_with_a_seed() {
    let mut follower = Broker::new(1, &[1; 6], 0);
    follower.replication.note_lost(follower.ix, 1, &mut follower.out);
    let remedy = Remedy::Truncate { node: 2, from: 0 };
    set_remedy(&mut follower.replication, follower.ix, remedy, &mut follower.store);
    let mut pair = Pair::new(Broker::new(2, &[1; 6], 0), follower);
    pair.run();
    assert_eq!((pair.follower.offsets(), pair.has_joined), (4..6, true));
    assert!(!pair.follower.replication.is_corrupt(pair.follower.ix));
}

#[test]
fn followers_take_the_log_start_of_the_pointer_until_tiering_is_disabled() {
    let mut pair = Pair::new(Broker::new(2, &[1; 6], 3), Broker::new(1, &[1; 6], 0));
    for (archive, start) in [(Some(ARCHIVE), 0), (Some(Archived { log_start: 2, ..ARCHIVE }), 2), (None, 3)] {
        pair.leader.set_archive(archive);
        pair.run();
        let low_watermark = pair.leader.replication.leadership(pair.leader.ix).unwrap().low_watermark();
        assert_eq!((pair.follower.offsets(), low_watermark), (start..6, start));
    }
}

#[test]
fn a_follower_joins_after_the_leader_has_closed_a_gap() {
    let mut pair = Pair::new(Broker::new(2, &[1; 7], 5), Broker::new(1, &[1; 7], 0));
    pair.leader.set_archive(Some(Archived { end: 6, ..ARCHIVE }));
    pair.run();
    assert_eq!((pair.follower.offsets(), pair.has_joined), (5..7, true));
}

#[test]
fn an_invalid_seed_changes_nothing() {
    let valid = ARCHIVE.seed(&Producers::new(1));
    for seed in [Seed { last_epoch: 6, ..valid.clone() }, Seed { producers: vec![1], ..valid }] {
        let mut pair = Pair::new(Broker::new(2, &[1; 6], 0), Broker::new(1, &[1], 0));
        let Broker { replication, store, out, .. } = &mut pair.follower;
        replication.on_seed(LEADER, SeedResponse { slot: 0, seed }, store, out);
        pair.run();
        assert_eq!(pair.follower.offsets(), 0..6);
    }
}

#[test]
fn the_archive_overrules_only_a_shorter_or_divergent_log() {
    let after_gap = Archived { last_epoch: -1, ..ARCHIVE };
    for (archive, offsets, epoch, matches, is_overruled) in [
        (ARCHIVE, 0..4, 1, true, false),
        (ARCHIVE, 4..6, 2, true, false),
        (ARCHIVE, 0..3, 1, false, true),
        (ARCHIVE, 0..6, 2, false, true),
        (ARCHIVE, 5..6, 1, false, false),
        // An in-sync replica may still have the records for which the archive has fillers.
        (after_gap, 0..6, 2, false, false),
        (after_gap, 0..3, 2, false, true),
    ] {
        let mut epochs = Epochs::new();
        epochs.assign(epoch, offsets.start);
        let log = Log { start: offsets.start, end: offsets.end, epochs: &epochs };
        assert_eq!((archive.is_matched_by(log), archive.overrules(log)), (matches, is_overruled), "{log:?}");
    }
}
