//! Describes and changes any number of imports, in requests within the broker's limits.

use super::unexpected;
use crate::contract::{Call, CallId, CallResult, Calls, Failure, Reply, Request};
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::import::request::{Change, DescribeImports, ImportedTopic, Run, TOPICS_MAX};
use std::collections::VecDeque;

/// Reads all pages of DescribeImports.
#[derive(Debug)]
pub struct Describe {
    request: DescribeImports,
    call: Option<CallId>,
    topics: Option<Vec<ImportedTopic>>,
    /// Whether the cluster accepts tiered topics, after the first reply.
    pub can_tier: bool,
}

impl Describe {
    /// Describes at least these topics, or all.
    pub fn start(topics: Option<Vec<String>>, with_checkpoints: bool, calls: &mut Calls) -> Describe {
        let topics = topics.filter(|names| names.len() <= TOPICS_MAX);
        let request = DescribeImports { topics, with_checkpoints, ..DescribeImports::default() };
        let mut describe = Describe { request, call: None, topics: Some(Vec::new()), can_tier: false };
        describe.send(calls);
        describe
    }

    /// Whether the call's result belongs here.
    #[must_use]
    pub fn owns(&self, id: CallId) -> bool {
        self.call == Some(id)
    }

    /// Handles the result of the call.
    ///
    /// # Errors
    /// The call has failed, after its retries.
    pub fn reply(&mut self, result: CallResult, calls: &mut Calls) -> Result<(), Failure> {
        let Ok(Reply::Imports(page)) = result else { return Err(unexpected("describe the imports", result)) };
        self.topics.get_or_insert_default().extend(page.topics);
        (self.call, self.request.after, self.can_tier) = (None, page.next, page.can_tier);
        if page.next.is_some() {
            self.send(calls);
        }
        Ok(())
    }

    /// The topics that are or were imported.
    pub fn take(&mut self) -> Option<Vec<ImportedTopic>> {
        self.topics.take_if(|_| self.call.is_none())
    }

    fn send(&mut self, calls: &mut Calls) {
        self.call =
            Some(calls.send_retrying(Call::destination(Request::DescribeImports(self.request.clone()))));
    }
}

/// Sends changes one after the other.
#[derive(Debug)]
pub struct Alter {
    changes: VecDeque<Change>,
    call: Option<CallId>,
    results: Option<Vec<Result<Run, ApiError>>>,
}

impl Alter {
    /// Sends these changes.
    pub fn start(changes: impl IntoIterator<Item = Change>, calls: &mut Calls) -> Alter {
        let mut alter =
            Alter { changes: changes.into_iter().collect(), call: None, results: Some(Vec::new()) };
        alter.send(calls);
        alter
    }

    /// Sends one kind of change for any number of topics, as in `Alter::each(&ids, Change::Stop, calls)`.
    pub fn each<T: Clone>(topics: &[T], change: fn(Vec<T>) -> Change, calls: &mut Calls) -> Alter {
        Alter::start(topics.chunks(TOPICS_MAX).map(|chunk| change(chunk.to_vec())), calls)
    }

    /// Whether the call's result belongs here.
    #[must_use]
    pub fn owns(&self, id: CallId) -> bool {
        self.call == Some(id)
    }

    /// Handles the result of the call.
    ///
    /// # Errors
    /// A change has failed as a whole, after its retries.
    pub fn reply(&mut self, result: CallResult, calls: &mut Calls) -> Result<(), Failure> {
        let Ok(Reply::ImportsAltered(results)) = result else {
            return Err(unexpected("change the imports", result));
        };
        self.results.get_or_insert_default().extend(results);
        self.send(calls);
        Ok(())
    }

    /// The result for each topic of each change, in order.
    pub fn take(&mut self) -> Option<Vec<Result<Run, ApiError>>> {
        self.results.take_if(|_| self.call.is_none())
    }

    fn send(&mut self, calls: &mut Calls) {
        let request = self.changes.pop_front().map(Request::AlterImports);
        self.call = request.map(|request| calls.send_retrying(Call::destination(request)));
    }
}
