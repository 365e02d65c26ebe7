//! The shard's periodic work, and its shutdown.

use super::timing::{self, Doing};
use super::{Shard, cleaner, clients, disk_share, effects, key_index, peers, scrub, storage_io, uses};
use crate::clock::monotonic_ms;
use ringlog_storage::background;

use crate::runtime::signal::Signal;
use crate::runtime::{task, timer};
use crate::telemetry::replication::{NAMED_MAX, ReplicaLag};
use futures_lite::FutureExt;
use ringlog_machine::base::budget::Class;
use ringlog_machine::base::connection::CloseReason;
use ringlog_machine::control_plane::control::Isolation;
use ringlog_machine::data_plane::partition::Lags;
use ringlog_machine::data_plane::replica::{TICK_INTERVAL_MS_MAX, TIMEOUT_RESOLUTION_MS};
use ringlog_machine::shard::WHOLE_TICK_MS;
use std::cmp::Reverse;
use std::ops::Bound;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The time between two ticks of a busy shard. After one without activity, it sleeps until its next deadline.
const BUSY_TICK_MS: u64 = TIMEOUT_RESOLUTION_MS;

const SECOND_MS: u64 = 1_000;
/// How long a shutdown waits for clients to read their last responses.
const DRAIN_MS: u64 = 2_000;

/// Ticks until the executor ends.
pub(super) async fn run(shard: Rc<Shard>) {
    let (mut next_second_ms, mut last_tick_ms) = (0, monotonic_ms());

    disk_share::exchange(&shard);
    let mut index_tasks = key_index::Tasks::default();
    let scrub_due = Rc::new(Signal::default());
    task::spawn(scrub::run(Rc::clone(&shard), Rc::clone(&scrub_due)));
    loop {
        let began_ns = shard.timing.read_clock();
        let now_ms = shard.timing.now_ms();
        shard.pulse().turn();
        let is_whole = effects::tick(&shard);
        if is_whole {
            exchange_state(&shard);
        }
        storage_io::check_disk(&shard, now_ms, now_ms - std::mem::replace(&mut last_tick_ms, now_ms));
        shard.timers.fire(now_ms);
        if now_ms >= next_second_ms {
            next_second_ms = now_ms + SECOND_MS;
            clients::check_timeouts(&shard, now_ms);
            if shard.shared.control_plane.links.isolation() == Isolation::Stale {
                shard.clients.all().iter().for_each(|conn| conn.drain());
            }
            shard.requests.fetches.expire_consumers(now_ms);
            cleaner::release_key_map(&shard);
            index_tasks.start_due(&shard, now_ms);
            scrub_due.set();
            publish_gauges(&shard);
            peers::losses::publish(&shard, now_ms);
            task::spawn(publish_lags(Rc::clone(&shard), now_ms));
            shard.timing.publish();
            uses::flush(&shard);
        }
        timing::check_stall(&shard, Doing::Upkeep, began_ns);

        // A long sleep follows only a whole tick, or the work without a deadline would wait for all of it.
        let idle_ms = if is_whole { TICK_INTERVAL_MS_MAX } else { WHOLE_TICK_MS };
        let is_busy = shard.timers.take_activity();
        let longest_ms = if is_busy { BUSY_TICK_MS } else { idle_ms };
        let next_timer_ms =
            shard.timers.next_deadline().map(|at_ms| at_ms.max(now_ms + TIMEOUT_RESOLUTION_MS));
        let deadline_ms = shard.driver.machine().next_deadline().into_iter().chain(next_timer_ms).min();
        let sleep_ms =
            deadline_ms.map_or(longest_ms, |at_ms| at_ms.saturating_sub(now_ms).clamp(1, longest_ms));
        let (due_ns, stalls) = (shard.timing.now_ns() + sleep_ms * 1_000_000, shard.counters().stalls.get());
        shard.timing.set_tick_due(due_ns);
        if is_busy {
            timer::sleep(Duration::from_millis(sleep_ms)).await;
            timing::check_wake_up(&shard, due_ns, stalls);
        } else {
            shard.timers.wake_up.wait().or(timer::sleep(Duration::from_millis(sleep_ms))).await;
        }
        // Readers that were woken together with this task must still see whether the tick is late.
        task::yield_to_io().await;
    }
}

/// What the shard shares with the broker's other threads after a whole tick.
#[inline(never)] // `compare --lockstep` counts its calls
fn exchange_state(shard: &Rc<Shard>) {
    disk_share::exchange(shard);
    let is_copying = shard.replicas().replication().is_copying();
    shard.shared.replicas.shards_copying[shard.id].store(is_copying, Ordering::Relaxed);
    publish_debts(shard);
}

#[inline]
fn publish_debts(shard: &Shard) {
    let replicas = shard.replicas();
    let (compaction, copy) = (replicas.view().cleaner().debt(), replicas.replication().copy_debt());
    for volume in shard.storage.volumes() {
        storage_io::set_debt(shard, volume, background::Class::Compaction, compaction);
        storage_io::set_debt(
            shard,
            volume,
            background::Class::Read,
            shard.requests.fetches.debt(shard.timing.now_ms()),
        );
        storage_io::set_debt(shard, volume, background::Class::Upload, shard.file_reads.uploads.debt());
        storage_io::set_debt(shard, volume, background::Class::Copy, copy.max(replicas.move_debt(volume)));
    }
}

pub(super) fn publish_partition_count(shard: &Shard) {
    let (gauge, open) = (&shard.counters().partitions, shard.replicas().table().partitions().len());
    shard.shared.replicas.partitions.fetch_add(open.wrapping_sub(gauge.get() as usize), Ordering::Relaxed);
    gauge.set(open as u64);
}

fn publish_gauges(shard: &Shard) {
    let (counters, budget, store) = (shard.counters(), shard.memory.budget(), shard.store());
    counters.budget_produce_bytes.set(budget.used(Class::Produce) as u64);
    counters.budget_responses_bytes.set(budget.used(Class::Responses) as u64);
    counters.budget_requests_bytes.set(budget.used(Class::Requests) as u64);
    counters.tail_memory_bytes.set(store.memory() as u64);
    counters.backlog_cache_bytes.set(store.backlog_cache().memory() as u64);
    let (copied_bytes, copy_rate) = shard.replicas().replication().copy_stats();
    counters.replica_copy_bytes.set_total(copied_bytes);
    counters.replica_copy_limit_bytes_per_second.set(copy_rate.unwrap_or(0));
    counters.wal_used_bytes.set(store.volumes().map(|volume| store.volume(volume).wal().used_bytes()).sum());
    counters.interruptions_useful.set_total(shard.pulse().useful_interruptions());
    publish_partition_count(shard);
    counters.partitions_offline.set(store.offline() as u64);
    counters.fetch_sessions_evicted.set_total(shard.requests.fetches.sessions.borrow().evictions());
}

/// Publishes how far followers are behind.
async fn publish_lags(shard: Rc<Shard>, now_ms: u64) {
    let counters = shard.counters();
    for (ms, count) in shard.input().replicas.peers().take_replication_delays() {
        counters.replication_delay_seconds.record_many(ms * 1_000, count);
    }
    let (mut lags, mut next, mut slice) = (Lags::default(), Some(Bound::Unbounded), task::TimeSlice::start());
    while let Some(first) = next {
        slice.yield_if_over().await;
        next = shard.replicas().replication().add_lags(&mut lags, first, now_ms, &shard.store());
        if lags.followers.len() > NAMED_MAX {
            lags.followers.select_nth_unstable_by_key(NAMED_MAX, |lag| Reverse((lag.ms, lag.records)));
            lags.followers.truncate(NAMED_MAX);
        }
    }
    let (replicas, store) = (shard.replicas(), shard.store());
    counters.partitions_under_replicated.set(lags.under_replicated as u64);
    counters.partitions_under_min_isr.set(lags.under_min_isr as u64);
    let named = lags.followers.iter().filter_map(|lag| {
        let topic = replicas.table().leader(lag.ix).ok()?.topic.to_string();
        let from = store.end_offset(lag.ix) - i64::try_from(lag.records).ok()?;
        Some(ReplicaLag {
            topic,
            partition: lag.key.partition,
            follower: lag.follower,
            records: lag.records,
            bytes: store.bytes_from(lag.ix, from),
            seconds: lag.ms as f64 / 1000.0,
        })
    });
    counters.replica_lags.set(named.collect());
}

/// Shuts down cleanly: finishes the requests in flight, and writes everything into a checkpoint, so that the next start has
/// nothing to replay. Returns whether all that was appended is written.
pub(super) async fn stop(shard: &Rc<Shard>) -> bool {
    let deadline_ms = monotonic_ms() + DRAIN_MS;
    shard.clients.logins.close_all();
    shard.clients.all().iter().for_each(|conn| conn.drain());
    serve_while(shard, || !shard.clients.connections.borrow().is_empty() && monotonic_ms() < deadline_ms)
        .await;
    shard.clients.all().iter().for_each(|conn| conn.close(CloseReason::Shutdown));
    // Clients of other shards may still need this one.
    shard.shared.lifecycle.shards_drained.fetch_add(1, Ordering::AcqRel);
    serve_while(shard, || {
        shard.shared.lifecycle.shards_drained.load(Ordering::Acquire) < shard.shared.shards
    })
    .await;
    serve_while(shard, || {
        shard.replicas().view().is_applying_image() || shard.replicas().view().is_handing_over()
    })
    .await;
    shard.peers.disconnect_all();
    shard.input().replicas.stop();

    let is_idle = |volume| shard.store().volume(volume).wal().is_idle();
    let is_full = |volume| shard.store().volume(volume).is_full();
    // Only `async` and `quorum` topics have acknowledged what a full disk keeps from being written.
    while shard.storage.volumes().any(|volume| !is_idle(volume) && !is_full(volume)) {
        shard.pulse().beat();
        timer::sleep(Duration::from_millis(1)).await;
    }
    let is_written = shard.storage.volumes().all(is_idle);
    while !shard.input().replicas.store_mut().write_out() {
        if shard.storage.volumes().any(is_full) {
            return false;
        }
        shard.pulse().beat();
        shard.input().replicas.store_mut().tick(shard.timing.read_time().ms());
        timer::sleep(Duration::from_millis(1)).await;
    }
    while !shard.input().replicas.store_mut().close_wals() {
        shard.pulse().beat();
        shard.input().replicas.store_mut().tick(shard.timing.read_time().ms());
        timer::sleep(Duration::from_millis(1)).await;
    }
    is_written
}

async fn serve_while(shard: &Rc<Shard>, goes_on: impl Fn() -> bool) {
    while goes_on() {
        shard.timing.read_clock();
        shard.pulse().beat();
        std::iter::from_fn(|| shard.shared.mailboxes[shard.id].try_receive())
            .for_each(|message| shard.handle(message));
        timer::sleep(Duration::from_millis(2)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::perturb::Perturbation;
    use crate::shard::tests::lab::Lab;
    use ringlog_storage::store::VolumeIx;

    #[test]
    fn a_disk_hangs_only_while_the_machine_does_not_stand_still() {
        const PATIENCE_MS: u64 = 1_000;
        let lab = Lab::start(1, &[("replica.lag.time.max.ms", "1000")], Perturbation::default());
        let (stood_still, hangs_after_ms) = lab.on(0, |shard| {
            let io = &shard.storage[VolumeIx::FIRST];
            let (out, mut now) = (io.commits_in_flight.get(), shard.timing.now_ms());
            // The disk has just begun with one more.
            io.commits_in_flight.set(out + 1);
            io.watch.borrow_mut().on_progress(now);
            let mut is_stuck_after = |ms: u64| {
                now += ms;
                storage_io::check_disk(shard, now, ms);
                shard.shared.data_dirs.state().is_stalled()
            };
            let stood_still = is_stuck_after(10 * PATIENCE_MS);
            let looks = (1..=PATIENCE_MS).find(|_| is_stuck_after(BUSY_TICK_MS));
            io.commits_in_flight.set(out);
            (stood_still, looks.map(|looks| looks * BUSY_TICK_MS))
        });
        assert!(!stood_still);
        assert_eq!(hangs_after_ms, Some(PATIENCE_MS - TICK_INTERVAL_MS_MAX));
    }
}
