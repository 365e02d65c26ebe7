//! What a follower makes of a leader that has another history than its own log, from which records were deleted.

use super::super::{Lane, Role, Settings, fixture};
use super::*;
use crate::cluster::metadata::Partition as PartitionRecord;
use crate::data_plane::partition::repair::{Remedy, set_remedy};
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::compression::Codec;
use ringlog_storage::job::Output;

const LEADER: Leader = Leader { node: 2, shard: 0, lane: Lane::CatchUp };

/// A broker whose log ends at 250, in epoch 1, and starts here.
fn broker(start: i64) -> (Replication, Store<Vec<u8>>, PartitionIx) {
    let (replication, mut store, partitions) = fixture::broker(1, 4_096);
    store.start_epoch(partitions[0], 1);
    store.advance_start(partitions[0], start);
    (replication, store, partitions[0])
}

/// It follows another one in epoch 5. Returns what that one is asked for first.
fn follow(
    replication: &mut Replication,
    store: &mut Store<Vec<u8>>,
    ix: PartitionIx,
    counts: bool,
) -> Option<(i64, i32, bool)> {
    let role = Role::Follower { leader: LEADER, epoch: 5, counts };
    replication.assign(ix, role, store, &mut Actions::new());
    replication.connected(LEADER, true, store);
    asked(replication, store)
}

/// From which offset on records are asked for now, behind which epoch, and whether the log begins anew there.
fn asked(replication: &mut Replication, store: &Store<Vec<u8>>) -> Option<(i64, i32, bool)> {
    let mut out = Actions::new();
    replication.flush(store, &mut out);
    out.iter().find_map(|action| match action {
        Action::Ask(_, Ask::Fetch(all)) => Some((all[0].offset, all[0].last_epoch, all[0].durable_end < 0)),
        _ => None,
    })
}

/// The disk does what a cut asks for: first it is logged, then files go.
fn finish_cut(replication: &mut Replication, store: &mut Store<Vec<u8>>) {
    for _ in 0..2 {
        let cut = std::iter::from_fn(|| store.next_job()).find(|(_, job)| job.cuts().is_some());
        if let Some((id, _)) = cut {
            store.job_done(id, Output::Done);
        }
        while let Some(submission) = store.next_commit() {
            store.commit_written(submission.commit);
        }
    }
    while let Some(event) = store.next_event() {
        replication.note_event(event, (&mut *store, 1), &mut Actions::new());
    }
}

/// A leader was elected whose log ended at 30. What it has from there on was acknowledged, and is to outlive it.
#[test]
fn who_deleted_more_than_both_had_copies_all_that_the_leader_has() {
    let (mut replication, mut store, ix) = broker(50);
    follow(&mut replication, &mut store, ix, false);
    let told = Tell::Parted { slot: 0, epoch: 1, end: 30, log: (0, 300) };
    replication.take_told(LEADER, &told, &mut store, &mut Actions::new());
    assert_eq!(asked(&mut replication, &store), Some((0, -1, true)));
    // It reaches beyond where the log started.
    let mut batch = BatchBuilder::new(Codec::None);
    (0..200).for_each(|_| batch.push(1, None, Some(b"value"), &[]));
    let head = Head { slot: 1, mark: Mark { high_watermark: 300, log_start: 0 } };
    replication.take_records(LEADER, head, &batch.build(0, 1), (&mut store, 1), &mut Actions::new());
    finish_cut(&mut replication, &mut store);
    assert_eq!((store.start_offset(ix), store.end_offset(ix)), (0, 200));
}

#[test]
fn an_empty_log_goes_on_where_the_leader_had_all_that_was_deleted() {
    let cases = [(30, (0, 300), (0, -1, true)), (250, (250, 250), (250, -1, false))];
    for (end, log, then) in cases {
        let (mut replication, mut store, ix) = broker(250);
        assert_eq!(follow(&mut replication, &mut store, ix, false), Some((250, 1, false)));
        let told = Tell::Parted { slot: 0, epoch: 1, end, log };
        replication.take_told(LEADER, &told, &mut store, &mut Actions::new());
        assert_eq!(asked(&mut replication, &store), Some(then), "epoch 1 ended at {end}");
    }
    let (mut replication, mut store, ix) = broker(250);
    let first = follow(&mut replication, &mut store, ix, true);
    assert_eq!(first, Some((250, -1, false)), "it counts: the leader had all that");
}

#[test]
fn a_log_that_is_damaged_where_it_starts_begins_anew_where_its_leaders_does() {
    let (mut replication, mut store, ix) = broker(50);
    replication.note_lost(ix, 60, &mut Actions::new());
    set_remedy(&mut replication, ix, Remedy::Truncate { node: LEADER.node, from: 0 }, &mut store);
    assert_eq!(follow(&mut replication, &mut store, ix, false), Some((0, -1, true)));
    let told = Tell::OutOfRange { slot: 0, start: 20, end: 300 };
    replication.take_told(LEADER, &told, &mut store, &mut Actions::new());
    assert_eq!(asked(&mut replication, &store), Some((20, -1, true)));
}

#[test]
fn an_empty_log_that_knows_no_epoch_is_compared_too() {
    let (mut replication, mut store, ix) = broker(50);
    store.restart_at(ix, 250);
    finish_cut(&mut replication, &mut store);
    assert_eq!(follow(&mut replication, &mut store, ix, false), Some((250, 0, false)));
    let told = Tell::Parted { slot: 0, epoch: 0, end: 30, log: (0, 300) };
    replication.take_told(LEADER, &told, &mut store, &mut Actions::new());
    assert_eq!(asked(&mut replication, &store), Some((0, -1, true)));
}

#[test]
fn a_response_with_an_impossible_log_range_changes_nothing() {
    for (start, end) in [(300, 260), (-5, -5), (-5, 10), (i64::MAX, i64::MAX)] {
        let diverged = Tell::Parted { slot: 0, epoch: 1, end: 30, log: (start, end) };
        for response in [diverged, Tell::OutOfRange { slot: 0, start, end }] {
            let (mut replication, mut store, ix) = broker(50);
            let fetch = follow(&mut replication, &mut store, ix, true);
            replication.take_told(LEADER, &response, &mut store, &mut Actions::new());
            assert_eq!((store.start_offset(ix), store.is_truncating(ix)), (50, false), "{response:?}");
            replication.look(0, |_| None, &mut store, &mut Actions::new());
            assert_eq!(asked(&mut replication, &store), fetch, "{response:?}");
        }
    }
}

type Broker = (Replication, Store<Vec<u8>>);

/// Delivers the follower's requests to the leader, then the leader's responses to the follower.
fn exchange((follower, log): &mut Broker, (leader, leaders_log): &mut Broker, ix: PartitionIx) {
    let (mut requests, mut responses) = (Actions::new(), Actions::new());
    follower.flush(log, &mut requests);
    for request in requests {
        if let Action::Ask(_, ask) = request {
            leader.take_asked((0, 1), ask, |_| Some(ix), leaders_log, &mut responses).unwrap();
        }
    }
    leader.flush(leaders_log, &mut responses);
    for response in responses {
        match response {
            Action::Tell(_, tell) => follower.take_told(LEADER, &tell, log, &mut Actions::new()),
            Action::Records { head, slices, .. } => {
                let records = slices.iter().map(ChunkSlice::as_bytes).collect::<Vec<_>>().concat();
                follower.take_records(LEADER, head, &records, (log, 1), &mut Actions::new());
            }
            _ => {}
        }
    }
}

/// The history behind the truncation row "the leader has all that the follower has".
#[test]
fn the_leaders_log_start_passes_a_follower_that_is_replacing_its_log() {
    // The leader has offsets 240 to 259 in epoch 5, and sends a window of one batch.
    let (replication, store, ix) = broker(50);
    let mut leader = (replication, store);
    leader.0.me = LEADER.node;
    leader.0.settings = Settings { window_bytes: 1, read_bytes: 1, ..leader.0.settings };
    leader.1.restart_at(ix, 240);
    finish_cut(&mut leader.0, &mut leader.1);
    let record = PartitionRecord {
        replicas: vec![1, 2],
        isr: vec![2],
        leader: Some(2),
        leader_epoch: 5,
        ..PartitionRecord::default()
    };
    leader.0.assign(ix, Role::Leader { record: &record, min_isr: 1 }, &mut leader.1, &mut Actions::new());
    for _ in 0..20 {
        leader.1.append(ix, &batch::stored(&fixture::batch(0, 10)).unwrap(), 5, 1);
    }
    leader.0.note_append(ix, &leader.1, &mut Actions::new());
    leader.0.accepted(1, 1, 10);

    // The follower's log ends at 251 in epoch 1, of which the leader has nothing. It refetches from 240.
    let (replication, store, _) = broker(50);
    let mut follower = (replication, store);
    follower.1.append(ix, &batch::stored(&fixture::batch(0, 10)).unwrap(), 1, 1);
    let role = Role::Follower { leader: LEADER, epoch: 5, counts: false };
    follower.0.assign(ix, role, &mut follower.1, &mut Actions::new());
    follower.0.connected(LEADER, true, &follower.1);
    (0..2).for_each(|_| exchange(&mut follower, &mut leader, ix));
    assert_eq!(
        (follower.1.is_truncating(ix), follower.1.end_offset(ix)),
        (true, 251),
        "the old log is still there"
    );

    // Retention passes the fetch position, 241, but not the end of the old log.
    leader.1.advance_start(ix, 245);
    leader.0.settings.window_bytes = 1 << 20;
    leader.0.note_start(ix, &leader.1, &mut Actions::new());
    exchange(&mut follower, &mut leader, ix);
    assert_eq!(follower.0.following(ix).unwrap().stage, Stage::Cuts, "`OutOfRange` arrived");
    assert_eq!(parting::out_of_range(Log::of(&follower.1, ix), 245, 260), Step::Wait);

    for _ in 0..3 {
        finish_cut(&mut follower.0, &mut follower.1);
        (0..2).for_each(|_| exchange(&mut follower, &mut leader, ix));
    }
    assert_eq!((follower.1.start_offset(ix), follower.1.end_offset(ix)), (245, 260));
}
