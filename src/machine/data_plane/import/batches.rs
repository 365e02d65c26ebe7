//! Which batch an importing log gets next.
//!
//! Offsets, timestamps, markers and record bytes are preserved. Only the leader epoch, the producer id and the checksum
//! change. Fillers take the offsets that the source lacks, because a log here has no gaps.

use super::mutant::{self, Mutant};
use super::request::Append;
use crate::base::error::ErrorCode;
use crate::base::limits::MESSAGE_BYTES_MAX;
use crate::cluster::metadata::ApiError;
use ringlog_storage::batch::{self, BatchInfo, Checked, HEADER_BYTES, MAGIC};
use ringlog_storage::compression::Codec;
use ringlog_storage::transactions::{OPEN_TRANSACTIONS_MAX, Outcome, Transactions};
use std::fmt::Display;

/// The highest imported offset: a million records per second for nine years. A gap costs a segment per 2^32 offsets.
pub const OFFSET_MAX: i64 = 1 << 48;
/// Kafka's markers have 78 bytes. Recovery would miss one that is large enough to be written directly to its segment.
const MARKER_BYTES_MAX: usize = 1_024;
/// The position of the magic byte in every message format.
const MAGIC_AT: usize = 16;

/// The next step of an [`Append`].
#[derive(Debug)]
pub enum Step<'a> {
    /// Drop this many bytes of the records, because the log has their offsets.
    Skip(usize),
    /// Append a batch that is not in the records.
    Insert(Checked<'a>),
    /// Append the first batch of the records, and drop it from them.
    Copy(Checked<'a>),
    /// Nothing is left.
    Done,
}

/// The next step for a log that ends at `end`.
pub fn next_step<'a>(
    append: &'a Append,
    end: i64,
    transactions: &Transactions,
) -> Result<Step<'a>, ApiError> {
    if append.expected_end > end {
        let message = format!("The log ends at offset {end}, not at {}.", append.expected_end);
        return Err(ApiError::new(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, message));
    }
    let records = &append.records[..];
    if records.is_empty() {
        return if append.end_offset > end { fill(end, append.end_offset) } else { Ok(Step::Done) };
    }
    let batch = first_batch(records, end)?;
    let info = batch.info;
    if info.last_offset() < end {
        let is_repeated = mutant::on(Mutant::RetryAppendedAgain);
        return Ok(if is_repeated { Step::Copy(batch) } else { Step::Skip(info.size) });
    }
    if info.base_offset < end && info.record_count == 0 {
        // The source's cleaner has merged batches that were copied earlier into this one.
        return fill(end, info.last_offset() + 1);
    }
    let is_marker = info.is_control() && Outcome::of_marker(&records[..info.size]).is_some();
    check(&info, end)?;
    check_transaction(&info, is_marker, append.log_start, transactions)?;
    if info.base_offset > end && !mutant::on(Mutant::GapsClosed) {
        return fill(end, info.base_offset);
    }
    Ok(Step::Copy(batch))
}

/// A batch that this broker has built.
pub(crate) fn insert(batch: &[u8]) -> Step<'static> {
    Step::Insert(batch::stored(batch).expect("the batch was just built").into_owned())
}

fn fill(end: i64, to: i64) -> Result<Step<'static>, ApiError> {
    check_offset(to)?;
    Ok(insert(&batch::filler(end..to.min(end + i64::from(i32::MAX)), 0)))
}

fn refuse(code: ErrorCode, offset: i64, cause: impl Display) -> ApiError {
    ApiError::new(code, format!("The batch at offset {offset} cannot be imported: {cause}."))
}

fn first_batch(records: &[u8], end: i64) -> Result<Checked<'_>, ApiError> {
    let offset = records.first_chunk().map_or(end, |bytes| i64::from_be_bytes(*bytes));
    if let Some(magic) = records.get(MAGIC_AT).filter(|magic| **magic < MAGIC) {
        let cause = format!("it has message format {magic}, and only format {MAGIC} is supported");
        return Err(refuse(ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT, offset, cause));
    }
    let batch = batch::stored(records).map_err(|cause| refuse(ErrorCode::CORRUPT_MESSAGE, offset, cause))?;
    Ok(if mutant::on(Mutant::ProducerIdsKept) { batch } else { batch.imported() })
}

fn check_offset(offset: i64) -> Result<(), ApiError> {
    if offset > OFFSET_MAX {
        let cause = format!("the highest offset of an import is {OFFSET_MAX}");
        return Err(refuse(ErrorCode::INVALID_RECORD, offset, cause));
    }
    Ok(())
}

/// Refuses only what no broker stores. The topic's limits are for producers, and may have been lowered since.
fn check(info: &BatchInfo, end: i64) -> Result<(), ApiError> {
    check_offset(info.last_offset())?;
    if info.size > MESSAGE_BYTES_MAX as usize {
        let cause = format!("it has {} bytes, and the limit is {MESSAGE_BYTES_MAX}", info.size);
        return Err(refuse(ErrorCode::MESSAGE_TOO_LARGE, info.base_offset, cause));
    }
    let cause = if info.base_offset < end {
        "the log ends inside it, so the source has diverged"
    } else if info.record_count - 1 > info.last_offset_delta
        || (info.record_count > 0 && info.size == HEADER_BYTES)
    {
        "its record count is too high"
    } else if info.is_transactional() && !info.has_producer_id() {
        "it is transactional, but has no producer id"
    } else if info.is_control() && (info.size > MARKER_BYTES_MAX || info.compression() != Codec::None) {
        "it is a control batch, but not a transaction marker"
    } else {
        return Ok(());
    };
    Err(refuse(ErrorCode::INVALID_RECORD, info.base_offset, cause))
}

fn check_transaction(
    info: &BatchInfo,
    is_marker: bool,
    log_start: i64,
    transactions: &Transactions,
) -> Result<(), ApiError> {
    let open = transactions.open_of(info.producer_id);
    // The producer's next marker would decide this transaction too.
    if info.is_control() && !is_marker && open.is_some_and(|open| open.first_offset >= log_start) {
        let cause = "the source's cleaner has removed the outcome of a transaction that was copied earlier";
        return Err(refuse(ErrorCode::INVALID_RECORD, info.base_offset, cause));
    }
    let begins = info.is_transactional() && !info.is_control() && open.is_none();
    if begins && transactions.open().len() >= OPEN_TRANSACTIONS_MAX {
        let cause = format!("the partition already has {OPEN_TRANSACTIONS_MAX} open transactions");
        return Err(refuse(ErrorCode::POLICY_VIOLATION, info.base_offset, cause));
    }
    Ok(())
}
