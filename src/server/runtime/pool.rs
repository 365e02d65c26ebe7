//! Threads for TLS handshakes and password hashing. They are separate from the helper threads, on which the WAL waits.

use super::oneshot;
use crate::logging;
use std::sync::{Arc, Mutex, PoisonError, mpsc};

/// A pool has one thread for this many cores, within [`THREADS_MIN`] and [`THREADS_MAX`].
const CORES_PER_THREAD: usize = 4;
const THREADS_MIN: usize = 1;
const THREADS_MAX: usize = 4;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs in the order of their arrival. The threads end when the pool is dropped.
///
/// Callers bound the queue: a connection has one job at a time, and the number of unauthenticated connections is limited.
pub(crate) struct CryptoPool {
    jobs: mpsc::Sender<Job>,
}

impl CryptoPool {
    /// A pool for client logins. It has no threads unless it `is_needed`.
    pub(crate) fn new(is_needed: bool) -> CryptoPool {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = (cores / CORES_PER_THREAD).clamp(THREADS_MIN, THREADS_MAX);
        CryptoPool::with_threads("crypto", if is_needed { threads } else { 0 })
    }

    pub(crate) fn with_threads(name: &str, threads: usize) -> CryptoPool {
        let (jobs, queue) = mpsc::channel::<Job>();
        let queue = Arc::new(Mutex::new(queue));
        for number in 0..threads {
            let queue = Arc::clone(&queue);
            let next = move || queue.lock().unwrap_or_else(PoisonError::into_inner).recv().ok();
            let thread = std::thread::Builder::new().name(format!("{name}-{number}"));
            if let Err(error) = thread.spawn(move || std::iter::from_fn(next).for_each(|job| job())) {
                logging::error!(%error, "cannot start a thread for logins; raise the limit on tasks");
            }
        }
        CryptoPool { jobs }
    }

    /// Queues `work`, and resolves to its result, or to `None` if the pool has no thread. Dropping the future skips work
    /// that has not started.
    pub(crate) fn run<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = Option<T>> + use<T, F> {
        let (sender, result) = oneshot::channel();
        // Without a thread the job is dropped, and its sender with it.
        let _ = self.jobs.send(Box::new(move || {
            if !sender.is_canceled() {
                let _ = sender.send(work());
            }
        }));
        async move { result.await.ok() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;

    #[test]
    fn abandoned_work_is_skipped() {
        let pool = CryptoPool::with_threads("test", 1);
        let ((open, gate), (report, reports)) = (mpsc::channel(), mpsc::channel());
        let first = pool.run(move || gate.recv().unwrap());
        drop(pool.run(move || report.send(()).unwrap()));
        let last = pool.run(|| 3);
        open.send(1).unwrap();
        assert_eq!((block_on(first), block_on(last)), (Some(1), Some(3)));
        assert!(reports.try_recv().is_err());
    }

    #[test]
    fn a_pool_without_threads_runs_nothing() {
        assert_eq!(block_on(CryptoPool::new(false).run(|| 1)), None);
    }
}
