//! Detects that a tiered source has lost the marker of a transaction.
//!
//! A log that restarts at its archive's end can lose markers. The source's consumers get the outcome from the archive, but
//! in the copy the producer's next marker would decide. Such a restart begins a leader epoch. So a `read_committed` fetch
//! checks each transaction whose marker has a later epoch, or that is stable without a marker.

use super::batches::end_of;
use crate::contract::kafka::Fetched;
use ringlog_machine::data_plane::import::request::Checkpoint;
use ringlog_storage::batch::split;
use ringlog_storage::transactions::Outcome;
use std::collections::{BTreeMap, BTreeSet};

/// A transaction whose marker may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Suspect {
    /// Of one of its records.
    offset: i64,
    producer_id: i64,
    /// According to the producer's next marker, if there is one.
    is_aborted: Option<bool>,
}

/// The transactions of one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Markers {
    /// By producer id and leader epoch: the last offset of an open transaction, and a checkpoint below it.
    open: BTreeMap<(i64, i32), (i64, Checkpoint)>,
    unchecked: Vec<Suspect>,
    /// The end of the response that has them.
    end: i64,
    checked: BTreeSet<Suspect>,
}

impl Markers {
    /// A run that resumes here finds all open transactions again.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        self.open.values().map(|(_, checkpoint)| *checkpoint).min_by_key(|it| it.offset)
    }

    /// Whether a response from `position` may be used. Otherwise the caller runs the checks, and fetches it again.
    pub fn admits(&mut self, fetched: &Fetched, position: i64) -> bool {
        let mut after = self.clone();
        let mut suspects = after.scan(&fetched.records, Checkpoint::default());
        self.end = split(&fetched.records).last().map_or(position, |(info, _)| end_of(&info));
        if self.end >= fetched.high_watermark {
            for ((producer_id, _), (offset, _)) in after.open {
                suspects.push(Suspect { offset, producer_id, is_aborted: None });
            }
        }
        // Only stable records are archived.
        let stable = fetched.log_start..fetched.last_stable;
        suspects.retain(|it| stable.contains(&it.offset) && !self.checked.contains(it));
        self.unchecked = suspects;
        self.unchecked.is_empty()
    }

    /// The offset of the next `read_committed` fetch.
    pub fn next_check(&self) -> Option<i64> {
        self.unchecked.last().map(|it| it.offset)
    }

    /// Takes the response to that fetch, which must have records.
    pub fn check(&mut self, fetched: &Fetched) -> Result<(), String> {
        let suspect @ Suspect { offset, producer_id, .. } = self.unchecked.pop().expect("a check was due");
        let is_aborted = fetched.aborted.iter().any(|&(id, first)| id == producer_id && first <= offset);
        // Kafka does not read its two watermarks atomically, so only this second response proves that no marker follows.
        if suspect.is_aborted.map_or(fetched.high_watermark <= self.end, |marked| marked != is_aborted) {
            // After a restart, Kafka reports a transaction as stable while its marker still waits for the followers.
            let advice = if suspect.is_aborted.is_none() {
                "if the source's followers are down, copy again once they are back. Otherwise "
            } else {
                ""
            };
            return Err(format!(
                "the source has lost the marker of the {} transaction at offset {offset}, so a mirror cannot keep its \
                 outcome; {advice}move the topic with a backup instead, or first delete the source's records below offset {}",
                if is_aborted { "aborted" } else { "committed" },
                offset + 1
            ));
        }
        self.checked.insert(suspect);
        Ok(())
    }

    /// Moves past the batches that follow `checkpoint`.
    pub fn pass(&mut self, records: &[u8], log_start: i64, checkpoint: Checkpoint) {
        self.scan(records, checkpoint);
        self.open.retain(|_, (offset, _)| *offset >= log_start);
        if !records.is_empty() {
            self.checked.clear();
        }
    }

    /// Returns the transactions that these batches end in a later leader epoch.
    fn scan(&mut self, records: &[u8], checkpoint: Checkpoint) -> Vec<Suspect> {
        let mut suspects = Vec::new();
        for (info, bytes) in
            split(records).filter(|(info, _)| info.is_transactional() && info.record_count > 0)
        {
            let producer_id = info.producer_id;
            if !info.is_control() {
                self.open.insert((producer_id, info.leader_epoch), (info.last_offset(), checkpoint));
                continue;
            }
            let is_aborted = Some(Outcome::of_marker(bytes) == Some(Outcome::Abort));
            let epochs = (producer_id, i32::MIN)..=(producer_id, i32::MAX);
            while let Some((&key, &(offset, _))) = self.open.range(epochs.clone()).next() {
                self.open.remove(&key);
                if key.1 != info.leader_epoch {
                    suspects.push(Suspect { offset, producer_id, is_aborted });
                }
            }
        }
        suspects
    }
}
