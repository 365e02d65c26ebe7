//! Lists the objects of archived partitions from their footers, where a manifest is lost or outdated.

use crate::backup::archives::is_missing;
use crate::backup::catalog::StoreQueue;
use crate::contract::{CallId, CallResult, Calls, Failure};
use ringlog_machine::tiered::archive::names::{self, Prefix};
use ringlog_machine::tiered::objects::{
    Contents, Entry, FormatError, ObjectId, Source, StoreRequest, TAIL_BYTES, chain,
};
use ringlog_storage::batch::MAX_BASE_OFFSET;
use std::collections::{BTreeMap, BTreeSet};

/// What the footers of one partition say.
#[derive(Default)]
pub(super) struct Described {
    pub source: Option<Source>,
    objects: Vec<Entry>,
    /// The highest version with an unreadable file that is too large for a manifest.
    damaged_version: Option<u64>,
}

impl Described {
    pub fn max_timestamp(&self) -> i64 {
        self.objects.iter().map(|it| it.max_timestamp).fold(0, i64::max)
    }

    /// The longest run of adjacent objects from `start` on, and whether it has all offsets up to the last upload.
    pub fn longest(&self, start: i64) -> Option<(Vec<Entry>, bool)> {
        // An abandoned upload of an earlier version may reach further, with records that an election has replaced.
        let last = self.objects.iter().max_by_key(|it| (it.id.version, it.last_epoch, it.offsets.end))?;
        let ends: BTreeSet<i64> = self.objects.iter().map(|it| it.offsets.end).collect();
        let after_holes =
            self.objects.iter().map(|it| it.offsets.start).filter(|it| *it > start && !ends.contains(it));
        let runs = after_holes.chain([start]).filter_map(|from| {
            let run = chain(&self.objects, from..last.offsets.end);
            Some((run.last()?.offsets.end - from, run))
        });
        let (count, run) = runs.max_by_key(|(count, _)| *count)?;
        Some((run, count == last.offsets.end - start && self.damaged_version < Some(last.id.version)))
    }
}

#[derive(Default)]
pub(super) struct Footers {
    pub sizes: BTreeMap<Prefix, BTreeMap<ObjectId, u64>>,
    pub described: BTreeMap<Prefix, Described>,
    queue: StoreQueue,
}

impl Footers {
    /// Reads the end of each file of a partition, once.
    pub fn read(&mut self, prefix: Prefix, calls: &mut Calls) {
        for (id, size) in self.sizes.remove(&prefix).into_iter().flatten() {
            self.read_tail(prefix, id, size, TAIL_BYTES, calls);
        }
    }

    fn read_tail(&mut self, prefix: Prefix, id: ObjectId, size: u64, bytes: u64, calls: &mut Calls) {
        let request =
            StoreRequest::Get { name: prefix.name(id), range: Some(size.saturating_sub(bytes)..size) };
        self.queue.push(size as usize, request, calls);
    }

    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn reply(&mut self, id: CallId, result: CallResult, calls: &mut Calls) -> Result<(), Failure> {
        is_missing(&result)?;
        let mut decoded = None;
        let read = self.queue.reply(id, result, calls, &mut |size, name, bytes| {
            let (prefix, id) = names::parse(name).expect("the name was made from a prefix");
            let (.., contents) =
                decoded.insert((prefix, id, size as u64, Contents::decode(id, size as u64, bytes)));
            contents.as_ref().map(drop).map_err(|error| *error)
        });
        let Some((prefix, id, size, contents)) = decoded else { return Ok(()) };
        let described = self.described.entry(prefix).or_default();
        match contents {
            Ok(Contents::Object(entry, footer)) if entry.offsets.end <= MAX_BASE_OFFSET => {
                described.source = Some(footer.source);
                described.objects.push(entry);
            }
            Ok(Contents::Longer(bytes)) => self.read_tail(prefix, id, size, bytes, calls),
            Err(FormatError::Newer(_)) => return read,
            Err(_) if read.is_err() && size > TAIL_BYTES => {
                described.damaged_version = described.damaged_version.max(Some(id.version))
            }
            _ => {}
        }
        Ok(())
    }
}
