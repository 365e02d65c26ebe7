//! The part that a broker's handlers play for the commands: it spreads a request over the shards, and merges their results.

use super::imported::preserved;
use crate::cluster::world::{ControlEvent, Proposer, Request as Pending, ShardEvent, ShardId, World};
use bytes::Bytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::{OFFSETS_TOPIC, TRANSACTION_TOPIC};
use ringlog_machine::cluster::metadata::{self, ApiError, Command};
use ringlog_machine::coordinators::transaction::{self, Input};
use ringlog_machine::data_plane::export::{self, Action, Alter, Exported, Position, Response};
use ringlog_machine::data_plane::fetch_session::FetchParams;
use ringlog_machine::data_plane::import::request::{
    self as import, ImportPartition, ImportResponse, Imported,
};
use ringlog_machine::data_plane::replica::{
    self, Consumer, FetchBudget, PartitionFetch, PartitionRead, RecordHandle, ResumedReads,
};
use ringlog_storage::PartitionKey;
use ringlog_transfer::contract::{CallError, CallResult, Reply, Request};
use std::collections::BTreeMap;
use std::rc::Rc;

const PROPOSAL_MS: u64 = 1_000;

/// The share of one partition in a request, or a whole request that names none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    ticket: u64,
    pub(super) index: usize,
    pub(super) key: PartitionKey,
}

/// A request that a broker has received.
struct Exchange {
    /// The node, and the run of its process.
    process: (usize, u64),
    request: Rc<Request>,
    results: Vec<Option<CallResult>>,
    budget: Option<FetchBudget>,
}

#[derive(Default)]
pub struct Server {
    exchanges: BTreeMap<u64, Exchange>,
    responses: Vec<(u64, CallResult)>,
    /// Safety must not depend on leases.
    pub(super) ignores_leases: bool,
    /// The log start at the latest cut, by partition, leader epoch and high watermark.
    pub(super) cuts: BTreeMap<(PartitionKey, i32, i64), i64>,
}

pub(super) fn refused(code: ErrorCode) -> CallError {
    CallError::Refused(ApiError::bare(code))
}

pub(super) fn disconnected() -> CallError {
    CallError::Network("the connection was lost".to_owned())
}

pub(super) fn bytes_of(read: &PartitionRead) -> Bytes {
    read.records.iter().map(RecordHandle::as_bytes).collect::<Vec<_>>().concat().into()
}

fn merge(first: CallResult, second: CallResult) -> CallResult {
    let mut merged = first?;
    match (&mut merged, second?) {
        (Reply::Import(all, _), Reply::Import(more, _)) => all.0.extend(more.0),
        (Reply::Export(Response::Partitions(all)), Reply::Export(Response::Partitions(more))) => {
            all.extend(more)
        }
        (Reply::Export(Response::Holds(all)), Reply::Export(Response::Holds(more))) => all.extend(more),
        (Reply::Fetch(all), Reply::Fetch(more)) => all.extend(more),
        (Reply::Offsets(all), Reply::Offsets(more)) => all.extend(more),
        (Reply::EpochEnds(all), Reply::EpochEnds(more)) => all.extend(more),
        (Reply::Groups(all), Reply::Groups(more)) => all.extend(more),
        other => unreachable!("the parts of a request have one type: {other:?}"),
    }
    Ok(merged)
}

impl World {
    /// A command's request arrives.
    pub(super) fn receive(&mut self, ticket: u64, request: Request) {
        let Some(at) = self.receiver(&request).filter(|at| !self.nodes[*at].shards().is_empty()) else {
            return self.server.responses.push((ticket, Err(disconnected())));
        };
        let keys = self.partitions_of(at, &request);
        assert!(!keys.is_empty(), "a command sends an empty request: {request:?}");
        let is_cut = matches!(&request, Request::Export { request: export::Request::Export(it), .. } if it.action == Action::Cut);
        let (process, results) = ((at, self.nodes[at].run), vec![None; keys.len()]);
        self.server
            .exchanges
            .insert(ticket, Exchange { process, request: Rc::new(request), results, budget: None });
        for (index, key) in keys.into_iter().enumerate() {
            let id = self.shard_with(at, &key).unwrap_or(ShardId { at, shard: 0 });
            let delay_us = if is_cut { self.rng.below(3_000) } else { 0 };
            self.on_shard(id, delay_us, ShardEvent::Serve(Part { ticket, index, key }));
        }
    }

    /// The finished requests, by ticket.
    pub(super) fn take_responses(&mut self) -> Vec<(u64, CallResult)> {
        let Server { exchanges, responses, .. } = &mut self.server;
        let ended = exchanges.extract_if(.., |_, it| !self.nodes[it.process.0].is_run(it.process.1));
        responses.drain(..).chain(ended.map(|(ticket, _)| (ticket, Err(disconnected())))).collect()
    }

    /// Whether the cluster has converged, and has answered every command.
    pub(super) fn is_idle(&self) -> bool {
        self.server.exchanges.is_empty() && self.is_well()
    }

    fn receiver(&mut self, request: &Request) -> Option<usize> {
        match request {
            Request::Import { node, .. }
            | Request::Export { node: Some(node), .. }
            | Request::Fetch { node, .. }
            | Request::ListOffsets { node, .. }
            | Request::EpochEnds { node, .. }
            | Request::ListGroups { node } => Some(*node as usize),
            Request::FetchOffsets { group, .. } | Request::CommitOffsets { group, .. } => {
                self.record(&self.coordinator_of(group)).leader.map(|node| node as usize)
            }
            _ => Some(self.rng.index(self.nodes.len())),
        }
    }

    /// An unknown topic gets the nil id.
    fn partitions_of(&self, at: usize, request: &Request) -> Vec<PartitionKey> {
        let image = self.nodes[at].shards()[0].manager().image();
        let key = |topic: &str, partition| PartitionKey {
            topic: image.topic_id(topic).unwrap_or_default(),
            partition,
        };
        match request {
            Request::Import { request, .. } => request.partitions.iter().map(|it| it.key).collect(),
            Request::Export { request: export::Request::Export(export), .. } => {
                export.partitions.iter().map(Position::key).collect()
            }
            Request::Export {
                request:
                    export::Request::Alter(Alter::Hold { coordinators, .. } | Alter::Release { coordinators, .. }),
                ..
            } => coordinators.iter().map(|index| key(TRANSACTION_TOPIC, *index)).collect(),
            Request::Fetch { request, .. } if request.partitions.iter().any(|it| it.topic_id.is_nil()) => {
                request.partitions.iter().map(|it| key(&it.at.topic, it.at.partition)).collect()
            }
            Request::Fetch { request, .. } => request
                .partitions
                .iter()
                .map(|it| PartitionKey { topic: it.topic_id, partition: it.at.partition })
                .collect(),
            Request::ListOffsets { request, .. } => {
                request.partitions.iter().map(|(at, _)| key(&at.topic, at.partition)).collect()
            }
            Request::EpochEnds { partitions, .. } => {
                partitions.iter().map(|it| key(&it.at.topic, it.at.partition)).collect()
            }
            Request::ListGroups { .. } => vec![key(OFFSETS_TOPIC, 0), key(OFFSETS_TOPIC, 1)],
            Request::FetchOffsets { group, .. } | Request::CommitOffsets { group, .. } => {
                vec![self.coordinator_of(group)]
            }
            _ => vec![key("", 0)],
        }
    }

    fn exchange(&mut self, part: Part) -> &mut Exchange {
        self.server.exchanges.get_mut(&part.ticket).expect("a request outlives its parts")
    }

    pub(super) fn respond(&mut self, part: Part, result: CallResult) {
        let results = &mut self.exchange(part).results;
        results[part.index] = Some(result);
        if results.iter().all(Option::is_some) {
            let merged = results.drain(..).flatten().reduce(merge);
            self.server.responses.extend(merged.map(|result| (part.ticket, result)));
            self.server.exchanges.remove(&part.ticket);
        }
    }

    pub(in crate::cluster::world) fn serve(&mut self, id: ShardId, part: Part) {
        let now = self.time(id.at);
        match &*Rc::clone(&self.exchange(part).request) {
            Request::Import { request, .. } => {
                self.import(id, part, request.partitions[part.index].clone(), request.timeout_ms.into())
            }
            Request::AlterImports(change) => {
                self.propose_part(id, part, Command::AlterImports(change.clone()))
            }
            Request::DescribeImports(_) | Request::Export { request: export::Request::Metadata, .. } => {
                let token = self.begin(id, Pending::Transfer(part));
                self.shard_mut(id).machine.replicas.confirm_leadership(now, token);
            }
            Request::Export { request: export::Request::Export(export), .. } => {
                let result = self.export(id, part, export.action, &export.partitions[part.index]);
                self.respond(part, Ok(Reply::Export(Response::Partitions(vec![result]))));
            }
            Request::Export { request: export::Request::Alter(alter), .. } => {
                let input = match alter {
                    Alter::Hold { id, .. } => Input::Hold(*id),
                    Alter::Release { id, .. } => Input::Release(*id),
                    Alter::Report => {
                        return self.propose_part(id, part, Command::ReportBackup { time_ms: now.wall_ms });
                    }
                    Alter::Credentials(_) | Alter::TakeOver => {
                        unreachable!("these clusters have no users or archives")
                    }
                };
                let token = self.begin(id, Pending::Transfer(part));
                self.shard_mut(id).machine.handle_transaction_request(now, part.key.partition, token, input);
            }
            request => self.serve_kafka(id, part, request),
        }
    }

    fn import(&mut self, id: ShardId, part: Part, import: ImportPartition, timeout_ms: u64) {
        let (now, key, token) = (self.time(id.at), part.key, self.begin(id, Pending::Transfer(part)));
        let mut sent = Bytes::new();
        if let import::Action::Append(append) = &import.action {
            self.history.may_delete(key, append.log_start);
            sent = append.records.clone();
        }
        let shard = self.shard_mut(id);
        let is_stale = shard.manager().image().import(key.topic).is_some_and(|state| state.run > import.run);
        let end = shard.replica(&key).map(|replica| replica.end());
        shard.machine.replicas.import(now, import, timeout_ms, token);
        if let Some((log, end)) = shard.replica(&key).zip(end).filter(|(log, end)| log.end() > *end) {
            assert!(!is_stale, "{key}: a fenced run appends");
            let new = end.max(log.start())..log.end();
            let is_exact = sent.is_empty()
                || preserved(&log.bytes_from(new.start), new.clone()) == preserved(&sent, new);
            assert!(is_exact, "{key}: the import alters or moves records from {end} on");
        }
        self.counts.add("imports of fenced runs", u64::from(is_stale));
    }

    /// An import promises what `acks=all` does.
    pub(in crate::cluster::world) fn on_imported(
        &mut self,
        id: ShardId,
        token: u64,
        result: Result<Imported, ApiError>,
    ) {
        let Pending::Transfer(part) = self.end(id, token) else { unreachable!("only commands import") };
        if let Ok(Imported { end_offset }) = result
            && let Some(replica) = self.shard(id).replica(&part.key).filter(|it| it.start() < end_offset)
        {
            self.on_acknowledged(id, part.key, replica.read(end_offset - 1, 1)[0]);
        }
        self.counts.add("imports that failed", u64::from(result.is_err()));
        self.respond(part, Ok(Reply::Import(ImportResponse(vec![result]), Vec::new())));
    }

    fn export(
        &mut self,
        id: ShardId,
        part: Part,
        action: Action,
        position: &Position,
    ) -> Result<Exported, ErrorCode> {
        let action = match action {
            Action::Read { max_bytes, partition_max_bytes } => {
                let read =
                    self.read_part(id, part, position.params(partition_max_bytes), max_bytes as usize, true);
                return read.exported().map(|(state, _)| state.with_records(bytes_of(&read)));
            }
            Action::Lease { id, .. } if self.server.ignores_leases => Action::Lease { id, duration_ms: 0 },
            action => action,
        };
        let now = self.time(id.at);
        let log = replica::export::serve(&mut self.shard_mut(id).machine.replicas, now, action, position)?;
        if action == Action::Cut {
            self.server.cuts.insert((part.key, position.leader_epoch, log.high_watermark), log.log_start);
        }
        Ok(Exported { log, aborted: None, records: Bytes::new() })
    }

    /// Reads within what the earlier parts have left of `max_bytes`.
    pub(super) fn read_part(
        &mut self,
        id: ShardId,
        part: Part,
        params: FetchParams,
        max_bytes: usize,
        exports: bool,
    ) -> PartitionRead {
        let budget = self.exchange(part).budget.unwrap_or(FetchBudget::new(max_bytes));
        // Keeps the meaning of the seeds that catch the deliberate bugs.
        self.rng.next();
        let (shard, consumer) = (self.shard(id), Consumer { exports, ..Consumer::default() });
        let (fetch, mut resumed) =
            (PartitionFetch { index: 0, key: part.key, params }, ResumedReads::default());
        loop {
            let mut read = shard.manager().view().read(&resumed.adjust(fetch), &consumer, budget);
            if let Some(file) = read.from_file.take() {
                shard.read_file(&mut read, &file, &consumer);
            }
            if exports || resumed.complete(std::slice::from_mut(&mut read)) {
                self.exchange(part).budget = Some(budget.after(&read));
                return read;
            }
        }
    }

    pub(in crate::cluster::world) fn on_held(&mut self, part: Part, reply: transaction::Reply) {
        let result = reply.held();
        self.counts.add("holds that failed", u64::from(result.is_err()));
        self.respond(part, Ok(Reply::Export(Response::Holds(vec![result]))));
    }

    pub(in crate::cluster::world) fn on_barrier(&mut self, id: ShardId, part: Part, is_current: bool) {
        let (request, image) = (Rc::clone(&self.exchange(part).request), self.shard(id).manager().image());
        let result = match &*request {
            _ if !is_current => Err(refused(ErrorCode::REQUEST_TIMED_OUT)),
            Request::DescribeImports(request) => Ok(Reply::Imports(image.describe_imports(request))),
            _ => Ok(Reply::Export(Response::Metadata(Box::new(export::Metadata::of(
                image,
                id.at as i32,
                &self.settings,
            ))))),
        };
        self.respond(part, result);
    }

    fn propose_part(&mut self, id: ShardId, part: Part, command: Command) {
        self.on_control(
            id.at,
            100,
            ControlEvent::Propose(Proposer::Transfer(part), Box::new(command), PROPOSAL_MS),
        );
    }

    pub(in crate::cluster::world) fn on_transfer_proposal(
        &mut self,
        part: Part,
        result: Result<metadata::Reply, ErrorCode>,
    ) {
        let result = result.map_err(ApiError::bare).and_then(|reply| match reply {
            metadata::Reply::ImportsAltered(changed) => changed.map(Reply::ImportsAltered),
            metadata::Reply::BackupReported(result) => result.map(|()| Reply::Export(Response::Done)),
            metadata::Reply::Refused(error) => Err(error),
            reply => unreachable!("a command gets {reply:?}"),
        });
        self.respond(part, result.map_err(CallError::Refused));
    }
}
