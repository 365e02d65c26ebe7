//! Carries out one request to a cluster, and classifies its error.

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;

use super::{admin, groups, partitions};
use crate::kafka::connection::raw::RawRequest;
use crate::kafka::error::{ClientError, Result, advice};
use crate::kafka::groups::count_members;
use crate::kafka::{Client, caps};
use ringlog_api::import::{AlterImportsRequest, DescribeImportsRequest};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::export;
use ringlog_platform::clock::monotonic_ms;
use ringlog_transfer::contract::{CallError, CallResult, Reply, Request};

/// A connection that was unused for this long is replaced, since the broker or a firewall may have closed it.
pub(super) const IDLE_MS: u64 = 60_000;

/// One thread's connections to a cluster.
pub(super) struct Session {
    client: Client,
    used_ms: u64,
    /// After an error, a broker or a coordinator may have moved.
    has_failed: bool,
}

impl Session {
    pub(super) fn new(client: Client) -> Session {
        Session { client, used_ms: monotonic_ms(), has_failed: false }
    }

    pub(super) fn call(&mut self, request: Request) -> CallResult {
        if monotonic_ms() >= self.used_ms + IDLE_MS {
            self.client = self.client.for_worker();
        }
        let routes = if self.has_failed { self.client.refresh_routes() } else { Ok(()) };
        let result = routes.and_then(|()| execute(&mut self.client, request));
        self.has_failed = match &result {
            Ok(Reply::Altered(items)) => items.iter().any(|item| item.is_err()),
            other => other.is_err(),
        };
        self.used_ms = monotonic_ms();
        result.map_err(call_error)
    }
}

fn execute(client: &mut Client, request: Request) -> Result<Reply> {
    match request {
        Request::Import { .. } => unreachable!("imports have their own route"),
        Request::AlterImports(change) => {
            let response = client.call_any(&AlterImportsRequest(change), caps::ANY).map_err(private_api)?;
            response.0.map(Reply::ImportsAltered).map_err(refused)
        }
        Request::DescribeImports(wanted) => {
            let response =
                client.call_any(&DescribeImportsRequest(wanted), caps::ANY).map_err(private_api)?;
            response.0.map(Reply::Imports).map_err(refused)
        }
        Request::Export { node, request } => export(client, node, &request),
        Request::Metadata { topics } => partitions::metadata(client, topics.as_deref()).map(Reply::Metadata),
        Request::CountBrokers => client.registered_brokers().map(|it| Reply::Brokers(it.brokers.len())),
        Request::Fetch { node, request } => partitions::fetch(client, node, &request),
        Request::ListOffsets { node, request } => partitions::list_offsets(client, node, &request),
        Request::EpochEnds { node, partitions } => partitions::epoch_ends(client, node, &partitions),
        Request::DescribeConfigs(resources) => admin::describe_configs(client, &resources),
        Request::AlterConfigs(changes) => admin::alter_configs(client, &changes),
        Request::ListGroups { node } => groups::list(client, node),
        Request::ListConfiguredGroups => groups::list_configured(client),
        Request::CountMembers { group } => count_members(client, &group).map(Reply::Members),
        Request::FetchOffsets { group, is_share: true, .. } => groups::start_offsets(client, &group),
        Request::FetchOffsets { group, require_stable, .. } => {
            groups::committed(client, &group, require_stable)
        }
        Request::CommitOffsets { group, is_share: true, offsets } => {
            groups::set_start(client, &group, &offsets)
        }
        Request::CommitOffsets { group, offsets, .. } => groups::commit(client, &group, &offsets),
        Request::DescribeAccess => admin::describe_access(client),
        Request::ChangeAccess(step) => client.run_access_step(&step).map(|()| Reply::Altered(Vec::new())),
        Request::DescribeQuotas => admin::describe_quotas(client),
        Request::AlterQuotas(changes) => admin::alter_quotas(client, &changes),
    }
}

fn export(client: &mut Client, node: Option<i32>, request: &export::Request) -> Result<Reply> {
    let (key, body) = request.encode();
    let body = client.call_raw(node, &RawRequest { key, body: vec![body.into()] }).map_err(private_api)?;
    request.decode_response(body).map_err(malformed)?.map(Reply::Export).map_err(refused)
}

/// Explains why a broker lacks one of Ringlog's own APIs.
pub(super) fn private_api(error: ClientError) -> ClientError {
    let ClientError::Unsupported { peer, .. } = error else { return error };
    let message = format!("{peer} is not Ringlog, or must be upgraded (check --bootstrap)");
    refused(ApiError { code: ErrorCode::UNSUPPORTED_VERSION, message })
}

pub(super) fn call_error(error: ClientError) -> CallError {
    match error {
        // The broker is missing from the metadata while it is down.
        ClientError::Kafka { code: ErrorCode::BROKER_NOT_AVAILABLE, .. } => {
            CallError::Network(error.problem())
        }
        ClientError::Kafka { code, what, message } => {
            let message = message.filter(|it| !it.is_empty()).map(|it| format!(": {it}")).unwrap_or_default();
            let fix = advice(code).map(|fix| format!(" ({fix})")).unwrap_or_default();
            CallError::Refused(ApiError { code, message: format!("{what}{message}{fix}") })
        }
        ClientError::Unsupported { .. } => {
            CallError::Refused(ApiError { code: ErrorCode::UNSUPPORTED_VERSION, message: error.problem() })
        }
        // Its usual advice is to correct --bootstrap, but that address has worked.
        ClientError::Unreachable { node: None, .. } if error.is_retriable() => {
            CallError::Network(format!("{} (check that the broker is running)", error.problem()))
        }
        _ if error.is_retriable() => CallError::Network(error.to_string()),
        _ => CallError::Fatal(error.to_string()),
    }
}

fn refused(error: ApiError) -> ClientError {
    ClientError::Kafka { code: error.code, what: error.message, message: None }
}

pub(super) fn malformed(what: impl Into<String>) -> ClientError {
    ClientError::Malformed { peer: "the cluster".into(), what: what.into() }
}

/// The result of one item of a request.
pub(super) fn item(code: i16, message: Option<&StrBytes>) -> std::result::Result<(), ApiError> {
    let (code, message) = (ErrorCode(code), message.map(StrBytes::as_str).filter(|it| !it.is_empty()));
    if code.is_error() {
        Err(ApiError { code, message: message.unwrap_or(code.message()).to_owned() })
    } else {
        Ok(())
    }
}

/// Puts results into the order of the request, which Kafka does not keep.
pub(super) fn in_order<K: Ord, T: Clone>(
    requested: impl Iterator<Item = K>,
    results: impl Iterator<Item = (K, T)>,
) -> Result<Vec<T>> {
    let mut by_key = BTreeMap::new();
    by_key.extend(results);
    let ordered: Option<_> = requested.map(|key| by_key.get(&key).cloned()).collect();
    ordered.ok_or_else(|| malformed("a requested item has no result"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::fake;
    use ringlog_transfer::contract::kafka::{ListOffsets, Position, TopicPartition};

    fn session() -> Session {
        let address = fake::broker(|_, _| fake::offset(0, 7));
        Session::new(Client::connect(&[address], 60_000).unwrap().for_worker())
    }

    fn end_of(node: i32, partition: i32) -> Request {
        let partitions = vec![(TopicPartition { topic: "t".into(), partition }, -1)];
        Request::ListOffsets { node, request: ListOffsets { position: Position::HighWatermark, partitions } }
    }

    #[test]
    fn an_absent_broker_is_retriable_and_an_incomplete_response_is_not() {
        let mut session = session();
        assert!(session.call(end_of(2, 0)).unwrap_err().is_retriable());
        assert!(matches!(session.call(end_of(1, 1)), Err(CallError::Fatal(_))));
        assert!(matches!(session.call(end_of(1, 0)), Ok(Reply::Offsets(ends)) if ends == [Ok(7)]));
    }

    #[test]
    fn another_kind_of_broker_is_named_as_the_cause() {
        let error =
            session().call(Request::Export { node: None, request: export::Request::Metadata }).unwrap_err();
        assert!(!error.is_retriable() && error.to_string().contains("is not Ringlog"), "{error}");
    }
}
