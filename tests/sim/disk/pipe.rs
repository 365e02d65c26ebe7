//! Large folios of the page cache, and the pipes and sockets that hold them.
//!
//! | Operation | A folio that it touches |
//! |---|---|
//! | a direct write | leaves the cache unchanged |
//! | a buffered write | changes in place |
//! | a truncation | is zeroed behind the new end; later ones leave the cache unchanged |

use ringlog_storage::disk::{BLOCK, Pipe};
use ringlog_storage::reader::PipedRecords;
use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::{Arc, Mutex, Weak};

pub const FOLIO_BYTES: usize = 16 << 10;

type Folio = Arc<Mutex<Vec<u8>>>;

/// The folios of one file that have been spliced.
#[derive(Default)]
pub struct Folios {
    /// By number.
    cached: BTreeMap<usize, Folio>,
    /// The folio that each page was last spliced from, by that folio's number and the page's in it.
    spliced: BTreeMap<(usize, usize), Weak<Mutex<Vec<u8>>>>,
}

/// Divides a range of a file into pages: the number of each one's folio, and its range in that.
fn pages(range: Range<usize>) -> impl Iterator<Item = (usize, Range<usize>)> {
    (range.start / BLOCK..range.end.div_ceil(BLOCK)).map(move |page| {
        let (start, end) = (range.start.max(page * BLOCK), range.end.min((page + 1) * BLOCK));
        (start / FOLIO_BYTES, start % FOLIO_BYTES..start % FOLIO_BYTES + end - start)
    })
}

impl Folios {
    /// Adds the pages of a range to a pipe, as far as they fit. Returns their bytes.
    pub fn splice(&mut self, file: &[u8], range: Range<usize>, pipe: &mut dyn Pipe) -> usize {
        let pipe = SimPipe::of(pipe);
        assert!(pipe.held.0.is_empty(), "a pipe has its last owner's bytes");
        let load = |number: usize| {
            let mut bytes = file[number * FOLIO_BYTES..file.len().min((number + 1) * FOLIO_BYTES)].to_vec();
            bytes.resize(FOLIO_BYTES, 0);
            Arc::new(Mutex::new(bytes))
        };
        for (number, part) in pages(range).filter(|(_, part)| !part.is_empty()).take(pipe.slots) {
            let folio = self.cached.entry(number).or_insert_with(|| load(number));
            self.spliced.insert((number, part.start / BLOCK), Arc::downgrade(folio));
            pipe.held.0.push_back((Arc::clone(folio), part));
        }
        pipe.held.0.iter().map(|(_, part)| part.len()).sum()
    }

    pub fn map(&self, range: Range<usize>) -> Vec<u8> {
        let page = |(number, part): (usize, Range<usize>)| {
            let spliced = self.spliced.get(&(number, part.start / BLOCK)).map(Weak::as_ptr);
            let is_held =
                |folio: &&Folio| Arc::strong_count(folio) > 1 && spliced == Some(Arc::as_ptr(folio));
            (Arc::clone(self.cached.get(&number).filter(is_held).expect("no pipe holds a mapped page")), part)
        };
        Held(pages(range).map(page).collect()).bytes()
    }

    pub fn cached_bytes(&self, position: usize, len: usize) -> usize {
        let cached =
            pages(position..position + len).take_while(|(number, _)| self.cached.contains_key(number));
        cached.map(|(_, part)| part.len()).sum()
    }

    pub fn on_write(&mut self, position: usize, mut bytes: &[u8], is_direct: bool) {
        if self.cached.is_empty() {
            return;
        }
        for (number, part) in pages(position..position + bytes.len()) {
            let written = bytes.split_off(..part.len()).expect("the pages add up");
            if is_direct {
                self.cached.remove(&number);
            } else if let Some(folio) = self.cached.get(&number) {
                folio.lock().unwrap()[part].copy_from_slice(written);
            }
        }
    }

    pub fn on_truncate(&mut self, len: usize) {
        self.cached.split_off(&len.div_ceil(FOLIO_BYTES));
        if let Some(folio) = self.cached.get(&(len / FOLIO_BYTES)) {
            folio.lock().unwrap()[len % FOLIO_BYTES..].fill(0);
        }
    }
}

/// Parts of folios in a pipe or a socket.
#[derive(Default)]
pub struct Held(VecDeque<(Folio, Range<usize>)>);

impl Held {
    /// Moves records into a socket that takes `bytes_max` at a time.
    pub fn send(records: &mut PipedRecords, bytes_max: usize) -> Held {
        let mut socket = Held::default();
        while records.unsent_bytes() > 0 {
            let sent =
                records.send(bytes_max, |pipe, len| Ok(SimPipe::of(pipe).held.move_to(&mut socket, len)));
            assert!(sent.is_ok_and(|bytes| bytes > 0), "a pipe is empty before its records are sent");
        }
        socket
    }

    /// What a receiver would get now.
    pub fn bytes(&self) -> Vec<u8> {
        let parts = self.0.iter().map(|(folio, part)| folio.lock().unwrap()[part.clone()].to_vec());
        parts.collect::<Vec<_>>().concat()
    }

    fn move_to(&mut self, target: &mut Held, len: usize) -> usize {
        let mut left = len;
        while let Some((folio, part)) = self.0.front_mut().filter(|_| left > 0) {
            let moved = left.min(part.len());
            target.0.push_back((Arc::clone(folio), part.start..part.start + moved));
            (part.start, left) = (part.start + moved, left - moved);
            self.0.pop_front_if(|(_, part)| part.start == part.end);
        }
        len - left
    }
}

pub(super) struct SimPipe {
    held: Held,
    slots: usize,
}

impl SimPipe {
    pub fn new(bytes: usize) -> SimPipe {
        SimPipe { held: Held::default(), slots: bytes / BLOCK }
    }

    fn of(pipe: &mut dyn Pipe) -> &mut SimPipe {
        (pipe as &mut dyn Any).downcast_mut().expect("a simulated pipe")
    }
}

impl Pipe for SimPipe {
    fn send(&mut self, _: BorrowedFd<'_>, _: usize) -> io::Result<usize> {
        unreachable!("a simulated socket has no descriptor")
    }

    fn discard(&mut self, len: usize) -> io::Result<usize> {
        Ok(self.held.move_to(&mut Held::default(), len))
    }
}
