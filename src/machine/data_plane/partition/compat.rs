//! Legacy: the released views of [`super::Action`] and of the machine that emits it. The broker does not use them.

use super::{
    Ask, Broken, Delays, Head, Lags, Leader, Leadership, Quotas, Replication as Current, Role, Settings,
    Tell, ThrottleRates,
};
use crate::cluster::metadata::IsrChange;
use ringlog_storage::PartitionKey;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::store::{ColdRead, Event, PartitionIx, Store, VolumeIx};
use ringlog_storage::wal::writer::CommitBuffer;

/// What the shell is to do.
///
/// Legacy: this enum is frozen, and lacks the actions of log compaction.
pub enum Action {
    /// Connect to a leader, again and again, until told to hang up.
    Dial(Leader),
    /// Nothing is followed there any more.
    HangUp(Leader),
    /// Say this to a leader.
    Ask(Leader, Ask),
    /// Say this to a follower.
    Tell(u64, Tell),
    /// Send these records to a follower.
    Records {
        /// The connection.
        to: u64,
        /// What stands before them.
        head: Head,
        /// Whole batches.
        slices: Vec<ChunkSlice>,
    },
    /// Read records from a file, send them, and say `file_read`.
    ReadFile {
        /// The connection.
        to: u64,
        /// What stands before them.
        head: Head,
        /// The partition.
        ix: PartitionIx,
        /// Where they are.
        read: ColdRead,
        /// From this offset on...
        offset: i64,
        /// ... to this one...
        limit: i64,
        /// ... at most so many bytes, but for a larger first batch.
        max_bytes: usize,
    },
    /// Read the batch at this offset from a file, and say `note_lost` where it is damaged.
    CheckFile {
        /// The partition.
        ix: PartitionIx,
        /// Where it is.
        read: ColdRead,
        /// An offset in it.
        offset: i64,
        /// The leader epoch in which it was written; none where that is not known any more.
        epoch: Option<i32>,
    },
    /// The high watermark of a partition has moved, or the low one.
    Watermark(PartitionIx),
    /// Records of a partition from this offset on cannot be read: others are to lead it. Said once.
    Lost(PartitionIx, i64),
    /// Have the controller decide this; say `refused` where it is refused.
    ChangeIsr(IsrChange),
}

/// Actions in the order in which they are to be carried out.
pub type Actions = Vec<Action>;

fn released(action: super::Action) -> Option<Action> {
    use super::Action as A;
    Some(match action {
        A::Dial(leader) => Action::Dial(leader),
        A::HangUp(leader) => Action::HangUp(leader),
        A::Ask(leader, message) => Action::Ask(leader, message),
        A::Tell(to, message) => Action::Tell(to, message),
        A::Records { to, head, slices } => Action::Records { to, head, slices },
        A::ReadFile { to, head, ix, read, offset, limit, max_bytes } => {
            Action::ReadFile { to, head, ix, read: read.into(), offset, limit, max_bytes }
        }
        A::CheckFile { ix, read, offset, epoch } => {
            Action::CheckFile { ix, read: read.into(), offset, epoch }
        }
        A::Watermark(ix) => Action::Watermark(ix),
        A::Lost(ix, offset) => Action::Lost(ix, offset),
        A::ChangeIsr(change) => Action::ChangeIsr(change),
        A::PurgeOffset(..)
        | A::StartedOver(_)
        | A::Seed(..)
        | A::CheckArchive(_)
        | A::Receipts(..)
        | A::Reassign(_) => {
            return None;
        }
    })
}

/// Gives the machine an input, and appends the released form of its actions to `out`.
fn translate<T>(out: &mut Actions, input: impl FnOnce(&mut super::Actions) -> T) -> T {
    let mut actions = Vec::new();
    let result = input(&mut actions);
    out.extend(actions.into_iter().filter_map(released));
    result
}

/// All replicas of a shard.
///
/// Legacy: it delegates to [the current machine](Current), and emits the frozen [`Action`].
#[derive(Debug)]
pub struct Replication(Current);

impl Replication {
    /// See [`new`](Current::new).
    #[must_use]
    pub fn new(me: i32, settings: Settings) -> Replication {
        Replication(Current::new(me, settings))
    }

    /// See [`configure`](Current::configure).
    pub fn configure(&mut self, settings: Settings) {
        self.0.configure(settings);
    }

    /// See [`open`](Current::open).
    pub fn open<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        key: PartitionKey,
        was_alone: bool,
        store: &mut Store<B>,
    ) {
        self.0.open(ix, key, was_alone, store);
    }

    /// See [`close`](Current::close).
    pub fn close(&mut self, ix: PartitionIx, out: &mut Actions) {
        translate(out, |out| self.0.close(ix, out));
    }

    /// See [`set_in_memory`](Current::set_in_memory).
    pub fn set_in_memory<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        in_memory: bool,
        store: &mut Store<B>,
        out: &mut Actions,
    ) {
        translate(out, |out| self.0.set_in_memory(ix, in_memory, store, out));
    }

    /// See [`connected`](Current::connected).
    pub fn connected<B: CommitBuffer>(&mut self, leader: Leader, is_up: bool, store: &Store<B>) {
        self.0.connected(leader, is_up, store);
    }

    /// See [`wants`](Current::wants).
    #[must_use]
    pub fn wants(&self, leader: Leader) -> bool {
        self.0.wants(leader)
    }

    /// See [`followed`](Current::followed).
    #[must_use]
    pub fn followed(&self, leader: Leader, slot: u64) -> Option<PartitionKey> {
        self.0.followed(leader, slot)
    }

    /// See [`set_room`](Current::set_room).
    pub fn set_room<B: CommitBuffer>(
        &mut self,
        has_room: bool,
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        translate(out, |out| self.0.set_room(VolumeIx::FIRST, has_room, (store, wall_ms), out));
    }

    /// See [`note_event`](Current::note_event).
    pub fn note_event<B: CommitBuffer>(
        &mut self,
        event: Event,
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        translate(out, |out| self.0.note_event(event, (store, wall_ms), out));
    }

    /// See [`high_watermark`](Current::high_watermark).
    #[must_use]
    pub fn high_watermark<B: CommitBuffer>(&self, ix: PartitionIx, store: &Store<B>) -> i64 {
        self.0.high_watermark(ix, store)
    }

    /// See [`note_watermarks`](Current::note_watermarks).
    pub fn note_watermarks<B: CommitBuffer>(&mut self, store: &mut Store<B>) {
        self.0.note_watermarks(store);
    }

    /// See [`is_following`](Current::is_following).
    #[must_use]
    pub fn is_following(&self, ix: PartitionIx) -> bool {
        self.0.is_following(ix)
    }

    /// See [`leadership`](Current::leadership).
    #[must_use]
    pub fn leadership(&self, ix: PartitionIx) -> Option<&Leadership> {
        self.0.leadership(ix)
    }

    /// See [`flush`](Current::flush).
    pub fn flush<B: CommitBuffer>(&mut self, store: &Store<B>, out: &mut Actions) {
        translate(out, |out| self.0.flush(store, out));
    }

    /// See [`look`](Current::look).
    pub fn look<B: CommitBuffer>(
        &mut self,
        now_ms: u64,
        serving: impl Fn(i32) -> Option<i64>,
        store: &mut Store<B>,
        out: &mut Actions,
    ) {
        translate(out, |out| {
            self.0.look(now_ms, &serving, store, out);
            while self.0.has_steps() {
                super::steps::step(&mut self.0, now_ms, &serving, store, out);
            }
        });
    }

    /// See [`is_restless`](Current::is_restless).
    #[must_use]
    pub fn is_restless(&self) -> bool {
        self.0.is_restless()
    }

    /// See [`refused`](Current::refused).
    pub fn refused<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        partition_epoch: i32,
        store: &Store<B>,
        out: &mut Actions,
    ) {
        translate(out, |out| self.0.refused(ix, partition_epoch, store, out));
    }

    /// See [`check`](Current::check).
    pub fn check(&self) {
        self.0.check();
    }

    /// See [`assign`](Current::assign).
    pub fn assign<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        role: Role<'_>,
        store: &mut Store<B>,
        out: &mut Actions,
    ) -> bool {
        translate(out, |out| self.0.assign(ix, role, store, out))
    }

    /// See [`accepted`](Current::accepted).
    pub fn accepted(&mut self, number: u64, node: i32, broker_epoch: i64) {
        self.0.accepted(number, node, broker_epoch);
    }

    /// See [`ended`](Current::ended).
    pub fn ended(&mut self, now_ms: u64, number: u64) {
        self.0.ended(now_ms, number);
    }

    /// See [`take_asked`](Current::take_asked).
    pub fn take_asked<B: CommitBuffer>(
        &mut self,
        (now_ms, number): (u64, u64),
        ask: Ask,
        find: impl Fn(&PartitionKey) -> Option<PartitionIx>,
        store: &Store<B>,
        out: &mut Actions,
    ) -> Result<(), Broken> {
        translate(out, |out| self.0.take_asked((now_ms, number), ask, find, store, out))
    }

    /// See [`note_append`](Current::note_append).
    pub fn note_append<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &Store<B>, out: &mut Actions) {
        translate(out, |out| self.0.note_append(ix, store, out));
    }

    /// See [`note_start`](Current::note_start).
    pub fn note_start<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &Store<B>, out: &mut Actions) {
        translate(out, |out| self.0.note_start(ix, store, out));
    }

    /// See [`file_lost`](Current::file_lost).
    pub fn file_lost<B: CommitBuffer>(
        &mut self,
        number: u64,
        head: Head,
        (ix, offset): (PartitionIx, i64),
        store: &Store<B>,
        out: &mut Actions,
    ) {
        translate(out, |out| self.0.file_lost(number, head, (ix, offset), store, out));
    }

    /// See [`file_read`](Current::file_read).
    pub fn file_read<B: CommitBuffer>(
        &mut self,
        number: u64,
        head: Head,
        read: Option<(i64, u64)>,
        store: &Store<B>,
    ) {
        self.0.file_read(number, head, read, store);
    }

    /// See [`take_records`](Current::take_records).
    pub fn take_records<B: CommitBuffer>(
        &mut self,
        leader: Leader,
        head: Head,
        records: &[u8],
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        translate(out, |out| self.0.take_records(leader, head, records, (store, wall_ms), out));
    }

    /// See [`take_told`](Current::take_told).
    pub fn take_told<B: CommitBuffer>(
        &mut self,
        leader: Leader,
        tell: &Tell,
        store: &mut Store<B>,
        out: &mut Actions,
    ) {
        translate(out, |out| self.0.take_told(leader, tell, store, out));
    }

    /// See [`is_copying`](Current::is_copying).
    #[must_use]
    pub fn is_copying(&self) -> bool {
        self.0.is_copying()
    }

    /// See [`take_delays`](Current::take_delays).
    pub fn take_delays(&mut self) -> Delays {
        self.0.take_delays()
    }

    /// See [`lacks`](Current::lacks).
    #[must_use]
    pub fn lacks<B: CommitBuffer>(&self, ix: PartitionIx, store: &Store<B>) -> u64 {
        self.0.lacks(ix, store)
    }

    /// See [`lags`](Current::lags).
    #[must_use]
    pub fn lags<B: CommitBuffer>(&self, now_ms: u64, store: &Store<B>) -> Lags {
        self.0.lags(now_ms, store)
    }

    /// See [`note_lost`](Current::note_lost).
    pub fn note_lost(&mut self, ix: PartitionIx, offset: i64, out: &mut Actions) {
        translate(out, |out| self.0.note_lost(ix, offset, out));
    }

    /// See [`lost`](Current::lost).
    pub fn lost(&self) -> impl Iterator<Item = (PartitionIx, PartitionKey)> {
        self.0.lost()
    }

    /// See [`set_throttle_rates`](Current::set_throttle_rates).
    pub fn set_throttle_rates(&mut self, rates: ThrottleRates) {
        self.0.set_throttle_rates(rates);
    }

    /// See [`set_throttled`](Current::set_throttled).
    pub fn set_throttled(&mut self, ix: PartitionIx, as_leader: bool, as_follower: bool) {
        self.0.set_throttled(ix, as_leader, as_follower);
    }

    /// See [`settle_quotas`](Current::settle_quotas).
    pub fn settle_quotas(&mut self, now_ms: u64, quotas: &mut Quotas) {
        self.0.settle_quotas(now_ms, quotas);
    }

    /// See [`resume_throttled`](Current::resume_throttled).
    pub fn resume_throttled<B: CommitBuffer>(
        &mut self,
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        translate(out, |out| self.0.resume_throttled((store, wall_ms), out));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_plane::partition::{self, Lane, PurgeOffset, fixture};

    #[test]
    fn the_released_machine_emits_released_actions_in_order() {
        let (current, mut store, logs) = fixture::broker(1, 1 << 20);
        let (mut replication, mut out) = (Replication(current), Actions::new());
        let leader = Leader { node: 2, shard: 0, lane: Lane::Tail };
        replication.assign(logs[0], Role::Follower { leader, epoch: 1, counts: true }, &mut store, &mut out);
        replication.connected(leader, true, &store);
        replication.flush(&store, &mut out);
        replication.close(logs[0], &mut out);
        translate(&mut out, |out| {
            out.push(partition::Action::PurgeOffset(1, PurgeOffset { slot: 1, offset: 9 }))
        });
        let [Action::Dial(dialled), Action::Ask(asked, Ask::Fetch(fetches)), Action::HangUp(left)] = &out[..]
        else {
            panic!("expected a dial, a fetch and a hang-up among {} actions", out.len())
        };
        assert_eq!([*dialled, *asked, *left], [leader; 3]);
        assert_eq!((fetches[0].key, fetches[0].offset), (fixture::key(0), 250));
    }
}
