//! Names the invalid batches of an import. They are copied as they are, because their source has acknowledged them.

use crate::contract::Calls;
use ringlog_machine::data_plane::import::request::{Action, ImportRequest};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, InvalidBatches};
use ringlog_storage::compression::DecodeLimits;
use std::collections::BTreeSet;

/// The most warnings of one command.
const WARNINGS_MAX: usize = 100;

/// The invalid batches of a request. This decompresses all records, so the host calls it beside the machine's thread.
#[must_use]
pub fn find_invalid(request: &ImportRequest) -> Vec<(PartitionKey, InvalidBatches)> {
    let found = request.partitions.iter().filter_map(|partition| {
        let Action::Append(append) = &partition.action else { return None };
        Some((partition.key, batch::find_invalid(&append.records, DecodeLimits::MAX)?))
    });
    found.collect()
}

/// Warns once about each range of invalid batches, also if its request is repeated.
#[derive(Debug, Default)]
pub(crate) struct InvalidWarnings {
    named: BTreeSet<String>,
    unsent: Vec<String>,
}

impl InvalidWarnings {
    pub fn add(&mut self, topic: &str, partition: i32, found: &InvalidBatches) {
        let message = format!("partition {topic}-{partition}: {found}");
        if self.named.len() <= WARNINGS_MAX && self.named.insert(message.clone()) {
            let is_shown = self.named.len() <= WARNINGS_MAX;
            self.unsent.push(if is_shown { message } else { "further invalid batches are not shown".into() });
        }
    }

    pub fn flush(&mut self, calls: &mut Calls) {
        self.unsent.drain(..).for_each(|message| calls.warn(message));
    }
}
