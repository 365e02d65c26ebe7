//! ACLs by subject. The subject `S` is the topic resource `:subject:S`, which no prefix of a topic name covers.
//!
//! The brokers evaluate the ACLs on the user's own connection, as the authorized operations of a Metadata response. So super
//! users, ACL modes and the mapping of principals apply as they do to topics.

use std::collections::HashMap;

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use crate::error::Result;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::kafka::{Client, caps, topic_name};
use ringlog_machine::cluster::security::acl::Operation;

/// Alone, it is the resource of the registry's global settings.
pub const RESOURCE_PREFIX: &str = ":subject:";
/// The most subjects in one request to a broker.
const SUBJECTS_MAX: usize = 500;

/// The sender of a request.
pub trait Caller {
    /// Whether the operation is allowed on each of the subjects.
    fn allows(&self, operation: Operation, subjects: &[&str]) -> Result<Vec<bool>>;
}

/// The caller of a registry without logins.
pub struct Anonymous;

impl Caller for Anonymous {
    fn allows(&self, _: Operation, subjects: &[&str]) -> Result<Vec<bool>> {
        Ok(vec![true; subjects.len()])
    }
}

/// Kafka's set of operations, with one bit for each code.
#[derive(Clone, Copy, Default)]
pub struct Operations(pub i32);

impl Operations {
    pub fn contains(self, operation: Operation) -> bool {
        self.0 & (1 << operation.code()) != 0
    }
}

/// What the client's user may do with each subject.
pub fn fetch(client: &mut Client, subjects: &[&str]) -> std::result::Result<Vec<Operations>, ClientError> {
    let mut all = Vec::new();
    for chunk in subjects.chunks(SUBJECTS_MAX) {
        let names: Vec<_> =
            chunk.iter().map(|it| Some(topic_name(&format!("{RESOURCE_PREFIX}{it}")))).collect();
        let topics = names.iter().map(|name| MetadataRequestTopic::default().with_name(name.clone()));
        let request = MetadataRequest::default()
            .with_topics(Some(topics.collect()))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(true);
        client.reset();
        let topics = client.call_any(&request, caps::ANY)?.topics;
        let found: HashMap<_, _> = topics
            .iter()
            .map(|it| (it.name.as_ref().map(|it| it.as_str()), it.topic_authorized_operations))
            .collect();
        let bits = names.iter().map(|name| found.get(&name.as_ref().map(|it| it.as_str())));
        all.extend(bits.map(|bits| Operations(bits.copied().unwrap_or(0))));
    }
    Ok(all)
}
