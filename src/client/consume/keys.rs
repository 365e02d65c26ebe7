//! The most frequent keys among a partition's newest records.

use std::cmp::Reverse;
use std::collections::HashMap;

use bytes::Bytes;

use super::fetch::{self, Fetched};
use super::terminal;
use crate::kafka::error::Result;
use crate::kafka::{Client, TopicPartition};

/// The newest records that are examined, as far as they fit into one fetch.
const RECORDS_MAX: usize = 1_000;
const KEYS_MAX: usize = 5;
/// Longer keys are compared whole, and shown by their start.
const SHOWN_BYTES_MAX: usize = 80;

#[derive(Clone, Debug, Default)]
pub struct FrequentKeys {
    /// The records that were examined, including those without a key.
    pub records: usize,
    /// Each key as escaped text, with its number of records. The most frequent is first.
    pub keys: Vec<(String, usize)>,
}

/// Reads the records like a consumer without a group, so it needs Read on the topic.
pub fn frequent_keys(client: &mut Client, at: &TopicPartition) -> Result<FrequentKeys> {
    let partitions = std::slice::from_ref(at);
    let (start, end) =
        (client.earliest(partitions)?.remove(at), client.high_watermarks(partitions)?.remove(at));
    let Some((start, end)) = start.zip(end).filter(|(start, end)| start < end) else {
        return Ok(FrequentKeys::default());
    };
    let mut read = |from: i64| -> Result<Fetched> {
        Ok(fetch::fetch(client, &[(at.clone(), from)].into())?.remove(at).unwrap_or_default())
    };
    let from = start.max(end - RECORDS_MAX as i64);
    let mut fetched = read(from)?;
    if (from + 1..end).contains(&fetched.next_offset) {
        // The records are large, so only this many fit.
        fetched = read(end - (fetched.next_offset - from))?;
    }
    let (mut counts, mut records) = (HashMap::<Bytes, usize>::new(), 0);
    for record in fetched.records(at).take(RECORDS_MAX) {
        records += 1;
        // A slice would keep its whole decompressed record in memory.
        record?.key.into_iter().for_each(|key| *counts.entry(Bytes::copy_from_slice(&key)).or_default() += 1);
    }
    let mut counts: Vec<_> = counts.into_iter().map(|(key, count)| (Reverse(count), key)).collect();
    counts.sort_unstable();
    let keys = counts.iter().take(KEYS_MAX).map(|(Reverse(count), key)| (shown(key), *count)).collect();
    Ok(FrequentKeys { records, keys })
}

fn shown(key: &[u8]) -> String {
    let mut text = Vec::new();
    terminal::write_text(&key[..key.len().min(SHOWN_BYTES_MAX)], &mut text);
    String::from_utf8_lossy(&text).into_owned() + if key.len() > SHOWN_BYTES_MAX { "..." } else { "" }
}
