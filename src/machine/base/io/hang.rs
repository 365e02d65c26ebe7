//! Whether a drive's reads hang. A drive without writes shows it in no other way.

/// A drive hangs while one read has been at it for this long. A retry of a bad sector can take that long too.
const HANG_MS: u64 = 5_000;

/// The start times of the reads that are at one drive, oldest first. There is at most one for each worker thread.
#[derive(Debug, Default)]
pub struct RunningReads(Vec<u64>);

impl RunningReads {
    pub fn begin(&mut self, now_ms: u64) {
        self.0.insert(self.0.partition_point(|began_ms| *began_ms <= now_ms), now_ms);
    }

    pub fn end(&mut self, began_ms: u64) {
        let at = self.0.binary_search(&began_ms).expect("a read ends once");
        self.0.remove(at);
    }

    /// From when the drive counts as hung, unless its oldest read ends first.
    #[must_use]
    pub fn hung_from_ms(&self) -> Option<u64> {
        self.0.first().map(|began_ms| began_ms + HANG_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_read_decides_whatever_completes_beside_it() {
        let mut reads = RunningReads::default();
        [20, 10, 20].into_iter().for_each(|now_ms| reads.begin(now_ms));
        let after = [20, 10, 20].map(|began_ms| {
            reads.end(began_ms);
            reads.hung_from_ms()
        });
        assert_eq!(after, [Some(10 + HANG_MS), Some(20 + HANG_MS), None]);
    }
}
