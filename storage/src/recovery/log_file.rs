//! The files of a log, read whole, also where the disk cannot read all of them: what is missing then is for the log's own
//! rule to judge, as what is damaged is.

use super::Error;
use crate::chunk::AlignedBuffer;
use crate::disk::{BLOCK, Disk, File, Open, block_floor, is_damage, read_blocks};
use crate::layout;
use crate::wal::Lsn;
use crate::wal::format::{COMMIT_HEAD, CommitInfo, FileUse, open_commit};
use crate::wal::scan::holds_commits_beyond;
use std::io;

/// Bytes that are read at once of a file that cannot be read as a whole.
const PIECE_BYTES: usize = 1 << 20;
/// Where more blocks of a file cannot be read, or half of them, it is not a few sectors that are bad: the disk may be away for
/// a moment, and must not pass for an empty one.
const UNREADABLE_MAX: usize = 256;

/// Blocks of a log's file that the disk could not read.
#[derive(Debug)]
pub struct Unreadable {
    /// The file.
    pub path: String,
    /// Where they are.
    pub blocks: Vec<u64>,
    /// Whether some lie behind the log's end: what was acknowledged last may have been there.
    pub is_at_end: bool,
}

/// A log's file in memory.
pub(crate) struct LogFile {
    /// Its blocks; one of zeros where it has none.
    pub bytes: AlignedBuffer,
    /// Positions of those that the disk could not read, the lowest first. They are zeros in `bytes`.
    pub unreadable: Vec<u64>,
}

impl LogFile {
    /// Reads a file.
    ///
    /// # Errors
    /// What the disk says, unless it is some blocks that it cannot read.
    pub fn read(disk: &dyn Disk, path: &str) -> io::Result<LogFile> {
        let file = disk.open(path, Open::ReadDirect)?;
        let len = usize::try_from(block_floor(file.size()?)).map_err(io::Error::other)?;
        let mut bytes = AlignedBuffer::zeroed(len.max(BLOCK));
        let unreadable = match file.read_at(0, &mut bytes[..len]) {
            Err(e) if is_damage(&e) => read_around(&*file, &mut bytes[..len])?,
            read => read.map(|_| Vec::new())?,
        };
        Ok(LogFile { bytes, unreadable })
    }

    /// The frames of a commit that was found in it.
    pub(crate) fn body(&self, info: &CommitInfo) -> &[u8] {
        let start = usize::try_from(info.position).expect("it was read from memory") + COMMIT_HEAD;
        &self.bytes[start..start + info.body_len as usize]
    }

    /// Whether a commit that was found when the file was read before is whole this time.
    pub(super) fn still_holds(&self, usage: &FileUse, info: &CommitInfo) -> bool {
        let bytes = &self.bytes[info.position as usize..];
        self.unreadable.is_empty() || open_commit(bytes, usage, info.position) == Some(*info)
    }

    /// Whether a file whose head says nothing may hold frames beyond `covered`. Where more cannot be read than the head,
    /// nobody can tell.
    fn may_hold_beyond(&self, generation: u64, covered: Lsn) -> bool {
        matches!(self.unreadable[..], [0, _, ..]) || holds_commits_beyond(&self.bytes, generation, covered)
    }
}

/// Reads whatever can be read, and returns the positions of the other blocks.
fn read_around(file: &dyn File, bytes: &mut [u8]) -> io::Result<Vec<u64>> {
    let most = UNREADABLE_MAX.min(bytes.len() / BLOCK / 2);
    let mut unreadable = Vec::new();
    for (piece, start) in bytes.chunks_mut(PIECE_BYTES).zip((0u64..).step_by(PIECE_BYTES)) {
        if file.read_at(start, piece).is_err() {
            let most = most - unreadable.len();
            unreadable.extend(read_blocks(file, start, piece, most)?);
        }
    }
    Ok(unreadable)
}

/// The shard's WAL files in the order of their use. A file without a valid head is not in use yet, unless it may hold
/// commits that no checkpoint covers: then the head is damaged.
pub(crate) fn read_wal_heads(
    disk: &dyn Disk,
    generation: u64,
    shard: u32,
    covered: Lsn,
) -> Result<Vec<(String, FileUse)>, Error> {
    let dir = layout::wal_dir(generation, shard);
    let mut files = Vec::new();
    for entry in disk.list(&dir)? {
        if !entry.name.ends_with(".wal") {
            continue;
        }
        let path = format!("{dir}/{}", entry.name);
        let mut head = AlignedBuffer::zeroed(BLOCK);
        let usage = match disk.open(&path, Open::ReadDirect)?.read_at(0, &mut head) {
            Err(e) if is_damage(&e) => None,
            read => FileUse::decode(&head[..read?]),
        };
        match usage {
            Some(usage) if usage.generation == generation && usage.shard == shard => {
                files.push((path, usage));
            }
            Some(_) => {}
            None if LogFile::read(disk, &path)?.may_hold_beyond(generation, covered) => {
                let what = "corrupt header in a WAL file that may hold acknowledged frames".to_owned();
                return Err(Error::damaged(path, Some(0), what));
            }
            None => {}
        }
    }
    files.sort_by_key(|(_, usage)| usage.sequence);
    Ok(files)
}
