//! A broker of a few lines for the tests of clients. It is a cluster of its own, in which it leads the two partitions of the
//! topic `t` and coordinates all groups, whose members get nothing to read; what else it answers is up to the test.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, FindCoordinatorResponse, JoinGroupResponse, ListOffsetsResponse,
    MetadataResponse, SyncGroupResponse,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::topic_name;

const NODE: BrokerId = BrokerId(1);

/// What it serves, each in one version: one whose answers have the plain header.
const SERVED: [(ApiKey, i16); 8] = [
    (ApiKey::ListOffsets, 1),
    (ApiKey::Metadata, 8),
    (ApiKey::FindCoordinator, 2),
    (ApiKey::JoinGroup, 5),
    (ApiKey::LeaveGroup, 3),
    (ApiKey::SyncGroup, 3),
    (ApiKey::ApiVersions, 0),
    (ApiKey::InitProducerId, 1),
];

/// Starts one, which runs until the test's process ends, and gives its address. It serves one connection after the other.
pub fn broker(mut answer: impl FnMut(ApiKey, &[u8]) -> Vec<u8> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("a connection comes");
            while let Some(request) = read_request(&mut stream) {
                let [key, version] = [0usize, 2].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
                let body = match ApiKey::try_from(key).expect("it is an API of Kafka") {
                    // Who connects asks in a later version than the one that is served.
                    ApiKey::ApiVersions => api_versions(version),
                    ApiKey::Metadata => metadata(address),
                    ApiKey::FindCoordinator => coordinator(address),
                    ApiKey::SyncGroup => body(ApiKey::SyncGroup, &SyncGroupResponse::default()),
                    key => answer(key, &request),
                };
                let frame = [&(4 + body.len() as i32).to_be_bytes()[..], &request[4..8], &body].concat();
                // Whoever has given up waiting does not read it.
                let _ = stream.write_all(&frame);
            }
        }
    });
    address.to_string()
}

/// The next request without its length; none once the connection has ended.
fn read_request(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut request = vec![0; i32::from_be_bytes(length) as usize];
    stream.read_exact(&mut request).ok()?;
    Some(request)
}

/// An answer's body in the version that is served.
pub fn body(key: ApiKey, message: &impl Encodable) -> Vec<u8> {
    let served = SERVED.iter().find(|(served, _)| *served == key);
    encoded(message, served.expect("it is served").1)
}

fn encoded(message: &impl Encodable, version: i16) -> Vec<u8> {
    let mut body = Vec::new();
    message.encode(&mut body, version).expect("the version can say this");
    body
}

/// The answer to ListOffsets for the partition 0 of `t`.
pub fn offset(code: i16, offset: i64) -> Vec<u8> {
    let partition = ListOffsetsPartitionResponse::default().with_error_code(code).with_offset(offset);
    let topic = ListOffsetsTopicResponse::default().with_name(topic_name("t"));
    let topics = vec![topic.with_partitions(vec![partition])];
    body(ApiKey::ListOffsets, &ListOffsetsResponse::default().with_topics(topics))
}

/// The answer to JoinGroup for a member that does not lead its group.
pub fn joined(code: i16) -> Vec<u8> {
    let leader = StrBytes::from_static_str("another member");
    body(ApiKey::JoinGroup, &JoinGroupResponse::default().with_error_code(code).with_leader(leader))
}

fn api_versions(version: i16) -> Vec<u8> {
    let served = SERVED.iter().map(|(key, only)| {
        ApiVersion::default().with_api_key(*key as i16).with_min_version(*only).with_max_version(*only)
    });
    encoded(&ApiVersionsResponse::default().with_api_keys(served.collect()), version)
}

fn metadata(address: SocketAddr) -> Vec<u8> {
    let broker = MetadataResponseBroker::default()
        .with_node_id(NODE)
        .with_host(StrBytes::from_string(address.ip().to_string()))
        .with_port(i32::from(address.port()));
    let led = MetadataResponsePartition::default().with_leader_id(NODE);
    let topic = MetadataResponseTopic::default()
        .with_name(Some(topic_name("t")))
        .with_partitions(vec![led.clone(), led.with_partition_index(1)]);
    let response = MetadataResponse::default()
        .with_brokers(vec![broker])
        .with_controller_id(NODE)
        .with_topics(vec![topic]);
    body(ApiKey::Metadata, &response)
}

fn coordinator(address: SocketAddr) -> Vec<u8> {
    let response = FindCoordinatorResponse::default()
        .with_node_id(NODE)
        .with_host(StrBytes::from_string(address.ip().to_string()))
        .with_port(i32::from(address.port()));
    body(ApiKey::FindCoordinator, &response)
}
