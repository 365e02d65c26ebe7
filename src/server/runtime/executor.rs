//! Starts executors, each on a thread of its own.

use crate::host::locked::{self, Reserved};
use crate::host::tasks;
pub(crate) use glommio::{ExecutorJoinHandle, Placement};
use glommio::{LocalExecutorBuilder, PoolPlacement};
use std::sync::mpsc;
use std::time::Duration;

/// The preemption timer of every executor. Shorter ones make glommio lose wake-ups (see `watchdog`).
const PREEMPT: Duration = Duration::from_millis(10);

/// Why an executor did not start, or failed.
pub(crate) type ExecutorError = glommio::GlommioError<()>;

/// An executor that has not started yet.
pub(crate) struct Builder(LocalExecutorBuilder);

impl Builder {
    /// `registered_bytes` is the buffer memory that the executor tries to register with the kernel.
    pub(crate) fn new(name: &str, placement: Placement, registered_bytes: usize) -> Builder {
        let builder = LocalExecutorBuilder::new(placement)
            .name(name)
            .preempt_timer(PREEMPT)
            .io_memory(registered_bytes)
            // The fewest that glommio allows. `blocking` starts other workers when they are needed.
            .blocking_thread_pool_placement(PoolPlacement::Unbound(1));
        Builder(builder)
    }

    /// Starts the executor. If locked memory is `reserved` for later executors, waits until this one has its rings or has failed.
    pub(crate) fn spawn<F: Future<Output: Send + 'static> + 'static>(
        self,
        reserved: Option<Reserved>,
        main: impl FnOnce() -> F + Send + 'static,
    ) -> Result<ExecutorJoinHandle<F::Output>, ExecutorError> {
        let (creating, created) = mpsc::channel::<()>();
        let handle = self.0.spawn(move || {
            let future = main();
            drop(creating);
            super::task::counted(future)
        })?;
        if reserved.is_some() {
            let _ = created.recv();
        }
        Ok(handle)
    }
}

/// Why an executor did not start, with the likely fix.
pub(crate) fn explain(error: &ExecutorError) -> String {
    match error {
        ExecutorError::IoError(e) if e.raw_os_error() == Some(libc::ENOMEM) => locked::exhausted(),
        ExecutorError::IoError(e) if e.raw_os_error() == Some(libc::EAGAIN) => tasks::explained(e),
        _ => format!("{error}; CPUs may have been taken from the process, or a resource limit is too low"),
    }
}

/// Runs a future in an executor on the calling thread.
#[cfg(test)]
pub(crate) fn run<T>(future: impl Future<Output = T>) -> T {
    glommio::LocalExecutor::default().run(super::task::counted(future))
}

/// A placement on which no executor can start.
#[cfg(test)]
pub(crate) fn missing_core() -> Placement {
    let core = glommio::CpuLocation { cpu: 1023, core: 0, package: 0, numa_node: 0, cache_domain: 0 };
    Placement::Fenced(glommio::CpuSet::from_iter([core]))
}
