//! Carries out the calls of a search, and classifies their errors.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use super::connections::{Connections, InFlight, lock};
use super::driver::{Query, Target};
use super::scan;
use crate::kafka::Client;
use crate::kafka::error::{ClientError, Result};
use crate::kafka::offsets::{EARLIEST, LATEST};
use crate::kafka::records::Record;
use crate::transfer::partitions;
use crate::units::Position;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::wall_ms;
use ringlog_transfer::contract::kafka::{PerPartition, TopicPartition};
use ringlog_transfer::search::{Call, Fault, Reply, Scan, Scanned};

/// What the threads of one search share.
pub(super) struct Context {
    pub query: Query,
    /// Never connects. New clients copy its credentials and broker addresses.
    pub template: Mutex<Client>,
    pub connections: Arc<Connections>,
    pub in_flight: InFlight,
}

impl Context {
    pub fn execute(&self, call: Call) -> Reply<Record> {
        let mut client =
            self.connections.take(call.node()).unwrap_or_else(|| lock(&self.template).for_worker());
        client.read_committed = self.query.read_committed;
        let (route, mut is_open, mut is_lost) = (call.node(), true, false);
        let mut failed = |error: ClientError| {
            is_lost = error.ends_connection();
            fault(&error)
        };
        let reply = match call {
            Call::Leaders => Reply::Leaders(
                self.leaders(&mut client)
                    .unwrap_or_else(|it| vec![Err(failed(it)); self.query.targets.len()]),
            ),
            Call::Bounds { node, partitions } => {
                let bounds = match self.bounds(&mut client, node, &partitions) {
                    Ok(all) => {
                        all.into_iter().map(|it| it.map_err(|code| fault(&refusal(node, code)))).collect()
                    }
                    Err(error) => vec![Err(failed(error)); partitions.len()],
                };
                Reply::Bounds { node, bounds: partitions.into_iter().zip(bounds).collect() }
            }
            Call::Scan(scan) => {
                let result = self.scan(&mut client, &scan).map_err(failed);
                is_open = self.in_flight.remove(scan.partition);
                Reply::Scan(scan, result)
            }
        };
        match (is_open, is_lost) {
            (true, false) => self.connections.put(route, client),
            (true, true) => self.connections.discard(route),
            (false, _) => {}
        }
        reply
    }

    fn leaders(&self, client: &mut Client) -> Result<Vec<std::result::Result<i32, Fault>>> {
        // A restarted broker can have another address.
        client.refresh_routes()?;
        lock(&self.template).copy_brokers(client);
        let topics = self.query.targets.chunk_by(|a, b| a.at.topic == b.at.topic);
        let names: Vec<String> = topics.map(|run| run[0].at.topic.clone()).collect();
        let metadata = partitions::metadata(client, Some(&names))?;
        let topics: BTreeMap<_, _> = metadata.topics.iter().map(|it| (&it.name, it)).collect();
        let leader = |target: &Target| match topics.get(&target.at.topic) {
            Some(topic) if topic.error == ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                Err(Fault::Final(topic.error.name().into()))
            }
            Some(topic) if topic.id == target.topic_id => {
                let leader = topic.partitions.get(target.at.partition as usize).and_then(|it| it.leader);
                leader.ok_or_else(|| Fault::Retriable("the partition has no leader".into()))
            }
            // Retried, because this broker may not know a new topic yet.
            _ => Err(Fault::Retriable("the topic was deleted".into())),
        };
        Ok(self.query.targets.iter().map(leader).collect())
    }

    fn bounds(&self, client: &mut Client, node: i32, indexes: &[usize]) -> Result<PerPartition<Range<i64>>> {
        let targets: Vec<&Target> = indexes.iter().map(|index| &self.query.targets[*index]).collect();
        let from_ms = match self.query.from {
            Position::Time(ms) => Some(ms),
            Position::Ago(ms) => Some(wall_ms().saturating_sub(ms).max(0)),
            _ => None,
        };
        // The ends come first: a record that is appended after the lookup of a time must not lie below them.
        let ends = offsets_at(client, node, &targets, LATEST)?;
        let firsts = offsets_at(client, node, &targets, from_ms.unwrap_or(EARLIEST))?;
        let since =
            self.query.filter.stored.since_ms.map(|ms| offsets_at(client, node, &targets, ms)).transpose()?;
        let bounds = targets.iter().enumerate().map(|(index, target)| {
            let end = target.end.unwrap_or(ends[index]?);
            let or_end = |offset: i64| if offset < 0 { end } else { offset };
            let start = match (target.start, self.query.from) {
                (Some(offset), _) | (_, Position::Offset(offset)) => offset,
                (_, Position::Latest) => end,
                (_, Position::BeforeEnd(count)) => end.saturating_sub(count).max(firsts[index]?),
                _ => or_end(firsts[index]?),
            };
            let since = since.as_ref().map_or(Ok(0), |offsets| since_offset(offsets[index]))?;
            Ok(start.max(or_end(since))..end)
        });
        Ok(bounds.collect())
    }

    fn scan(&self, client: &mut Client, scan: &Scan) -> Result<Scanned<Record>> {
        let peer = client.peer_of(scan.node)?;
        self.in_flight.insert(scan.partition, client.connection(&peer)?.closer()?);
        let mut probed = None;
        // Negative timestamps have special meanings in ListOffsets.
        if let Some(ms @ 0..) = scan.probe_ms {
            let found = offsets_at(client, scan.node, &[&self.query.targets[scan.partition]], ms)?[0];
            probed = found.ok().map(|offset| (ms, if offset < 0 { i64::MAX } else { offset }));
        }
        Ok(Scanned { probed, ..scan::run(client, &self.query, scan)? })
    }
}

/// Where `--since` lets a scan start. A leader change or a timeout fails the call, so that it is repeated. After other
/// errors, such as a damaged segment, the scan covers the whole log and reports what it cannot read.
fn since_offset(lookup: std::result::Result<i64, ErrorCode>) -> std::result::Result<i64, ErrorCode> {
    let transient = [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::LEADER_NOT_AVAILABLE,
        ErrorCode::OFFSET_NOT_AVAILABLE,
        ErrorCode::REQUEST_TIMED_OUT,
    ];
    lookup.or_else(|code| if transient.contains(&code) { Err(code) } else { Ok(0) })
}

pub(super) fn offsets_at(
    client: &mut Client,
    node: i32,
    targets: &[&Target],
    timestamp: i64,
) -> Result<PerPartition<i64>> {
    let named = |it: &&Target| {
        (TopicPartition { topic: it.at.topic.as_str().into(), partition: it.at.partition }, -1)
    };
    let (wanted, read_committed): (Vec<_>, _) = (targets.iter().map(named).collect(), client.read_committed);
    partitions::offsets_at(client, node, &wanted, timestamp, read_committed)
}

pub(super) fn refusal(node: i32, code: ErrorCode) -> ClientError {
    ClientError::kafka(code.0, format!("broker {node}"))
}

fn fault(error: &ClientError) -> Fault {
    let stale =
        [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::UNKNOWN_TOPIC_ID, ErrorCode::BROKER_NOT_AVAILABLE];
    let is_retriable = error.is_retriable() || error.code().is_some_and(|code| stale.contains(&code));
    match error {
        ClientError::Unsupported { peer, .. } => {
            Fault::Final(format!("{peer} cannot search: it is not Ringlog, or must be upgraded"))
        }
        _ if !is_retriable => Fault::Final(error.problem()),
        _ if error.ends_connection() => Fault::Network(error.problem()),
        _ => Fault::Retriable(error.problem()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_change_or_a_timeout_repeats_the_lookup_of_since() {
        for code in [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::REQUEST_TIMED_OUT] {
            let code = since_offset(Err(code)).unwrap_err();
            assert!(matches!(fault(&refusal(1, code)), Fault::Retriable(_)));
        }
        assert_eq!(since_offset(Err(ErrorCode::KAFKA_STORAGE_ERROR)), Ok(0));
    }

    #[test]
    fn an_older_broker_is_not_retried_but_stale_metadata_is() {
        let old = ClientError::Unsupported { peer: "old:9092".into(), api: "API 20009".into() };
        assert!(matches!(fault(&old), Fault::Final(cause) if cause.contains("must be upgraded")));
        assert!(matches!(fault(&refusal(1, ErrorCode::UNKNOWN_TOPIC_ID)), Fault::Retriable(_)));
    }
}
