//! The checkpoint files of a shard: a base, and the deltas after it.

use crate::checkpoint::Kind;
use crate::layout;

pub(super) struct Chain {
    pub generation: u64,
    pub shard: u32,
    /// The number of the oldest file. The next base replaces all files.
    pub first: u64,
    /// The number of the next file.
    pub next: u64,
    pub deltas: u64,
    pub deltas_max: u64,
    /// An estimate for all deltas since the base.
    pub delta_bytes: usize,
    /// A move is writing the next file.
    pub is_lent: bool,
}

impl Chain {
    pub fn path(&self, sequence: u64) -> String {
        layout::checkpoint_file(self.generation, self.shard, sequence)
    }

    /// The files that the next checkpoint makes obsolete.
    pub fn replaced_by(&self, kind: Kind) -> Vec<String> {
        match kind {
            Kind::Base => (self.first..self.next).map(|sequence| self.path(sequence)).collect(),
            Kind::Delta => Vec::new(),
        }
    }

    pub fn push(&mut self, kind: Kind) {
        match kind {
            Kind::Base => (self.first, self.deltas, self.delta_bytes) = (self.next, 0, 0),
            Kind::Delta => self.deltas += 1,
        }
        self.next += 1;
    }
}
