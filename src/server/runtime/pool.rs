//! Threads for TLS handshakes and password hashing. They are separate from the helper threads, on which the WAL waits.

use super::oneshot;
use crate::host::workers::Pool;

/// Runs jobs in the order of their arrival. The threads end when the pool is dropped.
///
/// Callers bound the queue: a connection has one job at a time, and the number of unauthenticated connections is limited.
pub(crate) struct CryptoPool {
    workers: Pool,
}

impl CryptoPool {
    /// A pool for client logins.
    pub(crate) fn for_clients() -> CryptoPool {
        CryptoPool::new("crypto", 4)
    }

    /// A pool for the handshakes of peers, whose number grows with the shards.
    pub(crate) fn for_peers() -> CryptoPool {
        CryptoPool::new("peer-tls", 8)
    }

    /// Threads start when jobs would wait.
    fn new(name: &'static str, cores_per_thread: usize) -> CryptoPool {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        CryptoPool { workers: Pool::limited(name, (cores / cores_per_thread).max(1)) }
    }

    /// Queues `work`, and resolves to its result, or to `None` if it panics. Dropping the future skips work that has not
    /// started.
    pub(crate) fn run<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = Option<T>> + use<T, F> {
        let (sender, result) = oneshot::channel();
        self.workers.submit(move || {
            if !sender.is_canceled() {
                let _ = sender.send(work());
            }
        });
        async move { result.await.ok() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;
    use std::sync::mpsc;

    #[test]
    fn abandoned_work_is_skipped() {
        let pool = CryptoPool::new("test", usize::MAX);
        let ((open, gate), (report, reports)) = (mpsc::channel(), mpsc::channel());
        let first = pool.run(move || gate.recv().unwrap());
        drop(pool.run(move || report.send(()).unwrap()));
        let last = pool.run(|| 3);
        open.send(1).unwrap();
        assert_eq!((block_on(first), block_on(last)), (Some(1), Some(3)));
        assert!(reports.try_recv().is_err());
    }
}
