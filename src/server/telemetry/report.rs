//! What `/latency` tells: where the time of all requests went so far, and the slowest and the stalls of the last minutes. The
//! difference of two of these is what happened between them.

use super::histogram::{bucket_at, range_of};
use super::requests::ALIKE_BUCKETS;
use crate::runtime::rings::RingDepths;
use ringlog_machine::base::latency::{Stage, TICK_NS};
use serde::{Deserialize, Serialize};

/// All that a broker tells.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// `node.id`.
    pub node_id: i32,
    /// When it was made, ms since the process started.
    pub uptime_ms: u64,
    /// One for each shard, and one for the control executor.
    pub executors: Vec<ExecutorReport>,
}

/// What one executor tells.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ExecutorReport {
    /// `shard 0`, or `control`.
    pub name: String,
    /// Each API that was asked for.
    pub apis: Vec<ApiReport>,
    /// The slowest requests of the last minutes.
    pub slowest: Vec<SlowRequest>,
    /// Its stalls of the last minutes.
    pub stalls: Vec<Stall>,
}

/// The requests of one API.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ApiReport {
    /// Its name in Kafka's protocol.
    pub api: String,
    /// From the arrival of a request at the socket until its response is written there, without waits that the client requested.
    pub total: Counts,
    /// The stages in which any request spent time.
    pub stages: Vec<(String, Counts)>,
    /// What requests of about the same total spent in each of all stages, in ticks: with them one knows what made the slow
    /// ones slow.
    pub alike: Vec<(usize, Vec<u64>)>,
}

/// How often something took how long.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// The sum of all, in ticks of 64 ns.
    pub sum: u64,
    /// Buckets of the histogram that hold something, and their counts, ascending.
    pub buckets: Vec<(usize, u64)>,
}

/// A request that was among the slowest of its minute.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SlowRequest {
    /// When it was answered, ms since 1970.
    pub at_ms: i64,
    /// What it asked for.
    pub api: String,
    /// What its client calls itself, and where it is.
    pub client: String,
    /// Its principal's name. Brokers before 0.6.0 omit it.
    #[serde(default)]
    pub user: Option<String>,
    /// The first partition that it names; none where it names none, or only its answer was slow to leave.
    pub partition: Option<String>,
    /// Its size.
    pub bytes: u32,
    /// The replica whose disk was the last to have its records.
    pub last_replica: Option<i32>,
    /// All of it but what the client asked to wait.
    pub total_us: f64,
    /// What it spent in which stage.
    pub stages_us: Vec<(String, f64)>,
}

/// A time in which an executor served nobody.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// When it was over, ms since 1970.
    pub at_ms: i64,
    /// How long it was.
    pub us: u64,
    /// What it was doing.
    pub doing: String,
    /// Where the time went, the longest cause first. Empty from brokers before 0.6.0.
    #[serde(default)]
    pub causes_us: Vec<(String, u64)>,
    /// Page faults meanwhile, and lately, that waited for a disk.
    pub major_faults: u64,
    /// Times that the kernel gave its core to another thread meanwhile, and lately.
    pub preemptions: u64,
    /// Commits of the write-ahead log that the disk was writing.
    pub commits_out: usize,
    /// Its jobs that helper threads had: writes of segments, checkpoints.
    #[serde(default)]
    pub jobs_out: usize,
    /// The queues of its io_uring rings when it was over; none where they cannot be seen.
    #[serde(default)]
    pub rings: Option<RingDepths>,
}

impl SlowRequest {
    /// The topic of its partition.
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        Some(self.partition.as_deref()?.rsplit_once('/')?.0)
    }
}

impl Stall {
    /// The name of the cause that took the most time.
    #[must_use]
    pub fn cause(&self) -> Option<&str> {
        self.causes_us.first().map(|(cause, _)| cause.as_str())
    }
}

/// The length of so many ticks.
#[must_use]
pub fn ticks_us(ticks: u64) -> f64 {
    (ticks * TICK_NS) as f64 / 1e3
}

impl Counts {
    /// How many.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum()
    }

    /// What came since an earlier look.
    #[must_use]
    pub fn since(&self, before: &Counts) -> Counts {
        let mut old = before.buckets.iter().peekable();
        let newer = self.buckets.iter().filter_map(|(bucket, count)| {
            while old.next_if(|(other, _)| other < bucket).is_some() {}
            let was = old.next_if(|(other, _)| other == bucket).map_or(0, |(_, count)| *count);
            (count.saturating_sub(was) > 0).then(|| (*bucket, count - was))
        });
        Counts { buckets: newer.collect(), sum: self.sum.saturating_sub(before.sum) }
    }

    /// Adds others.
    pub fn add(&mut self, other: &Counts) {
        self.sum += other.sum;
        for (bucket, count) in &other.buckets {
            match self.buckets.binary_search_by_key(bucket, |(bucket, _)| *bucket) {
                Ok(at) => self.buckets[at].1 += count,
                Err(at) => self.buckets.insert(at, (*bucket, *count)),
            }
        }
    }

    /// Of so many requests those that are not counted here took no time.
    #[must_use]
    pub fn with_zeros(mut self, requests: u64) -> Counts {
        let zeros = requests.saturating_sub(self.count());
        if zeros > 0 {
            self.add(&Counts { sum: 0, buckets: vec![(0, zeros)] });
        }
        self
    }

    /// The time within which this part of them was done, at most 3 % too long, us.
    #[must_use]
    pub fn quantile_us(&self, part: f64) -> f64 {
        self.bucket_at(part).map_or(0.0, |bucket| ticks_us(range_of(bucket).1.into()))
    }

    fn bucket_at(&self, part: f64) -> Option<usize> {
        bucket_at(self.buckets.iter().copied(), part)
    }

    /// Their sum, us.
    #[must_use]
    pub fn sum_us(&self) -> f64 {
        ticks_us(self.sum)
    }
}

impl Report {
    /// All executors' requests, API by API: the one that took most time first.
    #[must_use]
    pub fn merged(&self) -> Vec<ApiReport> {
        let mut all: Vec<ApiReport> = Vec::new();
        for api in self.executors.iter().flat_map(|executor| &executor.apis) {
            match all.iter_mut().find(|other| other.api == api.api) {
                Some(sum) => sum.add(api),
                None => all.push(api.clone()),
            }
        }
        all.sort_by_key(|api| std::cmp::Reverse(api.total.sum));
        all
    }

    /// All executors' stalls, each with the executor's name.
    pub fn stalls(&self) -> impl Iterator<Item = (&str, &Stall)> {
        self.executors.iter().flat_map(|one| one.stalls.iter().map(|stall| (one.name.as_str(), stall)))
    }

    /// The stall that overlapped longest with a request. It can be on any shard, because requests are forwarded.
    #[must_use]
    pub fn stall_during(&self, request: &SlowRequest) -> Option<&Stall> {
        let span = |at_ms: i64, us: i64| (at_ms * 1_000 - us, at_ms * 1_000);
        let (start, end) = span(request.at_ms, request.total_us as i64);
        let overlap = |stall: &Stall| {
            let (from, to) = span(stall.at_ms, stall.us.cast_signed());
            end.min(to) - start.max(from)
        };
        self.stalls()
            .map(|(_, stall)| stall)
            .filter(|stall| overlap(stall) > 0)
            .max_by_key(|stall| overlap(stall))
    }

    /// What happened since an earlier report of the same process; all of it where the process is another one.
    #[must_use]
    pub fn since(&self, before: &Report) -> Report {
        if self.uptime_ms < before.uptime_ms {
            return self.clone();
        }
        let mut new = self.clone();
        for executor in &mut new.executors {
            let Some(old) = before.executors.iter().find(|old| old.name == executor.name) else { continue };
            for api in &mut executor.apis {
                if let Some(old) = old.apis.iter().find(|old| old.api == api.api) {
                    *api = api.since(old);
                }
            }
            executor.apis.retain(|api| api.total.count() > 0);
            executor.stalls.retain(|stall| !old.stalls.contains(stall));
        }
        new
    }
}

impl ApiReport {
    /// What the requests around a quantile spent in each stage, on average, us.
    #[must_use]
    pub fn stages_at(&self, part: f64) -> Vec<(&'static str, f64)> {
        let Some(group) = self.total.bucket_at(part).map(|bucket| bucket / ALIKE_BUCKETS) else {
            return Vec::new();
        };
        let alike = self.total.buckets.iter().filter(|(bucket, _)| bucket / ALIKE_BUCKETS == group);
        let count = alike.map(|(_, count)| count).sum::<u64>().max(1) as f64;
        let sums = self.alike.iter().find(|(other, _)| *other == group).map_or(&[][..], |(_, sums)| sums);
        let mean = |stage: Stage| Some((stage.name(), ticks_us(*sums.get(stage as usize)?) / count));
        Stage::all().filter_map(mean).filter(|(_, us)| *us > 0.0).collect()
    }

    /// Like [`stages_at`](Self::stages_at), but scaled so that the stages add up to the quantile. Those that are not
    /// [latency](Stage::is_latency) stay as they are.
    pub fn breakdown_at(&self, part: f64) -> Vec<(&'static str, f64)> {
        let mut stages = self.stages_at(part);
        let is_in_total = |name: &str| Stage::all().any(|stage| stage.name() == name && stage.is_latency());
        let mean_us: f64 = stages.iter().filter(|(name, _)| is_in_total(name)).map(|(_, us)| us).sum();
        let scale = self.total.quantile_us(part) / mean_us;
        stages.iter_mut().filter(|(name, _)| is_in_total(name)).for_each(|(_, us)| *us *= scale);
        stages
    }

    fn add(&mut self, other: &ApiReport) {
        self.total.add(&other.total);
        for (group, sums) in &other.alike {
            match self.alike.binary_search_by_key(group, |(group, _)| *group) {
                Ok(at) => self.alike[at].1.iter_mut().zip(sums).for_each(|(sum, other)| *sum += other),
                Err(at) => self.alike.insert(at, (*group, sums.clone())),
            }
        }
        for (name, counts) in &other.stages {
            match self.stages.iter_mut().find(|(stage, _)| stage == name) {
                Some((_, sum)) => sum.add(counts),
                None => self.stages.push((name.clone(), counts.clone())),
            }
        }
        let place = |name: &str| Stage::all().position(|stage| stage.name() == name);
        self.stages.sort_by_key(|(name, _)| place(name));
    }

    pub(super) fn since(&self, before: &ApiReport) -> ApiReport {
        let stages = self.stages.iter().map(|(name, counts)| {
            let old = before.stages.iter().find(|(stage, _)| stage == name);
            (name.clone(), old.map_or_else(|| counts.clone(), |(_, old)| counts.since(old)))
        });
        let stages = stages.filter(|(_, counts)| counts.count() > 0).collect();
        let mut alike = self.alike.clone();
        for (group, sums) in &mut alike {
            if let Some((_, old)) = before.alike.iter().find(|(other, _)| other == group) {
                sums.iter_mut().zip(old).for_each(|(sum, old)| *sum = sum.saturating_sub(*old));
            }
        }
        ApiReport { api: self.api.clone(), total: self.total.since(&before.total), stages, alike }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::histogram::bucket_of;

    fn counts(values: &[(u32, u64)]) -> Counts {
        let buckets = values.iter().map(|(ticks, count)| (bucket_of(*ticks), *count)).collect();
        Counts { sum: values.iter().map(|(ticks, count)| u64::from(*ticks) * count).sum(), buckets }
    }

    #[test]
    fn quantiles_lie_in_their_bucket_and_zeros_count() {
        let counts = counts(&[(10, 90), (1_000, 9), (100_000, 1)]);
        assert_eq!(counts.quantile_us(0.5), 0.64);
        let p99 = counts.quantile_us(0.99);
        assert!((64.0..=66.0).contains(&p99), "{p99}");
        assert!(counts.quantile_us(1.0) >= 6_400.0);
        assert_eq!(counts.with_zeros(1_000).quantile_us(0.9), 0.0);
        assert_eq!(Counts::default().quantile_us(0.5), 0.0);
    }

    #[test]
    fn the_difference_and_what_was_before_are_the_whole() {
        let (before, since) = (counts(&[(3, 5), (70, 1)]), counts(&[(3, 1), (5, 2), (900, 4)]));
        let mut whole = before.clone();
        whole.add(&since);
        assert_eq!(whole.since(&before), since);
        assert_eq!(whole.count(), 13);
    }

    #[test]
    fn the_breakdown_adds_up_to_the_quantile() {
        // Both totals are in one band, whose mean is 16 % below p99.
        let total = counts(&[(1_030, 95), (1_230, 5)]);
        let mut sums = vec![0; Stage::ALL.len()];
        sums[Stage::Log as usize] = total.sum / 4;
        sums[Stage::Sync as usize] = total.sum / 4 * 3;
        sums[Stage::Wait as usize] = 100_000;
        let alike = vec![(bucket_of(1_030) / ALIKE_BUCKETS, sums)];
        let api = ApiReport { total, alike, ..ApiReport::default() };
        let p99 = api.total.quantile_us(0.99);
        let [("log", log), ("sync", sync), ("wait", wait)] = api.breakdown_at(0.99)[..] else {
            panic!("{api:?}")
        };
        assert!((log - p99 / 4.0).abs() < 1e-6 && (log + sync - p99).abs() < 1e-6, "{log} + {sync} = {p99}");
        assert_eq!(wait, 64.0);
    }

    fn report(uptime_ms: u64, count: u64) -> Report {
        let api = ApiReport {
            api: "Produce".into(),
            total: counts(&[(100, count)]),
            stages: vec![("sync".into(), counts(&[(90, count)]))],
            alike: Vec::new(),
        };
        let executor =
            |name: &str| ExecutorReport { name: name.into(), apis: vec![api.clone()], ..Default::default() };
        Report { node_id: 1, uptime_ms, executors: vec![executor("shard 0"), executor("shard 1")] }
    }

    #[test]
    fn shards_are_merged_and_a_new_process_begins_anew() {
        let since = report(2_000, 7).since(&report(1_000, 5));
        let all = since.merged();
        assert_eq!((all.len(), all[0].total.count(), all[0].stages[0].1.count()), (1, 4, 4));
        assert!(report(2_000, 7).since(&report(1_000, 7)).merged().is_empty(), "nothing happened");
        assert_eq!(report(10, 7).since(&report(1_000, 9)), report(10, 7));
    }
}
