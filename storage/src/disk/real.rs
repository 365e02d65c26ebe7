//! [`Disk`] over the file system of the host.

use super::file_system::FileSystem;
use super::mapping::Mapping;
use super::splice::{self, KernelPipe};
use super::{BLOCK, Disk, Entry, File, Open, Pipe};
use crate::layout;
use std::any::Any;
use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// `syncfs` also waits for the dirty pages of other programs, so it is used only instead of many syncs.
const BULK_SYNC_FILES_MIN: usize = 256;
/// Small direct writes mostly wait for the device, so more threads than cores pay.
const RECOVERY_THREADS_MAX: usize = 8;
/// The kernel limits one advice to the device's read-ahead window, which has at least this size by default.
const ADVICE_BYTES: usize = 128 << 10;
/// The `fcntl` command that selects the signal for a broken lease. `libc` does not define it for every target.
const F_SETSIG: libc::c_int = 10;

/// The host's file system below one folder.
pub struct RealDisk {
    root: PathBuf,
    /// A folder that is not below the root, and where it is.
    elsewhere: Option<(&'static str, PathBuf)>,
    /// The file system of `topics/`, opened at its first use.
    topics: OnceLock<Option<FileSystem>>,
}

impl RealDisk {
    /// A disk rooted at `root`, which exists.
    #[must_use]
    pub fn new(root: &Path) -> RealDisk {
        RealDisk { root: root.to_path_buf(), elsewhere: None, topics: OnceLock::new() }
    }

    /// The same, but that a folder with all below it is at `place`, which exists: perhaps on another file system.
    #[must_use]
    pub fn with_folder_at(self, dir: &'static str, place: PathBuf) -> RealDisk {
        RealDisk { elsewhere: Some((dir, place)), ..self }
    }

    fn topics(&self) -> Option<&FileSystem> {
        self.topics.get_or_init(|| FileSystem::open(&self.at(layout::TOPICS))).as_ref()
    }

    fn at(&self, path: &str) -> PathBuf {
        if let Some((dir, place)) = &self.elsewhere
            && let Ok(below) = Path::new(path).strip_prefix(dir)
        {
            return place.join(below);
        }
        if path.is_empty() { self.root.clone() } else { self.root.join(path) }
    }
}

/// Bytes of a page of memory: 4, 16 or 64 KiB, by the machine and its kernel.
fn page_bytes() -> u64 {
    static BYTES: OnceLock<u64> = OnceLock::new();
    *BYTES.get_or_init(|| {
        // SAFETY: a plain system call that takes and gives a number.
        let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
        u64::try_from(bytes).expect("every system has a page size")
    })
}

/// The start of the page that holds a position.
const fn page_floor(position: u64, page_bytes: u64) -> u64 {
    position - position % page_bytes
}

/// Opens a file with `flags`, and with `O_DIRECT` if its file system has that. A broker accepts one without only if it is ephemeral.
pub fn open_direct(options: &mut OpenOptions, flags: i32, path: &Path) -> io::Result<fs::File> {
    match options.custom_flags(flags | libc::O_DIRECT).open(path) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => options.custom_flags(flags).open(path),
        opened => opened,
    }
}

struct RealFile {
    file: fs::File,
    direct: bool,
    /// Made for the first splice. `None` if the file must not be spliced.
    mapping: OnceLock<Option<Mapping>>,
}

impl RealFile {
    /// A `len` of 0 means up to the end of the file. Advice is only a hint, so errors are ignored.
    fn advise(&self, position: u64, len: u64, advice: libc::c_int) {
        // SAFETY: a plain system call on a descriptor that this value owns.
        unsafe {
            libc::posix_fadvise(self.file.as_raw_fd(), position.cast_signed(), len.cast_signed(), advice)
        };
    }

    fn mapping(&self) -> Option<&Mapping> {
        self.mapping.get()?.as_ref()
    }

    fn check_alignment(&self, position: u64, bytes: &[u8]) {
        if self.direct {
            assert_eq!(position % BLOCK as u64, 0, "direct I/O at an unaligned position");
            assert_eq!(bytes.len() % BLOCK, 0, "direct I/O of an unaligned length");
            assert_eq!(bytes.as_ptr() as usize % BLOCK, 0, "direct I/O on unaligned memory");
        }
    }
}

impl File for RealFile {
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.check_alignment(position, buffer);
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], position + done as u64) {
                Ok(0) => break,
                Ok(n) => {
                    done += n;
                    // A direct read that stopped inside a block met the end of the file.
                    if self.direct && !n.is_multiple_of(BLOCK) {
                        break;
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(done)
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.check_alignment(position, bytes);
        self.file.write_all_at(bytes, position)
    }

    fn write_parts_at(&self, mut position: u64, parts: &[&[u8]]) -> io::Result<()> {
        parts.iter().for_each(|part| self.check_alignment(position, part));
        let mut slices: Vec<_> =
            parts.iter().filter(|part| !part.is_empty()).map(|part| IoSlice::new(part)).collect();
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            let count = rest.len().min(libc::UIO_MAXIOV as usize) as libc::c_int;
            // SAFETY: an `IoSlice` has the layout of an `iovec`, and the kernel only reads the first `count` of them.
            let result = unsafe {
                libc::pwritev(self.file.as_raw_fd(), rest.as_ptr().cast(), count, position.cast_signed())
            };
            match usize::try_from(result).map_err(|_| io::Error::last_os_error()) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    IoSlice::advance_slices(&mut rest, written);
                    position += written as u64;
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        assert!(from < to, "an allocation is not empty");
        loop {
            // SAFETY: a plain system call on a descriptor that this value owns.
            let result = unsafe {
                libc::fallocate(
                    self.file.as_raw_fd(),
                    libc::FALLOC_FL_KEEP_SIZE,
                    from.cast_signed(),
                    (to - from).cast_signed(),
                )
            };
            if result == 0 {
                return Ok(());
            }
            let error = io::Error::last_os_error();
            // Without preallocation, the write finds out that the disk is full.
            if error.raw_os_error() == Some(libc::EOPNOTSUPP) {
                return Ok(());
            }
            // A signal may interrupt it on some file systems; what is allocated by then stays.
            if error.kind() != io::ErrorKind::Interrupted {
                return Err(error);
            }
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn drop_cache(&self) {
        self.mapping().into_iter().for_each(Mapping::release);
        self.advise(0, 0, libc::POSIX_FADV_DONTNEED);
    }

    fn disable_read_ahead(&self) {
        self.advise(0, 0, libc::POSIX_FADV_RANDOM);
    }

    /// A read with `RWF_NOWAIT` would be simpler, but newer kernels start its I/O if it misses.
    fn cached_bytes(&self, position: u64, len: u64) -> u64 {
        let (page, start) = (page_bytes(), page_floor(position, page_bytes()));
        let mapped = (position + len - start) as usize;
        let temporary;
        let address = match self.mapping().filter(|mapping| start as usize + mapped <= mapping.0.len()) {
            Some(mapping) => mapping.0.as_ptr().wrapping_add(start as usize),
            None => {
                temporary =
                    memmap2::MmapOptions::new().offset(start).len(mapped).map_raw_read_only(&self.file);
                let Ok(temporary) = &temporary else { return 0 };
                temporary.as_ptr()
            }
        };
        let mut pages = vec![0_u8; mapped.div_ceil(page as usize)];
        // SAFETY: the range is within a live mapping, and `pages` has a byte for each of its pages. The kernel does not
        // touch the mapped memory.
        if unsafe { libc::mincore(address.cast_mut().cast(), mapped, pages.as_mut_ptr()) } != 0 {
            return 0;
        }
        let cached = pages.iter().take_while(|state| **state & 1 == 1).count() as u64;
        (start + cached * page).saturating_sub(position).min(len)
    }

    fn load(&self, position: u64, len: u64) -> io::Result<()> {
        let (steps, end) = ((position..position + len).step_by(ADVICE_BYTES), position + len);
        // Advising all the rest at each step gives the drive the largest requests that it takes.
        steps.clone().for_each(|from| self.advise(from, end - from, libc::POSIX_FADV_WILLNEED));
        for from in steps {
            self.read_at(end.min(from + ADVICE_BYTES as u64) - 1, &mut [0])?;
        }
        Ok(())
    }

    fn splice_to(&self, position: u64, len: usize, pipe: &mut dyn Pipe) -> io::Result<usize> {
        let map = || splice::is_spliceable(&self.file).then(|| Mapping::new(&self.file).ok()).flatten();
        self.mapping.get_or_init(map).as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let pipe: &mut KernelPipe = (pipe as &mut dyn Any).downcast_mut().expect("a pipe of this disk");
        pipe.fill(&self.file, position, len)
    }

    fn map(&self, position: u64, len: usize) -> io::Result<Box<dyn AsRef<[u8]> + '_>> {
        Ok(Box::new(self.mapping().ok_or(io::ErrorKind::Unsupported)?.view(position as usize, len)?))
    }
}

impl Disk for RealDisk {
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        let mut options = OpenOptions::new();
        options.read(true);
        let direct = matches!(how, Open::Direct | Open::ReadDirect);
        match how {
            Open::Read | Open::ReadDirect => {}
            Open::Direct => {
                options.write(true).create(true).truncate(false);
            }
            Open::Replace => {
                options.write(true).create(true).truncate(true);
            }
        }
        // The metadata holds SCRAM credentials.
        let is_private =
            matches!(how, Open::Direct | Open::Replace) && Path::new(path).starts_with("metadata");
        if is_private {
            options.mode(0o600);
        }
        let path = self.at(path);
        let file = if direct { open_direct(&mut options, 0, &path) } else { options.open(path) }?;
        if is_private {
            // An older version may have created the file. Only its owner can change the mode, so a failure is ignored.
            let _ = file.set_permissions(fs::Permissions::from_mode(0o600));
        }
        Ok(Arc::new(RealFile { file, direct, mapping: OnceLock::new() }))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(self.at(dir))? {
            let entry = entry?;
            let name = entry.file_name().into_string().map_err(|name| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("{dir}: file name {name:?} is not valid UTF-8"),
                )
            })?;
            entries.push(Entry { name, is_dir: entry.file_type()?.is_dir() });
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn make_dirs(&self, dir: &str) -> io::Result<()> {
        fs::create_dir_all(self.at(dir))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        fs::File::open(self.at(dir))?.sync_all()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.at(from), self.at(to))
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        fs::remove_file(self.at(path))
    }

    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        fs::remove_dir(self.at(dir))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        use std::os::unix::ffi::OsStrExt;
        let path = std::ffi::CString::new(self.root.as_os_str().as_bytes()).map_err(io::Error::other)?;
        // SAFETY: `stat` is plain data that the call fills; the path is a C string that lives across it.
        unsafe {
            let mut stat: libc::statvfs = std::mem::zeroed();
            if libc::statvfs(path.as_ptr(), &raw mut stat) != 0 {
                return Err(io::Error::last_os_error());
            }
            Ok(stat.f_bavail * stat.f_frsize)
        }
    }

    fn is_exclusive(&self, path: &str) -> io::Result<bool> {
        let path = self.at(path);
        // A symbolic link is a second name too.
        if !fs::symlink_metadata(&path).map(|found| found.is_file() && found.nlink() == 1)? {
            return Ok(false);
        }
        let file = fs::File::open(path)?;
        let control = |command: libc::c_int, argument: libc::c_int| {
            // SAFETY: the descriptor is open, and these commands take an integer.
            if unsafe { libc::fcntl(file.as_raw_fd(), command, argument) } == 0 {
                return Ok(true);
            }
            match io::Error::last_os_error() {
                error if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
                error => Err(io::Error::other(format!(
                    "cannot take a lease: {error}; the broker must own the file, and fs.leases-enable must be 1"
                ))),
            }
        };
        // The kernel grants a write lease only to the sole holder of a file. An open during the lease sends a signal:
        // the default, SIGIO, would end the process, whereas SIGURG is ignored.
        Ok(control(F_SETSIG, libc::SIGURG)?
            && control(libc::F_SETLEASE, libc::F_WRLCK)?
            && control(libc::F_SETLEASE, libc::F_UNLCK)?)
    }

    fn bulk_sync_files_min(&self) -> Option<usize> {
        self.topics().map(|_| BULK_SYNC_FILES_MIN)
    }

    fn sync_topics(&self, segment: &dyn File) -> io::Result<()> {
        self.topics().ok_or(io::ErrorKind::Unsupported)?.sync()?;
        // `syncfs` can leave writes in the drive's cache: XFS flushes it only if its log is dirty, and ext4 without a journal
        // writes metadata after its flush. The sync of a regular file always flushes the cache.
        segment.sync()
    }

    fn pipe(&self, bytes: usize) -> io::Result<Box<dyn Pipe>> {
        Ok(Box::new(KernelPipe::new(bytes)?))
    }

    fn parallelism(&self) -> usize {
        RECOVERY_THREADS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_rounded_down_to_a_page_of_any_size() {
        for page in [4 << 10, 16 << 10, 64 << 10] {
            for position in [0, 1, 4096, 70_000, 1 << 20] {
                let start = page_floor(position, page);
                assert!(start.is_multiple_of(page) && (start..start + page).contains(&position));
            }
        }
    }

    #[test]
    fn a_load_caches_its_range_and_no_more() {
        const MIB: u64 = 1 << 20;
        // The system's temporary directory may be in memory.
        let directory = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let disk = RealDisk::new(directory.path());
        let blocks = crate::chunk::AlignedBuffer::zeroed(4 * MIB as usize);
        disk.open("0.log", Open::Direct).unwrap().write_at(0, &blocks).unwrap();
        let file = disk.open("0.log", Open::Read).unwrap();
        file.disable_read_ahead();
        assert_eq!(file.cached_bytes(0, MIB), 0);
        file.load(MIB, MIB).unwrap();
        file.read_at(MIB, &mut vec![0; MIB as usize]).unwrap();
        let cached = [(0, 3 * MIB), (MIB + 1, 3 * MIB), (MIB + 1, 5), (9 * MIB, 1)];
        assert_eq!(cached.map(|(position, len)| file.cached_bytes(position, len)), [0, MIB - 1, 5, 0]);
        file.load(4 * MIB - 1, MIB).unwrap();
    }

    #[test]
    fn an_existing_metadata_file_becomes_private_when_it_is_opened_for_writing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("metadata/1.log");
        fs::create_dir(directory.path().join("metadata")).unwrap();
        fs::write(&path, b"old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        for (how, mode) in [(Open::Read, 0o644), (Open::Replace, 0o600)] {
            RealDisk::new(directory.path()).open("metadata/1.log", how).unwrap();
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, mode);
        }
    }

    #[test]
    fn a_file_with_a_reader_a_mapping_or_a_second_link_is_not_exclusive() {
        let directory = tempfile::tempdir().unwrap();
        let (disk, path) = (RealDisk::new(directory.path()), directory.path().join("0.log"));
        fs::write(&path, [7; BLOCK]).unwrap();
        let reader = disk.open("0.log", Open::Read).unwrap();
        assert!(!disk.is_exclusive("0.log").unwrap());
        drop(reader);
        let mapping = memmap2::MmapOptions::new().map_raw_read_only(&fs::File::open(&path).unwrap()).unwrap();
        assert!(!disk.is_exclusive("0.log").unwrap());
        drop(mapping);
        assert!(disk.is_exclusive("0.log").unwrap());
        fs::hard_link(&path, directory.path().join("backup")).unwrap();
        assert!(!disk.is_exclusive("0.log").unwrap());
    }

    #[test]
    fn an_open_during_the_check_for_exclusivity_does_not_end_the_process() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(directory.path());
        fs::write(directory.path().join("0.log"), [7]).unwrap();
        std::thread::scope(|scope| {
            let opener =
                scope.spawn(|| (0..5_000).for_each(|_| drop(disk.open("0.log", Open::Read).unwrap())));
            while !opener.is_finished() {
                disk.is_exclusive("0.log").unwrap();
            }
        });
        assert!(disk.is_exclusive("0.log").unwrap());
    }

    #[test]
    fn more_parts_than_one_call_takes_are_written_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let file = RealDisk::new(directory.path()).open("0.log", Open::Replace).unwrap();
        let bytes: Vec<u8> = (0..10_000u32).map(|n| (n % 251) as u8).collect();
        file.write_parts_at(5, &bytes.chunks(3).collect::<Vec<_>>()).unwrap();
        assert_eq!(fs::read(directory.path().join("0.log")).unwrap(), [&[0; 5], &bytes[..]].concat());
    }
}
