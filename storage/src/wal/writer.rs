//! Fills commits, hands them out for writing with several in flight, and knows what is durable.
//!
//! Contract of [`WalWriter`], a pure machine:
//! - in: `append_frame`; [`submit`](WalWriter::submit) until it returns `None`;
//!   [`written`](WalWriter::written) when the disk has a commit; [`file_ready`](WalWriter::file_ready) when a
//!   file asked for by [`wants_file`](WalWriter::wants_file) is prepared; [`recycle`](WalWriter::recycle) when a
//!   checkpoint covers more;
//! - out: commits to write, files to prepare, the durable LSN.
//!
//! Commits may complete in any order; the durable LSN moves in LSN order only.

use crate::PartitionKey;
use crate::background::Debt;
use crate::disk::{BLOCK, block_ceil};
use crate::mutant::{self, Mutant};
use crate::wal::files::{FileRequest, Files};
use crate::wal::format::{COMMIT_HEAD, CommitInfo, FileUse, seal_frames};
use crate::wal::{Frame, Lsn};
use std::collections::VecDeque;
use std::ops::Range;

/// Memory that a commit is built in and written from: block-aligned, a multiple of a block long.
pub trait CommitBuffer {
    /// A buffer of `bytes` bytes, whole blocks.
    fn with_capacity(bytes: usize) -> Self;
    /// All of it.
    fn bytes_mut(&mut self) -> &mut [u8];
    /// Cuts it to `bytes` bytes, whole blocks.
    fn cut(&mut self, bytes: usize);
}

/// For tests and simulators, whose disks ask for no alignment.
impl CommitBuffer for Vec<u8> {
    fn with_capacity(bytes: usize) -> Vec<u8> {
        vec![0xee; bytes]
    }
    fn bytes_mut(&mut self) -> &mut [u8] {
        self
    }
    fn cut(&mut self, bytes: usize) {
        self.truncate(bytes);
    }
}

/// Sizes and limits of a shard's WAL.
#[derive(Clone, Copy, Debug)]
pub struct WalSettings {
    /// Bytes of a WAL file (all but the first of a generation).
    pub file_bytes: u64,
    /// Bytes that all files of the shard may take (`wal.max.bytes`).
    pub max_bytes: u64,
    /// Commits that may be in flight at once (`wal.commits.in.flight`).
    pub commits_in_flight: usize,
}

/// Bytes at which a commit is closed, unless one frame alone is larger.
pub const COMMIT_BYTES: usize = 1 << 20;
const COMMIT_BYTES_MIN: usize = 16 << 10;
/// Commit buffers halve after this many commits in a row have used less than a quarter. A buffer that is too small splits a
/// commit in two, which costs another disk flush.
const SMALL_COMMITS_TO_SHRINK: u32 = 8;
/// Largest frame; the largest record batch must be smaller by a little.
pub const FRAME_BYTES_MAX: usize = 104 << 20;
/// Smallest allowed WAL file. A commit that does not fit gets a file of its size.
pub const FILE_BYTES_MIN: u64 = 64 << 10;

const _: () = assert!(COMMIT_BYTES.is_multiple_of(BLOCK) && COMMIT_BYTES_MIN.is_multiple_of(BLOCK));

/// A commit to be written.
pub struct Submission<B> {
    /// Number to give back to [`WalWriter::written`].
    pub commit: u64,
    /// Number of the file to write to.
    pub file: u32,
    /// Where in the file.
    pub position: u64,
    /// Its last frame, or the one before it where it has none.
    pub last_lsn: Lsn,
    /// What.
    pub buffer: B,
}

struct Filling<B> {
    buffer: B,
    capacity: usize,
    len: usize,
    first_lsn: Lsn,
    frames: u32,
    /// Bytes of its direct batches.
    direct_bytes: u64,
    /// It has a frame that may remove records, so it is never written beside an earlier direct write. Recovery could not
    /// tell a torn batch from a removed one.
    is_barrier: bool,
}

impl<B: CommitBuffer> Filling<B> {
    fn new(capacity: usize, first_lsn: Lsn) -> Filling<B> {
        let buffer = B::with_capacity(capacity);
        Filling {
            buffer,
            capacity,
            len: COMMIT_HEAD,
            first_lsn,
            frames: 0,
            direct_bytes: 0,
            is_barrier: false,
        }
    }
}

struct InFlight {
    commit: u64,
    file: u32,
    last_lsn: Lsn,
    bytes: u64,
    done: bool,
}

/// See the module's documentation.
pub struct WalWriter<B> {
    settings: WalSettings,
    files: Files,
    filling: Option<Filling<B>>,
    closed: VecDeque<Filling<B>>,
    in_flight: VecDeque<InFlight>,
    next_commit: u64,
    next_lsn: Lsn,
    durable: Lsn,
    stated: Lsn,
    capacity: usize,
    /// See [`SMALL_COMMITS_TO_SHRINK`].
    small_commits: u32,
    backlog: u64,
    /// Bytes of appended batches that have no frame yet.
    gathered: u64,
    /// Only commits with a lower number are submitted.
    commit_limit: u64,
    /// The commit with this frame and all later ones are not submitted yet.
    held_from: Option<Lsn>,
    /// The first frame whose direct write is not done. Its commit is not durable, even if it is written.
    unsynced_from: Option<Lsn>,
    /// The next LSN at the last [`close`](Self::close).
    closed_at: Option<Lsn>,
}

impl<B: CommitBuffer> WalWriter<B> {
    /// The writer of a new generation. File 0 is already prepared with head `first`.
    #[must_use]
    pub fn new(settings: WalSettings, first: FileUse) -> WalWriter<B> {
        assert!(settings.commits_in_flight > 0, "at least one commit must be allowed in flight");
        assert!(settings.file_bytes >= FILE_BYTES_MIN && settings.file_bytes.is_multiple_of(BLOCK as u64));
        WalWriter {
            settings,
            files: Files::new(settings, first),
            filling: None,
            closed: VecDeque::new(),
            in_flight: VecDeque::new(),
            next_commit: 0,
            next_lsn: first.first_lsn,
            durable: first.first_lsn - 1,
            stated: first.first_lsn - 1,
            capacity: COMMIT_BYTES_MIN,
            small_commits: 0,
            backlog: 0,
            gathered: 0,
            commit_limit: u64::MAX,
            held_from: None,
            unsynced_from: None,
            closed_at: None,
        }
    }

    /// Adds the files that recovery has kept from the previous generation.
    pub(crate) fn adopt_files(&mut self, count: usize) {
        self.files.adopt(count);
    }

    /// Changes the size of new files and the limit of all.
    pub(crate) fn resize(&mut self, file_bytes: u64, max_bytes: u64) {
        assert!(file_bytes >= FILE_BYTES_MIN && file_bytes.is_multiple_of(BLOCK as u64));
        self.settings = WalSettings { file_bytes, max_bytes, ..self.settings };
        self.files.resize(self.settings);
    }

    /// LSN that the next frame gets.
    #[must_use]
    pub fn next_lsn(&self) -> Lsn {
        self.next_lsn
    }

    /// Every frame up to here is on the disk.
    #[must_use]
    pub fn durable(&self) -> Lsn {
        self.durable
    }

    /// Generation that is written.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.files.generation()
    }

    /// Bytes appended that are not durable yet, direct and gathered batches included.
    #[must_use]
    pub fn backlog_bytes(&self) -> u64 {
        self.backlog + self.gathered
    }

    /// Bytes of appended batches that have no frame yet.
    pub(crate) fn gathered_bytes(&self) -> u64 {
        self.gathered
    }

    pub(crate) fn set_gathered_bytes(&mut self, bytes: u64) {
        self.gathered = bytes;
    }

    /// The numbers of the commits that are begun and not submitted.
    pub(crate) fn waiting_commits(&self) -> Range<u64> {
        self.next_commit..self.next_commit + self.closed.len() as u64 + u64::from(self.filling.is_some())
    }

    /// All commits with a lower number are durable.
    pub(crate) fn durable_commits(&self) -> u64 {
        self.next_commit - self.in_flight.len() as u64
    }

    /// Whether fewer commits are in flight than are allowed.
    pub(crate) fn has_free_slot(&self) -> bool {
        self.in_flight.len() < self.settings.commits_in_flight
    }

    /// While this is set, new files are only allocated, and not filled with zeros.
    pub(crate) fn skip_zeros(&mut self, skips: bool) {
        self.files.skips_zeros = skips;
    }

    /// Holds back the commits from this number on.
    pub(crate) fn limit_commits(&mut self, limit: u64) {
        self.commit_limit = limit;
    }

    /// Bytes of all files that hold something a checkpoint does not cover.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.files.used_bytes()
    }

    /// Whether a full commit waits though not too much is under way. After a [`submit`](Self::submit) that gave nothing no file
    /// has room for it, and appending must wait.
    #[must_use]
    pub fn is_out_of_room(&self) -> bool {
        !self.closed.is_empty() && self.may_submit()
    }

    /// Whether a commit that is not full yet could be submitted now.
    #[must_use]
    pub fn has_due(&self) -> bool {
        self.filling.is_some() && self.closed.is_empty() && self.may_submit()
    }

    /// Whether the next commit waits neither for those in flight, nor for its turn, nor for a direct write.
    fn may_submit(&self) -> bool {
        let next = self.closed.front().or(self.filling.as_ref());
        let is_held = |lsn| next.is_some_and(|commit| commit.first_lsn + Lsn::from(commit.frames) > lsn);
        let from =
            if next.is_some_and(|commit| commit.is_barrier) { self.unsynced_from } else { self.held_from };
        self.has_free_slot() && self.next_commit < self.commit_limit && !from.is_some_and(is_held)
    }

    /// Whether a commit waits for a direct write.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.unsynced_from.is_some()
    }

    /// Commits are not submitted from frame `held` on, and not durable from `unsynced` on.
    pub(crate) fn hold_from(&mut self, held: Option<Lsn>, unsynced: Option<Lsn>) {
        (self.held_from, self.unsynced_from) = (held, unsynced);
    }

    /// Makes the next frame begin a new commit.
    pub(crate) fn close_commit(&mut self) {
        self.closed.extend(self.filling.take());
    }

    /// Whether nothing is being gathered, filled or written.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.closed.is_empty() && self.filling.is_none() && self.gathered == 0
    }

    /// Whether the disk does not know yet how far it is durable.
    #[must_use]
    pub fn has_unstated(&self) -> bool {
        self.stated < self.durable
    }

    /// Appends a frame and returns its LSN. `direct_bytes` is the size of its direct batches, and 0 for other frames.
    #[inline]
    pub fn append_frame(&mut self, key: &PartitionKey, frame: &Frame<'_>, direct_bytes: u64) -> Lsn {
        let len = frame.encoded_len();
        assert!(len <= FRAME_BYTES_MAX, "frames are bounded by the largest batch");
        if self.filling.as_ref().is_some_and(|f| f.len + len > f.capacity) {
            self.close_commit();
            self.capacity = (self.capacity * 2).min(COMMIT_BYTES);
        }
        let capacity = self.capacity.max(block_ceil((COMMIT_HEAD + len) as u64) as usize);
        let filling = self.filling.get_or_insert_with(|| Filling::new(capacity, self.next_lsn));
        let written = frame.encode(key, &mut filling.buffer.bytes_mut()[filling.len..]);
        assert_eq!(written, len, "a frame is as long as it said");
        filling.len += len;
        filling.frames += 1;
        filling.is_barrier |= !matches!(
            frame,
            Frame::Append { .. }
                | Frame::Direct { .. }
                | Frame::BlockImage { .. }
                | Frame::HighWatermark { .. }
        );
        filling.direct_bytes += direct_bytes;
        self.backlog += len as u64 + direct_bytes;
        self.next_lsn += 1;
        self.next_lsn - 1
    }

    /// Makes an empty commit that records the durable LSN, if the log is idle and its last durable LSN is not
    /// on the disk yet. Submit afterwards.
    pub fn state_durable(&mut self) {
        if self.is_idle() && self.has_unstated() {
            self.filling = Some(Filling::new(BLOCK, self.next_lsn));
        }
    }

    /// Ends an idle log with an empty commit in a small file of its own, and returns that file to prepare. If checkpoints cover
    /// the log, recovery reads no other file. Returns `None` while another file is in preparation.
    pub(crate) fn close(&mut self, use_id: u64) -> Option<FileRequest> {
        assert!(self.is_idle(), "only an idle log is closed");
        let request = self.files.switch_to_small(use_id)?;
        self.filling = Some(Filling::new(BLOCK, self.next_lsn));
        self.closed_at = Some(self.next_lsn);
        Some(request)
    }

    /// Whether no frame has followed a [`close`](Self::close). Until one does, no other file is prepared or removed.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed_at == Some(self.next_lsn)
    }

    /// The next commit to write now, if any. Returns `None` when nothing is filled, enough are in flight, it
    /// waits for a direct write, or no file has room.
    pub fn submit(&mut self) -> Option<Submission<B>> {
        if !self.may_submit() {
            return None;
        }
        if self.closed.is_empty() {
            self.close_commit();
        }
        let disk_len = block_ceil(self.closed.front()?.len as u64);
        let (file, position) = self.files.place(disk_len, self.durable)?;
        let mut filled = self.closed.pop_front().expect("looked at just above");
        let info = CommitInfo {
            position,
            first_lsn: filled.first_lsn,
            durable_lsn: if mutant::on(Mutant::NeverStatesDurable) { 0 } else { self.durable },
            body_len: u32::try_from(filled.len - COMMIT_HEAD).expect("commits are far below 4 GiB"),
            frames: filled.frames,
        };
        let bytes = filled.buffer.bytes_mut();
        bytes[filled.len..disk_len as usize].fill(0);
        seal_frames(&mut bytes[..filled.len], self.files.usage(file), &info);
        filled.buffer.cut(disk_len as usize);
        self.small_commits = if filled.len * 4 < self.capacity { self.small_commits + 1 } else { 0 };
        if self.small_commits == SMALL_COMMITS_TO_SHRINK {
            self.small_commits = 0;
            self.capacity = (self.capacity / 2).max(COMMIT_BYTES_MIN);
        }
        let commit = self.next_commit;
        self.next_commit += 1;
        self.stated = self.durable;
        self.files.taken(file, disk_len, info.last_lsn());
        let bytes = (filled.len - COMMIT_HEAD) as u64 + filled.direct_bytes;
        self.in_flight.push_back(InFlight { commit, file, last_lsn: info.last_lsn(), bytes, done: false });
        let last_lsn = info.last_lsn();
        Some(Submission { commit, file, position: info.position, last_lsn, buffer: filled.buffer })
    }

    /// The disk has commit `commit`. Returns the durable LSN if it moved.
    #[inline]
    pub fn written(&mut self, commit: u64) -> Option<Lsn> {
        let flight = self.in_flight.iter_mut().find(|f| f.commit == commit).expect("a commit in flight");
        assert!(!flight.done, "a commit completes once");
        flight.done = true;
        let before = self.durable;
        if mutant::on(Mutant::DurableOutOfOrder) {
            self.durable = flight.last_lsn.max(self.durable);
        }
        self.advance();
        (self.durable > before).then_some(self.durable)
    }

    /// Moves the durable LSN past the commits that are written together with their direct batches.
    pub(crate) fn advance(&mut self) {
        let unsynced = self.unsynced_from.unwrap_or(Lsn::MAX);
        while self.in_flight.front().is_some_and(|f| f.done && f.last_lsn < unsynced) {
            let flight = self.in_flight.pop_front().expect("looked at just above");
            if !mutant::on(Mutant::DurableOutOfOrder) {
                assert!(flight.last_lsn >= self.durable, "commits are durable in LSN order");
            }
            self.durable = flight.last_lsn.max(self.durable);
            self.backlog -= flight.bytes;
        }
    }

    /// A file to prepare, or its next part, where there is none ready ahead of the current one. `use_id` is a
    /// fresh random number. `beyond_limit`: room is needed even beyond what the files may take, because only by writing
    /// on can any be freed.
    #[inline]
    pub fn wants_file(&mut self, use_id: u64, beyond_limit: bool) -> Option<FileRequest> {
        if self.is_closed() {
            return None;
        }
        // A file may become full, or its last commit complete, after the checkpoint that covers it.
        self.free_covered();
        let largest = self.closed.iter().map(|f| f.len).max().unwrap_or(0) as u64;
        self.files.wants(largest, use_id, beyond_limit)
    }

    /// How soon commits run out of prepared room. The debt is full while they wait for a file in preparation.
    #[must_use]
    pub fn preparation_debt(&self) -> Debt {
        self.files.debt()
    }

    /// What was asked for is done.
    pub fn file_ready(&mut self, request: &FileRequest) {
        self.files.ready(request);
    }

    /// Preparing failed for want of space: ask again later.
    pub fn file_failed(&mut self, request: &FileRequest) {
        self.closed_at = None;
        self.files.failed(request);
    }

    /// A file that holds nothing any more and is not needed: `wal.max.bytes` is passed without it, or it is too small
    /// to be used again. It is to be removed; [`file_removed`](Self::file_removed) says that it is.
    #[inline]
    pub fn surplus_file(&mut self) -> Option<u32> {
        if self.is_closed() { None } else { self.files.surplus() }
    }

    /// A surplus file is gone.
    pub fn file_removed(&mut self, file: u32) {
        self.files.removed(file);
    }

    /// Bytes that all files take on the disk, whatever is in them.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.files.total_bytes()
    }

    /// Everything up to `covered` is in synced segments and in the checkpoint: files that hold no more are free.
    pub fn recycle(&mut self, covered: Lsn) {
        self.files.cover(covered, self.durable);
        self.free_covered();
    }

    fn free_covered(&mut self) {
        let in_flight = &self.in_flight;
        self.files.free_covered(|file| in_flight.iter().any(|f| f.file == file));
    }

    /// Asserts what must always hold.
    pub fn check(&self) {
        assert!(self.stated <= self.durable && self.durable < self.next_lsn);
        self.files.check(self.durable);
        assert!(self.in_flight.len() <= self.settings.commits_in_flight);
        assert!(
            self.in_flight.iter().zip(self.in_flight.iter().skip(1)).all(|(a, b)| a.last_lsn <= b.last_lsn)
        );
    }
}

#[cfg(test)]
mod tests;
