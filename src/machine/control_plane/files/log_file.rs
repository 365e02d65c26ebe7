//! Logs of the control executor: files of commits as the write-ahead log's, with one body each.

use ringlog_storage::disk::BLOCK;
use ringlog_storage::wal::format::{COMMIT_HEAD, FileUse};
use ringlog_storage::wal::scan::{Found, decide, find_commits};
use std::io;
use uuid::Uuid;

/// Draws the random numbers that tell one use of a file from another.
pub type Draw = Box<dyn FnMut() -> u64 + Send>;

/// Draws them from the system's randomness.
pub fn random_draw() -> Draw {
    Box::new(|| Uuid::new_v4().as_u64_pair().0)
}

/// A file that does not hold what it must.
pub(super) fn damaged(path: &str, what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{path}: {what}"))
}

/// The bodies of a file's commits, without a torn tail. `durable` is the number of its first commits that are known to be
/// durable; later ones tell of more.
///
/// # Errors
/// `InvalidData` where a commit is damaged that was durable.
pub(super) fn bodies<'a>(
    path: &str,
    bytes: &'a [u8],
    usage: &FileUse,
    durable: u64,
) -> io::Result<Vec<&'a [u8]>> {
    let found = find_commits(bytes, usage).into_iter().map(|info| Found { file: 0, info }).collect();
    let verdict = decide(found, 0, durable).map_err(|damage| {
        let at = damage.after.map_or(BLOCK as u64, |found| found.info.position + found.info.disk_len());
        damaged(path, &format!("committed metadata is corrupt at byte {at}"))
    })?;
    let body = |commit: &Found| {
        let start = commit.info.position as usize + COMMIT_HEAD;
        &bytes[start..start + commit.info.body_len as usize]
    };
    Ok(verdict.replay.iter().map(body).collect())
}
