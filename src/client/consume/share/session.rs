//! A share session with one leader. It ends with its connection, and the leader then releases the member's records.

use std::collections::BTreeMap;

use kafka_protocol::messages::share_acknowledge_request::AcknowledgeTopic;
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::ShareFetchableTopicResponse;
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use uuid::Uuid;

use super::member::Member;
use crate::kafka::error::Result;
use crate::kafka::{Client, caps, check};

const RECORDS_MAX: u64 = 500;
const RESPONSE_BYTES: i32 = 32 << 20;
/// The acquire mode that never exceeds the requested number of records. Version 1 acquires whole batches instead.
const RECORD_LIMIT: i8 = 1;

/// Partition indexes by topic id.
pub(super) type Partitions = BTreeMap<Uuid, Vec<i32>>;

/// A request that fails as a whole leaves epoch 0, so the next fetch opens a new session. A partition's error keeps the session.
pub(super) struct Session {
    pub peer: String,
    pub partitions: Partitions,
    epoch: i32,
}

impl Session {
    /// Its first fetch replaces the member's previous session at this broker.
    pub fn new(peer: String, partitions: Partitions) -> Session {
        Session { peer, partitions, epoch: 0 }
    }

    /// Acquires records. A release costs a delivery attempt, so it requests no more than `room`.
    pub fn fetch(
        &mut self,
        client: &mut Client,
        member: &Member,
        wait_ms: u64,
        room: u64,
    ) -> Result<Vec<ShareFetchableTopicResponse>> {
        let epoch = std::mem::take(&mut self.epoch);
        let topics = self.partitions.iter().map(|(id, indexes)| {
            let partitions =
                indexes.iter().map(|index| FetchPartition::default().with_partition_index(*index));
            FetchTopic::default().with_topic_id(*id).with_partitions(partitions.collect())
        });
        let max_records = room.min(RECORDS_MAX) as i32;
        let request = ShareFetchRequest::default()
            .with_group_id(Some(member.group.clone().into()))
            .with_member_id(Some(member.id.clone()))
            .with_share_session_epoch(epoch)
            .with_max_wait_ms(wait_ms as i32)
            .with_min_bytes(1)
            .with_max_bytes(RESPONSE_BYTES)
            .with_max_records(max_records)
            .with_batch_size(max_records)
            .with_share_acquire_mode(RECORD_LIMIT)
            .with_topics(if epoch == 0 { topics.collect() } else { Vec::new() });
        let (silence_ms, timeout_ms) = (client.silence_ms() + wait_ms, client.timeout_ms());
        let response = client.connection(&self.peer).and_then(|connection| {
            let version = connection.send(&request, caps::ANY, silence_ms)?;
            connection.await_answer(silence_ms)?;
            let response = connection.receive::<ShareFetchRequest>(version, timeout_ms)?;
            connection.throttle(response.throttle_time_ms);
            Ok(response)
        });
        let response = response.inspect_err(|error| client.drop_if_broken(&self.peer, error))?;
        check(
            response.error_code,
            || format!("share fetch from {}", self.peer),
            response.error_message.as_ref(),
        )?;
        self.epoch = next_epoch(epoch);
        Ok(response.responses)
    }

    /// Whether its locks can be renewed. Version 1 cannot do that.
    pub fn can_renew(&self, client: &mut Client) -> bool {
        self.epoch != 0
            && client
                .connection(&self.peer)
                .and_then(|connection| connection.version::<ShareAcknowledgeRequest>(caps::ANY))
                .is_ok_and(|version| version >= 2)
    }

    pub fn acknowledge(
        &mut self,
        client: &mut Client,
        member: &Member,
        topics: Vec<AcknowledgeTopic>,
        is_renew_ack: bool,
    ) -> Result<()> {
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(member.group.clone().into()))
            .with_member_id(Some(member.id.clone()))
            .with_share_session_epoch(std::mem::take(&mut self.epoch))
            .with_is_renew_ack(is_renew_ack)
            .with_topics(topics);
        let response = client.call_peer(&self.peer, &request, caps::ANY)?;
        let what = || format!("acknowledgement at {}", self.peer);
        check(response.error_code, what, response.error_message.as_ref())?;
        self.epoch = next_epoch(request.share_session_epoch);
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions
            .try_for_each(|partition| check(partition.error_code, what, partition.error_message.as_ref()))
    }
}

fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}
