//! Reads those of a shard's WAL files that may hold frames which no checkpoint covers.
//!
//! Files are used in the order of their sequences, and commits are placed in LSN order. So once a valid commit begins at or
//! before the first uncovered frame, all earlier files hold only covered frames, and state no durable LSN beyond those.
//! Files are read whole, newest first, up to the one with such a commit. Damage or a stale checkpoint can only remove that
//! proof, and then more files are read.

use super::{Checkpoints, LogFile};
use crate::disk::Disk;
use crate::wal::format::{CommitInfo, FileUse};
use crate::wal::mutant::{self, Mutant};
use crate::wal::scan::{Found, find_commits};
use crate::wal::{Frame, Lsn};
use std::io;

/// The result of [`read`]. A skipped file counts as empty.
pub(super) struct Uncovered {
    /// The valid commits, in the order in which they were placed.
    pub found: Vec<Found>,
    /// For each file, the end of its last commit that no checkpoint covers; 0 if it has none.
    pub needed_bytes: Vec<u64>,
    /// For each file, the blocks that the disk cannot read.
    pub unreadable: Vec<Vec<u64>>,
    /// For each file, its contents if they were kept for the replay.
    pub kept: Vec<Option<LogFile>>,
    pub has_references: bool,
    /// The end of the last commit with a direct batch.
    pub last_direct: Lsn,
}

/// `files` are sorted by sequence. Those that are replayed first stay in memory, up to `kept_bytes_max`.
pub(super) fn read(
    disk: &dyn Disk,
    files: &[(String, FileUse)],
    checkpoints: &Checkpoints,
    kept_bytes_max: u64,
) -> io::Result<Uncovered> {
    let mut log = Uncovered {
        found: Vec::new(),
        needed_bytes: vec![0; files.len()],
        unreadable: vec![Vec::new(); files.len()],
        kept: files.iter().map(|_| None).collect(),
        has_references: false,
        last_direct: 0,
    };
    for (at, (path, usage)) in files.iter().enumerate().rev() {
        let file = LogFile::read(disk, path)?;
        let commits = find_commits(&file.bytes, usage);
        for &info in &commits {
            for (_, frame) in Frame::decode_all(file.body(&info)) {
                match frame {
                    Frame::Reference { .. } => log.has_references = true,
                    Frame::Direct { .. } => log.last_direct = log.last_direct.max(info.last_lsn()),
                    _ => {}
                }
            }
            if info.last_lsn() > checkpoints.covered {
                log.needed_bytes[at] = info.position + info.disk_len();
            }
            log.found.push(Found { file: at, info });
        }
        let is_done = commits.first().is_some_and(|first| is_covered_before(first, usage, checkpoints));
        log.unreadable[at].clone_from(&file.unreadable);
        log.kept[at] = (log.needed_bytes[at] > 0).then_some(file);
        while kept_bytes(&log.kept) > kept_bytes_max {
            drop(log.kept.iter_mut().rev().find_map(Option::take));
        }
        if is_done {
            break;
        }
    }
    log.found.sort_by_key(|commit| commit.file);
    Ok(log)
}

pub(super) fn kept_bytes(kept: &[Option<LogFile>]) -> u64 {
    kept.iter().flatten().map(|file| file.bytes.len() as u64).sum()
}

/// Whether the checkpoints cover every frame before this commit.
fn is_covered_before(commit: &CommitInfo, file: &FileUse, checkpoints: &Checkpoints) -> bool {
    let first_lsn = if mutant::on(Mutant::SkipsByFileHeader) { file.first_lsn } else { commit.first_lsn };
    let covered =
        if mutant::on(Mutant::SkipsDurableFiles) { checkpoints.durable } else { checkpoints.covered };
    first_lsn <= covered + 1
}
