//! The valid files of a data directory, from a clean stop to the next start.
//!
//! ```text
//! "RLKLST01", WAL generation (u64); for each file: topic id, partition (i32), FileInfo; CRC-32
//! ```
//!
//! Whatever changes a log first begins a new generation, even a repair or an older release. So the list holds only for the
//! start that directly follows its own generation.

use super::mutant::{self, Mutant};
use super::{DIRECTORY, FileInfo};
use bytes::{Buf, BufMut};
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::{Disk, Open, read_file, remove_tree};
use std::collections::BTreeSet;
use std::io;
use uuid::Uuid;

pub const PATH: &str = "search/LIST";
const MAGIC: &[u8] = b"RLKLST01";

pub type List = Vec<(PartitionKey, FileInfo)>;

/// # Errors
/// The disk's. The next start then deletes the files.
pub fn save(disk: &dyn Disk, generation: u64, list: &List) -> io::Result<()> {
    if list.is_empty() {
        return Ok(());
    }
    let mut bytes = MAGIC.to_vec();
    bytes.put_u64_le(generation);
    for (key, file) in list {
        bytes.put_u128(key.topic.as_u128());
        bytes.put_i32_le(key.partition);
        file.encode(&mut bytes);
    }
    bytes.put_u32_le(crc32fast::hash(&bytes));
    disk.open(PATH, Open::Replace)?.write_at(0, &bytes)
}

/// Returns the files that are valid in the `generation` that recovery has just begun, and deletes all others.
///
/// # Errors
/// A file could not be deleted.
pub fn load(disk: &dyn Disk, generation: u64) -> io::Result<List> {
    let saved = read_file(disk, PATH).ok().and_then(|bytes| decode(&bytes));
    let is_current =
        |saved: u64| saved.checked_add(1) == Some(generation) || mutant::on(Mutant::StaleListTrusted);
    let Some((_, list)) = saved.filter(|(saved, _)| is_current(*saved)) else {
        return remove_tree(disk, DIRECTORY).map(|()| List::new());
    };
    let listed: BTreeSet<String> = list.iter().map(|(key, file)| file.path(key)).collect();
    for entry in disk.list(DIRECTORY)? {
        let path = format!("{DIRECTORY}/{}", entry.name);
        if !entry.is_dir && path != PATH && !listed.contains(&path) {
            disk.remove_file(&path)?;
        }
    }
    Ok(list)
}

fn decode(bytes: &[u8]) -> Option<(u64, List)> {
    let (body, crc) = bytes.split_last_chunk()?;
    let mut rest = body.strip_prefix(MAGIC).filter(|_| crc32fast::hash(body) == u32::from_le_bytes(*crc))?;
    let (generation, mut list) = (rest.try_get_u64_le().ok()?, List::new());
    while !rest.is_empty() {
        let topic = Uuid::from_u128(rest.try_get_u128().ok()?);
        let key = PartitionKey { topic, partition: rest.try_get_i32_le().ok()? };
        list.push((key, FileInfo::decode(&mut rest)?));
    }
    Some((generation, list))
}
