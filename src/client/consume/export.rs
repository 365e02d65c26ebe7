//! The completeness check of `consume --export`.

use std::collections::BTreeMap;

use super::fetch::Fetched;
use crate::failure::Failure;
use crate::kafka::TopicPartition;
use crate::kafka::offsets::Offsets;
use ringlog_machine::base::escape::CommandLine;

/// Fails an export that would skip records, or that an open transaction keeps from its end.
pub(super) struct Completeness {
    timeout_ms: u64,
    /// Since when every fetch has returned nothing.
    stalled_since_ms: Option<u64>,
}

impl Completeness {
    pub(super) fn new(timeout_ms: u64) -> Completeness {
        Completeness { timeout_ms, stalled_since_ms: None }
    }

    /// Checks the result of fetching at the offsets `unread`, which are all below their high watermarks.
    pub(super) fn check(
        &mut self,
        now_ms: u64,
        unread: &Offsets,
        fetched: &BTreeMap<TopicPartition, Fetched>,
    ) -> Result<(), Failure> {
        if let Some((at, _)) = fetched.iter().find(|(_, one)| one.skips_deleted) {
            return Err(incomplete(&format!(
                "records of {at} were deleted before they were read; raise the topic's retention, or use a later --from"
            )));
        }
        if fetched.iter().any(|(at, one)| one.next_offset > unread[at]) {
            self.stalled_since_ms = None;
        } else if let Some(at) = fetched.keys().next()
            && now_ms - *self.stalled_since_ms.get_or_insert(now_ms) > self.timeout_ms
        {
            let describe = CommandLine::new("ringlog transaction describe").option("--topic", &at.topic);
            return Err(incomplete(&format!(
                "an open transaction blocks {at} at offset {}; raise --timeout, or see `{describe}`",
                unread[at]
            )));
        }
        Ok(())
    }
}

/// Compaction can replace an unread record by one that was written after the export began. Without that one, the export
/// would have no value for the key.
pub(super) fn extend_ends(ends: &mut Offsets, fetched: &BTreeMap<TopicPartition, Fetched>) {
    for (at, one) in fetched {
        if let (Some(end), Some(offset)) = (ends.get_mut(at), one.superseded_below) {
            *end = offset.max(*end);
        }
    }
}

/// The failure of a command that was to read to the end and did not.
pub(super) fn incomplete(cause: &str) -> Failure {
    Failure::failed(format!("the output is incomplete: {cause}"))
}
