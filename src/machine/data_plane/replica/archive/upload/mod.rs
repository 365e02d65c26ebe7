//! Decides which of a shard's leaders upload, within the memory budget and the copy rate limit.
//!
//! A periodic scan finds the partitions that are due, so an append costs nothing here. They get their rounds in the order
//! of their arrival, and rounds get memory in the same way, an object at a time. While the store fails, one round at a
//! time tries it, with backoff.

mod backlog;
mod job;
mod round;
#[cfg(test)]
mod tests;

pub use job::UploadJob;
pub(super) use job::UploadOutput;

use super::{ArchiveJob, Context};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::control_plane::peer::backoff::Backoff;
use crate::data_plane::replica::{Effect, Host, Partition, Until};
use crate::tiered::archive::owner::NOT_THE_OWNER;
use crate::tiered::archive::pointer::{ArchiveChange, PointerChange};
use crate::tiered::objects::{IdSource, StoreError};
use backlog::Lag;
use job::{Failure, Work};
use ringlog_storage::background::Debt;
use ringlog_storage::store::PartitionIx;
use round::{Phase, Round};

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use std::ops::Bound::{Excluded, Unbounded};
use uuid::Uuid;

/// Further partitions wait in the queue.
const ROUNDS_MAX: usize = 32;
/// A round starts no further object after this time, so that slow uploads are committed too.
const ROUND_MS_MAX: u64 = 5_000;
const SCAN_INTERVAL_MS: u64 = 50;
const PARTITIONS_PER_SCAN_MAX: usize = 256;
/// The backlog, in objects, at which the debt begins and at which it is full.
const DEBT_OBJECTS: (u64, u64) = (4, 64);
/// The attempt that is reported if it finds no marker. Before it, the other brokers may still be writing theirs.
const MARKER_ATTEMPT_REPORTED: u64 = 6;
const NOT_SHARED: &str = "no other broker has written to this store (ringlog.remote.url must name the same store on all \
                          brokers, and two of them must be running)";

/// The uploads of a partition that this broker leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UploadStatus {
    /// At most this long, under this leader, a committed record has waited. It is 0 while copying is disabled.
    pub lag_ms: u64,
    /// Why uploads fail.
    pub error: Option<String>,
}

/// A shard's uploads since the process started.
#[derive(Clone, Copy, Debug, Default)]
pub struct UploadTotals {
    /// The size of the objects that were written.
    pub bytes: u64,
    /// Their number.
    pub objects: u64,
    /// Failed rounds and marker writes.
    pub errors: u64,
    /// Offsets that were archived as fillers, because the leader's log lacked them.
    pub gap_offsets: u64,
}

/// The consecutive failures of a partition, or of the store.
#[derive(Default)]
struct Failures {
    error: Option<String>,
    backoff: Backoff,
    retry_at_ms: u64,
}

impl Failures {
    fn add<H: Host>(&mut self, cx: &Context<'_, H>, error: Option<String>) {
        self.error = error;
        // Parallel rounds that fail together count once.
        if cx.now.ms() >= self.retry_at_ms {
            self.retry_at_ms = cx.retry_at(&mut self.backoff);
        }
    }
}

/// A tiered partition that this broker leads.
#[derive(Default)]
struct Leader {
    /// The archive id and leader epoch for which a pointer was proposed.
    created: Option<(Uuid, i32)>,
    lag: Lag,
    /// When a round last committed all that was stable. Open transactions keep the lag high, and must not cause many rounds.
    completed_ms: u64,
    failures: Failures,
    needs_repair: bool,
    /// A repair that cannot succeed must not keep new records from being uploaded.
    repairs: Failures,
}

impl Leader {
    /// `uploaded` is set if the repair was committed.
    fn end_repair<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        partition: &Partition,
        uploaded: Option<Range<i64>>,
        error: Option<String>,
    ) {
        self.needs_repair = error.is_some();
        if let Some(offsets) = uploaded {
            cx.warn(
                partition,
                format!(
                    "repaired the archive with a new manifest and {} offsets from the local log",
                    offsets.end - offsets.start
                ),
            );
            (self.failures, self.repairs) = Default::default();
            return;
        }
        if let Some(error) = error.as_ref().filter(|_| self.repairs.error != error) {
            cx.warn(partition, format!("cannot repair the archive: {error}"));
        }
        self.repairs.add(cx, error);
    }
}

/// What a partition has to upload.
struct Due {
    limit: i64,
    bytes: u64,
    /// Whether the time is up, and not merely an object full.
    takes_all: bool,
    is_repair: bool,
}

/// The uploads of one shard.
#[derive(Default)]
pub struct Uploads {
    leaders: BTreeMap<PartitionIx, Leader>,
    scanned: Option<PartitionIx>,
    scan_at_ms: u64,
    /// The partitions that wait for a round.
    queue: VecDeque<PartitionIx>,
    /// A round outlives its leadership until its jobs have ended.
    rounds: BTreeMap<PartitionIx, Round>,
    /// The partitions in `queue` or `rounds`, with their backlog when they became due.
    backlogs: BTreeMap<PartitionIx, u64>,
    backlog_bytes: u64,
    /// The rounds that wait to start an object.
    ready: VecDeque<PartitionIx>,
    /// The round of each job, and the memory of its object.
    jobs: BTreeMap<u64, (PartitionIx, usize)>,
    reserved_bytes: usize,
    throttled_until_ms: Option<u64>,
    store: Failures,
    is_writing_marker: bool,
    /// The attempts that have found no marker of another broker.
    marker_misses: u64,
    id_sources: u64,
    totals: UploadTotals,
}

impl Uploads {
    /// `None` unless the partition is tiered and this broker leads it.
    pub fn status(&self, ix: PartitionIx, now: Time) -> Option<UploadStatus> {
        let Leader { lag, failures, repairs, .. } = self.leaders.get(&ix)?;
        let error = failures.error.as_ref().or(self.store.error.as_ref()).filter(|_| lag.since_ms.is_some());
        let lag_ms = lag.since_ms.map_or(0, |since_ms| now.ms().saturating_sub(since_ms));
        Some(UploadStatus { lag_ms, error: repairs.error.as_ref().or(error).cloned() })
    }

    /// Makes a leader's next round a repair.
    pub(super) fn request_repair(&mut self, ix: PartitionIx) {
        if let Some(leader) = self.leaders.get_mut(&ix) {
            leader.needs_repair = true;
        }
    }

    /// The counters.
    pub fn totals(&self) -> UploadTotals {
        self.totals
    }

    pub(super) fn on_partition<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        let archives = cx.metadata.image.archives();
        let tiered = cx
            .table
            .leader(ix)
            .ok()
            .and_then(|partition| Some((partition, archives.id(partition.key.topic)?)));
        let Some((partition, archive)) = tiered else {
            self.leaders.remove(&ix);
            return;
        };
        let leader = self.leaders.entry(ix).or_default();
        // The proposal is repeated until it is decided, and only another archive id or leader epoch refuses it.
        let created = Some((archive, partition.leader_epoch));
        if archives.pointer(&partition.key).is_none() && leader.created != created {
            *leader = Leader { created, ..Leader::default() };
            let create = PointerChange::Create { log_start: cx.logs.store.start_offset(ix) };
            cx.proposals.archive.push(ArchiveChange::pointer(
                partition.key,
                archive,
                partition.leader_epoch,
                create,
            ));
        }
    }

    #[inline]
    pub(super) fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        self.exchange_markers(cx);
        if self.leaders.is_empty() && self.backlogs.is_empty() {
            return;
        }
        if cx.now.ms() >= self.scan_at_ms {
            self.scan_at_ms = cx.now.ms() + SCAN_INTERVAL_MS;
            let rest = self.leaders.range((self.scanned.map_or(Unbounded, Excluded), Unbounded));
            let next: Vec<PartitionIx> = rest.map(|(ix, _)| *ix).take(PARTITIONS_PER_SCAN_MAX).collect();
            self.scanned = next.get(PARTITIONS_PER_SCAN_MAX - 1).copied();
            next.into_iter().for_each(|ix| self.enqueue(cx, ix));
        }
        self.advance(cx);
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.throttled_until_ms
    }

    pub(super) fn on_job<H: Host>(&mut self, cx: &mut Context<'_, H>, id: u64, output: UploadOutput) {
        if let UploadOutput::Marker(result) = output {
            return self.on_marker(cx, result);
        }
        if let UploadOutput::Put(Ok(entry)) = &output {
            self.totals.bytes += entry.stored_bytes;
            self.totals.objects += 1;
        }
        let (ix, reserved) = self.jobs.remove(&id).expect("a job has one result");
        self.reserved_bytes -= reserved;
        let round = self.round(ix);
        round.jobs -= 1;
        let was_ready = round.phase == Phase::Ready;
        let next = round.on_job(cx, output);
        if round.phase == Phase::Ready && !was_ready {
            self.ready.push_back(ix);
        }
        match next {
            Some(Work::Put(put)) => {
                let bytes = put.writer.bytes();
                charge(cx, bytes);
                self.start_job(cx, ix, Work::Put(put), bytes);
            }
            Some(work) => self.start_job(cx, ix, work, reserved),
            None => self.close_if_idle(cx, ix),
        }
        self.advance(cx);
    }

    pub(in crate::data_plane::replica) fn on_proposal<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        change: ArchiveChange,
        result: Result<(), ErrorCode>,
    ) {
        if let ArchiveChange::SetMarker(_) = change {
            self.is_writing_marker = false;
        } else if let Some((&ix, _)) =
            self.rounds.iter().find(|(_, round)| round.phase == Phase::Committing(change))
        {
            self.end_round(cx, ix, result.is_ok());
            self.advance(cx);
        }
    }

    pub(super) fn check(&self) {
        assert_eq!(self.reserved_bytes, self.jobs.values().map(|(_, bytes)| bytes).sum::<usize>());
        assert_eq!(self.backlog_bytes, self.backlogs.values().sum::<u64>());
        assert_eq!(self.backlogs.len(), self.queue.len() + self.rounds.len());
        assert!(self.rounds.len() <= ROUNDS_MAX);
        for (ix, round) in &self.rounds {
            assert_eq!(round.jobs, self.jobs.values().filter(|(other, _)| other == ix).count());
            assert_eq!(round.phase == Phase::Ready, self.ready.contains(ix));
            let is_waiting = matches!(round.phase, Phase::Ready | Phase::Committing(_));
            assert!(is_waiting || round.jobs > 0, "an input will continue the round");
        }
    }

    /// Brokers that lead nothing take part too: the only leader needs their markers.
    fn exchange_markers<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let (image, identity) = (&cx.metadata.image, &cx.metadata.identity);
        let (tiered_topics, _) = image.archives().counts();
        if tiered_topics == 0 || image.archives().marker().is_some() {
            if std::mem::take(&mut self.marker_misses) > 0 {
                self.store = Failures::default();
            }
        } else if !self.is_writing_marker && cx.now.ms() >= self.store.retry_at_ms {
            self.is_writing_marker = true;
            let others = image.brokers().filter(|broker| broker.id != identity.node_id);
            let mut candidates: Vec<Uuid> = others.map(|broker| broker.incarnation).collect();
            if candidates.is_empty() {
                candidates.push(identity.incarnation);
            }
            let work = Work::ExchangeMarkers { own: identity.incarnation, candidates };
            cx.start(ArchiveJob::Upload(UploadJob { work, debt: Debt::NONE }));
        }
    }

    fn on_marker<H: Host>(&mut self, cx: &mut Context<'_, H>, result: Result<Option<Uuid>, StoreError>) {
        match result {
            Ok(None) => {
                self.is_writing_marker = false;
                self.marker_misses += 1;
                self.store
                    .add(cx, (self.marker_misses >= MARKER_ATTEMPT_REPORTED).then(|| NOT_SHARED.into()));
                if self.marker_misses == MARKER_ATTEMPT_REPORTED
                    && let Some(partition) = self.leaders.keys().find_map(|ix| cx.table.get(*ix))
                {
                    cx.warn(partition, format!("cannot upload: {NOT_SHARED}"));
                }
            }
            Ok(Some(id)) => {
                self.store = Failures::default();
                cx.proposals.archive.push(ArchiveChange::SetMarker(id));
            }
            Err(error) => {
                self.is_writing_marker = false;
                self.totals.errors += 1;
                self.store.add(cx, Some(error.message));
            }
        }
    }

    /// Updates a partition's lag, and returns what it should upload now.
    fn due<H: Host>(&mut self, cx: &Context<'_, H>, ix: PartitionIx) -> Option<Due> {
        let (leader, partition) = (self.leaders.get_mut(&ix)?, cx.table.leader(ix).ok()?);
        let (now_ms, end) = (cx.now.ms(), cx.metadata.image.archives().pointer(&partition.key)?.end);
        let wanted = if partition.config.remote_copy_disabled {
            end
        } else {
            cx.logs.offset(partition, Until::HighWatermark)
        };
        leader.lag.update(now_ms, end..wanted);
        if !cx.is_owner {
            if cx.metadata.image.archives().claim().is_lost() {
                leader.failures.error.get_or_insert_with(|| NOT_THE_OWNER.into());
            }
            return None;
        }
        if leader.needs_repair && now_ms >= leader.repairs.retry_at_ms {
            return Some(Due { limit: end, bytes: 0, takes_all: true, is_repair: true });
        }
        let waited_ms = now_ms.saturating_sub(leader.lag.since_ms?.max(leader.completed_ms));
        let limit = backlog::stable_end(cx, partition);
        if limit <= end || now_ms < leader.failures.retry_at_ms {
            return None;
        }
        let bytes = backlog::estimate_bytes(cx, partition, end..limit);
        let takes_all = waited_ms >= backlog::wait_ms(cx, partition, end..limit);
        (takes_all || bytes >= backlog::object_bytes(&cx.options) as u64).then_some(Due {
            limit,
            bytes,
            takes_all,
            is_repair: false,
        })
    }

    fn enqueue<H: Host>(&mut self, cx: &Context<'_, H>, ix: PartitionIx) {
        if let Some(due) = self.due(cx, ix).filter(|_| !self.backlogs.contains_key(&ix)) {
            self.backlogs.insert(ix, due.bytes);
            self.backlog_bytes += due.bytes;
            self.queue.push_back(ix);
        }
    }

    fn remove_backlog(&mut self, ix: PartitionIx) {
        self.backlog_bytes -= self.backlogs.remove(&ix).expect("the partition was queued");
    }

    fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        self.start_objects(cx);
        if cx.now.ms() < self.store.retry_at_ms {
            return;
        }
        if let Some(marker) = cx.metadata.image.archives().marker() {
            self.start_rounds(cx, marker);
        }
    }

    fn start_rounds<H: Host>(&mut self, cx: &mut Context<'_, H>, marker: Uuid) {
        let rounds_max = if self.store.error.is_some() { 1 } else { ROUNDS_MAX };
        for _ in 0..PARTITIONS_PER_SCAN_MAX {
            let Some(ix) = self.queue.pop_front_if(|_| self.rounds.len() < rounds_max) else { return };
            let Some(due) = self.due(cx, ix) else {
                self.remove_backlog(ix);
                continue;
            };
            let partition = cx.table.get(ix).expect("it is due");
            let pointer = *cx.metadata.image.archives().pointer(&partition.key).expect("it is due");
            let leader = self.leaders.get_mut(&ix).expect("it is due");
            leader.lag.on_round(cx.now.ms(), cx.logs.offset(partition, Until::HighWatermark));
            let mut round = Round::new(cx, partition, pointer, due.limit, due.takes_all, self.id_source(cx));
            let probe = match due.is_repair {
                true => Work::Rebuild(marker, round.repair(cx, partition)),
                false => Work::Probe { marker, prefix: round.prefix(), pointer },
            };
            self.rounds.insert(ix, round);
            self.start_job(cx, ix, probe, 0);
        }
    }

    fn start_objects<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let wait_ms = if self.ready.is_empty() { 0 } else { charge(cx, 0) };
        let mut is_blocked = wait_ms > 0;
        for ix in std::mem::take(&mut self.ready) {
            let is_late = cx.now.ms() + wait_ms >= self.round(ix).started_ms + ROUND_MS_MAX;
            let yields = is_late || !self.queue.is_empty();
            match self.round(ix).next_object_bytes(cx, yields) {
                Some(bytes)
                    if !is_blocked && self.reserved_bytes + bytes <= cx.options.upload_bytes.max(bytes) =>
                {
                    let work = self.round(ix).start_object(cx);
                    self.start_job(cx, ix, work, bytes);
                }
                Some(_) => {
                    // Small objects do not overtake, or a large one might never start.
                    is_blocked = true;
                    self.ready.push_back(ix);
                }
                None => {
                    self.round(ix).phase = Phase::Closing;
                    self.close_if_idle(cx, ix);
                }
            }
        }
        let until_ms = (wait_ms > 0 && !self.ready.is_empty()).then(|| cx.now.ms() + wait_ms);
        if std::mem::replace(&mut self.throttled_until_ms, until_ms).is_none() && until_ms.is_some() {
            cx.out.push(Effect::Reschedule);
        }
    }

    fn start_job<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx, work: Work, bytes: usize) {
        let objects = self.backlog_bytes / backlog::object_bytes(&cx.options) as u64;
        let debt = Debt::between(objects, DEBT_OBJECTS.0, DEBT_OBJECTS.1);
        self.jobs.insert(cx.start(ArchiveJob::Upload(UploadJob { work, debt })), (ix, bytes));
        self.reserved_bytes += bytes;
        self.round(ix).jobs += 1;
    }

    fn close_if_idle<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        if let Round { phase: Phase::Closing, jobs: 0, .. } = self.round(ix) {
            let ids = self.id_source(cx);
            if let Some(work) = self.round(ix).close(cx, ids) {
                self.start_job(cx, ix, work, 0);
            }
        }
        if self.round(ix).phase == Phase::Abandoned {
            self.end_round(cx, ix, false);
        }
    }

    fn end_round<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx, is_committed: bool) {
        let mut round = self.rounds.remove(&ix).expect("a round ends once");
        self.remove_backlog(ix);
        self.totals.errors += u64::from(round.failure.is_some());
        if is_committed {
            self.store = Failures::default();
        }
        let error = match round.failure.take() {
            Some(Failure::Store(error)) => {
                self.store.add(cx, Some(error.message));
                return self.enqueue(cx, ix);
            }
            Some(Failure::Damaged(message)) => {
                self.request_repair(ix);
                Some(message)
            }
            Some(Failure::Corrupt(message) | Failure::Partition(message)) => Some(message),
            None => None,
        };
        let (Some(leader), Some(partition)) = (self.leaders.get_mut(&ix), cx.table.get(ix)) else { return };
        if round.is_repair {
            leader.end_repair(cx, partition, is_committed.then(|| round.offsets()), error);
            return self.enqueue(cx, ix);
        }
        if is_committed && round.is_gap {
            let gap = round.offsets();
            self.totals.gap_offsets += gap.end.abs_diff(gap.start);
            let (first, last) = (gap.start, gap.end - 1);
            cx.warn(
                partition,
                format!("offsets {first} to {last} are not in the leader's log, and were archived as a gap"),
            );
        }
        if is_committed && round.is_complete() {
            leader.completed_ms = cx.now.ms();
        }
        if let Some(error) = error.as_ref().filter(|_| leader.failures.error.is_none()) {
            cx.warn(partition, format!("cannot upload: {error}"));
        }
        if is_committed && error.is_none() {
            leader.failures = Failures::default();
        } else {
            leader.failures.add(cx, error);
        }
        self.enqueue(cx, ix);
    }

    fn round(&mut self, ix: PartitionIx) -> &mut Round {
        self.rounds.get_mut(&ix).expect("the round has not ended")
    }

    /// Ids that no other round, shard or process issues.
    fn id_source<H: Host>(&mut self, cx: &Context<'_, H>) -> IdSource {
        self.id_sources += 1;
        cx.id_source(self.id_sources)
    }
}

/// Charges the broker's copy rate, and returns how many ms the next object has to wait.
fn charge<H: Host>(cx: &Context<'_, H>, bytes: usize) -> u64 {
    let Some(rate) = cx.metadata.config.remote.copy_bytes_per_second else { return 0 };
    let wait_ns =
        cx.host.with_archive_rates(|rates| rates.copy.charge(cx.now.monotonic_ns, bytes as u64, rate as f64));
    wait_ns.unwrap_or(0).div_ceil(1_000_000)
}
