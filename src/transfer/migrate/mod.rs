//! `ringlog migrate`: mirrors topics with their offsets from any cluster that speaks Kafka's protocol.
//!
//! | file | what it does |
//! |---|---|
//! | `mirror`, `status`, `verify`, `cutover` | the four commands |
//! | `survey`, `view` | reads topics, offsets, groups and ACLs from both clusters |
//! | `reader`, `slot` | schedules the fetches from the source |
//! | `cursor` | one partition's position, and the rules that stop it |
//! | `overlap` | detects a source whose records were replaced within a leader epoch |
//! | `markers` | detects transaction markers that a tiered source has lost |
//! | `comparer`, `batches` | compare fetched batches with their copies |
//! | `copier` | connects the reader to the sink, and stores checkpoints |
//! | `clients` | copies group offsets, group settings and quotas |
//! | `access` | compares ACLs and roles, and plans their copy |
//! | `fanout` | a bounded number of concurrent calls |
//! | `mutant` | deliberate bugs |

mod access;
mod batches;
mod clients;
mod comparer;
mod copier;
mod cursor;
mod cutover;
mod fanout;
mod markers;
mod mirror;
pub mod mutant;
mod overlap;
mod reader;
mod slot;
mod status;
mod survey;
mod verify;
mod view;

pub use batches::Compared;
pub use cutover::{Cutover, CutoverReport};
pub use mirror::{Mirror, MirrorReport};
pub use status::{PartitionStatus, State, Status, StatusReport, TopicStatus};
pub use verify::{VerifiedTopic, Verify};

use crate::contract::{CallError, Calls, Selection};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::ApiError;
use std::collections::BTreeSet;

/// The options of all four commands.
#[derive(Clone, Debug)]
pub struct Options {
    /// The topics.
    pub selection: Selection,
    /// Whether [`Mirror`] copies ACLs, roles and quotas.
    pub acls: bool,
    /// Whether [`Mirror`] first deletes the copies that cannot continue.
    pub recopy: bool,
    /// Whether [`Cutover`] ignores the source.
    pub force: bool,
    /// Whether [`Cutover`] skips the groups that have members in the destination, instead of failing.
    pub skip_active_groups: bool,
    /// The size of a fetch. A larger batch is fetched whole.
    pub fetch_bytes: usize,
    /// The budget for records between the two clusters. At least twice `fetch_bytes`.
    pub memory_bytes: usize,
    /// The shortest interval at which topics, settings, group offsets and checkpoints are updated.
    pub refresh_ms: u64,
    /// How long the source must stay unchanged before a cutover.
    pub quiet_ms: u64,
    /// How long a cutover waits for that period to begin.
    pub wait_ms: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            selection: Selection::default(),
            acls: false,
            recopy: false,
            force: false,
            skip_active_groups: false,
            fetch_bytes: 2 << 20,
            memory_bytes: 32 << 20,
            refresh_ms: 5_000,
            quiet_ms: 10_000,
            wait_ms: 60_000,
        }
    }
}

fn unexpected_reply() -> CallError {
    CallError::Fatal("the response does not match the request".to_owned())
}

fn refused(code: ErrorCode) -> CallError {
    CallError::Refused(ApiError::bare(code))
}

/// Whether fresh metadata or a later attempt can help.
fn is_transient(error: &CallError) -> bool {
    let unknown = [
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::UNKNOWN_TOPIC_ID,
        ErrorCode::INCONSISTENT_TOPIC_ID,
    ];
    error.is_retriable() || error.code().is_some_and(|code| unknown.contains(&code))
}

/// The timing and the warnings of work that repeats.
#[derive(Default)]
struct Rounds {
    began_ms: u64,
    warnings: BTreeSet<String>,
    previous_warnings: BTreeSet<String>,
}

impl Rounds {
    /// Reports a problem, unless the previous round had it too.
    fn warn(&mut self, message: String, calls: &mut Calls) {
        if self.warnings.insert(message.clone()) && !self.previous_warnings.contains(&message) {
            calls.warn(message);
        }
    }

    /// Returns when the next round begins. Slow rounds are rarer, which limits the load on a large cluster.
    fn end(&mut self, now: Time, refresh_ms: u64) -> u64 {
        self.previous_warnings = std::mem::take(&mut self.warnings);
        now.ms() + (4 * (now.ms() - self.began_ms)).clamp(refresh_ms, 6 * refresh_ms)
    }
}
