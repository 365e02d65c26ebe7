//! Records that a replica cannot read any more, and where it gets them from.
//!
//! A replica that has met damage goes on with what can be read, and asks the controller to be taken out of all that counts on
//! it: a follower again and again, a leader where somebody meets the damage, or once all others are in sync.
//!
//! What comes of that the controller decides: see `metadata/decide/lost.rs`.
//!
//! A follower that gets records damaged proves nothing of its leader's: the leader looks at its own first.
//!
//! The controller takes it out in a new leader epoch, as nothing that was told of a log in one epoch counts in the next. So it
//! is the image that says when to cut: where an epoch finds the replica out, before it tells anything of its log in that. Nobody
//! can come to count on it then.
//!
//! The log is cut before the segment with the damage, of which more may be damaged than was met; the rest is copied from the
//! leader. If that is the first one, or it cannot be cut there, the log begins anew where its leader's does. The damaged segment
//! is kept to be looked at.

use super::action::{Action, Actions, Leader};
use super::following::Stage;
use super::mutant::{self, Mutant};
use super::parting::Step;
use super::replication::{Place, Replication};
use super::seed::SeedResponse;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;

/// What a replica cannot read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lost {
    /// From this offset on.
    offset: i64,
    /// Where damage was met that lies furthest on.
    last: i64,
    /// It was met since this broker leads, if it does.
    pub is_met: bool,
}

/// Whether these bytes begin with the batch that holds an offset, undamaged. Its checksum covers neither where it is nor its
/// epoch, which is not compared where the log does not know it any more.
#[must_use]
pub fn is_whole_at(batches: &[u8], offset: i64, epoch: Option<i32>) -> bool {
    batch::stored(batches).is_ok_and(|batch| {
        batch.info.contains(offset) && epoch.is_none_or(|epoch| epoch == batch.info.leader_epoch)
    })
}

impl Replication {
    /// Records of a partition from this offset on cannot be read.
    pub fn note_lost(&mut self, ix: PartitionIx, offset: i64, out: &mut Actions) {
        if !self.replicas.contains_key(&ix) {
            return;
        }
        if self.lost.get(&ix).is_none_or(|known| offset < known.offset) {
            out.push(Action::Lost(ix, offset));
        }
        let known = self.lost.entry(ix).or_insert(Lost { offset, last: offset, is_met: true });
        *known = Lost { offset: offset.min(known.offset), last: offset.max(known.last), is_met: true };
    }

    /// Whether a replica has corrupt records that it has not replaced yet.
    pub(crate) fn is_corrupt(&self, ix: PartitionIx) -> bool {
        self.lost.contains_key(&ix)
    }

    pub(crate) fn corrupt_count(&self) -> usize {
        self.lost.len()
    }

    /// A follower got the records at this offset damaged. They are lost only if they are so here, too: else that happened on
    /// their way, or in the follower's memory. It asks for them again, and falls out of sync where that does not help.
    pub(super) fn note_damaged<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        offset: i64,
        store: &Store<B>,
        out: &mut Actions,
    ) {
        if mutant::on(Mutant::FollowerBelieved) {
            return self.note_lost(ix, offset, out);
        }
        let epoch = store.epochs(ix).epoch_at(offset);
        match store.plan_read(ix, offset, store.end_offset(ix), 1) {
            ReadPlan::Tail(read) => {
                let pieces: Vec<&[u8]> = read.slices.iter().map(ChunkSlice::as_bytes).collect();
                if !is_whole_at(&pieces.concat(), offset, epoch) {
                    self.note_lost(ix, offset, out);
                }
            }
            ReadPlan::Cold(read) => out.push(Action::CheckFile { ix, read, offset, epoch }),
            // Deleted since, perhaps.
            ReadPlan::Empty | ReadPlan::OutOfRange => {}
        }
    }

    /// Partitions that the controller is to take this broker out of, because something of them is lost here.
    pub fn lost(&self) -> impl Iterator<Item = (PartitionIx, PartitionKey)> {
        self.lost.iter().filter_map(|(ix, lost)| {
            let replica = self.replicas.get(ix)?;
            let is_to_go = match &replica.place {
                Place::Idle => false,
                // While the others are too few, one of them only gets the lead. It may have lost something, too: without anybody
                // who wants to read that, the two would hand the lead to one another for ever.
                Place::Leading(led) => {
                    lost.is_met || led.leads.lags().all(|(id, ..)| led.leads.is_in_sync(id))
                }
                // One that is out is about to copy all that again.
                Place::Following(following) => !replica.is_out() && !following.begins_anew(),
            };
            is_to_go.then_some((*ix, replica.key))
        })
    }

    /// Goes on with a followed log: cuts what is damaged, where nobody counts on it, or else asks for what comes next.
    pub(super) fn resume<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &mut Store<B>) {
        if !self.repair(ix, store) {
            self.ask_for(ix, store);
        }
    }

    /// Cuts what is damaged of a followed log, where nobody counts on it. Returns whether it does.
    pub(super) fn repair<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &mut Store<B>) -> bool {
        self.forget_lost(ix, store);
        let Some((lost, replica)) = self.lost.get(&ix).zip(self.replicas.get(&ix)) else { return false };
        let is_out = replica.is_out() || (self.is_following(ix) && mutant::on(Mutant::CutsWhatCounts));
        // A paused log fetches instead. It then reports the damage again, and is repaired in the next epoch.
        if !is_out || store.is_truncating(ix) || store.is_paused(ix) {
            return false;
        }
        let offset = lost.offset;
        let (start, segment) = (store.start_offset(ix), store.segment_start(ix, offset));
        assert!(offset.max(start) < store.end_offset(ix), "a repair removes records that the log has");
        assert!(segment <= offset.max(start), "a repair removes the damaged offset");
        store.keep_damaged(ix, offset);
        // The leader says where its log starts. What was deleted here may have been another history's.
        self.part(ix, if segment <= start { Step::Anew(0) } else { Step::Cut(segment) }, store);
        let is_given_up = self.following(ix).is_some_and(|following| following.begins_anew());
        assert!(is_given_up || store.is_truncating(ix), "the damaged log is truncated or will be replaced");
        true
    }

    /// A leader has responded to a fetch with a seed, which replaces the log. Returns the partition if it does.
    pub(crate) fn on_seed<B: CommitBuffer>(
        &mut self,
        leader: Leader,
        SeedResponse { slot, seed }: SeedResponse,
        store: &mut Store<B>,
        out: &mut Actions,
    ) -> Option<PartitionIx> {
        let ix = *self.links.get(&leader)?.slots.get(&slot)?;
        self.set_stage(ix, Stage::Later);
        let following = self.following(ix).expect("a slot belongs to a followed partition");
        if store.is_truncating(ix)
            || store.is_paused(ix)
            || seed.last_epoch > following.epoch
            || !seed.is_valid()
        {
            return None;
        }
        following.await_seed();
        self.on_restart(ix, seed.start, out);
        store.restart_with(ix, seed);
        Some(ix)
    }

    /// A log is about to restart at the archive end.
    pub(crate) fn on_restart(&mut self, ix: PartitionIx, start: i64, out: &mut Actions) {
        self.lost.remove(&ix);
        if let Some(replica) = self.replicas.get_mut(&ix) {
            replica.high_watermark = replica.high_watermark.min(start);
            out.push(Action::Watermark(ix));
        }
    }

    /// A log was cut, or its start has moved: what lay beyond either is not missed any more. Of a segment that is there in part
    /// more may be damaged than was met, unless no record is left at all.
    pub(super) fn forget_lost<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &Store<B>) {
        let (start, end) = (store.start_offset(ix), store.end_offset(ix));
        let first = store.segment_start(ix, start);
        let is_gone = |lost: &Lost| start == end || lost.last < first || lost.offset >= end;
        if self.lost.get(&ix).is_some_and(is_gone) {
            self.lost.remove(&ix);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Ask, FetchFrom, Head, Lane, Mark, Role, Tell, fixture};
    use super::*;
    use crate::metadata::Partition as PartitionRecord;
    use ringlog_storage::batch::BatchBuilder;
    use ringlog_storage::compression::Codec;
    use ringlog_storage::job::Output;
    use ringlog_storage::store::VolumeIx;

    const KEY: PartitionKey = fixture::key(0);
    const LEADER: Leader = Leader { node: 2, shard: 0, lane: Lane::CatchUp };

    /// Broker 1, whose disk holds a log of 250 records in three segments.
    fn broker() -> (Replication, Store<Vec<u8>>, PartitionIx) {
        broker_with(4_096)
    }

    /// The same with so many bytes in each of them.
    fn broker_with(bytes: u64) -> (Replication, Store<Vec<u8>>, PartitionIx) {
        let (replication, store, partitions) = fixture::broker(1, bytes);
        (replication, store, partitions[0])
    }

    /// The same where it leads, and is the only one in sync.
    fn leader() -> (Replication, Store<Vec<u8>>, PartitionIx) {
        let (mut replication, mut store, ix) = broker();
        let (replicas, isr, leader) = (vec![1, 2], vec![1], Some(1));
        let record = PartitionRecord { replicas, isr, leader, leader_epoch: 1, ..PartitionRecord::default() };
        let role = Role::Leader { record: &record, min_isr: 1 };
        assert!(replication.assign(ix, role, &mut store, &mut Actions::new()));
        (replication, store, ix)
    }

    /// It follows another one from now on, to which it is connected.
    fn follow(replication: &mut Replication, store: &mut Store<Vec<u8>>, ix: PartitionIx) {
        let role = Role::Follower { leader: LEADER, epoch: 1, counts: true };
        replication.assign(ix, role, store, &mut Actions::new());
        replication.connected(LEADER, true, store);
    }

    /// The same where it does so.
    fn follower() -> (Replication, Store<Vec<u8>>, PartitionIx) {
        let (mut replication, mut store, ix) = broker();
        follow(&mut replication, &mut store, ix);
        (replication, store, ix)
    }

    /// A batch of one record.
    fn one(base: i64, epoch: i32) -> Vec<u8> {
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(1, None, Some(b"value"), &[]);
        batch.build(base, epoch)
    }

    #[test]
    fn a_batch_is_whole_only_in_its_own_place_and_epoch() {
        let mut batch = BatchBuilder::new(Codec::None);
        (0..3).for_each(|_| batch.push(1, None, Some(b"value"), &[]));
        let batch = batch.build(150, 4);
        let is_whole = |offset, epoch| is_whole_at(&batch, offset, epoch);
        assert_eq!([149, 150, 152, 153].map(|offset| is_whole(offset, Some(4))), [false, true, true, false]);
        assert_eq!([Some(3), Some(5), None].map(|epoch| is_whole(150, epoch)), [false, false, true]);
        assert!(!is_whole_at(&batch[..batch.len() - 1], 150, Some(4)));
    }

    #[test]
    fn a_leader_looks_at_its_own_records_where_a_follower_got_them_damaged() {
        let (mut replication, mut store, ix) = leader();
        store.append(ix, &batch::stored(&one(0, 1)).unwrap(), 1, 1);
        let (slot, offset, mut out) = (1, 150, Actions::new());
        let fetch =
            FetchFrom { slot, key: KEY, leader_epoch: 1, offset, last_epoch: -1, durable_end: offset };
        replication.accepted(1, 2, 20);
        // In a file, in memory, and nowhere.
        let damaged = [150, 250, 251].map(|offset| Ask::Damaged { slot, offset });
        for ask in [Ask::Fetch(vec![fetch])].into_iter().chain(damaged) {
            replication.take_asked((0, 1), ask, |_| Some(ix), &store, &mut out).unwrap();
        }
        let checked = out.iter().filter_map(|action| match action {
            Action::CheckFile { offset, .. } => Some(*offset),
            _ => None,
        });
        assert_eq!(checked.collect::<Vec<_>>(), [150]);
        assert_eq!(replication.lost().count(), 0);
    }

    #[test]
    fn a_follower_says_where_a_batch_came_that_is_not_the_next() {
        let cases = [(250, 1, true), (282, 1, false), (218, 1, false), (250, 33, false), (250, -1, false)];
        for (base, epoch, is_next) in cases {
            let (mut replication, mut store, ix) = follower();
            let mut out = Actions::new();
            let head = Head { slot: 0, mark: Mark { high_watermark: 250, log_start: 0 } };
            replication.take_records(LEADER, head, &one(base, epoch), (&mut store, 1), &mut out);
            replication.flush(&store, &mut out);
            let is_said =
                |action: &Action| matches!(action, Action::Ask(_, Ask::Damaged { slot: 0, offset: 250 }));
            assert_eq!(out.iter().any(is_said), !is_next, "offset {base}, epoch {epoch}");
            assert_eq!(store.end_offset(ix), 250 + i64::from(is_next));
        }
    }

    #[test]
    fn a_follower_that_begins_anew_says_where_what_came_was_damaged() {
        // No batch, and one that does not hold what was asked for.
        for records in [b"damaged".to_vec(), one(372, 1)] {
            let (mut replication, mut store, ix) = follower();
            let mut out = Actions::new();
            let told = Tell::OutOfRange { slot: 0, start: 340, end: 390 };
            replication.take_told(LEADER, &told, &mut store, &mut out);
            let head = Head { slot: 1, mark: Mark { high_watermark: 390, log_start: 340 } };
            replication.take_records(LEADER, head, &records, (&mut store, 1), &mut out);
            replication.flush(&store, &mut out);
            let is_said =
                |action: &Action| matches!(action, Action::Ask(_, Ask::Damaged { offset: 340, .. }));
            assert!(out.iter().any(is_said));
            assert!(!store.is_truncating(ix), "what it has stays until there is something else");
        }
    }

    #[test]
    fn what_was_lost_is_forgotten_once_its_segments_are_deleted() {
        let cases = [
            ([150, 50], [(100, 1), (170, 1), (200, 0)]),
            // The last segment stays, as it is small, and takes more records.
            ([220, 150], [(200, 1), (230, 1), (250, 0)]),
        ];
        for (damaged, starts) in cases {
            let (mut replication, mut store, ix) = leader();
            damaged.into_iter().for_each(|offset| replication.note_lost(ix, offset, &mut Actions::new()));
            for (start, lost) in starts {
                store.advance_start(ix, start);
                replication.note_start(ix, &store, &mut Actions::new());
                assert_eq!(replication.lost().count(), lost, "{damaged:?}, and the log starts at {start}");
            }
        }
    }

    #[test]
    fn a_follower_forgets_what_its_leader_has_deleted() {
        let (mut replication, mut store, ix) = follower();
        replication.note_lost(ix, 50, &mut Actions::new());
        for (log_start, lost) in [(70, 1), (100, 0)] {
            let told = Tell::Marks(vec![(0, Mark { high_watermark: 250, log_start })]);
            replication.take_told(LEADER, &told, &mut store, &mut Actions::new());
            assert_eq!(replication.lost().count(), lost, "the leader's log starts at {log_start}");
        }
    }

    #[test]
    fn damage_is_cut_in_an_epoch_that_finds_the_replica_out_before_it_tells_anything() {
        let (mut replication, mut store, ix) = broker();
        let steps = [
            ("it is in sync", Lane::Tail, 1, true, false),
            ("it is out, and may be asked in again for what it has told", Lane::CatchUp, 1, false, false),
            ("it is eligible", Lane::CatchUp, 2, true, false),
            ("it is out", Lane::CatchUp, 3, false, true),
        ];
        for (what, lane, epoch, counts, is_cut) in steps {
            let (leader, mut out) = (Leader { lane, ..LEADER }, Actions::new());
            replication.assign(ix, Role::Follower { leader, epoch, counts }, &mut store, &mut out);
            replication.connected(leader, true, &store);
            replication.note_lost(ix, 150, &mut out);
            replication.flush(&store, &mut out);
            let is_asked = out.iter().any(|action| matches!(action, Action::Ask(_, Ask::Fetch(_))));
            let is_lost = replication.lost().next().is_some();
            assert_eq!((store.is_truncating(ix), is_asked, is_lost), (is_cut, !is_cut, !is_cut), "{what}");
        }
    }

    /// What is held for it would use up what the leader sends ahead, for all partitions.
    #[test]
    fn a_log_that_takes_nothing_is_not_asked_for() {
        let (mut replication, mut store, ix) = broker_with(5_000);
        follow(&mut replication, &mut store, ix);
        assert!(store.must_wait(ix));
        let (job, _) = store.next_job().unwrap();
        store.job_done(job, Output::Damaged("its last block".into()));
        let (event, mut out) = (store.next_event().unwrap(), Actions::new());
        replication.note_event(event, (&mut store, 1), &mut out);
        replication.connected(LEADER, true, &store);
        replication.flush(&store, &mut out);
        assert!(!out.iter().any(|action| matches!(action, Action::Ask(_, Ask::Fetch(_)))));
        assert_eq!(replication.lost().count(), 1);
    }

    #[test]
    fn a_leader_gives_way_for_damage_that_is_met_or_once_all_others_are_in_sync() {
        let (mut replication, mut store, ix) = broker();
        let mut out = Actions::new();
        for (leader_epoch, isr, known) in [(1, vec![1, 2], 0), (2, vec![1, 2], 0), (3, vec![1, 2, 3], 1)] {
            let record = PartitionRecord {
                replicas: vec![1, 2, 3],
                isr,
                leader: Some(1),
                leader_epoch,
                ..PartitionRecord::default()
            };
            let role = Role::Leader { record: &record, min_isr: 2 };
            assert!(replication.assign(ix, role, &mut store, &mut out));
            assert_eq!(replication.lost().count(), known, "known from before, in epoch {leader_epoch}");
            replication.note_lost(ix, 150, &mut out);
            assert_eq!(replication.lost().count(), 1, "met in epoch {leader_epoch}");
        }
    }

    #[test]
    fn a_log_that_nobody_misses_goes_also_while_there_is_no_room() {
        let (mut replication, mut store, ix) = follower();
        let mut out = Actions::new();
        replication.set_room(VolumeIx::FIRST, false, (&mut store, 1), &mut out);
        let told = Tell::OutOfRange { slot: 0, start: 340, end: 390 };
        replication.take_told(LEADER, &told, &mut store, &mut out);
        assert_eq!(store.start_offset(ix), store.end_offset(ix), "before anything has come");
    }

    #[test]
    fn a_damaged_log_stays_until_there_is_room_for_what_takes_its_place() {
        let (mut replication, mut store, ix) = broker();
        let mut out = Actions::new();
        replication.set_room(VolumeIx::FIRST, false, (&mut store, 1), &mut out);
        replication.note_lost(ix, 50, &mut out);
        let role = Role::Follower { leader: LEADER, epoch: 1, counts: false };
        replication.assign(ix, role, &mut store, &mut out);
        replication.connected(LEADER, true, &store);
        let head = Head { slot: 0, mark: Mark { high_watermark: 250, log_start: 0 } };
        replication.take_records(LEADER, head, &one(0, 1), (&mut store, 1), &mut out);
        assert!(!store.is_truncating(ix));
        replication.set_room(VolumeIx::FIRST, true, (&mut store, 1), &mut out);
        assert!(store.is_truncating(ix));
    }
}
