//! The requests that wait for an offset of a partition, or for a frame of the WAL.

use super::effect::{Effect, Outbox};
use super::import::Written;
use super::retention::Deletion;
use super::{Ack, Acks, Host, Map, Origin, PartitionTable};
use crate::base::deadlines::Deadlines;
use crate::data_plane::call::Marker;
use crate::data_plane::partition::WalPosition;
use ringlog_storage::store::{PartitionIx, Store, VolumeIx};
use std::collections::VecDeque;

/// Unused lists that are kept for reuse.
const SPARE_MAX: usize = 1024;

/// An offset of a partition that a request can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// Records below it are on this broker's disk.
    Durable,
    /// Records below it are committed: every replica in the ISR has them.
    HighWatermark,
    /// Records below it are deleted on every replica that may become leader.
    LowWatermark,
}

impl Until {
    pub(super) const ALL: [Until; 3] = [Until::Durable, Until::HighWatermark, Until::LowWatermark];
}

/// What continues when an offset is reached.
pub(super) enum Waiter<H: Host> {
    Append(PendingAck<H>),
    Deletion(Deletion<H>),
    Import(Written<H>),
    /// A queued import that fills a long gap.
    ImportGap,
    /// A coordinator that has loaded the log.
    Coordinator,
    /// Share partitions that wait for records.
    Growth,
}

/// What continues when a WAL frame is durable.
pub(super) enum WalWaiter<H: Host> {
    Deletion(PartitionIx, Deletion<H>),
    Import(PartitionIx, Written<H>),
}

/// An append whose response is held back.
pub(super) struct PendingAck<H: Host> {
    /// Whether the acknowledgement is only right if no other broker has continued the log.
    pub confirms_leadership: bool,
    pub origin: Origin<H::AppendToken>,
    pub acks: Acks,
    pub ack: Ack,
    /// The request memory that the batch still holds.
    pub request_bytes: usize,
}

pub(super) struct Entry<H: Host> {
    pub offset: i64,
    pub deadline_ms: Option<u64>,
    pub waiter: Waiter<H>,
}

/// Identifies the entries that a deadline belongs to.
pub(super) type Position = (PartitionIx, Until, i64);

struct PartitionWaits<H: Host> {
    /// Indexed by [`Until`]. Each list is sorted by offset.
    lists: [VecDeque<Entry<H>>; 3],
    /// Long polls. Any change of the high watermark wakes all of them.
    polls: Vec<H::WaitToken>,
    /// The high watermark when the oldest of them began to wait.
    polled_offset: i64,
}

impl<H: Host> PartitionWaits<H> {
    fn is_empty(&self) -> bool {
        self.lists.iter().all(VecDeque::is_empty) && self.polls.is_empty()
    }
}

pub(super) struct Waits<H: Host> {
    partitions: Map<PartitionIx, PartitionWaits<H>>,
    /// A partition gives up its lists when its last wait completes, and the next one reuses them. With thousands of active
    /// partitions, this keeps the map and the lists in the CPU's cache.
    spare: Vec<PartitionWaits<H>>,
    /// Sorted by volume and LSN.
    wal: VecDeque<(WalPosition, WalWaiter<H>)>,
    /// The deletions that wait until a move no longer pauses their log, or for a backup's lease.
    paused: Vec<(PartitionIx, Deletion<H>)>,
    deadlines: Deadlines<Position>,
}

impl<H: Host> Default for Waits<H> {
    fn default() -> Waits<H> {
        Waits {
            partitions: Map::default(),
            spare: Vec::new(),
            wal: VecDeque::new(),
            paused: Vec::new(),
            deadlines: Deadlines::default(),
        }
    }
}

/// Whether no entry at a position can be left.
fn is_over<H: Host>(
    partitions: &Map<PartitionIx, PartitionWaits<H>>,
    (ix, until, offset): &Position,
) -> bool {
    let first = partitions.get(ix).and_then(|waits| waits.lists[*until as usize].front());
    first.is_none_or(|first| first.offset > *offset)
}

impl<H: Host> Waits<H> {
    fn of(&mut self, ix: PartitionIx) -> &mut PartitionWaits<H> {
        let empty = || PartitionWaits { lists: Default::default(), polls: Vec::new(), polled_offset: 0 };
        self.partitions.entry(ix).or_insert_with(|| self.spare.pop().unwrap_or_else(empty))
    }

    fn list_mut(&mut self, ix: PartitionIx, until: Until) -> Option<&mut VecDeque<Entry<H>>> {
        self.partitions.get_mut(&ix).map(|waits| &mut waits.lists[until as usize])
    }

    pub fn len(&self, ix: PartitionIx, until: Until) -> usize {
        self.partitions.get(&ix).map_or(0, |waits| waits.lists[until as usize].len())
    }

    /// Whether this marker is in the log and waits for its commit.
    pub fn has_marker(&self, ix: PartitionIx, marker: &Marker) -> bool {
        let mut entries = self.partitions.get(&ix).into_iter().flat_map(|waits| waits.lists.iter().flatten());
        entries.any(|entry| matches!(&entry.waiter, Waiter::Append(PendingAck { origin: Origin::Marker(it), .. }) if **it == *marker))
    }

    #[inline]
    pub fn insert(&mut self, ix: PartitionIx, until: Until, entry: Entry<H>) {
        assert!(until != Until::Durable || entry.deadline_ms.is_none(), "the local write has no timeout");
        let list = &mut self.of(ix).lists[until as usize];
        // Only a duplicate or a deletion waits for an offset below the last one.
        if list.back().is_none_or(|last| last.offset <= entry.offset) {
            list.push_back(entry);
        } else {
            list.insert(list.partition_point(|other| other.offset <= entry.offset), entry);
        }
    }

    /// Takes the first entry, if its offset is at most `reached`.
    #[inline]
    pub fn pop_reached(&mut self, ix: PartitionIx, until: Until, reached: i64) -> Option<Waiter<H>> {
        let waits = self.partitions.get_mut(&ix)?;
        let entry = waits.lists[until as usize].pop_front_if(|first| first.offset <= reached)?;
        let next = waits.lists[until as usize].front();
        assert!(next.is_none_or(|next| next.offset >= entry.offset), "waits complete in offset order");
        if waits.is_empty() {
            let unused = self.partitions.remove(&ix);
            self.spare.extend(unused.filter(|_| self.spare.len() < SPARE_MAX));
        }
        Some(entry.waiter)
    }

    /// Takes the entries that `selects` accepts.
    pub fn take(
        &mut self,
        ix: PartitionIx,
        until: Until,
        selects: impl Fn(&Waiter<H>) -> bool,
    ) -> VecDeque<Entry<H>> {
        let Some(list) = self.list_mut(ix, until) else { return VecDeque::new() };
        let (taken, left) = std::mem::take(list).into_iter().partition(|entry| selects(&entry.waiter));
        *list = left;
        taken
    }

    /// Releases the request memory of the appends that wait for an offset up to `limit`.
    pub fn release_memory(&mut self, limit: impl Fn(PartitionIx) -> i64, out: &mut Outbox<H>) {
        for (ix, waits) in &mut self.partitions {
            let limit = limit(*ix);
            for entry in
                waits.lists.iter_mut().flat_map(|list| list.iter_mut().take_while(|it| it.offset <= limit))
            {
                if let Waiter::Append(PendingAck { origin: Origin::Client(token), request_bytes, .. }) =
                    &mut entry.waiter
                {
                    // The entry itself stays charged.
                    let bytes = std::mem::take(request_bytes).saturating_sub(size_of::<Entry<H>>());
                    if bytes > 0 {
                        out.push(Effect::ReleaseMemory(token.clone(), bytes));
                    }
                }
            }
        }
    }

    pub fn partitions(&self) -> Vec<PartitionIx> {
        self.partitions.keys().copied().collect()
    }

    /// Forgets a deleted partition.
    pub fn remove(&mut self, ix: PartitionIx) {
        if let Some(waits) = self.partitions.remove(&ix) {
            assert!(waits.is_empty(), "no token is dropped");
        }
    }

    /// Adds a deadline. Returns whether it is the earliest.
    pub fn add_deadline(&mut self, deadline_ms: u64, position: Position) -> bool {
        let is_earliest = self.next_deadline().is_none_or(|first_ms| deadline_ms < first_ms);
        self.deadlines.add(deadline_ms, position, |position| is_over(&self.partitions, position));
        is_earliest
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.deadlines.next_deadline()
    }

    /// Takes the deadlines that have passed.
    pub fn take_due(&mut self, now_ms: u64) -> Vec<Position> {
        self.deadlines.due(now_ms, |position| is_over(&self.partitions, position))
    }

    /// Takes an entry at a position whose deadline has passed. A duplicate has the offset of its original, but a deadline
    /// of its own.
    pub fn pop_expired(&mut self, (ix, until, offset): Position, now_ms: u64) -> Option<Waiter<H>> {
        let list = self.list_mut(ix, until)?;
        let first = list.partition_point(|entry| entry.offset < offset);
        let mut same_offset = list.range(first..).take_while(|entry| entry.offset == offset);
        let at = same_offset.position(|entry| entry.deadline_ms.is_some_and(|at| at <= now_ms))?;
        Some(list.remove(first + at)?.waiter)
    }

    #[inline]
    pub fn add_poll(&mut self, ix: PartitionIx, high_watermark: i64, token: H::WaitToken) {
        let waits = self.of(ix);
        if waits.polls.is_empty() {
            waits.polled_offset = high_watermark;
        }
        waits.polls.push(token);
    }

    pub fn polls(&self, ix: PartitionIx) -> usize {
        self.partitions.get(&ix).map_or(0, |waits| waits.polls.len())
    }

    /// The high watermark that a partition's long polls have seen, if there are any.
    pub fn polled_offset(&self, ix: PartitionIx) -> Option<i64> {
        self.partitions.get(&ix).filter(|waits| !waits.polls.is_empty()).map(|waits| waits.polled_offset)
    }

    pub fn take_polls(&mut self, ix: PartitionIx) -> impl Iterator<Item = H::WaitToken> {
        self.partitions.get_mut(&ix).into_iter().flat_map(|waits| waits.polls.drain(..))
    }

    pub fn cancel_polls(&mut self, ix: PartitionIx, selects: impl Fn(&H::WaitToken) -> bool) {
        if let Some(waits) = self.partitions.get_mut(&ix) {
            waits.polls.retain(|token| !selects(token));
        }
    }

    pub fn insert_wal(&mut self, frame: WalPosition, waiter: WalWaiter<H>) {
        self.wal.insert(self.wal.partition_point(|(other, _)| *other <= frame), (frame, waiter));
    }

    /// Takes the first waiter of a volume, if its frame is durable.
    #[inline]
    pub fn pop_wal(&mut self, volume: VolumeIx, store: &Store<H::Buffer>) -> Option<WalWaiter<H>> {
        let first = self.wal.partition_point(|(frame, _)| frame.volume < volume);
        self.wal.get(first).filter(|(frame, _)| frame.is_durable(store))?;
        Some(self.wal.remove(first)?.1)
    }

    pub fn insert_paused(&mut self, ix: PartitionIx, deletion: Deletion<H>) {
        self.paused.push((ix, deletion));
    }

    pub fn take_paused(&mut self, ix: PartitionIx) -> Vec<Deletion<H>> {
        self.paused.extract_if(.., |(other, _)| *other == ix).map(|(_, deletion)| deletion).collect()
    }

    pub fn take_postponed(&mut self) -> Vec<(PartitionIx, Deletion<H>)> {
        self.paused.extract_if(.., |(_, deletion)| deletion.postponed_until_ms.is_some()).collect()
    }

    pub fn check(&self, table: &PartitionTable) {
        self.deadlines.check();
        assert!(self.spare.len() <= SPARE_MAX && self.spare.iter().all(PartitionWaits::is_empty));
        assert!(self.wal.iter().is_sorted_by_key(|(frame, _)| *frame));
        assert!(self.paused.iter().all(|(ix, _)| table.leader(*ix).is_ok()), "only a leader deletes records");
        for (ix, waits) in &self.partitions {
            let partition = table.get(*ix).expect("nothing waits on a deleted partition");
            for list in &waits.lists {
                assert!(list.is_empty() || partition.is_leader, "only long polls wait on a follower");
                assert!(list.iter().is_sorted_by_key(|entry| entry.offset));
            }
        }
    }
}
