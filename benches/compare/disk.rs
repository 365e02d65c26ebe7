//! The device that holds the data: its counters, and how fast it streams.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use ringlog_platform::clock::monotonic_ns;
use ringlog_storage::chunk::AlignedBuffer;
use ringlog_tests::rng::Rng;
use ringlog_tests::small_disk::SmallDisk;
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate, syncfs};

use super::Outcome;
use super::process::seconds_since;

/// The device is quiet when it writes and discards less than [`QUIET_BYTES`] in this time.
const QUIET_INTERVAL: Duration = Duration::from_millis(100);
const QUIET_BYTES: u64 = 256 << 10;
/// Other programs may keep the device busy.
const QUIET_INTERVALS_MAX: usize = 30;

/// Files that are streamed at once, each with one write in flight.
const STREAMS: usize = 8;
const STREAM_WRITE_BYTES: usize = 4 << 20;
/// A stream's file is allocated in steps of this size.
const STREAM_EXTENT_BYTES: u64 = 256 << 20;

const DRIVE_BYTES: u64 = 8 << 30;

const READ_BYTES: usize = 4 << 20;
const READERS: usize = 4;

/// Fields of `/sys/dev/block/*/stat`. A sector has 512 bytes.
const SECTORS_READ: usize = 2;
const SECTORS_WRITTEN: usize = 6;
const REQUESTS_IN_FLIGHT: usize = 8;
const SECTORS_DISCARDED: usize = 13;

/// A loop device with ext4, which stands in for a drive. It needs root.
pub fn drive(parent: &Path) -> Outcome<SmallDisk> {
    let create = |image: &Path| File::create(image)?.set_len(DRIVE_BYTES);
    Ok(SmallDisk::direct(parent, "mkfs.ext4 -q -O ^has_journal", create)?)
}

/// A loop device with XFS. Its image is fully written, so the disk under it neither allocates nor discards. It needs root.
pub fn written_drive(parent: &Path, bytes: u64) -> Outcome<SmallDisk> {
    let create = |image: &Path| write_while(image, &random_buffer(), |position| position < bytes).map(drop);
    Ok(SmallDisk::direct(parent, "mkfs.xfs -q -f -K", create)?)
}

/// The sysfs directory of the block device under `dir`. It does not exist for file systems without one, such as btrfs.
pub fn device(dir: &Path) -> io::Result<PathBuf> {
    let device = fs::metadata(dir)?.dev();
    Ok(format!("/sys/dev/block/{}:{}", libc::major(device), libc::minor(device)).into())
}

/// Bytes written to the device since boot, by any process, including the file system's metadata and journal.
pub fn written_bytes(dir: &Path) -> Option<u64> {
    counter(dir, SECTORS_WRITTEN)
}

/// The same for reads.
pub fn read_bytes(dir: &Path) -> Option<u64> {
    counter(dir, SECTORS_READ)
}

/// The same for discards; 0 without a block device.
pub fn discarded_bytes(dir: &Path) -> u64 {
    counter(dir, SECTORS_DISCARDED).unwrap_or(0)
}

fn counter(dir: &Path, sectors: usize) -> Option<u64> {
    Some(field(dir, sectors)? * 512)
}

fn field(dir: &Path, index: usize) -> Option<u64> {
    let counters = fs::read_to_string(device(dir).ok()?.join("stat")).ok()?;
    counters.split_whitespace().nth(index)?.parse().ok()
}

/// Writes back the page cache, and waits until background writes and discards have ended.
pub fn settle(dir: &Path) -> Outcome<()> {
    syncfs(File::open(dir)?)?;
    let traffic = || written_bytes(dir).unwrap_or(0) + discarded_bytes(dir);
    for _ in 0..QUIET_INTERVALS_MAX {
        let before = traffic();
        thread::sleep(QUIET_INTERVAL);
        // One long discard moves no counter until it ends.
        if traffic() < before + QUIET_BYTES && field(dir, REQUESTS_IN_FLIGHT).unwrap_or(0) == 0 {
            break;
        }
    }
    Ok(())
}

/// All files below a directory. A running broker may delete some of them at any time.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The space that the files below a directory take.
pub fn used_bytes(dir: &Path) -> u64 {
    files(dir).iter().filter_map(|file| fs::metadata(file).ok()).map(|file| file.blocks() * 512).sum()
}

/// The segment files below a directory.
pub fn segments(dir: &Path) -> Vec<PathBuf> {
    files(dir).into_iter().filter(|file| file.extension().is_some_and(|end| end == "log")).collect()
}

/// Drops files from the page cache, except the pages that a mapping uses or that are not yet written.
pub fn evict(files: &[PathBuf]) {
    for file in files.iter().filter_map(|file| File::open(file).ok()) {
        // It is only advice.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
    }
}

/// The time that a few threads need to read files with `O_DIRECT`.
pub fn direct_read_seconds(files: &[PathBuf]) -> io::Result<f64> {
    let read = |paths: &[PathBuf]| -> io::Result<()> {
        let mut buffer = AlignedBuffer::zeroed(READ_BYTES);
        for path in paths {
            let mut file = File::options().read(true).custom_flags(libc::O_DIRECT).open(path)?;
            while file.read(&mut buffer)? == READ_BYTES {}
        }
        Ok(())
    };
    let (parts, began_ns) = (files.chunks(files.len().div_ceil(READERS).max(1)), monotonic_ns());
    thread::scope(|scope| {
        let readers: Vec<_> = parts.map(|paths| scope.spawn(move || read(paths))).collect();
        readers.into_iter().try_for_each(|reader| reader.join().expect("it does not panic"))
    })?;
    Ok(seconds_since(began_ns))
}

/// The MB/s of large sequential `O_DIRECT` writes into newly allocated blocks, including a final fsync.
pub fn stream(parent: &Path, seconds: f64) -> Outcome<f64> {
    let dir = tempfile::tempdir_in(parent)?;
    let buffer = random_buffer();
    let began_ns = monotonic_ns();
    let end_ns = began_ns + (seconds * 1e9) as u64;
    let bytes: &[u8] = &buffer;
    let written = thread::scope(|scope| {
        let paths = (0..STREAMS).map(|index| dir.path().join(index.to_string()));
        let writers: Vec<_> = paths
            .map(|path| scope.spawn(move || write_while(&path, bytes, |_| monotonic_ns() < end_ns)))
            .collect();
        writers.into_iter().map(|writer| writer.join().expect("it does not panic")).sum::<io::Result<u64>>()
    })?;
    Ok(written as f64 / 1e6 / seconds_since(began_ns))
}

/// A virtual disk may skip blocks of zeros.
fn random_buffer() -> AlignedBuffer {
    let mut buffer = AlignedBuffer::zeroed(STREAM_WRITE_BYTES);
    buffer.copy_from_slice(&Rng::new(1).bytes(STREAM_WRITE_BYTES));
    buffer
}

/// Appends `bytes` to a new file while `continues` holds for its size, and returns that size.
fn write_while(path: &Path, bytes: &[u8], continues: impl Fn(u64) -> bool) -> io::Result<u64> {
    let file = File::options().write(true).create_new(true).custom_flags(libc::O_DIRECT).open(path)?;
    let mut position = 0_u64;
    while position == 0 || continues(position) {
        if position.is_multiple_of(STREAM_EXTENT_BYTES) {
            fallocate(&file, FallocateFlags::empty(), position, STREAM_EXTENT_BYTES)?;
        }
        file.write_all_at(bytes, position)?;
        position += bytes.len() as u64;
    }
    file.sync_data()?;
    Ok(position)
}
