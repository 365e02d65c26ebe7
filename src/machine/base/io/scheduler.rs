//! Decides when background I/O may go to a device.
//!
//! A commit waits for everything that the device was given before it. So the scheduler limits the *time* of the
//! background work that can be ahead of one commit. That limit is a *slice*: about the time of a commit. A class's debt
//! multiplies its limit by up to 64. The class that was served longest ago goes first.
//!
//! | Condition | A request starts | With |
//! |---|---|---|
//! | no foreground I/O for [`IDLE_AFTER_NS`] | at once | the largest piece |
//! | a consumer's or a search's read, and no producer's records for as long | at once | the largest piece |
//! | nothing is ahead, or its piece fits into its class's limit too | at once; a read, within its share | the bytes that fit the limit |
//! | its class has waited for [`PATIENCE_SLICES`] | then | the same |
//!
//! A piece counts as ahead until it has finished, and the foreground has then completed a write or has none in flight.
//! Otherwise a commit's write and its cache flush could each wait for a piece.
//!
//! Shares protect the cores, so they grow with the number of shards, and do not apply while no shard is loaded. With such
//! spare CPU, concurrent requests also divide a limit, so that their pieces overlap and use the device's whole bandwidth.
//! Consumers have no share and always divide their limit beside a moderate load, or if they have debt. The debt of a replica
//! that is out of sync cancels theirs.
//!
//! Contract of [`Scheduler`]:
//! - in: [`observe`](Scheduler::observe) first, then [`request`](Scheduler::request) or [`finish`](Scheduler::finish);
//! - out: [`next_grant`](Scheduler::next_grant) until it returns `None`;
//! - while requests wait, observe and poll again after each foreground completion from
//!   [`next_poll_ns`](Scheduler::next_poll_ns) on, and after [`patience_ns`](Scheduler::patience_ns).

use super::cost::{Sample, charged};
use super::{Model, Operation};
use ringlog_storage::background::{Class, Debt};
use std::collections::VecDeque;

/// The device is idle after this long without foreground I/O.
pub const IDLE_AFTER_NS: u64 = 100_000_000;
/// Shorter pieces would cost more in wake-ups than they save a commit.
pub const SLICE_NS_MIN: u64 = 400_000;
const SLICE_NS_MAX: u64 = 20_000_000;
/// No class waits longer for a turn, and no overdue piece holds others up for longer.
pub const PATIENCE_SLICES: u64 = 16;
/// Beside a load, work without debt gets this fraction of the time: consumers' reads, deletion, and the cleaner on a busy core.
pub const LOADED_PART: u64 = 10;
/// Compaction's reads get this fraction of the time. While it only collects keys, it would otherwise keep a core busy.
const COMPACTION_PART: u64 = 2;
/// Scrubs get this fraction of the time, the smallest of all classes.
const SCRUB_PART: f64 = 32.0;
/// Consumers' share is never below this rate. Otherwise it would leave a slow device idle, and the cores too.
const READ_BYTES_PER_S_MIN: u64 = 128 << 20;
/// Consumers' reads ahead of a commit have at most this size, or take at most this time. On a drive that they saturate, commits
/// queue, which lengthens the slice and so their queue again. A lower limit gives producers shorter runs, which cost more bytes.
const READ_LIMIT_MAX: (u64, u64) = (1_792 << 10, 6_000_000);
/// The shares of clients and of compaction are for this many shards.
const SHARDS_PER_SHARE: usize = 2;
/// With spare CPU, concurrent requests divide a limit into this many pieces. Beside a load, searches, uploads and scrubs get
/// only one of them. They always have a read waiting, so every commit would meet a whole limit.
const OVERLAPPING_PIECES: u64 = 3;
const CLASSES: usize = Class::ALL.len();

/// What the shards of a device have published.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// Whether a foreground write is at the device.
    pub is_writing: bool,
    /// When the last foreground write completed.
    pub completed_ns: Option<u64>,
    /// How long that write took.
    pub took_ns: u64,
    /// Whether the writes of the last [`IDLE_AFTER_NS`] had only coordinators' records. Consumers cause those with their
    /// commits and acknowledgements, so their reads do not yield to them.
    pub is_only_coordinators: bool,
    /// Whether the [`Pressure`](super::Pressure) of every shard is light.
    pub is_light: bool,
    /// Whether it is at most moderate.
    pub is_moderate: bool,
    pub shards: usize,
    /// By class.
    pub debts: [Debt; CLASSES],
}

impl Load {
    fn shares(&self) -> usize {
        (self.shards / SHARDS_PER_SHARE).max(1)
    }

    /// A replica that is out of sync comes before the consumers.
    fn debt(&self, class: Class) -> Debt {
        let yields = class == Class::Read && self.debts[Class::Copy as usize] > Debt::NONE;
        if yields { Debt::NONE } else { self.debts[class as usize] }
    }

    /// Consumers with debt wait for flushes and preallocation, which let producers write once. So those get overlapping pieces
    /// too, and at least the same limit. Otherwise they would never fit beside the consumers' pieces.
    fn is_awaited(&self, class: Class) -> bool {
        matches!(class, Class::Flush | Class::Preallocation) && self.debt(Class::Read) > Debt::NONE
    }

    /// Whether consumers may have all of the time that commits leave.
    fn frees_consumers(&self) -> bool {
        self.is_moderate || self.debt(Class::Read) > Debt::NONE
    }

    /// Whether a class's limit is divided among overlapping pieces.
    fn overlaps(&self, class: Class) -> bool {
        self.has_spare_cpu() || (class == Class::Read && self.frees_consumers()) || self.is_awaited(class)
    }

    /// Whether the cores can afford smaller pieces, which cost more wake-ups.
    fn has_spare_cpu(&self) -> bool {
        self.is_light || self.shares() > 1
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub class: Class,
    pub operation: Operation,
    pub bytes: u64,
}

/// Permission for one piece of a request.
#[derive(Clone, Copy, Debug)]
pub struct Grant {
    id: u64,
    /// All bytes of the request, or fewer in whole blocks.
    pub bytes: u64,
    /// The piece must end with a flush of the device's cache. Otherwise the next commit's flush would pay for it, and
    /// for every background write before it.
    pub flushes: bool,
}

struct Waiting<T> {
    request: Request,
    since_ns: u64,
    token: T,
}

struct Piece {
    id: u64,
    operation: Operation,
    bytes: u64,
    /// What its duration measures, if anything.
    sample: Option<Sample>,
    started_ns: u64,
    cost_ns: u64,
}

/// `T` identifies a request to the caller. Each caller has one request at a time, which bounds the queues.
pub struct Scheduler<T> {
    now_ns: u64,
    load: Load,
    /// Moving average of the time of a foreground write.
    foreground_ns: u64,
    model: Model,
    waiting: [VecDeque<Waiting<T>>; CLASSES],
    /// When each class was last served, and the id of that piece.
    served: [(u64, u64); CLASSES],
    /// By class: reads have used their share of the time up to here.
    resume_ns: [u64; CLASSES],
    in_flight: Vec<Piece>,
    /// The cost of the finished pieces that the foreground's current write may have waited for.
    finished_ns: u64,
    /// Background bytes in the device's cache.
    unflushed_bytes: u64,
    last_id: u64,
}

impl<T> Default for Scheduler<T> {
    fn default() -> Scheduler<T> {
        Scheduler {
            now_ns: 0,
            load: Load::default(),
            foreground_ns: SLICE_NS_MIN,
            model: Model::default(),
            waiting: Default::default(),
            served: Default::default(),
            resume_ns: [0; CLASSES],
            in_flight: Vec::new(),
            finished_ns: 0,
            unflushed_bytes: 0,
            last_id: 0,
        }
    }
}

impl<T> Scheduler<T> {
    /// The drive's model, for its [`Governor`](super::Governor).
    pub fn model_mut(&mut self) -> &mut Model {
        &mut self.model
    }

    pub fn observe(&mut self, now_ns: u64, load: Load) {
        assert!(now_ns >= self.now_ns, "the clock is monotonic");
        if load.completed_ns != self.load.completed_ns {
            self.record_foreground(load.took_ns);
            self.resume_ns = self.resume_ns.map(|ns| ns.saturating_sub(load.took_ns));
            (self.finished_ns, self.unflushed_bytes) = (0, 0);
        }
        (self.now_ns, self.load) = (now_ns, load);
    }

    pub fn request(&mut self, request: Request, token: T) {
        self.waiting[request.class as usize].push_back(Waiting { request, since_ns: self.now_ns, token });
    }

    /// The next request that may start.
    pub fn next_grant(&mut self) -> Option<(T, Grant)> {
        let ready =
            (0..CLASSES).filter(|at| self.waiting[*at].front().is_some_and(|first| self.may_start(first)));
        let at = ready.min_by_key(|at| self.served[*at])?;
        let request = self.waiting[at].front()?.request;
        let ((bytes, cost_ns), operation) = (self.piece(&request), request.operation);
        assert!(bytes <= request.bytes && (bytes > 0 || request.bytes == 0), "every piece makes progress");
        let (flushes, sampled_bytes) = match operation {
            Operation::Write => {
                let flushed = self.add_unflushed(&request, bytes);
                (flushed.is_some(), flushed)
            }
            Operation::Metadata => (false, Some(0)),
            Operation::Read | Operation::Free => (false, Some(bytes)),
        };
        if let Some(part) = self.read_part(&request) {
            let from_ns = self.resume_ns[at].max(self.now_ns.saturating_sub(self.patience_ns()));
            let mut share_ns = (part * cost_ns as f64) as u64;
            if request.class == Class::Read {
                share_ns =
                    share_ns.min(bytes * 1_000_000_000 / (READ_BYTES_PER_S_MIN * self.load.shares() as u64));
            }
            self.resume_ns[at] = from_ns.min(self.now_ns) + share_ns;
        }
        self.last_id += 1;
        let (id, sample) = (self.last_id, sampled_bytes.and_then(|sampled| self.sample(&request, sampled)));
        self.served[at] = (self.now_ns, id);
        self.in_flight.push(Piece { id, operation, bytes, sample, started_ns: self.now_ns, cost_ns });
        Some((self.waiting[at].pop_front()?.token, Grant { id, bytes, flushes }))
    }

    /// A piece has left the device after `took_ns`.
    pub fn finish(&mut self, grant: Grant, took_ns: u64) {
        let at = self.in_flight.iter().position(|piece| piece.id == grant.id).expect("a piece finishes once");
        let piece = self.in_flight.swap_remove(at);
        if let Some(sample) = piece.sample {
            self.model.record_piece(piece.operation, sample, took_ns);
        }
        if self.load.is_writing {
            self.finished_ns += piece.cost_ns;
        }
    }

    #[must_use]
    pub fn has_waiting(&self) -> bool {
        self.waiting.iter().any(|queue| !queue.is_empty())
    }

    /// From when a foreground completion can let a waiting request start. Many shards must not all poll after every commit.
    #[must_use]
    pub fn next_poll_ns(&self) -> Option<u64> {
        let classes = (0..CLASSES).filter(|at| !self.waiting[*at].is_empty());
        let poll_ns = classes.map(|at| match self.resume_ns[at] {
            // A single share depends on the time that each completion adds to it.
            _ if self.finished_ns > 0 || !self.load.has_spare_cpu() => 0,
            resume_ns if resume_ns > self.now_ns => resume_ns,
            // The request waits for a piece to finish.
            _ => self.now_ns + self.patience_ns(),
        });
        poll_ns.min()
    }

    /// Half of a foreground write's time, because that time includes its wait for a slice.
    #[must_use]
    pub fn slice_ns(&self) -> u64 {
        (self.foreground_ns / 2).clamp(SLICE_NS_MIN, SLICE_NS_MAX)
    }

    #[must_use]
    pub fn patience_ns(&self) -> u64 {
        PATIENCE_SLICES * self.slice_ns()
    }

    /// Asserts the invariants. The simulator calls this after every step.
    pub fn check(&self) {
        for (at, queue) in self.waiting.iter().enumerate() {
            assert!(queue.iter().all(|it| it.request.class as usize == at && it.since_ns <= self.now_ns));
            assert!(queue.iter().is_sorted_by_key(|it| it.since_ns), "a class is served in order of arrival");
            assert!(self.served[at] <= (self.now_ns, self.last_id));
        }
        for (at, piece) in self.in_flight.iter().enumerate() {
            assert!(piece.id <= self.last_id && piece.started_ns <= self.now_ns);
            assert!(self.in_flight[..at].iter().all(|other| other.id != piece.id), "a piece starts once");
        }
        assert!(self.unflushed_bytes < Operation::Write.piece_bytes().1 / 2, "a flush is overdue");
        assert!(self.foreground_ns <= 4 * SLICE_NS_MAX, "a stall has raised the average");
    }

    fn record_foreground(&mut self, took_ns: u64) {
        // A wait that debt explains must not raise the average: debt would multiply the longer slice, which lengthens
        // the wait again. Both the write and its cache flush can have waited.
        let debt = self.load.debts.into_iter().max().unwrap_or_default();
        let explained_ns = 2 * (self.limit_with(debt) - self.slice_ns());
        let sample_ns = took_ns.saturating_sub(explained_ns).max(took_ns.min(self.foreground_ns));
        // A stall must not enlarge the pieces that follow it.
        self.foreground_ns = (31 * self.foreground_ns + sample_ns.min(4 * self.slice_ns())) / 32;
    }

    /// What a piece that starts now measures. Overlapping pieces count only while the limit is divided among such pieces.
    fn sample(&self, request: &Request, bytes: u64) -> Option<Sample> {
        let mut sample = Sample { bytes, ..Sample::default() };
        for piece in &self.in_flight {
            if piece.operation == request.operation {
                sample.ahead_bytes += charged(piece.bytes);
            } else {
                sample.others_ns += piece.cost_ns;
            }
        }
        let may_overlap = self.load.overlaps(request.class) && !self.is_idle_for(request.class);
        (self.in_flight.is_empty() || may_overlap).then_some(sample)
    }

    fn is_idle_for(&self, class: Class) -> bool {
        let is_quiet = self.load.completed_ns.is_none_or(|ns| self.now_ns >= ns + IDLE_AFTER_NS);
        (is_quiet && !self.load.is_writing)
            || (client_part(class).is_some() && self.load.is_only_coordinators)
    }

    fn limit_ns(&self, class: Class) -> u64 {
        let limit_ns = self.limit_with(self.load.debt(class));
        match class {
            Class::Search | Class::Upload | Class::Scrub if !self.load.is_light => {
                limit_ns / OVERLAPPING_PIECES
            }
            Class::Read => {
                let (bytes, ns) = READ_LIMIT_MAX;
                limit_ns.min(self.model.cost(Operation::Read).time_ns(bytes).max(ns))
            }
            _ if self.load.is_awaited(class) => limit_ns.max(self.limit_ns(Class::Read)),
            _ => limit_ns,
        }
    }

    fn limit_with(&self, debt: Debt) -> u64 {
        (self.slice_ns() as f64 * debt.factor()) as u64
    }

    /// The fraction of the time that such requests get, if they have a share.
    fn read_part(&self, request: &Request) -> Option<f64> {
        let part = match (request.class, request.operation) {
            _ if self.load.is_light => return None,
            (Class::Compaction, Operation::Read) => {
                (COMPACTION_PART * self.slice_ns()) as f64 / self.limit_ns(Class::Compaction) as f64
            }
            (Class::Read, _) if self.load.frees_consumers() => return None,
            (Class::Scrub, _) => return Some(SCRUB_PART),
            (class, _) => client_part(class)? as f64,
        };
        Some(part / self.load.shares() as f64).filter(|part| *part > 1.0)
    }

    fn may_start(&self, Waiting { request, since_ns, .. }: &Waiting<T>) -> bool {
        let is_overdue = |due_ns: u64| self.now_ns >= due_ns + self.patience_ns();
        let current = self.in_flight.iter().filter(|piece| !is_overdue(piece.started_ns + piece.cost_ns));
        let ahead_ns = self.finished_ns + current.map(|piece| piece.cost_ns).sum::<u64>();
        let fits = ahead_ns == 0 || ahead_ns + self.piece(request).1 <= self.limit_ns(request.class);
        let has_share =
            self.read_part(request).is_none() || self.now_ns >= self.resume_ns[request.class as usize];
        self.is_idle_for(request.class)
            || (fits && has_share)
            || is_overdue(self.served[request.class as usize].0.max(*since_ns))
    }

    /// The size of a full piece for a waiting request.
    fn piece_bytes_max(&self, request: &Request) -> u64 {
        let (min, max) = request.operation.piece_bytes();
        if self.is_idle_for(request.class) {
            return max;
        }
        let is_concurrent = !self.in_flight.is_empty() || self.waiting[request.class as usize].len() > 1;
        let pieces = if is_concurrent && self.load.overlaps(request.class) { OVERLAPPING_PIECES } else { 1 };
        self.model.cost(request.operation).bytes_in(self.limit_ns(request.class) / pieces).clamp(min, max)
    }

    /// The bytes and the cost of a request's next piece.
    fn piece(&self, request: &Request) -> (u64, u64) {
        let bytes = request.bytes.min(self.piece_bytes_max(request));
        let charged = if request.operation == Operation::Metadata { 0 } else { bytes };
        (bytes, self.model.cost(request.operation).time_ns(charged))
    }

    /// Counts a write. Returns the bytes that it has to flush, once they are half a piece.
    fn add_unflushed(&mut self, request: &Request, bytes: u64) -> Option<u64> {
        self.unflushed_bytes += bytes;
        let is_due = self.unflushed_bytes >= self.piece_bytes_max(request) / 2;
        is_due.then(|| std::mem::take(&mut self.unflushed_bytes))
    }
}

/// Reads for clients get this fraction of the time, and of the foreground's time on top. Sending or matching their bytes
/// costs the cores several times what reading them costs the device. Unlike a consumer, a search need not outrun the producers.
fn client_part(class: Class) -> Option<u64> {
    match class {
        Class::Read => Some(LOADED_PART),
        Class::Search => Some(16),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITING: Load = Load {
        is_writing: true,
        completed_ns: None,
        took_ns: 0,
        is_only_coordinators: false,
        is_light: false,
        is_moderate: false,
        shards: 1,
        debts: [Debt::NONE; CLASSES],
    };

    fn with_writes(load: Load, classes: &[Class], bytes: u64) -> Scheduler<Class> {
        let mut scheduler = Scheduler::default();
        scheduler.observe(0, load);
        for &class in classes {
            scheduler.request(Request { class, operation: Operation::Write, bytes }, class);
        }
        scheduler
    }

    #[test]
    fn a_commit_waits_for_one_piece_and_classes_take_turns() {
        let mut scheduler = with_writes(WRITING, &[Class::Flush, Class::Flush, Class::Compaction], 1 << 20);
        let order = [1, 2, 3].map(|now_ns| {
            let (class, grant) = scheduler.next_grant().unwrap();
            assert!(grant.bytes < 1 << 20 && grant.flushes && scheduler.next_grant().is_none());
            scheduler.finish(grant, SLICE_NS_MIN);
            assert!(scheduler.next_grant().is_none(), "the same commit is still in flight");
            scheduler.observe(now_ns, Load { completed_ns: Some(now_ns), ..WRITING });
            class
        });
        assert_eq!(order, [Class::Flush, Class::Compaction, Class::Flush]);
    }

    #[test]
    fn reads_get_a_share_that_grows_with_the_foreground() {
        let pieces = [0, 700_000].map(|took_ns| {
            let mut scheduler = Scheduler::default();
            let has_read = |ms: &u64| {
                let now_ns = ms * 1_000_000;
                scheduler.observe(now_ns, Load { completed_ns: Some(now_ns), took_ns, ..Load::default() });
                scheduler
                    .request(Request { class: Class::Read, operation: Operation::Read, bytes: 1 << 20 }, ());
                scheduler.next_grant().map(|((), grant)| scheduler.finish(grant, grant.bytes)).is_some()
            };
            (1..=1_000).filter(has_read).count()
        });
        assert!((280..400).contains(&pieces[0]) && pieces[1] > pieces[0] * 3 / 2, "{pieces:?}");
    }

    #[test]
    fn consumers_with_debt_have_no_share_unless_a_replica_has_debt_too() {
        let request = Request { class: Class::Read, operation: Operation::Read, bytes: 1 << 20 };
        let has_share = [&[][..], &[Class::Read], &[Class::Read, Class::Copy]].map(|indebted| {
            let debts = Class::ALL.map(|class| Debt(indebted.contains(&class).into()));
            with_writes(Load { debts, ..WRITING }, &[], 0).read_part(&request).is_some()
        });
        assert_eq!(has_share, [true, false, true]);
    }

    #[test]
    fn a_flush_fits_beside_the_pieces_of_consumers_with_debt() {
        for flush_debt in [0, 43, 80].map(Debt) {
            let mut debts = [Debt::NONE; CLASSES];
            (debts[Class::Read as usize], debts[Class::Flush as usize]) = (Debt(43), flush_debt);
            let mut scheduler = with_writes(Load { debts, ..WRITING }, &[], 0);
            scheduler.foreground_ns = 4_000_000;
            for class in [Class::Read; 2] {
                scheduler.request(Request { class, operation: Operation::Read, bytes: 1 << 20 }, class);
            }
            assert!(scheduler.next_grant().is_some());
            let class = Class::Flush;
            scheduler.request(Request { class, operation: Operation::Write, bytes: 4 << 20 }, class);
            assert_eq!(scheduler.next_grant().map(|(class, _)| class), Some(class), "{flush_debt:?}");
        }
    }

    #[test]
    fn beside_a_moderate_load_only_consumers_have_no_share() {
        let scheduler = with_writes(Load { is_moderate: true, ..WRITING }, &[], 0);
        let has_share = [Class::Read, Class::Search, Class::Scrub].map(|class| {
            scheduler.read_part(&Request { class, operation: Operation::Read, bytes: 1 << 20 }).is_some()
        });
        assert_eq!(has_share, [false, true, true]);
    }

    #[test]
    fn slow_commits_do_not_enlarge_the_reads_of_consumers_without_bound() {
        let mut scheduler = with_writes(WRITING, &[], 0);
        scheduler.foreground_ns = 2 * SLICE_NS_MAX;
        scheduler
            .request(Request { class: Class::Read, operation: Operation::Read, bytes: 4 << 20 }, Class::Read);
        let (_, grant) = scheduler.next_grant().unwrap();
        assert!(scheduler.model.cost(Operation::Read).time_ns(grant.bytes) <= READ_LIMIT_MAX.1);
    }

    #[test]
    fn compaction_reads_within_a_share_unless_it_has_debt() {
        for (debt, expected) in [(Debt::NONE, [true, true, false]), (Debt::FULL, [true; 3])] {
            let load = Load { completed_ns: Some(0), debts: [debt; CLASSES], ..Load::default() };
            let (mut scheduler, class) = (with_writes(load, &[], 0), Class::Compaction);
            let started = [Operation::Read, Operation::Write, Operation::Read].map(|operation| {
                scheduler.request(Request { class, operation, bytes: 1 << 20 }, class);
                scheduler.next_grant().map(|(_, grant)| scheduler.finish(grant, SLICE_NS_MIN)).is_some()
            });
            assert_eq!(started, expected);
        }
    }

    #[test]
    fn a_little_debt_raises_the_share_of_compaction_a_little() {
        let load = Load { completed_ns: Some(0), debts: [Debt(1); CLASSES], ..Load::default() };
        let request = Request { class: Class::Compaction, operation: Operation::Read, bytes: 1 << 20 };
        let part = with_writes(load, &[], 0).read_part(&request).unwrap();
        assert!((0.9..1.0).contains(&(part / COMPACTION_PART as f64)), "{part}");
    }

    #[test]
    fn a_search_beside_commits_has_a_share_of_its_own() {
        let mut scheduler = with_writes(Load { completed_ns: Some(0), ..Load::default() }, &[], 0);
        let started = [Class::Search, Class::Search, Class::Read].map(|class| {
            scheduler.request(Request { class, operation: Operation::Read, bytes: 1 << 20 }, class);
            let (class, grant) = scheduler.next_grant()?;
            scheduler.finish(grant, SLICE_NS_MIN);
            Some(class)
        });
        assert_eq!(started, [Some(Class::Search), None, Some(Class::Read)]);
    }

    #[test]
    fn only_reads_ignore_the_commits_of_coordinators() {
        let load = Load { is_only_coordinators: true, ..WRITING };
        let mut scheduler = with_writes(load, &[Class::Flush; 2], 1 << 20);
        assert!(scheduler.next_grant().is_some() && scheduler.next_grant().is_none());
        let read = Request { class: Class::Read, operation: Operation::Read, bytes: 1 << 20 };
        for (load, bytes) in [(load, Some(1 << 20)), (load, Some(1 << 20)), (WRITING, None)] {
            scheduler.observe(0, load);
            scheduler.request(read, Class::Read);
            assert_eq!(scheduler.next_grant().map(|(_, grant)| grant.bytes), bytes);
        }
    }

    #[test]
    fn searches_read_one_smallest_piece_beside_a_commit_and_freely_on_an_idle_device() {
        let (min, max) = Operation::Read.piece_bytes();
        for (load, expected) in [(WRITING, vec![min]), (Load::default(), vec![max; 3])] {
            let mut scheduler = with_writes(load, &[], 0);
            scheduler.foreground_ns = 2_000_000;
            for class in [Class::Search; 3] {
                scheduler.request(Request { class, operation: Operation::Read, bytes: max }, class);
            }
            assert!(std::iter::from_fn(|| scheduler.next_grant()).map(|(_, grant)| grant.bytes).eq(expected));
        }
    }

    #[test]
    fn many_shards_poll_only_if_a_request_waits_for_their_commits() {
        let load = Load { shards: 32, ..WRITING };
        assert_eq!(with_writes(load, &[], 0).next_poll_ns(), None);
        let mut scheduler = with_writes(load, &[Class::Flush; 2], 1 << 20);
        let (_, grant) = scheduler.next_grant().unwrap();
        assert_eq!(scheduler.next_poll_ns(), Some(scheduler.patience_ns()));
        scheduler.finish(grant, SLICE_NS_MIN);
        assert_eq!(scheduler.next_poll_ns(), Some(0));
    }

    #[test]
    fn small_writes_share_a_cache_flush() {
        let between_commits = Load { completed_ns: Some(0), ..Load::default() };
        let mut scheduler = with_writes(between_commits, &[Class::Flush; 4], 16 << 10);
        let flushes = [(); 4].map(|()| {
            let (_, grant) = scheduler.next_grant().unwrap();
            scheduler.finish(grant, 0);
            grant.flushes
        });
        assert_eq!(flushes, [false, false, false, true]);
    }

    #[test]
    fn debt_enlarges_pieces_without_a_cliff() {
        let bytes = (0..=u8::MAX).map(|debt| {
            let load = Load { debts: [Debt(debt); CLASSES], ..WRITING };
            with_writes(load, &[Class::Flush], u64::MAX).next_grant().unwrap().1.bytes
        });
        let bytes: Vec<_> = bytes.collect();
        assert!(bytes.windows(2).all(|pair| (pair[0]..pair[0] * 11 / 10).contains(&pair[1])));
        assert_eq!((bytes[0], bytes[255]), Operation::Write.piece_bytes());
    }
}
