//! `ringlog recover-quorum`: forms a new quorum from stopped brokers after a majority of the voters is lost for good.

mod report;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use ringlog_machine::base::escape::CommandLine;
use ringlog_platform::{input, owner};
use ringlog_storage::disk::{Disk, RealDisk};
use ringlog_storage::survey::{Surveyed, survey};
use ringlog_storage::{PartitionKey, layout};

use report::Report;
use ringlog_client::failure::Failure;
use ringlog_inspect::check::{refuse_strangers, require_data_dir};
use ringlog_machine::control_plane::consensus::Peer;
use ringlog_machine::control_plane::consensus::log::{Snapshot, Stored};
use ringlog_machine::control_plane::control::recovery::{self, Recovery, Refusal};
use ringlog_machine::control_plane::files::directories::Membership;
use ringlog_machine::control_plane::files::log_file::random_draw;
use ringlog_machine::control_plane::files::recovery::{EXPORT, install, is_interrupted};
use ringlog_machine::control_plane::files::version_file::VersionFile;
use ringlog_machine::control_plane::files::{raft_log, version_file};
use ringlog_server::control::{metadata_dir, usable_id};
use ringlog_server::host;

/// Options of `ringlog recover-quorum`.
#[derive(Args, Debug)]
#[command(after_help = "\
Stop all surviving brokers first. Without --accept-data-loss the command only shows what may be lost.
The procedure is in docs/operating/quorum-recovery.md.")]
pub struct RecoverQuorumArgs {
    /// Data directory of a stopped broker that has survived; any one, if it has several
    #[arg(long, value_name = "DIR", env = "RINGLOG_DATA_DIR", default_value = "./ringlog-data")]
    data_dir: PathBuf,
    /// Other brokers whose data directories have survived; they keep their replicas
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    survivors: Vec<i32>,
    /// On one of those brokers: join the new quorum, with the file that its voter has written
    #[arg(long, value_name = "FILE", conflicts_with = "survivors")]
    import: Option<PathBuf>,
    /// Carry out the recovery, and give up whatever only the lost brokers had
    #[arg(long)]
    accept_data_loss: bool,
    /// Print the report as one JSON document
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
pub fn run(args: &RecoverQuorumArgs) -> Result<(), Failure> {
    require_data_dir(&args.data_dir)?;
    let dir = &metadata_dir::home_of(&args.data_dir);
    let siblings = siblings(&args.data_dir, dir)?;
    refuse_strangers(dir)?;
    let _lock = host::lock(dir, owner::explained).map_err(Failure::failed)?;
    let disk: Arc<dyn Disk> = Arc::new(metadata_dir::disk_of(dir));
    let version = version_file::read_any(&*disk).map_err(Failure::failed)?;
    let version = version.ok_or_else(|| damaged(dir, "VERSION is missing"))?;
    let read = raft_log::read(&*disk).map_err(|e| damaged(dir, e))?;
    let is_resumed = is_interrupted(&version, &read.stored);
    let recovery = match is_resumed {
        true => recovery::resume(&read.stored).map_err(refused)?,
        false => decide(args, &version, &read.stored)?,
    };
    let logs = match siblings {
        None => logs(&*disk, dir)?,
        // A damaged directory will be offline, which does not prevent the recovery.
        Some(paths) => paths.iter().flat_map(|path| logs(&RealDisk::new(path), path)).flatten().collect(),
    };
    let report =
        Report { args, node: version.node_id, stored: &read.stored, recovery: &recovery, logs, is_resumed };
    if !args.accept_data_loss {
        // A closed standard output must not look like a recovery.
        return match report.print() {
            Ok(()) | Err(Failure::StdoutClosed) => Err(Failure::failed(
                "nothing was changed: if the lost brokers cannot come back, repeat the command with --accept-data-loss",
            )),
            failed => failed,
        };
    }
    install(&disk, &version, &read, &recovery.snapshot, random_draw()).map_err(|e| {
        let cause = owner::explained(dir, &e);
        Failure::failed(format!(
            "cannot write to {}: {cause}; fix that, and repeat the command",
            dir.display()
        ))
    })?;
    report.print()
}

/// The data directories that are present, if the broker has several. Refuses a home that is missing or was replaced.
fn siblings(given: &Path, home: &Path) -> Result<Option<Vec<PathBuf>>, Failure> {
    let membership = |path: &Path| Membership::read(&RealDisk::new(path));
    let id = |path: &Path| Some(version_file::read_any(&RealDisk::new(path)).ok()??.directory_id);
    let Some(own) = membership(given).map_err(|why| damaged(given, why))? else { return Ok(None) };
    let present = own.siblings.iter().filter(|it| !it.failed && id(Path::new(&it.path)) == Some(it.id));
    let paths: Vec<_> = present.map(|it| PathBuf::from(&it.path)).collect();
    let is_retired =
        paths.iter().flat_map(|path| membership(path)).flatten().any(|it| it.retired.contains(&own.identity));
    if is_retired || id(home) != Some(own.identity) {
        return Err(Failure::failed(format!(
            "nothing was changed: this broker's metadata log is no longer in {}; set --data-dir to the directory that \
             has it, or use another survivor",
            home.display()
        )));
    }
    // A rehearsal on a copy must not rewrite the real metadata log.
    if given != home && paths.iter().all(|path| path.canonicalize().ok() != given.canonicalize().ok()) {
        return Err(Failure::failed(format!(
            "nothing was changed: {} is a copy, has moved or has failed; set --data-dir to the directory with the \
             metadata log, last seen at {}",
            given.display(),
            home.display()
        )));
    }
    Ok(Some(paths))
}

fn decide(args: &RecoverQuorumArgs, version: &VersionFile, stored: &Stored) -> Result<Recovery, Failure> {
    let cluster = stored.snapshot().map(|snapshot| snapshot.members.cluster);
    if version.cluster_id.is_some() && version.cluster_id != cluster {
        return Err(damaged(&args.data_dir, "the metadata log is missing or belongs to another cluster"));
    }
    let me = Peer { node: version.node_id, directory: version.directory_id };
    let decided = match &args.import {
        Some(path) => recovery::import(stored, me, read_export(path)?),
        None => recovery::plan(stored, me, &args.survivors, usable_id()),
    };
    decided.map_err(refused)
}

fn read_export(path: &Path) -> Result<Snapshot, Failure> {
    let bytes = input::read_file(path, input::DATA_FILE_MIB).map_err(|e| unreadable_export(path, &e))?;
    raft_log::snapshot_of(&bytes).ok_or_else(|| {
        let path = path.display();
        Failure::failed(format!(
            "{path} is not an intact snapshot: copy {EXPORT} from the new voter's data directory"
        ))
    })
}

/// The usual advice, to run as the file's owner, would fail: only the data directory's owner may import.
fn unreadable_export(path: &Path, error: &io::Error) -> Failure {
    if error.kind() != io::ErrorKind::PermissionDenied {
        return Failure::unreadable(path, error);
    }
    let path = path.display();
    Failure::failed(format!(
        "{path} cannot be read: {error}; give it to the broker's user with chown, in a directory that this user can enter"
    ))
}

/// The logs in the directory, from its checkpoints and its WAL.
fn logs(disk: &dyn Disk, dir: &Path) -> Result<BTreeMap<PartitionKey, Surveyed>, Failure> {
    let current = layout::read_current(disk).map_err(|e| damaged(dir, e))?;
    let current = current.ok_or_else(|| damaged(dir, format!("{} is missing", layout::CURRENT)))?;
    let mut logs = BTreeMap::new();
    for shard in 0..current.shards {
        let survey = survey(disk, current.generation, shard).map_err(|e| damaged(dir, e))?;
        if let Some(hole) = survey.hole {
            return Err(damaged(dir, format!("{} is corrupt", hole.path)));
        }
        logs.extend(survey.partitions);
    }
    Ok(logs)
}

fn damaged(dir: &Path, cause: impl Display) -> Failure {
    let check = CommandLine::new("ringlog check").option("--data-dir", dir.display());
    Failure::failed(format!("nothing was changed: {cause}; run `{check}`"))
}

fn refused(refusal: Refusal) -> Failure {
    let cause = match refusal {
        Refusal::Undecodable(error) => {
            format!("cannot decode the metadata: {error}; use the Ringlog version that the brokers ran")
        }
        Refusal::LevelTooOld(level) => {
            format!(
                "the cluster has metadata level {level}; recover it with 0.5.0 or its own release, and upgrade afterwards"
            )
        }
        Refusal::NotRegistered => {
            "no broker is registered with this data directory; use another survivor".to_owned()
        }
        Refusal::OnlyVoter => "this broker is already the only voter; start it".to_owned(),
        Refusal::UnknownBroker(node) => {
            format!("broker {node} is not in this broker's metadata; correct --survivors")
        }
        Refusal::NotListed => {
            "the file is not from a recovery that had this broker in --survivors; use the right file, \
                               or recover this directory as a cluster of its own and copy its records"
                .to_owned()
        }
        Refusal::AlreadyImported => "this broker already belongs to the file's cluster; start it".to_owned(),
    };
    Failure::failed(format!("nothing was changed: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_snapshot_needs_another_owner_instead_of_another_user() {
        let message = |kind: io::ErrorKind| unreadable_export(Path::new("/copy"), &kind.into()).to_string();
        let denied = message(io::ErrorKind::PermissionDenied);
        assert!(denied.contains("chown") && !denied.contains("sudo -u"), "{denied}");
        assert!(!message(io::ErrorKind::NotFound).contains("chown"));
    }
}
