//! `cluster add-voter` and `cluster remove-voter`, and how the quorum stands.

use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response;
use kafka_protocol::messages::{AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::json;
use uuid::Uuid;

use super::VoterArgs;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::{ClientError, Result};
use ringlog_client::kafka::{Client, caps, check, shown_id, topic_name};
use ringlog_client::output::{print_json, print_line};
use ringlog_machine::base::error::ErrorCode;

const METADATA_TOPIC: &str = "__cluster_metadata";

/// How the quorum stands.
pub type Quorum = describe_quorum_response::PartitionData;

fn describe_request() -> DescribeQuorumRequest {
    let topic = TopicData::default()
        .with_topic_name(topic_name(METADATA_TOPIC))
        .with_partitions(vec![PartitionData::default()]);
    DescribeQuorumRequest::default().with_topics(vec![topic])
}

/// Whether a live broker holds DescribeQuorum back for `wait_ms`, as it does while there is no controller.
pub fn lacks_controller(client: &mut Client, wait_ms: u64) -> bool {
    for peer in client.broker_addresses() {
        let Ok(connection) = client.connection(&peer) else { continue };
        let Err(error) = connection.call(&describe_request(), caps::ANY, wait_ms) else { return false };
        client.drop_if_broken(&peer, &error);
        // A frozen broker times out too, but completes no new connection.
        if matches!(error, ClientError::Timeout { .. }) && client.connection(&peer).is_ok() {
            return true;
        }
    }
    false
}

/// Asks how the quorum stands.
pub fn quorum(client: &mut Client) -> Result<Quorum> {
    let response = client.call_any(&describe_request(), caps::ANY)?;
    let what = || "describing the metadata quorum".to_owned();
    check(response.error_code, what, response.error_message.as_ref())?;
    let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
    let partition = partition.ok_or_else(|| ClientError::kafka(ErrorCode::UNKNOWN_SERVER_ERROR.0, what()))?;
    check(partition.error_code, what, partition.error_message.as_ref())?;
    Ok(partition)
}

/// The folder that the quorum knows of a node among these.
fn folder(replicas: &[describe_quorum_response::ReplicaState], node: i32) -> Option<Uuid> {
    let replica = replicas.iter().find(|replica| replica.replica_id.0 == node)?;
    Some(replica.replica_directory_id).filter(|id| !id.is_nil())
}

/// `cluster add-voter`.
pub fn add(connect: &ConnectArgs, args: &VoterArgs) -> std::result::Result<(), Failure> {
    let node = args.node;
    let mut client = connect.client()?;
    let quorum = client.retry(quorum)?;
    let known = folder(&quorum.observers, node).or_else(|| folder(&quorum.current_voters, node));
    let Some(directory) = args.directory_id.or(known) else {
        return Err(Failure::failed(format!(
            "broker {node} has not joined the cluster; start it with --join, then check `ringlog cluster status`"
        )));
    };
    let mut request = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_timeout_ms(client.timeout_i32())
        .with_voter_id(node)
        .with_voter_directory_id(directory);
    for (name, address) in &args.listeners {
        request.listeners.push(listener(name, address)?);
    }
    let response = client.call_controller(&request, caps::ANY)?;
    check(response.error_code, || format!("voter {node}"), response.error_message.as_ref())?;
    done(connect, node, directory, "now a voter")
}

fn listener(name: &str, address: &str) -> std::result::Result<Listener, Failure> {
    let parsed = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)));
    let (host, port) = parsed
        .ok_or_else(|| Failure::usage(format!("--listener {name}={address}: expected NAME=HOST:PORT")))?;
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    Ok(Listener::default()
        .with_name(text(name))
        .with_host(text(host.trim_matches(['[', ']'])))
        .with_port(port))
}

/// `cluster remove-voter`.
pub fn remove(connect: &ConnectArgs, args: &VoterArgs) -> std::result::Result<(), Failure> {
    let node = args.node;
    let mut client = connect.client()?;
    let quorum = client.retry(quorum)?;
    let Some(directory) = args.directory_id.or_else(|| folder(&quorum.current_voters, node)) else {
        let line = format!("broker {node} is not a voter; see `ringlog cluster status`");
        return Err(Failure::failed(line));
    };
    let request = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(node)
        .with_voter_directory_id(directory);
    let response = client.call_controller(&request, caps::ANY)?;
    check(response.error_code, || format!("voter {node}"), response.error_message.as_ref())?;
    done(connect, node, directory, "no longer a voter")
}

fn done(connect: &ConnectArgs, node: i32, directory: Uuid, what: &str) -> std::result::Result<(), Failure> {
    if connect.json {
        return print_json(&json!({ "node": node, "directory_id": shown_id(&directory) }));
    }
    print_line(&format!("broker {node} is {what}"))
}
