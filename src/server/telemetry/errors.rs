//! Error codes in responses, counted by API and code. Both come from fixed tables, which bounds the number of series.

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use ringlog_machine::base::error::ErrorCode;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

/// One shard's counts, by API key and error code.
#[derive(Clone, Debug, Default)]
pub(crate) struct ErrorCounts(RefCell<BTreeMap<(i16, ErrorCode), u64>>);

impl ErrorCounts {
    pub(crate) fn add(&self, other: ErrorCounts) {
        for (key, count) in other.0.take() {
            *self.0.borrow_mut().entry(key).or_default() += count;
        }
    }

    /// Counts `code` unless it is `NONE`. Only the first occurrence of an API and code can allocate.
    #[inline]
    pub(crate) fn count(&self, api_key: i16, code: ErrorCode) {
        if code.is_error() {
            *self.0.borrow_mut().entry((api_key, code)).or_default() += 1;
        }
    }
}

/// Writes the sum over all shards.
pub(crate) fn encode<'a>(
    encoder: &mut DescriptorEncoder<'_>,
    shards: impl Iterator<Item = &'a ErrorCounts>,
    api_name: impl Fn(i16) -> &'static str,
) -> fmt::Result {
    let mut totals: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for shard in shards {
        for (&(api_key, code), count) in shard.0.borrow().iter() {
            *totals.entry((api_name(api_key), code.name())).or_default() += count;
        }
    }
    let help = "Error codes in responses. A response counts once for each topic, partition or group that has an error.";
    let mut family = encoder.encode_descriptor("response_errors", help, None, MetricType::Counter)?;
    for ((api, code), total) in totals {
        let labels = [("api", api), ("code", code)];
        family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&total, None)?;
    }
    Ok(())
}
