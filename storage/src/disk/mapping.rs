//! A mapping of a file that survives the loss of the file's pages.
//!
//! Ringlog does not truncate a file that it has mapped, but another program can. A read of the mapping then raises SIGBUS.
//! The handler replaces the mapping with zeros, so the batches fail their checks, and the read is repeated without a mapping.

use memmap2::{Mmap, MmapOptions};
use std::cell::Cell;
use std::fs::File;
use std::io;
use std::marker::PhantomData;
use std::sync::OnceLock;

thread_local! {
    /// The address and the length of this thread's mapping.
    static MAPPED: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

/// What handled SIGBUS before.
static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();

/// A thread has one at a time.
pub(super) struct Mapping {
    bytes: Mmap,
    is_not_send: PhantomData<*const ()>,
}

impl Mapping {
    /// Maps a range whose pages a pipe holds. So the kernel cannot reclaim them, and no access waits for the drive.
    pub fn new(file: &File, position: u64, len: usize) -> io::Result<Mapping> {
        PREVIOUS.get_or_init(install_handler);
        // SAFETY: a sealed segment is neither written nor truncated while it is open. If another program does so, the bytes
        // change or become zeros, and their only use is to be verified.
        let bytes = unsafe { MmapOptions::new().offset(position).len(len).populate().map(file) }?;
        assert_eq!(
            MAPPED.replace((bytes.as_ptr().addr(), len)),
            (0, 0),
            "a thread has one mapping at a time"
        );
        Ok(Mapping { bytes, is_not_send: PhantomData })
    }
}

impl AsRef<[u8]> for Mapping {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        MAPPED.set((0, 0));
    }
}

fn install_handler() -> libc::sigaction {
    // SAFETY: both values are plain data, and the handler has the signature that `SA_SIGINFO` requires.
    unsafe {
        let (mut action, mut previous): (libc::sigaction, libc::sigaction) = std::mem::zeroed();
        action.sa_sigaction = on_sigbus as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        assert_eq!(libc::sigaction(libc::SIGBUS, &raw const action, &raw mut previous), 0);
        previous
    }
}

/// The access is repeated when this returns. One outside the mapping then reaches the previous handler.
extern "C" fn on_sigbus(_: libc::c_int, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    const ZEROS: libc::c_int = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    let (start, len) = MAPPED.get();
    let page = start - start % rustix::param::page_size();
    // SAFETY: the kernel passes a valid `info`. The pages that are replaced belong to this thread's mapping, which unmaps
    // them when it is dropped. Both calls are plain system calls.
    unsafe {
        let is_replaced = (start..start + len).contains(&(*info).si_addr().addr())
            && libc::mmap(page as *mut _, start + len - page, libc::PROT_READ, ZEROS, -1, 0)
                != libc::MAP_FAILED;
        if !is_replaced && let Some(previous) = PREVIOUS.get() {
            libc::sigaction(libc::SIGBUS, previous, std::ptr::null_mut());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn the_mapping_of_a_truncated_file_reads_as_zeros() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[7; 1 << 20]).unwrap();
        let sum = |mapping: &Mapping| {
            std::hint::black_box(mapping.as_ref()).iter().map(|byte| usize::from(*byte)).sum::<usize>()
        };
        let mapping = Mapping::new(&file, 100, 500_000).unwrap();
        assert_eq!(sum(&mapping), 7 * 500_000);
        file.set_len(0).unwrap();
        assert_eq!(sum(&mapping), 0);
    }
}
