//! Blocking work of a shard's storage, done on helper threads over the [`Disk`] seam.
//!
//! What a job meets is one of three things. No room, at a write or an allocation: it is tried again, or done without
//! where nothing would ever make room. Damage, which is whatever keeps bytes from being read: it is named, and only the
//! partition suffers. Anything else, a failed write and any failed sync: what is on the disk is unknowable, and the
//! process must end.

mod direct;
mod files;
pub(crate) mod indexes;
pub(crate) mod moving;
mod reuse;
mod wal_file;

use crate::background::Class;
use crate::checkpoint::Checkpoint;
use crate::chunk::{AlignedBuffer, ChunkSlice};
pub use crate::cut::CutPoint;
use crate::cut::{self, CutFiles, Search};
use crate::disk::mutant as disk_mutant;
use crate::disk::{
    BLOCK, Disk, File, Open, cut_to_blocks, is_damage, is_full, parent, remove_tree, replace_file,
    sync_failed,
};
use crate::index::SegmentIndex;
use crate::mutant::{self, Mutant};
pub(crate) use crate::partition::Piece;
use crate::wal::files::FileRequest;
pub use direct::DirectWrite;
pub use files::Files;
use moving::MoveWork;
use std::io;
use std::ops::Range;
use std::sync::Arc;
pub(crate) use wal_file::prepare_wal;
use wal_file::prepare_wal_or_none;

/// Tries at making a folder that others remove: more than other shards have partitions to remove at a time.
const FOLDER_TRIES: usize = 1000;
/// Number of a job that is out.
pub type JobId = u64;

/// One piece of blocking work.
pub struct Job(pub(crate) Work);

pub(crate) enum Work {
    /// Make and fill a WAL file, or a part of it, and head it.
    PrepareWal { path: String, request: FileRequest },
    /// Does nothing. The shard serves requests until it is done.
    Yield,
    /// Remove a WAL file that holds nothing any more, durably.
    RemoveWal { path: String, file: u32 },
    /// Write to segments, one after the other.
    Writes(Vec<SegmentWrite>),
    /// Write whole blocks to a segment and sync it. A commit waits for this.
    WriteDirect { path: String, position: u64, parts: Vec<ChunkSlice> },
    /// Allocate blocks of a segment for direct writes, then sync directories in the order given.
    Allocate { path: String, blocks: Range<u64>, dirs: Vec<String> },
    /// Rename an expired segment to a spare file, and remove its other files.
    KeepSpare { log: String, spare: String, remove: Vec<String> },
    /// Drop a spare file from the page cache.
    DropCache { path: String },
    /// Rename a spare file of `bytes` to a new segment, durably.
    Reuse { spare: String, bytes: u64, path: String, first: Option<First> },
    /// Cut a segment behind its last block, sync it, write its index.
    Seal { log: String, idx: String, bytes: u64, index: Option<SegmentIndex> },
    /// Write the index of a sealed segment, or the prefix index of an open one.
    WriteIndex { idx: String, index: SegmentIndex, is_sealed: bool },
    /// Build the index of a segment's first `bytes` bytes.
    ScanIndex { log: String, idx: String, base: i64, bytes: u64 },
    /// Write a file of aborted ranges, durably.
    WriteAborted { path: String, bytes: Vec<u8> },
    /// Rename a patched segment over the damaged one, durably.
    SwapPatch { patched: String, path: String },
    /// Sync segment files, then folders in the order given.
    Sync { files: Vec<String>, dirs: Vec<String> },
    /// Sync all segments and their directories with one call. `segment` is one of them.
    SyncTopics { segment: String },
    /// Encode a checkpoint and put it in place, then remove those it replaces.
    Checkpoint { path: String, checkpoint: Checkpoint, remove: Vec<String> },
    /// List the files of a partition's folder.
    ListFolder { dir: String },
    /// Remove a file.
    RemoveFile { path: String },
    /// Remove a partition's folder, whose files are removed, and its topic's if that is empty then.
    RemoveFolder { dir: String },
    /// Sync folders in which something was removed, in the order given. They may be gone themselves.
    SyncGone { dirs: Vec<String> },
    /// Read the first `len` bytes of the block at `position`.
    ReadBlock { path: String, position: u64, len: usize },
    /// Find where a log is to be cut.
    FindCut(Search),
    /// Cut a log's files.
    Cut(CutFiles),
    /// A step of a move between volumes. Appends or checkpoints wait for an urgent one.
    Move { work: MoveWork, is_urgent: bool },
}

/// Blocks of a segment to be written, once `reserved..allocate` is reserved.
pub(crate) struct SegmentWrite {
    pub path: String,
    pub make_dir: bool,
    pub first: Option<First>,
    pub pieces: Vec<Piece>,
    pub reserved: u64,
    pub allocate: u64,
}

/// Written before a segment's first bytes are.
pub(crate) struct First {
    /// Its producer snapshot, and what that says.
    pub path: String,
    pub bytes: Vec<u8>,
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl Job {
    /// Files and folders that are gone once it is done: who has them open lets go of them.
    #[must_use]
    pub fn removes(&self) -> (Vec<String>, Option<String>) {
        match &self.0 {
            Work::SwapPatch { .. } if disk_mutant::on(disk_mutant::Mutant::FileKeptAfterPatch) => {
                (Vec::new(), None)
            }
            Work::RemoveFile { path } | Work::KeepSpare { log: path, .. } | Work::SwapPatch { path, .. } => {
                (vec![path.clone()], None)
            }
            Work::RemoveFolder { dir } => (Vec::new(), Some(dir.clone())),
            _ => (Vec::new(), None),
        }
    }

    /// The folder of a partition whose log it cuts, and how often that log was cut then: for
    /// [`Segments::cut`](crate::reader::Segments::cut).
    #[must_use]
    pub fn cuts(&self) -> Option<(String, u64)> {
        match &self.0 {
            Work::Cut(cut) => Some((cut.dir.clone(), cut.cuts)),
            Work::Move { work: MoveWork::Announce { dir, cuts, .. }, .. } => Some((dir.clone(), *cuts)),
            _ => None,
        }
    }

    /// The WAL file that it removes: who has it open lets go of it first.
    #[must_use]
    pub fn removes_wal(&self) -> Option<u32> {
        match self.0 {
            Work::RemoveWal { file, .. } => Some(file),
            _ => None,
        }
    }

    /// Whether it prepares a WAL file, which commits may be waiting for.
    #[must_use]
    pub fn prepares_wal(&self) -> bool {
        matches!(self.0, Work::PrepareWal { .. })
    }

    /// Whether it is a direct write, which a commit waits for.
    #[must_use]
    pub fn is_direct_write(&self) -> bool {
        matches!(self.0, Work::WriteDirect { .. })
    }

    /// The size of each write of records or of zeros that it makes.
    #[must_use]
    pub fn write_sizes(&self) -> Vec<u64> {
        let piece_bytes = |piece: &Piece| match piece {
            Piece::Chunk(_, slice) => slice.len() as u64,
            Piece::Padded(_, buffer) => buffer.len() as u64,
        };
        match &self.0 {
            Work::WriteDirect { parts, .. } => vec![parts.iter().map(|part| part.len() as u64).sum()],
            Work::Writes(writes) => {
                writes.iter().map(|write| write.pieces.iter().map(piece_bytes).sum()).collect()
            }
            Work::PrepareWal { request, .. } => request.zeros.iter().map(|(from, to)| to - from).collect(),
            _ => Vec::new(),
        }
    }

    /// Its class for the I/O scheduler. It has none if appends or commits wait for it.
    #[must_use]
    pub fn class(&self) -> Option<Class> {
        match self.0 {
            Work::WriteDirect { .. } | Work::ReadBlock { .. } | Work::FindCut(_) | Work::Cut(_) => None,
            // Until it is done, large batches are written twice.
            Work::Reuse { .. } => None,
            Work::Yield => None,
            Work::Move { is_urgent, .. } => (!is_urgent).then_some(Class::Copy),
            Work::PrepareWal { .. } | Work::Allocate { .. } => Some(Class::Preallocation),
            Work::RemoveWal { .. }
            | Work::RemoveFile { .. }
            | Work::RemoveFolder { .. }
            | Work::KeepSpare { .. }
            | Work::DropCache { .. }
            | Work::SyncGone { .. } => Some(Class::Deletion),
            Work::ScanIndex { .. } => Some(Class::Search),
            _ => Some(Class::Flush),
        }
    }

    /// What it does, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self.0 {
            Work::PrepareWal { .. } => "prepare WAL file",
            Work::Yield => "yield",
            Work::RemoveWal { .. } => "remove WAL file",
            Work::Writes(_) => "write segments",
            Work::WriteDirect { .. } => "direct write",
            Work::Allocate { .. } => "allocate segment",
            Work::KeepSpare { .. } => "keep spare file",
            Work::DropCache { .. } => "drop page cache",
            Work::Reuse { .. } => "reuse segment",
            Work::Seal { .. } => "seal segment",
            Work::WriteIndex { .. } => "write index",
            Work::ScanIndex { .. } => "scan index",
            Work::WriteAborted { .. } => "write aborted ranges",
            Work::SwapPatch { .. } => "swap patched segment",
            Work::Sync { .. } => "sync segments",
            Work::SyncTopics { .. } => "sync file system",
            Work::Checkpoint { .. } => "write checkpoint",
            Work::ListFolder { .. } => "list directory",
            Work::RemoveFile { .. } => "remove file",
            Work::RemoveFolder { .. } => "remove directory",
            Work::SyncGone { .. } => "sync removals",
            Work::ReadBlock { .. } => "read block",
            Work::FindCut(_) => "find where to truncate",
            Work::Cut(_) => "truncate",
            Work::Move { ref work, .. } => work.name(),
        }
    }
}

/// What a job gives back.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// It is done.
    Done,
    /// There was no room; nothing may be assumed of what it wrote. It is tried again later.
    Full,
    /// The same of these writes of a job, by their places in it. All others are done.
    FullFor(Vec<usize>),
    /// The bytes that were to be read.
    Bytes(Vec<u8>),
    /// The paths that were to be listed, or the spare file that cannot be reused.
    Names(Vec<String>),
    /// The index that a scan has built.
    Index(SegmentIndex),
    /// Where to cut.
    Cut(CutPoint),
    /// Something could not be read, in these words: which file, where, and why. What needs no reading is done.
    Damaged(String),
    /// What is left of a sealed segment had no room to be copied, in these words: its file stays as it is. All else of the
    /// truncation is done.
    Uncut(String),
}

/// Does a job.
///
/// # Errors
/// Any error but a full disk. It is fatal: what is on the disk is unknowable.
pub fn run(disk: &dyn Disk, files: &Files, job: Job) -> io::Result<Output> {
    let name = job.name();
    match run_work(disk, files, job.0) {
        Ok(output) => Ok(output),
        Err(e) if is_full(&e) => Ok(Output::Full),
        Err(e) => Err(io::Error::new(e.kind(), format!("{name}: {e}"))),
    }
}

fn unless_full(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|e| if is_full(&e) { Ok(()) } else { Err(e) })
}

fn run_work(disk: &dyn Disk, files: &Files, work: Work) -> io::Result<Output> {
    match work {
        Work::PrepareWal { path, request } => prepare_wal_or_none(disk, &path, &request)?,
        Work::Yield => {}
        Work::RemoveWal { path, .. } => {
            remove_if_there(disk, &path)?;
            disk.sync_dir(parent(&path)).map_err(sync_failed)?;
        }
        Work::Writes(writes) => {
            let mut full = Vec::new();
            for (at, write) in writes.iter().enumerate() {
                match write_segment(disk, files, write) {
                    Err(e) if is_full(&e) => full.push(at),
                    written => written?,
                }
            }
            if !full.is_empty() {
                return Ok(Output::FullFor(full));
            }
        }
        Work::WriteDirect { path, position, parts } => direct::write(disk, files, &path, position, &parts)?,
        Work::Allocate { path, blocks, dirs } => direct::allocate(disk, files, &path, blocks, &dirs)?,
        Work::KeepSpare { log, spare, remove } => reuse::keep(disk, &log, &spare, &remove)?,
        Work::DropCache { path } => reuse::drop_cache(disk, &path),
        Work::Reuse { spare, bytes, path, first } => return reuse::take(disk, spare, bytes, &path, first),
        Work::Seal { log, idx, bytes, index } => {
            if let Some(damage) = seal(disk, files, &log, bytes)? {
                return Ok(Output::Damaged(damage));
            }
            index.map_or(Ok(()), |index| indexes::write(disk, &idx, &index, true))?;
        }
        Work::WriteIndex { idx, index, is_sealed } => match indexes::write(disk, &idx, &index, is_sealed) {
            // Nothing depends on it.
            Err(e) if is_full(&e) => remove_if_there(disk, &idx)?,
            written => written?,
        },
        Work::ScanIndex { log, idx, base, bytes } => {
            // An error need not be damage: the file may have been removed or truncated meanwhile.
            let index = indexes::scan_segment(disk, &log, indexes::known(disk, &idx, base, bytes), bytes);
            return Ok(index.map_or(Output::Done, Output::Index));
        }
        Work::WriteAborted { path, bytes } => replace_file(disk, &path, &bytes)?,
        Work::SwapPatch { patched, path } => {
            files.forget(&path);
            return crate::repair::swap(disk, &patched, &path);
        }
        Work::Sync { files: paths, dirs } => {
            for path in &paths {
                files.get(disk, path)?.sync().map_err(sync_failed)?;
            }
            for dir in &dirs {
                disk.sync_dir(dir).map_err(sync_failed)?;
            }
        }
        Work::SyncTopics { segment } => {
            disk.sync_topics(&*files.get(disk, &segment)?).map_err(sync_failed)?
        }
        Work::Checkpoint { path, checkpoint, remove } => {
            replace_file(disk, &path, &checkpoint.encode())?;
            // What it replaces does no harm: where removing needs room that there is not, the next start does it.
            remove.iter().map(|path| remove_if_there(disk, path)).try_for_each(unless_full)?;
        }
        Work::ListFolder { dir } => {
            let entries = match disk.list(&dir) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
                entries => entries?,
            };
            let found = entries.into_iter().filter(|entry| !entry.is_dir);
            return Ok(Output::Names(found.map(|entry| format!("{dir}/{}", entry.name)).collect()));
        }
        Work::RemoveFile { path } => {
            files.forget(&path);
            remove_if_there(disk, &path)?;
        }
        Work::RemoveFolder { dir } => {
            files.forget_below(&dir);
            remove_tree(disk, &dir)?;
            // Fails while other partitions of the topic are there; other shards may be removing those.
            let _ = disk.remove_dir(parent(&dir));
        }
        Work::SyncGone { dirs } => {
            dirs.iter().try_for_each(|dir| unless_gone(disk.sync_dir(dir)).map_err(sync_failed))?;
        }
        Work::ReadBlock { path, position, len } => {
            return Ok(match read_block(disk, &path, position, len) {
                Ok(bytes) => Output::Bytes(bytes),
                Err(e) if !is_damage(&e) => return Err(e),
                Err(e) => Output::Damaged(format!(
                    "{path} at byte {position}: cannot read the active segment's last block: {e}; the partition \
                     rejects writes until the broker restarts"
                )),
            });
        }
        Work::FindCut(search) => {
            let path = search.path.clone();
            return Ok(match cut::find(disk, search) {
                Ok(point) => Output::Cut(point),
                Err(e) if !is_damage(&e) => return Err(e),
                Err(e) => Output::Damaged(format!("{path}: {e}")),
            });
        }
        Work::Cut(cut) => return cut::cut(disk, files, &cut),
        Work::Move { work, .. } => work.run(disk)?,
    }
    Ok(Output::Done)
}

fn write_segment(disk: &dyn Disk, files: &Files, write: &SegmentWrite) -> io::Result<()> {
    let file = open_in_folder(disk, files, &write.path, write.make_dir, write.first.as_ref())?;
    if write.allocate > write.reserved {
        file.allocate(write.reserved, write.allocate)?;
    }
    write_pieces(&*file, &write.pieces)
}

/// Writes adjacent pieces with one call.
fn write_pieces(file: &dyn File, pieces: &[Piece]) -> io::Result<()> {
    let (mut parts, mut start, mut len) = (Vec::new(), None, 0);
    for piece in pieces {
        let (position, bytes) = match piece {
            Piece::Chunk(position, slice) => (*position, slice.as_bytes()),
            Piece::Padded(position, block) => (*position, &block[..]),
        };
        assert_eq!(position, *start.get_or_insert(position) + len, "the pieces of a write are adjacent");
        parts.push(bytes);
        len += bytes.len() as u64;
    }
    start.map_or(Ok(()), |start| file.write_parts_at(start, &parts))
}

/// Opens a segment to be written, behind the file that comes before its first bytes. Other shards remove their
/// partitions of the topic, and its folder with the last one that is there, also while this one makes its own below
/// it: then it is made again.
fn open_in_folder(
    disk: &dyn Disk,
    files: &Files,
    path: &str,
    make_dir: bool,
    first: Option<&First>,
) -> io::Result<Arc<dyn File>> {
    let open = |make_dir: bool| {
        if make_dir {
            disk.make_dirs(parent(path))?;
        }
        if let Some(First { path, bytes }) = first {
            // Synced at once: a truncation relies on it after any crash from now on.
            replace_file(disk, path, bytes)?;
        }
        files.get(disk, path)
    };
    let mut make_dir = make_dir || first.is_some();
    for _ in 0..FOLDER_TRIES {
        match open(make_dir) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => make_dir = true,
            opened => return opened,
        }
    }
    Err(io::Error::new(
        io::ErrorKind::NotFound,
        format!("{path}: its directory was deleted each time it was created"),
    ))
}

pub(crate) fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

pub(crate) fn remove_if_there(disk: &dyn Disk, path: &str) -> io::Result<()> {
    unless_gone(disk.remove_file(path))
}

/// Removes a partition's folder durably, and its topic's if it was the last one there. Its frames may be
/// forgotten afterwards: nothing would remove the folder again.
pub(crate) fn remove_partition(disk: &dyn Disk, dir: &str) -> io::Result<()> {
    remove_tree(disk, dir)?;
    let topic = parent(dir);
    // Fails while other partitions of the topic are there; other shards may be removing those.
    if disk.remove_dir(topic).is_err() {
        unless_gone(disk.sync_dir(topic)).map_err(sync_failed)?;
    }
    disk.sync_dir(parent(topic)).map_err(sync_failed)
}

/// The use id made of a random number: the number.
pub(crate) fn use_id(random: u64) -> u64 {
    if mutant::on(Mutant::SameUseId) { 7 } else { random }
}

fn read_block(disk: &dyn Disk, path: &str, position: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut block = AlignedBuffer::zeroed(BLOCK);
    let read = disk.open(path, Open::ReadDirect)?.read_at(position, &mut block)?;
    if read < len {
        let text = format!("short read: {read} of {len} fsynced bytes");
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
    }
    Ok(block[..len].to_vec())
}

/// Cuts a segment behind its last block and syncs it: from now on it is never written again. One that is
/// shorter than what was written to it is damaged, which is returned: it is not made longer.
fn seal(disk: &dyn Disk, files: &Files, path: &str, bytes: u64) -> io::Result<Option<String>> {
    let file = files.get(disk, path)?;
    let size = file.size()?;
    cut_to_blocks(&*file, bytes)?;
    if !mutant::on(Mutant::UnsyncedSeal) {
        file.sync().map_err(sync_failed)?;
    }
    files.forget(path);
    Ok((size < bytes)
        .then(|| format!("{path} at byte {size}: unexpected end of file, expected {bytes} bytes")))
}

#[cfg(test)]
mod tests;
