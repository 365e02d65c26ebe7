//! All replicas of a shard, as one machine.

use super::Map;
use super::action::{Actions, Leader};
use super::following::{Following, Stage};
use super::intake::{Intake, ReserveUse};
use super::lag::Delays;
use super::leadership::Leadership;
use super::link::Link;
use super::message::Mark;
use super::mutant::{self, Mutant};
use super::pacing::Pacing;
use super::pending::Pending;
use super::policy::Policy;
use super::position::WalPosition;
use super::repair::Lost;
use super::seed::{Archived, Presence};
use super::source::{Source, Window};
use super::steps::{self, Reset, Steps};
use super::throttle::Throttle;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{Event, PartitionIx, Store, VolumeIx};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::{BTreeMap, BTreeSet};

/// Between two looks at who is late, ms.
pub const LOOK_MS: u64 = 100;
/// Of the window, the part that each connection has, however many there are: more than what a follower takes untold.
const LEAST_PART: u64 = 8;

/// What holds for all partitions.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// `replica.lag.time.max.ms`: who has not reached for so long what the log had is not in sync.
    pub lag_ms: u64,
    /// Most bytes of records under way to one follower, unless a long link needs more. So many that replicas out of sync copied
    /// may wait for this broker's disk before their leaders send no more.
    pub window_bytes: u64,
    /// Bytes of records under way to all of them, where each then has an eighth of its window at least. So many may wait for
    /// this broker's disk before its leaders send no more.
    pub all_windows_bytes: u64,
    /// Bytes a second that all replicas out of sync take together, throttled or not. The broker sets no such limit.
    pub catch_up_bytes_per_s: u64,
    /// `replica.fetch.max.bytes`: most records sent of one partition before the next has its turn, but for a larger batch.
    pub read_bytes: usize,
    /// Watermarks are told at once, because consumers read at followers. Else they go with records, or at the next look.
    pub marks_at_once: bool,
}

/// A led partition.
#[derive(Debug)]
pub(super) struct Led {
    pub leads: Leadership,
    /// Connection and slot of each follower.
    pub followers: Vec<(u64, u64)>,
    /// The newest fetch of each broker: its registration and the slot.
    pub newest: BTreeMap<i32, (i64, u64)>,
    /// Since when expired tombstones have waited for each follower that is not connected.
    pub absent_since_ms: BTreeMap<i32, u64>,
}

#[derive(Debug)]
pub(super) enum Place {
    Idle,
    Leading(Box<Led>),
    Following(Following),
}

#[derive(Debug)]
pub(super) struct Replica {
    pub key: PartitionKey,
    /// `ringlog.durability=async`: what is in memory counts.
    pub in_memory: bool,
    pub reserve_use: ReserveUse,
    pub place: Place,
    /// While another broker leads, or none.
    pub high_watermark: i64,
    /// The watermark has moved since it was noted in the log.
    pub is_moved: bool,
    /// The frame behind which the log starts where it does.
    pub start_frame: WalPosition,
    /// The last epoch whose leader was told of the log, or -1.
    pub told_epoch: i32,
    pub archive: Option<Archived>,
    pub policy: Policy,
}

impl Replica {
    /// Whether records count that are only in memory. They do once the disk says so: after a crash it must be known that some
    /// may be missing, whatever the topic asks for by then.
    pub(super) fn counts_in_memory<B: CommitBuffer>(&self, ix: PartitionIx, store: &Store<B>) -> bool {
        let is_said =
            store.in_memory_since(ix).is_some_and(|lsn| WalPosition::of(ix, lsn, store).is_durable(store));
        self.in_memory && (is_said || mutant::on(Mutant::MemoryForgotten))
    }

    /// Where the records end that count.
    pub(super) fn end<B: CommitBuffer>(&self, ix: PartitionIx, store: &Store<B>) -> i64 {
        if self.counts_in_memory(ix, store) { store.async_end_offset(ix) } else { store.durable_offset(ix) }
    }

    /// What the followers of a led partition are told with its records.
    pub(super) fn mark<B: CommitBuffer>(&self, ix: PartitionIx, store: &Store<B>) -> Mark {
        let Place::Leading(led) = &self.place else { panic!("a slot belongs to a led partition") };
        let high_watermark = led.leads.high_watermark().clamp(store.start_offset(ix), store.end_offset(ix));
        Mark { high_watermark, log_start: led.leads.log_start() }
    }

    /// Whether nobody counts on a followed log, nor can come to in this epoch: its leader was told nothing of it.
    pub(super) fn is_out(&self) -> bool {
        let Place::Following(following) = &self.place else { return false };
        !following.counts && !self.policy.is_witness && self.told_epoch < following.epoch
    }

    fn note_in_memory<B: CommitBuffer>(&self, ix: PartitionIx, store: &mut Store<B>) {
        if !mutant::on(Mutant::MemoryForgotten) {
            store.note_in_memory(ix, self.in_memory);
        }
    }
}

/// See the module's documentation.
///
/// Contract: what happens comes in by the methods, each with the shard's store; what is to be done is appended to the
/// caller's queue. [`flush`](Replication::flush) once after whatever came together, [`look`](Replication::look) every
/// [`LOOK_MS`].
#[derive(Debug)]
pub struct Replication {
    pub(super) me: i32,
    pub(super) settings: Settings,
    pub(super) replicas: Map<PartitionIx, Replica>,
    pub(super) links: BTreeMap<Leader, Link>,
    pub(super) next_slot: u64,
    pub(super) sources: BTreeMap<u64, Source>,
    /// Links and sources that may have something to say.
    pub(super) talkative: Pending<Leader>,
    pub(super) ready: Pending<u64>,
    /// Led partitions with somebody behind or out of sync.
    pub(super) restless: BTreeSet<PartitionIx>,
    /// Partitions whose watermark has moved since it was noted in their log.
    pub(super) moved: Vec<PartitionIx>,
    pub(super) steps: Steps,
    /// Partitions of which records cannot be read.
    pub(super) lost: BTreeMap<PartitionIx, Lost>,
    /// The results of [`CheckArchive`](super::Action::CheckArchive). The caller removes them before they are stale.
    pub(crate) presences: BTreeMap<PartitionIx, Presence>,
    /// Watermarks that went with no records are told with this flush.
    pub(super) are_marks_due: bool,
    pub(crate) intake: Intake,
    pub(super) throttle: Throttle,
    pub(super) pacing: Pacing,
    /// Log starts that leaders are told once they are on the disk, with the frame that says so.
    pub(super) starts: BTreeSet<(WalPosition, PartitionIx, i64)>,
    /// Partitions that are no replicas any more, and whose logs go at the next looks.
    pub(super) removed: BTreeSet<PartitionIx>,
    pub(super) delays: Delays,
}

impl Replication {
    /// Of a broker's shard, with no partitions.
    #[must_use]
    pub fn new(me: i32, settings: Settings) -> Replication {
        Replication {
            me,
            settings,
            replicas: Map::default(),
            links: BTreeMap::new(),
            next_slot: 0,
            sources: BTreeMap::new(),
            talkative: Pending::default(),
            ready: Pending::default(),
            restless: BTreeSet::new(),
            moved: Vec::new(),
            steps: Steps::default(),
            lost: BTreeMap::new(),
            presences: BTreeMap::new(),
            are_marks_due: false,
            intake: Intake::new(settings.catch_up_bytes_per_s),
            throttle: Throttle::default(),
            pacing: Pacing::default(),
            starts: BTreeSet::new(),
            removed: BTreeSet::new(),
            delays: Delays::new(),
        }
    }

    /// Bytes of records under way to each follower.
    #[inline]
    pub(super) fn window(&self) -> Window {
        let most = self.settings.window_bytes;
        let share = self.settings.all_windows_bytes / (self.sources.len() as u64).max(1);
        let max = share.max(most / LEAST_PART);
        Window { min: max.min(most), max }
    }

    /// Settings have changed.
    pub fn configure(&mut self, settings: Settings) {
        self.settings = settings;
        self.intake.limit(settings.catch_up_bytes_per_s);
    }

    /// A partition of this shard has several replicas from now on. Where this broker has led it alone until now, consumers may
    /// have read all of it. What lies on the disk at a start proves nothing, for others may not have it.
    pub fn open<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        key: PartitionKey,
        was_alone: bool,
        store: &mut Store<B>,
    ) {
        if was_alone {
            store.note_high_watermark(ix, store.durable_offset(ix));
        }
        // A paused log has not recorded it.
        let is_moved = was_alone && store.is_paused(ix);
        self.moved.extend(is_moved.then_some(ix));
        let high_watermark = if is_moved { store.durable_offset(ix) } else { store.high_watermark(ix) };
        let new = Replica {
            key,
            in_memory: false,
            reserve_use: ReserveUse::None,
            place: Place::Idle,
            high_watermark,
            is_moved,
            start_frame: WalPosition::last(ix, store),
            told_epoch: -1,
            archive: None,
            policy: Policy::default(),
        };
        assert!(self.replicas.insert(ix, new).is_none(), "a partition is opened once");
    }

    /// Lets a follower append to a partition while the disk is down to its reserve.
    pub(crate) fn allow_reserve(&mut self, ix: PartitionIx, reserve_use: ReserveUse) {
        self.replicas.get_mut(&ix).expect("the partition is open").reserve_use = reserve_use;
    }

    /// Precedes [`assign`](Self::assign), which passes the policy to a leadership together with the ISR that it is for.
    pub(crate) fn set_policy<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        policy: Policy,
        store: &mut Store<B>,
    ) {
        store.set_quorum_durability(ix, policy.one_may_lag);
        self.replicas.get_mut(&ix).expect("the partition is open").policy = policy;
    }

    /// A partition was deleted.
    pub fn close(&mut self, ix: PartitionIx, out: &mut Actions) {
        self.leave(ix, out);
        self.set_throttled(ix, false, false);
        self.lost.remove(&ix);
        self.removed.remove(&ix);
        self.replicas.remove(&ix);
    }

    /// Whether records count as soon as they are in memory.
    pub fn set_in_memory<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        in_memory: bool,
        store: &mut Store<B>,
        out: &mut Actions,
    ) {
        let Some(replica) = self.replicas.get_mut(&ix) else { return };
        let was = std::mem::replace(&mut replica.in_memory, in_memory);
        replica.note_in_memory(ix, store);
        if was != in_memory {
            self.note_own(ix, store, out);
        }
    }

    /// A leader is connected, or not any more. Partitions are asked for anew.
    pub fn connected<B: CommitBuffer>(&mut self, leader: Leader, is_up: bool, store: &Store<B>) {
        steps::reset_link(self, leader, Reset::new(is_up), store);
    }

    /// Whether a connection to this leader is wanted.
    #[must_use]
    pub fn wants(&self, leader: Leader) -> bool {
        self.links.contains_key(&leader)
    }

    /// The partition that a leader means by a slot.
    #[must_use]
    pub fn followed(&self, leader: Leader, slot: u64) -> Option<PartitionKey> {
        let ix = self.links.get(&leader)?.slots.get(&slot)?;
        self.replicas.get(ix).map(|replica| replica.key)
    }

    /// Sets whether a volume has room for the records of followers.
    pub fn set_room<B: CommitBuffer>(
        &mut self,
        volume: VolumeIx,
        has_room: bool,
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        if !self.intake.set_room(volume, has_room, store.volumes().count()) {
            return;
        }
        for ix in
            self.replicas.keys().copied().filter(|ix| store.volume_of(*ix) == volume).collect::<Vec<_>>()
        {
            self.go_on(ix, store, wall_ms, out);
        }
    }

    /// Something happened in the store.
    pub fn note_event<B: CommitBuffer>(
        &mut self,
        event: Event,
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        match event {
            Event::Durable(ix) => {
                self.note_own(ix, store, out);
                if let Some(replica) = self.replicas.get(&ix).filter(|_| !store.is_truncating(ix)) {
                    self.note_end(ix, replica.end(ix, store));
                }
            }
            Event::BlockLoaded(ix) => self.go_on(ix, store, wall_ms, out),
            Event::Truncated(ix) => {
                if let Some(replica) = self.replicas.get(&ix) {
                    replica.note_in_memory(ix, store);
                }
                self.note_cut(ix, store, wall_ms, out);
            }
            Event::TruncationFailed(ix) => {
                self.note_lost(ix, store.start_offset(ix), out);
                // Unless all of the log goes now, the leader is asked where to cut once something has changed.
                if !self.repair(ix, store) {
                    self.set_stage(ix, Stage::Cuts);
                }
            }
            Event::Offline(ix) => {
                self.note_lost(ix, store.end_offset(ix) - 1, out);
                self.resume(ix, store);
            }
        }
    }

    /// The offset below which consumers may read.
    #[must_use]
    pub fn high_watermark<B: CommitBuffer>(&self, ix: PartitionIx, store: &Store<B>) -> i64 {
        let known = match self.replicas.get(&ix).map(|replica| (&replica.place, replica.high_watermark)) {
            Some((Place::Leading(led), _)) => led.leads.high_watermark(),
            Some((_, known)) => known,
            None => 0,
        };
        known.clamp(store.start_offset(ix), store.end_offset(ix))
    }

    /// Notes in the logs how far consumers may read, where that has moved since: a start knows it at once then, before other
    /// replicas have told their ends.
    pub fn note_watermarks<B: CommitBuffer>(&mut self, store: &mut Store<B>) {
        for ix in std::mem::take(&mut self.moved) {
            let Some(replica) = self.replicas.get_mut(&ix) else { continue };
            replica.is_moved = store.is_paused(ix);
            if replica.is_moved {
                self.moved.push(ix);
            } else if !store.is_truncating(ix) {
                let offset = self.high_watermark(ix, store);
                store.note_high_watermark(ix, offset);
            }
        }
    }

    /// Whether this broker follows another one's log of the partition.
    #[must_use]
    pub fn is_following(&self, ix: PartitionIx) -> bool {
        matches!(self.replicas.get(&ix), Some(Replica { place: Place::Following(_), .. }))
    }

    /// The leadership of a partition, where this broker has it.
    #[must_use]
    #[inline]
    pub fn leadership(&self, ix: PartitionIx) -> Option<&Leadership> {
        match self.replicas.get(&ix).map(|replica| &replica.place) {
            Some(Place::Leading(led)) => Some(&led.leads),
            _ => None,
        }
    }

    /// Says what came together: records, marks, ends.
    #[inline]
    pub fn flush<B: CommitBuffer>(&mut self, store: &Store<B>, out: &mut Actions) {
        self.tell_starts(store);
        self.note_durable(store);
        if !self.talkative.is_empty() {
            let (leaders, paced_bytes) = (self.talkative.drain(), self.pacing.held_bytes);
            self.intake.report(leaders, &mut self.links, &self.settings, paced_bytes, out);
        }
        self.intake.receipts.flush(&self.replicas, &self.links, &self.settings, store, out);
        if !self.ready.is_empty() {
            let mut ready = std::mem::take(&mut self.ready);
            ready.drain().for_each(|number| self.send(number, store, out));
            ready.extend(self.ready.drain());
            self.ready = ready;
        }
        self.send_copies(store, out);
        self.are_marks_due = false;
    }

    /// Looks who is late or has caught up, and asks again where an answer is due. `serving` gives the epoch of the
    /// registration of a broker in service.
    pub fn look<B: CommitBuffer>(
        &mut self,
        now_ms: u64,
        serving: impl Fn(i32) -> Option<i64>,
        store: &mut Store<B>,
        out: &mut Actions,
    ) {
        self.give_up(store);
        self.review_copies();
        self.intake.look(now_ms, self.settings.catch_up_bytes_per_s);
        self.talkative.extend(self.intake.held_back.drain());
        self.steps.begin_check();
        steps::step(self, now_ms, serving, store, out);
    }

    /// Whether a [step](steps::step) is due.
    #[inline]
    pub(crate) fn has_steps(&self) -> bool {
        self.steps.is_pending()
    }

    /// Whether anything is to be looked at.
    #[must_use]
    #[inline]
    pub fn is_restless(&self) -> bool {
        let has_marks = || self.sources.values().any(|source| !source.marks.is_empty());
        !self.restless.is_empty()
            || !self.steps.later.is_empty()
            || self.has_steps()
            || !self.intake.held_back.is_empty()
            || !self.lost.is_empty()
            || !self.removed.is_empty()
            || self.uses_quotas()
            || has_marks()
    }

    /// In-sync replicas that were asked for will not be: the partition has changed since, or one of them may not.
    pub fn refused<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        partition_epoch: i32,
        store: &Store<B>,
        out: &mut Actions,
    ) {
        if let Some(Place::Leading(led)) = self.replicas.get_mut(&ix).map(|replica| &mut replica.place) {
            led.leads.refused(partition_epoch);
            // They do not count any more.
            self.move_watermark(ix, store, out);
        }
    }

    /// Asserts what must always hold.
    pub fn check(&self) {
        for (ix, replica) in &self.replicas {
            match &replica.place {
                Place::Idle => {}
                Place::Leading(led) => {
                    led.leads.check();
                    for (number, slot) in &led.followers {
                        let known = self.sources.get(number).and_then(|source| source.slots.get(slot));
                        assert!(known.is_some_and(|slot| slot.ix == *ix), "a follower has a slot");
                    }
                }
                Place::Following(following) => {
                    let link = self.links.get(&following.leader).expect("who follows has a link");
                    assert!(link.parts.contains(ix));
                    if let Stage::Follows(slot) = following.stage {
                        assert_eq!(link.slots.get(&slot), Some(ix));
                    }
                }
            }
        }
        self.sources.values().for_each(Source::check);
        assert!(self.links.values().all(|link| !link.parts.is_empty()));
    }
}
