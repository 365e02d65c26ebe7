//! A transactional producer on the raw client.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Request, StrBytes};
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::eventually;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{PRODUCE, produce, produced, topic};

pub const RETRIABLE: [ErrorCode; 9] = [
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode::CONCURRENT_TRANSACTIONS,
];

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Connections to one broker or to several.
pub trait Brokers {
    fn all(&mut self) -> &mut [Client];

    /// Sends a request to each broker in turn, until a response has no retriable error.
    #[track_caller]
    fn retry<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        error: fn(&R::Response) -> i16,
    ) -> (ErrorCode, R::Response) {
        let mut last = None;
        eventually(std::any::type_name::<R>(), || {
            let responses = self.all().iter_mut().map(|client| client.call(request, version));
            last =
                responses.map(|it| (ErrorCode(error(&it)), it)).find(|(error, _)| !RETRIABLE.contains(error));
            last.is_some()
        });
        last.unwrap()
    }
}

impl Brokers for Client {
    fn all(&mut self) -> &mut [Client] {
        std::slice::from_mut(self)
    }
}

impl Brokers for Vec<Client> {
    fn all(&mut self) -> &mut [Client] {
        self
    }
}

pub fn find_coordinator(id: &str) -> FindCoordinatorRequest {
    FindCoordinatorRequest::default().with_key_type(1).with_key(text(id))
}

pub fn list(client: &mut Client) -> ListTransactionsResponse {
    client.retry(&ListTransactionsRequest::default(), 2, |it| it.error_code).1
}

/// It writes one batch to a partition in each epoch.
pub struct Producer {
    name: TransactionalId,
    pub id: ProducerId,
    pub epoch: i16,
}

impl Producer {
    pub fn unknown(name: &str) -> Producer {
        Producer { name: text(name).into(), id: ProducerId(0), epoch: 0 }
    }

    pub fn init(brokers: &mut impl Brokers, name: &str) -> Producer {
        Producer::with_timeout(brokers, name, 900_000)
    }

    pub fn with_timeout(brokers: &mut impl Brokers, name: &str, timeout_ms: i32) -> Producer {
        for client in brokers.all() {
            eventually("the id has a coordinator", || {
                client.call(&find_coordinator(name), 3).error_code == 0
            });
        }
        let unknown = Producer::unknown(name);
        let (error, response) = brokers.retry(&unknown.init_request(timeout_ms), 5, |it| it.error_code);
        assert_eq!(error, ErrorCode::NONE);
        Producer { id: response.producer_id, epoch: response.producer_epoch, ..unknown }
    }

    /// Writes a record to a partition of the topic `t`.
    pub fn try_write(
        &self,
        brokers: &mut impl Brokers,
        partition: i32,
        value: &str,
        version: i16,
    ) -> ErrorCode {
        brokers.retry(&self.produce(partition, value), version, |it| produced(it)[0].0).0
    }

    #[track_caller]
    pub fn write(&self, brokers: &mut impl Brokers, partition: i32, value: &str) {
        assert_eq!(self.try_write(brokers, partition, value, PRODUCE), ErrorCode::NONE);
    }

    pub fn try_end(&mut self, brokers: &mut impl Brokers, commits: bool, version: i16) -> ErrorCode {
        let (error, response) = brokers.retry(&self.end_request(commits), version, |it| it.error_code);
        self.epoch = self.epoch.max(response.producer_epoch);
        error
    }

    #[track_caller]
    pub fn end(&mut self, brokers: &mut impl Brokers, commits: bool) {
        assert_eq!(self.try_end(brokers, commits, 5), ErrorCode::NONE);
    }

    pub fn init_request(&self, timeout_ms: i32) -> InitProducerIdRequest {
        InitProducerIdRequest::default()
            .with_transactional_id(Some(self.name.clone()))
            .with_transaction_timeout_ms(timeout_ms)
    }

    pub fn produce(&self, partition: i32, value: &str) -> ProduceRequest {
        self.produce_at(partition, value, 0)
    }

    pub fn produce_at(&self, partition: i32, value: &str, sequence: i32) -> ProduceRequest {
        let mut batch = BatchBuilder::new(Codec::None)
            .producer(self.id.0, self.epoch, sequence)
            .transactional(true, false);
        batch.push(wall_ms(), None, Some(value.as_bytes()), &[]);
        produce(-1, &[("t", partition, batch.build(0, -1).into())])
            .with_transactional_id(Some(self.name.clone()))
    }

    pub fn end_request(&self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(commits)
    }

    /// For partition 0 of each topic, like the following requests.
    pub fn add_partitions(&self, topics: &[&str]) -> AddPartitionsToTxnRequest {
        let of =
            |name: &&str| AddPartitionsToTxnTopic::default().with_name(topic(name)).with_partitions(vec![0]);
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name.clone())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(topics.iter().map(of).collect())
    }

    pub fn offset_commit(&self, group: &str, topics: &[&str], offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let of = TxnOffsetCommitRequestTopic::default().with_partitions(vec![partition]);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group).into())
            .with_topics(topics.iter().map(|name| of.clone().with_name(topic(name))).collect())
    }

    pub fn marker(&self, name: &str, commits: bool) -> WriteTxnMarkersRequest {
        let of = WritableTxnMarkerTopic::default().with_name(topic(name)).with_partition_indexes(vec![0]);
        let marker = WritableTxnMarker::default().with_producer_id(self.id).with_producer_epoch(self.epoch);
        WriteTxnMarkersRequest::default()
            .with_markers(vec![marker.with_transaction_result(commits).with_topics(vec![of])])
    }

    pub fn add_offsets(&self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group).into())
    }

    pub fn describe(&self) -> DescribeTransactionsRequest {
        DescribeTransactionsRequest::default().with_transactional_ids(vec![self.name.clone()])
    }
}
