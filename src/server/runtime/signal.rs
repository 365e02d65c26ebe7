//! A wake-up for one task, within one executor.

use std::cell::Cell;
use std::task::{Poll, Waker};

/// A flag that one task waits for and other tasks set.
#[derive(Default)]
pub struct Signal {
    set: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

impl Signal {
    /// Sets it.
    pub fn set(&self) {
        self.set.set(true);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Clears it.
    pub(crate) fn clear(&self) {
        self.set.set(false);
    }

    /// Waits until it is set, and clears it.
    pub async fn wait(&self) {
        std::future::poll_fn(|cx| {
            if self.set.take() {
                return Poll::Ready(());
            }
            self.waker.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }
}
