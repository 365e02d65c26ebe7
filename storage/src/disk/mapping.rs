//! The mapping of a segment. It survives the loss of the file's pages.
//!
//! If the log or another program truncates the file during a read of the mapping, that raises SIGBUS.
//! The handler replaces the range that is being read with zeros, so its batches fail their checks, and are copied instead.

use super::MAPPED_SIZES;
use memmap2::{Advice, MmapOptions, MmapRaw, UncheckedAdvice};
use std::cell::Cell;
use std::fs::File;
use std::io;
use std::marker::PhantomData;
use std::sync::OnceLock;

/// Pages are unmapped in steps of this size, because other threads wait for the address space meanwhile.
const RELEASE_BYTES: usize = 8 << 20;

thread_local! {
    /// The address and the length of this thread's [`View`].
    static MAPPED: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

/// What handled SIGBUS before.
static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();

pub(super) struct Mapping(pub MmapRaw);

impl Mapping {
    pub fn new(file: &File) -> io::Result<Mapping> {
        PREVIOUS.get_or_init(install_handler);
        let len = MAPPED_SIZES * file.metadata()?.len();
        let mapping = MmapOptions::new().len(len as usize).map_raw_read_only(file)?;
        // A fault starts no read-ahead, and does not keep its page in the cache for longer.
        mapping.advise(Advice::Random)?;
        Ok(Mapping(mapping))
    }

    /// A range whose pages a pipe holds. So the kernel cannot reclaim them, and no access waits for the drive.
    pub fn view(&self, position: usize, len: usize) -> io::Result<View<'_>> {
        if position + len > self.0.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // SAFETY: the range is within the mapping, and no append touches it. After a truncation, or a write by another
        // program, the bytes change or become zeros, and their only use is to be verified.
        let bytes = unsafe { std::slice::from_raw_parts(self.0.as_ptr().add(position), len) };
        assert_eq!(MAPPED.replace((bytes.as_ptr().addr(), len)), (0, 0), "a thread has one view at a time");
        Ok(View { bytes, is_not_send: PhantomData })
    }

    /// Unmaps all pages. A later access maps them again.
    pub fn release(&self) {
        for start in (0..self.0.len()).step_by(RELEASE_BYTES) {
            let len = RELEASE_BYTES.min(self.0.len() - start);
            // SAFETY: the mapping is shared and read-only, so its pages keep their bytes.
            let _ = unsafe { self.0.unchecked_advise_range(UncheckedAdvice::DontNeed, start, len) };
        }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        self.release();
    }
}

pub(super) struct View<'a> {
    bytes: &'a [u8],
    is_not_send: PhantomData<*const ()>,
}

impl AsRef<[u8]> for View<'_> {
    fn as_ref(&self) -> &[u8] {
        self.bytes
    }
}

impl Drop for View<'_> {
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

/// The access is repeated when this returns. One outside the view then reaches the previous handler.
extern "C" fn on_sigbus(_: libc::c_int, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    const ZEROS: libc::c_int = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    let (start, len) = MAPPED.get();
    let page = start - start % rustix::param::page_size();
    // SAFETY: the kernel passes a valid `info`. The pages that are replaced belong to a mapping that outlives this
    // thread's view, and that unmaps them. Both calls are plain system calls.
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
        let mapping = Mapping::new(&file).unwrap();
        let view = mapping.view(100, 500_000).unwrap();
        let sum = || std::hint::black_box(view.as_ref()).iter().map(|byte| usize::from(*byte)).sum::<usize>();
        assert_eq!(sum(), 7 * 500_000);
        file.set_len(0).unwrap();
        assert_eq!(sum(), 0);
    }
}
