//! Wake-ups from other threads. They cost a system call only if the driver is asleep.

use crossbeam_queue::SegQueue;
use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::task::{Wake, Waker};

/// The tasks of one executor that other threads have woken.
pub(super) struct RemoteWakes {
    /// A channel wakes its receiver once for each poll, so there is at most one entry for each pending future.
    woken: SegQueue<Arc<Relay>>,
    is_asleep: AtomicBool,
    /// The ring always has a read of this in flight.
    eventfd: Arc<File>,
}

/// The waker that other threads get in place of the task's.
struct Relay {
    task: Waker,
    wakes: Arc<RemoteWakes>,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        let wakes = Arc::clone(&self.wakes);
        wakes.woken.push(self);
        // Pairs with the fence in `begin_sleep`: the driver sees the entry, or this thread sees the flag.
        fence(Ordering::SeqCst);
        if wakes.is_asleep.load(Ordering::Relaxed) && wakes.is_asleep.swap(false, Ordering::Relaxed) {
            wakes.interrupt();
        }
    }
}

impl RemoteWakes {
    pub(super) fn new(eventfd: Arc<File>) -> RemoteWakes {
        RemoteWakes { woken: SegQueue::new(), is_asleep: AtomicBool::new(false), eventfd }
    }

    /// A waker that wakes `task` through this queue.
    pub(super) fn relay(self: &Arc<Self>, task: &Waker) -> Waker {
        Waker::from(Arc::new(Relay { task: task.clone(), wakes: Arc::clone(self) }))
    }

    /// Announces that the driver is about to sleep. Returns false if it must not, because a wake-up is waiting.
    pub(super) fn begin_sleep(&self) -> bool {
        self.is_asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        self.woken.is_empty()
    }

    /// Announces that the driver is awake, and wakes the tasks.
    #[inline]
    pub(super) fn end_sleep(&self) {
        self.is_asleep.store(false, Ordering::Relaxed);
        while let Some(relay) = self.woken.pop() {
            relay.task.wake_by_ref();
        }
    }

    /// Ends the driver's current or next sleep.
    pub(super) fn interrupt(&self) {
        (&*self.eventfd).write_all(&1u64.to_ne_bytes()).expect("an eventfd accepts a write");
    }
}
