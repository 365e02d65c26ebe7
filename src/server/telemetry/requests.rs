//! Where the time of requests goes, by API and stage: written by one executor, read by any thread.

use super::histogram::{BUCKETS, Histogram, bucket_of};
use super::io::SlowCounts;
use super::latency;
use super::report::{ApiReport, Counts, ExecutorReport, SlowRequest, Stall};
use crate::clock::monotonic_ms;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder};
use prometheus_client::metrics::MetricType;
use ringlog_machine::base::latency::{Stage, TICK_NS, Trace};
use ringlog_storage::background::ClassSet;
use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// The slots that are allocated together. Each API has a slot, and their number is not limited.
pub const SLOTS: usize = 64;

/// Requests are alike whose totals lie in the same so many buckets: within a fifth of one another.
pub const ALIKE_BUCKETS: usize = 8;
const ALIKE: usize = BUCKETS / ALIKE_BUCKETS;

/// How long the slowest requests and stalls of a single second are kept for clients that poll.
pub(super) const SECONDS_KEPT_MS: u64 = 10_000;

/// The times of one API.
#[derive(Debug)]
struct Times {
    total: Histogram,
    /// A stage in which a request spent no time is not counted.
    stages: [Histogram; Stage::COUNT],
    /// What requests of about the same total spent in each stage: the sums, in ticks.
    alike: [[AtomicU64; Stage::COUNT]; ALIKE],
}

impl Default for Times {
    fn default() -> Times {
        let alike = [const { [const { AtomicU64::new(0) }; Stage::COUNT] }; ALIKE];
        Times { total: Histogram::default(), stages: Default::default(), alike }
    }
}

/// The times of consecutive slots. Slots and further pages are allocated on first use, so any number of APIs fits.
#[derive(Debug)]
struct Page {
    slots: [OnceLock<Box<Times>>; SLOTS],
    next: OnceLock<Box<Page>>,
}

impl Default for Page {
    fn default() -> Page {
        Page { slots: [const { OnceLock::new() }; SLOTS], next: OnceLock::new() }
    }
}

impl Page {
    fn times(&self, slot: usize) -> &Times {
        match self.slots.get(slot) {
            Some(times) => times.get_or_init(Box::default),
            None => self.next.get_or_init(Box::default).times(slot - SLOTS),
        }
    }

    /// The slots that have counted a request, in ascending order.
    fn used(&self) -> impl Iterator<Item = (usize, &Times)> {
        let pages = std::iter::successors(Some(self), |page| page.next.get().map(Box::as_ref));
        pages
            .flat_map(|page| &page.slots)
            .enumerate()
            .filter_map(|(slot, times)| Some((slot, &**times.get()?)))
    }
}

/// What a shard has published about a period.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recent {
    /// Each with the classes of background I/O that were at the device meanwhile.
    pub slowest: Vec<(SlowRequest, ClassSet)>,
    pub stalls: Vec<Stall>,
}

/// Readers copy only pointers under the lock, because the shard takes it too.
#[derive(Debug, Default)]
struct Published {
    minutes: Arc<Recent>,
    /// Each with the monotonic time of its publication.
    seconds: VecDeque<(u64, Arc<Recent>)>,
}

/// See the file's documentation.
#[derive(Debug, Default)]
pub struct RequestTimes {
    pages: Page,
    recent: Mutex<Published>,
    pub(crate) slow: SlowCounts,
}

impl RequestTimes {
    /// Counts a request that is over. Only the owning thread may call this.
    pub fn record(&self, slot: usize, trace: &Trace) {
        self.record_many(slot, trace, 1);
    }

    /// Counts requests that have the same trace. Only the owning thread may call this.
    pub fn record_many(&self, slot: usize, trace: &Trace, count: u64) {
        let times = self.pages.times(slot);
        times.total.record_many(trace.total(), count);
        let alike = &times.alike[bucket_of(trace.total()) / ALIKE_BUCKETS];
        for ((&spent, histogram), sum) in trace.all_spent().iter().zip(&times.stages).zip(alike) {
            if spent > 0 {
                histogram.record_many(spent, count);
                sum.store(sum.load(Ordering::Relaxed) + u64::from(spent) * count, Ordering::Relaxed);
            }
        }
    }

    /// Takes over the newest of the slowest requests and of the stalls.
    pub fn publish(&self, slowest: Vec<SlowRequest>, stalls: Vec<Stall>) {
        let slowest = slowest.into_iter().map(|request| (request, ClassSet::default())).collect();
        self.publish_recent(Recent { slowest, stalls });
    }

    pub(crate) fn publish_recent(&self, recent: Recent) {
        self.lock().minutes = Arc::new(recent);
    }

    /// Adds the slowest requests and the stalls since the previous call.
    pub(crate) fn publish_second(&self, second: Recent) {
        let seconds = &mut self.lock().seconds;
        // Read under the lock, so that a reader finds everything that was published before its own reading of the clock.
        let now_ms = monotonic_ms();
        seconds.retain(|(at_ms, _)| at_ms + SECONDS_KEPT_MS >= now_ms);
        seconds.push_back((now_ms, Arc::new(second)));
    }

    /// The seconds that were published in a range of the monotonic clock, or else the last minutes.
    pub(super) fn published(&self, range_ms: Option<Range<u64>>) -> Vec<Arc<Recent>> {
        let published = self.lock();
        let Some(range_ms) = range_ms else { return vec![Arc::clone(&published.minutes)] };
        let seconds = published.seconds.iter().filter(|(at_ms, _)| range_ms.contains(at_ms));
        seconds.map(|(_, second)| Arc::clone(second)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Published> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Everything, for people. `name` says which API a slot is.
    pub fn report(&self, executor: String, name: impl Fn(usize) -> &'static str) -> ExecutorReport {
        self.report_with_classes(executor, name).0
    }

    /// [`report`](Self::report), and the classes at the device during each of its slowest requests.
    pub(crate) fn report_with_classes(
        &self,
        executor: String,
        name: impl Fn(usize) -> &'static str,
    ) -> (ExecutorReport, Vec<ClassSet>) {
        let recent = Arc::clone(&self.lock().minutes);
        let (slowest, classes) = recent.slowest.iter().cloned().unzip();
        let apis = self.apis(&|slot| Some(name(slot)), true);
        (ExecutorReport { name: executor, apis, slowest, stalls: recent.stalls.clone() }, classes)
    }

    pub(super) fn used_slots(&self) -> impl Iterator<Item = usize> {
        self.pages.used().map(|(slot, _)| slot)
    }

    /// The times of the slots that `name` selects. The histograms of single stages are most of the work and of the size.
    pub(super) fn apis(
        &self,
        name: &dyn Fn(usize) -> Option<&'static str>,
        with_stages: bool,
    ) -> Vec<ApiReport> {
        let counts =
            |histogram: &Histogram| Counts { sum: histogram.sum(), buckets: histogram.counts().collect() };
        let api = |name: &str, times: &Times| ApiReport {
            api: name.to_owned(),
            total: counts(&times.total),
            stages: Stage::all()
                .filter(|_| with_stages)
                .map(|stage| (stage.name().to_owned(), counts(&times.stages[stage as usize])))
                .filter(|(_, counts)| counts.count() > 0)
                .collect(),
            alike: times
                .alike
                .iter()
                .map(|sums| sums.iter().map(|sum| sum.load(Ordering::Relaxed)).collect::<Vec<u64>>())
                .enumerate()
                .filter(|(_, sums)| sums.iter().any(|sum| *sum > 0))
                .collect(),
        };
        self.pages.used().filter_map(|(slot, times)| Some(api(name(slot)?, times))).collect()
    }
}

/// Writes the requests of a process, all its shards together.
///
/// # Errors
/// As the encoder.
pub fn encode(encoder: &mut DescriptorEncoder<'_>, apis: &[ApiReport]) -> fmt::Result {
    let help = "Time from the arrival of a request at the socket until its response is written there, without throttles and the waits that the client requested.";
    let mut family = encoder.encode_descriptor("request_seconds", help, None, MetricType::Histogram)?;
    let fine = latency::fine_bounds_us();
    for api in apis {
        // Fine buckets for all APIs would be thousands of series.
        let bounds =
            if matches!(api.api.as_str(), "Produce" | "Fetch") { &fine[..] } else { &latency::BOUNDS_US };
        write(family.encode_family(&[("api", &api.api)])?, bounds, &api.total)?;
    }
    let help = "Time that requests spent in each stage. A request that skips a stage is not counted in it.";
    let mut family = encoder.encode_descriptor("request_stage_seconds", help, None, MetricType::Histogram)?;
    for api in apis {
        for (stage, counts) in &api.stages {
            write(
                family.encode_family(&[("api", &api.api), ("stage", stage)])?,
                &latency::BOUNDS_US,
                counts,
            )?;
        }
    }
    Ok(())
}

fn write(encoder: MetricEncoder<'_>, bounds_us: &[u64], counts: &Counts) -> fmt::Result {
    latency::encode(encoder, bounds_us, TICK_NS, counts.sum, counts.buckets.iter().copied())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ringlog_machine::base::latency::Stage;

    #[test]
    fn what_is_recorded_is_told_by_api_and_stage() {
        let times = RequestTimes::default();
        let mut trace = Trace::new(0);
        trace.mark(Stage::Append, 64_000);
        trace.mark(Stage::Sync, 6_400_000);
        times.record(3, &trace);
        let report = times.report("shard 0".into(), |slot| ["a", "b", "c", "Produce"][slot]);
        assert_eq!(report.apis.len(), 1);
        let api = &report.apis[0];
        assert_eq!((api.api.as_str(), api.total.count(), api.total.sum), ("Produce", 1, 100_000));
        let stages: Vec<_> = api.stages.iter().map(|(name, counts)| (name.as_str(), counts.sum)).collect();
        assert_eq!(stages, [("append", 1_000), ("sync", 99_000)]);
        assert_eq!(api.stages_at(0.99), [("append", 64.0), ("sync", 6_336.0)]);
    }

    #[test]
    fn slots_grow_with_the_api_table() {
        let times = RequestTimes::default();
        let (slots, names) = ([0, SLOTS - 1, SLOTS, 3 * SLOTS + 1], ["a", "b", "c", "d"]);
        slots.iter().rev().for_each(|slot| times.record(*slot, &Trace::new(0)));
        let report = times.report(String::new(), |slot| names[slots.binary_search(&slot).unwrap()]);
        let counted: Vec<_> = report.apis.iter().map(|api| (api.api.as_str(), api.total.count())).collect();
        assert_eq!(counted, names.map(|name| (name, 1)));
    }

    #[test]
    fn consecutive_polls_get_a_second_once() {
        let times = RequestTimes::default();
        times.publish_second(Recent::default());
        let at_ms = times.lock().seconds[0].0;
        let polls = [0..at_ms, at_ms..at_ms + 1, at_ms + 1..u64::MAX];
        assert_eq!(polls.map(|range| times.published(Some(range)).len()), [0, 1, 0]);
    }

    proptest! {
        #[test]
        fn runs_are_counted_as_each_of_their_requests_would_be(
            runs in prop::collection::vec((0..2usize, 1..3u64, 0..2u64, 1..4u64), 0..60),
        ) {
            let (each, in_runs) = (RequestTimes::default(), RequestTimes::default());
            for (slot, appended_us, synced_ms, count) in runs {
                let mut trace = Trace::new(0);
                trace.mark(Stage::Append, appended_us * 1_000);
                trace.mark(Stage::Sync, synced_ms * 1_000_000);
                (0..count).for_each(|_| each.record(slot, &trace));
                in_runs.record_many(slot, &trace, count);
            }
            let told = |times: &RequestTimes| times.report(String::new(), |slot| ["a", "b"][slot]);
            prop_assert_eq!(format!("{:?}", told(&each)), format!("{:?}", told(&in_runs)));
        }
    }
}
