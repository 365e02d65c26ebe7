//! How much is taken from leaders: no more than this broker's disk keeps up with, and for replicas out of sync no more than they
//! are allowed in a second.
//!
//! A leader sends only so much more than it has heard was taken. So it is slowed down by hearing of that later.

use super::action::{Action, Actions, Lane, Leader};
use super::link::Link;
use super::pending::Pending;
use super::position::AppendPosition;
use super::receipts::Receipts;
use super::replication::{Replication, Settings};
use ringlog_storage::store::{Store, VolumeIx};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::{BTreeMap, VecDeque};

/// Of the window, the part after which a follower says what it took although nothing became durable.
const TOLD_PART: u64 = 16;
/// What was not taken of a limit on the rate is not kept longer than this, ms.
const LIMIT_MS: u64 = 1_000;

/// Whether the logs of followers may grow in a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Space {
    #[default]
    Available,
    /// The only volume is full. Its followers hold their records, which stops the leaders.
    Full,
    /// One of several volumes is full or hangs. It must not use up the windows that it shares with the others, so its followers drop
    /// their records, and its unwritten bytes do not count.
    Isolated,
}

/// How much of a full volume's reserve a follower's records may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReserveUse {
    None,
    CoordinatorPart,
    /// They are needed to end transactions.
    All,
}

/// What followers have appended in one volume.
#[derive(Debug, Default)]
struct VolumeIntake {
    space: Space,
    /// Whether the coordinators' part of the reserve is used up.
    is_exhausted: bool,
    /// Whether that has just ended.
    must_resume: bool,
    /// The appends that are not durable yet: frame, lane and bytes.
    unwritten: VecDeque<(AppendPosition, Lane, u64)>,
    unwritten_bytes: u64,
    /// Those of them that replicas out of sync have copied.
    copied_bytes: u64,
    /// Copied bytes that have become durable, until the host takes the count.
    durable_copied_bytes: u64,
}

/// See the file's documentation.
#[derive(Debug)]
pub(crate) struct Intake {
    /// By volume. It grows on first use.
    volumes: Vec<VolumeIntake>,
    /// Bytes that replicas out of sync may take until the next look.
    allowed: u64,
    looked_ms: u64,
    /// Leaders that have yet to hear of something that was taken.
    pub(super) held_back: Pending<Leader>,
    /// Empty between two reports: their leaders, with the bytes that are not acknowledged yet.
    reported: Vec<(u64, Leader)>,
    pub receipts: Receipts,
}

impl Intake {
    /// Nothing was taken yet. Replicas out of sync may take so many bytes a second.
    pub fn new(bytes_per_s: u64) -> Intake {
        Intake {
            volumes: Vec::new(),
            allowed: bytes_per_s,
            looked_ms: 0,
            held_back: Pending::default(),
            reported: Vec::new(),
            receipts: Receipts::default(),
        }
    }

    /// Replicas out of sync may take so many bytes a second from now on. That holds at once: the next look may come only after
    /// somebody was held back.
    pub fn limit(&mut self, bytes_per_s: u64) {
        self.allowed = self.allowed.min(bytes_per_s);
    }

    /// Allows replicas out of sync what is due since the last look.
    pub fn look(&mut self, now_ms: u64, bytes_per_s: u64) {
        let since_ms = (now_ms - std::mem::replace(&mut self.looked_ms, now_ms)).min(LIMIT_MS);
        self.allowed = bytes_per_s.saturating_mul(since_ms) / 1_000;
    }

    fn volume_mut(&mut self, volume: VolumeIx) -> &mut VolumeIntake {
        if self.volumes.len() <= volume.index() {
            self.volumes.resize_with(volume.index() + 1, VolumeIntake::default);
        }
        &mut self.volumes[volume.index()]
    }

    #[inline]
    pub(super) fn space(&self, volume: VolumeIx) -> Space {
        self.volumes.get(volume.index()).map_or(Space::Available, |volume| volume.space)
    }

    /// Sets whether the coordinators' part of a volume's reserve is used up. [`set_room`](Self::set_room) follows.
    #[inline]
    pub fn set_exhausted(&mut self, volume: VolumeIx, is_exhausted: bool) {
        let volume = self.volume_mut(volume);
        volume.must_resume |= std::mem::replace(&mut volume.is_exhausted, is_exhausted) && !is_exhausted;
    }

    /// Sets whether one of `volumes` has room. Returns whether it accepts records that it has refused so far.
    #[inline]
    pub(super) fn set_room(&mut self, volume: VolumeIx, has_room: bool, volumes: usize) -> bool {
        let space = match has_room {
            true => Space::Available,
            false if volumes == 1 => Space::Full,
            false => Space::Isolated,
        };
        let volume = self.volume_mut(volume);
        let has_changed = std::mem::replace(&mut volume.space, space) != space;
        std::mem::take(&mut volume.must_resume) || (has_changed && has_room)
    }

    /// Whether a full volume accepts records into its reserve. No window limits them in an isolated one.
    pub fn has_reserve(&self, volume: VolumeIx, reserve_use: ReserveUse, settings: &Settings) -> bool {
        let volume = &self.volumes[volume.index()];
        let is_allowed = match reserve_use {
            ReserveUse::None => false,
            ReserveUse::CoordinatorPart => !volume.is_exhausted,
            ReserveUse::All => true,
        };
        is_allowed && (volume.space != Space::Isolated || volume.unwritten_bytes <= settings.window_bytes)
    }

    fn counted(&self) -> impl Iterator<Item = &VolumeIntake> {
        self.volumes.iter().filter(|volume| volume.space != Space::Isolated)
    }

    /// The bytes that replicas out of sync have copied, and that are not durable yet.
    pub fn copied_bytes(&self) -> u64 {
        self.counted().map(|volume| volume.copied_bytes).sum()
    }

    /// Records that came on this lane were appended.
    #[inline]
    pub fn note_append(&mut self, volume: VolumeIx, frame: AppendPosition, lane: Lane, bytes: u64) {
        let volume = self.volume_mut(volume);
        volume.unwritten.push_back((frame, lane, bytes));
        volume.unwritten_bytes += bytes;
        volume.copied_bytes += if lane == Lane::CatchUp { bytes } else { 0 };
    }

    /// Removes the appends that have become durable. Returns whether there were any.
    fn note_durable<B: CommitBuffer>(&mut self, store: &Store<B>) -> bool {
        let mut any = false;
        for volume in &mut self.volumes {
            while let Some((_, lane, bytes)) =
                volume.unwritten.pop_front_if(|(frame, ..)| frame.is_durable(store))
            {
                any = true;
                volume.unwritten_bytes -= bytes;
                if lane == Lane::CatchUp {
                    volume.copied_bytes -= bytes;
                    volume.durable_copied_bytes += bytes;
                }
            }
        }
        any
    }

    /// Of how many bytes leaders may hear now: each one that a replica in sync follows, and all others together.
    fn room(&self, settings: &Settings) -> (u64, u64) {
        let budget = settings.all_windows_bytes / if self.receipts.is_any_late() { 2 } else { 1 };
        if self.counted().map(|volume| volume.unwritten_bytes).sum::<u64>() > budget {
            return (0, 0);
        }
        // What producers wait for is written behind what was copied before it: so no more than a window of that may wait for the
        // disk. Once none does, leaders hear of all that was taken: after a batch larger than the window a part is not enough.
        let room = match self.copied_bytes() {
            0 => u64::MAX,
            copied => settings.window_bytes.saturating_sub(copied),
        };
        (u64::MAX, room.min(self.allowed))
    }

    /// Sends the pending messages to these leaders. `paced_bytes` wait in memory for their turn as copies.
    pub(super) fn report(
        &mut self,
        leaders: impl Iterator<Item = Leader>,
        links: &mut BTreeMap<Leader, Link>,
        settings: &Settings,
        paced_bytes: u64,
        out: &mut Actions,
    ) {
        let untold = |leader: Leader| links.get(&leader).map(|link| (link.untold(), leader));
        self.reported.extend(leaders.filter_map(untold));
        // Those of whom least was taken come first: what they leave of their shares goes to the others.
        self.reported.sort_unstable();
        let mut sharing =
            self.reported.iter().filter(|(_, leader)| leader.lane == Lane::CatchUp).count() as u64;
        let (most, mut room) = self.room(settings);
        if paced_bytes > settings.all_windows_bytes {
            room = 0;
        }
        for (untold, leader) in self.reported.drain(..) {
            let link = links.get_mut(&leader).expect("looked at above");
            let allowed = if leader.lane == Lane::Tail { most } else { room / sharing };
            link.say(settings.window_bytes / TOLD_PART, allowed, |ask| out.push(Action::Ask(leader, ask)));
            if leader.lane == Lane::CatchUp {
                let told = untold - link.untold();
                sharing -= 1;
                room -= told;
                self.allowed -= told;
            }
            if allowed < untold {
                self.held_back.insert(leader);
            }
        }
    }
}

impl Replication {
    /// Whether leaders are asked for what replicas out of sync lack.
    #[must_use]
    #[inline]
    pub fn is_copying(&self) -> bool {
        self.links.iter().any(|(leader, link)| leader.lane == Lane::CatchUp && !link.slots.is_empty())
    }

    /// The bytes of replicas out of sync that have become durable since the last call.
    #[inline]
    pub(crate) fn take_copied_bytes(&mut self, volume: VolumeIx) -> u64 {
        self.intake
            .volumes
            .get_mut(volume.index())
            .map_or(0, |volume| std::mem::take(&mut volume.durable_copied_bytes))
    }

    pub(super) fn note_durable<B: CommitBuffer>(&mut self, store: &Store<B>) {
        if self.intake.note_durable(store) {
            self.talkative.extend(self.intake.held_back.drain());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Ask, Head, Mark, Role, fixture};
    use super::*;

    const COPIED: Leader = Leader { node: 2, shard: 0, lane: Lane::CatchUp };
    const TAIL: Leader = Leader { lane: Lane::Tail, ..COPIED };
    const WINDOW_BYTES: u64 = 4_096;

    /// Follows a partition of each of these leaders, to which it is connected.
    fn follower(leaders: &[Leader]) -> (Replication, Store<Vec<u8>>) {
        let (mut replication, mut store, partitions) = fixture::broker(leaders.len() as i32, 4_096);
        replication.configure(Settings { window_bytes: WINDOW_BYTES, ..replication.settings });
        for (leader, ix) in leaders.iter().zip(partitions) {
            let role = Role::Follower { leader: *leader, epoch: 1, counts: true };
            replication.assign(ix, role, &mut store, &mut Actions::new());
            replication.connected(*leader, true, &store);
        }
        (replication, store)
    }

    /// Takes a batch that is larger than the window from a leader. Returns its size.
    fn take(replication: &mut Replication, store: &mut Store<Vec<u8>>, leader: Leader) -> u64 {
        let (slot, ix) = replication.links[&leader].slots.iter().min().unwrap();
        let head = Head { slot: *slot, mark: Mark { high_watermark: 0, log_start: 0 } };
        let batch = fixture::batch(store.end_offset(*ix), 5_000);
        replication.take_records(leader, head, &batch, (store, 1), &mut Actions::new());
        batch.len() as u64
    }

    /// The disk has all of it.
    fn commit(store: &mut Store<Vec<u8>>) {
        while let Some(submission) = store.next_commit() {
            store.commit_written(submission.commit);
        }
    }

    /// The leaders that hear now how many bytes were taken, with that.
    fn told(replication: &mut Replication, store: &Store<Vec<u8>>) -> Vec<(Leader, u64)> {
        let mut out = Actions::new();
        replication.flush(store, &mut out);
        let told = out.iter().filter_map(|action| match action {
            Action::Ask(leader, Ask::Ends { taken, .. }) => Some((*leader, *taken)),
            _ => None,
        });
        told.collect()
    }

    #[test]
    fn copies_wait_for_the_disk_before_the_tail_does() {
        let (mut replication, mut store) = follower(&[COPIED, TAIL]);
        let size = take(&mut replication, &mut store, COPIED);
        take(&mut replication, &mut store, TAIL);
        assert_eq!(told(&mut replication, &store), [(TAIL, size)]);
        commit(&mut store);
        assert_eq!(told(&mut replication, &store), [(COPIED, size)]);
        // So much waits in all that nobody goes on.
        replication.configure(Settings { all_windows_bytes: WINDOW_BYTES, ..replication.settings });
        take(&mut replication, &mut store, TAIL);
        assert!(told(&mut replication, &store).is_empty());
        commit(&mut store);
        assert_eq!(told(&mut replication, &store), [(TAIL, 2 * size)]);
    }

    #[test]
    fn leaders_share_what_replicas_out_of_sync_may_take() {
        let leaders = [COPIED, Leader { node: 3, ..COPIED }];
        let (mut replication, mut store) = follower(&leaders);
        replication.configure(Settings { catch_up_bytes_per_s: 8_000, ..replication.settings });
        for leader in leaders {
            take(&mut replication, &mut store, leader);
        }
        commit(&mut store);
        assert_eq!(told(&mut replication, &store), leaders.map(|leader| (leader, 4_000)));
        replication.look(100, |_| None, &mut store, &mut Actions::new());
        assert_eq!(told(&mut replication, &store), leaders.map(|leader| (leader, 4_400)));
    }

    /// Nothing is looked at on a broker that leads nothing, until somebody is held back.
    #[test]
    fn a_limit_holds_before_the_next_look() {
        let (mut replication, mut store) = follower(&[COPIED]);
        take(&mut replication, &mut store, COPIED);
        commit(&mut store);
        assert!(!replication.is_restless());
        replication.configure(Settings { catch_up_bytes_per_s: 1_000, ..replication.settings });
        assert_eq!(told(&mut replication, &store), [(COPIED, 1_000)]);
        assert!(replication.is_restless());
    }
}
