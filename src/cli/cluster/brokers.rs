//! `cluster unregister`, and the brokers of a cluster.

use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, UnregisterBrokerRequest,
};
use serde_json::json;

use super::NodeArgs;
use ringlog_client::ConnectArgs;
use ringlog_client::client::error::Result;
use ringlog_client::client::{Client, caps, check};
use ringlog_client::failure::Failure;
use ringlog_client::output::{print_json, print_line};

/// The first version of DescribeCluster that tells of brokers that are fenced (KIP-1073).
const WITH_FENCED: i16 = 2;

/// All brokers; those that are fenced only where the broker that answers tells of them.
pub fn brokers(client: &mut Client) -> Result<DescribeClusterResponse> {
    let highest = client.highest::<DescribeClusterRequest>()?;
    let request = DescribeClusterRequest::default().with_include_fenced_brokers(highest >= WITH_FENCED);
    let response = client.call_any(&request, caps::ANY)?;
    check(response.error_code, || "describing the cluster".to_owned(), response.error_message.as_ref())?;
    Ok(response)
}

/// `cluster unregister`.
pub fn unregister(connect: &ConnectArgs, args: &NodeArgs) -> std::result::Result<(), Failure> {
    let mut client = connect.client()?;
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(args.node));
    client.retry(|client| {
        let response = client.call_controller(&request, caps::ANY)?;
        check(response.error_code, || format!("broker {}", args.node), response.error_message.as_ref())
    })?;
    if connect.json {
        return print_json(&json!({ "node": args.node }));
    }
    print_line(&format!("unregistered broker {}", args.node))
}
