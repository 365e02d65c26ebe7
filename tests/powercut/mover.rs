//! Keeps replicas moving between the data directories until the broker is gone.

use crate::model::Topic;
use kafka_protocol::protocol::Request;
use ringlog_tests::client::{Client, decode, frame};
use ringlog_tests::directories::{
    ALTER_REPLICA_LOG_DIRS, DESCRIBE_LOG_DIRS, LogDir, alter_replica_log_dir, describe_log_dirs, log_dirs,
};
use ringlog_tests::drive::disk::Disk;
use ringlog_tests::rng::Rng;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

const MOVES_MAX: usize = 2;
const POLL: Duration = Duration::from_millis(10);

/// What the mover has seen.
#[derive(Default)]
pub struct Moves {
    pub completed: AtomicUsize,
    /// Whether the last response showed or started a move.
    pub is_moving: AtomicBool,
}

pub struct Mover {
    pub client: Client,
    pub topics: Vec<&'static Topic>,
    pub rng: Rng,
}

impl Mover {
    /// Returns when the connection closes or `stops` is set. Moves may still be in progress then.
    pub fn run(mut self, moves: &Moves, stops: &AtomicBool, disk: &Disk) -> Result<(), String> {
        let mut known = BTreeMap::new();
        while !stops.load(Relaxed) {
            let Some(response) = self.call(&describe_log_dirs(), DESCRIBE_LOG_DIRS) else { break };
            if !disk.is_on() {
                break;
            }
            let dirs = log_dirs(&response);
            for (replica, path) in placement(&dirs)? {
                let has_moved = known.insert(replica, path.clone()).is_some_and(|before| before != path);
                moves.completed.fetch_add(usize::from(has_moved), Relaxed);
            }
            let in_progress: usize = dirs.values().map(|dir| dir.future.len()).sum();
            moves.is_moving.store(in_progress > 0, Relaxed);
            if in_progress < MOVES_MAX {
                let topic = self.topics[self.rng.below(self.topics.len())];
                let partition = self.rng.below(topic.partitions) as i32;
                let current = known.get(&(topic.name.to_owned(), partition));
                // The current directory cancels a move.
                let cancels = self.rng.below(8) == 0;
                let target = dirs.keys().find(|path| (Some(*path) == current) == cancels);
                let target =
                    target.ok_or_else(|| format!("{}-{partition} is in no directory", topic.name))?;
                let request = alter_replica_log_dir(topic.name, partition, target);
                let Some(response) = self.call(&request, ALTER_REPLICA_LOG_DIRS) else { break };
                match response.results[0].partitions[0].error_code {
                    0 => moves.is_moving.store(!cancels, Relaxed),
                    _ if !disk.is_on() => break,
                    code => {
                        return Err(format!("{}-{partition}: a move fails with error {code}", topic.name));
                    }
                }
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    fn call<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        self.client.send_raw(&frame(request, version, 0)).ok()?;
        Some(decode::<R>(self.client.read_frame().ok()?, version).1)
    }
}

/// The directory of each replica. A power cut must take no directory offline, and leave no replica in two.
pub fn placement(dirs: &BTreeMap<PathBuf, LogDir>) -> Result<BTreeMap<(String, i32), PathBuf>, String> {
    let mut placement = BTreeMap::new();
    for (path, dir) in dirs {
        if dir.error != 0 {
            return Err(format!("{} is offline with error {}", path.display(), dir.error));
        }
        for replica @ (topic, partition) in dir.replicas.keys() {
            if placement.insert(replica.clone(), path.clone()).is_some() {
                return Err(format!("{topic}-{partition} is in two directories"));
            }
        }
    }
    Ok(placement)
}
