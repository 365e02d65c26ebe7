//! What a shard's checkpoints and log say together, read without changing anything, also where the log has a hole;
//! and cutting the log at such a hole. For tools that look at the files of a stopped broker.

mod partition;
mod tail;

use crate::PartitionKey;
use crate::batch::{HEADER_BYTES, peek};
use crate::checkpoint::{Checkpoint, PartitionState};
use crate::chunk::AlignedBuffer;
use crate::disk::{
    BLOCK, Disk, Open, block_floor, is_damage, make_dirs_durably, parent, read_blocks, read_file,
    replace_file,
};
use crate::layout;
use crate::recovery::{
    Checkpoints, Error, LogFile, Loss, References, Touched, read_checkpoints, read_wal_heads,
};
use crate::wal::format::{COMMIT_HEAD, COMMIT_MAGIC, CommitInfo, FileUse};
use crate::wal::scan::{Found, decide, find_commits};
use crate::wal::{Frame, Lsn};
use std::collections::BTreeMap;
use std::io;

use partition::Inspected;
pub use partition::Surveyed;
use tail::Appends;
pub use tail::{CorruptBatches, Tail};

/// Acknowledged frames that are missing from a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    /// The first of them.
    pub first_missing: Lsn,
    /// Everything up to here was durable.
    pub durable: Lsn,
    /// The log file, or the folder where even that is not known.
    pub path: String,
    /// Where in it the hole begins.
    pub position: Option<u64>,
    /// Partitions of which frames are missing or lie behind the hole, with the offset after the last record of each
    /// that is known of.
    pub touched: BTreeMap<PartitionKey, i64>,
    /// Log start offsets that frames behind the hole set: segments below may be gone already.
    pub starts: BTreeMap<PartitionKey, i64>,
    /// Whether `touched` may lack some: the frames in the hole could not be read. It then holds every partition of
    /// the shard.
    pub is_vague: bool,
}

/// A shard's checkpoints and log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// Its partitions, as of the log's end or the hole in it.
    pub partitions: BTreeMap<PartitionKey, Surveyed>,
    /// Frames that a recovery would replay.
    pub frames: u64,
    /// Commits behind the log's end, torn and never acknowledged.
    pub torn: usize,
    /// Log files of which the disk could not read some blocks, and where those are.
    pub unreadable: Vec<(String, Vec<u64>)>,
    /// Damage.
    pub hole: Option<Hole>,
}

/// The log's files and the commits in them.
struct Log {
    files: Vec<(String, FileUse)>,
    contents: Vec<LogFile>,
    found: Vec<Found>,
}

impl Log {
    fn read(disk: &dyn Disk, generation: u64, shard: u32, covered: Lsn) -> Result<Log, Error> {
        let files = read_wal_heads(disk, generation, shard, covered)?;
        let (mut contents, mut found) = (Vec::new(), Vec::new());
        for (at, (path, usage)) in files.iter().enumerate() {
            let file = LogFile::read(disk, path)?;
            found.extend(find_commits(&file.bytes, usage).into_iter().map(|info| Found { file: at, info }));
            contents.push(file);
        }
        found.sort_by_key(|f: &Found| (f.info.first_lsn, f.info.frames));
        Ok(Log { files, contents, found })
    }

    fn frames(&self, commit: &Found) -> impl Iterator<Item = (Lsn, PartitionKey, Frame<'_>)> {
        let body = self.contents[commit.file].body(&commit.info);
        (commit.info.first_lsn..).zip(Frame::decode_all(body)).map(|(lsn, (key, frame))| (lsn, key, frame))
    }

    /// The highest LSN that a commit or checkpoint records as durable.
    fn durable(&self, checkpoints: &Checkpoints) -> Lsn {
        self.found.iter().map(|f| f.info.durable_lsn).fold(checkpoints.durable, Lsn::max)
    }

    /// Looks at what was written to segments directly. Returns the last LSN that a recovery would replay.
    fn check_references(
        &self,
        disk: &dyn Disk,
        replay: &[Found],
        checkpoints: &Checkpoints,
    ) -> Result<Lsn, Error> {
        let mut references = References::new(self.durable(checkpoints));
        for (lsn, key, frame) in replay.iter().flat_map(|commit| self.frames(commit)) {
            if lsn > checkpoints.applied(&key) {
                references.note(lsn, key, &frame);
            }
        }
        references.judge(disk, replay.last().map_or(checkpoints.covered, |commit| commit.info.last_lsn()))
    }

    /// Commits of these files whose checksum is wrong, by what their heads say.
    fn damaged(&self) -> Vec<Found> {
        let number = |b: &[u8], at: usize| u64::from_le_bytes(b[at..at + 8].try_into().expect("eight bytes"));
        let small = |b: &[u8], at: usize| u32::from_le_bytes(b[at..at + 4].try_into().expect("four bytes"));
        let mut damaged = Vec::new();
        for (file, LogFile { bytes, .. }) in self.contents.iter().enumerate() {
            for position in (BLOCK..bytes.len()).step_by(BLOCK) {
                let head = &bytes[position..position + BLOCK];
                let own = head.starts_with(&COMMIT_MAGIC)
                    && number(head, 24) == self.files[file].1.use_id
                    && number(head, 32) == position as u64;
                let known = |f: &Found| f.file == file && f.info.position == position as u64;
                let (body_len, frames) = (small(head, 56), small(head, 60));
                let fits = position + COMMIT_HEAD + body_len as usize <= bytes.len();
                if own && fits && frames > 0 && !self.found.iter().any(known) {
                    let info = CommitInfo {
                        position: position as u64,
                        first_lsn: number(head, 40),
                        durable_lsn: number(head, 48),
                        body_len,
                        frames,
                    };
                    damaged.push(Found { file, info });
                }
            }
        }
        damaged.sort_by_key(|f| f.info.first_lsn);
        damaged
    }
}

/// Reads a shard's checkpoints and log, and verifies the batches that no checkpoint covers.
///
/// # Errors
/// What the disk says, and damage that leaves nothing to look at: a checkpoint, or the head of a log file.
pub fn survey(disk: &dyn Disk, generation: u64, shard: u32) -> Result<Survey, Error> {
    let checkpoints = read_checkpoints(disk, generation, shard)?;
    let log = Log::read(disk, generation, shard, checkpoints.covered)?;
    let bad = log.files.iter().zip(&log.contents).filter(|(_, file)| !file.unreadable.is_empty());
    let unreadable = bad.map(|((path, _), file)| (path.clone(), file.unreadable.clone())).collect();
    let mut survey = Survey { unreadable, ..Survey::default() };
    let states = checkpoints.states.iter();
    let mut partitions: BTreeMap<_, _> =
        states.map(|(key, state)| (*key, Inspected::new(state.clone()))).collect();
    let (replay, damage) = match decide(log.found.clone(), checkpoints.covered, checkpoints.durable) {
        Ok(verdict) => {
            survey.torn = verdict.discarded;
            (verdict.replay, None)
        }
        Err(damage) => {
            let before = |f: &&Found| {
                f.info.frames > 0
                    && f.info.last_lsn() > checkpoints.covered
                    && f.info.last_lsn() < damage.first_missing
            };
            (log.found.iter().filter(before).copied().collect(), Some(damage))
        }
    };
    let end = log.check_references(disk, &replay, &checkpoints)?;
    survey.torn += replay.iter().filter(|commit| commit.info.last_lsn() > end).count();
    let durable = log.durable(&checkpoints);
    let mut appends = BTreeMap::<PartitionKey, Appends<'_>>::new();
    for commit in &replay {
        for (lsn, key, frame) in log.frames(commit) {
            if lsn <= checkpoints.applied(&key) || lsn > end {
                continue;
            }
            survey.frames += 1;
            let partition = partitions.entry(key).or_insert_with(|| {
                let mut fresh = Inspected::new(PartitionState::fresh(key));
                fresh.log_segments.insert(0);
                fresh
            });
            if !partition.apply(lsn, &frame) {
                let what = format!("the frame at LSN {lsn} does not continue the log of partition {key}");
                return Err(Error::damaged(
                    log.files[commit.file].0.clone(),
                    Some(commit.info.position),
                    what,
                ));
            }
            appends.entry(key).or_default().record(&frame, &partition.log, lsn <= durable);
            if frame == Frame::Delete {
                partitions.remove(&key);
            }
        }
    }
    for (key, partition) in &partitions {
        let tail = appends.remove(key).unwrap_or_default().verify(disk, key, partition.log.start)?;
        survey.partitions.insert(*key, partition.surveyed(tail));
    }
    if let Some(damage) = damage {
        let (path, position) = match damage.after {
            Some(f) => (log.files[f.file].0.clone(), Some(f.info.position + f.info.disk_len())),
            None => (layout::wal_dir(generation, shard), None),
        };
        let mut hole = Hole {
            first_missing: damage.first_missing,
            durable: damage.durable,
            path,
            position,
            touched: BTreeMap::new(),
            starts: BTreeMap::new(),
            is_vague: false,
        };
        survey.look_into(&log, partitions, &mut hole);
        survey.hole = Some(hole);
    }
    Ok(survey)
}

impl Survey {
    /// What the hole touches, if there is one.
    #[must_use]
    pub fn touched(&self) -> Option<Touched> {
        let hole = self.hole.as_ref()?;
        let losses = hole.touched.iter().map(|(key, end)| {
            let from = self.partitions.get(key).map_or(0, |partition| partition.end);
            Loss { key: *key, from, to: from.max(*end) }
        });
        Some(Touched { losses: losses.collect(), is_vague: hole.is_vague })
    }

    /// Finds out which partitions lose something with the hole and what lies behind it.
    fn look_into(&self, log: &Log, mut ends: BTreeMap<PartitionKey, Inspected>, hole: &mut Hole) {
        let behind: Vec<&Found> =
            log.found.iter().filter(|f| f.info.frames > 0 && f.info.first_lsn > hole.first_missing).collect();
        let until = behind.first().map_or(hole.durable, |f| f.info.first_lsn - 1);
        let mut next = hole.first_missing;
        for commit in log.damaged() {
            if commit.info.first_lsn != next || next > until {
                continue;
            }
            let mut walked = 0;
            for (lsn, key, frame) in log.frames(&commit) {
                // A damaged frame may name a wrong partition: it counts only where it goes on with that one.
                let goes_on = ends.get_mut(&key).is_some_and(|partition| partition.apply(lsn, &frame));
                if !goes_on {
                    break;
                }
                walked += 1;
                hole.touched.insert(key, ends[&key].log.end);
            }
            if walked == commit.info.frames {
                next = commit.info.last_lsn() + 1;
            }
        }
        // Of commits that are damaged further on nobody asks whose they were.
        let durable = |f: &&Found| (f.info.last_lsn().min(hole.durable) + 1).saturating_sub(f.info.first_lsn);
        let is_whole = behind.iter().map(durable).sum::<Lsn>() >= hole.durable.saturating_sub(until);
        hole.is_vague = next <= until || !is_whole;
        for commit in behind {
            for (_, key, frame) in log.frames(commit) {
                let end =
                    hole.touched.entry(key).or_insert_with(|| self.partitions.get(&key).map_or(0, |p| p.end));
                match frame {
                    Frame::Append { batch: (header, _), .. } | Frame::Reference { header, .. } => {
                        *end = peek(header).map_or(*end, |info| (info.last_offset() + 1).max(*end));
                    }
                    Frame::Direct { headers, .. } => {
                        let batches = headers.chunks(HEADER_BYTES).flat_map(peek);
                        *end = batches.map(|info| info.last_offset() + 1).fold(*end, i64::max);
                    }
                    Frame::LogStart { start } | Frame::Restart { start } | Frame::Seed { start, .. } => {
                        let known = hole.starts.entry(key).or_insert(start);
                        *known = (*known).max(start);
                    }
                    Frame::Delete
                    | Frame::BlockImage { .. }
                    | Frame::Roll { .. }
                    | Frame::Truncate { .. }
                    | Frame::EpochStart { .. }
                    | Frame::HighWatermark { .. }
                    | Frame::InMemory { .. }
                    | Frame::QuorumDurability
                    | Frame::PurgeOffset { .. } => {}
                }
            }
        }
        if hole.is_vague {
            for (key, partition) in &self.partitions {
                hole.touched.entry(*key).or_insert(partition.end);
            }
        }
    }
}

/// Cuts a shard's log at its hole, so that a recovery ends there. The log's files are copied to `aside` first. A
/// crash in between leaves a hole, as before, and doing it again is right: the copies stay those of the first time.
///
/// # Errors
/// What the disk says, and where it cannot read any more what lies before the hole: that would be cut with it.
pub fn cut(disk: &dyn Disk, generation: u64, shard: u32, hole: &Hole, aside: &str) -> Result<(), Error> {
    make_dirs_durably(disk, aside)?;
    let checkpoints = read_checkpoints(disk, generation, shard)?;
    let mut log = Log::read(disk, generation, shard, checkpoints.covered)?;
    let first_missing = match decide(log.found.clone(), checkpoints.covered, checkpoints.durable) {
        Ok(verdict) => verdict.end + 1,
        Err(damage) => damage.first_missing,
    };
    if first_missing < hole.first_missing {
        let dir = layout::wal_dir(generation, shard);
        let text = format!("{dir}: the frame at LSN {first_missing} became unreadable after the check");
        return Err(io::Error::other(text).into());
    }
    for ((path, _), file) in log.files.iter().zip(&log.contents) {
        keep(disk, path, &file.bytes, aside)?;
    }
    state_durable(disk, generation, shard, hole.first_missing - 1)?;
    // The log first: while one commit states what was durable, the hole is still seen.
    for (at, ((path, _), LogFile { bytes, .. })) in log.files.iter().zip(&mut log.contents).enumerate() {
        for f in log.found.iter().filter(|f| f.file == at && f.info.first_lsn >= hole.first_missing) {
            bytes[f.info.position as usize..][..BLOCK].fill(0);
        }
        // Into a new file: what the disk cannot read it may not be able to write either.
        replace_file(disk, path, bytes)?;
    }
    let dir = layout::checkpoint_dir(generation, shard);
    for entry in disk.list(&dir)?.into_iter().filter(|entry| entry.name.ends_with(".ckpt")) {
        let path = format!("{dir}/{}", entry.name);
        let bytes = match read_file(disk, &path) {
            // One that counts was read before.
            Err(error) if is_damage(&error) => continue,
            read => read?,
        };
        let Ok(mut checkpoint) = Checkpoint::decode(&bytes) else { continue };
        if checkpoint.durable >= hole.first_missing {
            keep(disk, &path, &bytes, aside)?;
            checkpoint.durable = hole.first_missing - 1;
            replace_file(disk, &path, &checkpoint.encode())?;
        }
    }
    Ok(())
}

/// Makes the last checkpoint state that the frames up to `lsn` are durable. Otherwise only the commits behind a hole may
/// say so, and recovery would take a direct batch that was truncated behind the hole for a torn tail.
fn state_durable(disk: &dyn Disk, generation: u64, shard: u32, lsn: Lsn) -> io::Result<()> {
    let dir = layout::checkpoint_dir(generation, shard);
    let last = disk.list(&dir)?.into_iter().rfind(|entry| entry.name.ends_with(".ckpt"));
    let path = format!("{dir}/{}", last.expect("the checkpoints were read before").name);
    match Checkpoint::decode(&read_file(disk, &path)?) {
        Ok(last) if last.durable < lsn => {
            replace_file(disk, &path, &Checkpoint { durable: lsn, ..last }.encode())
        }
        _ => Ok(()),
    }
}

/// Copies the bytes of a log file or checkpoint to `aside`, unless they are there: the file may be cut by now. What another
/// log left there under the same name stays, too.
fn keep(disk: &dyn Disk, path: &str, bytes: &[u8], aside: &str) -> io::Result<()> {
    let name = path.rsplit('/').next().expect("a path has a name");
    // No two files have the same, for it holds a random number or a checksum of the whole; and a cut leaves it alone.
    let head = &bytes[..bytes.len().min(BLOCK)];
    let (mut copy, mut others) = (format!("{aside}/{name}"), 0);
    loop {
        match read_file(disk, &copy) {
            Ok(there) if there.starts_with(head) => return Ok(()),
            Ok(_) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound => return replace_file(disk, &copy, bytes),
            Err(e) if is_damage(&e) => {}
            Err(e) => return Err(e),
        }
        others += 1;
        copy = format!("{aside}/{name}.{others}");
    }
}

/// Copies a file's bytes from `position` to its end into another file, durably. Those of blocks that the disk cannot read
/// are zeros in it. Returns how many they were.
///
/// # Errors
/// What the disk says. There is no copy then: it would take room that may be short.
pub fn copy_range(disk: &dyn Disk, from: &str, position: u64, to: &str) -> io::Result<u64> {
    let copied = copy_readable(disk, from, position, to);
    if copied.is_err() {
        // What went wrong first is what counts.
        let _ = disk.remove_file(to);
    }
    copied
}

fn copy_readable(disk: &dyn Disk, from: &str, position: u64, to: &str) -> io::Result<u64> {
    const PIECE: usize = 1 << 20;
    // Through the page cache a bad block may take those beside it along.
    let source = disk.open(from, Open::ReadDirect)?;
    let target = disk.open(to, Open::Replace)?;
    let mut piece = AlignedBuffer::zeroed(PIECE);
    let (mut at, end) = (position, source.size()?);
    while at < end {
        let start = block_floor(at);
        let next = end.min(start + PIECE as u64);
        match source.read_at(start, &mut piece) {
            Err(e) if is_damage(&e) => drop(read_blocks(&*source, start, &mut piece, usize::MAX)?),
            read => {
                read?;
            }
        }
        target.write_at(at - position, &piece[(at - start) as usize..(next - start) as usize])?;
        at = next;
    }
    target.sync()?;
    disk.sync_dir(parent(to))?;
    Ok(at - position)
}

#[cfg(test)]
mod tests;
