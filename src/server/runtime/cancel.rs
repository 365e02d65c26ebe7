//! Ends the remaining tasks of an executor. A waiting task owns the state that holds its waker, so glommio never frees it.

use super::watchdog::Pulse;
use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

#[derive(Default)]
struct Tasks {
    /// After a panic they are leaked: a waker must not be dropped once its executor is gone.
    wakers: ManuallyDrop<Vec<Option<Waker>>>,
    free_slots: Vec<usize>,
    is_cancelled: bool,
}

thread_local! {
    static TASKS: RefCell<Tasks> = RefCell::default();
}

/// Resolves once [`cancel_all`] runs. It must be polled with its task's own waker.
#[derive(Default)]
pub(super) struct Cancelled {
    slot: Option<usize>,
}

impl Future for Cancelled {
    type Output = ();

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        TASKS.with_borrow_mut(|tasks| {
            if tasks.is_cancelled {
                return Poll::Ready(());
            }
            if self.slot.is_none() {
                let slot = tasks.free_slots.pop().unwrap_or_else(|| {
                    tasks.wakers.push(None);
                    tasks.wakers.len() - 1
                });
                (tasks.wakers[slot], self.slot) = (Some(cx.waker().clone()), Some(slot));
            }
            Poll::Pending
        })
    }
}

impl Drop for Cancelled {
    fn drop(&mut self) {
        let Some(slot) = self.slot else { return };
        // The table may be gone if the thread is ending.
        let _waker = TASKS.try_with(|tasks| {
            let mut tasks = tasks.borrow_mut();
            tasks.free_slots.push(slot);
            tasks.wakers[slot].take()
        });
    }
}

/// Drops every task of this executor without polling its work again.
pub(crate) async fn cancel_all(pulse: &Pulse) {
    pulse.register();
    let wakers: Vec<Waker> = TASKS.with_borrow_mut(|tasks| {
        tasks.is_cancelled = true;
        tasks.wakers.iter().flatten().cloned().collect()
    });
    wakers.into_iter().for_each(Waker::wake);
    while TASKS.with_borrow(|tasks| tasks.free_slots.len() < tasks.wakers.len()) {
        futures_lite::future::yield_now().await;
    }
    TASKS.with_borrow_mut(|tasks| *tasks.wakers = Vec::new());
    // glommio closes dropped files in its next I/O cycle.
    super::timer::sleep(Duration::from_millis(1)).await;
    pulse.leave();
}
