//! The metadata that a single node wrote before there was a Raft log (formats 1 to 3 of the data folder). They are only
//! read here, once: what they say is the first entry of the Raft log. Blocking; used on helper threads.
//!
//! ```text
//! metadata/snapshot           the image as one batch: magic, CRC-32, bytes; replaced atomically
//! metadata/<sequence>.log     batches after it, framed like the WAL's commits: use id, CRC, what is durable
//! ```
//!
//! Batches have consecutive offsets, and files consecutive numbers from 1 on; files were removed only where a snapshot
//! was. So a gap is damage, in the offsets always, in the numbers where there is no snapshot, from batch 0 on. A file's
//! first block was synced before anything was written behind it: one that cannot be read is what a crash left of a file
//! being made only if nothing follows it.

use super::log_file::{bodies, damaged};
use crate::cluster::metadata::{Batch, Image};
use ringlog_storage::disk::{BLOCK, Disk, read_file};
use ringlog_storage::wal::format::FileUse;
use std::io;

const DIR: &str = "metadata";
const SNAPSHOT: &str = "metadata/snapshot";
/// The first bytes of a snapshot.
pub const SNAPSHOT_MAGIC: &[u8; 8] = b"RLMDSNAP";

fn log_files(disk: &dyn Disk) -> io::Result<Vec<(u64, String)>> {
    let entries = match disk.list(DIR) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    let sequence = |name: &str| name.strip_suffix(".log").and_then(|n| n.parse().ok());
    Ok(entries.iter().filter_map(|e| Some((sequence(&e.name)?, format!("{DIR}/{}", e.name)))).collect())
}

/// The batch in a snapshot's file; none where the file is damaged.
#[must_use]
pub fn snapshot_body(bytes: &[u8]) -> Option<&[u8]> {
    bytes.get(12..).filter(|body| {
        bytes.starts_with(SNAPSHOT_MAGIC) && bytes[8..12] == crc32fast::hash(body).to_le_bytes()
    })
}

/// Reads the metadata and changes nothing; an empty image where there are none.
///
/// # Errors
/// What the disk says; `InvalidData` where committed metadata are damaged.
pub fn read(disk: &dyn Disk) -> io::Result<Image> {
    let mut image = Image::default();
    match read_file(disk, SNAPSHOT) {
        Ok(bytes) => {
            let body =
                snapshot_body(&bytes).ok_or_else(|| damaged(SNAPSHOT, "the metadata snapshot is corrupt"))?;
            image =
                Image::from_snapshot(&Batch::decode(body).map_err(|e| damaged(SNAPSHOT, &e.to_string()))?);
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        Err(e) => return Err(e),
    }
    let files = log_files(disk)?;
    let has_snapshot = image.offset().is_some();
    // The number due next. That batch 0 is there shows that nothing is missing before it, whatever the number of its
    // file: older versions began the first file anew with a higher one.
    let (mut due, mut is_whole) = (1, true);
    for (sequence, path) in &files {
        is_whole &= *sequence == due;
        let has_batches = image.offset().is_some();
        replay(disk, path, &mut image)?;
        is_whole |= !has_batches && image.offset().is_some();
        due = sequence + 1;
    }
    if !has_snapshot && !is_whole {
        return Err(damaged(SNAPSHOT, "the snapshot is missing, and so is the start of the metadata log"));
    }
    Ok(image)
}

/// Applies the batches of a log file that the image does not hold yet.
fn replay(disk: &dyn Disk, path: &str, image: &mut Image) -> io::Result<()> {
    let bytes = read_file(disk, path)?;
    let Some(usage) = FileUse::decode(&bytes) else {
        if bytes.len() > BLOCK {
            return Err(damaged(path, "the header block of a log with committed metadata is corrupt"));
        }
        return Ok(());
    };
    for body in bodies(path, &bytes, &usage, 0)? {
        let batch = Batch::decode(body).map_err(|e| damaged(path, &e.to_string()))?;
        let due = image.offset().map_or(0, |offset| offset + 1);
        if batch.offset > due {
            let first = batch.offset;
            return Err(match image.offset() {
                Some(_) => damaged(path, &format!("metadata batch {due} is missing before batch {first}")),
                None => {
                    let what = "the snapshot is missing, and so is the start of the metadata log";
                    damaged(SNAPSHOT, &format!("{what}: {path} begins with batch {first}"))
                }
            });
        }
        if batch.offset >= due {
            image.replay(&batch);
        }
    }
    Ok(())
}
