//! The contract between the commands that move data (backup, restore, migrate) and their hosts.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the [`Machine`] trait |
//! | `call` | calls, replies and failures |
//! | `kafka` | plain forms of Kafka's requests and responses |
//! | `calls` | the queue between a machine and its host |
//! | `backoff` | when to retry, and when to give up |
//! | `progress` | progress and the remaining time |
//! | `selection` | topics by pattern |

use ringlog_machine::base::time::Time;
mod backoff;
mod call;
mod calls;
pub mod kafka;
mod progress;
mod selection;

pub use backoff::RetryTimer;
pub use call::{Call, CallError, CallResult, Cluster, Failure, Reply, Request};
pub use calls::{CallId, Calls, Notice};
pub use progress::{Estimate, Progress, Unit};
pub use selection::Selection;

/// A command as a pure machine.
///
/// The host calls `tick` once to start it, and again whenever `next_deadline` has passed. After each input it carries out
/// the calls of [`Calls::poll`] concurrently, and passes each result through [`Calls::complete`] to `reply`. Every call
/// gets exactly one result, in any order. A call that failed may still take effect, even later. Once `result` returns a
/// value, the host abandons the calls in flight and gives no more inputs.
///
/// The machine bounds its calls in flight and their bytes; the host only queues them.
pub trait Machine {
    /// What a successful run reports.
    type Output;

    /// Does the work that is due. Additional ticks are harmless.
    fn tick(&mut self, now: Time, calls: &mut Calls);

    /// Handles the result of a call.
    fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls);

    /// When `tick` is due, on the clock of [`Time::ms`]. The host calls this after every input, so it must be cheap.
    fn next_deadline(&self) -> Option<u64>;

    /// Handles SIGINT or SIGTERM. Returns true if the machine will soon have a result, for example after saving its
    /// progress. Otherwise the host ends the command at once.
    fn stop(&mut self, _now: Time, _calls: &mut Calls) -> bool {
        false
    }

    /// The current progress. The host calls this a few times per second.
    fn progress(&self) -> Progress;

    /// Takes the result, once the command has ended.
    fn result(&mut self) -> Option<Result<Self::Output, Failure>>;

    /// Asserts the invariants of the machine's budgets, copies and deletions, if it has any. The simulator calls this after
    /// every input.
    fn check(&self) {}
}
