//! The broker's data directories.

use super::admin::submit_for;
use super::{Call, MISMATCH};
use crate::clock::monotonic_ms;
use crate::host;
use crate::runtime::blocking::blocking;
use crate::runtime::join::all;
use crate::shard::{Shard, queries, scrub};
use kafka_protocol::messages::*;
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ringlog_api::access::Authorized;
use ringlog_api::alter_replica_log_dirs;
use ringlog_api::describe_log_dirs::{self, LogDir, OnDisk, Replica};
use ringlog_api::partitions::About;
use ringlog_api::scrub::{ScrubRequest, ScrubResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::directories::DirectoryState;
use ringlog_machine::cluster::metadata::{Command, Reply};
use ringlog_machine::data_plane::replica::PROPOSAL_TIMEOUT_MS;
use ringlog_machine::data_plane::replica::scrub::Report;
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::Arc;

/// The most moves in one command.
const MOVES_MAX: usize = 1_000;
/// The request has no timeout. This is half as long as Kafka's clients wait.
const ALTER_TIMEOUT_MS: u64 = PROPOSAL_TIMEOUT_MS / 2;

pub(super) async fn describe_log_dirs(
    call: &Call,
    request: Authorized<DescribeLogDirsRequest>,
) -> DescribeLogDirsResponse {
    let (image, node) = (call.shard.image(), &call.shard.shared);
    let mut plan = describe_log_dirs::plan(&request, call.view(&image));
    let describe = async |owner: &Rc<Shard>, query: About<()>| describe_replica(owner, &query.key);
    let replicas = queries::spread(&call.shard, plan.take_questions(), |query| query.key, describe).await;
    let replicas = describe_log_dirs::Replicas::new(plan, replicas);
    let table = image.directories(node.node_id);
    // Clients keep the last entry of a path, and another drive may be mounted where an offline one was.
    let offline =
        table.iter().filter(|it| matches!(it.state, DirectoryState::Missing | DirectoryState::Failed));
    let mut results: Vec<_> = offline.map(|it| describe_log_dirs::offline(&it.path)).collect();
    for dir in node.data_dirs.online() {
        let entry = table.iter().find(|it| it.id == dir.id);
        if entry.is_some_and(|it| it.state != DirectoryState::Online) {
            continue;
        }
        let (disk, path) = (Arc::clone(&dir.disk), dir.path.clone());
        let (total_bytes, usable_bytes) =
            blocking(move || (host::file_system_bytes(&path), disk.free_bytes().ok())).await;
        let path = entry.map_or_else(|| dir.path.to_string_lossy(), |it| it.path.as_str().into());
        let log_dir = LogDir { path: &path, total_bytes, usable_bytes };
        results.push(replicas.describe(call.version, entry.map(|it| it.id), log_dir));
    }
    describe_log_dirs::respond(results, call.view(&image))
}

/// The directories come from the image, so a move is visible as soon as AlterReplicaLogDirs has returned.
fn describe_replica(shard: &Shard, key: &PartitionKey) -> Result<Replica, ErrorCode> {
    let (image, node) = (shard.image(), shard.shared.node_id);
    let (replicas, store) = (shard.replicas(), shard.store());
    let ix = replicas.table().find(key)?.ix;
    let future = image.directory_move(node, key).map(|it| {
        let status =
            store.move_status(ix).filter(|status| shard.shared.data_dirs[status.target].id == it.target);
        let (bytes, offset) = status.map_or((0, 0), |status| (status.copied_bytes, status.copied_offset));
        let lag = store.end_offset(ix) - offset.max(store.start_offset(ix));
        (it.target, OnDisk { bytes, lacks: u64::try_from(lag).unwrap_or(0) })
    });
    let log = OnDisk { bytes: store.bytes(ix), lacks: replicas.replication().lacks(ix, &store) };
    Ok(Replica { directory: image.directory_of(node, key), log, future })
}

pub(super) async fn alter_replica_log_dirs(
    call: &Call,
    request: Authorized<AlterReplicaLogDirsRequest>,
) -> AlterReplicaLogDirsResponse {
    let (image, node) = (call.shard.image(), &call.shard.shared);
    if let ([], [only]) = (image.directories(node.node_id), node.data_dirs.online()) {
        return alter_replica_log_dirs::reply(&request, call.view(&image), &only.path.to_string_lossy());
    }
    let (outline, moves) = alter_replica_log_dirs::plan(&request, call.view(&image));
    let (mut results, deadline_ms) = (Vec::new(), monotonic_ms() + ALTER_TIMEOUT_MS);
    for chunk in moves.chunks(MOVES_MAX) {
        let timeout_ms = deadline_ms.saturating_sub(monotonic_ms());
        match submit_for(call, timeout_ms, Command::AlterDirectories(chunk.to_vec())).await {
            Ok(Reply::DirectoriesAltered(all)) => {
                results.extend(all.into_iter().map(|it| it.map_err(|error| error.code)))
            }
            Ok(_) => unreachable!("{MISMATCH}"),
            Err(code) => {
                results.resize(moves.len(), Err(code));
                break;
            }
        }
    }
    alter_replica_log_dirs::respond(outline, results)
}

pub(super) async fn scrub(call: &Call, request: Authorized<ScrubRequest>) -> ScrubResponse {
    let (shard, starts) = (&call.shard, request.start);
    let calls =
        (0..shard.shared.shards).map(|id| shard.compute(id, move |owner| scrub::report(owner, starts)));
    let reports = all(calls.collect()).await;
    ScrubResponse(Ok(reports.into_iter().try_fold(Report::default(), |sum, report| Some(sum.merge(report?)))))
}
