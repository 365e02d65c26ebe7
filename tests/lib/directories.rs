//! DescribeLogDirs and AlterReplicaLogDirs, for brokers with several data directories.

use crate::broker::eventually;
use crate::client::Client;
use crate::requests::topic;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest, DescribeLogDirsResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The version of DescribeLogDirs that tests use.
pub const DESCRIBE_LOG_DIRS: i16 = 4;
/// The version of AlterReplicaLogDirs that tests use.
pub const ALTER_REPLICA_LOG_DIRS: i16 = 2;
/// The error code of an offline directory and its replicas.
pub const KAFKA_STORAGE_ERROR: i16 = 56;

/// One directory of a DescribeLogDirs response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDir {
    /// The error code.
    pub error: i16,
    /// The size of each replica, by topic and partition.
    pub replicas: BTreeMap<(String, i32), i64>,
    /// The same for the targets of moves in progress.
    pub future: BTreeMap<(String, i32), i64>,
}

impl LogDir {
    /// The partitions of a topic that the directory holds, in order.
    #[must_use]
    pub fn partitions(&self, name: &str) -> Vec<i32> {
        self.replicas.keys().filter(|(topic, _)| topic == name).map(|(_, index)| *index).collect()
    }
}

/// A DescribeLogDirs request for all topics.
#[must_use]
pub fn describe_log_dirs() -> DescribeLogDirsRequest {
    DescribeLogDirsRequest::default().with_topics(None)
}

/// The directories of a response, by path.
#[must_use]
pub fn log_dirs(response: &DescribeLogDirsResponse) -> BTreeMap<PathBuf, LogDir> {
    let mut dirs = BTreeMap::new();
    for result in &response.results {
        let mut dir = LogDir { error: result.error_code, ..LogDir::default() };
        for topic in &result.topics {
            for partition in &topic.partitions {
                let sizes = if partition.is_future_key { &mut dir.future } else { &mut dir.replicas };
                sizes.insert((topic.name.to_string(), partition.partition_index), partition.partition_size);
            }
        }
        dirs.insert(PathBuf::from(result.log_dir.as_str()), dir);
    }
    dirs
}

/// An AlterReplicaLogDirs request for one replica.
#[must_use]
pub fn alter_replica_log_dir(name: &str, partition: i32, target: &Path) -> AlterReplicaLogDirsRequest {
    let moved = AlterReplicaLogDirTopic::default().with_name(topic(name)).with_partitions(vec![partition]);
    let dir = AlterReplicaLogDir::default().with_path(StrBytes::from_string(target.display().to_string()));
    AlterReplicaLogDirsRequest::default().with_dirs(vec![dir.with_topics(vec![moved])])
}

impl Client {
    /// The broker's directories, by path.
    ///
    /// # Panics
    /// When the request as a whole is refused.
    pub fn log_dirs(&mut self) -> BTreeMap<PathBuf, LogDir> {
        let response = self.call(&describe_log_dirs(), DESCRIBE_LOG_DIRS);
        assert_eq!(response.error_code, 0, "DescribeLogDirs");
        log_dirs(&response)
    }

    /// The online directory that holds a replica.
    pub fn log_dir_of(&mut self, name: &str, partition: i32) -> Option<PathBuf> {
        let key = (name.to_owned(), partition);
        self.log_dirs().into_iter().find(|(_, dir)| dir.replicas.contains_key(&key)).map(|(path, _)| path)
    }

    /// Starts a move to another directory, and returns the error code.
    pub fn alter_log_dir(&mut self, name: &str, partition: i32, target: &Path) -> i16 {
        let response = self.call(&alter_replica_log_dir(name, partition, target), ALTER_REPLICA_LOG_DIRS);
        response.results[0].partitions[0].error_code
    }

    /// Moves a replica to another directory, and waits until it is there.
    ///
    /// # Panics
    /// When the move is refused or does not end.
    #[track_caller]
    pub fn move_replica(&mut self, name: &str, partition: i32, target: &Path) {
        let what = format!("{name}-{partition} moves to {}", target.display());
        assert_eq!(self.alter_log_dir(name, partition, target), 0, "{what}");
        eventually(&what, || self.log_dir_of(name, partition).as_deref() == Some(target));
    }
}
