//! Spawning and scheduling the tasks of one executor.
//!
//! No function here returns glommio's `JoinHandle`. In glommio 0.12 a thread that drops the last waker of a task lowers the
//! reference count to zero and then raises it again. If the handle is dropped in between, the task is freed twice.

use super::cancel::Cancelled;
use super::{oneshot, portable};
use crate::clock::monotonic_ns;

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

thread_local! {
    static POLLS: Cell<u64> = const { Cell::new(0) };
}

/// How often this thread's tasks have been polled.
pub(super) fn polls() -> u64 {
    POLLS.get()
}

/// Counts the polls of a task. The reactor relies on that for every task, including an executor's first.
pub(super) fn counted<T>(task: impl Future<Output = T>) -> impl Future<Output = T> {
    let count = poll_fn(|_| {
        POLLS.set(POLLS.get() + 1);
        Poll::Pending
    });
    futures_lite::future::or(count, task)
}

/// Starts a task, and polls it at once, inside the caller. A caller that holds a borrow or has unfinished state uses
/// [`begin_later`].
#[inline]
#[expect(clippy::disallowed_methods, reason = "this is the wrapper")]
pub(crate) fn spawn(task: impl Future<Output = ()> + 'static) {
    if portable::is_current() {
        return portable::spawn(Box::pin(task));
    }
    glommio::spawn_local(counted(futures_lite::future::or(Cancelled::default(), task))).detach();
}

/// Starts a task that first runs after the caller has yielded.
pub fn begin_later(task: impl Future<Output = ()> + 'static) {
    spawn(async move {
        futures_lite::future::yield_now().await;
        task.await;
    });
}

/// Runs `work` in a task of its own, also if the returned future is dropped, and resolves to its output.
pub(crate) fn spawn_detached<T: 'static>(work: impl Future<Output = T> + 'static) -> impl Future<Output = T> {
    let (sender, output) = oneshot::local();
    spawn(async move { drop(sender.send(work.await)) });
    async move { output.await.expect("a detached task ends only with its executor") }
}

/// Whether the running task has used up its time slice.
#[inline]
pub(crate) fn need_preempt() -> bool {
    if portable::is_current() { portable::need_preempt() } else { glommio::executor().need_preempt() }
}

/// Lets I/O and other tasks run if the time slice is used up.
#[inline]
pub(crate) async fn yield_if_needed() {
    if !portable::is_current() {
        glommio::yield_if_needed().await;
    } else if portable::need_preempt() {
        portable::yield_to_io().await;
    }
}

/// Lets I/O and other tasks run between two steps of long work.
pub(crate) async fn yield_to_io() {
    if portable::is_current() {
        portable::yield_to_io().await;
    } else {
        futures_lite::future::yield_now().await;
    }
}

/// Divides a long loop into short turns. [`yield_if_needed`] allows 10 ms, which requests should not wait for background work.
pub(crate) struct TimeSlice {
    ends_ns: u64,
}

impl TimeSlice {
    const LENGTH_NS: u64 = 250_000;

    pub(crate) fn start() -> TimeSlice {
        TimeSlice { ends_ns: monotonic_ns() + Self::LENGTH_NS }
    }

    pub(crate) async fn yield_if_over(&mut self) {
        if monotonic_ns() >= self.ends_ns {
            yield_to_io().await;
            *self = TimeSlice::start();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use std::cell::RefCell;
    use std::rc::Rc;

    #[test]
    fn it_meets_nothing_of_who_spawns_it() {
        let run = || async {
            let said = Rc::new(RefCell::new(Vec::new()));
            {
                let mut borrowed = said.borrow_mut();
                let to = Rc::clone(&said);
                begin_later(async move { to.borrow_mut().push("the task") });
                borrowed.push("who spawns it");
            }
            while said.borrow().len() < 2 {
                futures_lite::future::yield_now().await;
            }
            said.take()
        };

        assert_eq!(crate::runtime::executor::run(run()), ["who spawns it", "the task"]);
    }
}
