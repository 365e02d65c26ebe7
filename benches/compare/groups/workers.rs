//! Members of a share group (KIP-932) that accept every record without decoding it.

use std::collections::BTreeSet;

use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::share_acknowledge_request::{self, AcknowledgePartition, AcknowledgeTopic};
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    GroupId, IncrementalAlterConfigsRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::client::Client;
use ringlog_tests::requests;
use uuid::Uuid;

use super::{COORDINATOR_ERRORS, check, coordinator_of};
use crate::Outcome;
use crate::generator::Topic;
use crate::process::wait_until;

const VERSION: i16 = 1;
const ACCEPT: i8 = 1;
const GROUP_RESOURCE: i8 = 32;
/// The defaults of Java's `max.poll.records` and `fetch.max.wait.ms`.
const MAX_RECORDS: i32 = 500;
const MAX_WAIT_MS: i32 = 500;
/// With Java's default of 50 MiB, Kafka is much slower on one partition.
const MAX_BYTES: i32 = 1 << 20;

/// A member and its share session. It sends no heartbeat after its assignment, so a load must end within 45 s.
pub struct Worker {
    /// The connection to the leader. At first it goes to the coordinator.
    pub client: Client,
    pub partitions: Vec<i32>,
    group: GroupId,
    id: StrBytes,
    topic_id: Uuid,
    member_epoch: i32,
    session_epoch: i32,
    /// What the latest fetch has acquired, as acknowledgements.
    acquired: Vec<FetchPartition>,
}

/// Forms a new group that reads a topic from its start.
pub fn join(topic: &Topic, group: &str, partitions: i32, count: usize) -> Outcome<Vec<Worker>> {
    let (address, group) = (coordinator_of(topic.server, group), GroupId(group.to_owned().into()));
    let mut admin = Client::connect(&address);
    let setting = AlterableConfig::default()
        .with_name("share.auto.offset.reset".into())
        .with_value(Some("earliest".into()));
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(group.0.clone())
        .with_configs(vec![setting]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    check("IncrementalAlterConfigs", admin.call(&request, 1).responses[0].error_code)?;
    let topic_id = admin.topic_id(&topic.name);
    let worker = |_| Worker {
        client: Client::connect(&address),
        partitions: Vec::new(),
        group: group.clone(),
        // Kafka has required the Base64 form of a UUID.
        id: format!("{}A", &Uuid::new_v4().simple().to_string()[..21]).into(),
        topic_id,
        member_epoch: 0,
        session_epoch: 0,
        acquired: Vec::new(),
    };
    let mut workers: Vec<Worker> = (0..count).map(worker).collect();
    wait_until("every partition is assigned", || {
        workers.iter_mut().try_for_each(|worker| worker.heartbeat(&topic.name))?;
        let assigned: BTreeSet<&i32> = workers.iter().flat_map(|worker| &worker.partitions).collect();
        let is_current =
            |worker: &Worker| worker.member_epoch == workers[0].member_epoch && !worker.partitions.is_empty();
        Ok(assigned.len() == partitions as usize && workers.iter().all(is_current))
    })?;
    Ok(workers)
}

impl Worker {
    fn heartbeat(&mut self, topic: &str) -> Outcome<()> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_member_epoch(self.member_epoch)
            .with_subscribed_topic_names((self.member_epoch == 0).then(|| vec![requests::topic(topic)]));
        let response = self.client.call(&request, VERSION);
        if COORDINATOR_ERRORS.contains(&response.error_code) {
            return Ok(());
        }
        self.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            self.partitions =
                assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions).collect();
        }
        check("ShareGroupHeartbeat", response.error_code)
    }

    /// Accepts the records of the previous fetch, and acquires more. Returns how many the broker has confirmed.
    pub fn fetch(&mut self) -> Outcome<u64> {
        let mut partitions = std::mem::take(&mut self.acquired);
        let batches = partitions.iter().flat_map(|partition| &partition.acknowledgement_batches);
        let accepted = batches.map(|batch| batch.last_offset.abs_diff(batch.first_offset) + 1).sum();
        if self.session_epoch == 0 {
            partitions.extend(
                self.partitions.iter().map(|index| FetchPartition::default().with_partition_index(*index)),
            );
        }
        let topic = FetchTopic::default().with_topic_id(self.topic_id).with_partitions(partitions);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(self.id.clone()))
            .with_share_session_epoch(self.session_epoch)
            .with_max_wait_ms(MAX_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(MAX_BYTES)
            .with_max_records(MAX_RECORDS)
            .with_batch_size(MAX_RECORDS)
            .with_topics(if topic.partitions.is_empty() { Vec::new() } else { vec![topic] });
        self.session_epoch += 1;
        let response = self.client.call(&request, VERSION);
        check("ShareFetch", response.error_code)?;
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            check("fetching a partition", data.error_code)?;
            check("an acknowledgement", data.acknowledge_error_code)?;
            if data.acquired_records.iter().any(|range| range.delivery_count != 1) {
                return Err("a record was delivered twice".into());
            }
            let batches = data.acquired_records.iter().map(|range| {
                AcknowledgementBatch::default()
                    .with_first_offset(range.first_offset)
                    .with_last_offset(range.last_offset)
                    .with_acknowledge_types(vec![ACCEPT])
            });
            if !data.acquired_records.is_empty() {
                let partition = FetchPartition::default().with_partition_index(data.partition_index);
                self.acquired.push(partition.with_acknowledgement_batches(batches.collect()));
            }
        }
        Ok(accepted)
    }

    /// Fetches until it holds a record.
    pub fn acquire(&mut self) -> Outcome<()> {
        wait_until("a record is delivered", || self.fetch().map(|_| !self.acquired.is_empty()))
    }

    /// Accepts the records of the previous fetch with a ShareAcknowledge request.
    pub fn acknowledge(&mut self) -> Outcome<()> {
        let batch = |batch: AcknowledgementBatch| {
            share_acknowledge_request::AcknowledgementBatch::default()
                .with_first_offset(batch.first_offset)
                .with_last_offset(batch.last_offset)
                .with_acknowledge_types(batch.acknowledge_types)
        };
        let partitions = self.acquired.drain(..).map(|partition| {
            AcknowledgePartition::default()
                .with_partition_index(partition.partition_index)
                .with_acknowledgement_batches(
                    partition.acknowledgement_batches.into_iter().map(batch).collect(),
                )
        });
        let topic =
            AcknowledgeTopic::default().with_topic_id(self.topic_id).with_partitions(partitions.collect());
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(self.id.clone()))
            .with_share_session_epoch(self.session_epoch)
            .with_topics(vec![topic]);
        self.session_epoch += 1;
        let response = self.client.call(&request, VERSION);
        check("ShareAcknowledge", response.error_code)?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| check("an acknowledgement", result.error_code))
    }
}
