//! The registry's requests to the brokers.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, CreateTopicsRequest, DescribeGroupsRequest, EndTxnRequest, FetchRequest,
    InitProducerIdRequest, MetadataRequest, ProduceRequest, ProducerId, TransactionalId,
};

use crate::error::Code;
use crate::follower::{End, Fault, Fetched};
use crate::record::Record;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::kafka::records::Batches;
use ringlog_client::kafka::{Client, TopicPartition, caps, check, check_led, topic_name, wire_text};
use ringlog_client::settings::Resource;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::escape::CommandLine;
use ringlog_platform::clock::wall_ms;
use ringlog_platform::logging;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;

pub const DEFAULT_TOPIC: &str = "_schemas";
/// The group in which Confluent's registries elect their writer, by default.
pub(crate) const CONFLUENT_GROUP: &str = "schema-registry";
/// The header that distinguishes our records from those of other registries.
const HEADER: &str = "ringlog";
/// The last versions with the classic transaction protocol, which all brokers serve.
const TRANSACTION_VERSION: i16 = 3;
const PRODUCE_VERSION: i16 = 11;
/// Later versions of DescribeGroups report an unknown group as an error.
const DESCRIBE_GROUPS_VERSION: i16 = 5;
const TRANSACTION_TIMEOUT_MS: i32 = 30_000;
const FETCH_BYTES: i32 = 1 << 20;
const TOPIC_SETTINGS: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("unclean.leader.election.enable", "false"),
    // The largest schema fits after JSON has escaped it.
    ("max.message.bytes", "8388608"),
];

type Result<T> = std::result::Result<T, Fault>;

impl From<ClientError> for Fault {
    fn from(error: ClientError) -> Fault {
        let problem = error.problem();
        match error.code() {
            Some(
                ErrorCode::PRODUCER_FENCED
                | ErrorCode::INVALID_PRODUCER_EPOCH
                | ErrorCode::INVALID_PRODUCER_ID_MAPPING
                | ErrorCode::INVALID_TXN_STATE
                | ErrorCode::TRANSACTION_ABORTABLE
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::BROKER_NOT_AVAILABLE
                | ErrorCode::TOPIC_ALREADY_EXISTS,
            ) => Fault::Transient(problem),
            Some(ErrorCode::MESSAGE_TOO_LARGE) => Fault::Fatal(Code::SchemaTooLarge.error(error.to_string())),
            Some(ErrorCode::INVALID_TOPIC_EXCEPTION) => Fault::fatal(format!(
                "{problem}; finish `ringlog restore` or `ringlog migrate cutover` first"
            )),
            Some(ErrorCode::REPLICA_NOT_AVAILABLE) => {
                Fault::Transient(format!("{problem}; wait if the topic is being restored"))
            }
            Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                Fault::fatal(format!("{problem}; records with ids were deleted, so restore the topic"))
            }
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ) => Fault::fatal(format!(
                "{problem}; grant the registry's user read, write, create and describe-configs on its topic, \
                     and write on the transactional id of the same name"
            )),
            _ if error.is_retriable() => Fault::Transient(problem),
            _ => Fault::fatal(problem),
        }
    }
}

pub(crate) struct Reader {
    client: Client,
    at: TopicPartition,
    /// Whether another kind of registry has written to the topic.
    pub has_foreign_records: bool,
}

impl Reader {
    pub fn new(mut client: Client, topic: &str) -> Reader {
        client.read_committed = true;
        Reader { client, at: TopicPartition::new(topic, 0), has_foreign_records: false }
    }

    pub fn cluster_id(&mut self) -> Result<String> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let response = self.client.retry(|client| client.call_any(&request, caps::ANY))?;
        Ok(response.cluster_id.unwrap_or_default().to_string())
    }

    /// Returns `None` if the topic does not exist.
    pub fn end(&mut self) -> Result<Option<End>> {
        let at = &self.at;
        self.client.forget_topic(&at.topic);
        let found = self.client.retry(|client| {
            Ok((client.topic(&at.topic, false)?, client.latest(std::slice::from_ref(at))?[at]))
        });
        match found {
            Ok((info, offset)) if info.partitions.len() == 1 => Ok(Some(End { topic_id: info.id, offset })),
            Ok((info, _)) => Err(Fault::fatal(format!(
                "topic `{}` has {} partitions, so its records have no order; use a topic with one partition",
                at.topic,
                info.partitions.len()
            ))),
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Skips records that retention has deleted, unless nothing is left to show the highest id.
    fn first_offset(&mut self) -> Result<i64> {
        let (at, all) = (&self.at, std::slice::from_ref(&self.at));
        let offsets = self.client.retry(|client| Ok(client.earliest(all)?[at]..client.latest(all)?[at]))?;
        if offsets.start == 0 || offsets.is_empty() {
            return Ok(0);
        }
        logging::warn!(topic = at.topic, offset = offsets.start, "the topic's first records were deleted");
        Ok(offsets.start)
    }

    pub fn fetch(&mut self, from: i64) -> Result<Fetched> {
        let from = if from == 0 { self.first_offset()? } else { from };
        let at = &self.at;
        let partition =
            FetchPartition::default().with_fetch_offset(from).with_partition_max_bytes(FETCH_BYTES);
        let topic = FetchTopic::default().with_topic(topic_name(&at.topic)).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_isolation_level(1).with_topics(vec![topic]);
        let data = self.client.retry(|client| {
            let leader = client.leader(at)?;
            let topics = client.call_node(leader, &request, caps::FETCH)?.responses;
            let data = topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
            check_led(data.error_code, || at.to_string(), None).map(|()| data)
        })?;
        let corrupt = |why| Fault::fatal(format!("{at}: {why}"));
        let aborted =
            data.aborted_transactions.iter().flatten().map(|it| (it.producer_id.0, it.first_offset));
        let batches =
            Batches::parse(&data.records.unwrap_or_default(), aborted.collect()).map_err(corrupt)?;
        let next_offset = batches.next_offset.filter(|next| *next > from);
        let next_offset =
            next_offset.ok_or_else(|| Fault::Transient(format!("{at}: no records at offset {from}")))?;
        let mut records = Vec::new();
        for record in batches.records(from) {
            let record = record.map_err(corrupt)?;
            self.has_foreign_records |= !record.headers.iter().any(|(name, _)| name == HEADER);
            records.push((
                record.offset,
                record.timestamp_ms,
                (record.key.unwrap_or_default(), record.value),
            ));
        }
        let superseded_below = (batches.record_count < next_offset - from).then_some(data.last_stable_offset);
        Ok(Fetched { records, from, next_offset, superseded_below })
    }
}

/// Writes one batch per transaction. The transactional id is the topic's name.
pub(crate) struct Writer {
    client: Client,
    at: TopicPartition,
    producer: (ProducerId, i16),
}

impl Writer {
    pub fn new(client: Client, topic: &str) -> Writer {
        Writer { client, at: TopicPartition::new(topic, 0), producer: (ProducerId(-1), -1) }
    }

    fn id(&self) -> TransactionalId {
        wire_text(&self.at.topic).into()
    }

    /// Fails if retention could delete schemas.
    pub fn check_policy(&mut self) -> Result<()> {
        let topic = &self.at.topic;
        let settings = self.client.retry(|client| Resource::Topic(topic).describe(client))?;
        match settings.iter().any(|it| it.name == "cleanup.policy" && it.value.as_deref() == Some("compact"))
        {
            true => Ok(()),
            false => Err(Fault::fatal(format!(
                "retention would delete schemas; run `{}`",
                CommandLine::new("ringlog topic alter")
                    .operand(topic)
                    .flag("--config cleanup.policy=compact")
            ))),
        }
    }

    /// Fails while Confluent's registry runs, because it assigns ids without the fence.
    pub fn check_no_other_registry(&mut self) -> Result<()> {
        if self.at.topic != DEFAULT_TOPIC {
            return Ok(());
        }
        let request = DescribeGroupsRequest::default().with_groups(vec![wire_text(CONFLUENT_GROUP).into()]);
        let has_members = self.client.retry(|client| {
            let mut response = client.call_coordinator(CONFLUENT_GROUP, &request, DESCRIBE_GROUPS_VERSION)?;
            let group = response.groups.pop().unwrap_or_default();
            check(group.error_code, || format!("group `{CONFLUENT_GROUP}`"), None)?;
            Ok(!group.members.is_empty())
        });
        match has_members {
            Ok(true) => Err(Fault::fatal(format!(
                "another registry writes to the topic: the group `{CONFLUENT_GROUP}` has members; stop it first"
            ))),
            Err(error) if error.code() != Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Only a write creates the topic, since an empty one would block a restore or a migration.
    pub fn create_if_missing(&mut self) -> Result<()> {
        let name = &self.at.topic;
        self.client.reset();
        if !self.client.topics_named(&[name])?.is_empty() {
            return Ok(());
        }
        let settings = TOPIC_SETTINGS.map(|(name, value)| {
            CreatableTopicConfig::default().with_name(wire_text(name)).with_value(Some(wire_text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(1)
            // Kafka's default is one replica, whatever the size of the cluster.
            .with_replication_factor(if self.client.broker_addresses().len() >= 3 { 3 } else { -1 })
            .with_configs(settings.into());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(self.client.timeout_i32());
        let result = self.client.call_controller(&request, caps::ANY)?.topics.pop().unwrap_or_default();
        Ok(check(result.error_code, || format!("topic `{name}`"), result.error_message.as_ref())?)
    }

    /// `call` gets the address of the transaction coordinator, and returns an error code.
    fn coordinate(
        &mut self,
        call: &mut dyn FnMut(&mut Client, &str) -> std::result::Result<i16, ClientError>,
    ) -> Result<()> {
        let id = &self.at.topic;
        Ok(self.client.retry(|client| {
            let peer = client.find_coordinator((1, "transactional id"), id)?;
            check(call(client, &peer)?, || format!("transactional id `{id}`"), None)
        })?)
    }

    /// Starts a new producer epoch.
    pub fn fence(&mut self) -> Result<()> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.id()))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let mut producer = self.producer;
        self.coordinate(&mut |client, peer| {
            let response = client.call_peer(peer, &request, TRANSACTION_VERSION)?;
            producer = (response.producer_id, response.producer_epoch);
            Ok(response.error_code)
        })?;
        self.producer = producer;
        Ok(())
    }

    /// Opens a transaction, and returns the offset of the first record.
    pub fn append(&mut self, records: &[Record]) -> Result<i64> {
        let ((producer, epoch), name) = (self.producer, topic_name(&self.at.topic));
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id())
            .with_v3_and_below_producer_id(producer)
            .with_v3_and_below_producer_epoch(epoch)
            .with_v3_and_below_topics(vec![
                AddPartitionsToTxnTopic::default().with_name(name.clone()).with_partitions(vec![0]),
            ]);
        self.coordinate(&mut |client, peer| {
            let topics = client.call_peer(peer, &request, TRANSACTION_VERSION)?.results_by_topic_v3_and_below;
            let result = topics.iter().flat_map(|topic| &topic.results_by_partition).next();
            Ok(result.map_or(ErrorCode::UNKNOWN_SERVER_ERROR.0, |it| it.partition_error_code))
        })?;
        let mut batch =
            BatchBuilder::new(Codec::None).producer(producer.0, epoch, 0).transactional(true, false);
        for (key, value) in records {
            batch.push(wall_ms(), Some(key), value.as_deref(), &[(HEADER.as_bytes(), None)]);
        }
        let data = PartitionProduceData::default().with_records(Some(batch.build(0, -1).into()));
        let request = ProduceRequest::default()
            .with_transactional_id(Some(self.id()))
            .with_acks(-1)
            .with_timeout_ms(self.client.timeout_i32())
            .with_topic_data(vec![
                TopicProduceData::default().with_name(name).with_partition_data(vec![data]),
            ]);
        let at = &self.at;
        Ok(self.client.retry(|client| {
            let leader = client.leader(at)?;
            let topics = client.call_node(leader, &request, PRODUCE_VERSION)?.responses;
            let result = topics.into_iter().flat_map(|topic| topic.partition_responses).next();
            let result = result
                .ok_or_else(|| ClientError::kafka(ErrorCode::UNKNOWN_SERVER_ERROR.0, at.to_string()))?;
            check_led(result.error_code, || at.to_string(), result.error_message.as_ref())?;
            Ok(result.base_offset)
        })?)
    }

    pub fn commit(&mut self) -> Result<()> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id())
            .with_producer_id(self.producer.0)
            .with_producer_epoch(self.producer.1)
            .with_committed(true);
        self.coordinate(&mut |client, peer| {
            Ok(client.call_peer(peer, &request, TRANSACTION_VERSION)?.error_code)
        })
    }
}
