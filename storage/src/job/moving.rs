//! The jobs that move a log to another volume or shard. Each touches one disk.

use super::{FOLDER_TRIES, remove_if_there, unless_gone};
use crate::batch::Verifier;
use crate::checkpoint::Checkpoint;
use crate::chunk::AlignedBuffer;
use crate::disk::mutant::{self, Mutant};
use crate::disk::{
    Disk, File, Open, block_ceil, is_damage, make_dirs_durably, read_file, remove_tree, replace_file,
    sync_failed,
};
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// A step of a move. All but `Read` run in the target.
pub(crate) enum MoveWork {
    /// Write the checkpoint that makes recovery remove `dir`. Reads with fewer `cuts` were planned for an earlier copy.
    Announce {
        path: String,
        checkpoint: Checkpoint,
        dir: String,
        cuts: u64,
    },
    /// Create an empty partition directory, durably.
    CreateDirectory(String),
    Read(Arc<Transfer>),
    Write(Arc<Transfer>),
    Remove(Vec<String>),
    /// Sync `dir`, then write the checkpoint with the log's state.
    Complete {
        path: String,
        checkpoint: Checkpoint,
        dir: String,
    },
    /// Sync the segment and those directories that exist, then write the checkpoint.
    ChangeShard {
        path: String,
        checkpoint: Checkpoint,
        segment: Option<String>,
        dirs: Vec<String>,
    },
}

/// A part of a file.
pub(crate) enum Part {
    /// Bytes of a segment, from a block boundary on. The last part is synced.
    Records { range: Range<u64>, is_last: bool, verifier: Box<Verifier> },
    /// A whole index. It can be rebuilt, so it may be missing or unreadable, and is not synced.
    Index,
    /// A whole producer snapshot. A segment without earlier producers has none.
    Snapshot,
    /// A whole file of aborted ranges.
    Aborted,
}

enum Contents {
    Blocks(AlignedBuffer, Box<Verifier>),
    File(Vec<u8>),
    Nothing,
}

/// Carries bytes from a read in the source to a write in the target.
pub(crate) struct Transfer {
    parts: Vec<(String, Part)>,
    contents: OnceLock<Result<Vec<Contents>, String>>,
}

impl Transfer {
    pub fn new(parts: Vec<(String, Part)>) -> Arc<Transfer> {
        Arc::new(Transfer { parts, contents: OnceLock::new() })
    }

    /// Why the read has failed. The job does not report it as damage, because retention may have removed the file.
    pub fn error(&self) -> Option<&String> {
        self.contents.get()?.as_ref().err()
    }

    /// The state of the verification after the records that were read.
    pub fn verifier(&self) -> Option<&Verifier> {
        match self.contents.get()?.as_ref().ok()?.first()? {
            Contents::Blocks(_, verifier) => Some(verifier),
            _ => None,
        }
    }

    fn read(&self, disk: &dyn Disk) -> io::Result<()> {
        let parts =
            self.parts.iter().map(|(path, part)| read_part(disk, path, part).map_err(|error| (path, error)));
        let contents = match parts.collect::<Result<Vec<_>, _>>() {
            Ok(contents) => Ok(contents),
            Err((path, error)) if is_damage(&error) => Err(format!("cannot read {path}: {error}")),
            Err((_, error)) => return Err(error),
        };
        assert!(self.contents.set(contents).is_ok(), "a transfer is read once");
        Ok(())
    }

    fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        let Some(Ok(contents)) = self.contents.get() else {
            unreachable!("a transfer is read before it is written")
        };
        for ((path, part), contents) in self.parts.iter().zip(contents) {
            if let Part::Records { range, is_last, .. } = part {
                let file = disk.open(path, Open::Direct)?;
                if let Contents::Blocks(blocks, _) = contents {
                    file.write_at(range.start, blocks)?;
                }
                if *is_last {
                    sync(&*file)?;
                }
            } else if let Contents::File(bytes) = contents {
                let file = disk.open(path, Open::Replace)?;
                file.write_at(0, bytes)?;
                if !matches!(part, Part::Index) {
                    sync(&*file)?;
                }
            }
        }
        Ok(())
    }
}

impl MoveWork {
    pub(super) fn name(&self) -> &'static str {
        match self {
            MoveWork::Announce { .. } => "announce move",
            MoveWork::CreateDirectory(_) => "create move target",
            MoveWork::Read(_) => "read for move",
            MoveWork::Write(_) => "write for move",
            MoveWork::Remove(_) => "remove stale copies",
            MoveWork::Complete { .. } => "checkpoint move",
            MoveWork::ChangeShard { .. } => "checkpoint shard move",
        }
    }

    pub(super) fn run(self, disk: &dyn Disk) -> io::Result<()> {
        match self {
            MoveWork::Announce { path, checkpoint, .. } => replace_file(disk, &path, &checkpoint.encode()),
            MoveWork::CreateDirectory(dir) => create_directory(disk, &dir),
            MoveWork::Read(transfer) => transfer.read(disk),
            MoveWork::Write(transfer) => transfer.write(disk),
            MoveWork::Remove(paths) => paths.iter().try_for_each(|path| remove_if_there(disk, path)),
            MoveWork::ChangeShard { path, checkpoint, segment, dirs } => {
                if let Some(segment) = segment {
                    unless_gone(disk.open(&segment, Open::ReadDirect).and_then(|file| file.sync()))
                        .map_err(sync_failed)?;
                }
                dirs.iter().try_for_each(|dir| unless_gone(disk.sync_dir(dir)).map_err(sync_failed))?;
                replace_file(disk, &path, &checkpoint.encode())
            }
            MoveWork::Complete { path, checkpoint, dir } => {
                disk.sync_dir(&dir).map_err(sync_failed)?;
                replace_file(disk, &path, &checkpoint.encode())
            }
        }
    }
}

fn sync(file: &dyn File) -> io::Result<()> {
    if mutant::on(Mutant::ReadyBeforeDurable) { Ok(()) } else { file.sync().map_err(sync_failed) }
}

/// Other jobs remove the topic's directory whenever it is empty, so this may take several attempts.
fn create_directory(disk: &dyn Disk, dir: &str) -> io::Result<()> {
    remove_tree(disk, dir)?;
    for _ in 1..FOLDER_TRIES {
        match make_dirs_durably(disk, dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => return result,
        }
    }
    make_dirs_durably(disk, dir)
}

fn read_part(disk: &dyn Disk, path: &str, part: &Part) -> io::Result<Contents> {
    let Part::Records { range, is_last, verifier } = part else {
        return match (read_file(disk, path), part) {
            (Err(error), Part::Index) if is_damage(&error) => Ok(Contents::Nothing),
            (Err(error), Part::Snapshot) if error.kind() == io::ErrorKind::NotFound => Ok(Contents::Nothing),
            (bytes, _) => bytes.map(Contents::File),
        };
    };
    if range.is_empty() {
        return Ok(Contents::Nothing);
    }
    let len = range.end - range.start;
    let mut blocks = AlignedBuffer::zeroed(block_ceil(len) as usize);
    if disk.open(path, Open::ReadDirect)?.read_at(range.start, &mut blocks)? < len as usize {
        let text = format!("the segment is shorter than {} bytes", range.end);
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
    }
    // The last block may still hold truncated records.
    blocks[len as usize..].fill(0);
    let mut verifier = verifier.clone();
    verifier
        .update(&blocks[..len as usize], *is_last)
        .map_err(|cause| io::Error::new(io::ErrorKind::InvalidData, cause))?;
    Ok(Contents::Blocks(blocks, verifier))
}
