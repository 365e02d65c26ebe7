//! Writes a [quorum recovery](crate::control_plane::control::recovery) to a stopped broker's data directory. Blocking.
//!
//! | interrupted | the directory |
//! |---|---|
//! | before the Raft log is switched | still belongs to the old cluster |
//! | between that and `VERSION` | names two clusters, so no version starts on it; a second run completes it |
//! | after `VERSION` | belongs to the new cluster |

use super::log_file::Draw;
use super::raft_log::{self, RaftLog, Read, SNAPSHOT_MAGIC};
use super::version_file::{self, VersionFile};
use crate::control_plane::consensus::Peer;
use crate::control_plane::consensus::log::{Snapshot, Stored};
use ringlog_storage::disk::{Disk, replace_file};
use std::io;
use std::sync::Arc;

/// On the new voter, the snapshot that the other survivors import.
pub const EXPORT: &str = "metadata/recovery.snapshot";

/// Whether a recovery has switched the Raft log, but not `VERSION`.
#[must_use]
pub fn is_interrupted(version: &VersionFile, stored: &Stored) -> bool {
    let me = Peer { node: version.node_id, directory: version.directory_id };
    stored.snapshot().filter(|_| !stored.was_started()).is_some_and(|snapshot| {
        let members = &snapshot.members;
        members.is_recovered() && members.knows(me) && version.cluster_id != Some(members.cluster)
    })
}

/// Replaces the Raft log with `snapshot`, durably. `version` and `read` are what the directory holds.
///
/// # Errors
/// Any disk error.
pub fn install(
    disk: &Arc<dyn Disk>,
    version: &VersionFile,
    read: &Read,
    snapshot: &Snapshot,
    draw: Draw,
) -> io::Result<()> {
    let write_version =
        |cluster_id| version_file::write(&**disk, &VersionFile { cluster_id, ..version.clone() });
    if version.cluster_id.is_none() {
        // A broker that has joined writes the id only at its next start.
        write_version(read.stored.snapshot().map(|old| old.members.cluster))?;
    }
    RaftLog::open(Arc::clone(disk), read, &Stored::starting_with(snapshot.clone()), draw)?;
    let members = &snapshot.members;
    if members.is_voter(version.node_id) && !members.learners.is_empty() {
        replace_file(&**disk, EXPORT, &raft_log::sealed(SNAPSHOT_MAGIC, &snapshot.encode()))?;
    }
    write_version(Some(members.cluster))
}
