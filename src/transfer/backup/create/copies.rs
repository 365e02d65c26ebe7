//! The copies of all selected partitions, and the metadata that belong to them.

use super::copy::PartitionCopy;
use crate::backup::catalog::{Point, StoredAcl, StoredCredential, StoredQuota, Topic};
use crate::contract::{Call, CallError, CallId, CallResult, Calls, Failure, Reply, Request};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::{OFFSETS_TOPIC, TRANSACTION_TOPIC, is_internal};
use ringlog_machine::data_plane::export::{
    self, Action, Export, Exported, Leader, Metadata, PARTITIONS_MAX, Response, TopicMetadata,
};
use ringlog_machine::tiered::objects::Source;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::mem::take;

const PERMISSIONS: &str =
    "a backup needs Alter on the cluster, and Read on its topics and __consumer_offsets";

#[derive(Debug, Default)]
pub(super) struct Copies {
    /// Its topics have no partitions: those are in `list`.
    pub point: Point,
    pub list: Vec<PartitionCopy>,
    /// The leaders of `__transaction_state`.
    pub coordinators: Vec<Leader>,
    /// The first reason why the current attempt cannot give a point.
    pub problem: Option<String>,
    /// Partitions with a problem keep their older copy, and the attempt continues.
    pub is_partial: bool,
    /// No coordinator of this cluster decides the transactions of an importing topic.
    pub has_imports: bool,
    /// A selected topic is left out because it is importing.
    pub has_skipped: bool,
}

impl Copies {
    pub fn new(mut point: Point) -> Copies {
        let mut list = Vec::new();
        for (topic, Topic { id, partitions, .. }) in point.topics.iter_mut().enumerate() {
            let copy =
                |(index, stored)| PartitionCopy { topic, topic_id: *id, index, stored, ..Default::default() };
            list.extend((0..).zip(take(partitions)).map(copy));
        }
        Copies { point, list, ..Copies::default() }
    }

    /// Adopts metadata that have only the selected and the internal topics. A recreated topic has a new id, so it gets new
    /// copies.
    pub fn update(&mut self, metadata: Metadata) {
        let mut known: BTreeMap<_, _> = self.list.drain(..).map(|it| ((it.topic_id, it.index), it)).collect();
        for (position, topic) in stored_topics(&metadata).enumerate() {
            for (index, leader) in (0..).zip(&topic.partitions) {
                let known = known.remove(&(topic.id, index)).unwrap_or_default();
                let mut copy = PartitionCopy { topic: position, topic_id: topic.id, index, ..known };
                copy.set_leader(*leader);
                self.list.push(copy);
            }
        }
        self.coordinators = coordinators(&metadata).to_vec();
        self.has_imports = metadata.topics.iter().any(|topic| topic.is_importing);
        self.point = to_point(metadata);
        for copy in 0..self.list.len() {
            if self.list[copy].node.is_none() {
                self.fail(copy, "it is offline");
            }
        }
    }

    /// Adopts the metadata from after the cut, if the partitions and their leader epochs are those from before it.
    /// Otherwise a deposed leader may have reported an old watermark, or a transaction may include a new partition.
    pub fn confirm(&mut self, metadata: Metadata) {
        let before = self.list.iter().map(|copy| (copy.topic_id, copy.stored.leader_epoch));
        let after =
            stored_topics(&metadata).flat_map(|it| it.partitions.iter().map(|leader| (it.id, leader.epoch)));
        if before.eq(after) && self.coordinators == coordinators(&metadata) {
            self.point = to_point(metadata);
        } else if !self.is_partial {
            self.problem = Some("partitions or their leaders keep changing".to_owned());
        }
    }

    pub fn to_point(&self) -> Point {
        let mut point = self.point.clone();
        self.list.iter().for_each(|copy| point.topics[copy.topic].partitions.push(copy.stored.clone()));
        point
    }

    pub fn source(&self, copy: usize) -> Source {
        let PartitionCopy { topic, topic_id, index, .. } = self.list[copy];
        Source { topic: self.point.topics[topic].name.clone(), topic_id, partition: index }
    }

    pub fn name(&self, copy: &PartitionCopy) -> String {
        format!("{}-{}", self.point.topics[copy.topic].name, copy.index)
    }

    pub fn holds_offsets(&self, copy: &PartitionCopy) -> bool {
        self.point.topics[copy.topic].name == OFFSETS_TOPIC
    }

    pub fn remaining_bytes(&self) -> u64 {
        let unfinished = self.list.iter().filter(|copy| !copy.is_finished());
        unfinished.fold(0, |sum, copy| sum.saturating_add(copy.target.remaining_bytes))
    }

    /// The available copies that meet a condition.
    pub fn select(&self, condition: impl Fn(&PartitionCopy) -> bool) -> Vec<usize> {
        (0..self.list.len())
            .filter(|&it| !self.list[it].stored.is_stale && condition(&self.list[it]))
            .collect()
    }

    /// Records the problem of one partition.
    pub fn fail(&mut self, copy: usize, reason: impl Display) {
        if self.is_partial {
            self.list[copy].stored.is_stale = true;
        } else if self.problem.is_none() {
            self.problem = Some(format!("cannot back up {}: {reason}", self.name(&self.list[copy])));
        }
    }

    /// Sends an action to the leaders, and returns the copies of each call.
    pub fn send(&self, action: Action, copies: &[usize], calls: &mut Calls) -> BTreeMap<CallId, Vec<usize>> {
        send_to_leaders(copies.iter().map(|&copy| (self.list[copy].node, copy)), calls, &|copies| {
            let partitions = copies.iter().map(|&copy| self.list[copy].position()).collect();
            export::Request::Export(Export { action, partitions })
        })
    }

    /// Returns the successful partitions of a response, and records the problems of the others.
    pub fn receive(
        &mut self,
        copies: &[usize],
        result: CallResult,
    ) -> Result<Vec<(usize, Exported)>, Failure> {
        let results = match result {
            Ok(Reply::Export(Response::Partitions(results))) if results.len() == copies.len() => results,
            Err(error) if error.is_retriable() => {
                copies.iter().for_each(|&copy| self.fail(copy, &error));
                return Ok(Vec::new());
            }
            other => return Err(failure("read the partitions", other)),
        };
        let mut received = Vec::new();
        for (&copy, result) in copies.iter().zip(results) {
            match result {
                Ok(exported) => received.push((copy, exported)),
                Err(
                    code @ (ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
                ) => {
                    let cause = format!("cannot read {}: {}", self.name(&self.list[copy]), code.name());
                    return Err(Failure::new(cause, PERMISSIONS));
                }
                Err(code) => self.fail(copy, code.name()),
            }
        }
        Ok(received)
    }
}

/// Groups items by leader into requests, and returns the items of each call.
pub(super) fn send_to_leaders(
    items: impl Iterator<Item = (Option<i32>, usize)>,
    calls: &mut Calls,
    request: &dyn Fn(&[usize]) -> export::Request,
) -> BTreeMap<CallId, Vec<usize>> {
    let mut by_node: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    items.for_each(|(node, item)| by_node.entry(node).or_default().push(item));
    let mut sent = BTreeMap::new();
    for (node, items) in by_node {
        for items in items.chunks(PARTITIONS_MAX) {
            sent.insert(
                calls.send(Call::source(Request::Export { node, request: request(items) })),
                items.to_vec(),
            );
        }
    }
    sent
}

pub(super) fn failure(action: &str, result: CallResult) -> Failure {
    let error = result.err().unwrap_or_else(|| CallError::Fatal("the response is malformed".to_owned()));
    let failure = Failure::of_call(action, &error);
    match error.code() {
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Failure::new(failure, PERMISSIONS),
        _ => failure,
    }
}

fn stored_topics(metadata: &Metadata) -> impl Iterator<Item = &TopicMetadata> {
    metadata.topics.iter().filter(|topic| topic.name == OFFSETS_TOPIC || !is_internal(&topic.name))
}

fn coordinators(metadata: &Metadata) -> &[Leader] {
    metadata
        .topics
        .iter()
        .find(|topic| topic.name == TRANSACTION_TOPIC)
        .map_or(&[], |topic| &topic.partitions)
}

fn to_point(metadata: Metadata) -> Point {
    let topics = stored_topics(&metadata).map(|topic| {
        let mut inherited_settings = metadata.topic_defaults.clone();
        inherited_settings.retain(|name, _| !topic.settings.contains_key(name));
        Topic {
            name: topic.name.clone(),
            id: topic.id,
            replication_factor: topic.replication_factor,
            settings: topic.settings.clone(),
            inherited_settings,
            partitions: Vec::new(),
        }
    });
    let quotas = metadata.quotas.iter().map(|quota| {
        StoredQuota::new(&quota.entity, quota.values.iter().filter_map(|&(key, value)| Some((key, value?))))
    });
    let credentials = (metadata.credentials.iter())
        .filter_map(|it| Some(StoredCredential::new(&it.user, it.hash, it.credential.as_ref()?)));
    Point {
        topics: topics.collect(),
        acls: metadata.acls.iter().map(StoredAcl::new).collect(),
        roles: metadata.roles,
        quotas: quotas.collect(),
        credentials: credentials.collect(),
        group_settings: metadata.group_settings,
    }
}
