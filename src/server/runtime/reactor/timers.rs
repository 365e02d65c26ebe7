//! The deadlines of an executor's sleeping tasks. The earliest is the timeout of the driver's sleep, so none costs a system call.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A deadline in ns, and a number that makes it unique.
type Key = (u64, u64);

#[derive(Default)]
pub(super) struct Timers {
    pending: RefCell<BTreeMap<Key, Waker>>,
    last_number: Cell<u64>,
}

impl Timers {
    /// Dropping the future removes the deadline.
    pub(super) async fn sleep_until(&self, deadline_ns: u64) {
        struct Pending<'a>(&'a Timers, Key);
        impl Drop for Pending<'_> {
            fn drop(&mut self) {
                let _waker = self.0.pending.borrow_mut().remove(&self.1);
            }
        }
        self.last_number.update(|number| number + 1);
        let timer = Pending(self, (deadline_ns, self.last_number.get()));
        self.pending.borrow_mut().insert(timer.1, Waker::noop().clone());
        poll_fn(|cx| match self.pending.borrow_mut().get_mut(&timer.1) {
            Some(waker) => {
                waker.clone_from(cx.waker());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.pending.borrow().first_key_value().map(|((deadline_ns, _), _)| *deadline_ns)
    }

    /// Appends the wakers of the tasks whose deadline has passed.
    pub(super) fn collect(&self, now_ns: u64, wakers: &mut Vec<Waker>) {
        let mut pending = self.pending.borrow_mut();
        while let Some(first) = pending.first_entry().filter(|first| first.key().0 <= now_ns) {
            wakers.push(first.remove());
        }
    }
}
