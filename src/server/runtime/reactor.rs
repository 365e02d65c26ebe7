//! An executor's own io_uring, in which it sleeps.
//!
//! Each sleep of a glommio-ng 0.12 executor costs seven system calls: it sets and cancels two timers, links its rings and
//! calls `membarrier`, which interrupts every core that runs a thread of the process. None of that can be configured. So an
//! executor keeps its own timers, and submits socket polls and foreground writes to a ring of its own.
//! One task, the *driver*, runs when no other task can. It submits and sleeps in a single `io_uring_enter`,
//! and wakes the tasks whose operations have completed.
//!
//! glommio's reactor then runs only when its preemption timer fires. Two kinds of future depend on that reactor, and the
//! runtime wraps them. Without the wrapper they still complete, but up to twice [`SLEEP_MAX`] late.
//!
//! | future | wrapper | effect |
//! |---|---|---|
//! | woken by another thread | [`remote_waker`] | the wake-up goes to the driver |
//! | glommio's files | [`on_glommio`] | the executor sleeps in glommio until it completes |
//!
//! On a thread without a reactor, every function here falls back to glommio.
//!
//! | file | what it does |
//! |---|---|
//! | `ring` | the io_uring and the operations in it |
//! | `timers` | the deadlines of sleeping tasks |
//! | `remote` | wake-ups from other threads |

mod remote;
mod ring;
#[cfg(test)]
mod tests;
mod timers;

use super::file::DmaBuffer;
use super::signal::Signal;
use super::task::{self, begin_later};
use super::watchdog::Pulse;
use crate::clock::monotonic_ns;
use futures_lite::FutureExt;
use glommio::GlommioError;
use glommio::io::{DmaFile, PollState, PollableFd};
use remote::RemoteWakes;
pub(crate) use ring::VectoredWrite;
use ring::{OperationId, Ring};
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;
use timers::Timers;

/// The longest sleep in the own ring.
const SLEEP_MAX: Duration = Duration::from_millis(250);
/// While other tasks stay runnable, the driver submits and collects at this interval.
const BUSY_POLL_NS: u64 = 1_000_000;

thread_local! {
    static CURRENT: RefCell<Option<Rc<Reactor>>> = const { RefCell::new(None) };
}

struct Reactor {
    ring: RefCell<Ring>,
    remote: Arc<RemoteWakes>,
    timers: Timers,
    /// Set when an operation is queued, for a driver that sleeps in glommio.
    queued: Signal,
    /// The number of pending [`on_glommio`] futures.
    glommio_waits: Cell<usize>,
    /// Whether other tasks stayed runnable until the driver's last deadline.
    is_saturated: Cell<bool>,
}

/// Keeps the calling executor's reactor running. Operations that are pending when it is dropped never complete.
pub(crate) struct Running(Rc<Reactor>);

/// Gives the calling executor a reactor, unless it is the portable one.
///
/// # Errors
/// The kernel is older than 5.11, or a resource limit is reached. The executor works without a reactor.
pub(crate) fn start(pulse: Arc<Pulse>) -> io::Result<Option<Running>> {
    if super::portable::is_current() {
        pulse.never_interrupt();
        return Ok(None);
    }
    let (ring, eventfd) = Ring::new()?;
    let ring_fd = PollableFd::new(ring.fd())?;
    let reactor = Rc::new(Reactor {
        ring: RefCell::new(ring),
        remote: Arc::new(RemoteWakes::new(eventfd)),
        queued: Signal::default(),
        timers: Timers::default(),
        glommio_waits: Cell::new(0),
        is_saturated: Cell::new(false),
    });
    assert!(CURRENT.replace(Some(Rc::clone(&reactor))).is_none(), "an executor has one reactor");
    begin_later(Rc::clone(&reactor).drive(ring_fd, pulse));
    Ok(Some(Running(reactor)))
}

impl Running {
    /// Enables [`write_vectored`]. The ring holds `locks` until its last write has ended, which can be after the process has.
    pub(crate) fn hold(&self, locks: &[std::fs::File]) -> io::Result<()> {
        self.0.ring.borrow_mut().hold(locks)
    }

    /// Sets the limit on the kernel's threads for file writes that block. They start on demand.
    pub(crate) fn set_workers_max(&self, workers: u32) -> io::Result<()> {
        self.0.ring.borrow().set_workers_max(workers)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        CURRENT.take();
        self.0.ring.borrow_mut().close();
        self.0.queued.set();
    }
}

fn current() -> Option<Rc<Reactor>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Waits until `fd` is readable, or has an error.
#[expect(clippy::disallowed_methods, reason = "this is the wrapper")]
pub(super) async fn readable<T: AsRawFd>(fd: &PollableFd<T>) -> io::Result<()> {
    match current() {
        Some(reactor) => reactor.run(|ring| ring.poll(fd.as_raw_fd(), libc::POLLIN)).await.map(drop),
        None => Ok(fd.readable().await?),
    }
}

/// Waits until `fd` is writable, or has an error.
#[expect(clippy::disallowed_methods, reason = "this is the wrapper")]
pub(super) async fn writable<T: AsRawFd>(fd: &PollableFd<T>) -> io::Result<()> {
    match current() {
        Some(reactor) => reactor.run(|ring| ring.poll(fd.as_raw_fd(), libc::POLLOUT)).await.map(drop),
        None => Ok(fd.writable().await?),
    }
}

/// Sleeps for at least `time`.
#[expect(clippy::disallowed_methods, reason = "this is the wrapper")]
pub(super) async fn sleep(time: Duration) {
    let Some(reactor) = current() else { return glommio::timer::sleep(time).await };
    reactor.queued.set();
    reactor
        .timers
        .sleep_until(monotonic_ns().saturating_add(time.as_nanos().try_into().unwrap_or(u64::MAX)))
        .await;
}

/// Writes `buffer` at `position`, and returns the number of bytes written.
pub(super) async fn write_at(
    file: Rc<DmaFile>,
    buffer: Rc<DmaBuffer>,
    position: u64,
) -> Result<usize, GlommioError<()>> {
    let Some(reactor) = current() else {
        let mut copy = glommio::allocate_dma_buffer(buffer.len());
        copy.as_bytes_mut().copy_from_slice(buffer.as_bytes());
        return file.write_at(copy, position).await;
    };
    let id = reactor.ring.borrow_mut().write(file, buffer, position);
    Ok(reactor.finish_write(id).await?)
}

/// Writes like pwritev2(2), and returns the number of bytes written. That is 0 if this thread has no ring that can take it.
pub(crate) async fn write_vectored(
    write: Rc<dyn VectoredWrite>,
    position: u64,
    flags: i32,
) -> io::Result<usize> {
    let Some(reactor) = current() else { return Ok(0) };
    let Some(id) = reactor.ring.borrow_mut().write_vectored(write, position, flags) else { return Ok(0) };
    reactor.finish_write(id).await
}

/// The waker to give to another thread in place of the calling task's.
pub(super) fn remote_waker(task: &Waker) -> Cow<'_, Waker> {
    current().map_or(Cow::Borrowed(task), |reactor| Cow::Owned(reactor.remote.relay(task)))
}

/// Awaits a future that glommio's reactor completes.
pub(super) async fn on_glommio<T>(future: impl Future<Output = T>) -> T {
    struct Counted(Rc<Reactor>);
    impl Drop for Counted {
        fn drop(&mut self) {
            self.0.glommio_waits.update(|count| count - 1);
        }
    }
    let _counted = current().map(|reactor| {
        reactor.glommio_waits.update(|count| count + 1);
        Counted(reactor)
    });
    future.await
}

/// How many operations the kernel holds, and how many completions wait for the driver.
pub(super) fn depths() -> (u32, u32) {
    current().map_or((0, 0), |reactor| reactor.ring.borrow_mut().depths())
}

impl Reactor {
    /// Waits for the result of a queued write.
    async fn finish_write(&self, id: OperationId) -> io::Result<usize> {
        // The driver would submit it only after a whole round of tasks, while the disk idles.
        if self.is_saturated.get() || glommio::executor().need_preempt() {
            self.ring.borrow_mut().submit(None);
        }
        self.run(|_| id).await
    }

    /// Queues an operation and waits for its result. Dropping the future abandons the operation.
    async fn run(&self, queue: impl FnOnce(&mut Ring) -> OperationId) -> io::Result<usize> {
        struct Pending<'a>(&'a Reactor, OperationId);
        impl Drop for Pending<'_> {
            fn drop(&mut self) {
                let Pending(reactor, id) = self;
                if reactor.ring.borrow_mut().abandon(*id) {
                    reactor.queued.set();
                }
            }
        }
        let pending = Pending(self, queue(&mut self.ring.borrow_mut()));
        self.queued.set();
        poll_fn(|cx| self.ring.borrow_mut().poll_result(pending.1, cx.waker())).await
    }

    /// The driver.
    async fn drive(self: Rc<Self>, ring_fd: PollableFd<RawFd>, pulse: Arc<Pulse>) {
        let (mut ring_poll, mut wakers) = (PollState::new(), Vec::new());
        let mut now_ns = monotonic_ns();
        loop {
            // glommio's reactor runs once no task is runnable. Collecting early would keep putting that off.
            let patience_ns = if self.glommio_waits.get() == 0 { BUSY_POLL_NS } else { 10 * BUSY_POLL_NS };
            let is_alone = yield_to_others(now_ns + patience_ns).await;
            if self.ring.borrow().is_closed() {
                return;
            }
            self.is_saturated.set(!is_alone);
            if !is_alone {
                self.ring.borrow_mut().submit(None);
            } else if self.glommio_waits.get() == 0 {
                pulse.set_sleeps_in_own_ring(true);
                self.sleep_in_ring(&pulse);
            } else {
                pulse.set_sleeps_in_own_ring(false);
                self.sleep_in_glommio(&ring_fd, &mut ring_poll).await;
            }
            now_ns = monotonic_ns();

            self.ring.borrow_mut().collect(&mut wakers);
            self.timers.collect(now_ns, &mut wakers);
            wakers.drain(..).for_each(Waker::wake);
            self.remote.end_sleep();
        }
    }

    /// The time until the driver must run again.
    fn sleep_time(&self) -> Duration {
        let until = |at_ns: u64| Duration::from_nanos(at_ns.saturating_sub(monotonic_ns()));
        self.timers.next_deadline().map_or(SLEEP_MAX, until).min(SLEEP_MAX)
    }

    fn sleep_in_ring(&self, pulse: &Pulse) {
        let timeout = self.remote.begin_sleep().then(|| self.sleep_time());
        if timeout.is_some() {
            super::sleeps::count();
        }
        pulse.set_parked(true);
        self.ring.borrow_mut().submit(timeout);
        pulse.set_parked(false);
    }

    /// Lets glommio's reactor run, until the ring has a completion or a task queues an operation. This happens even if
    /// a completion is waiting already: a shard that always has one must not starve glommio's operations.
    #[expect(clippy::disallowed_methods, reason = "the executor sleeps in glommio")]
    async fn sleep_in_glommio(&self, ring_fd: &PollableFd<RawFd>, ring_poll: &mut PollState) {
        if !self.remote.begin_sleep() {
            self.remote.interrupt();
        }
        super::sleeps::count();
        self.queued.clear();
        if self.ring.borrow_mut().submit(None) {
            // After an error the driver looks at the ring, and polls again.
            poll_fn(|cx| ring_fd.poll_readable(cx, ring_poll).map(drop))
                .or(self.queued.wait())
                .or(glommio::timer::sleep(self.sleep_time().max(Duration::from_millis(1))))
                .await;
        }
    }
}

/// Yields until no other task is runnable, and returns true; or returns false once `deadline_ns` has passed.
///
/// glommio does not expose its run queue. A task that yields goes to its end, so it was empty if only the caller was polled.
async fn yield_to_others(deadline_ns: u64) -> bool {
    loop {
        let polls = task::polls();
        futures_lite::future::yield_now().await;
        if task::polls() == polls + 1 {
            return true;
        }
        if monotonic_ns() >= deadline_ns {
            return false;
        }
    }
}
