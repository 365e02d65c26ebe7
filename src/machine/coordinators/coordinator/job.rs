//! Pure computations that are too long for a shard. The host runs them on a worker thread.

use super::LoadId;
use std::any::Any;

/// What a [`Work`] has returned. The state machine that made the work knows the type.
pub type JobOutput = Box<dyn Any + Send>;

/// A computation that owns its input.
pub struct Work(Box<dyn FnOnce() -> JobOutput + Send>);

impl Work {
    pub(crate) fn new<T: Any + Send>(work: impl FnOnce() -> T + Send + 'static) -> Work {
        Work(Box::new(move || Box::new(work())))
    }

    /// Computes the output.
    #[must_use]
    pub fn run(self) -> JobOutput {
        self.0()
    }
}

/// The [`Work`] of one state machine.
pub struct Job {
    /// The load that has built the state machine. Its successor must not get the output.
    pub(super) owner: LoadId,
    pub(super) work: Work,
}

impl Job {
    /// Computes the argument of [`on_job`](super::CoordinatorRuntime::on_job).
    #[must_use]
    pub fn run(self) -> JobResult {
        JobResult { owner: self.owner, output: self.work.run() }
    }
}

/// A finished [`Job`].
pub struct JobResult {
    pub(super) owner: LoadId,
    pub(super) output: JobOutput,
}
