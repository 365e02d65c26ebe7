//! The key index: the list that a start reads, lookups in a file, and a build that absorbs it.
//!
//! An input is a file's entry in the list, the length of the rest of its header (u8), that rest, and the start of its pages.

use ringlog_machine::data_plane::key_index::{FileInfo, Io, Scope, Session, Step, Tuning, list};
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::{BLOCK, Disk, Entry, File, Open};
use ringlog_storage::store::VolumeIx;
use std::io::{self, Read};
use std::sync::Arc;

const INFO_BYTES: usize = 56;
const PAGES: usize = 3;

pub fn run(input: &[u8]) -> bool {
    let Some((info, [len, rest @ ..])) = input.split_at_checked(INFO_BYTES) else { return false };
    let Some((header, page)) = rest.split_at_checked(usize::from(*len)) else { return false };
    // Generation, topic id and partition are zero.
    let mut saved = [&b"RLKLST01"[..], &[0; 28], info].concat();
    saved.extend(crc32fast::hash(&saved).to_le_bytes());
    let loaded = list::load(&OneFile(saved.into()), 1).expect("no deletion fails");
    let [(partition, file)] = loaded[..] else { return false };

    let mut bytes = [&b"RLKEYS01"[..], info, header].concat();
    for position in (0..=PAGES).map(|number| number * BLOCK) {
        if position > 0 {
            bytes.extend(page);
        }
        bytes.resize(position + BLOCK, 0);
        file.seal(position, &mut bytes[position..]);
    }
    let disk = OneFile(bytes.into());
    let io = &mut Io { disk: &disk, pause: &mut || {} };
    absorb(io, partition, file);
    look_up(io, partition, file)
}

fn session(partition: PartitionKey, file: FileInfo) -> Session {
    let scope = Scope { partition, volume: VolumeIx::FIRST, version: 0, build_end: i64::MAX };
    // With so few hashes, mutated entries still match.
    let tuning = Tuning { block_bytes: 1, entries_max: 1 << 14, hash_mask: 3, ..Tuning::default() };
    Session::new(scope, tuning, vec![file], [0; 16])
}

fn look_up(io: &mut Io<'_>, partition: PartitionKey, file: FileInfo) -> bool {
    let (mut session, mut offset) = (session(partition, file), file.start);
    while offset < file.end {
        let (Step::Skip(next) | Step::Candidates(next)) = session.step(io, Some(b"key"), offset) else {
            return false;
        };
        assert!(offset < next && next <= file.end, "a step advances within its file");
        offset = next;
    }
    true
}

fn absorb(io: &mut Io<'_>, partition: PartitionKey, file: FileInfo) {
    let mut session = session(partition, file);
    if session.begin_batch(io, file.end..i64::MAX, 1) {
        session.add_key(b"key");
        session.end_batch(1, true);
        session.flush(io);
        assert!(
            [file.start, file.end].contains(&session.built[0].start),
            "a file is absorbed whole or not at all"
        );
    }
}

/// A file of the offsets 10 to 40 in three blocks, without and with entries.
pub fn seeds() -> Vec<Vec<u8>> {
    let numbers = |numbers: &[u64], bytes: usize| -> Vec<u8> {
        numbers.iter().flat_map(|number| number.to_le_bytes().into_iter().take(bytes)).collect()
    };
    let seed = |entries: &[u64]| {
        let info = numbers(&[1, 2, 3, 10, 40, 500, 3 | ((entries.len() as u64) << 32)], 8);
        [info, vec![32], numbers(&[10, 20, 30 | (1 << 63), 0], 8), numbers(entries, 6)].concat()
    };
    vec![seed(&[]), seed(&[0, 0x1_0000, 0x1_0001, 0x2_0001, 0x3_0000, 0x3_0002])]
}

/// A disk on which every path has these contents, and changes are ignored.
#[derive(Clone)]
struct OneFile(Arc<[u8]>);

impl Disk for OneFile {
    fn open(&self, _: &str, _: Open) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(self.clone()))
    }
    fn list(&self, _: &str) -> io::Result<Vec<Entry>> {
        Ok(Vec::new())
    }
    fn make_dirs(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
    fn sync_dir(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }
    fn remove_file(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
    fn remove_dir(&self, _: &str) -> io::Result<()> {
        Ok(())
    }
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(0)
    }
}

impl File for OneFile {
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.get(position as usize..).unwrap_or_default().read(buffer)
    }
    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }
    fn set_len(&self, _: u64) -> io::Result<()> {
        Ok(())
    }
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
