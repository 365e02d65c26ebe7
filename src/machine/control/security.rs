//! On the active controller: the queue of changes to ACLs, credentials and quotas. Each request is one batch of records.

use super::requests::{SecurityResult, Sender, not_controller};
use crate::error::ErrorCode;
use crate::metadata::{ApiError, Image, Record};
use crate::security::request::{self, Request, Response};
use std::collections::VecDeque;

/// The most requests that wait for their turn. Further ones are refused, and their brokers retry them.
const WAITING_MAX: usize = 256;

#[derive(Default)]
pub(super) struct SecurityChanges {
    waiting: VecDeque<(Sender, Request)>,
    /// The response that waits for its batch.
    proposed: Option<(Sender, Response)>,
    results: VecDeque<(Sender, SecurityResult)>,
}

impl SecurityChanges {
    pub(super) fn on_request(&mut self, is_active: bool, sender: Sender, request: Request) {
        if !is_active {
            self.results.push_back((sender, not_controller()));
        } else if self.waiting.len() >= WAITING_MAX {
            self.results.push_back((sender, Err(ApiError::bare(ErrorCode::THROTTLING_QUOTA_EXCEEDED))));
        } else {
            self.waiting.push_back((sender, request));
        }
    }

    /// Fails every request, because the controller is no longer active.
    pub(super) fn resign(&mut self) {
        self.on_outcome(false);
        self.results.extend(self.waiting.drain(..).map(|(sender, _)| (sender, not_controller())));
    }

    pub(super) fn has_work(&self) -> bool {
        self.proposed.is_none() && !self.waiting.is_empty()
    }

    /// Decides the next request on the newest image. If it returns records, even none, they must be proposed, and
    /// [`on_outcome`](Self::on_outcome) must follow: a deposed leader must not report that nothing was left to delete.
    pub(super) fn decide(&mut self, image: &Image) -> Option<Vec<Record>> {
        let (sender, request) = self.waiting.pop_front()?;
        match request::decide(image, &request) {
            Ok((records, response)) => {
                self.proposed = Some((sender, response));
                Some(records)
            }
            Err(error) => {
                self.results.push_back((sender, Err(error)));
                None
            }
        }
    }

    /// Handles the outcome of the last batch of records. Returns whether the batch was a security change.
    pub(super) fn on_outcome(&mut self, is_applied: bool) -> bool {
        let Some((sender, response)) = self.proposed.take() else { return false };
        self.results.push_back((sender, if is_applied { Ok(response) } else { not_controller() }));
        true
    }

    pub(super) fn poll(&mut self) -> Option<(Sender, SecurityResult)> {
        self.results.pop_front()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.proposed.is_none() && self.waiting.is_empty()
    }
}
