//! Where the time of requests goes, by API and stage: written by one executor, read by any thread.

use super::histogram::{BUCKETS, Histogram, bucket_of};
use super::latency;
use super::report::{ApiReport, Counts, ExecutorReport, SlowRequest, Stall};
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder};
use prometheus_client::metrics::MetricType;
use ringlog_machine::latency::{Stage, TICK_NS, Trace};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

/// APIs that an executor can tell apart.
pub const SLOTS: usize = 64;

/// Requests are alike whose totals lie in the same so many buckets: within a fifth of one another.
pub const ALIKE_BUCKETS: usize = 8;
const ALIKE: usize = BUCKETS / ALIKE_BUCKETS;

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

/// See the file's documentation.
#[derive(Debug)]
pub struct RequestTimes {
    /// Memory is taken with the first request of an API.
    slots: [OnceLock<Box<Times>>; SLOTS],
    recent: Mutex<(Vec<SlowRequest>, Vec<Stall>)>,
    /// Stored here because this is the part of a shard's counters that has private fields.
    pub(super) added: super::metrics::AddedCounters,
}

impl Default for RequestTimes {
    fn default() -> RequestTimes {
        RequestTimes {
            slots: [const { OnceLock::new() }; SLOTS],
            recent: Mutex::default(),
            added: Default::default(),
        }
    }
}

impl RequestTimes {
    /// Counts a request that is over. Only the owning thread may call this.
    pub fn record(&self, slot: usize, trace: &Trace) {
        self.record_many(slot, trace, 1);
    }

    /// For counting several, one after the other. Only the owning thread may call this.
    pub fn tally(&self) -> Tally<'_> {
        Tally { times: self, run: None }
    }

    fn record_many(&self, slot: usize, trace: &Trace, count: u64) {
        let times = self.slots[slot].get_or_init(Box::default);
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
        *self.recent.lock().unwrap_or_else(PoisonError::into_inner) = (slowest, stalls);
    }

    /// Everything, for people. `name` says which API a slot is.
    pub fn report(&self, executor: String, name: impl Fn(usize) -> &'static str) -> ExecutorReport {
        let (slowest, stalls) = self.recent.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let counts =
            |histogram: &Histogram| Counts { sum: histogram.sum(), buckets: histogram.counts().collect() };
        let api = |(slot, times): (usize, &Times)| ApiReport {
            api: name(slot).to_owned(),
            total: counts(&times.total),
            stages: Stage::all()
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
        let used = self.slots.iter().enumerate().filter_map(|(slot, times)| Some((slot, &**times.get()?)));
        ExecutorReport { name: executor, apis: used.map(api).collect(), slowest, stalls }
    }
}

/// Counts requests that are over, all by the time that it is dropped. Small requests that came together, shared a commit and leave
/// together have the very same times: a run of them is counted at once.
#[derive(Debug)]
pub struct Tally<'a> {
    times: &'a RequestTimes,
    /// The last slot and trace, and how many in a row had them.
    run: Option<(usize, Trace, u64)>,
}

impl Tally<'_> {
    /// Counts a request that is over.
    pub fn record(&mut self, slot: usize, trace: &Trace) {
        match &mut self.run {
            Some((of, same, count)) if *of == slot && same == trace => *count += 1,
            _ => {
                self.end_run();
                self.run = Some((slot, *trace, 1));
            }
        }
    }

    fn end_run(&mut self) {
        if let Some((slot, trace, count)) = self.run.take() {
            self.times.record_many(slot, &trace, count);
        }
    }
}

impl Drop for Tally<'_> {
    fn drop(&mut self) {
        self.end_run();
    }
}

/// Writes the requests of a process, all its shards together.
///
/// # Errors
/// As the encoder.
pub fn encode(encoder: &mut DescriptorEncoder<'_>, apis: &[ApiReport]) -> fmt::Result {
    let help = "Time from the arrival of a request at the socket until its response is written there, without waits that the client requested.";
    let mut family = encoder.encode_descriptor("request_seconds", help, None, MetricType::Histogram)?;
    for api in apis {
        write(family.encode_family(&[("api", &api.api)])?, &api.total)?;
    }
    let help = "Time that requests spent in each stage. A request that skips a stage is not counted in it.";
    let mut family = encoder.encode_descriptor("request_stage_seconds", help, None, MetricType::Histogram)?;
    for api in apis {
        for (stage, counts) in &api.stages {
            write(family.encode_family(&[("api", &api.api), ("stage", stage)])?, counts)?;
        }
    }
    Ok(())
}

fn write(encoder: MetricEncoder<'_>, counts: &Counts) -> fmt::Result {
    latency::encode(encoder, TICK_NS, counts.sum, counts.buckets.iter().copied())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ringlog_machine::latency::Stage;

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

    proptest! {
        #[test]
        fn runs_are_counted_as_each_of_their_requests_would_be(
            requests in prop::collection::vec((0..2usize, 1..3u64, 0..2u64), 0..60),
        ) {
            let (each, in_runs) = (RequestTimes::default(), RequestTimes::default());
            let mut tally = in_runs.tally();
            for (slot, appended_us, synced_ms) in requests {
                let mut trace = Trace::new(0);
                trace.mark(Stage::Append, appended_us * 1_000);
                trace.mark(Stage::Sync, synced_ms * 1_000_000);
                each.record(slot, &trace);
                tally.record(slot, &trace);
            }
            drop(tally);
            let told = |times: &RequestTimes| times.report(String::new(), |slot| ["a", "b"][slot]);
            prop_assert_eq!(format!("{:?}", told(&each)), format!("{:?}", told(&in_runs)));
        }
    }
}
