//! A reusable context of liblz4's frame decoder. The `lz4` crate's own decoder allocates one for each stream, and copies
//! its input.

use lz4::liblz4::{
    LZ4F_VERSION, LZ4F_createDecompressionContext, LZ4F_decompress, LZ4F_freeDecompressionContext,
    LZ4FDecompressionContext, check_error,
};
use std::{io, ptr};

/// The shortest frame header.
const HEADER_BYTES_MIN: usize = 7;

/// After an error, or in the middle of a frame, it cannot be used for another frame.
pub(super) struct Lz4Context {
    context: LZ4FDecompressionContext,
    /// The input that liblz4 wants next: one block and the next block's header. Zero between frames.
    wanted_bytes: usize,
}

impl Lz4Context {
    pub fn new() -> Lz4Context {
        let mut context = LZ4FDecompressionContext(ptr::null_mut());
        // SAFETY: the call only writes the new context's address.
        check_error(unsafe { LZ4F_createDecompressionContext(&mut context, LZ4F_VERSION) })
            .expect("there is memory for a context");
        Lz4Context { context, wanted_bytes: 0 }
    }

    /// Decompresses at most one block. Returns the bytes read, the bytes written, and whether the frame has ended.
    pub fn decompress(&mut self, input: &[u8], output: &mut [u8]) -> io::Result<(usize, usize, bool)> {
        // Given more, liblz4 would decompress the next block into a buffer of its own, and copy it later.
        let wanted = if self.wanted_bytes == 0 { HEADER_BYTES_MIN } else { self.wanted_bytes };
        let (mut read, mut written) = (input.len().min(wanted), output.len());
        // SAFETY: the context is live, and both lengths are within their slices. Without options, liblz4 keeps no pointer
        // into either slice that it would follow in a later call.
        self.wanted_bytes = check_error(unsafe {
            LZ4F_decompress(
                self.context,
                output.as_mut_ptr(),
                &mut written,
                input.as_ptr(),
                &mut read,
                ptr::null(),
            )
        })?;
        Ok((read, written, self.wanted_bytes == 0))
    }
}

impl Drop for Lz4Context {
    fn drop(&mut self) {
        // SAFETY: the context is live, and this is its only owner.
        unsafe { LZ4F_freeDecompressionContext(self.context) };
    }
}
