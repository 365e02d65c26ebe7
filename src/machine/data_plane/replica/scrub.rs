//! The scrub: reads and verifies the local records of every replica once per period, so that damage is repaired while
//! other replicas still have the records.
//!
//! Each replica is due at a fixed, pseudo-random point of the period, by the wall clock. That spreads the reads, and
//! reduces the progress to one time, which the host stores across restarts.

mod job;
#[cfg(test)]
mod tests;

pub(super) use job::READ_BYTES;
pub use job::{ScrubJob, ScrubOutput};

use super::{Damage, Host, Partition, ReplicaView};
use crate::base::time::Time;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::InvalidBatches;
use ringlog_storage::disk::is_damage;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::store::PartitionIx;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::hash::Hasher;

/// How often the table is searched for due replicas.
const SCAN_INTERVAL_MS: u64 = 60_000;
/// The most replicas that one call searches.
const SCAN_STEP: usize = 2_048;
/// The most findings that a shard keeps for a report.
const FINDINGS_MAX: usize = 100;

/// A range that a replica cannot read. The field names are JSON keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Finding {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// The offset at which the scrub has continued. Brokers before 0.5.0 stop instead.
    #[serde(default)]
    pub end_offset: Option<i64>,
    pub error: String,
    /// Whether the broker will copy the records from another replica.
    pub repairing: bool,
}

/// Batches with a valid checksum and [invalid records](ringlog_storage::batch::find_invalid). They are not damage, and
/// start no repair. The field names are JSON keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InvalidRange {
    pub topic: String,
    pub partition: i32,
    /// The base offset of the first one, and what is wrong with it.
    pub offset: i64,
    pub error: String,
    pub batches: u64,
}

/// The state of the last requested scrub. The field names are JSON keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub pending_replicas: u64,
    pub pending_bytes: u64,
    pub verified_bytes: u64,
    /// Records that are in no segment yet. The broker writes them from memory.
    pub unwritten_bytes: u64,
    pub failed_replicas: u64,
    pub findings: Vec<Finding>,
    pub invalid_batches: u64,
    /// The first of them.
    pub invalid: Vec<InvalidRange>,
}

impl Report {
    /// Adjacent ranges are one finding.
    fn add(&mut self, new: &Finding) {
        let is_before = |last: &&mut Finding| {
            (&last.topic, last.partition, last.end_offset) == (&new.topic, new.partition, Some(new.offset))
        };
        if let Some(last) = self.findings.last_mut().filter(is_before) {
            last.end_offset = new.end_offset;
        } else if self.findings.len() < FINDINGS_MAX {
            self.findings.push(new.clone());
        }
    }

    #[must_use]
    pub fn merge(mut self, other: Report) -> Report {
        self.pending_replicas += other.pending_replicas;
        self.pending_bytes += other.pending_bytes;
        self.verified_bytes += other.verified_bytes;
        self.unwritten_bytes += other.unwritten_bytes;
        self.failed_replicas += other.failed_replicas;
        self.findings.extend(other.findings);
        self.invalid_batches += other.invalid_batches;
        self.invalid.extend(other.invalid);
        self
    }
}

/// For metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScrubStats {
    pub verified_bytes: u64,
    pub failures: u64,
    pub invalid_batches: u64,
    /// How long the replica in progress has been due.
    pub lag_ms: u64,
    /// Including those that other reads have found.
    pub corrupt_replicas: u64,
}

/// A replica that is due.
struct Task {
    due_ms: u64,
    ix: PartitionIx,
    offset: i64,
    /// The log end when the task was created, so that it does not follow a producer for ever.
    end: i64,
    bytes_left: u64,
    /// The end of its last finding.
    damage_end: Option<i64>,
    has_invalid: bool,
}

/// A search for the replicas that were due when it began.
struct Scan {
    began_ms: u64,
    last: Option<PartitionIx>,
    tasks: Vec<Task>,
}

/// # Contract
/// Call [`next_job`](Self::next_job) about once a second and after each [`on_job`](Self::on_job). One job runs at a time.
#[derive(Default)]
pub struct Scrubber {
    /// By due time.
    tasks: VecDeque<Task>,
    /// The wall time up to which due replicas have become tasks.
    scanned_ms: Option<u64>,
    scan: Option<Scan>,
    is_running: bool,
    /// While it has pending replicas, they are the tasks.
    report: Option<Report>,
    stats: ScrubStats,
    unlogged_invalid: Option<InvalidRange>,
}

impl Scrubber {
    /// Continues from the [`progress_ms`](Self::progress_ms) of an earlier process.
    pub fn resume(&mut self, progress_ms: u64) {
        self.scanned_ms = Some(progress_ms);
    }

    /// Every replica that was due up to this wall time has been scrubbed. `None` during a requested scrub.
    #[must_use]
    pub fn progress_ms(&self) -> Option<u64> {
        let is_requested = self.report.as_ref().is_some_and(|report| report.pending_replicas > 0);
        self.tasks
            .front()
            .map(|task| task.due_ms.saturating_sub(1))
            .or(self.scanned_ms)
            .filter(|_| !is_requested)
    }

    /// Makes all replicas due now, unless an earlier request is still in progress.
    pub fn request<H: Host>(&mut self, now: Time, replicas: ReplicaView<'_, H>) {
        if self.requested().is_some() {
            return;
        }
        self.tasks =
            replicas.table.partitions().map(|partition| task(replicas, partition, wall_ms(now))).collect();
        let (pending_replicas, pending_bytes) =
            (self.tasks.len() as u64, self.tasks.iter().map(|task| task.bytes_left).sum());
        self.report = Some(Report { pending_replicas, pending_bytes, ..Report::default() });
    }

    /// `None` if this process has had no request.
    #[must_use]
    pub fn report(&self) -> Option<&Report> {
        self.report.as_ref()
    }

    fn requested(&mut self) -> Option<&mut Report> {
        self.report.as_mut().filter(|report| report.pending_replicas > 0)
    }

    pub fn stats<H: Host>(&self, now: Time, replicas: ReplicaView<'_, H>) -> ScrubStats {
        let lag_ms = self.tasks.front().map_or(0, |task| wall_ms(now).saturating_sub(task.due_ms));
        ScrubStats {
            lag_ms,
            corrupt_replicas: replicas.logs.corrupt_count(replicas.table) as u64,
            ..self.stats
        }
    }

    pub fn next_job<H: Host>(&mut self, now: Time, replicas: ReplicaView<'_, H>) -> Option<ScrubJob> {
        if self.is_running {
            return None;
        }
        if self.tasks.is_empty() {
            self.scan(wall_ms(now), replicas);
        }
        let store = replicas.store();
        while let Some(task) = self.tasks.front_mut() {
            if replicas.table.get(task.ix).is_some() {
                if store.is_truncating(task.ix) {
                    return None;
                }
                task.offset = task.offset.max(store.start_offset(task.ix));
                if task.offset < task.end
                    && let Some(job) = ScrubJob::plan(store, task.ix, task.offset)
                {
                    self.is_running = true;
                    return Some(job.validating_records());
                }
                if let ReadPlan::Tail(unwritten) =
                    store.plan_read(task.ix, task.offset, task.end.min(store.end_offset(task.ix)), usize::MAX)
                    && let Some(report) = self.requested()
                {
                    report.unwritten_bytes += unwritten.bytes as u64;
                }
            }
            self.end_task();
        }
        None
    }

    fn scan<H: Host>(&mut self, now_ms: u64, replicas: ReplicaView<'_, H>) {
        let (period_ms, scanned_ms) =
            (replicas.config().scrub_interval_ms, *self.scanned_ms.get_or_insert(now_ms));
        let mut scan = self.scan.take().unwrap_or(Scan { began_ms: now_ms, last: None, tasks: Vec::new() });
        if period_ms == 0 || scan.began_ms.abs_diff(scanned_ms) < SCAN_INTERVAL_MS.min(period_ms / 8) {
            return;
        }
        let mut rest = replicas.table.partitions_after(scan.last);
        for partition in rest.by_ref().take(SCAN_STEP) {
            let phase_ms = phase(replicas.metadata.identity.node_id, &partition.key) % period_ms;
            let due_ms = scan.began_ms.saturating_sub((scan.began_ms + phase_ms) % period_ms);
            scan.tasks.extend((due_ms > scanned_ms).then(|| task(replicas, partition, due_ms)));
            scan.last = Some(partition.ix);
        }
        if rest.next().is_some() {
            self.scan = Some(scan);
        } else {
            scan.tasks.sort_by_key(|task| task.due_ms);
            (self.tasks, self.scanned_ms) = (scan.tasks.into(), Some(scan.began_ms));
        }
    }

    fn end_task(&mut self) {
        let task = self.tasks.pop_front().expect("a task is in progress");
        if let Some(report) = self.requested() {
            report.pending_replicas -= 1;
            report.pending_bytes -= task.bytes_left;
        }
    }

    /// Starts the repair if the job has found damage. Returns what the host should log.
    pub fn on_job<H: Host>(&mut self, mut damage: Damage<'_, H>, output: ScrubOutput) -> Option<Finding> {
        let ScrubOutput { job, end, result } = output;
        assert!(std::mem::take(&mut self.is_running), "a job has one output");
        let task = self.tasks.front_mut().filter(|task| (task.ix, task.offset) == (job.ix, job.offset))?;
        let partition = damage.table.get(job.ix).filter(|_| job.is_current(&damage.logs.store))?;
        let bytes = result.as_ref().map_or(0, |records| records.len() as u64);
        let earlier_damage_end = if result.is_err() { task.damage_end.replace(end) } else { None };
        let counted_bytes = bytes.min(task.bytes_left);
        (task.offset, task.bytes_left) = (end, task.bytes_left - counted_bytes);
        self.stats.verified_bytes += bytes;
        if let Some(InvalidBatches { offset, cause, count }) = job.invalid {
            let is_first = !std::mem::replace(&mut task.has_invalid, true);
            let (topic, partition) = (partition.topic.to_string(), partition.key.partition);
            self.on_invalid(
                InvalidRange { topic, partition, offset, error: cause, batches: count },
                is_first,
            );
        }
        if let Some(report) = self.requested() {
            report.pending_bytes -= counted_bytes;
            report.verified_bytes += bytes;
        }

        let error = result.err()?;
        let record = damage.metadata.image.partition(partition.key.topic, partition.key.partition);
        let finding = Finding {
            topic: partition.topic.to_string(),
            partition: partition.key.partition,
            offset: job.offset,
            end_offset: Some(end),
            error: error.to_string(),
            repairing: is_damage(&error) && record.is_some_and(|record| record.replicas.len() > 1),
        };
        if is_damage(&error) {
            damage.on_corrupt_records(job.ix, job.offset);
        }
        let (is_first, is_adjacent) = (earlier_damage_end.is_none(), earlier_damage_end == Some(job.offset));
        self.stats.failures += u64::from(is_first);
        if let Some(report) = self.requested() {
            report.failed_replicas += u64::from(is_first);
            report.add(&finding);
        }
        (!is_adjacent).then_some(finding)
    }

    fn on_invalid(&mut self, range: InvalidRange, is_first: bool) {
        self.stats.invalid_batches += range.batches;
        if let Some(report) = self.requested() {
            report.invalid_batches += range.batches;
            if report.invalid.len() < FINDINGS_MAX {
                report.invalid.push(range.clone());
            }
        }
        self.unlogged_invalid = is_first.then_some(range);
    }

    /// The first invalid batches of a replica, if the last job has found them. The host should log them.
    pub fn take_invalid(&mut self) -> Option<InvalidRange> {
        self.unlogged_invalid.take()
    }
}

fn wall_ms(now: Time) -> u64 {
    u64::try_from(now.wall_ms).unwrap_or(0)
}

fn task<H: Host>(replicas: ReplicaView<'_, H>, partition: &Partition, due_ms: u64) -> Task {
    let (store, ix) = (replicas.store(), partition.ix);
    Task {
        due_ms,
        ix,
        offset: 0,
        end: store.end_offset(ix),
        bytes_left: store.bytes(ix),
        damage_end: None,
        has_invalid: false,
    }
}

/// The same in every process of a broker, and different for the replicas of a partition.
fn phase(node: i32, key: &PartitionKey) -> u64 {
    let mut hasher = siphasher::sip::SipHasher13::new_with_keys(node as u64, key.partition as u64);
    hasher.write(key.topic.as_bytes());
    hasher.finish()
}
