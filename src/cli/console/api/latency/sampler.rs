//! Samples the brokers every second for one session. Each broker has its own thread, so a frozen one delays no other.
//!
//! The first sample brings the history that the broker has recorded, as far as the user's ACLs allow.
//! Sampling continues for ten minutes after the last view, so that a visit to another page leaves no gap.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use ringlog_api::describe_latency::DescribeLatencyRequest;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::latency::Query;

use super::{ApiError, Result, Session};
use crate::console::lock;
use crate::latency::describe;
use ringlog_client::kafka::Client;
use ringlog_client::kafka::error::ClientError;
use ringlog_platform::clock::{monotonic_ms, wall_ms};
use ringlog_server::telemetry::history::{History, KEPT_SECONDS};
use ringlog_server::telemetry::sample::Sample;

/// The histories of one session. A further one replaces the one that was viewed longest ago.
const SERIES_MAX: usize = 4;
/// Of all sessions together.
const THREADS_MAX: usize = 512;
const LIST_BROKERS_EVERY_MS: u64 = 10_000;
/// Brokers audit every denied request.
const RETRY_DENIED_AFTER_MS: u64 = 30_000;

static THREADS: AtomicUsize = AtomicUsize::new(0);

#[derive(Default)]
pub(super) struct Sampler(Mutex<State>);

#[derive(Clone, PartialEq, Eq)]
pub(super) struct SeriesKey {
    pub api: String,
    pub shard: Option<usize>,
}

struct Series {
    key: SeriesKey,
    viewed_ms: u64,
    history: History,
}

#[derive(Default)]
struct State {
    /// The most recently viewed first.
    series: Vec<Series>,
    /// Includes fenced brokers, which must appear as missing.
    brokers: BTreeSet<i32>,
    list_brokers_at_ms: u64,
    /// The brokers that have a thread.
    running: BTreeSet<i32>,
    /// Stays until a request succeeds.
    denial: Option<ApiError>,
    retry_at_ms: u64,
}

/// Counts towards [`THREADS_MAX`] while it exists.
struct ThreadSlot;

impl ThreadSlot {
    fn take() -> Result<ThreadSlot> {
        let (taken, slot) = (THREADS.fetch_add(1, Ordering::Relaxed), ThreadSlot);
        let full =
            || ApiError::busy(format!("the console has reached its limit of {THREADS_MAX} latency samplers"));
        (taken < THREADS_MAX).then_some(slot).ok_or_else(full)
    }
}

impl Drop for ThreadSlot {
    fn drop(&mut self) {
        THREADS.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Sampler {
    /// Reads a history, and starts or prolongs its sampling.
    pub fn view<T>(
        self: Arc<Self>,
        session: &Session,
        key: SeriesKey,
        read: impl FnOnce(&History) -> T,
    ) -> Result<T> {
        let now_ms = monotonic_ms();
        let is_due = now_ms >= lock(&self.0).list_brokers_at_ms;
        let listed = is_due.then(|| session.client().registered_brokers());
        let mut state = lock(&self.0);
        match listed {
            Some(Ok(cluster)) => state.brokers = cluster.brokers.iter().map(|it| it.broker_id.0).collect(),
            Some(Err(error)) if state.brokers.is_empty() => return Err(error.into()),
            // The history stays readable during an outage.
            _ => {}
        }
        if is_due {
            state.list_brokers_at_ms = monotonic_ms() + LIST_BROKERS_EVERY_MS;
        }
        for broker in state.watch(key, now_ms) {
            let (sampler, client, slot) = (Arc::downgrade(&self), session.new_client(), ThreadSlot::take()?);
            let spawned = thread::Builder::new()
                .name("latency".into())
                .spawn(move || run(&sampler, client, broker, slot));
            spawned.map_err(|error| ApiError::busy(format!("cannot start a latency sampler: {error}")))?;
            state.running.insert(broker);
        }
        match &state.denial {
            Some(denial) => Err(denial.clone()),
            None => Ok(read(&state.series[0].history)),
        }
    }
}

impl State {
    /// Moves a series to the front, unless access was just denied. Returns the brokers that need a thread.
    fn watch(&mut self, key: SeriesKey, now_ms: u64) -> BTreeSet<i32> {
        if self.denial.is_some() && now_ms < self.retry_at_ms {
            return BTreeSet::new();
        }
        let position = self.series.iter().position(|series| series.key == key);
        let history = position.map(|at| self.series.remove(at).history).unwrap_or_default();
        self.series.insert(0, Series { key, viewed_ms: now_ms, history });
        self.series.truncate(SERIES_MAX);
        &self.brokers - &self.running
    }

    /// The series to sample, each with its cursor. `None` ends the broker's thread.
    fn due(&mut self, broker: i32, now_ms: u64) -> Option<Vec<(SeriesKey, u64)>> {
        self.series.retain(|series| now_ms < series.viewed_ms + KEPT_SECONDS as u64 * 1_000);
        if self.series.is_empty() || !self.brokers.contains(&broker) {
            self.series.iter_mut().for_each(|series| series.history.remove(broker));
            self.running.remove(&broker);
            return None;
        }
        Some(
            self.series.iter().map(|series| (series.key.clone(), series.history.cursor_ms(broker))).collect(),
        )
    }

    fn record(
        &mut self,
        key: &SeriesKey,
        broker: i32,
        wall_ms: i64,
        result: std::result::Result<Sample, String>,
    ) {
        if let Some(series) = self.series.iter_mut().find(|series| series.key == *key) {
            self.denial.take_if(|_| result.is_ok());
            series.history.record(broker, wall_ms, result);
        }
    }

    /// A user who has lost the permission also loses the history.
    fn deny(&mut self, error: ApiError, now_ms: u64) {
        self.series.clear();
        (self.denial, self.retry_at_ms) = (Some(error), now_ms + RETRY_DENIED_AFTER_MS);
    }
}

fn run(sampler: &Weak<Sampler>, mut client: Client, broker: i32, _slot: ThreadSlot) {
    // Without a strong reference during calls, the state ends with its session.
    while let Some(due) = sampler.upgrade().and_then(|sampler| lock(&sampler.0).due(broker, monotonic_ms())) {
        let mut has_failed = false;
        for (key, cursor_ms) in due {
            let (api, since_ms) = (Some(key.api.clone()), Some(cursor_ms));
            let query = Query { api, shard: key.shard, since_ms, ..Query::default() };
            let request = DescribeLatencyRequest { query, with_past: cursor_ms == 0, ..Default::default() };
            let (result, arrived_ms) = (describe(&mut client, broker, &request), wall_ms());
            has_failed |= result.as_ref().is_err_and(ClientError::is_retriable);
            let Some(sampler) = sampler.upgrade() else { return };
            match result {
                Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                    let message = "viewing latency needs the permission Describe on the cluster";
                    lock(&sampler.0).deny(ApiError::forbidden(message), monotonic_ms());
                }
                Err(error) if !error.is_retriable() && client.profile().is_login_refused() => {
                    lock(&sampler.0).deny(error.into(), monotonic_ms())
                }
                result => {
                    lock(&sampler.0).record(&key, broker, arrived_ms, result.map_err(|error| error.problem()))
                }
            }
        }
        if has_failed {
            // The broker may return at another address. The next sample reports any error.
            let _ = client.refresh_routes();
        }
        // All threads sample just after a full second, so that their intervals coincide.
        thread::sleep(Duration::from_millis(1_001 - wall_ms().unsigned_abs() % 1_000));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(shard: usize) -> SeriesKey {
        SeriesKey { api: "Produce".into(), shard: Some(shard) }
    }

    #[test]
    fn sampling_is_limited_to_recent_views_and_registered_brokers() {
        let mut state = State { brokers: [1].into(), running: [1, 2].into(), ..State::default() };
        for shard in [0, 1, 2, 3, 0, 4] {
            assert!(state.watch(key(shard), 0).is_empty());
        }
        let shards: Vec<_> = state.due(1, 599_999).unwrap().iter().filter_map(|(key, _)| key.shard).collect();
        assert_eq!(shards, [4, 0, 3, 2]);
        assert!(state.due(2, 0).is_none() && state.due(1, 600_000).is_none());
        assert_eq!(state.watch(key(0), 600_001), [1].into());
    }

    #[test]
    fn a_denial_pauses_sampling_and_stays_until_a_later_success() {
        let mut state = State { brokers: [1].into(), ..State::default() };
        state.watch(key(0), 0);
        state.deny(ApiError::forbidden(""), 0);
        state.record(&key(0), 1, 0, Ok(Sample::default()));
        assert!(state.watch(key(0), 1).is_empty() && state.due(1, 1).is_none());
        assert_eq!(state.watch(key(0), RETRY_DENIED_AFTER_MS), [1].into());
        assert!(state.denial.is_some());
        state.record(&key(0), 1, 0, Ok(Sample::default()));
        assert!(state.denial.is_none());
    }
}
