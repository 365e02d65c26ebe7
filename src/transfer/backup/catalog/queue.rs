//! Small requests to the store, with a limit on those in flight.

use crate::contract::{Call, CallId, CallResult, Calls, Failure, Reply};
use ringlog_machine::tiered::objects::{FormatError, ObjectName, StoreReply, StoreRequest};
use std::collections::{BTreeMap, VecDeque};

const IN_FLIGHT_MAX: usize = 32;
/// Bytes can be corrupted in transit, so a file counts as damaged only after this many reads.
const READS_MAX: u8 = 4;

/// Each request has a number of the caller's choice.
#[derive(Debug, Default)]
pub(crate) struct StoreQueue {
    waiting: VecDeque<Queued>,
    in_flight: BTreeMap<CallId, Queued>,
}

#[derive(Debug)]
struct Queued {
    tag: usize,
    request: StoreRequest,
    reads: u8,
}

/// Takes the tag, the name and the bytes of a file that was read.
type Decode<'a> = &'a mut dyn FnMut(usize, &ObjectName, &[u8]) -> Result<(), FormatError>;

impl StoreQueue {
    pub fn push(&mut self, tag: usize, request: StoreRequest, calls: &mut Calls) {
        self.waiting.push_back(Queued { tag, request, reads: 1 });
        self.send(calls);
    }

    pub fn get(&mut self, tag: usize, name: ObjectName, calls: &mut Calls) {
        self.push(tag, StoreRequest::Get { name, range: None }, calls);
    }

    pub fn owns(&self, id: CallId) -> bool {
        self.in_flight.contains_key(&id)
    }

    pub fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub fn has_room(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX
    }

    pub fn reply(
        &mut self,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
        decode: Decode<'_>,
    ) -> Result<(), Failure> {
        let Some(queued) = self.in_flight.remove(&id) else { return Ok(()) };
        let outcome = match (&queued.request, result) {
            (StoreRequest::Get { name, .. }, Ok(Reply::Store(StoreReply::Data(bytes)))) => {
                match decode(queued.tag, name, &bytes) {
                    Err(_) if queued.reads < READS_MAX => {
                        self.waiting.push_back(Queued { reads: queued.reads + 1, ..queued });
                        Ok(())
                    }
                    decoded => decoded.map_err(|error| unreadable(name, error)),
                }
            }
            (StoreRequest::Get { .. }, Err(error)) => Err(Failure::of_call("read the backup", &error)),
            (_, Err(error)) => Err(Failure::of_call("write the backup", &error)),
            (_, Ok(_)) => Ok(()),
        };
        self.send(calls);
        outcome
    }

    /// The requests that are waiting or in flight.
    pub fn requests(&self) -> impl Iterator<Item = &StoreRequest> {
        self.waiting.iter().chain(self.in_flight.values()).map(|queued| &queued.request)
    }

    fn send(&mut self, calls: &mut Calls) {
        while self.has_room()
            && let Some(queued) = self.waiting.pop_front()
        {
            self.in_flight.insert(calls.send_retrying(Call::Store(queued.request.clone())), queued);
        }
    }
}

pub(super) fn unreadable(name: &ObjectName, error: FormatError) -> Failure {
    match error {
        FormatError::Newer(_) => Failure(format!("cannot read {name}: {error}")),
        _ => Failure::new(format!("{name} is damaged: {error}"), "replace it from a copy of the store"),
    }
}
