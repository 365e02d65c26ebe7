//! The receive buffers that all sockets of a shard share.
//!
//! A batch for another shard stays where it was received: the shard lends a slice of the buffer, and reads into another
//! buffer until every slice is dropped. A slice keeps the whole buffer in use, so the number of buffers is fixed. The last
//! one is never lent, which lets the shard go on reading, and copying, while another shard stalls.

use super::connection::SCRATCH_BYTES;
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::ops::Range;
use std::sync::Arc;

/// The most buffers of a shard. They are allocated when they are first needed.
pub(super) const BUFFERS_MAX: usize = 4;
/// A smaller batch is cheaper to copy than to keep a buffer for.
const LENT_BYTES_MIN: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Scratch {
    buffers: RefCell<Vec<Arc<[u8]>>>,
    /// The buffer of the latest read.
    current: Cell<usize>,
}

/// A slice of a buffer. Any thread may hold it.
pub(super) struct Lent {
    buffer: Arc<[u8]>,
    range: Range<usize>,
}

impl Lent {
    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[self.range.clone()]
    }
}

impl Scratch {
    /// A buffer of [`SCRATCH_BYTES`] that has no lent slice.
    pub fn borrow_mut(&self) -> RefMut<'_, [u8]> {
        RefMut::map(self.buffers.borrow_mut(), |buffers| {
            let free =
                buffers.iter().position(|buffer| Arc::strong_count(buffer) == 1).unwrap_or_else(|| {
                    assert!(buffers.len() < BUFFERS_MAX, "the last buffer is never lent");
                    buffers.push(vec![0; SCRATCH_BYTES].into());
                    buffers.len() - 1
                });
            self.current.set(free);
            Arc::get_mut(&mut buffers[free]).expect("only this shard lends slices")
        })
    }

    /// Calls `read` with a buffer, and returns the bytes that it has filled. Slices of them can be lent.
    #[inline]
    pub fn fill<E>(&self, read: impl FnOnce(&mut [u8]) -> Result<usize, E>) -> Result<Ref<'_, [u8]>, E> {
        let count = read(&mut self.borrow_mut())?;
        Ok(Ref::map(self.buffers.borrow(), |buffers| &buffers[self.current.get()][..count]))
    }

    /// Lends `bytes` if they lie in the buffer of the latest read. With `None` the caller must copy them.
    pub fn lend(&self, bytes: &[u8]) -> Option<Lent> {
        if bytes.len() < LENT_BYTES_MIN || self.current.get() == BUFFERS_MAX - 1 {
            return None;
        }
        let buffers = self.buffers.borrow();
        let buffer = buffers.get(self.current.get())?;
        let start = bytes.as_ptr().addr().checked_sub(buffer.as_ptr().addr())?;
        let range = start..start + bytes.len();
        (range.end <= buffer.len()).then(|| Lent { buffer: Arc::clone(buffer), range })
    }

    /// The number of buffers that have a lent slice.
    #[cfg(test)]
    pub fn lent_buffers(&self) -> usize {
        self.buffers.borrow().iter().filter(|buffer| Arc::strong_count(buffer) > 1).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Receives a buffer full of `byte`, and tries to lend two slices of it.
    fn receive(scratch: &Scratch, byte: u8) -> Vec<Lent> {
        let read = |buffer: &mut [u8]| {
            buffer.fill(byte);
            Ok::<_, ()>(buffer.len())
        };
        let received = scratch.fill(read).unwrap();
        [&received[1..][..LENT_BYTES_MIN], &received[SCRATCH_BYTES - LENT_BYTES_MIN..]]
            .into_iter()
            .filter_map(|bytes| scratch.lend(bytes))
            .collect()
    }

    #[test]
    fn a_buffer_is_reused_only_after_its_last_slice_is_dropped() {
        let scratch = Scratch::default();
        let mut lent: Vec<Vec<Lent>> = (0..10).map(|byte| receive(&scratch, byte)).collect();
        assert_eq!(lent.iter().map(Vec::len).collect::<Vec<_>>(), [2, 2, 2, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(scratch.buffers.borrow().len(), BUFFERS_MAX);

        lent[1].pop();
        assert!(receive(&scratch, 10).is_empty(), "one slice still holds the second buffer");
        for (byte, slices) in (0..).zip(&lent) {
            slices.iter().for_each(|slice| assert_eq!(slice.as_bytes(), [byte; LENT_BYTES_MIN]));
        }
        lent[1].pop();
        assert_eq!(receive(&scratch, 11).len(), 2);
    }

    #[test]
    fn small_slices_and_other_memory_are_not_lent() {
        let (scratch, other) = (Scratch::default(), vec![0; LENT_BYTES_MIN]);
        assert!(scratch.lend(&other).is_none());
        let received = scratch.fill(|buffer| Ok::<_, ()>(buffer.len())).unwrap();
        assert!(scratch.lend(&other).is_none() && scratch.lend(&received[..LENT_BYTES_MIN - 1]).is_none());
        assert_eq!(scratch.lent_buffers(), 0);
    }
}
