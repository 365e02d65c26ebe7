//! The queue between a machine and its host. A machine shares it with its submachines, so call ids are unique.

use super::kafka::is_retriable;
use super::{Call, CallResult, Reply, RetryTimer};
use ringlog_machine::base::time::Time;
use std::collections::{BTreeMap, VecDeque};

/// Identifies a call within one run of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// A message for the operator while the command runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// An ordinary event.
    Info(String),
    /// A problem that does not end the command.
    Warning(String),
}

/// A machine's outputs, and its source of random numbers. The host owns it.
#[derive(Debug)]
pub struct Calls {
    next_id: u64,
    /// By the time at which they are due.
    queued: BTreeMap<(u64, CallId), Call>,
    retrying: BTreeMap<CallId, (Call, RetryTimer)>,
    notices: VecDeque<Notice>,
    random: u64,
    retry_timeout_ms: u64,
}

impl Calls {
    /// An empty queue. Each run needs its own `seed`.
    #[must_use]
    pub fn new(seed: u64, retry_timeout_ms: u64) -> Calls {
        Calls {
            next_id: 0,
            queued: BTreeMap::new(),
            retrying: BTreeMap::new(),
            notices: VecDeque::new(),
            random: seed,
            retry_timeout_ms,
        }
    }

    /// Makes one attempt now.
    pub fn send(&mut self, call: Call) -> CallId {
        self.send_at(0, call)
    }

    /// Makes one attempt when [`Time::ms`] reaches `due_ms`.
    pub fn send_at(&mut self, due_ms: u64, call: Call) -> CallId {
        let id = CallId(self.next_id);
        self.next_id += 1;
        self.queued.insert((due_ms, id), call);
        id
    }

    /// Repeats an idempotent call with a [`RetryTimer`] while it, or an item of its [`Reply::Altered`], has a retriable error.
    /// The machine gets only the last result.
    pub fn send_retrying(&mut self, call: Call) -> CallId {
        let id = self.send(call.clone());
        self.retrying.insert(id, (call, RetryTimer::default()));
        id
    }

    /// How long an operation may keep failing before the command gives up.
    #[must_use]
    pub fn retry_timeout_ms(&self) -> u64 {
        self.retry_timeout_ms
    }

    /// Reports an event to the operator.
    pub fn info(&mut self, message: String) {
        self.notices.push_back(Notice::Info(message));
    }

    /// Reports a problem to the operator.
    pub fn warn(&mut self, message: String) {
        self.notices.push_back(Notice::Warning(message));
    }

    /// The next number of a SplitMix64 sequence. No number repeats within a run.
    pub fn random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// For the host: the next call that is due.
    pub fn poll(&mut self, now: Time) -> Option<(CallId, Call)> {
        let ((_, id), call) = self.queued.first_entry().filter(|it| it.key().0 <= now.ms())?.remove_entry();
        Some((id, call))
    }

    /// For the host: when `poll` has the next call.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.queued.keys().next().map(|(due_ms, _)| *due_ms)
    }

    /// For the host: the next message for the operator.
    pub fn poll_notice(&mut self) -> Option<Notice> {
        self.notices.pop_front()
    }

    /// For the host: returns the result for the machine, or `None` if the call was queued again with the same id.
    pub fn complete(&mut self, now: Time, id: CallId, result: CallResult) -> Option<CallResult> {
        if let Some((call, mut backoff)) = self.retrying.remove(&id)
            && needs_retry(&result)
            && let Some(due_ms) = backoff.fail(now, self.retry_timeout_ms)
        {
            self.queued.insert((due_ms, id), call.clone());
            self.retrying.insert(id, (call, backoff));
            return None;
        }
        Some(result)
    }
}

fn needs_retry(result: &CallResult) -> bool {
    match result {
        Ok(Reply::Altered(items)) => {
            items.iter().any(|it| it.as_ref().is_err_and(|it| is_retriable(it.code)))
        }
        Ok(_) => false,
        Err(error) => error.is_retriable(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::{CallError, Request};
    use ringlog_machine::base::error::ErrorCode;
    use ringlog_machine::cluster::metadata::ApiError;

    fn at(ms: u64) -> Time {
        Time { monotonic_ns: ms * 1_000_000, wall_ms: 0 }
    }

    fn call() -> Call {
        Call::source(Request::DescribeAccess)
    }

    fn due(calls: &mut Calls, ms: u64) -> Vec<CallId> {
        std::iter::from_fn(|| calls.poll(at(ms))).map(|(id, _)| id).collect()
    }

    #[test]
    fn calls_leave_in_order_and_not_before_their_time() {
        let mut calls = Calls::new(0, 100);
        let [late, first, second] = [calls.send_at(50, call()), calls.send(call()), calls.send(call())];
        assert_eq!(due(&mut calls, 49), [first, second]);
        assert_eq!(calls.next_deadline(), Some(50));
        assert_eq!(due(&mut calls, 50), [late]);
    }

    #[test]
    fn only_a_retrying_call_is_repeated_and_only_until_the_timeout() {
        let lost = || Err(CallError::Network("lost".into()));
        let mut calls = Calls::new(0, 100);
        let [once, repeated] = [calls.send(call()), calls.send_retrying(call())];
        due(&mut calls, 0);
        assert!(calls.complete(at(0), once, lost()).is_some());
        assert!(calls.complete(at(0), repeated, lost()).is_none());
        assert_eq!(due(&mut calls, 100), [repeated]);
        assert!(calls.complete(at(100), repeated, lost()).is_some());
        assert!(calls.retrying.is_empty() && calls.queued.is_empty());
    }

    #[test]
    fn an_item_repeats_the_call_only_if_its_error_is_retriable() {
        let reply = |code| Ok(Reply::Altered(vec![Ok(()), Err(ApiError { code, message: String::new() })]));
        let mut calls = Calls::new(0, 100);
        let id = calls.send_retrying(call());
        assert!(calls.complete(at(0), id, reply(ErrorCode::NOT_COORDINATOR)).is_none());
        assert!(calls.complete(at(20), id, reply(ErrorCode::UNKNOWN_MEMBER_ID)).is_some());
    }
}
