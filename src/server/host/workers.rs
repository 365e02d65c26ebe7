//! Pools of worker threads for blocking jobs. Threads start when jobs would wait, and end when they have been idle.
//!
//! A pool may always grow to a few threads of its own. Beyond those it borrows from an allowance that all pools of the
//! process share, so a single busy shard has many jobs in progress, and a hundred shards do not have thousands of threads.
//! Direct writes have an allowance of their own.
//!
//! One spawner thread starts all workers. An executor does not start them itself: it would stall meanwhile, and the worker
//! would inherit the core that the executor is pinned to. If a task limit leaves a pool without any worker, the spawner runs
//! its jobs.

use crate::clock::monotonic_ms;
use crate::logging;
use ringlog_storage::store::DIRECT_WRITES_MAX;
use rustix::thread::{CpuSet, sched_setaffinity};
use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::thread::{self, Thread};
use std::time::Duration;

/// Threads that a pool may have without borrowing.
const OWN_THREADS_MAX: usize = 4;
/// Threads that all pools together may borrow.
const SHARED_THREADS_MAX: usize = 16;
/// The same for direct writes. Without io_uring each blocks a thread, and one that waits for a thread leaves its share of
/// the drive to readers.
const DIRECT_THREADS_MAX: usize = 2 * DIRECT_WRITES_MAX;
/// A worker ends after it has been idle for this long, unless it is the last of its pool.
const IDLE_MS: u64 = 5_000;

/// The time slice of a preemptible worker. It only has to be well above the kernel's default, which is at most 3 ms.
const LONG_SLICE_NS: u64 = 20_000_000;

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    /// The CPUs for the workers of the pools that this thread creates.
    static WORKER_CPUS: Cell<Option<CpuSet>> = const { Cell::new(None) };
    static IS_PREEMPTIBLE: Cell<bool> = const { Cell::new(false) };
}

/// Whether the calling worker gives its core to a thread that wakes, such as a shard, or the kernel's worker that completes
/// a commit.
pub(crate) fn set_preemptible(is_preemptible: bool) {
    if IS_PREEMPTIBLE.replace(is_preemptible) != is_preemptible {
        super::syscalls::set_time_slice(if is_preemptible { LONG_SLICE_NS } else { 0 });
    }
}

/// Keeps the workers of this thread's future pools on these CPUs.
pub(crate) fn keep_on(cpus: &[usize]) -> CpuSet {
    let mut set = CpuSet::new();
    cpus.iter().for_each(|cpu| set.set(*cpu));
    WORKER_CPUS.set(Some(set));
    set
}

/// Moves the calling worker. It stays where it is if the process has lost those CPUs.
pub(crate) fn move_to(cpus: &CpuSet) {
    if let Err(error) = sched_setaffinity(None, cpus) {
        logging::debug!(%error, "cannot set the CPU affinity of a worker thread");
    }
}

/// How many threads the pools may have.
struct Allowance {
    own_max: AtomicUsize,
    shared_max: AtomicUsize,
    shared_used: AtomicUsize,
}

impl Allowance {
    const fn new(own_max: usize, shared_max: usize) -> Allowance {
        Allowance {
            own_max: AtomicUsize::new(own_max),
            shared_max: AtomicUsize::new(shared_max),
            shared_used: AtomicUsize::new(0),
        }
    }

    fn try_borrow(&self) -> bool {
        let max = self.shared_max.load(Ordering::Relaxed);
        let one_more = |used| (used < max).then_some(used + 1);
        self.shared_used.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok()
    }
}

static ALLOWANCE: Allowance = Allowance::new(OWN_THREADS_MAX, SHARED_THREADS_MAX);
static DIRECT_ALLOWANCE: Allowance = Allowance::new(OWN_THREADS_MAX, DIRECT_THREADS_MAX);
/// Receives a pool for each worker that is to be started.
static SPAWNER: OnceLock<mpsc::Sender<Arc<Shared>>> = OnceLock::new();

/// Starts the spawner from a thread that is not pinned, and keeps the workers of so many shards within `spare_tasks`:
/// the tasks that the host allows beyond the first worker of each pool.
///
/// # Errors
/// The spawner cannot be started.
pub(super) fn start(shards: usize, spare_tasks: u64) -> io::Result<()> {
    // Half is left to the kernel's io_uring workers and to other processes.
    let spare = usize::try_from(spare_tasks / 2).unwrap_or(usize::MAX);
    // Each shard has four pools, and the control executor has one.
    let pools = 4 * shards + 1;
    let more = (spare / pools).min(OWN_THREADS_MAX - 1);
    let mut left = spare - more * pools;
    for (allowance, max) in [(&ALLOWANCE, SHARED_THREADS_MAX), (&DIRECT_ALLOWANCE, DIRECT_THREADS_MAX)] {
        allowance.own_max.store(1 + more, Ordering::Relaxed);
        allowance.shared_max.store(left.min(max), Ordering::Relaxed);
        left = left.saturating_sub(max);
    }
    spawner().map(|_| ())
}

fn spawner() -> io::Result<&'static mpsc::Sender<Arc<Shared>>> {
    if let Some(spawner) = SPAWNER.get() {
        return Ok(spawner);
    }
    let (sender, requests) = mpsc::channel();
    thread::Builder::new().name("spawner".into()).spawn(move || spawn_workers(&requests))?;
    // If another thread was first, the sender is dropped and this spawner ends.
    Ok(SPAWNER.get_or_init(|| sender))
}

fn spawn_workers(requests: &mpsc::Receiver<Arc<Shared>>) {
    let mut has_warned = false;
    for pool in requests {
        let worker = Arc::clone(&pool);
        let Err(error) = thread::Builder::new().name(pool.name.into()).spawn(move || worker.work()) else {
            continue;
        };
        if !std::mem::replace(&mut has_warned, true) {
            logging::warn!(
                error = super::tasks::explained(&error),
                "cannot start a worker thread; jobs will queue"
            );
        }
        let mut state = pool.lock();
        let job = if state.threads == 1 { state.jobs.pop_front() } else { None };
        let Some(job) = job else {
            pool.remove_thread(&mut state);
            continue;
        };
        drop(state);
        job();
        // Behind the requests of other pools, which may have no worker either.
        request_worker(pool);
    }
}

fn request_worker(pool: Arc<Shared>) {
    let spawner = spawner().expect("a broker starts the spawner before its executors");
    spawner.send(pool).expect("the spawner runs as long as the process");
}

/// Runs jobs in the order in which they were submitted. After the pool is dropped its workers finish the jobs and end.
pub(crate) struct Pool(Arc<Shared>);

struct Shared {
    name: &'static str,
    own_max: usize,
    allowance: &'static Allowance,
    cpus: Option<CpuSet>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Bounded by the callers: the store limits its jobs, and requests hold memory of a budget.
    jobs: VecDeque<Job>,
    /// Parked workers. The last one is woken first, so that those that are not needed time out.
    idle: Vec<Thread>,
    /// Workers that run or are being started.
    threads: usize,
    is_closed: bool,
}

impl Pool {
    /// A pool without threads. Its threads will have this name.
    pub(crate) fn new(name: &'static str) -> Pool {
        Pool::within(name, &ALLOWANCE)
    }

    /// As [`new`](Self::new), within the allowance for direct writes.
    pub(crate) fn for_direct_writes(name: &'static str) -> Pool {
        Pool::within(name, &DIRECT_ALLOWANCE)
    }

    /// A pool of at most so many threads, which borrows none.
    pub(crate) fn limited(name: &'static str, own_max: usize) -> Pool {
        static NONE: Allowance = Allowance::new(0, 0);
        Pool(Arc::new(Shared { name, own_max, allowance: &NONE, cpus: None, state: Mutex::default() }))
    }

    fn within(name: &'static str, allowance: &'static Allowance) -> Pool {
        let own_max = allowance.own_max.load(Ordering::Relaxed);
        Pool(Arc::new(Shared { name, own_max, allowance, cpus: WORKER_CPUS.get(), state: Mutex::default() }))
    }

    pub(crate) fn submit(&self, job: impl FnOnce() + Send + 'static) {
        let job = Box::new(job);
        let mut state = self.0.lock();
        state.jobs.push_back(job);
        if let Some(worker) = state.idle.pop() {
            drop(state);
            worker.unpark();
        } else if state.threads < self.0.own_max || self.0.allowance.try_borrow() {
            state.threads += 1;
            drop(state);
            request_worker(Arc::clone(&self.0));
        }
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        state.idle.drain(..).for_each(|worker| worker.unpark());
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remove_thread(&self, state: &mut State) {
        if state.threads > self.own_max {
            self.allowance.shared_used.fetch_sub(1, Ordering::Relaxed);
        }
        state.threads -= 1;
    }

    /// The loop of a worker.
    fn work(&self) {
        self.cpus.iter().for_each(move_to);
        let me = thread::current();
        let mut is_expired = false;
        loop {
            let mut state = self.lock();
            state.idle.retain(|worker| worker.id() != me.id());
            if let Some(job) = state.jobs.pop_front() {
                drop(state);
                job();
                is_expired = false;
                continue;
            }
            let is_last = state.threads == 1;
            if state.is_closed || (is_expired && !is_last) {
                return self.remove_thread(&mut state);
            }
            state.idle.push(me.clone());
            drop(state);
            let parked_ms = monotonic_ms();
            if is_last {
                thread::park()
            } else {
                thread::park_timeout(Duration::from_millis(IDLE_MS))
            }
            is_expired = monotonic_ms() - parked_ms >= IDLE_MS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_tests::broker::{PATIENCE, eventually};
    use std::sync::RwLock;

    #[test]
    fn a_preemptible_worker_has_a_longer_time_slice_where_the_kernel_has_slices() {
        let slice_ns = |is_preemptible| {
            set_preemptible(is_preemptible);
            crate::host::syscalls::scheduling().unwrap().sched_runtime
        };
        let [default, long, restored] =
            thread::spawn(move || [false, true, false].map(slice_ns)).join().unwrap();
        assert_eq!((long, restored), (if default == 0 { 0 } else { LONG_SLICE_NS }, default));
        assert!(default < LONG_SLICE_NS);
    }

    #[test]
    fn pools_grow_on_demand_within_the_allowance_and_shrink_when_idle() {
        static SMALL: Allowance = Allowance::new(2, 3);
        let (busy, other) = (Pool::within("busy", &SMALL), Pool::within("other", &SMALL));
        let threads = || [&busy, &other].map(|pool| pool.0.lock().threads);
        assert_eq!(threads(), [0, 0]);
        let gate = Arc::new(RwLock::new(()));
        let closed = gate.write().unwrap();
        let (started, starts) = mpsc::channel();
        for pool in [&busy, &other] {
            for _ in 0..10 {
                let (gate, started) = (Arc::clone(&gate), started.clone());
                pool.submit(move || {
                    started.send(()).unwrap();
                    drop(gate.read().unwrap());
                });
            }
        }
        let wait_for = |jobs| (0..jobs).for_each(|_| starts.recv_timeout(PATIENCE).unwrap());
        wait_for(7);
        assert_eq!(threads(), [5, 2], "a pool has its own threads when the allowance is used up");
        drop(closed);
        wait_for(13);
        eventually("idle workers end", || threads() == [1, 1]);
        assert_eq!(SMALL.shared_used.load(Ordering::Relaxed), 0);
        busy.submit(move || started.send(()).unwrap());
        let shared = Arc::clone(&busy.0);
        drop(busy);
        wait_for(1);
        eventually("the last worker ends with its pool", || shared.lock().threads == 0);
    }
}
