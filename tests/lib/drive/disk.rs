//! A disk with a volatile write cache, in memory.
//!
//! A write is visible at once and durable after the next flush. A power cut keeps a random subset of the unflushed
//! sectors, and fails all later I/O. Several devices can share one power supply. Each has its own cache.

use crate::rng::Rng;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Mostly never written. The broker limits preallocation by the free space, and direct writes need preallocation.
pub const DISK_BYTES: usize = 32 << 30;
/// The unit that is written whole or not at all.
const SECTOR: usize = 512;
const CHUNK: usize = 64 << 10;
static ZEROS: [u8; CHUNK] = [0; CHUNK];

/// Chunks that were used before. In a virtual machine, new memory can cost more CPU than a fast disk may use.
static SPARE_CHUNKS: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

fn spare_chunks() -> MutexGuard<'static, Vec<Vec<u8>>> {
    SPARE_CHUNKS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Touches the memory for this many written bytes in advance.
pub fn reserve_memory(bytes: usize) {
    let mut spare = spare_chunks();
    let count = spare.len().max(bytes / CHUNK);
    spare.resize_with(count, || vec![1; CHUNK]);
}

struct Chunk(Vec<u8>);

impl Chunk {
    fn copy_of(bytes: &[u8]) -> Chunk {
        let mut chunk = spare_chunks().pop().unwrap_or_default();
        chunk.clear();
        chunk.extend_from_slice(bytes);
        Chunk(chunk)
    }
}

impl Clone for Chunk {
    fn clone(&self) -> Chunk {
        Chunk::copy_of(&self.0)
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        spare_chunks().push(std::mem::take(&mut self.0));
    }
}

/// The contents of all devices, one after the other, by chunk index. A missing chunk is all zeros.
/// Clones share their chunks until they change.
#[derive(Clone)]
pub struct Image(BTreeMap<usize, Arc<Chunk>>);

impl Image {
    pub fn zeroed() -> Image {
        Image(BTreeMap::new())
    }

    /// Writes one device as a sparse file that can be mounted.
    pub fn save(&self, device: usize, path: &Path) -> io::Result<()> {
        let file = File::create(path)?;
        file.set_len(DISK_BYTES as u64)?;
        let mut chunks = self.0.iter().filter(|(index, _)| *index * CHUNK / DISK_BYTES == device);
        chunks.try_for_each(|(index, chunk)| file.write_all_at(&chunk.0, (index * CHUNK % DISK_BYTES) as u64))
    }

    fn read(&self, offset: usize, length: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(length);
        for (index, range) in pieces(offset, length) {
            bytes.extend_from_slice(&self.0.get(&index).map_or(&ZEROS[..], |chunk| &chunk.0[..])[range]);
        }
        bytes
    }

    fn write(&mut self, offset: usize, mut bytes: &[u8]) {
        for (index, range) in pieces(offset, bytes.len()) {
            let (piece, rest) = bytes.split_at(range.len());
            if piece == ZEROS {
                self.0.remove(&index);
            } else {
                let chunk = self.0.entry(index).or_insert_with(|| Arc::new(Chunk::copy_of(&ZEROS)));
                Arc::make_mut(chunk).0[range].copy_from_slice(piece);
            }
            bytes = rest;
        }
    }
}

/// Splits a byte range into chunk indexes and ranges within those chunks.
fn pieces(offset: usize, length: usize) -> impl Iterator<Item = (usize, Range<usize>)> {
    let end = offset + length;
    (offset / CHUNK..end.div_ceil(CHUNK)).map(move |index| {
        let start = index * CHUNK;
        (index, offset.max(start) - start..end.min(start + CHUNK) - start)
    })
}

/// When the power fails.
#[derive(Clone, Copy, Debug)]
pub enum Trigger {
    /// After this many more writes have succeeded.
    Write { skip: usize },
    /// At a flush of at least `bytes`, after this many more of those have succeeded.
    Flush { skip: usize, bytes: usize },
}

/// Which unflushed sectors survive a cut.
#[derive(Clone, Copy, Debug)]
pub enum Survivors {
    None,
    All,
    /// Each sector, with this probability in percent.
    Sectors(usize),
    /// Each write as a whole, with a probability of one half.
    Writes,
    /// All but one sector, so that only a checksum can find the tear.
    AllButOneSector,
}

/// The result of a power cut.
pub struct Cut {
    pub image: Image,
    pub unflushed_sectors: usize,
    pub lost_sectors: usize,
}

/// The error of all I/O while the power is off.
#[derive(Debug, PartialEq, Eq)]
pub struct PowerOff;

/// A device from power-on to its cut. Triggers and cuts cover all devices of its power supply.
#[derive(Clone)]
pub struct Disk {
    state: Arc<Mutex<State>>,
    device: usize,
}

struct State {
    durable: Image,
    /// Offsets and bytes, oldest first.
    unflushed: Vec<(usize, Vec<u8>)>,
    flushes: usize,
    trigger: Option<Trigger>,
    survivors: Survivors,
    rng: Rng,
    /// Set while the power is off.
    cut: Option<Cut>,
}

impl Disk {
    pub fn new(image: Image, survivors: Survivors, seed: u64) -> Disk {
        let state = State {
            durable: image,
            unflushed: Vec::new(),
            flushes: 0,
            trigger: None,
            survivors,
            rng: Rng::new(seed),
            cut: None,
        };
        Disk { state: Arc::new(Mutex::new(state)), device: 0 }
    }

    /// A device on the same power supply.
    pub fn device(&self, device: usize) -> Disk {
        Disk { device, ..self.clone() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn read(&self, offset: usize, length: usize) -> Result<Vec<u8>, PowerOff> {
        let offset = self.device * DISK_BYTES + offset;
        let state = self.state();
        state.power()?;
        let mut bytes = state.durable.read(offset, length);
        for (at, written) in &state.unflushed {
            let (start, end) = (offset.max(*at), (offset + length).min(at + written.len()));
            if start < end {
                bytes[start - offset..end - offset].copy_from_slice(&written[start - at..end - at]);
            }
        }
        Ok(bytes)
    }

    pub fn write(&self, offset: usize, bytes: &[u8]) -> Result<(), PowerOff> {
        let mut state = self.state();
        state.power()?;
        state.unflushed.push((self.device * DISK_BYTES + offset, bytes.to_vec()));
        match &mut state.trigger {
            Some(Trigger::Write { skip: 0 }) => state.cut_power(),
            Some(Trigger::Write { skip }) => *skip -= 1,
            _ => {}
        }
        state.power()
    }

    /// A write that is durable at once, as on a drive without a volatile cache.
    pub fn write_through(&self, offset: usize, bytes: &[u8]) -> Result<(), PowerOff> {
        let mut state = self.state();
        state.power()?;
        state.durable.write(self.device * DISK_BYTES + offset, bytes);
        Ok(())
    }

    pub fn flush(&self) -> Result<(), PowerOff> {
        let mut state = self.state();
        let is_own = |offset: usize| offset / DISK_BYTES == self.device;
        let unflushed: usize =
            state.unflushed.iter().filter(|(offset, _)| is_own(*offset)).map(|(_, bytes)| bytes.len()).sum();
        match &mut state.trigger {
            Some(Trigger::Flush { skip: 0, bytes }) if unflushed >= *bytes => state.cut_power(),
            Some(Trigger::Flush { skip, bytes }) if unflushed >= *bytes => *skip -= 1,
            _ => {}
        }
        state.power()?;
        state.flushes += usize::from(unflushed > 0);
        let state = &mut *state;
        for (offset, bytes) in state.unflushed.extract_if(.., |(offset, _)| is_own(*offset)) {
            state.durable.write(offset, &bytes);
        }
        Ok(())
    }

    /// The number of flushes that had something to flush.
    pub fn flushes(&self) -> usize {
        self.state().flushes
    }

    pub fn arm(&self, trigger: Trigger) {
        self.state().trigger = Some(trigger);
    }

    /// Cuts the power now, unless it is off already.
    pub fn cut_power(&self) {
        self.state().cut_power();
    }

    pub fn is_on(&self) -> bool {
        self.state().cut.is_none()
    }

    /// Takes the result of the cut. From now on I/O succeeds again but cannot reach that result, so that the kernel can
    /// end the broker and unmount without retrying failed writes.
    pub fn take_cut(&self) -> Option<Cut> {
        self.state().cut.take()
    }
}

impl State {
    fn power(&self) -> Result<(), PowerOff> {
        if self.cut.is_some() { Err(PowerOff) } else { Ok(()) }
    }

    fn cut_power(&mut self) {
        self.trigger = None;
        if self.cut.is_some() {
            return;
        }
        let total: usize = self.unflushed.iter().map(|(_, bytes)| bytes.len().div_ceil(SECTOR)).sum();
        let mut cut = Cut { image: self.durable.clone(), unflushed_sectors: 0, lost_sectors: 0 };
        let the_one = self.rng.below(total.max(1));
        for (offset, bytes) in &self.unflushed {
            let write_survives = self.rng.below(2) == 0;
            for (index, sector) in bytes.chunks(SECTOR).enumerate() {
                let survives = match self.survivors {
                    Survivors::None => false,
                    Survivors::All => true,
                    Survivors::Sectors(percent) => self.rng.below(100) < percent,
                    Survivors::Writes => write_survives,
                    Survivors::AllButOneSector => cut.unflushed_sectors != the_one,
                };
                cut.unflushed_sectors += 1;
                if survives {
                    cut.image.write(offset + index * SECTOR, sector);
                } else {
                    cut.lost_sectors += 1;
                }
            }
        }
        self.cut = Some(cut);
    }
}

#[test]
fn devices_flush_separately_and_lose_power_together() {
    let first = Disk::new(Image::zeroed(), Survivors::None, 1);
    let second = first.device(1);
    assert_eq!((first.write(0, &[1]), second.write(0, &[2]), second.flush()), (Ok(()), Ok(()), Ok(())));
    assert_eq!((first.read(0, 1), second.read(0, 1)), (Ok(vec![1]), Ok(vec![2])));
    first.cut_power();
    assert_eq!(second.flush(), Err(PowerOff));
    let image = first.take_cut().expect("the power is off").image;
    assert_eq!([image.read(0, 1), image.read(DISK_BYTES, 1)], [[0], [2]]);
}

#[test]
fn a_cut_keeps_flushed_writes_and_whole_sectors_of_later_ones() {
    let (offset, length) = (CHUNK - 8 * SECTOR, 64 * SECTOR);
    let disk = Disk::new(Image::zeroed(), Survivors::Sectors(50), 1);
    disk.arm(Trigger::Flush { skip: 1, bytes: 1 });
    assert_eq!((disk.write(offset, &vec![1; length]), disk.flush()), (Ok(()), Ok(())));
    assert_eq!(disk.write(offset, &vec![2; length]), Ok(()));
    assert_eq!(disk.read(offset - 1, 3), Ok(vec![0, 2, 2]));
    assert_eq!(disk.flush(), Err(PowerOff));
    assert_eq!((disk.read(0, 1), disk.write(0, &[1])), (Err(PowerOff), Err(PowerOff)));

    let cut = disk.take_cut().expect("the flush has cut the power");
    assert_eq!((disk.write(offset, &vec![3; length]), disk.flush()), (Ok(()), Ok(())));
    let bytes = cut.image.read(offset, length);
    let count = |value| bytes.chunks(SECTOR).filter(|sector| *sector == [value; SECTOR]).count();
    assert_eq!((count(1), count(2)), (cut.lost_sectors, 64 - cut.lost_sectors));
    assert!((1..64).contains(&cut.lost_sectors));
}
