//! Removes the states of deleted topics, a few per tick.
//!
//! A topic that the image lacks is deleted, not new: the image that elects a coordinator is newer than every image in which
//! its predecessors have created a state.

use super::record::record;
use super::table::{Position, Table};
use crate::base::time::Time;
use crate::coordinators::coordinator::Environment;
use crate::coordinators::group::StateRecord;
use std::sync::Arc;

/// The states that one tick visits. Their tombstones fit one batch even with the longest group id.
pub(super) const STATES_PER_TICK: usize = 500;
/// The pause while the ISR or the disk allows no append.
const RETRY_MS: u64 = 1_000;

#[derive(Default)]
pub(super) struct Sweep {
    due_ms: Option<u64>,
    /// Where the current pass continues.
    next: Option<Position>,
    /// Whether a topic was deleted during that pass. Restarting instead could starve the last groups.
    repeats: bool,
}

impl Sweep {
    pub fn request(&mut self, now: Time) {
        self.due_ms.get_or_insert(now.ms());
        self.repeats = self.next.is_some();
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.due_ms
    }

    /// Takes a step if one is due, and returns its tombstones.
    pub fn tick(&mut self, now: Time, env: &Environment, table: &mut Table) -> Vec<StateRecord> {
        if self.due_ms.is_none_or(|due_ms| now.ms() < due_ms) {
            return Vec::new();
        }
        if !env.can_append() {
            self.due_ms = Some(now.ms() + RETRY_MS);
            return Vec::new();
        }
        let positions = table.positions(self.next.as_ref()).take(STATES_PER_TICK + 1);
        let mut visited: Vec<Position> = positions.map(|(group, key)| (Arc::clone(group), *key)).collect();
        self.next = if visited.len() > STATES_PER_TICK { visited.pop() } else { None };
        self.due_ms = (self.next.is_some() || std::mem::take(&mut self.repeats)).then(|| now.ms() + 1);
        visited.retain(|(_, key)| env.image.topic(key.topic).is_none());
        visited.iter().for_each(|(group, key)| table.remove(group, key));
        visited.iter().map(|(group, key)| record(now, group, key, None)).collect()
    }
}
