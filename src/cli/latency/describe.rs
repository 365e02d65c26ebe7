//! The client side of DescribeLatency.

use ringlog_api::describe_latency::{DescribeLatencyRequest, DescribeLatencyResponse};
use ringlog_client::kafka::error::{ClientError, Result};
use ringlog_client::kafka::{Client, caps};
use ringlog_machine::base::error::ErrorCode;
use ringlog_server::telemetry::sample::Sample;

/// Takes one sample of the broker `node`, in one attempt.
pub(crate) fn describe(client: &mut Client, node: i32, request: &DescribeLatencyRequest) -> Result<Sample> {
    let refused = |code, message| ClientError::Kafka {
        code,
        what: format!("latency of broker {node}"),
        message: Some(message),
    };
    match client.call_node(node, request, caps::ANY) {
        Ok(DescribeLatencyResponse(Ok(sample))) => serde_json::from_str(sample.get()).map_err(|error| {
            ClientError::Malformed { peer: format!("broker {node}"), what: error.to_string() }
        }),
        Ok(DescribeLatencyResponse(Err(error))) => Err(refused(error.code, error.message)),
        Err(ClientError::Unsupported { peer, .. }) => Err(refused(
            ErrorCode::UNSUPPORTED_VERSION,
            format!("{peer} does not serve DescribeLatency: it is not Ringlog, or must be upgraded"),
        )),
        Err(error) => Err(error),
    }
}
