//! Files and folders of the simulated disk: what is seen now, what is durable, and what lies between.

use crate::disk::Folios;
use crate::page_cache::PageCache;
use crate::rng::Rng;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a disk writes as one: a crash leaves each piece old or new, and one of an unsynced write perhaps garbled.
pub const PIECE: usize = 512;

/// Cuts or extends with zeros. `Vec::resize` goes byte by byte in a build without optimisation.
fn set_len(bytes: &mut Vec<u8>, len: usize) {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.truncate(len);
    while bytes.len() < len {
        let missing = len - bytes.len();
        bytes.extend_from_slice(&ZEROS[..missing.min(ZEROS.len())]);
    }
}

/// A file or a folder.
pub enum Node {
    File(File),
    Dir(Dir),
}

impl Node {
    pub fn file(&mut self) -> Option<&mut File> {
        if let Node::File(file) = self { Some(file) } else { None }
    }

    pub fn dir(&mut self) -> Option<&mut Dir> {
        if let Node::Dir(dir) = self { Some(dir) } else { None }
    }
}

/// A folder: names of nodes.
#[derive(Default)]
pub struct Dir {
    pub now: BTreeMap<String, usize>,
    pub durable: BTreeMap<String, usize>,
}

/// A write that is not synced.
struct Unsynced {
    position: usize,
    bytes: Vec<u8>,
}

/// A file's bytes.
#[derive(Default)]
pub struct File {
    pub now: Vec<u8>,
    pub durable: Vec<u8>,
    pub allocated: u64,
    /// A reader has opened it as a sealed segment, so it must not change any more.
    pub is_read_as_sealed: bool,
    pub cache: PageCache,
    pub folios: Folios,
    /// Each handle holds a clone.
    pub users: Arc<()>,
    /// Since the last sync, as the three below it.
    writes: Vec<Unsynced>,
    lengths: Vec<usize>,
    was_cut: bool,
}

impl File {
    fn note_length(&mut self) {
        if self.lengths.last() != Some(&self.now.len()) {
            self.lengths.push(self.now.len());
        }
    }

    pub fn write(&mut self, position: u64, bytes: &[u8]) {
        assert!(!self.is_read_as_sealed, "a sealed file with a reader is never written");
        let at = position as usize;
        if self.now.len() < at {
            set_len(&mut self.now, at);
        }
        let (over, behind) = bytes.split_at(bytes.len().min(self.now.len() - at));
        self.now[at..at + over.len()].copy_from_slice(over);
        self.now.extend_from_slice(behind);
        self.allocated = self.allocated.max(self.now.len() as u64);
        self.note_length();
        self.writes.push(Unsynced { position: at, bytes: bytes.to_vec() });
    }

    pub fn set_len(&mut self, len: usize) {
        assert!(!self.is_read_as_sealed, "a sealed file with a reader is never cut");
        self.was_cut |= len < self.now.len();
        set_len(&mut self.now, len);
        self.cache.truncate(len);
        self.folios.on_truncate(len);
        self.allocated = self.allocated.min((len as u64).next_multiple_of(4096));
        self.note_length();
    }

    pub fn sync(&mut self) {
        if self.was_cut {
            self.durable.clone_from(&self.now);
        } else {
            set_len(&mut self.durable, self.now.len());
            for write in &self.writes {
                let range = write.position..write.position + write.bytes.len();
                self.durable[range.clone()].copy_from_slice(&self.now[range]);
            }
        }
        self.writes.clear();
        self.lengths.clear();
        self.was_cut = false;
    }

    /// Makes the length and these blocks durable, as a write with FUA does. Other unsynced writes stay so.
    pub fn sync_range(&mut self, range: std::ops::Range<usize>) {
        if self.was_cut {
            return self.sync();
        }
        set_len(&mut self.durable, self.now.len());
        self.lengths.clear();
        self.durable[range.clone()].copy_from_slice(&self.now[range.clone()]);
        for write in &mut self.writes {
            let (from, to) =
                (range.start.max(write.position), range.end.min(write.position + write.bytes.len()));
            if from < to {
                write.bytes[from - write.position..to - write.position].copy_from_slice(&self.now[from..to]);
            }
        }
        self.writes
            .retain(|write| write.position < range.start || write.position + write.bytes.len() > range.end);
    }

    /// Pieces of a direct write reach the disk, each if `reaches` says so.
    pub fn land(&mut self, position: u64, bytes: &[u8], mut reaches: impl FnMut() -> bool) {
        let end = position as usize + bytes.len();
        assert!(end <= self.durable.len(), "a commit lies within its file, whose zeros are synced");
        for (i, piece) in bytes.chunks(PIECE).enumerate() {
            if reaches() {
                let at = position as usize + i * PIECE;
                self.now[at..at + piece.len()].copy_from_slice(piece);
                self.durable[at..at + piece.len()].copy_from_slice(piece);
            }
        }
    }

    /// Keeps what is durable and any of the rest.
    pub fn crash(&mut self, rng: &mut Rng, percent: u64) {
        if self.writes.is_empty() && self.lengths.is_empty() {
            return;
        }
        let mut lengths = vec![self.durable.len()];
        lengths.append(&mut self.lengths);
        let mut kept = std::mem::take(&mut self.durable);
        for write in self.writes.drain(..) {
            let end = write.position + write.bytes.len();
            if kept.len() < end {
                set_len(&mut kept, end);
            }
            for (i, piece) in write.bytes.chunks(PIECE).enumerate() {
                if rng.percent(percent) {
                    let at = write.position + i * PIECE;
                    kept[at..at + piece.len()].copy_from_slice(piece);
                }
            }
            if !write.bytes.is_empty() && percent < 100 && rng.percent(30) {
                // Mostly the first piece, because a write's first block may hold earlier records.
                let skipped = if rng.percent(70) { 0 } else { rng.index(write.bytes.len()) / PIECE * PIECE };
                let at = write.position + skipped;
                kept[at..end.min(at + PIECE)].fill(0xa5);
            }
        }
        let last = lengths.len() - 1;
        let chosen = if rng.percent(percent) { last } else { rng.index(lengths.len()) };
        set_len(&mut kept, lengths[chosen]);
        self.was_cut = false;
        self.allocated = (kept.len() as u64).next_multiple_of(4096);
        self.durable = kept;
        self.now = self.durable.clone();
    }
}
