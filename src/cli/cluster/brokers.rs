//! `cluster unregister`.

use kafka_protocol::messages::{BrokerId, UnregisterBrokerRequest};
use serde_json::json;

use super::NodeArgs;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::{caps, check};
use ringlog_client::output::{print_json, print_line};

/// `cluster unregister`.
pub fn unregister(connect: &ConnectArgs, args: &NodeArgs) -> Result<(), Failure> {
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
