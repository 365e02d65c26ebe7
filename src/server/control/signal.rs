//! What the tasks of the control executor tell its loop.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A queue with one receiver, on one executor. Who fills it bounds it.
pub struct Inbox<T> {
    items: RefCell<VecDeque<T>>,
    waker: Cell<Option<Waker>>,
}

impl<T> Default for Inbox<T> {
    fn default() -> Inbox<T> {
        Inbox { items: RefCell::default(), waker: Cell::default() }
    }
}

impl<T> Inbox<T> {
    /// Puts an item in and wakes the receiver.
    pub fn push(&self, item: T) {
        self.items.borrow_mut().push_back(item);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Takes the next item, if there is one.
    pub fn try_next(&self) -> Option<T> {
        self.items.borrow_mut().pop_front()
    }

    /// Waits for the next item. Nothing is lost where the wait is given up.
    pub async fn next(&self) -> T {
        poll_fn(|cx| match self.try_next() {
            Some(item) => Poll::Ready(item),
            None => {
                self.waker.set(Some(cx.waker().clone()));
                Poll::Pending
            }
        })
        .await
    }
}
