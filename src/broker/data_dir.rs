//! Creates the data directory, after making sure that it is not Kafka's.

use crate::host;
use crate::host::file_system::Medium;
use std::path::Path;

/// Entries that only Kafka's log directories have.
const KAFKA_ENTRIES: [&str; 5] = [
    "meta.properties",
    "__cluster_metadata-0",
    "recovery-point-offset-checkpoint",
    "replication-offset-checkpoint",
    "log-start-offset-checkpoint",
];

/// Creates the data directory and checks its file system. A Kafka directory, here or as `metadata.log.dir`, is refused
/// before anything is written.
pub(super) fn prepare(data_dir: &Path, metadata_dir: Option<&str>, medium: Medium) -> Result<(), String> {
    refuse_kafka(data_dir, "--data-dir or log.dirs")?;
    metadata_dir.map_or(Ok(()), |dir| refuse_kafka(Path::new(dir), "metadata.log.dir"))?;
    std::fs::create_dir_all(data_dir)
        .map_err(|e| format!("cannot create the data directory {}: {e}", data_dir.display()))?;
    host::check_data_dir_on(data_dir, medium)
}

fn refuse_kafka(dir: &Path, setting: &str) -> Result<(), String> {
    // Release 0.1.0 had no such check, and a directory that it has used must still open.
    if dir.join("VERSION").exists() {
        return Ok(());
    }
    let Some(entry) = KAFKA_ENTRIES.iter().find(|entry| dir.join(entry).exists()) else { return Ok(()) };
    Err(format!(
        "{} is a Kafka log directory (it has {entry}), which Ringlog cannot read; nothing was changed. Set {setting} \
         to an empty directory, and copy the topics as docs/operating/migrating.md describes",
        dir.display()
    ))
}
