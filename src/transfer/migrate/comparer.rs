//! Fetches the copies of chunks from the destination, and compares them.

use super::batches::{Compared, compare, end_of};
use super::cursor::Chunk;
use super::reader::Ticket;
use super::{is_transient, refused, unexpected_reply};
use crate::contract::kafka::{
    Fetch, FetchPartition, ListOffsets, PartitionMetadata, Position, TopicPartition,
};
use crate::contract::{Call, CallError, CallId, CallResult, Calls, Reply, Request, RetryTimer};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_storage::batch::split;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use uuid::Uuid;

const IN_FLIGHT_MAX: usize = 4;
/// A broker holds a response of only empty batches for this long.
const WAIT_MS: i32 = 20;

pub(super) struct Job {
    pub ticket: Ticket,
    at: TopicPartition,
    pub chunk: Chunk,
    pub compared: Compared,
    is_compacted: bool,
    position: i64,
    needs_log_start: bool,
    backoff: RetryTimer,
}

pub(super) enum Outcome {
    Equal,
    DiffersAt(i64),
    Failed(CallError),
}

#[derive(Default)]
pub(super) struct Comparer {
    waiting: VecDeque<Job>,
    in_flight: BTreeMap<CallId, Job>,
    leaders: BTreeMap<Arc<str>, Vec<PartitionMetadata>>,
    fetch_bytes: i32,
    /// Of the chunks in all jobs.
    pub bytes: usize,
}

impl Comparer {
    pub fn new(fetch_bytes: i32) -> Comparer {
        Comparer { fetch_bytes, ..Comparer::default() }
    }

    pub fn push(&mut self, ticket: Ticket, at: TopicPartition, chunk: Chunk, is_compacted: bool) {
        self.bytes += chunk.records.len();
        let (position, compared, backoff) = (chunk.offsets.start, Compared::default(), RetryTimer::default());
        self.waiting.push_back(Job {
            ticket,
            at,
            chunk,
            compared,
            is_compacted,
            position,
            needs_log_start: false,
            backoff,
        });
    }

    pub fn send(&mut self, calls: &mut Calls) {
        while self.in_flight.len() < IN_FLIGHT_MAX
            && let Some(job) = self.waiting.pop_front()
        {
            self.in_flight.insert(calls.send(self.next_call(&job)), job);
        }
    }

    pub fn owns(&self, id: CallId) -> bool {
        self.in_flight.contains_key(&id)
    }

    /// Returns the job if it has ended.
    pub fn reply(
        &mut self,
        now: Time,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Option<(Job, Outcome)> {
        let mut job = self.in_flight.remove(&id)?;
        let next = match result.and_then(|reply| self.accept(&mut job, reply)) {
            Ok(Some(offset)) => Err(Outcome::DiffersAt(offset)),
            Ok(None) if job.position >= job.chunk.offsets.end => Err(Outcome::Equal),
            Ok(None) => Ok(0),
            Err(error) => {
                self.leaders.remove(&job.at.topic);
                let due_ms = job.backoff.fail(now, calls.retry_timeout_ms());
                due_ms.filter(|_| is_transient(&error)).ok_or(Outcome::Failed(error))
            }
        };
        match next {
            Ok(due_ms) => {
                self.in_flight.insert(calls.send_at(due_ms, self.next_call(&job)), job);
                None
            }
            Err(outcome) => {
                self.bytes -= job.chunk.records.len();
                Some((job, outcome))
            }
        }
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        let sizes = self.waiting.iter().chain(self.in_flight.values()).map(|job| job.chunk.records.len());
        assert_eq!(self.bytes, sizes.sum::<usize>(), "the budget counts all chunks");
        assert!(self.in_flight.len() <= IN_FLIGHT_MAX);
    }

    fn leader(&self, at: &TopicPartition) -> Option<i32> {
        self.leaders.get(&at.topic)?.get(at.partition as usize)?.leader
    }

    fn next_call(&self, job: &Job) -> Call {
        let (at, max_bytes, offset) = (job.at.clone(), self.fetch_bytes, job.position);
        Call::destination(match self.leader(&at) {
            None => Request::Metadata { topics: Some(vec![at.topic.to_string()]) },
            Some(node) if job.needs_log_start => {
                let request = ListOffsets { position: Position::LogStart, partitions: vec![(at, -1)] };
                Request::ListOffsets { node, request }
            }
            Some(node) => {
                let partitions = vec![FetchPartition {
                    at,
                    topic_id: Uuid::nil(),
                    current_leader_epoch: -1,
                    offset,
                    max_bytes,
                }];
                let request = Fetch { max_wait_ms: WAIT_MS, max_bytes, read_committed: false, partitions };
                Request::Fetch { node, request }
            }
        })
    }

    /// Returns the offset of a difference.
    fn accept(&mut self, job: &mut Job, reply: Reply) -> Result<Option<i64>, CallError> {
        let reached = match reply {
            Reply::Metadata(mut metadata) => {
                self.leaders.extend(metadata.topics.pop().map(|it| (job.at.topic.clone(), it.partitions)));
                return self
                    .leader(&job.at)
                    .map(|_| None)
                    .ok_or_else(|| refused(ErrorCode::LEADER_NOT_AVAILABLE));
            }
            Reply::Offsets(mut starts) => {
                job.needs_log_start = false;
                starts.pop().ok_or_else(unexpected_reply)?.map_err(refused)?
            }
            Reply::Fetch(mut results) => {
                let copy = match results.pop().ok_or_else(unexpected_reply)? {
                    Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                        job.needs_log_start = true;
                        return Ok(None);
                    }
                    result => result.map_err(refused)?.records,
                };
                let end = split(&copy).last().map_or(0, |(info, _)| end_of(&info)).min(job.chunk.offsets.end);
                match compare(&job.chunk.records, &copy, job.position..end, job.is_compacted) {
                    Ok(compared) => job.compared += compared,
                    Err(offset) => return Ok(Some(offset)),
                }
                end
            }
            _ => return Err(unexpected_reply()),
        };
        if reached <= job.position {
            return Err(refused(ErrorCode::OFFSET_NOT_AVAILABLE));
        }
        job.position = reached;
        job.backoff.reset();
        Ok(None)
    }
}
