//! Sends requests to the destination one after the other, and stops at the first failure.

use super::{failure, unexpected};
use crate::access::{Rules, Support, plan};
use crate::contract::kafka::Access;
use crate::contract::{Call, CallId, CallResult, Calls, Failure, Reply, Request};
use std::collections::VecDeque;

/// Requests that can be repeated, each with its action for an error message.
#[derive(Debug, Default)]
pub struct Sequence {
    waiting: VecDeque<(&'static str, Request)>,
    call: Option<(CallId, &'static str)>,
}

impl Sequence {
    /// Appends requests.
    pub fn push(&mut self, action: &'static str, requests: impl IntoIterator<Item = Request>) {
        self.waiting.extend(requests.into_iter().map(|request| (action, request)));
    }

    /// Appends the planner's steps from the destination's ACLs and roles to `wanted`.
    pub fn push_access(&mut self, action: &'static str, destination: &Access, wanted: &Rules) {
        let steps = plan(&destination.rules, wanted, Support::at_level(destination.metadata_level));
        self.push(action, steps.into_iter().map(Request::ChangeAccess));
    }

    /// Sends the next request. Returns true if all have succeeded.
    pub fn advance(&mut self, calls: &mut Calls) -> bool {
        if self.call.is_none() {
            let next = self.waiting.pop_front();
            self.call =
                next.map(|(action, request)| (calls.send_retrying(Call::destination(request)), action));
        }
        self.call.is_none()
    }

    /// Whether the call's result belongs here.
    #[must_use]
    pub fn owns(&self, id: CallId) -> bool {
        self.call.is_some_and(|(call, _)| call == id)
    }

    /// Handles the result of a call, and ignores those that it does not own.
    ///
    /// # Errors
    /// The request or one of its items has failed, after its retries.
    pub fn reply(&mut self, id: CallId, result: CallResult) -> Result<(), Failure> {
        let Some((_, action)) = self.call.take_if(|(call, _)| *call == id) else { return Ok(()) };
        match result {
            Ok(Reply::Altered(items)) => {
                items.into_iter().try_for_each(|it| it.map_err(|it| failure(action, &it)))
            }
            Ok(_) => Ok(()),
            result => Err(unexpected(action, result)),
        }
    }
}
