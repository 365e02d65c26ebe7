//! Writes group offsets. The coordinator refuses them while the group has members, so no check here can race with a join.

use super::{error_of, is_retriable};
use crate::contract::kafka::{GroupOffset, TopicPartition};
use crate::contract::{Call, CallId, CallResult, Calls, Reply, Request, RetryTimer};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::ApiError;
use std::collections::BTreeMap;

const CALLS_MAX: usize = 16;
/// The offsets of one request. With the longest metadata, that is 2 MiB.
const OFFSETS_MAX: usize = 500;

/// The offsets of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group id.
    pub name: String,
    /// Whether these are a share group's start offsets.
    pub is_share: bool,
    /// With the destination's topic names.
    pub offsets: Vec<GroupOffset>,
}

/// The outcome of [`CommitGroups`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    /// The groups whose offsets were written.
    pub written: Vec<String>,
    /// The groups that were skipped because they have members.
    pub active: Vec<String>,
    /// The groups with another error. If it is one that has outlasted the retry timeout, later groups were not attempted.
    pub failed: Vec<(String, ApiError)>,
}

/// Writes the offsets of some groups.
#[derive(Debug)]
pub struct CommitGroups {
    waiting: Vec<Group>,
    /// Each call carries the last of its group's remaining offsets.
    in_flight: BTreeMap<CallId, (Group, RetryTimer)>,
    outcome: Committed,
}

impl CommitGroups {
    /// Lowers each offset to its partition's imported end, and drops those for which `end_of` returns `None`.
    pub fn start(
        mut groups: Vec<Group>,
        end_of: &dyn Fn(&TopicPartition) -> Option<i64>,
        calls: &mut Calls,
    ) -> CommitGroups {
        groups.retain_mut(|group| {
            group.offsets.retain_mut(|committed| {
                committed.offset = committed.offset.min(end_of(&committed.at).unwrap_or(-1));
                committed.offset >= 0
            });
            !group.offsets.is_empty()
        });
        let mut commit =
            CommitGroups { waiting: groups, in_flight: BTreeMap::new(), outcome: Committed::default() };
        commit.fill(calls);
        commit
    }

    /// Whether the call's result belongs here.
    #[must_use]
    pub fn owns(&self, id: CallId) -> bool {
        self.in_flight.contains_key(&id)
    }

    /// Handles the result of a call.
    pub fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        let Some((mut group, mut backoff)) = self.in_flight.remove(&id) else { return };
        let error = match result {
            Ok(Reply::Altered(results)) => results.into_iter().find_map(Result::err),
            result => Some(error_of(result)),
        };
        match error {
            None if group.offsets.len() <= OFFSETS_MAX => self.outcome.written.push(group.name),
            None => {
                group.offsets.truncate(group.offsets.len() - OFFSETS_MAX);
                self.waiting.push(group);
            }
            Some(ApiError { code: ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::NON_EMPTY_GROUP, .. }) => {
                self.outcome.active.push(group.name);
            }
            Some(error) => {
                if is_retriable(error.code) {
                    match backoff.fail(now, calls.retry_timeout_ms()) {
                        Some(due_ms) => return self.send(due_ms, group, backoff, calls),
                        None => self.waiting.clear(),
                    }
                }
                self.outcome.failed.push((group.name, error));
            }
        }
        self.fill(calls);
    }

    /// The outcome, once no call is left.
    pub fn take(&mut self) -> Option<Committed> {
        self.in_flight.is_empty().then(|| std::mem::take(&mut self.outcome))
    }

    fn fill(&mut self, calls: &mut Calls) {
        while self.in_flight.len() < CALLS_MAX
            && let Some(group) = self.waiting.pop()
        {
            self.send(0, group, RetryTimer::default(), calls);
        }
    }

    fn send(&mut self, due_ms: u64, group: Group, backoff: RetryTimer, calls: &mut Calls) {
        let offsets = group.offsets[group.offsets.len().saturating_sub(OFFSETS_MAX)..].to_vec();
        let request = Request::CommitOffsets { group: group.name.clone(), is_share: group.is_share, offsets };
        self.in_flight.insert(calls.send_at(due_ms, Call::destination(request)), (group, backoff));
    }
}
