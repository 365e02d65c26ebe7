//! Runs blocking work on an executor's worker threads, and ends the executor after the last of it.
//!
//! The work has lanes with separate threads, so that one kind never waits behind another. All work is waited for,
//! also if its caller has given up, and an executor ends with [`finish`]: glommio's worker thread panics if its executor
//! has ended first, and no job may touch the data directory after a stop.

use crate::host::workers::{self, Pool};
use crate::runtime::task::{spawn, spawn_detached};
use crate::runtime::{oneshot, portable, timer};
use rustix::thread::CpuSet;
use std::cell::{Cell, RefCell};
use std::future::pending;
use std::time::Duration;

/// Between two looks at whether the last work is done, at the end.
const FINISH_LOOK: Duration = Duration::from_millis(1);
/// By [`Lane`].
const THREAD_NAMES: [&str; 6] =
    ["commit-worker", "wal-worker", "direct-worker", "store-worker", "read-worker", "worker"];

thread_local! {
    /// Work of this thread's executor that is not done.
    static UNDER_WAY: Cell<usize> = const { Cell::new(0) };
    /// This thread's executor is about to end: nothing begins any more.
    static IS_OVER: Cell<bool> = const { Cell::new(false) };
    /// By set and by [`Lane`]: see [`blocking_in_set`].
    static POOLS: RefCell<Vec<[Pool; THREAD_NAMES.len()]>> = const { RefCell::new(Vec::new()) };
}

/// The threads that a job runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// WAL commits, where io_uring does not write them.
    Commit,
    /// Prepares the WAL's next file, which commits wait for. In set 0 it has the one thread that glommio always starts.
    Wal,
    /// Direct writes to segments, which commits wait for too.
    Direct,
    /// The store's other jobs: segment writes, checkpoints and removals.
    Store,
    /// Reads of records and steps of compaction, which block until their turn at the device.
    Read,
    /// Everything else, such as lookups and decompression.
    General,
}

/// Keeps this executor's workers on these CPUs. The memory that they touch first is then on the same NUMA node. Call it
/// before the first job.
pub(crate) fn keep_workers_on(cpus: &[usize]) -> CpuSet {
    let cpus = workers::keep_on(cpus);
    // This lane's thread is running already.
    spawn(blocking_in(Lane::Wal, move || workers::move_to(&cpus)));
    cpus
}

/// Runs work on a worker thread of this executor. The work is done even if the caller stops waiting.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    blocking_in(Lane::General, work).await
}

/// As [`blocking`], on the threads of this lane.
pub(crate) fn blocking_in<T: Send + 'static>(
    lane: Lane,
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    blocking_in_set(0, lane, work)
}

/// As [`blocking_in`], which uses set 0. Each set has all lanes, with threads of its own.
pub(crate) async fn blocking_in_set<T: Send + 'static>(
    set: usize,
    lane: Lane,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if IS_OVER.get() {
        return pending().await;
    }
    UNDER_WAY.set(UNDER_WAY.get() + 1);
    let job = async move {
        let outcome = match (set, lane) {
            (0, Lane::Wal) if !portable::is_current() => run_on_glommio_thread(work).await,
            _ => run_on(set, lane, work).await,
        };
        UNDER_WAY.set(UNDER_WAY.get() - 1);
        outcome
    };
    spawn_detached(job).await
}

/// As [`blocking`], in a pool that several executors share.
pub(crate) async fn blocking_in_pool<T: Send + 'static>(
    pool: &Pool,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    if IS_OVER.get() {
        return pending().await;
    }
    UNDER_WAY.set(UNDER_WAY.get() + 1);
    let (sender, result) = oneshot::channel();
    pool.submit(move || drop(sender.send(work())));
    let job = async move {
        futures_lite::future::yield_now().await;
        let outcome = result.await.expect("a job does not panic");
        UNDER_WAY.set(UNDER_WAY.get() - 1);
        outcome
    };
    spawn_detached(job).await
}

fn new_set() -> [Pool; THREAD_NAMES.len()] {
    let mut pools = THREAD_NAMES.map(Pool::new);
    pools[Lane::Direct as usize] = Pool::for_direct_writes(THREAD_NAMES[Lane::Direct as usize]);
    pools
}

async fn run_on<T: Send + 'static>(set: usize, lane: Lane, work: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, result) = oneshot::channel();
    POOLS.with_borrow_mut(|sets| {
        if sets.len() <= set {
            sets.resize_with(set + 1, new_set);
        }
        sets[set][lane as usize].submit(move || drop(sender.send(work())));
    });
    // A worker can finish before the first poll. Callers rely on other tasks running before a job completes.
    futures_lite::future::yield_now().await;
    result.await.expect("a job does not panic")
}

/// The result bypasses glommio's reactor, so that a busy shard can keep sleeping in its own ring.
#[expect(clippy::disallowed_methods, reason = "the one place")]
async fn run_on_glommio_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, result) = oneshot::channel();
    // The executor must also outlive glommio's own completion, which comes later.
    UNDER_WAY.set(UNDER_WAY.get() + 1);
    spawn(async move {
        glommio::executor().spawn_blocking(move || drop(sender.send(work()))).await;
        UNDER_WAY.set(UNDER_WAY.get() - 1);
    });
    futures_lite::future::yield_now().await;
    result.await.expect("a job does not panic")
}

/// The last thing that an executor does: waits until its helper threads have nothing left to do.
pub async fn finish() {
    while UNDER_WAY.get() > 0 {
        // The job of glommio's thread ends in glommio's reactor.
        super::reactor::on_glommio(timer::sleep(FINISH_LOOK)).await;
    }
    IS_OVER.set(true);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::executor;
    use futures_lite::FutureExt;

    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn the_next_wal_file_does_not_wait_behind_other_jobs() {
        passes(0, Lane::Wal, [Lane::Store, Lane::General]);
    }

    #[test]
    fn decompression_does_not_wait_behind_scheduled_jobs() {
        passes(0, Lane::General, [Lane::Store, Lane::Read]);
    }

    #[test]
    fn a_job_does_not_wait_behind_those_of_another_set() {
        for lane in [Lane::Wal, Lane::Store] {
            passes(2, lane, [Lane::Wal, Lane::Store]);
        }
    }

    #[test]
    fn all_direct_writes_of_a_shard_run_at_once() {
        const DIRECT_WRITES_MAX: usize = 32;
        let run = || async {
            let barrier = Arc::new(std::sync::Barrier::new(DIRECT_WRITES_MAX));
            for barrier in std::iter::repeat_n(barrier, DIRECT_WRITES_MAX) {
                spawn(blocking_in(Lane::Direct, move || _ = barrier.wait()));
            }
            finish().await;
        };
        executor::run(run());
    }

    #[test]
    fn workers_stay_on_the_cpus_of_their_executor() {
        use crate::host::allowed_cores;
        let run = || async {
            let cpu = allowed_cores().unwrap()[0];
            keep_workers_on(&[cpu]);
            for lane in [Lane::Read, Lane::Wal] {
                assert_eq!(blocking_in(lane, allowed_cores).await, Ok(vec![cpu]));
            }
            finish().await;
        };
        executor::run(run());
    }

    /// Runs a job in one lane while all threads of two lanes of set 0 are blocked.
    fn passes(set: usize, free: Lane, blocked: [Lane; 2]) {
        let run = move || async move {
            let mut releases = Vec::new();
            // More than a pool can have threads.
            for lane in blocked.repeat(30) {
                let (release, released) = std::sync::mpsc::channel::<()>();
                releases.push(release);
                spawn(blocking_in(lane, move || assert!(released.recv().is_err())));
            }
            while UNDER_WAY.get() < releases.len() {
                futures_lite::future::yield_now().await;
            }
            blocking_in_set(set, free, move || drop(releases)).await;
            finish().await;
        };
        // A thread runs no job after `finish`.
        std::thread::spawn(move || executor::run(run())).join().unwrap();
    }

    #[test]
    fn an_executor_ends_behind_work_that_nobody_waits_for() {
        let is_done = Arc::new(AtomicBool::new(false));
        let done = Arc::clone(&is_done);
        let run = move || async move {
            let (tell, told) = std::sync::mpsc::channel();
            let work = blocking(move || {
                told.recv().expect("it is told");
                done.store(true, Ordering::Release);
            });
            // The work has begun, and its outcome is not wanted.
            work.or(async { futures_lite::future::yield_now().await }).await;
            spawn(async move { tell.send(()).unwrap() });
            finish().await;
            let late = blocking(|| panic!("the executor is over"));
            late.or(async { futures_lite::future::yield_now().await }).await;
        };
        executor::run(run());
        assert!(is_done.load(Ordering::Acquire));
    }
}
