//! The threads and the memory that the searches of all shards share. Nothing is started or allocated before the first.
//!
//! The threads have normal priority, and yield often. Under SCHED_IDLE a thread gets a thousandth of a busy core, while it
//! holds a turn at the disk or a lock of the allocator.

use crate::clock::monotonic_ns;
use crate::device::Device;
use crate::host::workers::Pool;
use crate::runtime::oneshot;
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::data_plane::search::{Buffers, Capacity, Conditions, Matcher, Status, Turns};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// How long a thread computes before it yields: while commits are being written, and otherwise. The kernel may leave a
/// shard that wakes on the same core waiting for that long.
const BUSY_STEP_NS: u64 = 100_000;
const IDLE_STEP_NS: u64 = 1_000_000;
/// For an embedded broker, whose memory total is unknown.
const MEMORY_TOTAL_BYTES: u64 = 1 << 30;

pub(crate) struct Searches {
    pub capacity: Capacity,
    /// Compiles, decompresses, matches and encodes.
    pub workers: Pool,
    /// Waits for the disk.
    pub readers: Pool,
    slots: Mutex<Slots>,
}

struct Slots {
    free: Vec<Memory>,
    waiting: Turns<oneshot::Sender<Slot>>,
}

/// What a slot keeps from one request to the next.
#[derive(Default)]
pub(crate) struct Memory {
    pub buffers: Buffers,
    matcher: Option<Arc<Matcher>>,
}

/// The right to run one request. Dropping it starts the next.
pub(crate) struct Slot {
    searches: Arc<Searches>,
    /// `None` once it has been passed on.
    memory: Option<Memory>,
    /// The next request has started without waiting for this one.
    is_released: bool,
}

impl Searches {
    pub fn new(config: &BrokerConfig) -> Searches {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Searches::with(Capacity::new(
            config.search_threads,
            cores,
            config.memory_total_bytes.unwrap_or(MEMORY_TOTAL_BYTES),
        ))
    }

    fn with(capacity: Capacity) -> Searches {
        let free = (0..capacity.requests).map(|_| Memory::default()).collect();
        Searches {
            capacity,
            workers: Pool::limited("search", capacity.threads),
            // A request on a hung drive releases its slot, but not its thread.
            readers: Pool::limited("search-reader", 2 * capacity.requests),
            slots: Mutex::new(Slots { free, waiting: Turns::default() }),
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.capacity.threads > 0
    }

    /// Waits for the principal's turn.
    pub async fn slot(self: &Arc<Self>, principal: &str) -> Slot {
        let (sender, receiver) = oneshot::channel();
        {
            let mut slots = self.lock();
            if let memory @ Some(_) = slots.free.pop() {
                return Slot { searches: Arc::clone(self), memory, is_released: false };
            }
            slots.waiting.push(principal, sender);
        }
        receiver.await.expect("a waiting request gets a slot in the end")
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Memory {
    /// The previous request's matcher, if it has these conditions.
    pub fn matcher(&self, conditions: &Conditions) -> Option<Arc<Matcher>> {
        self.matcher.clone().filter(|matcher| matcher.conditions() == conditions)
    }

    /// Blocks.
    pub fn compile(&mut self, conditions: &Conditions) -> Result<Arc<Matcher>, String> {
        self.matcher = None;
        Ok(Arc::clone(self.matcher.insert(Arc::new(Matcher::new(conditions)?))))
    }
}

impl Slot {
    pub fn memory(&mut self) -> &mut Memory {
        self.memory.as_mut().expect("a slot has its memory until it is dropped")
    }

    /// Starts the next request now, with new memory.
    pub fn release(&mut self) {
        if !std::mem::replace(&mut self.is_released, true) {
            drop(Slot {
                searches: Arc::clone(&self.searches),
                memory: Some(Memory::default()),
                is_released: false,
            });
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        while let Some(memory) = self.memory.take().filter(|_| !self.is_released) {
            let mut slots = self.searches.lock();
            let Some(next) = slots.waiting.pop() else { return slots.free.push(memory) };
            drop(slots);
            if let Err(mut unwanted) = next.send(Slot {
                searches: Arc::clone(&self.searches),
                memory: Some(memory),
                is_released: false,
            }) {
                self.memory = unwanted.memory.take();
            }
        }
    }
}

/// When a request ends. Its shards and its threads share this.
pub(crate) struct Deadline {
    end_ns: u64,
    is_cancelled: AtomicBool,
}

impl Deadline {
    pub fn after(ms: u64) -> Arc<Deadline> {
        Arc::new(Deadline { end_ns: monotonic_ns() + ms * 1_000_000, is_cancelled: AtomicBool::new(false) })
    }

    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    pub fn status(&self, now_ns: u64) -> Status {
        if self.is_cancelled.load(Ordering::Relaxed) {
            Status::Cancelled
        } else if now_ns >= self.end_ns {
            Status::Late
        } else {
            Status::Running
        }
    }

    /// The function that a job calls between its steps.
    pub fn pause(&self, device: &Device) -> impl FnMut() -> Status {
        let step_ns = if device.is_busy() { BUSY_STEP_NS } else { IDLE_STEP_NS };
        let mut resumed_ns = monotonic_ns();
        move || {
            let now_ns = monotonic_ns();
            if now_ns >= resumed_ns + step_ns {
                std::thread::yield_now();
                resumed_ns = monotonic_ns();
            }
            self.status(now_ns)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};

    #[test]
    fn a_released_slot_starts_one_more_request_and_no_second() {
        let searches = Arc::new(Searches::with(Capacity::new(Some(1), 1, 0)));
        let mut hung = block_on(searches.slot("a"));
        hung.release();
        let _next = block_on(poll_once(searches.slot("a"))).unwrap();
        drop(hung);
        assert!(block_on(poll_once(searches.slot("a"))).is_none());
    }

    #[test]
    fn a_slot_passes_over_abandoned_requests_and_keeps_its_matcher() {
        let searches = Arc::new(Searches::with(Capacity::new(Some(1), 1, 0)));
        let mut first = block_on(searches.slot("a"));
        first.memory().compile(&Conditions::default()).unwrap();
        let mut waiting = [(); 3].map(|()| Box::pin(searches.slot("a")));
        assert!(waiting.iter_mut().all(|request| block_on(poll_once(request)).is_none()));
        let [before_its_turn, in_its_turn, last] = waiting;
        drop((before_its_turn, first, in_its_turn));
        let mut last = block_on(poll_once(last)).unwrap();
        assert!(last.memory().matcher(&Conditions::default()).is_some());
        assert!(last.memory().matcher(&Conditions { since_ms: Some(1), ..Conditions::default() }).is_none());
    }
}
