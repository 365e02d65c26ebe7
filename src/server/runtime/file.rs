//! Files that an executor writes with `O_DIRECT`: through io_uring, or on worker threads that do nothing else.

use super::blocking::{Lane, blocking_in_set};
use super::portable;
use super::reactor::{self, on_glommio};
use glommio::io::{DmaFile, OpenOptions};
use ringlog_storage::chunk::AlignedBuffer;
use ringlog_storage::disk::open_direct;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

/// A failed file operation. It converts to and from [`io::Error`].
pub(crate) type FileError = glommio::GlommioError<()>;

/// Memory that is aligned for direct I/O.
pub(crate) struct DmaBuffer(Memory);

enum Memory {
    Uring(glommio::io::DmaBuffer),
    /// With the length in use.
    Portable(Arc<AlignedBuffer>, usize),
}

/// `bytes` is a multiple of the block size.
pub(crate) fn allocate_dma_buffer(bytes: usize) -> DmaBuffer {
    DmaBuffer(match portable::is_current() {
        true => Memory::Portable(Arc::new(AlignedBuffer::zeroed(bytes)), bytes),
        false => Memory::Uring(glommio::allocate_dma_buffer(bytes)),
    })
}

impl DmaBuffer {
    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Memory::Uring(buffer) => buffer.as_bytes(),
            Memory::Portable(buffer, len) => &buffer[..*len],
        }
    }

    #[inline]
    pub(crate) fn as_bytes_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Memory::Uring(buffer) => buffer.as_bytes_mut(),
            Memory::Portable(buffer, len) => {
                &mut Arc::get_mut(buffer).expect("it is not being written")[..*len]
            }
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.as_bytes().len()
    }

    pub(crate) fn trim_to_size(&mut self, bytes: usize) {
        match &mut self.0 {
            Memory::Uring(buffer) => buffer.trim_to_size(bytes),
            Memory::Portable(_, len) => *len = bytes,
        }
    }

    /// Memory that begins with these bytes, and that another thread may use.
    fn share(&self) -> Arc<AlignedBuffer> {
        if let Memory::Portable(buffer, _) = &self.0 {
            return Arc::clone(buffer);
        }
        let mut copy = AlignedBuffer::zeroed(self.len());
        copy.copy_from_slice(self.as_bytes());
        Arc::new(copy)
    }
}

/// An open file. Clones share the descriptor.
#[derive(Clone)]
pub(crate) struct DirectFile(Writer);

#[derive(Clone)]
enum Writer {
    Uring(Rc<DmaFile>),
    /// With the set of worker threads.
    Threads(Arc<File>, usize),
}

impl DirectFile {
    /// Opens an existing file for reading and writing, with additional `flags` of open(2). Workers of `thread_set` write it if
    /// io_uring cannot.
    pub(crate) async fn open(path: &Path, flags: i32, thread_set: usize) -> Result<DirectFile, FileError> {
        if !portable::is_current() {
            let mut options = OpenOptions::new();
            options.read(true).write(true).custom_flags(flags);
            match on_glommio(options.dma_open(path)).await {
                // An ephemeral directory need not have direct I/O.
                Err(FileError::EnhancedIoError { source, .. })
                    if source.kind() == io::ErrorKind::InvalidInput => {}
                opened => return Ok(DirectFile(Writer::Uring(Rc::new(opened?)))),
            }
        }
        let path = path.to_owned();
        let open = move || open_direct(File::options().read(true).write(true), flags, &path);
        Ok(DirectFile(Writer::Threads(Arc::new(on_worker(thread_set, open).await?), thread_set)))
    }

    /// Writes `buffer` at `position`, and returns the number of bytes written.
    pub(crate) async fn write_at(self, buffer: Rc<DmaBuffer>, position: u64) -> Result<usize, FileError> {
        match self.0 {
            Writer::Uring(file) => reactor::write_at(file, buffer, position).await,
            Writer::Threads(file, set) => {
                let (memory, len) = (buffer.share(), buffer.len());
                on_worker(set, move || file.write_all_at(&memory[..len], position)).await?;
                Ok(len)
            }
        }
    }

    /// Closes the descriptor, unless a clone still uses it.
    pub(crate) async fn close(self) -> Result<(), FileError> {
        match self.0 {
            Writer::Uring(file) => _ = on_glommio(file.close_rc()).await?,
            Writer::Threads(file, set) => on_worker(set, move || drop(file)).await,
        }
        Ok(())
    }
}

/// Boxed, so that it does not enlarge the future of a commit through io_uring.
fn on_worker<T: Send + 'static>(
    set: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    Box::pin(blocking_in_set(set, Lane::Commit, work))
}

/// Whether a request was cancelled. glommio reports ECANCELED as ETIMEDOUT, so a timeout of the device counts too: the
/// same bytes are then written and synced once more, and a second error is fatal.
pub(crate) fn is_cancelled(error: &FileError) -> bool {
    let (FileError::IoError(source) | FileError::EnhancedIoError { source, .. }) = error else {
        return false;
    };
    // A failed open keeps the kind of its error, but not always the number.
    source.kind() == io::ErrorKind::TimedOut || source.raw_os_error() == Some(libc::ECANCELED)
}
