//! Finds the place to cut a log at, and what its index and its producers were there.

use crate::batch::{BatchInfo, HEADER_BYTES, peek};
use crate::checkpoint::PRODUCERS_MAX;
use crate::chunk::{AlignedBuffer, ChunkSlice};
use crate::disk::{BLOCK, Disk, File, Open, block_floor, read_file};
use crate::index::{Place, SegmentIndex};
use crate::job::indexes;
use crate::mutant::{self, Mutant};
use crate::producer::Producers;
use crate::reader::length::{WRONG_LENGTH, is_length_right};
use crate::snapshot;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Bytes of a segment that are read at once for headers.
const WINDOW_BYTES: usize = 64 << 10;
/// Where producers lack batches, the next search begins so many times as far back.
const FURTHER_BACK: u64 = 8;

/// A segment whose place to cut at is to be found.
pub(crate) struct Search {
    /// Its file, and how many bytes of the segment are in it.
    pub path: String,
    pub file_bytes: u64,
    /// Its bytes behind those.
    pub memory: Vec<ChunkSlice>,
    /// Its base offset, and all of its bytes.
    pub base: i64,
    pub bytes: u64,
    /// The offset to cut at, which lies in it.
    pub to: i64,
    pub index_interval_bytes: u32,
    /// Of an open segment. A sealed one is read from its start, as it is for the copy of what stays.
    pub indexed: Option<Indexed>,
    /// Producers have batches that are cut.
    pub rebuild: Option<Rebuild>,
}

/// What is known of where an open segment's batches are.
pub(crate) struct Indexed {
    /// Of the bytes from `from` on.
    pub index: SegmentIndex,
    pub from: u64,
    /// The index file, which may tell of those before.
    pub file: String,
}

/// How the producers are found that were there at the place to cut at.
pub(crate) struct Rebuild {
    /// Those before the segment's first record.
    pub before: Before,
    /// What is remembered now, with the batches that are cut.
    pub remembered: Producers,
}

/// See [`Rebuild::before`].
pub(crate) enum Before {
    /// In memory; the segment has no file yet.
    Memory(Vec<u8>),
    /// In the segment's snapshot, if it has one.
    File(String),
}

/// Where a log is cut: before the first batch that does not lie wholly below the offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutPoint {
    pub(crate) segment: i64,
    pub(crate) position: u64,
    pub(crate) end: i64,
    /// Of what is left of the segment.
    pub(crate) index: SegmentIndex,
    /// The producers at `end`, encoded; empty where none of their batches is cut.
    pub(crate) producers: Vec<u8>,
}

/// Finds where to cut. It walks the headers. Each confirms the length of the batch before it, and the last length is checked.
///
/// After a change of leader producers wait for this, and the place is near the end of a segment that may have a gigabyte. So
/// reading begins at the index's last entry before it, and further and further back only while producers lack batches that the
/// cut ones had displaced.
///
/// # Errors
/// What the disk says; `InvalidData` and `UnexpectedEof` where the segment is damaged.
pub(crate) fn find(disk: &dyn Disk, search: Search) -> io::Result<CutPoint> {
    let Search { base, to, rebuild, .. } = &search;
    let mut headers = Headers::open(disk, &search)?;
    let known = search.known_index(disk, &mut headers)?;
    let (near, mut back) = (known.floor(*to).position, 0);
    loop {
        let mut index = known.clone();
        let from = index.truncate(near.saturating_sub(back) + 1);
        let mut producers = rebuild.as_ref().map(|rebuild| rebuild.at(disk, *base, from));
        headers.walk(&mut index, *to, |info| {
            producers.iter_mut().for_each(|p| p.apply(info, info.base_offset))
        })?;
        let has_all = rebuild.as_ref().zip(producers.as_ref()).is_none_or(|(rebuild, producers)| {
            producers.has_what_was_displaced(&rebuild.remembered, *to)
                || mutant::on(Mutant::NearProducersOnly)
        });
        if has_all || from.position == 0 {
            let mut encoded = Vec::new();
            if let Some((rebuild, mut producers)) = rebuild.as_ref().zip(producers) {
                producers.copy_times(&rebuild.remembered);
                producers.snapshot(&mut encoded);
            }
            let (position, end) = (index.log_bytes(), index.end_offset());
            return Ok(CutPoint { segment: *base, position, end, index, producers: encoded });
        }
        back = (back * FURTHER_BACK).max(BLOCK as u64);
    }
}

impl Search {
    /// The index of the segment from its start on, as near to the place as it is to be had with little reading.
    fn known_index(&self, disk: &dyn Disk, headers: &mut Headers<'_>) -> io::Result<SegmentIndex> {
        let Some(Indexed { index, from, file }) = &self.indexed else {
            return Ok(SegmentIndex::new(self.base));
        };
        if *from == 0 {
            return Ok(index.clone());
        }
        let mut beginning = indexes::known(disk, file, self.base, *from);
        if index.floor(self.to).position < *from {
            return Ok(beginning);
        }
        headers.walk(&mut beginning, index.position_floor(*from).offset, |_| {})?;
        let text = || format!("expected a batch boundary at byte {from}");
        beginning.continued(index).ok_or_else(|| self.damaged(&text()))
    }

    fn damaged(&self, what: &str) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("{}: {what}", self.path))
    }
}

impl Rebuild {
    /// The producers before a place in the segment with base offset `base`: all of them at its start, else those of their batches
    /// that are still remembered.
    fn at(&self, disk: &dyn Disk, base: i64, place: Place) -> Producers {
        let known = match &self.before {
            _ if place.position > 0 => None,
            Before::Memory(bytes) if bytes.is_empty() => None,
            Before::Memory(bytes) => Producers::restore(bytes, PRODUCERS_MAX).ok(),
            Before::File(path) => {
                read_file(disk, path).ok().and_then(|bytes| snapshot::decode(&bytes, base, PRODUCERS_MAX))
            }
        };
        known.unwrap_or_else(|| {
            let mut remembered = self.remembered.clone();
            remembered.truncate(place.offset);
            remembered
        })
    }
}

/// Reads batch headers of a segment that is in part in its file and in part in memory.
struct Headers<'a> {
    search: &'a Search,
    file: Option<Arc<dyn File>>,
    window: AlignedBuffer,
    /// What of the file is in the window.
    start: u64,
    len: usize,
}

impl<'a> Headers<'a> {
    fn open(disk: &dyn Disk, search: &'a Search) -> io::Result<Headers<'a>> {
        let file = match search.file_bytes {
            0 => None,
            _ => Some(disk.open(&search.path, Open::ReadDirect)?),
        };
        Ok(Headers { search, file, window: AlignedBuffer::zeroed(WINDOW_BYTES), start: 0, len: 0 })
    }

    /// Goes on with an index, over all batches that lie wholly below an offset, and shows each of them.
    fn walk(
        &mut self,
        index: &mut SegmentIndex,
        to: i64,
        mut show: impl FnMut(&BatchInfo),
    ) -> io::Result<()> {
        let search = self.search;
        let mut last = None;
        // If `to` lies between two batches, the second one may be damaged.
        while index.end_offset() < to {
            let at = index.log_bytes();
            if at >= search.bytes {
                return Err(search.damaged(&format!("no batch contains offset {to}")));
            }
            let info = self.at(at)?;
            if !info.continues(index.end_offset()) {
                return Err(
                    search.damaged(&format!("unexpected base offset {} at byte {at}", info.base_offset))
                );
            }
            last = Some((at, info));
            if info.last_offset() >= to {
                break;
            }
            let interval = search.index_interval_bytes;
            index.append(info.base_offset, info.last_offset(), at, info.max_timestamp, info.size, interval);
            show(&info);
        }
        last.map_or(Ok(()), |(at, info)| self.check_length(at, &info))
    }

    /// The last header of a walk decides where the log is truncated.
    fn check_length(&mut self, at: u64, info: &BatchInfo) -> io::Result<()> {
        let search = self.search;
        let read = |part: Range<u64>| {
            let mut bytes = vec![0; (part.end - part.start) as usize];
            self.read(part.start, &mut bytes).map(|_| bytes)
        };
        if is_length_right(info, at..search.bytes, WINDOW_BYTES - BLOCK, read)? {
            Ok(())
        } else {
            Err(search.damaged(&format!("no record batch at byte {at}: {WRONG_LENGTH}")))
        }
    }

    fn at(&mut self, position: u64) -> io::Result<BatchInfo> {
        let mut header = [0; HEADER_BYTES];
        let filled = self.read(position, &mut header)?;
        peek(&header[..filled])
            .map_err(|e| self.search.damaged(&format!("no record batch at byte {position}: {e}")))
    }

    /// Returns the bytes read, which are fewer at the end of the segment.
    fn read(&mut self, position: u64, out: &mut [u8]) -> io::Result<usize> {
        let in_file = self.search.file_bytes.saturating_sub(position).min(out.len() as u64) as usize;
        if in_file > 0 {
            self.read_file(position, in_file, out)?;
        }
        let mut skip = (position + in_file as u64).saturating_sub(self.search.file_bytes) as usize;
        let mut filled = in_file;
        for slice in &self.search.memory {
            let rest = slice.as_bytes().get(skip..).unwrap_or_default();
            skip = skip.saturating_sub(slice.len());
            let n = rest.len().min(out.len() - filled);
            out[filled..filled + n].copy_from_slice(&rest[..n]);
            filled += n;
        }
        Ok(filled)
    }

    fn read_file(&mut self, position: u64, len: usize, out: &mut [u8]) -> io::Result<()> {
        let end = position + len as u64;
        if position < self.start || end > self.start + self.len as u64 {
            let file = self.file.as_ref().expect("bytes of the segment are in its file");
            (self.start, self.len) = (block_floor(position), 0);
            self.len = file.read_at(self.start, &mut self.window)?;
        }
        if end > self.start + self.len as u64 {
            let text = format!("{}: unexpected end of file in the read at byte {position}", self.search.path);
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        let from = (position - self.start) as usize;
        out[..len].copy_from_slice(&self.window[from..from + len]);
        Ok(())
    }
}
