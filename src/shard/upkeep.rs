//! What time brings to a shard: ticks of its machines, retention, idle connections, the end.

use crate::clock::{monotonic_ms, wall_ms};
use crate::machine::budget::Class;
use crate::machine::connection::CloseReason;
use crate::runtime::busy_timer::BusyTimer;
use crate::shard::Shard;
use crate::shard::connection::Conn;
use crate::shard::partitions::Partition;
use crate::shard::timing::Doing;
use futures_lite::FutureExt;
use ringlog_storage::checkpoint::SegmentState;
use std::cmp::Reverse;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a busy shard sleeps between ticks.
const BUSY_TICK_MS: u64 = 5;
/// How long an idle one does.
pub(super) const IDLE_TICK_MS: u64 = 250;
/// Ticks without anything to do after which a shard counts as idle.
const BUSY_TICKS: u32 = 8;
/// How often connections and counters are looked at.
const SECOND_MS: u64 = 1000;
/// So long after a start, at the latest, retention looks for the first time, as in Kafka. Not at once: the clock of a host
/// that has just booted may be wrong until a time server is heard.
pub(super) const FIRST_RETENTION_MS: u64 = 30_000;
/// How long a store that found no room counts as full: it tries again several times within that.
const FULL_FORGOTTEN_MS: u64 = 1000;
/// How long a stop waits for clients to read their last responses.
const STOP_CONNECTIONS_MS: u64 = 2000;

impl Shard {
    /// Ticks until the process ends.
    pub(super) async fn upkeep(self: Rc<Self>) {
        let retention_interval_ms = || self.config.borrow().retention_check_interval_ms.max(SECOND_MS);
        let (mut quiet, mut next_second, mut looked) = (0, 0, monotonic_ms());
        let mut next_retention = monotonic_ms() + retention_interval_ms().min(FIRST_RETENTION_MS);
        let busy_timer = BusyTimer::new();
        loop {
            let began_ns = self.read_clock();
            let now = self.now_ms();
            self.pulse.turn();
            self.exchange_disk_share();
            self.store.borrow_mut().tick(now);
            self.note_disk(now, now - std::mem::replace(&mut looked, now));
            self.tick_groups();
            self.end_late(now);
            self.look_at_replicas(now);
            if now >= next_second {
                next_second = now + SECOND_MS;
                self.each_second(now);
            }
            if now >= next_retention {
                next_retention = now + retention_interval_ms();
                self.retain(wall_ms());
            }
            self.move_on();
            self.did(Doing::Upkeep, began_ns);
            quiet = if self.active.take() { 0 } else { BUSY_TICKS.min(quiet + 1) };
            let at_most = if quiet < BUSY_TICKS { BUSY_TICK_MS } else { IDLE_TICK_MS };
            let deadlines = [
                self.store.borrow().next_deadline(),
                self.groups_deadline(),
                self.replicas_deadline(),
                // Many may wait, each until a time of its own: for them no shard ticks more often than a busy one does.
                self.deadlines.borrow().next_deadline().map(|at| at.max(now + BUSY_TICK_MS)),
            ];
            let deadline = deadlines.into_iter().flatten().min();
            let sleep = deadline.map_or(at_most, |at| at.saturating_sub(now).clamp(1, at_most));
            let time = Duration::from_millis(sleep);
            if quiet < BUSY_TICKS {
                let (due_ns, stalls) = (self.now_ns() + sleep * 1_000_000, self.counters.stalls.get());
                busy_timer.sleep(time).await;
                self.woke(due_ns, stalls);
            } else {
                // The timer last: polled once more before it is dropped, it would leave another one behind in glommio.
                self.activity.wait().or(glommio::timer::sleep(time)).await;
            }
        }
    }

    /// Says whether the store found no room lately, and whether the disk answers. The last look was so many ms ago.
    fn note_disk(&self, now: u64, since_ms: u64) {
        if self.store.borrow().is_full() {
            self.full_seen.set(Some(now));
        }
        let lately = self.full_seen.get().is_some_and(|seen| now < seen + FULL_FORGOTTEN_MS);
        self.node.stores_full[self.id].store(lately, Ordering::Relaxed);
        let patience_ms = self.config.borrow().replica_lag_time_max_ms;
        // While the machine stood still nothing was heard from its disk either: that time does not count.
        let moved_ms = self.commit_moved_ms.get() + since_ms.saturating_sub(IDLE_TICK_MS);
        self.commit_moved_ms.set(moved_ms.min(now));
        let has_waited = |ms: u64| self.commits_out.get() > 0 && now >= self.commit_moved_ms.get() + ms;
        self.pulse.set_disk_slow(has_waited(patience_ms / 2));
        self.node.stores_stuck[self.id].store(has_waited(patience_ms), Ordering::Relaxed);
    }

    /// Says that something is going on: the shard ticks often for a while.
    pub(super) fn note_activity(&self) {
        if !self.active.replace(true) {
            self.activity.set();
        }
    }

    fn each_second(self: &Rc<Self>, now: u64) {
        let connections: Vec<_> = self.connections.borrow().values().cloned().collect();
        for conn in connections {
            if self.gives_way(&conn) {
                conn.ring_alarms();
            }
            let over =
                conn.machine.borrow_mut().on_time(now, |class| self.budget.borrow().frames_wait(class));
            if let Some(reason) = over {
                log_close(&conn, reason, now);
                conn.close(reason);
            }
        }
        let wanted = self.budget.borrow().wanted(Class::Responses);
        self.close_slow_readers(now, wanted);
        self.close_stalled_readers(now);
        self.compact_groups(now);
        self.note_watermarks(now);
        self.publish_lags(now);
        self.ease_uncommitted(now);
        self.publish();
        self.publish_times();
    }

    /// Closes clients that take their responses slowly, where others want so many bytes of the memory that these hold.
    pub(super) fn close_slow_readers(&self, now: u64, wanted: usize) {
        let held = |conn: &Rc<Conn>| (conn.machine.borrow().overdue_memory(now), Rc::clone(conn));
        let slow = self.connections.borrow().values().map(held).filter(|(bytes, _)| *bytes > 0).collect();
        for conn in leavers(slow, wanted) {
            log_close(&conn, CloseReason::ReadingSlowly, now);
            conn.close(CloseReason::ReadingSlowly);
        }
    }

    /// Closes clients that read nothing while they hold request memory, if others wait for that memory.
    fn close_stalled_readers(&self, now: u64) {
        let is_needed = || self.budget.borrow().waiting(Class::Requests) > 0;
        if !is_needed() {
            return;
        }
        let is_stalled = |conn: &&Rc<Conn>| conn.machine.borrow().holds_up_requests(now);
        let stalled: Vec<_> = self.connections.borrow().values().filter(is_stalled).cloned().collect();
        for conn in stalled.into_iter().take_while(|_| is_needed()) {
            log_close(&conn, CloseReason::ReadingSlowly, now);
            conn.close(CloseReason::ReadingSlowly);
        }
    }

    /// Brings the counters that others keep up to date.
    fn publish(&self) {
        let (counters, budget, store) = (&self.counters, self.budget.borrow(), self.store.borrow());
        counters.budget_produce_bytes.set(budget.used(Class::Produce) as u64);
        counters.budget_responses_bytes.set(budget.used(Class::Responses) as u64);
        counters.budget_requests_bytes.set(budget.used(Class::Requests) as u64);
        counters.tail_memory_bytes.set(store.memory() as u64);
        counters.wal_used_bytes.set(store.wal().used_bytes());
        counters.interruptions_useful.set_total(self.pulse.useful_interruptions());
        counters.partitions.set(self.partitions.borrow().count() as u64);
        counters.partitions_offline.set(store.offline() as u64);
        counters.fetch_sessions_evicted.set_total(self.sessions.borrow().evictions());
    }

    /// Deletes by time and by size, and forgets producers that were quiet for long. `now` is ms since 1970.
    pub(super) fn retain(self: &Rc<Self>, now: i64) {
        let expiration_ms = self.config.borrow().producer_id_expiration_ms;
        self.store.borrow_mut().expire_producers(expiration_ms);
        for partition in self.partitions.borrow().all() {
            let mut store = self.store.borrow_mut();
            if store.start_offset(partition.ix) == store.end_offset(partition.ix) {
                // Its last segment may still take room: what was deleted was little, or the log was cut. An empty one stays.
                store.roll(partition.ix);
                continue;
            }
            drop(store);
            // Followers hear from their leader where the log starts.
            let decides = partition.is_led.get() || !partition.is_replicated.get();
            if partition.deletes() && decides && !self.is_group_state(&partition.key) {
                self.retain_partition(&partition, now);
            }
        }
    }

    fn retain_partition(self: &Rc<Self>, partition: &Partition, now: i64) {
        let config = Rc::clone(&partition.config.borrow());
        let (retention_ms, retention_bytes) = (config.retention_ms, config.retention_bytes);
        let segments = self.store.borrow().segments(partition.ix);
        let limit = self.high_watermark(partition);
        let before = retention_ms.map(|ms| now.saturating_sub(i64::try_from(ms).unwrap_or(i64::MAX)));
        let Some(start) = new_start(&segments, before, retention_bytes, limit) else { return };
        if start <= self.store.borrow().start_offset(partition.ix) {
            return;
        }
        self.advance_start(partition, start);
        let (topic, partition) = (&partition.topic, partition.key.partition);
        tracing::info!(%topic, partition, log_start_offset = start, "retention advanced the log start offset");
    }

    /// Ends in order: nothing more is read, what is in flight is answered, everything is written out and in a
    /// checkpoint, so that the next start has nothing to replay. Gives whether all that was appended is written.
    pub(super) async fn stop(self: &Rc<Self>) -> bool {
        self.stopping.set(true);
        let deadline = monotonic_ms() + STOP_CONNECTIONS_MS;
        let connections: Vec<_> = self.connections.borrow().values().cloned().collect();
        connections.iter().for_each(|conn| conn.drain());
        while !self.connections.borrow().is_empty() && monotonic_ms() < deadline {
            self.handle_mail();
            self.pump();
            glommio::timer::sleep(Duration::from_millis(2)).await;
        }
        let connections: Vec<_> = self.connections.borrow().values().cloned().collect();
        connections.iter().for_each(|conn| conn.close(CloseReason::Shutdown));
        self.node.stopped.fetch_add(1, Ordering::AcqRel);
        // Other shards may still need this one: it goes on serving them until all have said the same.
        while self.node.stopped.load(Ordering::Acquire) < self.node.shards {
            self.handle_mail();
            self.pump();
            glommio::timer::sleep(Duration::from_millis(2)).await;
        }
        self.close_lines();
        self.note_watermarks(u64::MAX);
        self.write_out().await
    }

    /// Takes what is in the mailbox.
    fn handle_mail(self: &Rc<Self>) {
        while let Some(message) = self.node.mailboxes[self.id].try_receive() {
            self.handle(message);
        }
    }

    async fn write_out(self: &Rc<Self>) -> bool {
        // What a full disk keeps from being written was acknowledged on `async` topics alone.
        while !self.store.borrow().wal().is_idle() && !self.store.borrow().is_full() {
            self.pump();
            glommio::timer::sleep(Duration::from_millis(1)).await;
        }
        let is_written = self.store.borrow().wal().is_idle();
        while !self.store.borrow_mut().write_out() {
            if self.store.borrow().is_full() {
                return false;
            }
            self.pump();
            self.store.borrow_mut().tick(monotonic_ms());
            glommio::timer::sleep(Duration::from_millis(1)).await;
        }
        is_written
    }
}

/// Who has to go for `wanted` bytes to come back, of all who hold some: who holds most goes first, and nobody in vain.
fn leavers<T>(mut holders: Vec<(usize, T)>, wanted: usize) -> impl Iterator<Item = T> {
    holders.sort_by_key(|(bytes, _)| Reverse(*bytes));
    let mut given = 0;
    let is_needed = move |(bytes, _): &(usize, T)| {
        let is_needed = given < wanted;
        given += *bytes;
        is_needed
    };
    holders.into_iter().take_while(is_needed).map(|(_, holder)| holder)
}

/// Says why a connection is closed, where its client would not guess.
fn log_close(conn: &Conn, reason: CloseReason, now: u64) {
    let machine = conn.machine.borrow();
    let (reason, partial) = match reason {
        CloseReason::NotReading => ("client does not read its responses", None),
        CloseReason::ReadingSlowly => ("client reads slowly while other requests wait for memory", None),
        CloseReason::NotSending => ("client stopped sending in the middle of a request", machine.arrival()),
        CloseReason::SendingSlowly => {
            ("client sends slowly while other requests wait for memory", machine.arrival())
        }
        _ => return,
    };
    tracing::info!(
        client = %conn.peer,
        reason,
        received_bytes = partial.map(|request| request.received),
        request_bytes = partial.map(|request| request.need),
        elapsed_ms = partial.map(|request| request.age_ms(now)),
        "closing client connection"
    );
}

/// Where the log starts after deleting by time (segments whose newest record was written before `before`; where its
/// records have no timestamps, which was last appended to before it, and never where that is unknown) and by size
/// (the oldest segments, while the rest is still at least `bytes`: as in Kafka, only 0 deletes the last one with
/// records); `None` where nothing goes. Never beyond `limit`.
fn new_start(segments: &[SegmentState], before: Option<i64>, bytes: Option<u64>, limit: i64) -> Option<i64> {
    let mut total: u64 = segments.iter().map(|s| s.bytes).sum();
    let mut start = None;
    for segment in segments {
        let written = segment.newest_ms().filter(|_| segment.bytes > 0);
        let aged = written.zip(before).is_some_and(|(written, before)| written < before);
        let large = segment.bytes > 0 && bytes.is_some_and(|bytes| total - segment.bytes >= bytes);
        if !(aged || large) || segment.end > limit {
            break;
        }
        total -= segment.bytes;
        start = Some(segment.end);
    }
    start
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::perturb::Perturbation;
    use crate::shard::tests::lab::{Lab, wait};
    use ringlog_tests::requests::{FETCH, fetch, record};

    fn segments(ends: &[(i64, u64, i64)]) -> Vec<SegmentState> {
        let mut base = 0;
        ends.iter()
            .map(|(end, bytes, max_timestamp)| {
                let (end, bytes, max_timestamp) = (*end, *bytes, *max_timestamp);
                let segment = SegmentState { end, bytes, max_timestamp, ..SegmentState::empty(base) };
                base = end;
                segment
            })
            .collect()
    }

    #[test]
    fn time_takes_segments_from_the_oldest_on() {
        let all = segments(&[(10, 100, 50), (20, 100, 40), (30, 100, 90)]);
        assert_eq!(new_start(&all, Some(60), None, 30), Some(20));
        assert_eq!(new_start(&all, Some(50), None, 30), None, "not older than the limit");
        assert_eq!(new_start(&all, Some(100), None, 30), Some(30), "the active segment too");
        assert_eq!(new_start(&all, Some(100), None, 25), Some(20), "never what is not committed");
        assert_eq!(new_start(&segments(&[(0, 0, -1)]), Some(100), None, 0), None, "nothing there");
    }

    #[test]
    fn records_without_timestamps_are_as_old_as_the_last_append() {
        let mut all = segments(&[(10, 100, -1), (20, 100, -1)]);
        assert_eq!(new_start(&all, Some(i64::MAX), None, 20), None, "of no known age");
        (all[0].appended_ms, all[1].appended_ms) = (50, 70);
        assert_eq!(new_start(&all, Some(50), None, 20), None);
        assert_eq!(new_start(&all, Some(51), None, 20), Some(10));
        assert_eq!(new_start(&all, Some(71), None, 20), Some(20));
        all[0].max_timestamp = 60;
        assert_eq!(new_start(&all, Some(60), None, 20), None, "a timestamp goes first");
    }

    #[test]
    fn size_keeps_at_least_what_is_asked() {
        let all = segments(&[(10, 100, 50), (20, 100, 60), (30, 100, 70)]);
        assert_eq!(new_start(&all, None, Some(150), 30), Some(10));
        assert_eq!(new_start(&all, None, Some(100), 30), Some(20));
        assert_eq!(new_start(&all, None, Some(1), 30), Some(20));
        assert_eq!(new_start(&all, None, Some(0), 30), Some(30), "the active segment too");
        assert_eq!(new_start(&all, None, Some(0), 29), Some(20), "never what is not committed");
        assert_eq!(new_start(&segments(&[(0, 0, -1)]), None, Some(0), 0), None, "nothing there");
        assert_eq!(new_start(&all, None, Some(300), 30), None);
    }

    #[test]
    fn a_disk_hangs_only_while_the_machine_does_not_stand_still() {
        const PATIENCE_MS: u64 = 1_000;
        let lab = Lab::start(1, &[("replica.lag.time.max.ms", "1000")], Perturbation::default());
        let (stood_still, hangs_after_ms) = lab.on(0, |shard| {
            let (out, mut now) = (shard.commits_out.get(), shard.now_ms());
            // The disk has just begun with one more.
            shard.commits_out.set(out + 1);
            shard.commit_moved_ms.set(now);
            let mut is_stuck_after = |ms: u64| {
                now += ms;
                shard.note_disk(now, ms);
                shard.node.is_disk_stuck()
            };
            let stood_still = is_stuck_after(10 * PATIENCE_MS);
            let looks = (1..=PATIENCE_MS).find(|_| is_stuck_after(BUSY_TICK_MS));
            shard.commits_out.set(out);
            (stood_still, looks.map(|looks| looks * BUSY_TICK_MS))
        });
        assert!(!stood_still);
        assert_eq!(hangs_after_ms, Some(PATIENCE_MS - IDLE_TICK_MS));
    }

    #[test]
    fn a_client_that_reads_nothing_is_closed_only_when_its_request_memory_is_needed() {
        const BUDGET_BYTES: usize = 1 << 20;
        // More than the kernel takes.
        const PARTITIONS: i32 = 12;
        let budget = BUDGET_BYTES.to_string();
        let lab = Lab::start(1, &[("ringlog.budget.request.bytes", &budget)], Perturbation::default());
        let (mut paused, mut other) = (lab.client(), lab.client());
        other.create_topic("t", PARTITIONS, &[]);
        let parts: Vec<_> = (0..PARTITIONS).map(|partition| ("t", partition, 0)).collect();
        (0..PARTITIONS)
            .for_each(|partition| assert_eq!(other.produce("t", partition, record(&[1; 900_000])).0, 0));
        (0..3).for_each(|_| _ = paused.send(&fetch(0, 1, &parts), FETCH));
        let later = || monotonic_ms() + 60_000;
        let is_stalled = move |conn: &Rc<Conn>| conn.machine.borrow().holds_up_requests(later());
        wait("a response is not read", || {
            lab.on(0, move |shard| shard.connections.borrow().values().any(is_stalled))
        });
        let closed = |is_needed: bool| {
            lab.on(0, move |shard| {
                let connections: Vec<_> = shard.connections.borrow().values().cloned().collect();
                let _waiting =
                    is_needed.then(|| [(); 2].map(|()| shard.memory(Class::Requests, BUDGET_BYTES)));
                shard.close_stalled_readers(later());
                connections.iter().filter(|conn| conn.is_closed()).count()
            })
        };
        assert_eq!([false, true].map(closed), [0, 1]);
        other.ping();
    }

    #[test]
    fn few_have_to_go_for_those_who_want_little() {
        for (wanted, go) in [(0, ""), (1, "b"), (9, "b"), (10, "ba"), (14, "ba"), (99, "bac")] {
            let holders = vec![(5, 'a'), (9, 'b'), (1, 'c')];
            assert_eq!(leavers(holders, wanted).collect::<String>(), go, "for {wanted} bytes");
        }
    }
}
