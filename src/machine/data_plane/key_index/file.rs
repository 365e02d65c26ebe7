//! The format of an index file. Numbers are little-endian.
//!
//! ```text
//! header   "RLKEYS01", FileInfo, a u64 for each block, each page's first hash (u32), zeros, CRC-32; whole pages
//! block    its first offset; the top bit is set if its keys are unknown
//! page     up to 682 sorted, distinct entries of 6 bytes: hash << 16 | block number; zeros, CRC-32
//! ```
//!
//! A checksum also covers the file's id and its own position. Files are not synced, so after a power cut a page may hold
//! anything, including a page of another file.

use super::mutant::{self, Mutant};
use super::{BLOCKS_MAX, DIRECTORY, ENTRIES_MAX, Io};
use bytes::{Buf, BufMut};
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::{BLOCK as PAGE_BYTES, Disk, File, Open};
use std::io;
use std::ops::Range;
use std::sync::Arc;

const MAGIC: &[u8] = b"RLKEYS01";
const CRC_BYTES: usize = 4;
const ENTRY_BYTES: usize = 6;
pub(super) const ENTRY_BITS: u32 = 48;
const PAGE_ENTRIES: usize = (PAGE_BYTES - CRC_BYTES) / ENTRY_BYTES;
/// The largest read or write.
pub(super) const BUFFER_BYTES: usize = 128 << 10;
const BUFFER_PAGES: usize = BUFFER_BYTES / PAGE_BYTES;
const OPAQUE: u64 = 1 << 63;

const _: () = assert!(header_bytes(BLOCKS_MAX, ENTRIES_MAX) <= BUFFER_BYTES && BLOCKS_MAX <= 1 << 16);

const fn header_bytes(blocks: usize, entries: usize) -> usize {
    (MAGIC.len() + FileInfo::BYTES + 8 * blocks + 4 * entries.div_ceil(PAGE_ENTRIES) + CRC_BYTES)
        .next_multiple_of(PAGE_BYTES)
}

pub(super) fn entry(hash: u32, block: usize) -> u64 {
    (u64::from(hash) << 16) | block as u64
}

fn hash_of(entry: u64) -> u32 {
    (entry >> 16) as u32
}

fn block_of(entry: u64) -> usize {
    usize::from(entry as u16)
}

/// What the catalog knows of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileInfo {
    /// Random, so that no name is used twice and a deletion cannot race with a build.
    pub id: u64,
    /// The SipHash key.
    pub seed: [u8; 16],
    /// The first offset that it covers.
    pub start: i64,
    /// The offset after the last.
    pub end: i64,
    /// The size of the batches when they were indexed.
    pub log_bytes: u64,
    pub blocks: usize,
    pub entries: usize,
}

impl FileInfo {
    pub(super) const BYTES: usize = 56;

    #[must_use]
    pub fn path(&self, key: &PartitionKey) -> String {
        format!("{DIRECTORY}/{}.{}.{}.{:016x}.keys", key.topic, key.partition, self.start, self.id)
    }

    fn page_position(&self, page: usize) -> usize {
        header_bytes(self.blocks, self.entries) + page * PAGE_BYTES
    }

    pub(super) fn encode(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.id);
        out.put_slice(&self.seed);
        out.put_i64_le(self.start);
        out.put_i64_le(self.end);
        out.put_u64_le(self.log_bytes);
        out.put_u32_le(self.blocks as u32);
        out.put_u32_le(self.entries as u32);
    }

    pub(super) fn decode(bytes: &mut &[u8]) -> Option<FileInfo> {
        let mut bytes = bytes.split_off(..FileInfo::BYTES)?;
        let info = FileInfo {
            id: bytes.get_u64_le(),
            seed: bytes.get_u128_le().to_le_bytes(),
            start: bytes.get_i64_le(),
            end: bytes.get_i64_le(),
            log_bytes: bytes.get_u64_le(),
            blocks: bytes.get_u32_le() as usize,
            entries: bytes.get_u32_le() as usize,
        };
        let is_bounded = (1..=BLOCKS_MAX).contains(&info.blocks) && info.entries <= ENTRIES_MAX;
        (is_bounded && (0..info.end).contains(&info.start)).then_some(info)
    }

    fn checksum(&self, position: usize, bytes: &[u8]) -> [u8; CRC_BYTES] {
        let mut crc = crc32fast::Hasher::new();
        crc.update(&self.id.to_le_bytes());
        crc.update(&(position as u64).to_le_bytes());
        crc.update(&bytes[..bytes.len() - CRC_BYTES]);
        crc.finalize().to_le_bytes()
    }

    /// Sets the checksum of the header or page at `position`.
    pub fn seal(&self, position: usize, bytes: &mut [u8]) {
        let (checksum, at) = (self.checksum(position, bytes), bytes.len() - CRC_BYTES);
        bytes[at..].copy_from_slice(&checksum);
    }

    fn is_sealed(&self, position: usize, bytes: &[u8]) -> bool {
        bytes.ends_with(&self.checksum(position, bytes))
    }
}

/// A range of the log. It ends where the next one starts.
#[derive(Clone, Copy)]
pub(super) struct Block {
    pub start: i64,
    /// Some of its keys are unknown, so no lookup excludes it.
    pub is_opaque: bool,
}

/// Memory that is aligned for direct I/O.
#[derive(Default)]
pub(super) struct Buffer(Vec<u8>);

impl Buffer {
    fn get(&mut self, len: usize) -> &mut [u8] {
        if self.0.is_empty() {
            self.0 = vec![0; BUFFER_BYTES + PAGE_BYTES];
        }
        let at = self.0.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        &mut self.0[at..at + len]
    }

    fn zeroed(&mut self, len: usize) -> &mut [u8] {
        let bytes = self.get(len);
        bytes.fill(0);
        bytes
    }

    fn read(&mut self, file: &dyn File, position: usize, len: usize) -> io::Result<&[u8]> {
        let bytes = self.get(len);
        require(file.read_at(position as u64, bytes)? == len, "the file is truncated")?;
        Ok(bytes)
    }
}

fn require(condition: bool, otherwise: &'static str) -> io::Result<()> {
    if condition { Ok(()) } else { Err(io::Error::new(io::ErrorKind::InvalidData, otherwise)) }
}

pub(super) fn write(
    io: &mut Io<'_>,
    buffer: &mut Buffer,
    (key, info): (&PartitionKey, &FileInfo),
    blocks: &[Block],
    entries: &[u64],
) -> io::Result<()> {
    assert_eq!((info.blocks, info.entries), (blocks.len(), entries.len()));
    io.disk.make_dirs(DIRECTORY)?;
    let file = io.disk.open(&info.path(key), Open::Direct)?;
    let mut position = info.page_position(0);
    let header = buffer.zeroed(position);
    let mut out = &mut *header;
    out.put_slice(MAGIC);
    info.encode(&mut out);
    blocks
        .iter()
        .for_each(|block| out.put_u64_le(block.start as u64 | if block.is_opaque { OPAQUE } else { 0 }));
    entries.chunks(PAGE_ENTRIES).for_each(|page| out.put_u32_le(hash_of(page[0])));
    info.seal(0, header);
    file.write_at(0, header)?;
    for entries in entries.chunks(BUFFER_PAGES * PAGE_ENTRIES) {
        let (first, pages) = (position, buffer.zeroed(entries.len().div_ceil(PAGE_ENTRIES) * PAGE_BYTES));
        for (page, entries) in pages.chunks_mut(PAGE_BYTES).zip(entries.chunks(PAGE_ENTRIES)) {
            for (slot, entry) in page.as_chunks_mut::<ENTRY_BYTES>().0.iter_mut().zip(entries) {
                slot.copy_from_slice(&entry.to_le_bytes()[..ENTRY_BYTES]);
            }
            info.seal(position, page);
            position += PAGE_BYTES;
        }
        file.write_at(first as u64, pages)?;
        (io.pause)();
    }
    Ok(())
}

/// An open file whose header is verified.
pub(super) struct Reader {
    file: Arc<dyn File>,
    info: FileInfo,
    pub blocks: Vec<Block>,
    first_hashes: Vec<u32>,
}

impl Reader {
    pub fn open(
        disk: &dyn Disk,
        buffer: &mut Buffer,
        key: &PartitionKey,
        info: FileInfo,
    ) -> io::Result<Reader> {
        let file = disk.open(&info.path(key), Open::ReadDirect)?;
        let header = buffer.read(&*file, 0, info.page_position(0))?;
        require(info.is_sealed(0, header), "the header has a wrong checksum")?;
        let (magic, mut rest) = header.split_at(MAGIC.len());
        require(
            magic == MAGIC && FileInfo::decode(&mut rest) == Some(info),
            "the header is of another file",
        )?;
        let block = |bits: u64| Block { start: (bits & !OPAQUE) as i64, is_opaque: bits & OPAQUE != 0 };
        let blocks: Vec<Block> = (0..info.blocks).map(|_| block(rest.get_u64_le())).collect();
        let first_hashes: Vec<u32> =
            (0..info.entries.div_ceil(PAGE_ENTRIES)).map(|_| rest.get_u32_le()).collect();
        let is_ascending =
            blocks.iter().map(|block| block.start).chain([info.end]).is_sorted_by(|a, b| a < b);
        require(
            blocks[0].start == info.start && is_ascending && first_hashes.is_sorted(),
            "the header is not sorted",
        )?;
        Ok(Reader { file, info, blocks, first_hashes })
    }

    /// The offsets that may hold a key with this hash, in order. No two ranges touch.
    pub fn lookup(&self, buffer: &mut Buffer, hash: u32) -> io::Result<Vec<Range<i64>>> {
        // The hash may also end the page before the first one that starts with it.
        let first = self.first_hashes.partition_point(|first| *first < hash).saturating_sub(1);
        let end = self.first_hashes.partition_point(|first| *first <= hash);
        let scans_opaque = !mutant::on(Mutant::OpaqueBlocksExcluded);
        let mut is_named: Vec<bool> =
            self.blocks.iter().map(|block| block.is_opaque && scans_opaque).collect();
        self.read_pages(buffer, first..end, |entry| is_named[block_of(entry)] |= hash_of(entry) == hash)?;
        let mut ranges: Vec<Range<i64>> = Vec::new();
        for (at, block) in self.blocks.iter().enumerate().filter(|(at, _)| is_named[*at]) {
            let end = self.blocks.get(at + 1).map_or(self.info.end, |next| next.start);
            match ranges.last_mut() {
                Some(last) if last.end == block.start => last.end = end,
                _ => ranges.push(block.start..end),
            }
        }
        Ok(ranges)
    }

    /// Appends all entries, or some of them if it fails.
    pub fn read_entries(&self, buffer: &mut Buffer, entries: &mut Vec<u64>) -> io::Result<()> {
        self.read_pages(buffer, 0..self.first_hashes.len(), |entry| entries.push(entry))
    }

    fn read_pages(
        &self,
        buffer: &mut Buffer,
        pages: Range<usize>,
        mut visit: impl FnMut(u64),
    ) -> io::Result<()> {
        let info = &self.info;
        for first in pages.clone().step_by(BUFFER_PAGES) {
            let len = BUFFER_PAGES.min(pages.end - first) * PAGE_BYTES;
            let bytes = buffer.read(&*self.file, info.page_position(first), len)?;
            for (number, page) in (first..).zip(bytes.chunks(PAGE_BYTES)) {
                let is_sealed = info.is_sealed(info.page_position(number), page);
                require(is_sealed || mutant::on(Mutant::PagesNotVerified), "a page has a wrong checksum")?;
                for slot in
                    page.as_chunks::<ENTRY_BYTES>().0.iter().take(info.entries - number * PAGE_ENTRIES)
                {
                    let mut bits = [0; 8];
                    bits[..ENTRY_BYTES].copy_from_slice(slot);
                    let entry = u64::from_le_bytes(bits);
                    require(block_of(entry) < info.blocks, "an entry names no block")?;
                    visit(entry);
                }
            }
        }
        Ok(())
    }
}
