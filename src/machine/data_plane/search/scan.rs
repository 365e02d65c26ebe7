//! One request on the broker: what is read next, and when it ends.

use super::examiner::{Piece, PieceKind};
use super::{Examiner, GapCause, Limits, MATCH_BYTES_MAX, Matcher, Read, Request, Response, Status};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::ApiError;
use crate::data_plane::fetch_session::FetchParams;
use crate::data_plane::key_index as index;
use crate::data_plane::key_index::{Io, Session, Step};
use crate::data_plane::replica::{
    Consumer, FetchBudget, Host, Partition, PartitionFetch, PartitionRead, ReplicaManager, ReplicaView,
};
use ringlog_storage::disk::Disk;
use ringlog_storage::reader::{ScanRead, ScanWindow};
use ringlog_storage::store::PartitionIx;
use std::mem;
use std::sync::Arc;

/// The first read of a range covers a block of the key index. Each further one doubles.
const FIRST_READ_BYTES: usize = 256 << 10;
const IN_ROUND: &str = "the last round has been completed";

/// The memory that one scan after another uses, because fresh memory is slow to fault in.
#[derive(Default)]
pub struct Buffers {
    /// The next to be filled, and the last that was.
    windows: [Arc<ScanWindow>; 2],
    index: index::Workspace,
}

/// Jobs that may run at the same time: the next read, and the examination of the previous one.
pub struct Round {
    pub read: Option<Box<Read>>,
    pub examiner: Option<Box<Examiner>>,
}

/// # Contract
/// 1. [`next_round`](Self::next_round), run its jobs, and [`complete`](Self::complete), until there is no round.
///    For a remote request, [`read_archive`](Self::read_archive) comes directly before each round.
/// 2. [`take_response`](Self::take_response).
/// 3. [`close`](Self::close), off the shard.
///
/// The log may change between any two calls.
pub struct Scan {
    request: Request,
    limits: Limits,
    needs_leader: bool,
    buffers: Buffers,
    /// `None` while a round has it.
    examiner: Option<Box<Examiner>>,
    /// The log and its leader epoch at the first round.
    log: Option<(PartitionIx, i32)>,
    has_begun: bool,
    /// The examiner has been given the offsets below this.
    cursor: i64,
    /// The archived records at the cursor.
    archived: Option<PartitionRead>,
    next_read_bytes: usize,
    bytes_read: u64,
    error: Option<ApiError>,
}

impl Scan {
    /// Without a matcher the scan only builds the index, and also runs on a follower. With one, a session needs a key.
    pub fn new(
        request: Request,
        matcher: Option<Arc<Matcher>>,
        mut session: Option<Session>,
        limits: Limits,
        mut buffers: Buffers,
    ) -> Scan {
        if let Some(session) = &mut session {
            assert!(matcher.as_ref().is_none_or(|it| it.conditions().key.is_some()), "only keys are indexed");
            mem::swap(&mut session.workspace, &mut buffers.index);
        }
        let is_valid = request.has_valid_offsets();
        Scan {
            needs_leader: matcher.is_some(),
            examiner: Some(Box::new(Examiner::new(&request, matcher, limits.batch_bytes, session))),
            log: None,
            has_begun: false,
            cursor: request.offsets.start,
            archived: None,
            next_read_bytes: FIRST_READ_BYTES,
            bytes_read: 0,
            error: (!is_valid).then(|| {
                ApiError::new(ErrorCode::INVALID_REQUEST, "the offset range is negative or reversed")
            }),
            request,
            limits,
            buffers,
        }
    }

    /// What the client's quota is charged, even if the request fails.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Gets the next round's records if they are archived. While they are being loaded, it returns the high watermark
    /// for [`await_records`](crate::data_plane::replica::PendingRequests::await_records), and is then called again.
    pub fn read_archive<H: Host>(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        status: Status,
    ) -> Option<i64> {
        let partition = self.partition(replicas.view())?;
        self.push_gap(replicas.view().log_start(partition), GapCause::Deleted, "");
        let end = replicas.store().start_offset(partition.ix).min(self.request.offsets.end);
        if self.cursor >= end || self.is_over(status) || self.examiner().findings.is_closed {
            return None;
        }
        let params = FetchParams {
            fetch_offset: self.cursor,
            max_bytes: i32::MAX,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
        };
        let fetch = PartitionFetch { index: 0, key: self.request.key(), params };
        let consumer = Consumer { read_committed: self.request.read_committed, ..Consumer::default() };
        let budget = FetchBudget::new(self.read_bytes());
        let mut read = replicas.view().read(&fetch, &consumer, budget);
        if read.is_loading() {
            replicas.read_archive(now, &fetch, &consumer, budget, &mut read);
        }
        // After any progress, the next request gets the error.
        if read.error == ErrorCode::KAFKA_STORAGE_ERROR && self.cursor == self.request.offsets.start {
            self.error = Some(ApiError::new(read.error, "the leader cannot read its tiered storage"));
        }
        let awaited = (read.is_loading() && status == Status::Running).then_some(read.high_watermark);
        self.archived = Some(read).filter(|read| !read.records.is_empty());
        awaited
    }

    /// `is_disk_busy` says whether commits are being written.
    pub fn next_round<H: Host>(
        &mut self,
        replicas: ReplicaView<'_, H>,
        status: Status,
        is_disk_busy: bool,
    ) -> Option<Round> {
        let is_first = !mem::replace(&mut self.has_begun, true);
        let partition = self.partition(replicas)?;
        let has_purpose = self.needs_leader || self.examiner().session.is_some();
        if status == Status::Cancelled || !has_purpose || self.examiner().findings.is_closed {
            return None;
        }
        if is_first && self.has_diverged(replicas, partition) {
            self.push_gap(i64::MAX, GapCause::Diverged, "the leader lacks records that the search has seen");
        }
        if is_disk_busy || self.examiner().findings.bytes > MATCH_BYTES_MAX / 8 {
            // A large read would delay cancellation, or would be left over when the response is full.
            self.next_read_bytes = self.next_read_bytes.min(2 * FIRST_READ_BYTES);
        }
        let read = if self.is_over(status) { None } else { self.plan(replicas, partition) };
        let examiner = self.examiner.take_if(|it| !it.pieces.is_empty() || !it.lookup.is_empty());
        (read.is_some() || examiner.is_some()).then_some(Round { read, examiner })
    }

    pub fn complete<H: Host>(&mut self, replicas: ReplicaView<'_, H>, round: Round) {
        self.examiner = self.examiner.take().or(round.examiner);
        let Some(read) = round.read else { return };
        self.buffers.windows[0] = mem::replace(&mut self.buffers.windows[1], Arc::clone(&read.window));
        let Some(partition) = self.partition(replicas) else { return };
        match read.into_piece(replicas.store(), partition.ix) {
            Ok(Some(Piece { offsets, kind })) => {
                if let PieceKind::Batches(window, _) = &kind {
                    self.bytes_read += window.batch_bytes() as u64;
                }
                self.push(offsets.end, kind);
            }
            Ok(None) => {}
            Err(error) => self.error = Some(ApiError::new(ErrorCode::KAFKA_STORAGE_ERROR, error.to_string())),
        }
    }

    pub fn take_response<H: Host>(&mut self, replicas: ReplicaView<'_, H>) -> Result<Response, ApiError> {
        let partition =
            self.partition(replicas).ok_or_else(|| self.error.clone().expect("the scan has failed"))?;
        let mut response = mem::take(&mut self.examiner().findings.response);
        if response.next_offset == self.request.offsets.start && !self.request.offsets.is_empty() {
            return Err(ApiError::bare(ErrorCode::OFFSET_NOT_AVAILABLE));
        }
        response.last_epoch =
            replicas.store().epochs(partition.ix).epoch_at(response.next_offset - 1).unwrap_or(-1);
        response.stats.bytes_read = self.bytes_read;
        Ok(response)
    }

    /// Writes what the scan has indexed. Blocks. `disk` is that of the session's volume.
    pub fn close(mut self, disk: &dyn Disk, pause: &mut dyn FnMut() -> Status) -> (Option<Session>, Buffers) {
        let mut session = self.examiner.take().expect(IN_ROUND).session.take();
        if let Some(session) = &mut session {
            match pause() {
                Status::Cancelled => session.discard(),
                _ => session.flush(&mut Io { disk, pause: &mut || _ = pause() }),
            }
            mem::swap(&mut session.workspace, &mut self.buffers.index);
        }
        for window in &mut self.buffers.windows {
            Arc::get_mut(window).expect(IN_ROUND).clear(self.limits.read_bytes + FIRST_READ_BYTES);
        }
        (session, self.buffers)
    }

    /// Whether no further read starts.
    fn is_over(&self, status: Status) -> bool {
        let is_spent = status != Status::Running || self.bytes_read >= self.limits.request_bytes;
        is_spent && self.cursor > self.request.offsets.start
    }

    fn examiner(&mut self) -> &mut Examiner {
        self.examiner.as_mut().expect(IN_ROUND)
    }

    /// `None` once the scan has failed. It fails with a new leader epoch, in which the log may have been truncated.
    fn partition<'a, H: Host>(&mut self, replicas: ReplicaView<'a, H>) -> Option<&'a Partition> {
        if self.error.is_some() {
            return None;
        }
        let found = replicas.table().find(&self.request.key()).and_then(|partition| {
            if self.needs_leader {
                partition.check_leader()?;
            }
            let log = (partition.ix, partition.leader_epoch);
            if *self.log.get_or_insert(log) != log
                || self.request.last_epoch > partition.leader_epoch
                || replicas.store().is_truncating(partition.ix)
            {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
            if partition.is_restoring() { Err(ErrorCode::REPLICA_NOT_AVAILABLE) } else { Ok(partition) }
        });
        found.map_err(|code| self.error = Some(ApiError::bare(code))).ok()
    }

    fn has_diverged<H: Host>(&self, replicas: ReplicaView<'_, H>, partition: &Partition) -> bool {
        let last_epoch = self.request.last_epoch;
        // The epochs of deleted records are forgotten.
        last_epoch >= 0
            && self.cursor > replicas.store().start_offset(partition.ix)
            && replicas
                .epoch_end(partition, last_epoch)
                .is_some_and(|(epoch, end)| epoch < last_epoch || end < self.cursor)
    }

    /// Gives the examiner the offsets from the cursor to `end`, as far as they are requested.
    fn push(&mut self, end: i64, kind: PieceKind) {
        let offsets = self.cursor..end.min(self.request.offsets.end);
        if !offsets.is_empty() {
            self.cursor = offsets.end;
            self.examiner().pieces.push(Piece { offsets, kind });
        }
    }

    fn push_gap(&mut self, end: i64, cause: GapCause, detail: &str) {
        self.push(end, PieceKind::Gap(cause, detail.to_owned()));
    }

    /// Passes over the offsets that need no read, and plans the read of the next ones.
    fn plan<H: Host>(&mut self, replicas: ReplicaView<'_, H>, partition: &Partition) -> Option<Box<Read>> {
        let (store, ix) = (replicas.store(), partition.ix);
        let (read_committed, since_ms) = (self.request.read_committed, self.request.conditions.since_ms);
        let readable = if read_committed {
            replicas.last_stable_offset(partition)
        } else {
            replicas.high_watermark(partition)
        };
        let limit = readable.min(store.end_offset(ix)).min(self.request.offsets.end);
        self.push_gap(replicas.log_start(partition), GapCause::Deleted, "");
        if self.request.remote && self.cursor < store.start_offset(ix) {
            let read = self.archived.take()?;
            let (wanted, windows) = self.begin_read(self.request.offsets.end);
            return Some(Box::new(Read::archived(store.volume_of(ix), wanted, read, windows)));
        }
        self.push_gap(store.start_offset(ix), GapCause::Archived, "");
        if let Some(since_ms) = since_ms {
            self.push(store.skip_older(ix, self.cursor, since_ms).min(limit), PieceKind::Excluded);
        }
        let Some(end) = self.skip_to_candidates(limit) else {
            // Even a new leader has every record that a client has seen committed.
            if self.cursor >= store.end_offset(ix) {
                self.push_gap(i64::MAX, GapCause::Diverged, "the log ends before these offsets");
            }
            return None;
        };
        let (wanted, windows) = self.begin_read(end);
        Some(Box::new(Read::plan((store, ix), wanted, read_committed, windows)))
    }

    fn read_bytes(&self) -> usize {
        let bytes = self.next_read_bytes.min(self.limits.read_bytes).min(self.limits.batch_bytes);
        self.limits.request_bytes.saturating_sub(self.bytes_read).min(bytes as u64) as usize
    }

    fn begin_read(&mut self, end: i64) -> (ScanRead, [Arc<ScanWindow>; 2]) {
        let (bytes, since_ms) = (self.read_bytes(), self.request.conditions.since_ms);
        self.next_read_bytes = 2 * bytes;
        let wanted =
            ScanRead { offsets: self.cursor..end, since_ms, bytes, batch_bytes_max: self.limits.batch_bytes };
        let [next, last] = &mut self.buffers.windows;
        (wanted, [mem::take(next), Arc::clone(last)])
    }

    /// Returns the end of the offsets to read. `None` at `limit`, or if the examiner must look up the key index first.
    fn skip_to_candidates(&mut self, limit: i64) -> Option<i64> {
        while self.cursor < limit {
            match self.examiner().steps.front().copied() {
                None if self.examiner().session.is_none() => return Some(limit),
                None => {
                    self.examiner().lookup = self.cursor..limit;
                    return None;
                }
                Some(Step::Skip(end)) if end > self.cursor => {
                    self.next_read_bytes = FIRST_READ_BYTES;
                    self.push(end.min(limit), PieceKind::Excluded);
                }
                Some(Step::Candidates(end) | Step::Unindexed(end)) if end > self.cursor => {
                    return Some(end.min(limit));
                }
                Some(_) => _ = self.examiner().steps.pop_front(),
            }
        }
        None
    }
}
