//! The Import requests of one connection. One thread sends them in order while another receives the responses.

use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

use bytes::Bytes;

use super::cluster::{IDLE_MS, call_error, private_api};
use super::workers::{Job, Results, spawn_error};
use crate::kafka::Client;
use crate::kafka::connection::raw::{RawRequest, Requests, Responses};
use kafka_protocol::protocol::Request as _;
use ringlog_api::import::ImportMessage;
use ringlog_machine::data_plane::import::codec;
use ringlog_machine::data_plane::import::request::{ImportRequest, ImportResponse};
use ringlog_platform::clock::monotonic_ms;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::InvalidBatches;
use ringlog_transfer::contract::{Call, CallError, CallId, Reply, Request};
use ringlog_transfer::sink::find_invalid;

/// The most requests in flight. Further calls wait.
pub(super) const REQUESTS_MAX: usize = 64;

/// Sends the jobs to `node` until the command ends.
pub(super) fn run(mut client: Client, node: i32, jobs: &Receiver<Job>, results: &Results) {
    let mut current: Option<Pipeline> = None;
    while let Ok((id, Call::Cluster(_, Request::Import { request, .. }))) = jobs.recv() {
        if let Some(old) = current.take_if(|it| !it.is_usable()) {
            old.drain();
        }
        let pipeline = current.take().map_or_else(|| Pipeline::open(&mut client, node, results), Ok);
        if let Err(error) = pipeline.and_then(|it| current.insert(it).send(id, request, client.silence_ms()))
        {
            // Otherwise each queued call would wait for its own timeout.
            let queued: Vec<CallId> = jobs.try_iter().map(|(id, _)| id).collect();
            [id].into_iter().chain(queued).for_each(|id| results.send(id, Err(error.clone())));
        }
    }
}

/// A request that awaits its response.
struct Sent {
    id: CallId,
    partitions: usize,
    timeout_ms: u64,
    invalid: Vec<(PartitionKey, InvalidBatches)>,
}

struct Pipeline {
    requests: Requests,
    sent: Sender<Sent>,
    receiver: JoinHandle<()>,
    /// The first error of either thread.
    error: Arc<OnceLock<CallError>>,
    used_ms: u64,
}

impl Pipeline {
    fn open(client: &mut Client, node: i32, results: &Results) -> Result<Pipeline, CallError> {
        let connect = |client: &mut Client| {
            let peer = client.peer_of(node)?;
            client.new_connection(&peer, client.silence_ms())?.split()
        };
        let (requests, responses) = connect(client).map_err(|error| {
            // The broker may return at another address. If this fails too, the next attempt repeats it.
            let _ = client.refresh_routes();
            call_error(error)
        })?;
        let ((sent, awaited), error) = (mpsc::channel(), Arc::new(OnceLock::new()));
        let (results, shared) = (results.clone(), Arc::clone(&error));
        let receiver = thread::Builder::new()
            .name("transfer".into())
            .spawn(move || receive(responses, &awaited, &shared, &results))
            .map_err(|error| CallError::Fatal(spawn_error(&error)))?;
        Ok(Pipeline { requests, sent, receiver, error, used_ms: monotonic_ms() })
    }

    fn is_usable(&self) -> bool {
        self.error.get().is_none() && !self.requests.is_expiring() && monotonic_ms() < self.used_ms + IDLE_MS
    }

    fn send(&mut self, id: CallId, request: ImportRequest, silence_ms: u64) -> Result<(), CallError> {
        let timeout_ms = silence_ms.max(request.timeout_ms.into());
        let raw = RawRequest { key: ImportMessage::KEY, body: codec::encode_request(&request) };
        let written = self.requests.send(&raw, timeout_ms);
        written.map_err(|error| self.error.get_or_init(|| call_error(private_api(error))).clone())?;
        self.used_ms = monotonic_ms();
        // Here it runs on one thread for each connection, while the broker writes the records.
        let invalid = find_invalid(&request);
        let sent = Sent { id, partitions: request.partitions.len(), timeout_ms, invalid };
        self.sent.send(sent).expect("the receiver runs until its sender is dropped");
        Ok(())
    }

    /// Waits for all results, so that requests on the next connection do not overtake these.
    fn drain(self) {
        drop(self.sent);
        self.receiver.join().expect("a panic ends the process");
    }
}

fn receive(
    mut responses: Responses,
    awaited: &Receiver<Sent>,
    first: &OnceLock<CallError>,
    results: &Results,
) {
    for Sent { id, partitions, timeout_ms, invalid } in awaited {
        let body = match first.get() {
            Some(error) => Err(error),
            None => responses.receive(timeout_ms).map_err(|error| first.get_or_init(|| call_error(error))),
        };
        let response = body.map_err(Clone::clone).and_then(|body| decode(&body, partitions));
        results.send(id, response.map(|response| Reply::Import(response, invalid)));
    }
}

fn decode(body: &Bytes, partitions: usize) -> Result<ImportResponse, CallError> {
    let response = codec::decode_response(body).filter(|response| response.0.len() == partitions);
    response.ok_or_else(|| CallError::Fatal("invalid response to an Import request".into()))
}
