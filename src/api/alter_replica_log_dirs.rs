//! AlterReplicaLogDirs (34): moves replicas to another data directory of their broker. Naming a replica's current directory
//! cancels its move. `kafka-reassign-partitions.sh` repeats the request while it gets REPLICA_NOT_AVAILABLE.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{Audit, Listed};
use crate::definition::error_codes;
use crate::partitions::{Outline, find, find_here};
use crate::wire::topic_name;
use crate::{Api, View};
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::directories::{DirectoryChange, DirectoryState};
use serde_json::{Value, json};
use std::path::Path;
use uuid::Uuid;

/// The moves that a broker with a table of directories proposes.
pub fn plan(request: &AlterReplicaLogDirsRequest, view: View<'_>) -> (Outline, Vec<DirectoryChange>) {
    let (mut outline, mut moves) = (Outline::default(), Vec::new());
    for dir in &request.dirs {
        let target = find_target(view, dir.path.as_str());
        for named in &dir.topics {
            outline.topic(named.name.as_str());
            let topic = view.image.topic_named(named.name.as_str());
            for &index in &named.partitions {
                let change = target.and_then(|target| {
                    Ok(DirectoryChange::Move {
                        node: view.node_id,
                        topic: find(topic, index)?.topic,
                        index,
                        target,
                    })
                });
                outline.partition(index, change.as_ref().err().copied());
                moves.extend(change);
            }
        }
    }
    (outline, moves)
}

fn find_target(view: View<'_>, path: &str) -> Result<Uuid, ErrorCode> {
    let all = view.image.directories(view.node_id).iter();
    let named =
        all.filter(|it| it.state != DirectoryState::Dropped && Path::new(&it.path) == Path::new(path));
    match named.max_by_key(|it| it.state == DirectoryState::Online) {
        None => Err(ErrorCode::LOG_DIR_NOT_FOUND),
        Some(it) if it.state != DirectoryState::Online => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        Some(it) => Ok(it.id),
    }
}

/// The response. `results` are in the order of the planned moves.
pub fn respond(outline: Outline, results: Vec<Result<(), ErrorCode>>) -> AlterReplicaLogDirsResponse {
    let topics = outline.answered(results).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, result)| {
            AlterReplicaLogDirPartitionResult::default()
                .with_partition_index(index)
                .with_error_code(result.err().unwrap_or(ErrorCode::NONE).0)
        });
        AlterReplicaLogDirTopicResult::default()
            .with_topic_name(topic_name(&name))
            .with_partitions(partitions.collect())
    });
    AlterReplicaLogDirsResponse::default().with_results(topics.collect())
}

/// The response of a broker whose only directory is `log_dir`, so that nothing moves.
#[must_use]
pub fn reply(
    request: &AlterReplicaLogDirsRequest,
    view: View<'_>,
    log_dir: &str,
) -> AlterReplicaLogDirsResponse {
    let mut results = Vec::new();
    for dir in &request.dirs {
        let is_known = dir.path.as_str() == log_dir;
        for asked in &dir.topics {
            let topic = view.image.topic_named(asked.name.as_str());
            let error = |index: i32| match find_here(view, topic, index) {
                _ if !is_known => ErrorCode::LOG_DIR_NOT_FOUND,
                Ok(_) => ErrorCode::NONE,
                // Who moves a partition asks before the new replica knows of it, and then again.
                Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) => ErrorCode::REPLICA_NOT_AVAILABLE,
                Err(error) => error,
            };
            let partition = |&index: &i32| {
                let result = AlterReplicaLogDirPartitionResult::default().with_partition_index(index);
                result.with_error_code(error(index).0)
            };
            let result = AlterReplicaLogDirTopicResult::default().with_topic_name(asked.name.clone());
            results.push(result.with_partitions(asked.partitions.iter().map(partition).collect()));
        }
    }
    AlterReplicaLogDirsResponse::default().with_results(results)
}

impl Api for AlterReplicaLogDirsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterReplicaLogDirsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            let result = AlterReplicaLogDirPartitionResult::default().with_error_code(error.0);
            let topics = self.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| {
                let results =
                    topic.partitions.iter().map(|index| result.clone().with_partition_index(*index));
                AlterReplicaLogDirTopicResult::default()
                    .with_topic_name(topic.name.clone())
                    .with_partitions(results.collect())
            });
            AlterReplicaLogDirsResponse::default().with_results(topics.collect())
        })
    }

    fn set_throttle_ms(response: &mut AlterReplicaLogDirsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &AlterReplicaLogDirsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: results [partitions [code]]);
    }
}

fn audit_items(request: &AlterReplicaLogDirsRequest, visit: &mut dyn FnMut(Value)) {
    for dir in &request.dirs {
        visit(json!({
            "directory": dir.path.as_str(),
            "topics": dir.topics.iter().map(|topic| {
                json!({"topic": topic.name.as_str(), "partitions": topic.partitions.iter().copied().listed()})
            }).listed(),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use crate::wire::{text, topic_name};
    use kafka_protocol::messages::alter_replica_log_dirs_request::{
        AlterReplicaLogDir, AlterReplicaLogDirTopic,
    };

    #[test]
    fn replicas_are_in_the_only_folder_or_cannot_go_there() {
        let fixture = Fixture::of_three();
        let codes = |path: &str, name: &str| {
            let topic = AlterReplicaLogDirTopic::default().with_name(topic_name(name));
            let topics = vec![topic.with_partitions(vec![0, 1, 9])];
            let dir = AlterReplicaLogDir::default().with_path(text(path)).with_topics(topics);
            let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
            let response = reply(&request, fixture.view(), "/data");
            response.results[0].partitions.iter().map(|p| ErrorCode(p.error_code)).collect::<Vec<_>>()
        };
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        assert_eq!(codes("/data", "spread"), [ErrorCode::NONE, ErrorCode::REPLICA_NOT_AVAILABLE, unknown]);
        assert_eq!(codes("/data", "none"), [unknown; 3]);
        assert_eq!(codes("/other", "spread"), [ErrorCode::LOG_DIR_NOT_FOUND; 3]);
    }
}
