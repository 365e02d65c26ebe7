//! What a leader knows of its followers, and what follows from that: the high watermark, and who is in sync.
//!
//! - A follower's *end* is where its durable records end, told in this epoch, of records that were compared with the
//!   leader's own log. What a follower said to another leader counts for nothing.
//! - The *high watermark* is the lowest end of all that are in sync or are to be, the leader included. It stands still
//!   while fewer are in sync than `min.insync.replicas` asks for, and never goes back. With the durability
//!   `quorum`, the replica with the lowest end counts with the records that it has in memory.
//! - The *low watermark* is, in the same way, the lowest log start of them all: no record below it is ever seen again.
//! - In sync is who the image says. The leader asks for changes, and takes them from the image alone: until then both the
//!   old and the new ones count.
//!
//! | a follower | in sync | then |
//! |---|---|---|
//! | has not reached for a while what the log had, nor got any further | yes | asked out |
//! | has not reached it, but gets further | yes | asked out while enough others stay; without it nothing would be acknowledged at all |
//! | lacks something, and has not connected again since its connection broke | yes | asked out while enough others stay |
//! | is demoted | either | out while a majority and min ISR remain without it |
//! | has reached the watermarks and what the epoch began with, and is in service | no | asked in |
//! | otherwise | | stays as it is |
//!
//! Where a partition is written to without a pause, a follower that keeps up is never at the watermark: what it told is older
//! than the leader's own end. So the watermark waits for one that is at most half of the lag time, and half a second, behind,
//! until a look asks it in, or finds it slower than before. Then, and where it is asked out again, it is passed over for a while,
//! twice as long each time, so that it cannot hold producers back. One that reaches the watermark by itself is asked in even so.
//!
//! Only time in which the leader looks counts. One that stood still has yet to hear what its followers said meanwhile.
//! Time in which the leader's own disk is stalled does not count either: a smaller ISR would not move the high watermark, and
//! the followers may share that disk. While the leader's drive is short of time, a follower that keeps writing may lag for
//! longer: in a saturated cluster, its lag is the producers' queue.

use super::mutant::{self, Mutant};
use super::policy::Policy;
use super::replication::LOOK_MS;
use crate::base::io::slow_ms;
use crate::base::rows;
use crate::cluster::metadata::Partition as PartitionRecord;
use std::collections::{BTreeMap, VecDeque};

/// The table's name.
const TABLE: &str = "follower";
/// Ends of the log that are remembered.
const ENDS_MAX: usize = 32;
/// A leader whose look is late by so much stood still, ms.
const STILL_MS: u64 = 2 * LOOK_MS;
/// The watermark waits for nobody out of sync for longer, ms: producers wait with it.
const WAIT_MS_MAX: u64 = 500;
/// Who was waited for in vain is passed over for four times as long as that took, then for eight times. So often that doubles.
const TOO_SLOW_MAX: u32 = 5;
/// Nobody is passed over for longer, ms. Who was not waited for in vain for as long begins anew.
const PASSED_OVER_MS_MAX: u64 = 60_000;
/// Of the lag time, the part in which a follower connects again if it can: that takes a few round trips, and so does the lag time.
const RECONNECT_PART: u64 = 4;
/// While records queue for a drive, this part of the time counts against a follower that keeps writing.
const QUEUED_PART: u64 = 30;
/// The time between two proposals of an unchanged ISR.
const CONFIRMATION_MS: u64 = 1_000;
/// A follower is lost after this long without progress. `replica.lag.time.max.ms` may be far longer than a failover.
const LOST_MS: u64 = 1_000;
/// A follower's end where nothing is known.
const UNKNOWN: i64 = -1;

/// An end of the log that a follower has not reached since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Behind {
    end: i64,
    since_ms: u64,
    /// The part of the time since then that does not count.
    excused_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Follower {
    end: i64,
    /// The end of the records in its memory, by the receipts of its latest fetch.
    received: i64,
    /// Where its log starts, on its disk.
    start: i64,
    /// When its end moved last.
    moved_ms: u64,
    /// Of the process that told its end.
    broker_epoch: i64,
    /// When its connection broke, until it asks on another one.
    broken_ms: Option<u64>,
    /// What a look found it to lack, until it has that...
    behind: Option<Behind>,
    /// ... and how long that took the last time.
    took_ms: u64,
    /// How often the watermark has waited for it in vain of late, in sync or not...
    too_slow: u32,
    /// ... and until when it is passed over for that.
    passed_over_ms: u64,
}

impl Follower {
    /// Whether it has not reached for a while what the log had.
    fn is_late(&self, now_ms: u64, lag_ms: u64) -> bool {
        let is_it = self.behind.is_some_and(|behind| now_ms >= behind.since_ms + behind.excused_ms + lag_ms);
        is_it && !mutant::on(Mutant::LateStays)
    }

    /// Whether it lacks something, and would have connected again by now if it could.
    fn is_cut_off(&self, now_ms: u64, lag_ms: u64) -> bool {
        self.behind.is_some() && self.broken_ms.is_some_and(|ms| now_ms >= ms + lag_ms / RECONNECT_PART)
    }

    /// For how long the watermark may wait until it has what it lacks: twice as long as that took the last time. That its end
    /// stands still from one look to the next proves nothing, for records may come less often.
    fn patience_ms(&self, lag_ms: u64) -> u64 {
        (2 * self.took_ms.min(longest_wait_ms(lag_ms) / 2)).max(LOOK_MS)
    }

    /// Whether the watermark may wait for it.
    fn is_close(&self, now_ms: u64, lag_ms: u64) -> bool {
        let is_in_time = |behind: Behind| {
            behind.since_ms >= self.passed_over_ms && now_ms < behind.since_ms + self.patience_ms(lag_ms)
        };
        self.took_ms <= longest_wait_ms(lag_ms) && self.behind.is_some_and(is_in_time)
    }

    /// The watermark has waited for it in vain, for so long.
    fn pass_over(&mut self, now_ms: u64, waited_ms: u64) {
        // Where it is asked out once more, because that was refused, it was counted already.
        let Some(since_ms) = now_ms.checked_sub(self.passed_over_ms) else { return };
        if since_ms > waited_ms + PASSED_OVER_MS_MAX {
            self.too_slow = 0;
        }
        let pause_ms = (4 * waited_ms) << self.too_slow;
        self.passed_over_ms = now_ms + pause_ms.min(PASSED_OVER_MS_MAX);
        self.too_slow = (self.too_slow + 1).min(TOO_SLOW_MAX);
    }
}

/// For how long the watermark may wait for a follower, whichever it is.
fn longest_wait_ms(lag_ms: u64) -> u64 {
    (lag_ms / 2).min(WAIT_MS_MAX)
}

/// See the file's documentation. All ends are offsets after the last record.
#[derive(Clone, Debug)]
pub struct Leadership {
    me: i32,
    epoch: i32,
    partition_epoch: i32,
    /// Where the log ended when the epoch began...
    first_end: i64,
    /// ... and where it started.
    first_start: i64,
    isr: Vec<i32>,
    asked: Option<Vec<i32>>,
    /// Who is about to be asked for: the watermark waits for them. Each look says anew who it is.
    joining: Vec<i32>,
    min_isr: usize,
    followers: BTreeMap<i32, Follower>,
    log_end: i64,
    own_end: i64,
    /// The end of the records that count from this broker's memory.
    own_received: i64,
    /// The first look that found unwritten records since `own_end` last moved.
    unwritten_ms: Option<u64>,
    log_start: i64,
    high_watermark: i64,
    low_watermark: i64,
    /// Where the log ended at looks at which somebody lacked something, the oldest first: how old is what a follower lacks.
    ends: VecDeque<(i64, u64)>,
    looked_ms: u64,
    policy: Policy,
}

impl Leadership {
    /// A leadership that begins at the log's end: of the log are given its start, its durable end, and its end.
    ///
    /// # Panics
    /// Where the record names another leader.
    #[must_use]
    pub fn new(
        me: i32,
        record: &PartitionRecord,
        min_isr: usize,
        log: (i64, i64, i64),
        high_watermark: i64,
    ) -> Leadership {
        assert_eq!(record.leader, Some(me), "only the leader leads");
        let (log_start, own_end, log_end) = log;
        assert!(own_end <= log_end && high_watermark <= log_end, "nothing lies behind the log's end");
        let mut new = Leadership {
            me,
            epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            first_end: log_end,
            first_start: log_start,
            isr: Vec::new(),
            asked: None,
            joining: Vec::new(),
            min_isr,
            followers: BTreeMap::new(),
            log_end,
            own_end,
            unwritten_ms: None,
            log_start,
            high_watermark,
            low_watermark: 0,
            ends: VecDeque::new(),
            looked_ms: 0,
            own_received: own_end,
            policy: Policy::default(),
        };
        new.take_over(record);
        new
    }

    fn take_over(&mut self, record: &PartitionRecord) {
        assert!(record.isr.contains(&self.me), "a leader is in sync with itself");
        self.isr.clone_from(&record.isr);
        let replicas = || record.replicas.iter().filter(|id| **id != self.me);
        self.followers.retain(|id, _| record.replicas.contains(id));
        for id in replicas() {
            let unknown = Follower {
                end: UNKNOWN,
                received: UNKNOWN,
                start: 0,
                moved_ms: 0,
                broker_epoch: -1,
                broken_ms: None,
                behind: None,
                took_ms: u64::MAX,
                too_slow: 0,
                passed_over_ms: 0,
            };
            self.followers.entry(*id).or_insert(unknown);
        }
    }

    /// The image has the partition in another state, in the same leader epoch.
    pub fn follow(&mut self, record: &PartitionRecord, min_isr: usize) {
        assert_eq!(record.leader_epoch, self.epoch, "another epoch is another leadership");
        self.min_isr = min_isr;
        if record.partition_epoch > self.partition_epoch {
            self.partition_epoch = record.partition_epoch;
            self.asked = None;
            self.joining.clear();
            self.take_over(record);
        }
    }

    pub(super) fn set_policy(&mut self, policy: &Policy) {
        self.policy.clone_from(policy);
    }

    /// A replica has the records below `end` in memory, and they may count.
    #[inline]
    pub(super) fn on_received(&mut self, id: i32, end: i64) {
        if id == self.me {
            self.own_received = end.max(self.own_received);
        } else if let Some(follower) = self.followers.get_mut(&id) {
            follower.received = end;
        }
    }

    /// The log has grown, or more of it is durable here.
    #[inline]
    pub fn note_log(&mut self, own_end: i64, log_end: i64) {
        assert!(own_end <= log_end && log_end >= self.log_end, "a leader's log only grows");
        if own_end != self.own_end {
            self.unwritten_ms = None;
        }
        (self.own_end, self.log_end) = (own_end, log_end);
    }

    /// Records below were deleted here.
    pub fn note_start(&mut self, log_start: i64) {
        self.log_start = log_start;
    }

    /// The offset below which followers delete their records.
    pub(super) fn log_start(&self) -> i64 {
        self.log_start
    }

    /// A follower told where its log starts on its disk, or begins to follow anew and has told nothing yet.
    pub fn note_followers_start(&mut self, id: i32, start: i64) {
        if let Some(follower) = self.followers.get_mut(&id) {
            follower.start = start;
        }
    }

    /// The connection on which a follower asked has broken at this time, or with none: it asks on another one.
    pub fn note_broken(&mut self, id: i32, broken_ms: Option<u64>) {
        if let Some(follower) = self.followers.get_mut(&id) {
            (follower.broken_ms, follower.received) = (broken_ms, UNKNOWN);
        }
    }

    /// A follower told its end, of records that were compared with this log. Returns how long one in sync took to have what
    /// it lacked when it was looked at, ms.
    pub fn note_follower(&mut self, now_ms: u64, id: i32, broker_epoch: i64, end: i64) -> Option<u64> {
        assert!(end <= self.log_end, "nobody follows beyond the leader's end");
        // One that is no replica any more may not know it yet.
        let follower = self.followers.get_mut(&id)?;
        if end > follower.end {
            follower.moved_ms = now_ms;
        }
        (follower.end, follower.broker_epoch) = (end, broker_epoch);
        let behind = follower.behind.take_if(|behind| end >= behind.end)?;
        follower.took_ms = now_ms.saturating_sub(behind.since_ms);
        self.isr.contains(&id).then_some(follower.took_ms)
    }

    /// Moves the watermarks as far as they may go. Returns whether one moved.
    #[inline]
    pub fn advance(&mut self) -> bool {
        if self.isr.len() < self.min_isr && !mutant::on(Mutant::MinIsrIgnored) {
            return false;
        }
        let range = |id: &i32| match self.followers.get(id) {
            _ if *id == self.me || mutant::on(Mutant::WatermarkOfLeaderAlone) => {
                (self.log_start, self.own_end, self.own_received)
            }
            Some(follower) if mutant::on(Mutant::DeletedAlone) => {
                (self.log_start, follower.end, follower.received)
            }
            Some(follower) => (follower.start, follower.end, follower.received),
            None => (0, UNKNOWN, UNKNOWN),
        };
        let asked = || self.asked.iter().flatten().filter(|_| !mutant::on(Mutant::AskedIgnored));
        let stays = |id: &&i32| {
            !mutant::on(Mutant::ActsOnWhatItAsks) || asked().next().is_none() || asked().any(|a| a == *id)
        };
        let added = asked().chain(&self.joining).filter(|id| !self.isr.contains(id));
        // The two lowest durable ends, and the lowest end in memory.
        let [mut start, mut lowest, mut second, mut received] = [i64::MAX; 4];
        for (its_start, durable, its_received) in self.isr.iter().filter(stays).chain(added).map(range) {
            (start, received) = (start.min(its_start), received.min(its_received.max(durable)));
            (lowest, second) = (lowest.min(durable), second.min(lowest.max(durable)));
        }
        let end = if self.policy.one_may_lag { second.min(received) } else { lowest };
        let moves = end > self.high_watermark || start > self.low_watermark;
        self.high_watermark = self.high_watermark.max(end);
        self.low_watermark = self.low_watermark.max(start);
        moves
    }

    /// That the leader stood still, from when it was to look until now, counts against nobody. Who was late before stays so.
    fn allow_for_standstill(&mut self, from_ms: u64, now_ms: u64, lag_ms: u64) {
        let allow = |mark_ms: &mut u64| {
            if from_ms < *mark_ms + lag_ms {
                *mark_ms = (*mark_ms + now_ms - from_ms).min(now_ms);
            }
        };
        for follower in self.followers.values_mut() {
            allow(&mut follower.moved_ms);
            follower.broken_ms.iter_mut().for_each(allow);
            if let Some(behind) = &mut follower.behind {
                allow(&mut behind.since_ms);
            }
        }
    }

    /// Call it before [`look`](Self::look) while the leader's drive is short of time. The `writing` brokers have just made
    /// records of some partition durable.
    pub(super) fn allow_for_queueing(&mut self, now_ms: u64, writing: &[i32]) {
        let in_sync =
            self.followers.iter_mut().filter(|(id, _)| writing.contains(id) && self.isr.contains(id));
        for behind in in_sync.filter_map(|(_, follower)| follower.behind.as_mut()) {
            let elapsed_ms = now_ms.saturating_sub(behind.since_ms);
            behind.excused_ms = elapsed_ms - elapsed_ms / QUEUED_PART;
        }
    }

    /// Looks who is late, and who has caught up. Returns the in-sync replicas to ask for, each with the epoch of the
    /// process that told its end, where they are to be others. `serving` gives the broker epoch of who is in service.
    pub fn look(
        &mut self,
        now_ms: u64,
        lag_ms: u64,
        serving: impl Fn(i32) -> Option<i64>,
    ) -> Option<Vec<(i32, i64)>> {
        let before_ms = std::mem::replace(&mut self.looked_ms, now_ms);
        let due_ms = before_ms + LOOK_MS;
        let is_own_log_slow = self.own_end < self.log_end
            && now_ms >= *self.unwritten_ms.get_or_insert(now_ms) + slow_ms(lag_ms);
        if is_own_log_slow {
            self.allow_for_standstill(before_ms, now_ms, lag_ms);
        } else if now_ms >= due_ms + STILL_MS {
            self.allow_for_standstill(due_ms, now_ms, lag_ms);
        }
        let log_end = self.log_end;
        for follower in self.followers.values_mut().filter(|follower| follower.end < log_end) {
            follower.behind.get_or_insert(Behind { end: log_end, since_ms: now_ms, excused_ms: 0 });
        }
        self.note_end(now_ms);
        if self.asked.is_some() {
            return None;
        }
        let reached =
            if mutant::on(Mutant::JoinsTooEarly) { 0 } else { self.high_watermark.max(self.first_end) };
        // A log may also start later than this one: `parting` sees to it that it lacks only what both had.
        let deleted = self.low_watermark.max(self.first_start);
        let mut isr = self.staying(now_ms, lag_ms);
        let needs_demoted = isr.len() < self.policy.isr_floor;
        let may_join = |id: i32, follower: &Follower| {
            !self.isr.contains(&id)
                && (needs_demoted || !self.policy.demoted.contains(&id))
                && follower.start >= deleted
                && !follower.is_late(now_ms, lag_ms)
                && !follower.is_cut_off(now_ms, lag_ms)
                && serving(id) == Some(follower.broker_epoch)
        };

        let mut close = Vec::new();
        for (id, follower) in self.followers.iter().filter(|(id, follower)| may_join(**id, follower)) {
            if follower.end >= reached {
                rows::met((TABLE, "has caught up"));
                isr.push(*id);
            } else if follower.is_close(now_ms, lag_ms) {
                rows::met((TABLE, "is waited for"));
                close.push(*id);
            }
        }
        let is_synced = |id: &i32| self.followers.get(id).map_or(self.own_end, |it| it.end) >= reached;
        let is_allowed = !self.policy.needs_synced_isr || isr.iter().all(is_synced);
        if isr == self.isr || !is_allowed {
            self.wait_for(now_ms, lag_ms, close);
            if !is_allowed || self.policy.confirm_at_ms.is_none_or(|at_ms| now_ms < at_ms) {
                return None;
            }
            // It may change no record, so no image is awaited.
            self.policy.confirm_at_ms = Some(now_ms + CONFIRMATION_MS);
            return Some(self.with_epochs(&isr, serving));
        }
        self.joining.clear();
        for (id, follower) in &mut self.followers {
            if self.isr.contains(id) && !isr.contains(id) {
                follower.pass_over(now_ms, lag_ms);
            }
        }
        let named = self.with_epochs(&isr, serving);
        self.asked = Some(isr);
        Some(named)
    }

    /// Each replica with the broker epoch under which it has reported its end.
    fn with_epochs(&self, isr: &[i32], serving: impl Fn(i32) -> Option<i64>) -> Vec<(i32, i64)> {
        let epoch_of = |id: &i32| match self.followers.get(id) {
            Some(follower) => follower.broker_epoch,
            None => serving(self.me).unwrap_or(-1),
        };
        isr.iter().map(|id| (*id, epoch_of(id))).collect()
    }

    /// Who is in sync and stays so.
    fn staying(&self, now_ms: u64, lag_ms: u64) -> Vec<i32> {
        let mut isr = self.isr.clone();
        let followers = isr.iter().filter_map(|id| Some((*id, self.followers.get(id)?)));
        let mut late: Vec<(i32, &Follower)> = followers
            .filter(|(_, follower)| follower.is_late(now_ms, lag_ms) || follower.is_cut_off(now_ms, lag_ms))
            .collect();
        late.sort_by_key(|(_, follower)| follower.end);
        for (id, follower) in late {
            let is_stuck = now_ms >= follower.moved_ms + lag_ms;
            let (row, goes) = match (follower.is_late(now_ms, lag_ms), isr.len() > self.min_isr) {
                (true, _) if is_stuck => ("late, and gets no further", true),
                (true, true) => ("late, and not needed", true),
                (true, false) => ("late, and needed", false),
                (false, true) => ("cut off, and not needed", true),
                (false, false) => ("cut off, and needed", false),
            };
            rows::met((TABLE, row));
            if goes {
                isr.retain(|other| *other != id);
            }
        }
        for id in &self.policy.demoted {
            if isr.len() > self.policy.isr_floor {
                isr.retain(|other| other != id);
            }
        }
        isr
    }

    /// Has the watermark wait for these followers, and for no others, until the next look. Who was too slow is passed over for a
    /// while.
    fn wait_for(&mut self, now_ms: u64, lag_ms: u64, close: Vec<i32>) {
        for id in std::mem::replace(&mut self.joining, close) {
            let follower = self.followers.get_mut(&id).expect("only replicas are waited for");
            if !follower.is_close(now_ms, lag_ms) {
                follower.pass_over(now_ms, follower.patience_ms(lag_ms));
            }
        }
    }

    /// Remembers where the log ends now, as long as somebody lacks what ended there.
    fn note_end(&mut self, now_ms: u64) {
        let reached = self.followers.values().map(|follower| follower.end).min().unwrap_or(self.log_end);
        while self.ends.pop_front_if(|(end, _)| *end <= reached).is_some() {}
        if reached < self.log_end && self.ends.back().is_none_or(|(end, _)| *end < self.log_end) {
            self.ends.push_back((self.log_end, now_ms));
        }
        if self.ends.len() > ENDS_MAX {
            // The longer somebody is behind, the less it matters how long exactly.
            let mut is_kept = false;
            self.ends.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
        }
    }

    /// What was asked for was refused, and will never be.
    pub fn refused(&mut self, partition_epoch: i32) {
        if partition_epoch == self.partition_epoch {
            self.asked = None;
        }
    }

    /// Whether the watermark waits for somebody who is not in sync yet. A look ends that, or a new
    /// record of the partition.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.joining.is_empty()
    }

    /// Whether somebody is behind, out of sync, or on the way in or out: it is to be looked at again.
    #[must_use]
    pub fn is_restless(&self) -> bool {
        let is_in = |id: &i32| self.isr.contains(id);
        self.asked.is_some()
            || self.policy.confirm_at_ms.is_some()
            || self.followers.iter().any(|(id, follower)| follower.end < self.log_end || !is_in(id))
    }

    /// The leader epoch.
    #[must_use]
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The version of the record that is followed.
    #[must_use]
    pub fn partition_epoch(&self) -> i32 {
        self.partition_epoch
    }

    /// Offset below which consumers may read.
    #[must_use]
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// Offset below which no replica shows anything any more, whoever leads.
    #[must_use]
    pub fn low_watermark(&self) -> i64 {
        self.low_watermark
    }

    /// Whether the watermark has reached the start of the epoch: before that there may be acknowledged records beyond it,
    /// and nobody is told where the log ends.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.high_watermark >= self.first_end || mutant::on(Mutant::EndsToldEarly)
    }

    /// Whether enough replicas are in sync for `acks=all`.
    #[must_use]
    pub fn has_enough(&self) -> bool {
        self.isr.len() >= self.min_isr
    }

    /// Whether there are followers, and at the last check all were late and made no progress.
    pub(super) fn has_lost_followers(&self) -> bool {
        let is_lost =
            |it: &Follower| it.is_late(self.looked_ms, LOST_MS) && self.looked_ms >= it.moved_ms + LOST_MS;
        !self.followers.is_empty() && self.followers.values().all(is_lost)
    }

    /// Whether another broker has a replica, by the image.
    #[must_use]
    pub fn has_replica(&self, id: i32) -> bool {
        self.followers.contains_key(&id)
    }

    /// Whether a replica is in sync, by the image.
    #[must_use]
    pub fn is_in_sync(&self, id: i32) -> bool {
        self.isr.contains(&id)
    }

    /// Whether a follower has yet to report the log end, on disk or in memory.
    pub(super) fn is_behind(&self, id: i32) -> bool {
        self.followers.get(&id).is_some_and(|it| it.end.max(it.received) < self.log_end)
    }

    /// Whether the high watermark waits for a follower: it is in the ISR, or about to join it.
    pub(super) fn waits_for(&self, id: i32) -> bool {
        self.isr.iter().chain(self.asked.iter().flatten()).chain(&self.joining).any(|other| *other == id)
    }

    /// The followers in sync that have what is at an offset, or will have it next, each with its end. Of one that has just
    /// begun to follow it is not known yet what it has deleted.
    pub fn holders(&self, offset: i64) -> impl Iterator<Item = (i32, i64)> {
        self.followers.iter().filter_map(move |(id, follower)| {
            let holds = (follower.start..=follower.end).contains(&offset) && self.is_in_sync(*id);
            holds.then_some((*id, follower.end))
        })
    }

    /// How far each follower is behind: its end, and the first look that found a record there which it still lacks.
    pub fn lags(&self) -> impl Iterator<Item = (i32, i64, Option<u64>)> {
        let since =
            |follower: &Follower| self.ends.iter().find(|(end, _)| *end > follower.end).map(|(_, ms)| *ms);
        self.followers.iter().map(move |(id, follower)| (*id, follower.end, since(follower)))
    }

    /// Asserts what must always hold.
    pub fn check(&self) {
        assert!(self.high_watermark <= self.log_end && self.own_end <= self.log_end);
        assert!(self.isr.contains(&self.me));
        assert!(self.followers.values().all(|follower| follower.end <= self.log_end));
        assert!(!self.followers.contains_key(&self.me));
        assert!(self.joining.is_empty() || self.asked.is_none(), "who is asked for counts as such");
    }
}

#[cfg(test)]
mod tests;
