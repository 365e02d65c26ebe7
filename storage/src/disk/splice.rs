//! Pipes that hold pages of files.

use super::file_system::is_trusted;
use super::{BLOCK, Pipe};
use rustix::fs::{AtFlags, StatxFlags, statx};
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, splice};
use std::fs::File;
use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::LazyLock;

/// Receives the bytes that are discarded.
static NULL: LazyLock<Option<File>> = LazyLock::new(|| File::options().write(true).open("/dev/null").ok());

pub(super) struct KernelPipe {
    reader: PipeReader,
    writer: PipeWriter,
    null: &'static File,
}

impl KernelPipe {
    pub fn new(bytes: usize) -> io::Result<KernelPipe> {
        let null = NULL.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let (reader, writer) = io::pipe()?;
        fcntl_setpipe_size(&writer, bytes)?;
        Ok(KernelPipe { reader, writer, null })
    }

    pub fn fill(&mut self, file: &File, mut position: u64, len: usize) -> io::Result<usize> {
        Ok(splice(file, Some(&mut position), &self.writer, None, len, SpliceFlags::NONBLOCK)?)
    }
}

impl Pipe for KernelPipe {
    fn send(&mut self, socket: BorrowedFd<'_>, len: usize) -> io::Result<usize> {
        Ok(splice(&self.reader, None, socket, None, len, SpliceFlags::NONBLOCK)?)
    }

    fn discard(&mut self, len: usize) -> io::Result<usize> {
        self.send(self.null.as_fd(), len)
    }
}

/// Whether a direct write leaves the old pages of this file unchanged. A reused segment is overwritten while sockets may
/// still hold those. Kernels before 6.1 cannot tell whether `O_DIRECT` works.
pub(crate) fn is_spliceable(file: &File) -> bool {
    let status = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN);
    rustix::param::page_size() == BLOCK
        && is_trusted(file)
        && status.is_ok_and(|status| status.stx_dio_offset_align > 0)
}
