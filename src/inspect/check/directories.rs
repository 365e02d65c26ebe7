//! What differs for one of a broker's several data directories: its metadata are in the home, and moves leave copies in it.

use std::path::{Path, PathBuf};

use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::control_plane::files::directories::Membership;
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::RealDisk;

use ringlog_client::failure::Failure;
use ringlog_machine::control_plane::files::raft_log;
use ringlog_machine::control_plane::files::version_file::{self, VersionFile};
use ringlog_server::control::metadata_dir;

/// What a directory's copy of a partition is, according to the local metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The replica.
    Replica,
    /// A copy in a move whose outcome is unknown. It may have unlisted files, and its listed ones count.
    Moving,
    /// The replica is in another directory, so nothing here counts.
    Leftover,
}

/// The end of the local Raft log may be uncommitted, so a role counts only if it is the same without that end.
pub fn role(latest: &Image, committed: &Image, directory: &VersionFile, key: &PartitionKey) -> Role {
    let role = role_in(latest, directory, key);
    if role == role_in(committed, directory, key) { role } else { Role::Moving }
}

fn role_in(image: &Image, directory: &VersionFile, key: &PartitionKey) -> Role {
    let (node, id) = (directory.node_id, directory.directory_id);
    // The local metadata may be too old to have the replica, and then do not have its directory either.
    let is_known = image.partition(key.topic, key.partition).is_some_and(|it| it.replicas.contains(&node));
    if !is_known || image.directory_of(node, key).is_none_or(|assigned| assigned == id) {
        Role::Replica
    } else if image.directory_move(node, key).is_some_and(|moving| moving.target == id) {
        Role::Moving
    } else {
        Role::Leftover
    }
}

fn version(dir: &Path) -> Option<VersionFile> {
    version_file::read_any(&RealDisk::new(dir)).ok()?
}

fn membership(dir: &Path) -> Option<Membership> {
    Membership::read(&RealDisk::new(dir)).ok()?
}

/// The disk of `dir` with its broker's Raft log. The home is one of `listed`, or where the broker last saw it.
pub fn disk(dir: &Path, listed: &[PathBuf]) -> Result<RealDisk, Failure> {
    let Some(own) = membership(dir) else { return Ok(metadata_dir::disk_of(dir)) };
    let log_in = |home: &Path| {
        // Not by `VERSION`, whose damage is a finding. An old copy of the home would mistake replicas for leftovers.
        membership(home).filter(|it| it.identity == own.identity && it.start >= own.home_start)?;
        let is_home = version(home).is_none_or(|it| it.directory_id == own.identity);
        let mut logs = [raft_log::DIR, metadata_dir::RAFT].into_iter().map(|name| home.join(name));
        logs.find(|log| is_home && log.read_dir().is_ok_and(|mut files| files.next().is_some()))
    };
    let mut homes = listed.iter().map(PathBuf::as_path).chain([Path::new(&own.home_path)]);
    let log = homes.find_map(log_in).ok_or_else(|| {
        Failure::failed(format!(
            "cannot check {}: its broker's current metadata log is not in {}; mount that directory, or add its new \
             path with --data-dir",
            dir.display(),
            own.home_path
        ))
    })?;
    Ok(RealDisk::new(dir).with_folder_at(raft_log::DIR, log))
}

/// A note for each directory of the same broker that is not listed.
pub fn unlisted(dir: &Path, listed: &[PathBuf]) -> Vec<String> {
    let ids: Vec<_> = listed.iter().filter_map(|dir| Some(version(dir)?.directory_id)).collect();
    let mut siblings = membership(dir).map(|own| own.siblings).unwrap_or_default();
    siblings.retain(|it| !ids.contains(&it.id) && !listed.iter().any(|dir| dir == Path::new(&it.path)));
    siblings
        .iter()
        .map(|it| format!("this broker's directory {} was not checked: add it with --data-dir", it.path))
        .collect()
}

/// Refuses a directory that is listed twice, also through a symbolic link.
pub fn refuse_duplicates(listed: &[PathBuf]) -> Result<(), Failure> {
    let mut seen = std::collections::BTreeSet::new();
    match listed.iter().find(|dir| dir.canonicalize().is_ok_and(|path| !seen.insert(path))) {
        Some(dir) => {
            Err(Failure::usage(format!("{} is listed twice: give each --data-dir once", dir.display())))
        }
        None => Ok(()),
    }
}
