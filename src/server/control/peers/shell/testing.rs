//! What tests know of the shell: its clock can be put forward.

use super::Shell;

impl Shell {
    /// Lets the machines believe that time has passed.
    pub(in crate::control::peers) fn skip(&self, ms: u64) {
        self.ahead_ms.set(self.ahead_ms.get() + ms);
        self.skipped_ms.set(self.now_ms());
        self.timer.set();
    }

    /// Whether everything that time asked for was done, and every ping answered.
    pub(in crate::control::peers) fn is_at_peace(&self) -> bool {
        let dialled = self.dialled.borrow().values().any(|dialled| dialled.pings.is_waiting());
        let accepted = self.accepted.borrow().values().any(|accepted| accepted.pings.is_waiting());
        self.has_looked() && !dialled && !accepted
    }

    /// Whether it was looked what time asks for since time was skipped.
    pub(in crate::control::peers) fn has_looked(&self) -> bool {
        self.looked_ms.get() >= self.skipped_ms.get()
    }
}
