//! Decides how the files in the trash are freed, and how urgent that is.
//!
//! ```text
//! SyncSource -> SyncTrash -> Check -> Truncate, until empty -> Unlink
//!                              `-- still in use after a minute --^
//! ```
//!
//! Both syncs come first, or a crash could leave a truncated file under its old name. An unlink is always safe: the
//! kernel keeps the blocks for the remaining users. A small file is only unlinked.
//!
//! Contract of [`TrashQueue`]: [`add`](TrashQueue::add) a file once it is in the trash. Carry out one [`Task`] at a
//! time, report its [`Outcome`] to [`finish`](TrashQueue::finish), and [pause](pause_ns).

use super::{LOADED_PART, Operation, PERIOD_NS, gain};
use ringlog_storage::background::Debt;
use std::collections::BTreeMap;

/// The largest truncation on a busy device without debt. Journaled file systems discard after the sync has returned, so the
/// scheduler can underestimate the cost.
const STEP_BYTES: u64 = 1 << 20;
/// After this long, the last reader frees the file by closing it.
const READER_WAIT_MS_MAX: u64 = 60_000;
/// Further files are not taken, so the caller unlinks them.
const FILES_MAX: usize = 1 << 16;
/// Files are freed without pacing to keep this much headroom. It lasts from one sample of the free space to the next.
const HEADROOM_BYTES_MIN: u64 = 256 << 20;
/// Files that enter an empty trash within this time are one deletion. Its size does not count as growth.
const BURST_MS: u64 = 10_000;
/// Debt rises with the trash's growth, over this range of the oldest file's age...
const DEBT_AGE_MS: (u64, u64) = (600_000, 3_600_000);
/// ... and of the trash's percentage of the headroom.
const DEBT_HEADROOM_PERCENT: (u64, u64) = (50, 90);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Sync the directory that the file came from.
    SyncSource,
    SyncTrash,
    /// Check that the file has no reader, mapping or other link.
    Check,
    Truncate,
    Unlink,
}

/// A file and its next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    pub id: u64,
    /// The directory that the file came from.
    pub source: String,
    /// The bytes that are left.
    pub bytes: u64,
    pub step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// A truncation has freed this many bytes.
    Freed(u64),
    InUse,
    /// The file cannot be truncated.
    Failed,
}

struct Entry {
    task: Task,
    added_ms: u64,
    ready_ms: u64,
}

#[derive(Default)]
pub struct TrashQueue {
    files: BTreeMap<u64, Entry>,
    next_id: u64,
    bytes: u64,
    burst_end_ms: u64,
    /// The smallest size since the burst ended.
    baseline_bytes: u64,
}

impl TrashQueue {
    /// An id for a new file, unless the trash is full.
    pub fn reserve_id(&mut self) -> Option<u64> {
        self.next_id += 1;
        (self.files.len() < FILES_MAX).then_some(self.next_id - 1)
    }

    /// `id` is reserved, or that of a file which an earlier process left.
    pub fn add(&mut self, now_ms: u64, id: u64, source: String, bytes: u64) {
        if self.files.is_empty() {
            self.burst_end_ms = now_ms + BURST_MS;
        }
        let step = if bytes < large_file_bytes() { Step::Unlink } else { Step::SyncSource };
        let entry = Entry { task: Task { id, source, bytes, step }, added_ms: now_ms, ready_ms: now_ms };
        self.bytes += bytes;
        self.bytes -= self.files.insert(id, entry).map_or(0, |replaced| replaced.task.bytes);
        self.next_id = self.next_id.max(id + 1);
        if now_ms < self.burst_end_ms {
            self.baseline_bytes = self.bytes;
        }
    }

    /// The task of the oldest file that does not wait for a reader.
    #[must_use]
    pub fn next_task(&self, now_ms: u64) -> Option<Task> {
        self.files.values().find(|entry| entry.ready_ms <= now_ms).map(|entry| entry.task.clone())
    }

    #[must_use]
    pub fn task(&self, id: u64) -> Option<Task> {
        self.files.get(&id).map(|entry| entry.task.clone())
    }

    #[must_use]
    pub fn oldest(&self) -> Option<u64> {
        self.files.keys().next().copied()
    }

    pub fn finish(&mut self, now_ms: u64, id: u64, outcome: Outcome) {
        let entry = self.files.get_mut(&id).expect("only its last task removes a file");
        let task = &mut entry.task;
        match (task.step, outcome) {
            (Step::Unlink, _) => {
                self.bytes -= task.bytes;
                self.files.remove(&id);
            }
            (Step::SyncSource, Outcome::Done) => task.step = Step::SyncTrash,
            (Step::SyncTrash, Outcome::Done) => task.step = Step::Check,
            (Step::Check, Outcome::Done) => task.step = Step::Truncate,
            (Step::Check, Outcome::InUse) if now_ms < entry.added_ms + READER_WAIT_MS_MAX => {
                entry.ready_ms = now_ms + PERIOD_NS / 1_000_000;
            }
            (Step::Truncate, Outcome::Freed(bytes)) => {
                task.bytes -= bytes;
                self.bytes -= bytes;
                if task.bytes == 0 {
                    task.step = Step::Unlink;
                }
            }
            _ => task.step = Step::Unlink,
        }
        self.baseline_bytes = self.baseline_bytes.min(self.bytes);
    }

    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// `headroom` is what can be written before produce is refused, the trash included.
    #[must_use]
    pub fn debt(&self, now_ms: u64, headroom: u64) -> Debt {
        let Some(oldest) = self.files.values().next() else { return Debt::NONE };
        let over = |value, (from, to)| Debt::between(value, from, to);
        gain::growth_debt(self.bytes - self.baseline_bytes)
            .max(over(now_ms.saturating_sub(oldest.added_ms), DEBT_AGE_MS))
            .max(over(self.bytes * 100 / headroom.max(1), DEBT_HEADROOM_PERCENT))
    }
}

/// The most that the trash may hold of this headroom. The rest must be freed at once.
#[must_use]
pub fn bytes_max(headroom: u64) -> u64 {
    headroom.saturating_sub(HEADROOM_BYTES_MIN)
}

/// Freeing a smaller file at once delays a commit no more than one truncation does.
#[must_use]
pub fn large_file_bytes() -> u64 {
    Operation::Free.piece_bytes().0
}

/// The most bytes that one truncation frees.
#[must_use]
pub fn step_bytes_max(is_busy: bool, debt: Debt) -> u64 {
    STEP_BYTES * if is_busy { debt } else { Debt::FULL }.factor().round() as u64
}

/// The pause after a step that took `took_ns`. A stall of the drive does not lengthen it without bound.
///
/// A step takes as long as several turns of a flush. So equal turns would leave the flushes behind, and their debt would then
/// saturate the drive.
#[must_use]
pub fn pause_ns(took_ns: u64, is_loaded: bool, debt: Debt) -> u64 {
    let part = if is_loaded { LOADED_PART as f64 / debt.factor() } else { 1.0 };
    ((took_ns as f64 * (part - 1.0)) as u64).min(PERIOD_NS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn add(queue: &mut TrashQueue, now_ms: u64, bytes: u64) {
        let id = queue.reserve_id().unwrap();
        queue.add(now_ms, id, String::new(), bytes);
    }

    fn step(queue: &mut TrashQueue, now_ms: u64, outcome: Outcome) -> (u64, Step) {
        let task = queue.next_task(now_ms).unwrap();
        queue.finish(now_ms, task.id, outcome);
        (task.id, task.step)
    }

    #[test]
    fn a_file_in_use_holds_up_no_other_and_is_never_truncated() {
        let mut queue = TrashQueue::default();
        add(&mut queue, 0, GIB);
        add(&mut queue, 0, 1);
        let steps = [Outcome::Done, Outcome::Done, Outcome::InUse, Outcome::Done]
            .map(|outcome| step(&mut queue, 0, outcome));
        assert_eq!(steps, [(0, Step::SyncSource), (0, Step::SyncTrash), (0, Step::Check), (1, Step::Unlink)]);
        assert_eq!(queue.next_task(PERIOD_NS / 1_000_000 - 1), None);
        assert_eq!(step(&mut queue, READER_WAIT_MS_MAX, Outcome::InUse), (0, Step::Check));
        assert_eq!(step(&mut queue, READER_WAIT_MS_MAX, Outcome::Done), (0, Step::Unlink));
        assert_eq!((queue.bytes(), queue.oldest()), (0, None));
    }

    #[test]
    fn one_deletion_has_debt_only_if_it_is_old_or_space_is_short() {
        let mut queue = TrashQueue::default();
        assert_eq!(queue.debt(0, 0), Debt::NONE);
        (0..100).for_each(|now_ms| add(&mut queue, now_ms, GIB));
        let debts = [200, 170, 130, 100].map(|headroom| queue.debt(60_000, headroom * GIB));
        assert!(debts.is_sorted_by(|a, b| a < b));
        assert_eq!((debts[0], debts[3]), (Debt::NONE, Debt::FULL));
        assert_eq!(queue.debt(DEBT_AGE_MS.1, u64::MAX), Debt::FULL);
    }

    #[test]
    fn saturating_producers_do_not_outrun_deletion() {
        let mut queue = TrashQueue::default();
        // 1 GiB expires each second, and a step takes 10 ms.
        let mut ready_ms = 0;
        for now_ms in 0..300_000 {
            if now_ms % 1_000 == 0 {
                add(&mut queue, now_ms, GIB);
            }
            if now_ms >= ready_ms {
                let (task, debt) = (queue.next_task(now_ms).unwrap(), queue.debt(now_ms, u64::MAX));
                let freed = Outcome::Freed(task.bytes.min(step_bytes_max(true, debt)));
                step(&mut queue, now_ms, if task.step == Step::Truncate { freed } else { Outcome::Done });
                ready_ms = now_ms + 10 + pause_ns(10_000_000, true, debt) / 1_000_000;
            }
            assert!(queue.bytes() < 18 * GIB);
        }
        assert_eq!([true, false].map(|is_busy| step_bytes_max(is_busy, Debt::NONE)), [MIB, 64 * MIB]);
    }

    #[test]
    fn without_debt_deletion_leaves_most_of_a_loaded_drive_to_flushes() {
        for (took_ms, is_loaded, debt, pause_ms) in [
            (5, true, Debt::NONE, 45),
            (5, true, Debt(85), 8),
            (5, true, Debt::FULL, 0),
            (5, false, Debt::NONE, 0),
            (5_000, true, Debt::NONE, 200),
        ] {
            assert_eq!((pause_ns(took_ms * 1_000_000, is_loaded, debt) + 500_000) / 1_000_000, pause_ms);
        }
    }

    #[test]
    fn ids_follow_the_inherited_ones_until_the_trash_is_full() {
        let mut queue = TrashQueue::default();
        queue.add(0, 7, String::new(), 1);
        assert_eq!(queue.reserve_id(), Some(8));
        (1..FILES_MAX).for_each(|_| add(&mut queue, 0, 1));
        assert_eq!(queue.reserve_id(), None);
    }
}
