//! The consensus machine's disk: what it asks to be persisted, in files. Blocking; used on helper threads.
//!
//! ```text
//! metadata/raft/current          which log and which snapshot count: magic, CRC-32, log u64, snapshot u64
//! metadata/raft/<n>.log          bodies, framed like the WAL's commits: use id, CRC, what is durable
//! metadata/raft/<n>.snapshot     magic, CRC-32, the snapshot
//! ```
//!
//! A *switch* replaces log and snapshot in one step: both are written under a new number and synced, then `current`
//! is replaced atomically. So a snapshot, the hard state that belongs to it and the entries behind it are there
//! together or not at all. Every start switches to a new log: what a torn tail left behind is gone with the old one.
//! Where the disk is too full for a snapshot of the node's own, the log goes on in its old file.

pub mod mutant;

use super::log_file::{Draw, bodies, damaged};
use crate::control_plane::consensus::log::{Snapshot, Stored};
use crate::control_plane::consensus::{Persist, Write};
use bytes::Bytes;
use mutant::Mutant;
use ringlog_storage::chunk::AlignedBuffer;
use ringlog_storage::disk::{
    BLOCK, Disk, File, Open, block_ceil, block_floor, is_damage, is_full, make_dirs_durably, read_file,
    replace_file, sync_failed,
};
use ringlog_storage::wal::format::{COMMIT_HEAD, CommitInfo, FileUse, seal_commit};
use std::io;
use std::sync::Arc;

/// Their folder.
pub const DIR: &str = "metadata/raft";
const CURRENT: &str = "metadata/raft/current";
/// The first bytes of `current`.
pub const CURRENT_MAGIC: &[u8; 8] = b"RLRAFTCU";
/// The first bytes of a snapshot's file.
pub const SNAPSHOT_MAGIC: &[u8; 8] = b"RLRAFTSN";
/// Magic and CRC-32.
const FILE_HEAD: usize = 12;

/// What the files hold.
pub struct Read {
    /// What the machine starts on.
    pub stored: Stored,
    current: Current,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Current {
    log: u64,
    /// 0 for none.
    snapshot: u64,
}

/// See the module's documentation.
pub struct RaftLog {
    disk: Arc<dyn Disk>,
    draw: Draw,
    current: Current,
    file: Arc<dyn File>,
    usage: FileUse,
    position: u64,
    /// The file has blocks up to here.
    allocated: u64,
    /// Bytes for which it is to have blocks in advance.
    ahead: u64,
    next: u64,
    /// Whether some commit's durability is not stated by a later one.
    is_unstated: bool,
}

fn log_path(number: u64) -> String {
    format!("{DIR}/{number:012}.log")
}

fn snapshot_path(number: u64) -> String {
    format!("{DIR}/{number:012}.snapshot")
}

pub(super) fn sealed(magic: &[u8; 8], body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(FILE_HEAD + body.len());
    bytes.extend_from_slice(magic);
    bytes.extend_from_slice(&crc32fast::hash(body).to_le_bytes());
    bytes.extend_from_slice(body);
    bytes
}

fn opened(magic: &[u8; 8], bytes: &[u8]) -> Option<usize> {
    let body = bytes.get(FILE_HEAD..)?;
    let is_whole = bytes.starts_with(magic) && bytes[8..FILE_HEAD] == crc32fast::hash(body).to_le_bytes();
    is_whole.then_some(FILE_HEAD)
}

impl Current {
    fn encode(self) -> Vec<u8> {
        let mut body = self.log.to_le_bytes().to_vec();
        body.extend_from_slice(&self.snapshot.to_le_bytes());
        sealed(CURRENT_MAGIC, &body)
    }

    fn decode(bytes: &[u8]) -> Option<Current> {
        let body = &bytes[opened(CURRENT_MAGIC, bytes)?..];
        let (log, snapshot) = body.split_at_checked(8)?;
        let (log, snapshot) = (log.try_into().ok()?, snapshot.try_into().ok()?);
        Some(Current { log: u64::from_le_bytes(log), snapshot: u64::from_le_bytes(snapshot) })
    }
}

/// The numbers of the log and of the snapshot (0 for none) that `current` names; none where its bytes are damaged.
#[must_use]
pub fn named_in(bytes: &[u8]) -> Option<(u64, u64)> {
    Current::decode(bytes).map(|current| (current.log, current.snapshot))
}

/// The snapshot that a file's bytes hold; none where they are damaged.
#[must_use]
pub fn snapshot_of(bytes: &[u8]) -> Option<Snapshot> {
    let at = opened(SNAPSHOT_MAGIC, bytes)?;
    Snapshot::decode(&Bytes::copy_from_slice(&bytes[at..]))
}

/// Reads the files and changes nothing: a start that is refused later on leaves them as they were. A folder without
/// any is fresh.
///
/// # Errors
/// What the disk says; `InvalidData` where what was acknowledged is damaged.
pub fn read(disk: &dyn Disk) -> io::Result<Read> {
    let current = match read_file(disk, CURRENT) {
        Ok(bytes) => Current::decode(&bytes).ok_or_else(|| damaged(CURRENT, "the file is corrupt"))?,
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Ok(Read { stored: Stored::new(None), current: Current::default() });
        }
        Err(e) => return Err(unreadable(CURRENT, e)),
    };
    let mut snapshot = None;
    if current.snapshot > 0 {
        let path = snapshot_path(current.snapshot);
        if let Some(bytes) = read_named(disk, &path)? {
            snapshot = Some(snapshot_of(&bytes).ok_or_else(|| damaged(&path, "the snapshot is corrupt"))?);
        }
    }
    let stored = replay(disk, &log_path(current.log), Stored::new(snapshot))?;
    Ok(Read { stored, current })
}

/// Reads a file that `current` names: it must be there.
fn read_named(disk: &dyn Disk, path: &str) -> io::Result<Option<Vec<u8>>> {
    match read_file(disk, path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(unreadable(path, e)),
        Err(_) if mutant::on(Mutant::GapsIgnored) => Ok(None),
        Err(_) => Err(damaged(path, &format!("the file is missing, but {CURRENT} refers to it"))),
    }
}

/// Names the file where the disk cannot read it, or a part of it. Of a log, too: what is missing may be a vote, and whoever
/// forgets one may vote again.
fn unreadable(path: &str, error: io::Error) -> io::Error {
    if is_damage(&error) { damaged(path, &format!("cannot read the file: {error}")) } else { error }
}

fn replay(disk: &dyn Disk, path: &str, mut stored: Stored) -> io::Result<Stored> {
    let Some(bytes) = read_named(disk, path)? else { return Ok(stored) };
    let Some(usage) = FileUse::decode(&bytes) else {
        if mutant::on(Mutant::BadHeadSkipped) {
            return Ok(stored);
        }
        return Err(damaged(path, "the header block is corrupt"));
    };
    // The first commit was synced before the file counted.
    for body in bodies(path, &bytes, &usage, 1)? {
        stored.replay(body).map_err(|damage| damaged(path, &damage.to_string()))?;
    }
    stored.finish().map_err(|damage| damaged(path, &damage.to_string()))
}

/// What a write appends; none of a switch.
fn appended(write: &Persist) -> Option<&[u8]> {
    if let Write::Append(body) = &write.write { Some(body) } else { None }
}

/// The use of a log file under a number.
fn usage(number: u64, use_id: u64) -> FileUse {
    FileUse { generation: 0, use_id, sequence: number, file_bytes: 0, first_lsn: 1, shard: u32::MAX }
}

impl RaftLog {
    /// Begins a new log with what the machine starts on, durably. `stored` is what was read, its count raised, or
    /// the first entry of a cluster.
    ///
    /// # Errors
    /// What the disk says.
    pub fn open(disk: Arc<dyn Disk>, read: &Read, stored: &Stored, mut draw: Draw) -> io::Result<RaftLog> {
        make_dirs_durably(&*disk, DIR)?;
        give_back(&*disk, read.current.log)?;
        let number = read.current.log + 1;
        let is_new = stored.snapshot() != read.stored.snapshot();
        let snapshot = stored.snapshot().filter(|_| is_new);
        let (file, usage, position) =
            begin(&*disk, number, snapshot.map(|s| &**s), &stored.encode(), draw())?;
        let current = Current { log: number, snapshot: if is_new { number } else { read.current.snapshot } };
        replace_file(&*disk, CURRENT, &current.encode())?;
        let (allocated, ahead, next) = (position, 0, 2);
        let log =
            RaftLog { disk, draw, current, file, usage, position, allocated, ahead, next, is_unstated: true };
        log.remove_others()?;
        Ok(log)
    }

    /// Keeps blocks for so many bytes in advance, as far as there is room: when others have filled the disk, the log goes
    /// on for so long.
    ///
    /// # Errors
    /// What the disk says, but for that it is full.
    pub fn with_reserve(mut self, bytes: u64) -> io::Result<RaftLog> {
        self.ahead = bytes;
        self.reserve(0)?;
        Ok(self)
    }

    /// Makes sure of blocks for so many bytes more. Returns whether there are.
    fn reserve(&mut self, bytes: u64) -> io::Result<bool> {
        let end = self.position + bytes;
        // With the reserve half used up it is made whole; where there is no room for that, it is for this.
        let wanted = if self.allocated < end + self.ahead / 2 { [self.refill(end), end] } else { [end; 2] };
        for to in wanted.into_iter().filter(|to| *to > self.position) {
            if to <= self.allocated {
                return Ok(true);
            }
            match self.file.allocate(self.position, to) {
                Err(e) if is_full(&e) => {}
                other => {
                    other?;
                    self.allocated = to;
                    return Ok(true);
                }
            }
        }
        Ok(end <= self.allocated)
    }

    /// Up to where the file should have blocks when the log ends at `end`. That leaves half a reserve of the disk free: an
    /// allocation that fails keeps all it could get, and recovery would find no space on a nearly full disk.
    fn refill(&self, end: u64) -> u64 {
        let spare = self.disk.free_bytes().unwrap_or(u64::MAX).saturating_sub(self.ahead / 2);
        self.allocated.saturating_add(block_floor(spare)).clamp(end, end + self.ahead)
    }

    /// Whether there is at least half of the room in advance. With less, the disk had none for the rest at the last write.
    #[must_use]
    pub fn has_reserve(&self) -> bool {
        self.allocated >= self.position + self.ahead / 2
    }

    /// Bytes of the log file: when to take a snapshot.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.position
    }

    /// Makes writes durable, in order. Returns how many from the first on are; fewer than all where the disk is
    /// full: the rest left no trace, and may be tried again. A switch that can wait stops nobody.
    ///
    /// # Errors
    /// Any but a full disk; the state on disk is then unknown, and the process is to stop.
    pub fn persist(&mut self, writes: &[Persist]) -> io::Result<usize> {
        let mut done = 0;
        while done < writes.len() {
            let (taken, has_room) = match &writes[done].write {
                Write::Switch { snapshot, body, instead } => {
                    let has_switched = self.switch(snapshot, body)?;
                    let goes_on = match instead {
                        Some(body) if !has_switched => self.append(&[body])?,
                        _ => false,
                    };
                    (1, has_switched || goes_on)
                }
                Write::Append(_) => {
                    let bodies: Vec<&[u8]> = writes[done..].iter().map_while(appended).collect();
                    (bodies.len(), self.append(&bodies)?)
                }
            };
            if !has_room {
                break;
            }
            done += taken;
        }
        Ok(done)
    }

    /// Appends bodies in one write and one sync. Returns whether there was room.
    fn append(&mut self, bodies: &[&[u8]]) -> io::Result<bool> {
        let total: u64 = bodies.iter().map(|body| commit_len(body)).sum();
        if !self.reserve(total)? {
            return Ok(false);
        }
        let mut buffer = AlignedBuffer::zeroed(usize::try_from(total).map_err(io::Error::other)?);
        let (mut at, mut next) = (0, self.next);
        for body in bodies {
            let position = self.position + at as u64;
            seal(&mut buffer[at..], body, &self.usage, (position, next, self.next - 1))?;
            at += commit_len(body) as usize;
            next += 1;
        }
        match self.file.write_at(self.position, &buffer) {
            // File systems that copy what they write, and quotas, may say so only here.
            Err(e) if is_full(&e) => return self.undo().map(|()| false),
            other => other?,
        }
        if !mutant::on(Mutant::Unsynced) {
            self.file.sync().map_err(sync_failed)?;
        }
        (self.position, self.next, self.is_unstated) = (self.position + total, next, true);
        Ok(true)
    }

    /// Cuts off what a write left that found the disk full: whole commits of it would count after a restart.
    fn undo(&mut self) -> io::Result<()> {
        // What was allocated behind it goes with it, and was no promise.
        self.allocated = self.position;
        if mutant::on(Mutant::NotUndone) {
            return Ok(());
        }
        self.file.set_len(self.position)?;
        self.file.sync().map_err(sync_failed)
    }

    /// Says on disk that everything so far is durable, when nothing follows for a while: damage to the last commit
    /// is then told from a torn tail. Returns whether there was room, or nothing to say.
    ///
    /// # Errors
    /// As for [`RaftLog::persist`].
    pub fn state_durable(&mut self) -> io::Result<bool> {
        if !self.is_unstated || mutant::on(Mutant::NeverStated) {
            return Ok(true);
        }
        if !self.reserve(BLOCK as u64)? {
            return Ok(false);
        }
        let mut buffer = AlignedBuffer::zeroed(BLOCK);
        let info = CommitInfo {
            position: self.position,
            first_lsn: self.next,
            durable_lsn: self.next - 1,
            body_len: 0,
            frames: 0,
        };
        seal_commit(&mut buffer[..COMMIT_HEAD], &self.usage, &info);
        match self.file.write_at(self.position, &buffer) {
            Err(e) if is_full(&e) => return self.undo().map(|()| false),
            other => other?,
        }
        self.file.sync().map_err(sync_failed)?;
        self.position += BLOCK as u64;
        self.is_unstated = false;
        Ok(true)
    }

    /// Begins a new log with this body, and this snapshot. Returns whether there was room.
    fn switch(&mut self, snapshot: &Snapshot, body: &[u8]) -> io::Result<bool> {
        let number = self.current.log + 1;
        let use_id = (self.draw)();
        let current = Current { log: number, snapshot: number };
        if mutant::on(Mutant::NamedFirst) {
            replace_file(&*self.disk, CURRENT, &current.encode())?;
        }
        let (file, usage, position) = match begin(&*self.disk, number, Some(snapshot), body, use_id) {
            Err(e) if is_full(&e) => return self.give_up().map(|()| false),
            other => other?,
        };
        match replace_file(&*self.disk, CURRENT, &current.encode()) {
            Err(e) if is_full(&e) => return self.give_up().map(|()| false),
            other => other?,
        }
        (self.current, self.file, self.usage) = (current, file, usage);
        (self.position, self.allocated, self.next) = (position, position, 2);
        self.is_unstated = true;
        self.remove_others()?;
        self.reserve(0)?;
        Ok(true)
    }

    /// Removes what a switch left that found the disk full; the old files go on.
    fn give_up(&self) -> io::Result<()> {
        if mutant::on(Mutant::RemovedWithoutRoom) {
            self.disk.remove_file(&log_path(self.current.log))?;
        }
        self.remove_others()
    }

    /// Removes what does not count (any more).
    fn remove_others(&self) -> io::Result<()> {
        let Current { log, snapshot } = self.current;
        let kept = [CURRENT.to_owned(), log_path(log), snapshot_path(snapshot)];
        for entry in self.disk.list(DIR)? {
            let path = format!("{DIR}/{}", entry.name);
            if !kept.contains(&path) {
                self.disk.remove_file(&path)?;
            }
        }
        Ok(())
    }
}

/// Gives back what a log file has in advance: on a full disk a start needs it. No byte of the file changes.
fn give_back(disk: &dyn Disk, number: u64) -> io::Result<()> {
    match disk.open(&log_path(number), Open::Read) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
        Ok(_) => {
            let file = disk.open(&log_path(number), Open::Direct)?;
            file.set_len(file.size()?)
        }
    }
}

fn commit_len(body: &[u8]) -> u64 {
    block_ceil((COMMIT_HEAD + body.len()) as u64)
}

/// Puts a commit to the start of `out`: where it lies, its LSN, and what is durable.
fn seal(
    out: &mut [u8],
    body: &[u8],
    usage: &FileUse,
    (position, lsn, durable): (u64, u64, u64),
) -> io::Result<()> {
    let commit = &mut out[..COMMIT_HEAD + body.len()];
    commit[COMMIT_HEAD..].copy_from_slice(body);
    let body_len = u32::try_from(body.len()).map_err(io::Error::other)?;
    let info = CommitInfo { position, first_lsn: lsn, durable_lsn: durable, body_len, frames: 1 };
    seal_commit(commit, usage, &info);
    Ok(())
}

/// A new log file, its use, and where it ends.
type Begun = (Arc<dyn File>, FileUse, u64);

/// Writes a new log that begins with a body, and a snapshot if there is a new one, all synced. They do not count yet.
fn begin(
    disk: &dyn Disk,
    number: u64,
    snapshot: Option<&Snapshot>,
    body: &[u8],
    use_id: u64,
) -> io::Result<Begun> {
    if let Some(snapshot) = snapshot {
        let file = disk.open(&snapshot_path(number), Open::Replace)?;
        file.write_at(0, &sealed(SNAPSHOT_MAGIC, &snapshot.encode()))?;
        file.sync().map_err(sync_failed)?;
    }
    let usage = usage(number, use_id);
    let total = BLOCK as u64 + commit_len(body);
    let mut buffer = AlignedBuffer::zeroed(usize::try_from(total).map_err(io::Error::other)?);
    buffer[..BLOCK].copy_from_slice(&usage.encode());
    seal(&mut buffer[BLOCK..], body, &usage, (BLOCK as u64, 1, 0))?;
    let file = disk.open(&log_path(number), Open::Direct)?;
    // A start that was interrupted may have left a file of this number.
    file.set_len(0)?;
    file.write_at(0, &buffer)?;
    if !mutant::on(Mutant::UnsyncedHead) {
        file.sync().map_err(sync_failed)?;
    }
    if !mutant::on(Mutant::UnsyncedFolder) {
        disk.sync_dir(DIR).map_err(sync_failed)?;
    }
    Ok((file, usage, total))
}
