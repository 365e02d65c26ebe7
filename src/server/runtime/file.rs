//! Files that an executor writes with `O_DIRECT`, through io_uring.

use super::reactor::{self, on_glommio};
pub(crate) use glommio::allocate_dma_buffer;
pub(crate) use glommio::io::DmaBuffer;
use glommio::io::{DmaFile, OpenOptions};
use std::io;
use std::path::Path;
use std::rc::Rc;

/// A failed file operation. It converts to and from [`io::Error`].
pub(crate) type FileError = glommio::GlommioError<()>;

/// An open file. Clones share the descriptor.
#[derive(Clone)]
pub(crate) struct DirectFile(Rc<DmaFile>);

impl DirectFile {
    /// Opens an existing file for reading and writing, with additional `flags` of open(2).
    pub(crate) async fn open(path: &Path, flags: i32) -> Result<DirectFile, FileError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(flags);
        Ok(DirectFile(Rc::new(on_glommio(options.dma_open(path)).await?)))
    }

    /// Writes `buffer` at `position`, and resolves to the number of bytes written.
    pub(crate) fn write_at(
        self,
        buffer: Rc<DmaBuffer>,
        position: u64,
    ) -> impl Future<Output = Result<usize, FileError>> {
        reactor::write_at(self.0, buffer, position)
    }

    /// Closes the descriptor, unless a clone still uses it.
    pub(crate) async fn close(self) -> Result<(), FileError> {
        on_glommio(self.0.close_rc()).await.map(drop)
    }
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
