//! The known damage of replicated logs, and the truncation that repairs what [no patch](crate::data_plane::replica::repair) can.
//!
//! A damaged replica goes on with what it can read. Once its [`Remedy`] allows that, it asks the controller to take it out of
//! the ISR and the ELR (`metadata/decide/lost.rs`). That begins a new leader epoch, in which its earlier offsets do not count.
//! The replica truncates when an epoch finds it outside both, before it has sent an offset in that epoch.
//!
//! The log is truncated before the damaged segment, and the rest is copied from the leader. If that is the first segment, or
//! the log cannot be truncated there, the whole log is copied.
//!
//! A batch that reaches a follower damaged proves nothing about the leader's copy, so the leader checks that first.

use super::action::{Action, Actions, Leader};
use super::following::Stage;
use super::mutant::{self, Mutant};
use super::parting::Step;
use super::replication::{Place, Replica, Replication};
use super::seed::SeedResponse;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::BTreeSet;

/// The most damaged offsets that a replica remembers. Reads find the others again.
const OFFSETS_MAX: usize = 64;

/// What a damaged replica may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// It keeps its log and its role.
    #[default]
    Wait,
    /// As the leader, it gives way when a reader meets the damage. It keeps its log.
    HandOver,
    /// Broker `node` has read its own records from the offset `from` on. They may be truncated here while it leads.
    Truncate { node: i32, from: i64 },
}

/// What a replica cannot read.
#[derive(Clone, Debug, Default)]
pub(super) struct Lost {
    /// Where reads have failed. Never empty.
    offsets: BTreeSet<i64>,
    /// A read has failed since this broker became the leader, if it is.
    pub is_met: bool,
    remedy: Remedy,
}

impl Lost {
    pub fn first(&self) -> i64 {
        *self.offsets.first().expect("damage has an offset")
    }

    /// Returns whether the offset is the new first one.
    fn insert(&mut self, offset: i64) -> bool {
        self.is_met = true;
        let is_first = self.offsets.insert(offset) && offset == self.first();
        if self.offsets.len() > OFFSETS_MAX {
            self.offsets.pop_last();
        }
        is_first
    }

    /// Whether the leader has verified the records from `start` on.
    fn may_truncate(&self, replica: &Replica, start: i64) -> bool {
        let Place::Following(following) = &replica.place else { return false };
        matches!(self.remedy, Remedy::Truncate { node, from } if node == following.leader.node && from <= start)
    }

    /// Whether the controller should take the replica out of the ISR and the ELR.
    fn wants_out(&self, replica: &Replica) -> bool {
        match &replica.place {
            Place::Idle => false,
            // Without a reader, two damaged replicas would hand the leadership to each other for ever.
            Place::Leading(_) if self.remedy == Remedy::HandOver => self.is_met,
            Place::Leading(_) => self.remedy != Remedy::Wait,
            // One that is out is about to copy the records again.
            Place::Following(following) => {
                !replica.is_out() && !following.begins_anew() && self.may_truncate(replica, i64::MAX)
            }
        }
    }
}

/// The first offset that a truncation for damage at `offset` removes.
pub(crate) fn truncation_start<B: CommitBuffer>(store: &Store<B>, ix: PartitionIx, offset: i64) -> i64 {
    let (start, segment) = (store.start_offset(ix), store.segment_start(ix, offset));
    if segment < store.truncation_floor(ix) { start } else { segment.max(start) }
}

/// The replicas with known damage.
pub(crate) fn damaged(replication: &Replication) -> impl Iterator<Item = PartitionIx> {
    replication.lost.keys().copied()
}

/// Where reads of a replica have failed, in ascending order.
pub(crate) fn offsets(replication: &Replication, ix: PartitionIx) -> impl Iterator<Item = i64> {
    replication.lost.get(&ix).into_iter().flat_map(|lost| lost.offsets.iter().copied())
}

pub(crate) fn set_remedy<B: CommitBuffer>(
    replication: &mut Replication,
    ix: PartitionIx,
    remedy: Remedy,
    store: &mut Store<B>,
) {
    let Some(lost) = replication.lost.get_mut(&ix) else { return };
    lost.remedy = remedy;
    replication.repair(ix, store);
}

/// Keeps only some of a replica's damaged offsets. A follower that waits after a failed truncation then continues.
pub(crate) fn retain<B: CommitBuffer>(
    replication: &mut Replication,
    ix: PartitionIx,
    is_damaged: impl Fn(&i64) -> bool,
    store: &Store<B>,
) {
    let Some(lost) = replication.lost.get_mut(&ix) else { return };
    lost.offsets.retain(is_damaged);
    if lost.offsets.is_empty() {
        replication.lost.remove(&ix);
        if replication.following(ix).is_some_and(|following| matches!(following.stage, Stage::Cuts)) {
            replication.ask_for(ix, store);
        }
    }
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
        if self.replicas.contains_key(&ix) && self.lost.entry(ix).or_default().insert(offset) {
            out.push(Action::Lost(ix, offset));
        }
    }

    /// Whether a replica has corrupt records that it has not replaced yet.
    pub fn is_corrupt(&self, ix: PartitionIx) -> bool {
        self.lost.contains_key(&ix)
    }

    pub fn corrupt_count(&self) -> usize {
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
            lost.wants_out(replica).then_some((*ix, replica.key))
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
        let offset = lost.first();
        if !lost.may_truncate(replica, truncation_start(store, ix, offset)) {
            return false;
        }
        let (start, segment) = (store.start_offset(ix), store.segment_start(ix, offset));
        assert!(offset.max(start) < store.end_offset(ix), "a repair removes records that the log has");
        assert!(segment <= offset.max(start), "a repair removes the damaged offset");
        let is_full =
            segment <= start || matches!(lost.remedy, Remedy::Truncate { from, .. } if from <= start);
        store.keep_damaged(ix, offset);
        // The leader says where its log starts. What was deleted here may have been another history's.
        self.part(ix, if is_full { Step::Anew(0) } else { Step::Cut(segment) }, store);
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
        let is_gone = |lost: &Lost| start == end || lost.offsets.last() < Some(&first) || lost.first() >= end;
        if self.lost.get(&ix).is_some_and(is_gone) {
            self.lost.remove(&ix);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Ask, FetchFrom, Head, Lane, Mark, Role, Tell, fixture};
    use super::*;
    use crate::cluster::metadata::Partition as PartitionRecord;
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
        assert!(!replication.is_corrupt(ix));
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
                assert_eq!(replication.corrupt_count(), lost, "{damaged:?}, and the log starts at {start}");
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
            assert_eq!(replication.corrupt_count(), lost, "the leader's log starts at {log_start}");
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
            set_remedy(&mut replication, ix, Remedy::Truncate { node: LEADER.node, from: 100 }, &mut store);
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
        assert!(replication.is_corrupt(ix));
    }

    #[test]
    fn a_damaged_leader_gives_way_as_its_remedy_allows() {
        let truncate = Remedy::Truncate { node: 2, from: 100 };
        for (remedy, if_known, if_met) in [(Remedy::Wait, 0, 0), (Remedy::HandOver, 0, 1), (truncate, 1, 1)] {
            let (mut replication, mut store, ix) = broker();
            let mut out = Actions::new();
            replication.note_lost(ix, 150, &mut out);
            let (replicas, isr, leader) = (vec![1, 2], vec![1, 2], Some(1));
            let record =
                PartitionRecord { replicas, isr, leader, leader_epoch: 1, ..PartitionRecord::default() };
            assert!(replication.assign(
                ix,
                Role::Leader { record: &record, min_isr: 2 },
                &mut store,
                &mut out
            ));
            set_remedy(&mut replication, ix, remedy, &mut store);
            assert_eq!(replication.lost().count(), if_known, "{remedy:?}, known from an earlier epoch");
            replication.note_lost(ix, 150, &mut out);
            assert_eq!(replication.lost().count(), if_met, "{remedy:?}, met in this epoch");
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
        set_remedy(&mut replication, ix, Remedy::Truncate { node: LEADER.node, from: 0 }, &mut store);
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
