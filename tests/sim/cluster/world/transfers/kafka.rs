//! Serves the commands' Kafka requests. Groups have offsets here, but neither members nor settings.

use super::server::{Part, bytes_of, refused};
use crate::cluster::world::{Request as Pending, ShardId, World};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::{OFFSETS_TOPIC, is_internal};
use ringlog_machine::cluster::config::describe::{self, Source};
use ringlog_machine::cluster::metadata::{ApiError, Image, id_text};
use ringlog_machine::coordinators::group::{
    self, CommitPartition, CommitRequest, CommitTopic, FetchGroup, FetchRequest, FetchedGroup, ListRequest,
};
use ringlog_machine::coordinators::membership::GroupRequest;
use ringlog_machine::data_plane::fetch_session::FetchParams;
use ringlog_machine::data_plane::replica::OffsetLookup;
use ringlog_storage::PartitionKey;
use ringlog_transfer::contract::kafka::{
    ConfigEntry, EpochEnd, Fetch, Fetched, GroupOffset, ListOffsets, ListedGroup, Metadata,
    PartitionMetadata, Position, Resource, TopicMetadata, TopicPartition,
};
use ringlog_transfer::contract::{Reply, Request};

fn metadata(image: &Image, names: Option<Vec<String>>) -> Metadata {
    let names =
        names.unwrap_or_else(|| image.topics_by_name().iter().map(|it| it.name.to_string()).collect());
    let describe = |name: String| {
        let topic = image.topic_named(&name);
        let partitions = topic.into_iter().flat_map(|topic| &topic.partitions).map(|it| PartitionMetadata {
            leader: it.leader,
            leader_epoch: it.leader_epoch,
            replicas: it.replicas.len(),
        });
        TopicMetadata {
            id: topic.map(|topic| topic.id).unwrap_or_default(),
            error: topic.map_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, |_| ErrorCode::NONE),
            is_internal: is_internal(&name),
            partitions: partitions.collect(),
            name,
        }
    };
    Metadata {
        cluster_id: image.cluster_id().map(id_text).unwrap_or_default(),
        brokers: image.brokers().map(|broker| broker.id).filter(|id| image.is_unfenced(*id)).collect(),
        topics: names.into_iter().map(describe).collect(),
    }
}

/// `None` if the broker does not know one of the partitions.
fn commit_request(image: &Image, group: &str, offsets: &[GroupOffset]) -> Option<CommitRequest> {
    let topics = offsets.iter().map(|GroupOffset { at, offset, metadata }| {
        let id = image.topic_id(&at.topic).filter(|id| image.partition(*id, at.partition).is_some())?;
        let (partition, metadata) = (at.partition, Some(metadata.clone()));
        let partitions = vec![CommitPartition { partition, offset: *offset, leader_epoch: -1, metadata }];
        Some(CommitTopic { name: at.topic.to_string(), topic_id: id.into_bytes(), partitions })
    });
    Some(CommitRequest {
        group: group.to_owned(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        retention_ms: -1,
        supports_group_id_not_found: true,
        topics: topics.collect::<Option<_>>()?,
    })
}

fn checked(code: ErrorCode) -> Result<(), ErrorCode> {
    if code.is_error() { Err(code) } else { Ok(()) }
}

fn group_offsets(group: &FetchedGroup) -> Result<Vec<GroupOffset>, ErrorCode> {
    checked(group.error)?;
    let partitions = group.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
    let offsets = partitions.map(|(topic, it)| {
        let at = TopicPartition { topic: topic.name.as_str().into(), partition: it.partition };
        (!it.is_unstable).then(|| GroupOffset { at, offset: it.offset, metadata: it.metadata.clone() })
    });
    offsets.collect::<Option<_>>().ok_or(ErrorCode::UNSTABLE_OFFSET_COMMIT)
}

impl World {
    /// The last character decides, as it does for the workers' groups.
    pub(super) fn coordinator_of(&self, group: &str) -> PartitionKey {
        let topic = self.image.topic_id(OFFSETS_TOPIC).expect("a cluster with groups has the topic");
        PartitionKey { topic, partition: group.bytes().next_back().map_or(0, i32::from) % 2 }
    }

    pub(super) fn serve_kafka(&mut self, id: ShardId, part: Part, request: &Request) {
        let manager = self.shard(id).manager();
        let reply = match request {
            Request::Metadata { topics } => Reply::Metadata(metadata(manager.image(), topics.clone())),
            Request::CountBrokers => Reply::Brokers(manager.image().brokers().count()),
            Request::Fetch { request, .. } => Reply::Fetch(vec![self.fetch_part(id, part, request)]),
            Request::ListOffsets { request, .. } => Reply::Offsets(vec![self.list_offset(id, part, request)]),
            Request::EpochEnds { partitions, .. } => {
                let query = &partitions[part.index];
                let partition = manager.table().find_leader(&part.key, query.current_leader_epoch);
                let end =
                    partition.map(|it| manager.view().epoch_end(it, query.leader_epoch).unwrap_or((-1, -1)));
                Reply::EpochEnds(vec![
                    end.map(|(leader_epoch, end_offset)| EpochEnd { leader_epoch, end_offset }),
                ])
            }
            Request::DescribeConfigs(resources) => {
                Reply::Configs(resources.iter().map(|resource| self.describe_config(id, resource)).collect())
            }
            Request::CountMembers { .. } => Reply::Members(0),
            Request::ListConfiguredGroups => Reply::Groups(Vec::new()),
            Request::ListGroups { .. } if manager.table().find_leader(&part.key, -1).is_err() => {
                Reply::Groups(Vec::new())
            }
            Request::ListGroups { .. } => {
                let list = ListRequest { states: Vec::new(), types: Vec::new() };
                return self.pass_to_coordinator(id, part, group::Request::List(list).into());
            }
            &Request::FetchOffsets { ref group, require_stable, .. } => {
                let fetch = FetchRequest {
                    groups: vec![FetchGroup { group: group.clone(), topics: None }],
                    require_stable,
                };
                let request = if require_stable {
                    GroupRequest::StableFetch(fetch)
                } else {
                    group::Request::Fetch(fetch).into()
                };
                return self.pass_to_coordinator(id, part, request);
            }
            Request::CommitOffsets { group, offsets, .. } => {
                match commit_request(manager.image(), group, offsets) {
                    Some(commit) => {
                        return self.pass_to_coordinator(id, part, group::Request::Commit(commit).into());
                    }
                    None => Reply::Altered(vec![
                        Err(ApiError::bare(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
                        offsets.len()
                    ]),
                }
            }
            request => unreachable!("these clusters give no reason for {request:?}"),
        };
        self.respond(part, Ok(reply));
    }

    /// What a broker would find out by confirming its leadership.
    fn is_current_leader(&self, id: ShardId, key: &PartitionKey) -> bool {
        let epoch = self.shard(id).replica(key).and_then(|replica| replica.led_epoch());
        self.image
            .partition(key.topic, key.partition)
            .is_some_and(|record| Some(record.leader_epoch) == epoch)
    }

    fn fetch_part(&mut self, id: ShardId, part: Part, request: &Fetch) -> Result<Fetched, ErrorCode> {
        assert!(!request.read_committed, "no mirrored topic is tiered");
        self.shard(id).manager().image().topic(part.key.topic).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let partition = &request.partitions[part.index];
        let params = FetchParams {
            fetch_offset: partition.offset,
            max_bytes: partition.max_bytes,
            current_leader_epoch: partition.current_leader_epoch,
            last_fetched_epoch: -1,
        };
        let read = self.read_part(id, part, params, request.max_bytes as usize, false);
        if read.needs_confirmation && !self.is_current_leader(id, &part.key) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        checked(read.error).map(|()| Fetched {
            log_start: read.log_start_offset,
            last_stable: read.last_stable_offset,
            high_watermark: read.high_watermark,
            aborted: Vec::new(),
            records: bytes_of(&read),
        })
    }

    fn list_offset(&self, id: ShardId, part: Part, request: &ListOffsets) -> Result<i64, ErrorCode> {
        let manager = self.shard(id).manager();
        let partition = manager.table().find_leader(&part.key, request.partitions[part.index].1)?;
        let timestamp = if request.position == Position::LogStart { -2 } else { -1 };
        match manager.view().list_offset(partition, timestamp, request.position == Position::LastStable)? {
            OffsetLookup::Found { offset, .. } => Ok(offset),
            OffsetLookup::Search { .. } => unreachable!("the ends of a log are known"),
        }
    }

    fn describe_config(&self, id: ShardId, resource: &Resource) -> Result<Vec<ConfigEntry>, ApiError> {
        let Resource::Topic(name) = resource else { return Ok(Vec::new()) };
        let image = self.shard(id).manager().image();
        let topic = image.topic_named(name).ok_or(ApiError::bare(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
        let layers = image.layers(id.at as i32, &self.settings);
        let entries = describe::topic(&topic.settings, layers, topic.replication_factor(), None).into_iter();
        let entries = entries.filter_map(|it| {
            Some(ConfigEntry {
                name: it.name.to_owned(),
                value: it.value?,
                is_own: it.source == Source::DynamicTopic,
            })
        });
        Ok(entries.collect())
    }

    fn pass_to_coordinator(&mut self, id: ShardId, part: Part, request: GroupRequest) {
        let (now, token) = (self.time(id.at), self.begin(id, Pending::Transfer(part)));
        self.shard_mut(id).machine.handle_group_request(now, part.key.partition, token, request);
    }

    pub(in crate::cluster::world) fn on_transfer_group_reply(
        &mut self,
        id: ShardId,
        part: Part,
        reply: &group::Reply,
    ) {
        let result = match reply {
            group::Reply::Commit(reply) => {
                let codes = reply.topics.iter().flat_map(|topic| &topic.partitions);
                Ok(Reply::Altered(codes.map(|(_, code)| checked(*code).map_err(ApiError::bare)).collect()))
            }
            group::Reply::List(reply) => {
                let groups = reply.groups.iter().map(|it| ListedGroup {
                    name: it.group.clone(),
                    protocol_type: it.protocol_type.clone(),
                });
                checked(reply.error).map(|()| Reply::Groups(groups.collect()))
            }
            group::Reply::Fetch(_) if !self.is_current_leader(id, &part.key) => {
                Err(ErrorCode::NOT_COORDINATOR)
            }
            group::Reply::Fetch(reply) => group_offsets(&reply.groups[0]).map(Reply::GroupOffsets),
            reply => unreachable!("a command gets {reply:?}"),
        };
        self.respond(part, result.map_err(refused));
    }
}
