//! A file's pages in the page cache. It is worse than the kernel's: a direct write leaves its pages stale.

use std::collections::BTreeMap;

const PAGE_BYTES: usize = 4096;

/// By page number.
#[derive(Default)]
pub struct PageCache(BTreeMap<usize, Vec<u8>>);

impl PageCache {
    /// Fills `buffer` from a position within `file`, and caches the pages that were missing.
    pub fn read(&mut self, file: &[u8], mut position: usize, mut buffer: &mut [u8]) {
        while !buffer.is_empty() {
            let (number, skipped) = (position / PAGE_BYTES, position % PAGE_BYTES);
            let page = self.0.entry(number).or_insert_with(|| {
                let mut page = file[number * PAGE_BYTES..file.len().min((number + 1) * PAGE_BYTES)].to_vec();
                page.resize(PAGE_BYTES, 0);
                page
            });
            let part = buffer.split_off_mut(..buffer.len().min(PAGE_BYTES - skipped)).expect("it fits");
            part.copy_from_slice(&page[skipped..][..part.len()]);
            position += part.len();
        }
    }

    pub fn truncate(&mut self, len: usize) {
        self.0.split_off(&len.div_ceil(PAGE_BYTES));
    }

    pub fn clear(&mut self) {
        self.0.clear();
    }
}
