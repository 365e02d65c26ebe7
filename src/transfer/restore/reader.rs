//! Reads offset ranges of stored partitions. Reads run in parallel, and each partition's records come out in order.

use super::plan::Plan;
use crate::backup::outcomes::Outcomes;
use crate::contract::kafka::TopicPartition;
use crate::contract::{Call, CallError, CallId, CallResult, Calls, Failure, Reply};
use crate::sink::unexpected;
use bytes::{Buf, Bytes};
use ringlog_machine::tiered::archive::names::Prefix;
use ringlog_machine::tiered::objects::{
    Block, Entry, Footer, FormatError, ObjectId, Step, StoreErrorKind, StoreReply, StoreRequest, Walk,
    read_object,
};
use ringlog_storage::batch;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

/// The reads in flight, and the partitions that are read at the same time.
const READS_MAX: usize = 32;
/// Bytes can be corrupted in transit, so an object counts as damaged only after this many reads.
const ATTEMPTS_MAX: u8 = 4;
const DAMAGE_FIX: &str = "run `ringlog backup verify --deep`; replace the object and run the command again, or restore \
                          another point or other topics";
const ARCHIVE_DAMAGE_FIX: &str = "replace the object and run the command again; or move it out of the store, delete \
                                  the topic, and use --allow-partial";

/// Whole batches with verified checksums. They may extend beyond the requested range, and the first may begin below it.
#[derive(Debug)]
pub(super) struct Chunk {
    pub at: TopicPartition,
    pub records: Bytes,
    pub end: i64,
}

#[derive(Debug)]
enum Part {
    /// A manifest, or one of its pages.
    Manifest(ObjectId, StoreRequest),
    Footer(Entry),
    /// A small object, with its footer.
    Object(Entry),
    /// Adjacent blocks, at least one.
    Blocks(ObjectId, Vec<Block>, Outcomes),
}

impl Part {
    fn object(&self) -> ObjectId {
        match self {
            Part::Manifest(id, _) | Part::Blocks(id, ..) => *id,
            Part::Footer(entry) | Part::Object(entry) => entry.id,
        }
    }

    /// The position of a part with records.
    fn range(&self) -> Option<Range<u64>> {
        match self {
            Part::Manifest(..) | Part::Footer(_) => None,
            Part::Object(entry) => Some(0..entry.stored_bytes),
            Part::Blocks(_, blocks, _) => Some(blocks.first()?.bytes.start..blocks.last()?.bytes.end),
        }
    }

    fn call(&self, prefix: Option<Prefix>) -> Call {
        let request = match self {
            Part::Manifest(_, request) => request.clone(),
            Part::Footer(entry) => StoreRequest::Get { name: entry.id.name(), range: Some(entry.footer()) },
            _ => StoreRequest::Get { name: self.object().name(), range: self.range() },
        };
        Call::Store(match prefix {
            Some(prefix) => prefix.request(request),
            None => request,
        })
    }
}

#[derive(Debug)]
struct Read {
    stream: u64,
    /// The first attempt's call.
    slot: CallId,
    part: Part,
    attempts: u8,
}

#[derive(Debug)]
struct Stream {
    id: u64,
    at: TopicPartition,
    offsets: Range<i64>,
    /// `None` in a backup.
    prefix: Option<Prefix>,
    walk: Walk,
    /// Whether a manifest or a footer is being read.
    is_loading: bool,
    /// The blocks of the current object that are not requested yet.
    blocks: Option<(ObjectId, VecDeque<Block>, Outcomes)>,
    /// The reads of records, in order, with their sizes.
    slots: BTreeMap<CallId, (usize, Option<Chunk>)>,
}

/// After each input, the owner drains `poll` and calls `fill`.
#[derive(Debug, Default)]
pub(super) struct Reader {
    read_bytes: u64,
    archives: BTreeMap<Arc<str>, Uuid>,
    waiting: BTreeMap<TopicPartition, (Walk, Range<i64>)>,
    streams: VecDeque<Stream>,
    reads: BTreeMap<CallId, Read>,
    ready: VecDeque<Chunk>,
    next_stream: u64,
    /// The sizes of all slots.
    bytes: usize,
}

impl Reader {
    pub fn new(plan: &Plan, read_bytes: usize) -> Reader {
        Reader { read_bytes: read_bytes as u64, archives: plan.archives.clone(), ..Reader::default() }
    }

    /// Reads a range that is not empty, in place of the partition's earlier range.
    pub fn add(&mut self, at: TopicPartition, walk: Walk, offsets: Range<i64>) {
        self.remove(&at);
        self.waiting.insert(at, (walk, offsets));
    }

    pub fn remove(&mut self, at: &TopicPartition) {
        self.waiting.remove(at);
        self.ready.retain(|chunk| chunk.at != *at);
        let index = self.streams.iter().position(|stream| stream.at == *at);
        if let Some(stream) = index.and_then(|index| self.streams.remove(index)) {
            self.bytes -= stream.slots.values().map(|(bytes, _)| bytes).sum::<usize>();
        }
    }

    pub fn poll(&mut self) -> Option<Chunk> {
        self.ready.pop_front()
    }

    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.streams.is_empty() && self.ready.is_empty() && self.reads.is_empty()
    }

    /// Starts reads while it holds less than `room`. The partitions take turns.
    pub fn fill(&mut self, room: usize, calls: &mut Calls) {
        while self.streams.len() < READS_MAX
            && let Some((at, (walk, offsets))) = self.waiting.pop_first()
        {
            self.next_stream += 1;
            let (id, slots) = (self.next_stream, BTreeMap::new());
            let prefix =
                self.archives.get(&at.topic).map(|&archive| Prefix { archive, partition: at.partition });
            self.streams.push_back(Stream {
                id,
                at,
                offsets,
                prefix,
                walk,
                is_loading: false,
                blocks: None,
                slots,
            });
        }
        let mut blocked = 0;
        while blocked < self.streams.len() && self.reads.len() < READS_MAX && self.bytes < room {
            self.streams.rotate_left(1);
            let stream = &mut self.streams[0];
            let Some(part) = stream.next_part(self.read_bytes) else {
                blocked += 1;
                continue;
            };
            let slot = calls.send_retrying(part.call(stream.prefix));
            match part.range().map(|range| (range.end - range.start) as usize) {
                Some(bytes) => {
                    self.bytes += bytes;
                    stream.slots.insert(slot, (bytes, None));
                }
                None => stream.is_loading = true,
            }
            self.reads.insert(slot, Read { stream: stream.id, slot, part, attempts: 1 });
            blocked = 0;
        }
    }

    /// Ignores the calls of others.
    pub fn reply(&mut self, id: CallId, result: CallResult, calls: &mut Calls) -> Result<(), Failure> {
        let Some(read) = self.reads.remove(&id) else { return Ok(()) };
        let Some(index) = self.streams.iter().position(|stream| stream.id == read.stream) else {
            return Ok(());
        };
        let stream = &mut self.streams[index];
        let (name, fix) = match stream.prefix {
            Some(prefix) => (prefix.name(read.part.object()), ARCHIVE_DAMAGE_FIX),
            None => (read.part.object().name(), DAMAGE_FIX),
        };
        let subject = |at: &TopicPartition| format!("object {name} of partition {at}");
        let data = match result {
            Ok(Reply::Store(StoreReply::Data(data))) => data,
            Err(CallError::Store(error)) if error.kind == StoreErrorKind::NotFound => {
                return Err(Failure::new(format!("{} is missing", subject(&stream.at)), fix));
            }
            result => return Err(unexpected(&format!("read partition {}", stream.at), result)),
        };
        match stream.accept(&read, data) {
            Ok(()) => {}
            Err(_) if read.attempts < ATTEMPTS_MAX => {
                self.reads.insert(
                    calls.send_retrying(read.part.call(stream.prefix)),
                    Read { attempts: read.attempts + 1, ..read },
                );
            }
            Err(error @ FormatError::Newer(_)) => {
                return Err(Failure(format!("cannot read {}: {error}", subject(&stream.at))));
            }
            Err(error) => {
                return Err(Failure::new(format!("{} is damaged: {error}", subject(&stream.at)), fix));
            }
        }
        let mut is_complete = false;
        while let Some(mut slot) = stream.slots.first_entry()
            && let Some(chunk) = slot.get_mut().1.take()
        {
            self.bytes -= slot.remove().0;
            is_complete = chunk.end >= stream.offsets.end;
            self.ready.push_back(chunk);
        }
        if is_complete {
            self.streams.remove(index);
        }
        Ok(())
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        let sizes = self.streams.iter().flat_map(|stream| stream.slots.values()).map(|(bytes, _)| bytes);
        assert_eq!(self.bytes, sizes.sum::<usize>(), "the budget counts all reads");
        assert!(self.reads.len() <= READS_MAX && self.streams.len() <= READS_MAX);
    }
}

impl Stream {
    fn next_part(&mut self, read_bytes: u64) -> Option<Part> {
        if self.is_loading {
            return None;
        }
        if let Some((id, blocks, outcomes)) = &mut self.blocks
            && let Some(start) = blocks.front().map(|block| block.bytes.start)
        {
            let count = blocks.partition_point(|block| block.bytes.end - start <= read_bytes).max(1);
            return Some(Part::Blocks(*id, blocks.drain(..count).collect(), outcomes.clone()));
        }
        match self.walk.step() {
            Step::Load(id, request) => Some(Part::Manifest(id, request)),
            Step::Object(entry) if entry.stored_bytes <= read_bytes => Some(Part::Object(entry)),
            Step::Object(entry) => Some(Part::Footer(entry)),
            Step::Done => None,
        }
    }

    fn accept(&mut self, read: &Read, data: Bytes) -> Result<(), FormatError> {
        let (mut records, end) = match &read.part {
            Part::Manifest(..) => {
                self.walk.loaded(&data)?;
                self.is_loading = false;
                return Ok(());
            }
            Part::Footer(entry) => {
                let footer = Footer::decode(entry, &data)?;
                let (outcomes, mut blocks) = (later_aborts(entry, &footer), footer.blocks);
                blocks
                    .retain(|it| it.offsets.start < self.offsets.end && self.offsets.start < it.offsets.end);
                (self.blocks, self.is_loading) = (Some((entry.id, blocks.into(), outcomes)), false);
                return Ok(());
            }
            Part::Object(entry) => {
                let (footer, records) = read_object(entry, &data)?;
                (later_aborts(entry, &footer).settle(records), entry.offsets.end)
            }
            Part::Blocks(_, blocks, outcomes) => {
                let (mut rest, mut end) = (data.clone(), 0);
                for block in blocks {
                    block.check(
                        &rest.split_to(rest.len().min((block.bytes.end - block.bytes.start) as usize)),
                    )?;
                    end = block.offsets.end;
                }
                (outcomes.settle(data.slice(..data.len() - rest.len())), end)
            }
        };
        while let Ok(info) = batch::peek(&records)
            && info.last_offset() < self.offsets.start
            && info.size <= records.len()
        {
            records.advance(info.size);
        }
        self.slots.entry(read.slot).or_default().1 = Some(Chunk { at: self.at.clone(), records, end });
        Ok(())
    }
}

/// The aborted transactions of an archive's object whose markers lie beyond it, and so may be lost.
fn later_aborts(entry: &Entry, footer: &Footer) -> Outcomes {
    let mut outcomes = Outcomes::default();
    for range in footer.aborted.iter().filter(|range| range.marker_offset >= entry.offsets.end) {
        outcomes.add(range.producer_id, range.first_offset..entry.offsets.end, true);
    }
    outcomes
}
