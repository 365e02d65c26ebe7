//! The bytes of the metadata files of format 3. The simulators include this file too.

use ringlog_machine::cluster::metadata::Batch;
use ringlog_storage::disk::BLOCK;
use ringlog_storage::wal::format::{COMMIT_HEAD, CommitInfo, FileUse, seal_commit};

/// The path of a log file in the data folder, by its number.
#[must_use]
pub fn log_path(sequence: u64) -> String {
    format!("metadata/{sequence:012}.log")
}

/// A log file with a commit for each batch, behind which one states that they are durable.
///
/// # Panics
/// When a batch is larger than any is.
#[must_use]
pub fn log_file(sequence: u64, batches: &[Batch]) -> Vec<u8> {
    let usage = FileUse {
        generation: 0,
        use_id: sequence + 77,
        sequence,
        file_bytes: 0,
        first_lsn: 1,
        shard: u32::MAX,
    };
    let mut file = usage.encode().to_vec();
    let bodies = batches.iter().map(|batch| (batch.encode(), 1));
    for (number, (body, frames)) in (0..).zip(bodies.chain([(Vec::new(), 0)])) {
        let at = file.len();
        let end = COMMIT_HEAD + body.len();
        file.resize(at + end.next_multiple_of(BLOCK), 0);
        let commit = &mut file[at..at + end];
        commit[COMMIT_HEAD..].copy_from_slice(&body);
        let body_len = u32::try_from(body.len()).expect("batches are small");
        let info =
            CommitInfo { position: at as u64, first_lsn: number + 1, durable_lsn: number, body_len, frames };
        seal_commit(commit, &usage, &info);
    }
    file
}

/// The file of a snapshot.
#[must_use]
pub fn snapshot_file(batch: &Batch) -> Vec<u8> {
    let body = batch.encode();
    [b"RLMDSNAP".as_slice(), &crc32fast::hash(&body).to_le_bytes(), &body].concat()
}
