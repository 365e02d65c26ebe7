//! Members on the raw client. All subscribe to the topic `t`.

use crate::transactions::producer::{Brokers, text};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_tests::broker::{Broker, eventually};
use ringlog_tests::client::Client;
use ringlog_tests::requests::topic;
use std::ops::RangeInclusive;
use uuid::Uuid;

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;

/// The heartbeat that joins a consumer group.
pub fn consumer(group: &str, id: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text(id))
        .with_rebalance_timeout_ms(600_000)
        .with_subscribed_topic_names(Some(vec![topic("t")]))
        .with_topic_partitions(Some(Vec::new()))
}

pub fn send(
    client: &mut Client,
    request: &ConsumerGroupHeartbeatRequest,
) -> (ErrorCode, ConsumerGroupHeartbeatResponse) {
    client.find_coordinator(&request.group_id);
    client.retry(request, 1, |it| it.error_code)
}

/// Returns the first response with a partition.
pub fn join_consumer(
    client: &mut Client,
    mut request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let mut response = ConsumerGroupHeartbeatResponse::default();
    eventually("the consumer has a partition", || {
        response = send(client, &request).1;
        assert_eq!(response.error_code, 0, "{response:?}");
        request.member_epoch = response.member_epoch;
        response.assignment.as_ref().is_some_and(|it| !it.topic_partitions.is_empty())
    });
    response
}

/// The heartbeat that joins the share group `q`.
pub fn worker(id: &str) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(text("q").into())
        .with_member_id(text(id))
        .with_subscribed_topic_names(Some(vec![topic("t")]))
}

/// A member of the share group `q` that reads partition 0.
pub struct Worker {
    client: Client,
    id: &'static str,
    topic: Uuid,
    session_epoch: i32,
}

impl Worker {
    pub fn join(broker: &Broker, id: &'static str) -> Worker {
        let (mut client, mut request) = (broker.client(), worker(id));
        client.find_coordinator("q");
        eventually("the worker has a partition", || {
            let (error, response) = client.retry(&request, 1, |it| it.error_code);
            assert_eq!(error, ErrorCode::NONE, "{response:?}");
            request.member_epoch = response.member_epoch;
            response.assignment.is_some_and(|it| !it.topic_partitions.is_empty())
        });
        Worker { topic: client.topic_id("t"), client, id, session_epoch: 0 }
    }

    pub fn leave(mut self) {
        assert_eq!(self.client.call(&worker(self.id).with_member_epoch(-1), 1).error_code, 0);
    }

    /// Returns the acquired offsets.
    pub fn fetch(&mut self, max_records: i32) -> Result<Vec<i64>, ErrorCode> {
        let request = ShareFetchRequest::default()
            .with_group_id(Some(text("q").into()))
            .with_member_id(Some(text(self.id)))
            .with_share_session_epoch(self.session_epoch)
            .with_max_wait_ms(20)
            .with_max_records(max_records)
            .with_batch_size(max_records)
            .with_share_acquire_mode(1)
            .with_topics(vec![
                FetchTopic::default()
                    .with_topic_id(self.topic)
                    .with_partitions(vec![FetchPartition::default()]),
            ]);
        let response = self.client.call(&request, 2);
        if response.error_code != 0 {
            return Err(ErrorCode(response.error_code));
        }
        self.session_epoch += 1;
        let ranges =
            response.responses.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.acquired_records);
        Ok(ranges.flat_map(|it| it.first_offset..=it.last_offset).collect())
    }

    /// Fetches until it has as many records as expected, and checks their offsets.
    #[track_caller]
    pub fn acquire(&mut self, expected: RangeInclusive<i64>) {
        let (expected, mut acquired): (Vec<i64>, Vec<i64>) = (expected.collect(), Vec::new());
        eventually("the records are acquired", || {
            acquired.extend(self.fetch((expected.len() - acquired.len()) as i32).unwrap());
            acquired.len() >= expected.len()
        });
        assert_eq!(acquired, expected);
    }

    #[track_caller]
    pub fn acknowledge(&mut self, offsets: RangeInclusive<i64>, kind: i8) {
        let batch = AcknowledgementBatch::default()
            .with_first_offset(*offsets.start())
            .with_last_offset(*offsets.end());
        let partition = AcknowledgePartition::default()
            .with_acknowledgement_batches(vec![batch.with_acknowledge_types(vec![kind])]);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(text("q").into()))
            .with_member_id(Some(text(self.id)))
            .with_share_session_epoch(self.session_epoch)
            .with_topics(vec![
                AcknowledgeTopic::default().with_topic_id(self.topic).with_partitions(vec![partition]),
            ]);
        self.session_epoch += 1;
        let response = self.client.call(&request, 2);
        assert!(
            response.error_code == 0 && response.responses[0].partitions[0].error_code == 0,
            "{response:?}"
        );
    }
}
