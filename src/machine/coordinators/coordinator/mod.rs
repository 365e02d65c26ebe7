//! Hosts state machines that keep their state in an internal topic, as Kafka's coordinators do.
//!
//! Each partition of the topic that this shard leads has one [`StateMachine`]:
//!
//! ```text
//! elected -> replay the log -> wait until all of it is committed -> serve requests -> resign
//! ```
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the [`StateMachine`] contract, and the runtime's effects |
//! | `runtime` | starts and stops state machines, and routes requests and events to them |
//! | `hosted` | one state machine: its requests and its appends |
//! | `environment` | what a state machine knows of its partition and its broker |
//! | `journal` | holds a state machine's responses back until their records are committed |
//! | `job` | computations for a worker thread |
//! | `load` | replays a partition |
//! | `snapshot` | rewrites the live state, so that the log before it can be deleted |
//! | `mutant` | deliberate bugs for the simulator |

mod environment;
mod hosted;
mod job;
mod journal;
mod load;
pub mod mutant;
mod runtime;
mod snapshot;
#[cfg(test)]
mod tests;

pub use environment::Environment;
pub use job::{Job, JobOutput, JobResult, Work};
pub(crate) use journal::Journal;
pub use load::{LoadId, LoadStep};
pub use runtime::CoordinatorRuntime;
pub use snapshot::{HELD_REQUESTS_MAX, SnapshotPolicy};

use crate::base::error::ErrorCode;
use crate::base::limits::ORDINARY_BATCH_BYTES_MAX;
use crate::base::time::Time;
use crate::cluster::config::BrokerConfig;
use crate::cluster::metadata::Delta;
use crate::coordinators::group::StateRecord;
use crate::data_plane::call::{Address, Call};
use crate::data_plane::replica::{AppendTiming, InTransaction};
use ringlog_storage::transactions::{Outcome, Producer};

/// The most bytes of keys and values in one append. The rest of the batch is left for the records' framing.
pub const APPEND_BYTES_MAX: usize = ORDINARY_BATCH_BYTES_MAX as usize / 4 * 3;

/// The state of one partition of an internal topic.
///
/// A state machine replies to every request exactly once, and not before the records that the reply depends on are
/// committed. After each call that takes `&mut self`, the runtime drains [`poll`](Self::poll).
pub trait StateMachine {
    /// The internal topic.
    const TOPIC: &'static str;
    /// A client's request.
    type Request;
    /// The reply to it.
    type Reply;

    /// An empty state that is loading.
    fn new(config: &BrokerConfig) -> Self;

    /// Applies a record of the log while loading. One in a transaction comes with its producer id.
    ///
    /// # Errors
    /// The record is invalid. It is logged and skipped.
    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp_ms: i64,
        producer_id: Option<i64>,
    ) -> Result<(), String>;

    /// The whole log is replayed and committed: start serving.
    fn activate(&mut self, now: Time, env: &Environment);

    /// Handles a request, in any phase.
    fn handle(&mut self, now: Time, env: &Environment, id: u64, request: Self::Request);

    /// The transaction in which a request writes. The runtime verifies it before the request is handled.
    fn transaction_of(_request: &Self::Request) -> Option<(Producer, InTransaction)> {
        None
    }

    /// A transaction marker in this partition was replayed, or is committed.
    fn on_marker(&mut self, _now: Time, _producer_id: i64, _outcome: Outcome) {}

    /// A message from a partition's leader has arrived. Those of share groups reach only an active state machine.
    fn on_call(&mut self, _now: Time, _env: &Environment, _call: Call) {}

    /// An [`Output::Job`] is done.
    fn on_job(&mut self, _now: Time, _env: &Environment, _output: JobOutput) {}

    /// An append is committed, or it is not in the log and never will be.
    fn on_appended(&mut self, now: Time, env: &Environment, id: u64, result: Result<(), ErrorCode>);

    /// The cluster's metadata has changed.
    fn on_image(&mut self, now: Time, env: &Environment, delta: &Delta);

    /// Fires the timers that are due.
    fn tick(&mut self, now: Time, env: &Environment);

    /// When [`tick`](Self::tick) is due, in ms of the monotonic clock.
    fn next_deadline(&self) -> Option<u64>;

    /// The next output.
    fn poll(&mut self) -> Option<Output<Self::Reply>>;

    /// Records that replay to the current state. `None` while an append is in flight.
    fn snapshot(&self, now: Time) -> Option<Vec<StateRecord>>;

    /// Fails all pending and future requests.
    fn resign(&mut self, error: ErrorCode);

    /// The reply that fails a request.
    fn reject(request: &Self::Request, error: ErrorCode) -> Self::Reply;

    /// Whether a request is handled even while a snapshot is being written. The snapshot must not miss what it appends.
    fn bypasses_snapshot(request: &Self::Request) -> bool;

    /// Asserts every invariant.
    fn check(&self);
}

/// An output of a [`StateMachine`].
pub enum Output<R> {
    /// Append these records as one batch, and report `on_appended` with this id.
    Append(u64, Vec<StateRecord>),
    /// The same within a producer's transaction.
    AppendInTransaction(u64, Vec<StateRecord>, Producer),
    /// Like `Append`, for a change that cannot be rolled back. The state machine has checked the ISR and the disk.
    AppendApplied(u64, Vec<StateRecord>),
    /// An `AppendApplied` has failed: append nothing more, resign, and load a new state machine from the log.
    Reload,
    /// Run this off the shard, and report `on_job` unless the state machine has resigned by then.
    Job(Work),
    /// Send a message to another shard.
    Call(Address, Call),
    /// The reply to the request with this id.
    Reply(u64, R),
    /// Log that a request for this group or transactional id has met a limit.
    LimitReached(&'static str, String),
}

/// Work for the host of a [`CoordinatorRuntime`].
pub enum CoordinatorEffect<T, R> {
    /// Respond to the request with this token. The timing is that of the append that released the reply, if any.
    Reply(T, R, Option<AppendTiming>),
    /// Call `load_step` until it returns [`LoadStep::Done`]. Other work may run between the steps.
    Load(LoadId),
    /// Run the job on a worker thread, and pass its result to `on_job`. The next job waits for that.
    Job(Job),
    /// A partition is loaded and serves requests.
    Loaded {
        /// The time since the load began.
        duration_us: u64,
    },
    /// A partition could not be loaded, or must be loaded again. Unless its log is corrupt, the load is retried.
    LoadFailed {
        /// The partition.
        partition: i32,
        /// The cause.
        error: String,
    },
    /// A request has met a limit. Its response has no room for a message.
    LimitReached {
        /// The limit's name, and what to do about it.
        limit: &'static str,
        /// The group or the transactional id.
        id: String,
    },
    /// A record was skipped while loading.
    InvalidRecord {
        /// The partition.
        partition: i32,
        /// The cause.
        error: String,
    },
}
