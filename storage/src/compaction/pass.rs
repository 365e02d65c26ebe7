//! One pass over a log, in steps that each read one piece of a segment.

use super::filter::{Decision, Filter, Findings};
use super::input::{Input, InputReader};
use super::key_map::{KeyMap, Yield};
use super::output::OutputWriter;
use super::sweep;
use crate::PartitionKey;
use crate::batch::{HEADER_BYTES, committed, emptied};
use crate::checkpoint::SegmentState;
use crate::compression::DecodeLimits;
use crate::disk::{BLOCK, Disk, block_floor, is_damage};
use crate::index::SegmentIndex;
use crate::job::remove_if_there;
use crate::layout::SegmentId;
use crate::volume_ix::VolumeIx;
use std::fmt;

/// An output below this fraction of `segment.bytes` takes the next input whatever its size. Otherwise segments that shrink
/// to almost nothing would be merged only by a later pass.
const SMALL_OUTPUT_PART: u64 = 16;
/// An input that loses no records is rewritten for a merge only if it is at most this many times the later inputs.
/// Otherwise each small segment would cost a copy of the large one before it.
const MERGE_TIMES_MAX: u64 = 4;

/// What a pass does.
#[derive(Clone, Copy, Debug)]
pub struct PassOptions {
    /// Keys are mapped from the clean offset up to here, or until the map is full. It is at most the last stable offset.
    pub end_offset: i64,
    /// The replica's high watermark.
    pub high_watermark: i64,
    /// The log's purge offset is raised to this. It is at most the clean offset.
    pub purge_offset: i64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// Segments are merged only if they were written within this time. Retention deletes whole segments.
    pub merge_span_ms: i64,
    /// The most memory for the key map.
    pub map_bytes: usize,
    /// The part of the key map that may fill.
    pub map_load_factor: f64,
    /// The largest batch that a log can hold.
    pub batch_bytes_max: usize,
}

/// The limits of one step.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// The bytes to read.
    pub piece_bytes: usize,
    /// The pass fails if the current output grows beyond this.
    pub output_bytes: u64,
}

/// Why a pass has ended early. The outputs that were installed stay.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// See [`Pass::cancel`].
    Cancelled,
    /// The disk has no room for an output.
    NoSpace,
    /// An input is corrupt.
    Corrupt {
        /// The first offset that cannot be read.
        offset: i64,
        /// The file, and what is wrong with it.
        cause: String,
    },
    /// A write or an fsync has failed. The process must end.
    Fatal(String),
    /// Any other cause.
    Other(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Cancelled => f.write_str("the pass was cancelled"),
            Failure::NoSpace => f.write_str("not enough free disk space for a rewritten segment"),
            Failure::Corrupt { offset, cause } => write!(f, "corrupt records at offset {offset}: {cause}"),
            Failure::Fatal(cause) | Failure::Other(cause) => f.write_str(cause),
        }
    }
}

/// What a pass needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassStatus<'a> {
    /// [`Pass::run`].
    Working,
    /// [`Store::install`](crate::store::Store::install): an output is durable.
    Rewritten,
    /// [`Store::end_pass`](crate::store::Store::end_pass). The pass holds no file any more.
    Ended(Result<(), &'a Failure>),
}

enum Phase {
    Start,
    Map,
    /// The next step begins an output, or ends the pass.
    Choose,
    /// Reads an input without writing, because it may not change. Holds the findings from before that input.
    Probe(Findings),
    Write(Box<OutputWriter>),
    Install(SegmentState),
    Cancel,
    Ended(Result<(), Failure>),
}

/// A pass over one log. It moves between the shard and a worker thread.
pub struct Pass {
    volume: VolumeIx,
    key: PartitionKey,
    pub(crate) options: PassOptions,
    segment_bytes: u64,
    pub(crate) revision: u32,
    pub(crate) filter: Filter,
    inputs: Vec<Input>,
    /// Indexes into `inputs`: the first one of the current output, and the one that is being read.
    first: usize,
    current: usize,
    reader: Option<InputReader>,
    phase: Phase,
    /// An output that may have files and is not installed.
    uninstalled: Option<SegmentId>,
    /// Retention has removed the inputs below this offset.
    pub(crate) first_segment: i64,
    read_bytes: u64,
    written_bytes: u64,
    yield_cpu: Option<Yield>,
}

impl Pass {
    /// Keeps the tombstones from an offset on, even below the purge offset. Markers are still removed there.
    #[must_use]
    pub fn keeping_tombstones_from(mut self, offset: i64) -> Pass {
        self.filter.tombstones_kept_from = offset;
        self
    }

    pub(crate) fn new(
        volume: VolumeIx,
        key: PartitionKey,
        options: PassOptions,
        segment_bytes: u64,
        revision: u32,
        filter: Filter,
        inputs: Vec<Input>,
    ) -> Pass {
        let current = inputs.partition_point(|input| input.segment.end <= filter.mapped.start);
        Pass {
            volume,
            key,
            options,
            segment_bytes,
            revision,
            filter,
            inputs,
            first: current,
            current,
            reader: None,
            phase: Phase::Start,
            uninstalled: None,
            first_segment: 0,
            read_bytes: 0,
            written_bytes: 0,
            yield_cpu: None,
        }
    }

    /// The volume that holds the log.
    #[inline]
    #[must_use]
    pub fn volume(&self) -> VolumeIx {
        self.volume
    }

    /// What the pass needs next.
    #[must_use]
    pub fn status(&self) -> PassStatus<'_> {
        match &self.phase {
            Phase::Install(_) => PassStatus::Rewritten,
            Phase::Ended(result) => PassStatus::Ended(result.as_ref().copied()),
            _ => PassStatus::Working,
        }
    }

    /// Makes the next step remove the uninstalled output and end the pass.
    pub fn cancel(&mut self) {
        self.phase = match self.phase {
            Phase::Ended(_) => Phase::Ended(Err(Failure::Cancelled)),
            _ => Phase::Cancel,
        };
    }

    /// The bytes read and written since the last call.
    pub fn take_io_bytes(&mut self) -> (u64, u64) {
        (std::mem::take(&mut self.read_bytes), std::mem::take(&mut self.written_bytes))
    }

    /// The size of the output that is being written.
    #[must_use]
    pub fn output_bytes(&self) -> u64 {
        if let Phase::Write(output) = &self.phase { output.bytes() } else { 0 }
    }

    /// Whether the key map was full before [`PassOptions::end_offset`].
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.filter.mapped.end < self.options.end_offset
    }

    /// The base offset of the first batch that could not be decoded.
    #[must_use]
    pub fn first_undecodable(&self) -> Option<i64> {
        self.filter.findings.first_undecodable
    }

    /// Whether retention has removed an input that the pass is working on.
    pub(crate) fn has_lost_input(&self) -> bool {
        let is_reading = !matches!(self.phase, Phase::Choose | Phase::Ended(Ok(())));
        is_reading && self.inputs.get(self.first).is_some_and(|input| input.segment.base < self.first_segment)
    }

    /// Hands over the durable output.
    pub(crate) fn take_output(&mut self) -> SegmentState {
        let Phase::Install(segment) = std::mem::replace(&mut self.phase, Phase::Choose) else {
            panic!("the pass has no output to install")
        };
        self.uninstalled = None;
        segment
    }

    /// The next steps call this function for each batch, and for each page of a new key map.
    pub fn set_yield(&mut self, yield_cpu: Option<Yield>) {
        self.yield_cpu = yield_cpu;
    }

    fn yield_cpu(&mut self) {
        self.yield_cpu.iter_mut().for_each(|yield_cpu| yield_cpu());
    }

    /// The key map, before the first step and after the last. The caller can move it from one pass to the next.
    pub fn unused_key_map(&mut self) -> Option<&mut KeyMap> {
        matches!(self.phase, Phase::Start | Phase::Ended(_)).then_some(&mut self.filter.map)
    }

    /// The size of the batch before which the last step has ended, because it needs higher limits.
    #[must_use]
    pub fn deferred_batch_bytes(&self) -> Option<usize> {
        self.reader.as_ref()?.put_back_bytes()
    }

    /// Takes one step that decompresses within `limits`. Blocking.
    pub fn run(&mut self, disk: &dyn Disk, budget: Budget, limits: DecodeLimits) {
        self.filter.limits = limits;
        let piece_bytes = (block_floor(budget.piece_bytes as u64) as usize).max(BLOCK);
        let budget = Budget { piece_bytes, ..budget };
        let next = match std::mem::replace(&mut self.phase, Phase::Cancel) {
            Phase::Start => self.start(disk),
            Phase::Map => self.map(disk, budget),
            Phase::Choose => self.choose(disk, budget),
            Phase::Probe(findings) => self.probe(disk, budget, findings),
            Phase::Write(output) => self.write(disk, budget, output),
            Phase::Cancel => Err(Failure::Cancelled),
            Phase::Install(_) | Phase::Ended(_) => panic!("only a working pass runs"),
        };
        self.phase = next.unwrap_or_else(|failure| Phase::Ended(Err(failure)));
        if let Phase::Ended(_) = self.phase {
            self.reader = None;
            for path in self.uninstalled.take().iter().flat_map(|id| id.files(&self.key)) {
                // If this fails, the next recovery removes the file.
                let _ = remove_if_there(disk, &path);
            }
        }
    }

    fn start(&mut self, disk: &dyn Disk) -> Result<Phase, Failure> {
        // Recovery does not sweep a log whose first pass reached no checkpoint.
        sweep::remove_segments(disk, &self.key, |id| id.revision >= self.revision).map_err(|error| {
            Failure::Other(format!("cannot remove the files of an earlier pass: {error}"))
        })?;
        self.filter.load_aborted(disk).map_err(|error| {
            let cause = format!("cannot read the index of aborted transactions: {error}");
            if is_damage(&error) {
                Failure::Corrupt { offset: self.filter.mapped.start, cause }
            } else {
                Failure::Other(cause)
            }
        })?;
        let PassOptions { map_bytes, map_load_factor, .. } = self.options;
        let Filter { map, mapped, .. } = &mut self.filter;
        map.reset(mapped.clone(), map_bytes, map_load_factor, self.yield_cpu.as_mut()).map_err(|error| {
            Failure::Other(format!(
                "cannot allocate the key map: {error}; lower log.cleaner.dedupe.buffer.size"
            ))
        })?;
        Ok(if self.filter.mapped.is_empty() { self.end_mapping() } else { Phase::Map })
    }

    /// Reads the next piece of the current input.
    fn read(&mut self, disk: &dyn Disk, budget: Budget) -> Result<InputReader, Failure> {
        let open = || InputReader::open(disk, &self.inputs[self.current], self.options.batch_bytes_max);
        let mut reader = self.reader.take().map_or_else(open, Ok)?;
        self.read_bytes += reader.fill(budget.piece_bytes)?;
        Ok(reader)
    }

    /// Keeps the reader for the next step, or moves on to the next input. Returns whether it has moved on.
    fn advance(&mut self, reader: InputReader) -> bool {
        self.current += usize::from(reader.is_at_end());
        self.reader = Some(reader).filter(|reader| !reader.is_at_end());
        self.reader.is_none()
    }

    fn map(&mut self, disk: &dyn Disk, budget: Budget) -> Result<Phase, Failure> {
        let mut reader = self.read(disk, budget)?;
        while let Some((info, batch)) = reader.next_batch()? {
            self.yield_cpu();
            if self.filter.map_batch(&info, batch).is_err() {
                reader.put_back(&info);
                break;
            }
        }
        if reader.next_offset >= self.filter.mapped.end {
            return Ok(self.end_mapping());
        }
        self.advance(reader);
        self.first = self.current;
        Ok(Phase::Map)
    }

    fn end_mapping(&mut self) -> Phase {
        self.inputs.retain(|input| input.segment.base < self.filter.mapped.end);
        self.current = 0;
        Phase::Choose
    }

    fn choose(&mut self, disk: &dyn Disk, budget: Budget) -> Result<Phase, Failure> {
        let retained = self.inputs.partition_point(|input| input.segment.base < self.first_segment);
        self.current = self.current.max(retained);
        self.first = self.current;
        match self.inputs.get(self.first) {
            None => Ok(Phase::Ended(Ok(()))),
            Some(input)
                if self.can_merge(input.segment.bytes, self.first + 1, budget) && self.is_worth_merging() =>
            {
                self.begin_output(disk, budget)
            }
            Some(_) => Ok(Phase::Probe(self.filter.findings)),
        }
    }

    fn is_worth_merging(&self) -> bool {
        let mut later_bytes = BLOCK as u64;
        self.inputs[self.first + 1..].iter().any(|input| {
            later_bytes += input.segment.bytes;
            self.inputs[self.first].segment.bytes <= MERGE_TIMES_MAX * later_bytes
        })
    }

    /// Whether input `next` joins an output of `bytes`.
    fn can_merge(&self, bytes: u64, next: usize, budget: Budget) -> bool {
        let first = &self.inputs[self.first].segment;
        self.inputs.get(next).is_some_and(|Input { segment: next, .. }| {
            (bytes + next.bytes <= self.segment_bytes || bytes <= self.segment_bytes / SMALL_OUTPUT_PART)
                && bytes + next.bytes <= budget.output_bytes / 2
                && next.appended_ms.saturating_sub(first.created_ms) <= self.options.merge_span_ms
                && SegmentIndex::fits(first.base, next.end - 1)
        })
    }

    fn probe(&mut self, disk: &dyn Disk, budget: Budget, before: Findings) -> Result<Phase, Failure> {
        let mut reader = self.read(disk, budget)?;
        while let Some((info, batch)) = reader.next_batch()? {
            self.yield_cpu();
            let Ok(decision) = self.filter.decide(&info, batch) else {
                reader.put_back(&info);
                break;
            };
            if !info.is_filler() && !matches!(decision, Decision::Keep) {
                self.filter.findings = before;
                return self.begin_output(disk, budget);
            }
        }
        Ok(if self.advance(reader) { Phase::Choose } else { Phase::Probe(before) })
    }

    fn begin_output(&mut self, disk: &dyn Disk, budget: Budget) -> Result<Phase, Failure> {
        let id = SegmentId { base: self.inputs[self.first].segment.base, revision: self.revision };
        self.uninstalled = Some(id);
        Ok(Phase::Write(Box::new(OutputWriter::create(disk, self.key, id, budget.piece_bytes)?)))
    }

    fn write(
        &mut self,
        disk: &dyn Disk,
        budget: Budget,
        mut output: Box<OutputWriter>,
    ) -> Result<Phase, Failure> {
        let (mut reader, bytes_before) = (self.read(disk, budget)?, output.bytes());
        while let Some((info, batch)) = reader.next_batch()? {
            self.yield_cpu();
            let mut push = |head: &[u8], rest: &[u8]| {
                let has_room = output.bytes() + (head.len() + rest.len()) as u64 <= budget.output_bytes;
                if has_room { output.push(head, rest) } else { Err(Failure::NoSpace) }
            };
            let Ok(decision) = self.filter.decide(&info, batch) else {
                reader.put_back(&info);
                break;
            };
            match decision {
                Decision::Keep => push(batch, &[])?,
                Decision::KeepCommitted => push(&committed(batch), &batch[HEADER_BYTES..])?,
                Decision::KeepRecords(records, selection) => {
                    let (offset, limit) = (info.base_offset, self.options.batch_bytes_max);
                    let (header, body) = records.retain(&selection, limit).ok_or_else(|| {
                        Failure::Other(format!("the batch at offset {offset} would exceed {limit} bytes when it is compressed again"))
                    })?;
                    push(&header, &body)?;
                }
                Decision::KeepHeader => push(&emptied(batch), &[])?,
                Decision::Remove => output.skip(&info)?,
            }
        }
        self.written_bytes += output.bytes() - bytes_before;
        if !self.advance(reader) || self.can_merge(output.bytes(), self.current, budget) {
            return Ok(Phase::Write(output));
        }
        let inputs = self.inputs[self.first..self.current].iter().map(|input| input.segment);
        let merged = inputs.reduce(merge).expect("an output has an input");
        Ok(Phase::Install(SegmentState { bytes: output.finish(disk)?, ..merged }))
    }
}

/// A merged segment has the age of its newest input, so that retention deletes no record early.
fn merge(first: SegmentState, next: SegmentState) -> SegmentState {
    SegmentState {
        end: next.end,
        max_timestamp: first.newest_ms().max(next.newest_ms()).unwrap_or(-1),
        appended_ms: first.appended_ms.max(next.appended_ms),
        ..first
    }
}
