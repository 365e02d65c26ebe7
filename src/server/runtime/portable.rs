//! The executor for hosts without io_uring: a single-threaded tokio runtime, which waits in epoll.
//!
//! It keeps the rules of glommio that tasks rely on. A new task is polled inside its spawner, tasks that this thread wakes run
//! in that order, a wait for a descriptor sees its current state, and nothing runs after a panic.

use super::cancel::Cancelled;
use super::executor::PREEMPT;
use crate::clock::monotonic_ns;
use atomic_waker::AtomicWaker;
use futures_lite::FutureExt;
use futures_lite::future::{BoxedLocal, poll_once, yield_now};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{Context, Poll, Wake};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Builder, LocalOptions};

thread_local! {
    static IS_CURRENT: Cell<bool> = const { Cell::new(false) };
    /// When running tasks should yield, so that sockets and timers are checked.
    static SLICE_ENDS_NS: Cell<u64> = const { Cell::new(0) };
}

/// Whether the calling thread runs this executor.
#[inline]
pub(super) fn is_current() -> bool {
    IS_CURRENT.get()
}

/// Runs an executor on the calling thread until the future of `main` ends.
pub(super) fn run<F: Future + 'static>(main: impl FnOnce() -> F + 'static) -> io::Result<F::Output> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        // Finished commits and mail wake their tasks from other threads. By default a busy runtime takes one in 31 polls.
        .global_queue_interval(2)
        .on_thread_park(super::sleeps::count)
        .on_thread_unpark(start_slice)
        .build_local(LocalOptions::default())?;
    IS_CURRENT.set(true);
    start_slice();
    // As a task, because the future of `block_on` does not take its turn in the run queue.
    let output = runtime.block_on(runtime.spawn_local(async { Box::pin(main()).await }));
    drop(runtime);
    IS_CURRENT.set(false);
    Ok(output.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())))
}

fn start_slice() {
    SLICE_ENDS_NS.set(monotonic_ns() + PREEMPT.as_nanos() as u64);
}

pub(super) fn need_preempt() -> bool {
    monotonic_ns() >= SLICE_ENDS_NS.get()
}

/// Yields until sockets and timers have been checked.
pub(super) async fn yield_to_io() {
    tokio::task::yield_now().await;
    start_slice();
}

/// The waker of a task's first poll, before tokio knows the task. A future may keep it.
#[derive(Default)]
struct FirstWaker(AtomicWaker);

impl Wake for FirstWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

/// Polls a task once, and gives it to tokio unless it has ended.
pub(super) fn spawn(mut task: BoxedLocal<()>) {
    let first = Arc::new(FirstWaker::default());
    if task.poll(&mut Context::from_waker(&Arc::clone(&first).into())).is_ready() {
        return;
    }
    let forward = poll_fn(move |cx| {
        if Arc::strong_count(&first) > 1 {
            first.0.register(cx.waker());
        }
        Poll::Pending
    });
    tokio::task::spawn_local(async {
        // tokio would run the other tasks on, with state that is half changed.
        if AssertUnwindSafe(Cancelled::default().or(forward).or(task)).catch_unwind().await.is_err() {
            std::process::abort();
        }
    });
}

/// Waits until `fd` is ready for `interest`, or has an error.
///
/// tokio's events are edge-triggered, and it remembers one until it is told of `EWOULDBLOCK`. Callers read and write without
/// tokio, so poll(2) decides whether a remembered event still holds.
pub(super) async fn ready<T: AsFd + AsRawFd>(fd: &AsyncFd<T>, interest: Interest) -> io::Result<()> {
    let events = if interest.is_readable() { PollFlags::POLLIN } else { PollFlags::POLLOUT };
    let interest = interest | Interest::ERROR;
    if let Some(remembered) = poll_once(fd.ready(interest)).await {
        match poll(&mut [PollFd::new(fd.get_ref().as_fd(), events)], PollTimeout::ZERO) {
            // A signal interrupts it only if nothing is ready.
            Ok(0) | Err(nix::Error::EINTR) => remembered?.clear_ready(),
            result => {
                yield_now().await;
                return Ok(result.map(drop)?);
            }
        }
    }
    fd.ready(interest).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::blocking::{self, Lane, blocking_in};
    use crate::runtime::fd::{self, PollableFd};
    use crate::runtime::file::{DirectFile, allocate_dma_buffer};
    use crate::runtime::{oneshot, task, timer};
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;
    use std::rc::Rc;
    use std::time::Duration;

    #[test]
    fn a_wait_for_a_socket_sees_its_current_state() {
        run(async || {
            let (socket, mut peer) = UnixStream::pair().unwrap();
            let socket = PollableFd::new(socket).unwrap();
            peer.write_all(b"ab").unwrap();
            for _ in 0..2 {
                fd::writable(&socket).await.unwrap();
                fd::readable(&socket).await.unwrap();
                socket.get_ref().read_exact(&mut [0]).unwrap();
            }
            let early = async { panic!("it is empty: {:?}", fd::readable(&socket).await) };
            early.or(timer::sleep(Duration::from_millis(5))).await;
            drop(peer);
            fd::readable(&socket).await.unwrap();
        })
        .unwrap();
    }

    #[test]
    fn a_task_starts_inside_its_spawner_and_may_keep_its_first_waker() {
        run(async || {
            let ((send, mut kept), is_due) = (oneshot::local(), Rc::new(Cell::new(false)));
            let (mut send, due) = (Some(send), Rc::clone(&is_due));
            let ended = task::spawn_detached(poll_fn(move |cx| {
                send.take().map(|send| send.send(cx.waker().clone()));
                if due.get() { Poll::Ready(()) } else { Poll::Pending }
            }));
            let first = kept.try_recv().unwrap().expect("it has been polled");
            yield_to_io().await;
            is_due.set(true);
            first.wake();
            ended.await;
        })
        .unwrap();
    }

    #[test]
    fn a_commit_does_not_wait_behind_other_jobs() {
        run(async || {
            let mut releases = Vec::new();
            for lane in [Lane::Wal, Lane::Direct, Lane::Store, Lane::Read, Lane::General].repeat(30) {
                let (release, released) = std::sync::mpsc::channel::<()>();
                releases.push(release);
                task::spawn(blocking_in(lane, move || assert!(released.recv().is_err())));
            }
            let wal = tempfile::NamedTempFile::new().unwrap();
            let file = DirectFile::open(wal.path(), libc::O_DSYNC, 0).await.unwrap();
            let mut buffer = allocate_dma_buffer(8192);
            buffer.as_bytes_mut().fill(7);
            buffer.trim_to_size(4096);
            assert_eq!(file.write_at(Rc::new(buffer), 0).await.unwrap(), 4096);
            assert_eq!(std::fs::read(wal.path()).unwrap(), [7; 4096]);
            drop(releases);
            blocking::finish().await;
        })
        .unwrap();
    }
}
