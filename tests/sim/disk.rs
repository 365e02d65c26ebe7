//! A disk in memory that forgets at a crash what a real one may forget.
//!
//! Every file and every folder has two states: what a reader sees now, and what is durable. A file's writes since
//! its last sync survive a crash in any subset of their 512-byte pieces, and its length is any that it had since;
//! a folder's changes since its last sync survive one by one, in any subset, a rename as a whole. Commits of the
//! WAL (direct, data-synced writes) are in flight between their submission and their completion: until then any
//! subset of their pieces may be on the disk, from then on all are.
//!
//! All of that describes a power loss. A killed process loses nothing and syncs nothing: its unsynced changes stay visible,
//! and a later power loss can still undo them.
//!
//! A crash may come at the n-th operation: from there on every operation fails until [`SimDisk::power_on`].

mod handle;
mod pipe;
mod rot;

pub use pipe::{FOLIO_BYTES, Folios, Held};
pub use rot::Rot;

use crate::inode::{Dir, File, Node, PIECE};
use crate::rng::Rng;
use crate::trace::Trace;
use handle::Handle;
use ringlog_storage::disk::{self, Entry, Open};
use ringlog_storage::layout::TOPICS;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// What of the unsynced survives a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survives {
    /// Power was lost: each piece with this chance in a hundred.
    Percent(u64),
    /// Only the process died: all that was written and some of what was in flight stays visible, but is not synced.
    Written,
}

/// A bytes-in-place write to a segment's file, for the driver's own check of the write-ahead rule.
pub struct SegmentWrite {
    pub path: String,
    pub position: u64,
    pub bytes: Vec<u8>,
    /// Whether its blocks were allocated before.
    pub is_allocated: bool,
}

/// A change of folders that is not durable yet.
enum Change {
    Add { dir: usize, name: String, node: usize },
    Remove { dir: usize, name: String },
    Move { from: (usize, String), to: (usize, String), node: usize },
}

impl Change {
    fn touches(&self, dir: usize) -> bool {
        match self {
            Change::Add { dir: d, .. } | Change::Remove { dir: d, .. } => *d == dir,
            Change::Move { from, to, .. } => from.0 == dir || to.0 == dir,
        }
    }
}

struct InFlight {
    node: usize,
    position: u64,
    bytes: Vec<u8>,
}

struct State {
    rng: Rng,
    nodes: Vec<Node>,
    changes: Vec<Change>,
    in_flight: BTreeMap<u64, InFlight>,
    next_flight: u64,
    crash_in: Option<u64>,
    crashed: bool,
    full: bool,
    bulk_sync_files_min: Option<usize>,
    /// Blocks that cannot be read: their file, and where in it they begin.
    bad: Vec<(usize, u64)>,
    rot: Vec<Rot>,
    largest_read: usize,
    operations: u64,
    segment_writes: Vec<SegmentWrite>,
    trace: Trace,
}

/// See the module's documentation.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

const ROOT: usize = 0;

fn not_found(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{path}: not found"))
}

fn no_room() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "simulated full disk")
}

impl State {
    fn dir(&mut self, node: usize) -> &mut Dir {
        self.nodes[node].dir().expect("a folder")
    }

    fn file(&mut self, node: usize) -> &mut File {
        self.nodes[node].file().expect("a file")
    }

    fn find(&mut self, path: &str) -> io::Result<usize> {
        let mut at = ROOT;
        for name in path.split('/').filter(|name| !name.is_empty()) {
            let dir = self.nodes[at].dir().ok_or_else(|| not_found(path))?;
            at = *dir.now.get(name).ok_or_else(|| not_found(path))?;
        }
        Ok(at)
    }

    fn find_parent(&mut self, path: &str) -> io::Result<(usize, String)> {
        let dir = self.find(disk::parent(path))?;
        self.nodes[dir].dir().ok_or_else(|| not_found(path))?;
        let name = path.rsplit('/').next().expect("split gives at least one part");
        Ok((dir, name.to_owned()))
    }

    fn add(&mut self, dir: usize, name: &str, node: Node) -> usize {
        let at = self.nodes.len();
        self.nodes.push(node);
        self.dir(dir).now.insert(name.to_owned(), at);
        self.changes.push(Change::Add { dir, name: name.to_owned(), node: at });
        at
    }

    /// Counts an operation that changes something; the one that the crash was set to does not happen.
    fn change(&mut self, what: &str, path: &str, detail: u64) -> io::Result<()> {
        self.look()?;
        self.operations += 1;
        self.trace.note(what, path, detail);
        match &mut self.crash_in {
            Some(0) => {
                self.crashed = true;
                self.look()
            }
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn look(&self) -> io::Result<()> {
        if self.crashed { Err(io::Error::other("simulated crash")) } else { Ok(()) }
    }

    /// Whether an operation that takes room fails now.
    fn needs_room(&mut self, percent: u64) -> io::Result<()> {
        if self.full && self.rng.percent(percent) {
            return Err(no_room());
        }
        Ok(())
    }

    /// Makes a change durable, and with it that older changes of the same names no longer matter.
    fn commit(&mut self, change: &Change) {
        match change {
            Change::Add { dir, name, node } => {
                let (dir, node) = (*dir, *node);
                self.dir(dir).durable.insert(name.clone(), node);
            }
            Change::Remove { dir, name } => {
                let dir = *dir;
                self.dir(dir).durable.remove(name);
            }
            Change::Move { from, to, node } => {
                let durable = &mut self.dir(from.0).durable;
                if durable.get(&from.1) == Some(node) {
                    durable.remove(&from.1);
                }
                let (to, node) = (to.clone(), *node);
                self.dir(to.0).durable.insert(to.1, node);
            }
        }
    }

    fn sync_dir(&mut self, dir: usize) {
        for change in std::mem::take(&mut self.changes) {
            if !change.touches(dir) {
                self.changes.push(change);
                continue;
            }
            // A file's creation cannot become durable after its rename, which would bring its old name back.
            if let Change::Move { node: moved, .. } = change {
                self.changes.retain(|earlier| !matches!(earlier, Change::Add { node, .. } if *node == moved));
            }
            self.commit(&change);
        }
    }

    fn kill(&mut self) {
        for flight in std::mem::take(&mut self.in_flight).into_values() {
            let mut rng = self.rng.fork();
            // A data-synced write is durable only once it completes: until then it may be in the drive's cache.
            for (piece, at) in flight.bytes.chunks(PIECE).zip((flight.position..).step_by(PIECE)) {
                if rng.percent(50) {
                    self.file(flight.node).write(at, piece);
                }
            }
        }
    }

    fn lose_power(&mut self, percent: u64) {
        for flight in std::mem::take(&mut self.in_flight).into_values() {
            let mut rng = self.rng.fork();
            self.file(flight.node).land(flight.position, &flight.bytes, || rng.percent(percent));
        }
        for change in std::mem::take(&mut self.changes) {
            if self.rng.percent(percent) {
                self.commit(&change);
            }
        }
        let mut rng = self.rng.fork();
        for node in &mut self.nodes {
            match node {
                Node::Dir(dir) => dir.now = dir.durable.clone(),
                Node::File(file) => file.crash(&mut rng, percent),
            }
        }
        self.forget_unreachable();
    }

    /// Gives back the memory of files that no folder names.
    fn forget_unreachable(&mut self) {
        let mut reached = vec![false; self.nodes.len()];
        let mut todo = vec![ROOT];
        while let Some(at) = todo.pop() {
            reached[at] = true;
            if let Some(dir) = self.nodes[at].dir() {
                todo.extend(dir.now.values().copied());
            }
        }
        for (node, reached) in self.nodes.iter_mut().zip(reached) {
            if !reached {
                *node = Node::File(File::default());
            }
        }
    }
}

impl SimDisk {
    /// An empty disk.
    pub fn new(rng: Rng) -> SimDisk {
        let state = State {
            rng,
            nodes: vec![Node::Dir(Dir::default())],
            changes: Vec::new(),
            in_flight: BTreeMap::new(),
            next_flight: 0,
            crash_in: None,
            crashed: false,
            full: false,
            bulk_sync_files_min: None,
            bad: Vec::new(),
            rot: Vec::new(),
            largest_read: 0,
            operations: 0,
            segment_writes: Vec::new(),
            trace: Trace::default(),
        };
        SimDisk { state: Arc::new(Mutex::new(state)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A disk that holds what a careful copy of this one would.
    pub fn copy(&self, rng: Rng) -> SimDisk {
        let copy = SimDisk::new(rng);
        let root = disk::Disk::list(self, "").expect("the root is there").into_iter();
        let paths =
            root.flat_map(|entry| if entry.is_dir { self.files(&entry.name) } else { vec![entry.name] });
        for path in paths {
            disk::make_dirs_durably(&copy, disk::parent(&path)).expect("a new disk takes all");
            let file = disk::Disk::open(&copy, &path, Open::Replace).expect("a new disk takes all");
            file.write_at(0, &self.contents(&path).expect("it was listed")).expect("a new disk takes all");
            file.sync().expect("a new disk takes all");
            disk::Disk::sync_dir(&copy, disk::parent(&path)).expect("a new disk takes all");
        }
        copy
    }

    /// The crash comes at the n-th operation from now on; `None` for none.
    pub fn crash_in(&self, operations: Option<u64>) {
        self.state().crash_in = operations;
    }

    /// Whether the crash has come.
    pub fn has_crashed(&self) -> bool {
        self.state().crashed
    }

    /// Loses what a crash loses, and works again.
    pub fn power_on(&self, survives: Survives) {
        let mut state = self.state();
        state.trace.note("crash", "", 0);
        match survives {
            Survives::Percent(percent) => state.lose_power(percent),
            Survives::Written => state.kill(),
        }
        state.nodes.iter_mut().filter_map(Node::file).for_each(|file| {
            file.is_read_as_sealed = false;
            file.cache.clear();
        });
        (state.crashed, state.crash_in, state.full) = (false, None, false);
    }

    /// Whether there is no room.
    pub fn set_full(&self, full: bool) {
        self.state().full = full;
    }

    /// From how many files on the disk offers to sync all of `topics/` at once. By default it never does.
    pub fn set_bulk_sync(&self, files_min: Option<usize>) {
        self.state().bulk_sync_files_min = files_min;
    }

    /// Hash of everything that was ever done.
    pub fn trace(&self) -> u64 {
        self.state().trace.value()
    }

    /// The writes to segments since the last call.
    pub fn take_segment_writes(&self) -> Vec<SegmentWrite> {
        std::mem::take(&mut self.state().segment_writes)
    }

    /// Submits a direct, data-synced write. Gives the number to complete it by.
    pub fn submit(&self, path: &str, position: u64, bytes: &[u8]) -> io::Result<u64> {
        let mut state = self.state();
        state.change("submit", path, position ^ (bytes.len() as u64) << 32 ^ Trace::of(bytes))?;
        let node = state.find(path)?;
        let end = position + bytes.len() as u64;
        assert!(end <= state.file(node).now.len() as u64, "a commit lies within its prepared file");
        for other in state.in_flight.values().filter(|other| other.node == node) {
            let apart = other.position + other.bytes.len() as u64 <= position || other.position >= end;
            assert!(apart, "commits in flight do not overlap");
        }
        let id = state.next_flight;
        state.next_flight += 1;
        state.in_flight.insert(id, InFlight { node, position, bytes: bytes.to_vec() });
        Ok(id)
    }

    /// A submitted write is on the disk.
    pub fn complete(&self, id: u64) -> io::Result<()> {
        let mut state = self.state();
        state.change("complete", "", id)?;
        let flight = state.in_flight.remove(&id).expect("a write in flight");
        state.file(flight.node).land(flight.position, &flight.bytes, || true);
        Ok(())
    }

    /// Flips a bit of a file.
    pub fn flip(&self, path: &str, byte: u64, bit: u8) {
        let mut state = self.state();
        let node = state.find(path).expect("the file to damage");
        let file = state.file(node);
        file.now[byte as usize] ^= 1 << bit;
        file.folios = Folios::default();
        file.cache.clear();
        if let Some(durable) = file.durable.get_mut(byte as usize) {
            *durable ^= 1 << bit;
        }
    }

    /// The size of the largest read since the last call.
    pub fn take_largest_read(&self) -> usize {
        std::mem::take(&mut self.state().largest_read)
    }

    /// From now on a file must not change for as long as it is open.
    pub fn read_as_sealed(&self, path: &str) {
        let mut state = self.state();
        if let Ok(node) = state.find(path) {
            state.file(node).is_read_as_sealed = true;
        }
    }

    /// From now on a block of a file cannot be read.
    pub fn spoil(&self, path: &str, position: u64) {
        let mut state = self.state();
        let node = state.find(path).expect("the file to damage");
        state.bad.push((node, position));
    }

    /// The bytes of a file as a reader sees them; `None` where there is none.
    pub fn contents(&self, path: &str) -> Option<Vec<u8>> {
        let mut state = self.state();
        let node = state.find(path).ok()?;
        Some(state.file(node).now.clone())
    }

    /// Bytes of all files below a folder.
    pub fn bytes_below(&self, dir: &str) -> u64 {
        let mut state = self.state();
        let Ok(dir) = state.find(dir) else { return 0 };
        let mut todo = vec![dir];
        let mut bytes = 0;
        while let Some(at) = todo.pop() {
            match &state.nodes[at] {
                Node::Dir(dir) => todo.extend(dir.now.values().copied()),
                Node::File(file) => bytes += file.now.len() as u64,
            }
        }
        bytes
    }

    /// Every file below a folder, by path.
    pub fn files(&self, dir: &str) -> Vec<String> {
        let mut found = Vec::new();
        let Ok(entries) = disk::Disk::list(self, dir) else { return found };
        for entry in entries {
            let path = format!("{dir}/{}", entry.name);
            if entry.is_dir { found.extend(self.files(&path)) } else { found.push(path) }
        }
        found
    }
}

impl disk::Disk for SimDisk {
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn disk::File>> {
        let mut state = self.state();
        state.look()?;
        let node = match (state.find(path), how) {
            (Ok(node), _) => node,
            (Err(e), Open::Read | Open::ReadDirect) => return Err(e),
            (Err(_), Open::Direct | Open::Replace) => {
                let (dir, name) = state.find_parent(path)?;
                state.change("create", path, 0)?;
                state.needs_room(30)?;
                state.add(dir, &name, Node::File(File::default()))
            }
        };
        if how == Open::Replace && !state.file(node).now.is_empty() {
            state.change("empty", path, 0)?;
            state.file(node).set_len(0);
        }
        let direct = matches!(how, Open::Direct | Open::ReadDirect);
        let user = state.nodes[node].file().map(|file| Arc::clone(&file.users)).unwrap_or_default();
        Ok(Arc::new(Handle {
            disk: self.clone(),
            node,
            path: path.to_owned(),
            direct,
            is_cached: false.into(),
            _user: user,
        }))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
        let mut state = self.state();
        state.look()?;
        let at = state.find(dir)?;
        let names: Vec<_> = state.dir(at).now.iter().map(|(name, node)| (name.clone(), *node)).collect();
        let is_dir = |node: usize, state: &mut State| state.nodes[node].dir().is_some();
        Ok(names.into_iter().map(|(name, n)| Entry { name, is_dir: is_dir(n, &mut state) }).collect())
    }

    fn make_dirs(&self, dir: &str) -> io::Result<()> {
        let mut state = self.state();
        state.look()?;
        let mut at = ROOT;
        for name in dir.split('/').filter(|name| !name.is_empty()) {
            at = match state.dir(at).now.get(name) {
                Some(next) => *next,
                None => {
                    state.change("make dir", name, at as u64)?;
                    state.needs_room(30)?;
                    state.add(at, name, Node::Dir(Dir::default()))
                }
            };
        }
        Ok(())
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.state();
        state.look()?;
        let at = state.find(dir)?;
        state.change("sync dir", dir, 0)?;
        state.sync_dir(at);
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        state.look()?;
        let node = state.find(from)?;
        let (from_dir, from_name) = state.find_parent(from)?;
        let (to_dir, to_name) = state.find_parent(to)?;
        state.change("rename", to, 0)?;
        state.dir(from_dir).now.remove(&from_name);
        state.dir(to_dir).now.insert(to_name.clone(), node);
        state.changes.push(Change::Move { from: (from_dir, from_name), to: (to_dir, to_name), node });
        Ok(())
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        let mut state = self.state();
        state.look()?;
        let node = state.find(path)?;
        assert!(state.nodes[node].file().is_some(), "{path} is a file");
        let (dir, name) = state.find_parent(path)?;
        state.change("remove", path, 0)?;
        state.dir(dir).now.remove(&name);
        state.changes.push(Change::Remove { dir, name });
        Ok(())
    }

    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.state();
        state.look()?;
        let node = state.find(dir)?;
        if !state.dir(node).now.is_empty() {
            return Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, format!("{dir} is not empty")));
        }
        let (above, name) = state.find_parent(dir)?;
        state.change("remove dir", dir, 0)?;
        state.dir(above).now.remove(&name);
        state.changes.push(Change::Remove { dir: above, name });
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let state = self.state();
        state.look()?;
        Ok(if state.full { 0 } else { 1 << 40 })
    }

    fn is_exclusive(&self, path: &str) -> io::Result<bool> {
        let mut state = self.state();
        state.look()?;
        let node = state.find(path)?;
        let file = state.file(node);
        let is_exclusive = Arc::strong_count(&file.users) == 1;
        file.is_read_as_sealed &= !is_exclusive;
        Ok(is_exclusive)
    }

    fn pipe(&self, bytes: usize) -> io::Result<Box<dyn disk::Pipe>> {
        Ok(Box::new(pipe::SimPipe::new(bytes)))
    }

    fn bulk_sync_files_min(&self) -> Option<usize> {
        self.state().bulk_sync_files_min
    }

    /// Syncs nothing outside `topics/`, which may be a file system of its own. A crash may come between any two files.
    fn sync_topics(&self, _: &dyn disk::File) -> io::Result<()> {
        let mut state = self.state();
        assert!(state.bulk_sync_files_min.is_some(), "a bulk sync is used only where the disk offers it");
        let mut todo = vec![state.find(TOPICS)?];
        while let Some(at) = todo.pop() {
            state.change("sync in bulk", "", at as u64)?;
            match &mut state.nodes[at] {
                Node::File(file) => file.sync(),
                Node::Dir(dir) => {
                    todo.extend(dir.now.values().copied());
                    state.sync_dir(at);
                }
            }
        }
        Ok(())
    }
}
