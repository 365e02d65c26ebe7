//! The WAL's files of one shard: which is written to, which are prepared ahead, which may be used again. Pure; the
//! [`WalWriter`](super::writer::WalWriter) drives it.

use crate::background::Debt;
use crate::disk::{BLOCK, block_ceil};
use crate::wal::Lsn;
use crate::wal::format::FileUse;
use crate::wal::writer::{FILE_BYTES_MIN, WalSettings};

/// Bytes of a new file that one job fills with zeros. The debt follows the progress in these steps.
const FILL_BYTES: u64 = 1 << 20;
const _: () = assert!(FILE_BYTES_MIN <= FILL_BYTES, "one job prepares the file that closes a WAL");
/// Filling ends early while the average commit is this large. Zeros spare a commit a metadata write, which costs less than
/// writing a large commit's blocks once more.
const LARGE_COMMIT_BYTES: u64 = 48 << 10;
/// While the average commit is smaller than this, a file that was not filled is replaced.
const SMALL_COMMIT_BYTES: u64 = 16 << 10;
/// Commits count by their size, over about this many bytes.
const AVERAGED_BYTES: u64 = 256 << 10;
/// Debt rises between these ratios of the bytes left to fill to the room left for commits. A file that is twice as large as
/// the current one begins at 2, and stays below that if it will be ready in time.
const DEBT_RATIOS: (u64, u64) = (3, 24);

/// A file to be prepared, or a part of that: with the last part its head is written, and all of it synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileRequest {
    /// Number of the file, which is its name.
    pub file: u32,
    /// What its head will say.
    pub usage: FileUse,
    /// Of a new file, the part that is to be filled with zeros; it is made with the first one. None of one that was used
    /// before.
    pub zeros: Option<(u64, u64)>,
}

impl FileRequest {
    /// A new file, filled at once.
    pub(crate) fn whole(file: u32, usage: FileUse) -> FileRequest {
        FileRequest { file, usage, zeros: Some((0, usage.file_bytes)) }
    }

    /// Whether nothing of the file is left to be prepared.
    pub(crate) fn is_last(&self) -> bool {
        self.zeros.is_none_or(|(_, to)| to == self.usage.file_bytes)
    }

    /// The part behind this one.
    fn next(self) -> FileRequest {
        let zeros = self.zeros.map(|(_, to)| (to, (to + FILL_BYTES).min(self.usage.file_bytes)));
        FileRequest { zeros, ..self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Preparing,
    Ready,
    Current,
    Full,
    Free,
    /// Being removed: see [`Files::surplus`].
    Removing,
    /// There is no such file. Its number is given to the next one that is made.
    Gone,
}

struct WalFile {
    state: State,
    bytes: u64,
    usage: FileUse,
    last_lsn: Lsn,
    /// Removed once it is free: it is too large, or was left with unwritten blocks.
    is_retired: bool,
    /// This use writes to blocks that were only allocated.
    is_unfilled: bool,
}

/// See the module's documentation.
pub(super) struct Files {
    generation: u64,
    shard: u32,
    settings: WalSettings,
    files: Vec<WalFile>,
    current: Option<u32>,
    position: u64,
    sequence: u64,
    covered: Lsn,
    /// The next part of a new file, while none is being filled.
    part: Option<FileRequest>,
    /// Bytes left to write to the file in preparation.
    unprepared_bytes: u64,
    /// Moving average.
    commit_bytes: u64,
    /// The drive has no time for zeros, however small the commits are.
    pub skips_zeros: bool,
}

impl Files {
    /// The files of a new generation. File 0 is already prepared with head `first`.
    pub fn new(settings: WalSettings, first: FileUse) -> Files {
        let bytes = first.file_bytes;
        let file = WalFile {
            state: State::Ready,
            bytes,
            usage: first,
            last_lsn: 0,
            is_retired: false,
            is_unfilled: false,
        };
        Files {
            generation: first.generation,
            shard: first.shard,
            settings,
            files: vec![file],
            current: None,
            position: 0,
            sequence: first.sequence + 1,
            covered: first.first_lsn - 1,
            part: None,
            unprepared_bytes: 0,
            commit_bytes: 0,
            skips_zeros: false,
        }
    }

    /// Adds free files of the full size, numbered from 1.
    pub fn adopt(&mut self, count: usize) {
        assert_eq!(self.files.len(), 1, "files are adopted before any is prepared");
        let (bytes, usage) = (self.settings.file_bytes, self.files[0].usage);
        let free = || WalFile {
            state: State::Free,
            bytes,
            usage,
            last_lsn: 0,
            is_retired: false,
            is_unfilled: false,
        };
        self.files.resize_with(1 + count, free);
    }

    /// Changes the size of new files and the limit of all. Files of the former size are replaced as they become free.
    pub fn resize(&mut self, settings: WalSettings) {
        self.settings = settings;
        for file in &mut self.files {
            file.is_retired = file.bytes > settings.file_bytes || (file.is_retired && file.is_unfilled);
        }
    }

    /// Generation that is written.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Bytes of all files that hold something a checkpoint does not cover.
    #[inline]
    pub fn used_bytes(&self) -> u64 {
        let full: u64 = self.files.iter().filter(|f| f.state == State::Full).map(|f| f.bytes).sum();
        full + if self.current.is_some() { self.position } else { 0 }
    }

    /// What the head of a file says.
    pub fn usage(&self, file: u32) -> &FileUse {
        &self.files[file as usize].usage
    }

    /// The file that the next `disk_len` bytes go to, and where in it. `durable` is the log's durable LSN.
    pub fn place(&mut self, disk_len: u64, durable: Lsn) -> Option<(u32, u64)> {
        if let Some(at) = self.current {
            let is_replaced = self.files[at as usize].is_unfilled
                && !self.skips_zeros
                && self.commit_bytes.max(disk_len) < SMALL_COMMIT_BYTES
                && self.files.iter().any(|file| file.state == State::Ready);
            let file = &mut self.files[at as usize];
            if file.bytes - self.position >= disk_len && !is_replaced {
                return Some((at, self.position));
            }
            file.is_retired |= is_replaced;
            file.state = State::Full;
            self.current = None;
        }
        // The file with the lowest sequence: recovery relies on that order to skip covered files.
        let next = (0..self.files.len())
            .filter(|i| {
                let file = &self.files[*i];
                file.state == State::Ready && file.bytes - BLOCK as u64 >= disk_len
            })
            .min_by_key(|i| self.files[*i].usage.sequence)?;
        let sequence = self.files[next].usage.sequence;
        // One that was too small gets a later sequence before it is used.
        for file in &mut self.files {
            if file.state == State::Ready && file.usage.sequence < sequence {
                file.state = State::Free;
            }
        }
        self.files[next].state = State::Current;
        self.files[next].last_lsn = durable;
        self.position = BLOCK as u64;
        let at = u32::try_from(next).expect("a shard has few WAL files");
        self.current = Some(at);
        Some((at, self.position))
    }

    /// The place just given is taken by a commit of `disk_len` bytes, whose last frame is `last_lsn`.
    #[inline]
    pub fn taken(&mut self, file: u32, disk_len: u64, last_lsn: Lsn) {
        self.position += disk_len;
        let bytes = disk_len.min(AVERAGED_BYTES);
        self.commit_bytes = ((AVERAGED_BYTES - bytes) * self.commit_bytes + bytes * bytes) / AVERAGED_BYTES;
        self.files[file as usize].last_lsn = last_lsn;
    }

    /// How urgent the file in preparation is.
    #[inline]
    pub fn debt(&self) -> Debt {
        if self.unprepared_bytes == 0 {
            return Debt::NONE;
        }
        let room_in = |file: &WalFile| match file.state {
            State::Ready => file.bytes,
            State::Current => file.bytes - self.position,
            _ => 0,
        };
        // A full file stays without a successor only if a commit has found none.
        let is_out_of_room = self.current.is_none() && self.position > 0;
        let room = if is_out_of_room { 0 } else { self.files.iter().map(room_in).sum::<u64>() };
        Debt::between(self.unprepared_bytes, DEBT_RATIOS.0 * room, DEBT_RATIOS.1 * room)
    }

    /// A file to prepare, where there is none ready ahead of the current one that has room for a commit of
    /// `largest` bytes, or its next part. `use_id` is a fresh random number. `beyond_limit`: see
    /// [`WalWriter::wants_file`](super::writer::WalWriter::wants_file).
    pub fn wants(&mut self, largest: u64, use_id: u64, beyond_limit: bool) -> Option<FileRequest> {
        if let Some(part) = self.part.take() {
            let skips_zeros = self.skips_zeros || self.commit_bytes >= LARGE_COMMIT_BYTES;
            if !skips_zeros && self.debt() == Debt::NONE {
                return Some(part);
            }
            // If filling could not keep up, a replacement would be no better.
            self.files[part.file as usize].is_unfilled = skips_zeros;
            // The rest is allocated, and reads as zeros once the last block has set the file's size.
            self.unprepared_bytes = BLOCK as u64;
            let end = part.usage.file_bytes;
            return Some(FileRequest { zeros: Some((end - BLOCK as u64, end)), ..part });
        }
        let need = (largest + BLOCK as u64).max(1);
        if self
            .files
            .iter()
            .any(|f| f.state == State::Preparing || (f.state == State::Ready && f.bytes >= block_ceil(need)))
        {
            return None;
        }
        let (total, count) =
            (self.total_bytes(), self.files.iter().filter(|f| f.state != State::Gone).count());
        // The first file is small, so that starting is quick. At once a large one behind it would be filled, while the first
        // commits wait, for longer than the small one lasts.
        let largest_file = self.files.iter().map(|f| f.bytes).max().unwrap_or(0);
        let bytes = self.settings.file_bytes.min(2 * largest_file).max(block_ceil(need + BLOCK as u64));
        let is_usable = |f: &WalFile| f.state == State::Free && f.bytes >= bytes && !f.is_retired;
        let free = self.files.iter().position(is_usable);
        (free.is_some() || total + bytes <= self.settings.max_bytes || count < 2 || beyond_limit)
            .then(|| self.prepare(free, bytes, use_id))
    }

    /// Leaves the current and the prepared files, so that the next commit goes to a new file of the smallest size. Returns
    /// `None`, and changes nothing, while another file is in preparation.
    pub fn switch_to_small(&mut self, use_id: u64) -> Option<FileRequest> {
        if self.unprepared_bytes > 0 {
            return None;
        }
        for file in &mut self.files {
            file.state = match file.state {
                State::Current => State::Full,
                State::Ready => State::Free,
                other => other,
            };
        }
        self.current = None;
        Some(self.prepare(None, FILE_BYTES_MIN, use_id))
    }

    /// Begins the next use of a free file, or else of a new one of `bytes`.
    fn prepare(&mut self, free: Option<usize>, bytes: u64, use_id: u64) -> FileRequest {
        let gone = || self.files.iter().position(|f| f.state == State::Gone);
        let (file, fresh) = (free.or_else(gone).unwrap_or(self.files.len()), free.is_none());
        let usage = FileUse {
            generation: self.generation,
            use_id,
            sequence: self.sequence,
            file_bytes: if fresh { bytes } else { self.files[file].bytes },
            first_lsn: self.covered + 1,
            shard: self.shard,
        };
        self.sequence += 1;
        let bytes = usage.file_bytes;
        let entry = WalFile {
            state: State::Preparing,
            bytes,
            usage,
            last_lsn: 0,
            is_retired: false,
            is_unfilled: false,
        };
        if file == self.files.len() {
            self.files.push(entry)
        } else {
            self.files[file] = entry
        }
        self.unprepared_bytes = if fresh { bytes } else { BLOCK as u64 };
        let zeros = fresh.then(|| (0, FILL_BYTES.min(usage.file_bytes)));
        FileRequest { file: u32::try_from(file).expect("a shard has few WAL files"), usage, zeros }
    }

    /// What was asked for is done.
    pub fn ready(&mut self, request: &FileRequest) {
        let file = &mut self.files[request.file as usize];
        assert_eq!(file.state, State::Preparing, "a file is prepared once for each use");
        self.unprepared_bytes = request.zeros.map_or(0, |(_, to)| file.bytes - to);
        if request.is_last() {
            file.state = State::Ready;
        } else {
            self.part = Some(request.next());
        }
    }

    /// Preparing failed for want of space.
    pub fn failed(&mut self, request: &FileRequest) {
        let at = request.file as usize;
        assert_eq!(self.files[at].state, State::Preparing, "a file is prepared once for each use");
        self.unprepared_bytes = 0;
        if request.zeros.is_some() {
            self.forget(at);
        } else {
            self.files[at].state = State::Free;
        }
    }

    /// A free file that is kept for nothing: it is too small or too large to be used again, or the files take more than they may.
    /// It is to be removed; [`removed`](Self::removed) says that it is.
    #[inline]
    pub fn surplus(&mut self) -> Option<u32> {
        if self.files.iter().any(|f| f.state == State::Removing) {
            return None;
        }
        let too_much = self.total_bytes() > self.settings.max_bytes;
        let is_surplus = |f: &WalFile| {
            f.state == State::Free && (too_much || f.is_retired || f.bytes < self.settings.file_bytes)
        };
        let largest = (0..self.files.len()).filter(|at| is_surplus(&self.files[*at]));
        let at = largest.max_by_key(|at| self.files[*at].bytes)?;
        self.files[at].state = State::Removing;
        Some(u32::try_from(at).expect("a shard has few WAL files"))
    }

    /// A surplus file is gone.
    pub fn removed(&mut self, file: u32) {
        assert_eq!(self.files[file as usize].state, State::Removing, "only what is surplus is removed");
        self.forget(file as usize);
    }

    fn forget(&mut self, at: usize) {
        (self.files[at].state, self.files[at].bytes) = (State::Gone, 0);
        while self.files.last().is_some_and(|f| f.state == State::Gone) {
            self.files.pop();
        }
    }

    /// Bytes that all files take on the disk.
    #[inline]
    pub fn total_bytes(&self) -> u64 {
        self.files.iter().map(|f| f.bytes).sum()
    }

    /// Everything up to `covered` is in synced segments and in the checkpoint.
    pub fn cover(&mut self, covered: Lsn, durable: Lsn) {
        assert!(covered >= self.covered && covered <= durable, "a checkpoint covers durable frames only");
        self.covered = covered;
    }

    /// Frees full files that hold nothing beyond what is covered, but those that are being written to.
    #[inline]
    pub fn free_covered(&mut self, is_written: impl Fn(u32) -> bool) {
        let covered = self.covered;
        for (at, file) in (0u32..).zip(&mut self.files) {
            // A commit without frames has the LSN of its predecessor, so the LSN alone does not tell whether
            // the file is still being written.
            if file.state == State::Full && file.last_lsn <= covered && !is_written(at) {
                file.state = State::Free;
            }
        }
    }

    /// Asserts what must always hold.
    pub fn check(&self, durable: Lsn) {
        assert!(self.covered <= durable);
        assert!(self.files.iter().filter(|f| f.state == State::Current).count() <= 1);
        let current = self.current.map_or(0, |at| self.files[at as usize].usage.sequence);
        let mut ready = self.files.iter().filter(|f| f.state == State::Ready);
        assert!(ready.all(|f| f.usage.sequence > current), "files are used in the order of their sequences");
        let preparing = self.files.iter().filter(|f| f.state == State::Preparing).count();
        assert_eq!(preparing, usize::from(self.unprepared_bytes > 0));
        assert!(self.part.is_none_or(|part| self.files[part.file as usize].state == State::Preparing));
        assert!(self.files.iter().filter(|f| f.state == State::Removing).count() <= 1);
        assert!(self.files.iter().all(|f| (f.state == State::Gone) == (f.bytes == 0)));
    }
}
