//! A partition's transaction state. It follows from the batches, so a repair rebuilds it without loss.

use std::io;

use ringlog_storage::checkpoint::PartitionState;
use ringlog_storage::disk::{Disk, is_damage, read_file};
use ringlog_storage::salvage::{Part, SegmentWalk};
use ringlog_storage::survey::Surveyed;
use ringlog_storage::transactions::{Transactions, decode_aborted_file};

use super::report::{Finding, Repair, Report};
use super::segments::exists;

/// The files of aborted ranges with markers from `start` on.
pub fn aborted_files(state: &PartitionState, start: i64) -> Vec<String> {
    state.transactions().aborted_from(&state.key, start).files().map(str::to_owned).collect()
}

/// Checks the files that a `read_committed` consumer may need.
pub fn check(disk: &dyn Disk, partition: &Surveyed, report: &mut Report) -> io::Result<()> {
    let state = &partition.state;
    for path in aborted_files(state, partition.log_start.max(state.compaction().clean_offset)) {
        let what = match read_file(disk, &path) {
            Ok(bytes) if decode_aborted_file(&bytes).is_some() => {
                report.bytes += bytes.len() as u64;
                continue;
            }
            Ok(_) => "invalid magic or checksum".to_owned(),
            Err(e) if e.kind() == io::ErrorKind::NotFound => "the file is missing".to_owned(),
            Err(e) if is_damage(&e) => e.to_string(),
            Err(e) => return Err(e),
        };
        let repair = Repair::RebuildTransactions(state.key);
        report.findings.push(Finding { repair, ..Finding::new(path, what, "") });
    }
    Ok(())
}

/// Replaces the transactions of a checkpoint's entry.
pub fn store(state: &mut PartitionState, transactions: &Transactions) {
    if *transactions != state.transactions() {
        state.epochs = PartitionState::encode_epochs(
            &state.decode_epochs(),
            &state.compaction(),
            transactions,
            state.has_quorum_durability(),
        );
    }
}

/// Fits the transactions to a log that was truncated. One that has lost its marker is open again.
pub fn truncate(disk: &dyn Disk, state: &mut PartitionState) -> io::Result<()> {
    let mut transactions = state.transactions();
    if state.end() < transactions.truncation_floor() {
        return rebuild(disk, state);
    }
    transactions.truncate(state.end());
    transactions.advance_start(state.log_start);
    store(state, &transactions);
    Ok(())
}

/// Scans the segments. The result names no file: the broker moves the ranges to new ones.
pub fn rebuild(disk: &dyn Disk, state: &mut PartitionState) -> io::Result<()> {
    let (compaction, mut transactions) = (state.compaction(), Transactions::default());
    let settled_end = state.transactions().truncation_floor();
    for segment in state.segments.iter().filter(|segment| segment.end > state.log_start) {
        let path = compaction.segment(segment.base).log_file(&state.key);
        // A log may lack its first segments. Any other gap needs a truncation, which comes first.
        if !exists(disk, &path)? {
            continue;
        }
        let mut walk = SegmentWalk::open(disk, &path, segment.base, Some(segment.bytes))?;
        while let Some(part) = walk.next_part() {
            let Part::Batch { info, bytes, .. } = part else {
                return Err(io::Error::other(format!("{path} is corrupt")));
            };
            transactions.on_scanned(&info, bytes, settled_end);
        }
    }
    transactions.advance_start(state.log_start);
    store(state, &transactions);
    Ok(())
}
