//! Starts executors, each on a thread of its own.

use super::portable;
use crate::host::backend::Backend;
use crate::host::locked::{self, Reserved};
use crate::host::tasks;
pub(crate) use glommio::Placement;
use glommio::{LocalExecutorBuilder, PoolPlacement};
use rustix::thread::{CpuSet, sched_setaffinity};
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

/// The preemption timer of every executor. Shorter ones make glommio lose wake-ups (see `watchdog`).
pub(super) const PREEMPT: Duration = Duration::from_millis(10);

/// Why an executor did not start, or failed.
pub(crate) type ExecutorError = glommio::GlommioError<()>;

/// An executor that has not started yet.
pub(crate) struct Builder {
    backend: Backend,
    name: String,
    placement: Placement,
    registered_bytes: usize,
}

/// The thread of an executor.
pub(crate) enum ExecutorJoinHandle<T: Send + 'static> {
    Uring(glommio::ExecutorJoinHandle<T>),
    Portable(thread::JoinHandle<io::Result<T>>),
}

impl<T: Send> ExecutorJoinHandle<T> {
    pub(crate) fn join(self) -> Result<T, ExecutorError> {
        match self {
            Self::Uring(handle) => handle.join(),
            Self::Portable(handle) => {
                Ok(handle.join().map_err(|_| io::Error::other("the thread panicked"))??)
            }
        }
    }
}

impl Builder {
    /// `registered_bytes` is the buffer memory that the executor tries to register with io_uring.
    pub(crate) fn new(
        backend: Backend,
        name: &str,
        placement: Placement,
        registered_bytes: usize,
    ) -> Builder {
        Builder { backend, name: name.to_owned(), placement, registered_bytes }
    }

    /// Starts the executor. If locked memory is `reserved` for later executors, waits until this one has its rings or has failed.
    pub(crate) fn spawn<F: Future<Output: Send + 'static> + 'static>(
        self,
        reserved: Option<Reserved>,
        main: impl FnOnce() -> F + Send + 'static,
    ) -> Result<ExecutorJoinHandle<F::Output>, ExecutorError> {
        let Builder { backend, name, placement, registered_bytes } = self;
        if backend == Backend::Portable {
            let run = move || pin(&placement).and_then(|()| portable::run(main));
            return Ok(ExecutorJoinHandle::Portable(thread::Builder::new().name(name).spawn(run)?));
        }
        let builder = LocalExecutorBuilder::new(placement)
            .name(&name)
            .preempt_timer(PREEMPT)
            .io_memory(registered_bytes)
            // The fewest that glommio allows. `blocking` starts other workers when they are needed.
            .blocking_thread_pool_placement(PoolPlacement::Unbound(1));
        let (creating, created) = mpsc::channel::<()>();
        let handle = builder.spawn(move || {
            let future = main();
            drop(creating);
            super::task::counted(future)
        })?;
        if reserved.is_some() {
            let _ = created.recv();
        }
        Ok(ExecutorJoinHandle::Uring(handle))
    }
}

/// Moves the calling thread to its placement.
fn pin(placement: &Placement) -> io::Result<()> {
    let mut cpus = CpuSet::new();
    match placement {
        Placement::Unbound => return Ok(()),
        Placement::Fixed(cpu) => cpus.set(*cpu),
        Placement::Fenced(fence) => fence.iter().for_each(|location| cpus.set(location.cpu)),
    }
    Ok(sched_setaffinity(None, &cpus)?)
}

/// Why an executor did not start, with the likely fix.
pub(crate) fn explain(error: &ExecutorError) -> String {
    match error {
        ExecutorError::IoError(e) if e.raw_os_error() == Some(libc::ENOMEM) => {
            format!("{}, or set ringlog.io=portable", locked::exhausted())
        }
        ExecutorError::IoError(e) if e.raw_os_error() == Some(libc::EAGAIN) => tasks::explained(e),
        _ => format!("{error}; CPUs may have been taken from the process, or a resource limit is too low"),
    }
}

/// Runs a future in an executor on the calling thread.
#[cfg(test)]
pub(crate) fn run<T: 'static>(future: impl Future<Output = T> + 'static) -> T {
    match Backend::of_host() {
        Backend::Uring => glommio::LocalExecutor::default().run(super::task::counted(future)),
        Backend::Portable => portable::run(|| future).unwrap(),
    }
}

/// A placement on which no executor can start.
#[cfg(test)]
pub(crate) fn missing_core() -> Placement {
    let core = glommio::CpuLocation { cpu: 1023, core: 0, package: 0, numa_node: 0, cache_domain: 0 };
    Placement::Fenced(glommio::CpuSet::from_iter([core]))
}
