//! A pass over a list of logs, in steps. After each step but the last, an empty job ends the shard's turn.

use crate::job::Work;
use crate::store::jobs::{Jobs, Out};
use std::ops::Range;

/// The most logs in one step. Each takes less than a microsecond.
const STEP_LOGS: usize = 1024;

pub(in crate::store) struct Pass {
    pub step_logs: usize,
    /// Where the next step begins.
    pub(super) next: usize,
    /// The empty job is outstanding.
    pub(super) is_paused: bool,
}

impl Pass {
    pub(super) fn new() -> Pass {
        Pass { step_logs: STEP_LOGS, next: 0, is_paused: false }
    }

    /// The positions of the next step in a list of `len` logs.
    pub(super) fn step(&mut self, len: usize) -> Range<usize> {
        let start = self.next.min(len);
        self.next = len.min(start + self.step_logs);
        start..self.next
    }

    /// Returns whether the pass is complete, and pauses it otherwise.
    pub(super) fn end_step(&mut self, len: usize, jobs: &mut Jobs) -> bool {
        self.is_paused = self.next < len;
        if self.is_paused {
            jobs.start(Work::Yield, Out::Cycle);
        } else {
            self.next = 0;
        }
        !self.is_paused
    }
}
