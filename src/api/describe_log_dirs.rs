//! DescribeLogDirs (35): the data directories, their replicas, and the space on their file systems.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::partitions::{About, Answered, Plan, find_here};
use crate::wire::{text, topic_name};
use crate::{Api, View};
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Topic;
use std::sync::Arc;
use uuid::Uuid;

/// An online data directory.
#[derive(Clone, Copy, Debug)]
pub struct LogDir<'a> {
    /// Where it is.
    pub path: &'a str,
    /// Size of its file system, in bytes; none if unknown.
    pub total_bytes: Option<u64>,
    /// What may still be written there, in bytes; none if unknown.
    pub usable_bytes: Option<u64>,
}

/// What a broker has of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OnDisk {
    /// Size of its log.
    pub bytes: u64,
    /// Acknowledged records that a follower lacks, as far as it knows.
    pub lacks: u64,
}

/// Which partitions to ask: of those named (null for all) the ones that are on this broker. The others are not in
/// the answer, as in Kafka.
#[must_use]
pub fn plan(request: &DescribeLogDirsRequest, view: View<'_>) -> Plan<()> {
    let mut plan = Plan::default();
    match &request.topics {
        None => {
            for topic in view.image.topics_by_name() {
                let all = 0..i32::try_from(topic.partitions.len()).expect("bounded by the limit of a topic");
                add(&mut plan, view, topic, all);
            }
        }
        Some(topics) => {
            for asked in topics {
                if let Some(topic) = view.image.topic_named(asked.topic.as_str()) {
                    add(&mut plan, view, topic, asked.partitions.iter().copied());
                }
            }
        }
    }
    plan
}

fn add(plan: &mut Plan<()>, view: View<'_>, topic: &Arc<Topic>, partitions: impl Iterator<Item = i32>) {
    plan.topic(&topic.name);
    for partition in partitions {
        if let Ok(key) = find_here(view, Some(topic), partition) {
            plan.ask(partition, About { key, leader_epoch: -1, question: () });
        }
    }
}

/// A replica of this broker.
#[derive(Clone, Copy, Debug)]
pub struct Replica {
    /// `None` on a broker without a table of directories.
    pub directory: Option<Uuid>,
    pub log: OnDisk,
    /// The target of its move and the copy there, whose lag is measured against `log`.
    pub future: Option<(Uuid, OnDisk)>,
}

/// The replicas that a request names, by topic.
pub struct Replicas(Vec<Answered<Replica>>);

impl Replicas {
    /// `results` are in the order of the plan's questions.
    pub fn new(plan: Plan<()>, results: Vec<Result<Replica, ErrorCode>>) -> Replicas {
        Replicas(plan.answered(results))
    }

    /// The entry of an online directory. It omits replicas that are not open.
    pub fn describe(&self, version: i16, id: Option<Uuid>, log_dir: LogDir<'_>) -> DescribeLogDirsResult {
        let partition = |&(index, result): &(i32, Result<Replica, ErrorCode>)| {
            let (log, is_future) = match result.ok()? {
                Replica { directory, log, .. } if directory == id => (log, false),
                Replica { future: Some((target, log)), .. } if Some(target) == id => (log, true),
                _ => return None,
            };
            let partition =
                DescribeLogDirsPartition::default().with_partition_index(index).with_is_future_key(is_future);
            Some(partition.with_partition_size(signed(log.bytes)).with_offset_lag(signed(log.lacks)))
        };
        let topics = self.0.iter().filter_map(|(name, partitions)| {
            let partitions: Vec<_> = partitions.iter().filter_map(partition).collect();
            let topic = DescribeLogDirsTopic::default();
            (!partitions.is_empty()).then(|| topic.with_name(topic_name(name)).with_partitions(partitions))
        });
        // An unknown size is -1.
        let size = |bytes: Option<u64>| bytes.filter(|_| version >= 4).map_or(-1, signed);
        DescribeLogDirsResult::default()
            .with_log_dir(text(log_dir.path))
            .with_topics(topics.collect())
            .with_total_bytes(size(log_dir.total_bytes))
            .with_usable_bytes(size(log_dir.usable_bytes))
    }
}

/// The entry of an offline directory. Kafka's clients accept no other error there.
pub fn offline(path: &str) -> DescribeLogDirsResult {
    DescribeLogDirsResult::default()
        .with_log_dir(text(path))
        .with_error_code(ErrorCode::KAFKA_STORAGE_ERROR.0)
}

/// The response with these entries. A directory is cordoned (KIP-1066) if it is online and an operator has closed it to new
/// replicas: by `cordoned.log.dirs`, or by draining it or its broker.
pub fn respond(results: Vec<DescribeLogDirsResult>, view: View<'_>) -> DescribeLogDirsResponse {
    let (image, node) = (view.image, view.node_id);
    let is_cordoned = |path: &str| {
        let entry = image.directories(node).iter().find(|it| it.is_online() && it.path == path);
        image.is_cordoned(node)
            || entry.is_some_and(|it| it.is_draining || image.is_directory_cordoned(node, it))
    };
    let mut response = DescribeLogDirsResponse::default().with_results(results);
    for result in &mut response.results {
        result.is_cordoned = result.error_code == ErrorCode::NONE.0 && is_cordoned(&result.log_dir);
    }
    response
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

impl Api for DescribeLogDirsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    /// Versions below 3 have no error code, so the client sees no directories.
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeLogDirsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            DescribeLogDirsResponse::default().with_error_code(error.0)
        })
    }

    fn set_throttle_ms(response: &mut DescribeLogDirsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DescribeLogDirsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code results [code]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
    use ringlog_machine::cluster::metadata::Record;
    use ringlog_machine::cluster::metadata::directories::{Directory, DirectoryRecord, DirectoryState};

    const DIR: LogDir<'_> =
        LogDir { path: "/var/lib/ringlog", total_bytes: Some(100), usable_bytes: Some(40) };

    #[test]
    fn null_is_all_and_unknown_partitions_are_left_out() {
        let fixture = Fixture::new();
        let all = DescribeLogDirsRequest::default().with_topics(None);
        let count = plan(&all, fixture.view()).take_questions().len();
        assert_eq!(count, fixture.image.partition_count());
        let some = DescribeLogDirsRequest::default().with_topics(Some(vec![
            DescribableLogDirTopic::default().with_topic(topic_name("none")).with_partitions(vec![0]),
            DescribableLogDirTopic::default().with_topic(topic_name("orders")).with_partitions(vec![2, 3, 0]),
        ]));
        let mut plan = plan(&some, fixture.view());
        assert_eq!(plan.take_questions().len(), 2);
        let size = OnDisk { bytes: 7, lacks: 3 };
        let replica = Replica { directory: None, log: size, future: None };
        let result = Replicas::new(plan, vec![Ok(replica), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)])
            .describe(4, None, DIR);
        assert_eq!(
            (&*result.log_dir, result.total_bytes, result.usable_bytes),
            ("/var/lib/ringlog", 100, 40)
        );
        assert_eq!(result.topics.len(), 1);
        let told = result.topics[0].partitions.iter();
        let told: Vec<_> = told.map(|p| (p.partition_index, p.partition_size, p.offset_lag)).collect();
        assert_eq!(told, [(2, 7, 3)]);
    }

    #[test]
    fn a_moving_replica_is_a_future_replica_in_its_target() {
        let topic =
            DescribableLogDirTopic::default().with_topic(topic_name("orders")).with_partitions(vec![0]);
        let request = DescribeLogDirsRequest::default().with_topics(Some(vec![topic]));
        let ids = [1, 2, 3].map(Uuid::from_u128);
        let future = Some((ids[1], OnDisk { bytes: 2, lacks: 5 }));
        let replica = Replica { directory: Some(ids[0]), log: OnDisk { bytes: 7, lacks: 0 }, future };
        let replicas = Replicas::new(plan(&request, Fixture::new().view()), vec![Ok(replica)]);
        let logs = ids.map(|id| {
            let log = replicas.describe(4, Some(id), DIR).topics.pop()?.partitions.remove(0);
            Some((log.partition_size, log.offset_lag, log.is_future_key))
        });
        assert_eq!(logs, [Some((7, 0, false)), Some((2, 5, true)), None]);
    }

    #[test]
    fn an_online_directory_that_is_listed_or_draining_is_cordoned() {
        const PATHS: [&str; 3] = ["/open", "/listed", "/draining"];
        let mut fixture = Fixture::new();
        let mut cordoned_after = |record| {
            fixture.apply(vec![record]);
            let mut results =
                PATHS.map(|path| DescribeLogDirsResult::default().with_log_dir(text(path))).to_vec();
            results.push(offline("/listed"));
            respond(results, fixture.view()).results.iter().map(|it| it.is_cordoned).collect::<Vec<_>>()
        };
        let cordon = |paths: &str| Record::BrokerSetting {
            broker: Some(1),
            name: "cordoned.log.dirs".into(),
            value: Some(paths.into()),
        };
        assert_eq!(cordoned_after(cordon("*")), [true, true, true, false], "without a table of directories");
        assert_eq!(cordoned_after(cordon("")), [false; 4]);
        let directories = (1..).zip(PATHS).map(|(id, path)| Directory {
            id: Uuid::from_u128(id),
            path: path.into(),
            state: DirectoryState::Online,
            start: 0,
            total_bytes: 0,
            is_draining: path == "/draining",
            is_full: false,
            is_retry_requested: false,
        });
        let record =
            DirectoryRecord::Table { original: Uuid::from_u128(1), directories: directories.collect() };
        assert_eq!(cordoned_after(Record::Directory { node: 1, record }), [false, false, true, false]);
        assert_eq!(cordoned_after(cordon("/listed")), [false, true, true, false]);
    }

    #[test]
    fn a_folder_without_what_was_asked_is_still_named() {
        let fixture = Fixture::new();
        let none = DescribeLogDirsRequest::default().with_topics(Some(vec![]));
        let result = Replicas::new(plan(&none, fixture.view()), vec![]).describe(1, None, DIR);
        assert_eq!((&*result.log_dir, result.total_bytes), ("/var/lib/ringlog", -1));
    }
}
