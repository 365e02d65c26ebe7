//! The client side of DescribeLatency, and the single attempts with which live views poll brokers.

use kafka_protocol::protocol::Request;

use ringlog_api::describe_latency::DescribeLatencyRequest;
use ringlog_client::kafka::error::{ClientError, Result};
use ringlog_client::kafka::{Client, caps};
use ringlog_machine::base::error::ErrorCode;
use ringlog_server::telemetry::sample::Sample;

/// A frozen broker delays a view by this long.
pub(super) const WAIT_MS: u64 = 4_000;

/// The brokers in service, or the one that is selected.
pub(crate) fn selected_nodes(client: &mut Client, selected: Option<i32>) -> Result<Vec<i32>> {
    let nodes = client.nodes()?;
    match selected {
        None => Ok(nodes),
        Some(node) if nodes.contains(&node) => Ok(vec![node]),
        Some(node) => {
            let (code, what) = (ErrorCode::BROKER_NOT_AVAILABLE, format!("broker {node}"));
            Err(ClientError::Kafka {
                code,
                what,
                message: Some(format!("the brokers in service are {nodes:?}")),
            })
        }
    }
}

/// Makes one short attempt to call Ringlog's own `api`.
pub(crate) fn call_once<R: Request>(
    client: &mut Client,
    node: i32,
    request: &R,
    api: &str,
) -> Result<R::Response> {
    let (peer, wait_ms) = (client.peer_of(node)?, WAIT_MS.min(client.timeout_ms()));
    let response = client.open(&peer, wait_ms)?.call(request, caps::ANY, wait_ms);
    response
        .inspect_err(|error| client.drop_if_broken(&peer, error))
        .map_err(|error| unsupported(error, node, api))
}

fn unsupported(error: ClientError, node: i32, api: &str) -> ClientError {
    let ClientError::Unsupported { peer, .. } = error else { return error };
    let message = Some(format!("{peer} does not serve {api}: it is not Ringlog, or must be upgraded"));
    ClientError::Kafka { code: ErrorCode::UNSUPPORTED_VERSION, what: format!("broker {node}"), message }
}

pub(crate) fn malformed(node: i32, error: &serde_json::Error) -> ClientError {
    ClientError::Malformed { peer: format!("broker {node}"), what: error.to_string() }
}

/// Takes one sample of the broker `node`, in one attempt.
pub(crate) fn describe(client: &mut Client, node: i32, request: &DescribeLatencyRequest) -> Result<Sample> {
    let response = client.call_node(node, request, caps::ANY);
    let sample =
        response.map_err(|error| unsupported(error, node, "DescribeLatency"))?.0.map_err(|error| {
            let what = format!("latency of broker {node}");
            ClientError::Kafka { code: error.code, what, message: Some(error.message) }
        })?;
    serde_json::from_str(sample.get()).map_err(|error| malformed(node, &error))
}
