//! Readiness of non-blocking descriptors.

use super::{portable, reactor};
pub(crate) use glommio::io::PollableFd as UringFd;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// A descriptor that the calling executor can wait for.
pub(crate) struct PollableFd<T: AsRawFd>(Registered<T>);

enum Registered<T: AsRawFd> {
    Uring(UringFd<T>),
    Portable(AsyncFd<T>),
}

impl<T: AsRawFd + Into<OwnedFd>> PollableFd<T> {
    pub(crate) fn new(fd: T) -> io::Result<PollableFd<T>> {
        if portable::is_current() {
            // SAFETY: `T` owns its descriptor, and no caller gets a mutable reference with which to replace it.
            return Ok(PollableFd(Registered::Portable(unsafe { AsyncFd::register(fd) }?)));
        }
        Ok(UringFd::new(fd)?.into())
    }

    #[inline]
    pub(crate) fn get_ref(&self) -> &T {
        match &self.0 {
            Registered::Uring(fd) => fd.get_ref(),
            Registered::Portable(fd) => fd.get_ref(),
        }
    }
}

impl<T: AsRawFd> From<UringFd<T>> for PollableFd<T> {
    fn from(fd: UringFd<T>) -> Self {
        PollableFd(Registered::Uring(fd))
    }
}

/// Waits until `fd` is readable, or has an error.
pub(crate) async fn readable<T: AsFd + AsRawFd>(fd: &PollableFd<T>) -> io::Result<()> {
    match &fd.0 {
        Registered::Uring(fd) => reactor::readable(fd).await,
        Registered::Portable(fd) => Box::pin(portable::ready(fd, Interest::READABLE)).await,
    }
}

/// Waits until `fd` is writable, or has an error.
pub(crate) async fn writable<T: AsFd + AsRawFd>(fd: &PollableFd<T>) -> io::Result<()> {
    match &fd.0 {
        Registered::Uring(fd) => reactor::writable(fd).await,
        Registered::Portable(fd) => Box::pin(portable::ready(fd, Interest::WRITABLE)).await,
    }
}
