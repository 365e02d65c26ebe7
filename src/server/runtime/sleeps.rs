//! Counts an executor's sleeps, so that other blocking of its thread can be told from them.

use std::cell::Cell;

thread_local! {
    static SLEEPS: Cell<u64> = const { Cell::new(0) };
}

/// The calling thread's executor is about to sleep for lack of work.
#[inline]
pub(super) fn count() {
    SLEEPS.set(SLEEPS.get() + 1);
}

/// How often the calling thread's executor has done so.
pub(crate) fn total() -> u64 {
    SLEEPS.get()
}
