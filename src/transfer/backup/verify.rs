//! `ringlog backup verify`: checks that every restore point has all its objects.
//!
//! A listing confirms the sizes. It may be stale, so an object that it does not confirm is read. Damage is reported
//! against a fresh catalog, because a concurrent prune deletes the objects of the points that it removes.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use super::catalog::{Catalog, LoadCatalog, Point};
use super::live::{CopyId, Item, Listing, Live, PointReads, Reads, Scan, Target, counting, existing};
use crate::contract::{CallError, CallId, CallResult, Calls, Failure, Machine, Progress, Unit};
use ringlog_machine::base::time::Time;
use ringlog_machine::tiered::objects::{ObjectId, StoreErrorKind};

/// Further problems only appear in [`Verified::damaged_points`].
pub const PROBLEMS_MAX: usize = 100;
/// How often an incomplete scan is repeated because the catalog has changed.
const RESCANS_MAX: u32 = 8;

/// The result of a verification that ran to its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The number of restore points.
    pub points: usize,
    /// The number of referenced objects.
    pub objects: u64,
    /// The size of those that hold records.
    pub bytes: u64,
    /// Empty if the backup is intact.
    pub problems: Vec<Problem>,
    /// The ids of the points that cannot be restored completely.
    pub damaged_points: BTreeSet<u64>,
}

/// A missing or damaged object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Names the object, and the records that depend on it.
    pub message: String,
    /// The ids of the points that need it. It is empty if only the next backup does.
    pub points: Vec<u64>,
}

/// The machine. It never writes.
#[derive(Debug, Default)]
pub struct Verify {
    is_deep: bool,
    phase: Phase,
    /// The commit that was scanned last.
    version: u64,
    scans: u32,
    live: Live,
    progress: Progress,
    verified: Verified,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    New,
    Loading(LoadCatalog),
    Scanning(Scan),
    Listing(Listing),
    Reading(Reads),
    Reloading(LoadCatalog),
    Reporting(Report),
    Ended(Option<Result<Verified, Failure>>),
}

impl Verify {
    /// A deep verification also reads every object and checks its batches.
    #[must_use]
    pub fn new(is_deep: bool) -> Verify {
        Verify { is_deep, progress: counting("reading the catalog", 0, 0), ..Verify::default() }
    }

    fn handle(&mut self, id: CallId, result: CallResult, calls: &mut Calls) -> Result<(), Failure> {
        // An outage or a missing permission is not damage.
        if let Err(error) = &result
            && !matches!(error, CallError::Store(error) if error.kind == StoreErrorKind::NotFound)
        {
            return Err(Failure::of_call("verify the backup", error));
        }
        match &mut self.phase {
            Phase::Loading(load) => {
                let Some(loaded) = load.reply(id, result, calls) else { return Ok(()) };
                self.on_catalog(&existing(loaded?)?, calls);
            }
            Phase::Scanning(scan) => scan.reply(id, result, calls),
            Phase::Listing(listing) => {
                for (object, bytes) in listing.reply(id, result)? {
                    if self.live.unread.get(&object).is_some_and(|item| item.bytes() == bytes) {
                        self.live.unread.remove(&object);
                        self.progress.done += 1;
                    }
                }
            }
            Phase::Reading(reads) => {
                let Some((item, read)) = reads.reply(id, result, calls) else { return Ok(()) };
                self.progress.done = self.progress.done.saturating_add(item.bytes());
                self.progress.bytes = self.progress.done;
                self.live.unreadable.extend(read.err().map(|failure| (Some(item), failure)));
            }
            Phase::Reloading(load) => {
                let Some(loaded) = load.reply(id, result, calls) else { return Ok(()) };
                self.phase = Phase::Reporting(Report::new(&existing(loaded?)?, take(&mut self.live), calls));
            }
            Phase::Reporting(report) => report.reply(id, result, calls),
            Phase::New | Phase::Ended(_) => {}
        }
        while let Some(next) = self.next_phase(calls) {
            self.phase = next;
        }
        Ok(())
    }

    fn on_catalog(&mut self, catalog: &Catalog, calls: &mut Calls) {
        if catalog.version == self.version || self.scans > RESCANS_MAX {
            self.phase = self.check_objects(calls);
            return;
        }
        (self.version, self.verified.points) = (catalog.version, catalog.points.len());
        self.scans += 1;
        self.phase = Phase::Scanning(Scan::new(catalog, true, calls));
    }

    /// The successor of a complete phase.
    fn next_phase(&mut self, calls: &mut Calls) -> Option<Phase> {
        match &mut self.phase {
            Phase::Scanning(scan) => {
                self.live = scan.finish()?;
                let is_complete = self.live.unreadable.is_empty();
                Some(if is_complete {
                    self.check_objects(calls)
                } else {
                    Phase::Loading(LoadCatalog::new(calls))
                })
            }
            Phase::Listing(listing) => (!listing.advance(calls)).then(|| self.read_objects(calls)),
            Phase::Reading(reads) if reads.remaining() == 0 => Some(if self.live.unreadable.is_empty() {
                Phase::Ended(Some(Ok(take(&mut self.verified))))
            } else {
                Phase::Reloading(LoadCatalog::new(calls))
            }),
            Phase::Reporting(report) if report.points.remaining() == 0 => {
                Some(Phase::Ended(Some(Ok(report.finish(take(&mut self.verified))))))
            }
            _ => None,
        }
    }

    fn check_objects(&mut self, calls: &mut Calls) -> Phase {
        let objects = self.live.unread.values().filter(|item| matches!(item.target, Target::Entry(_)));
        self.verified.bytes = objects.map(Item::bytes).sum();
        self.verified.objects = take(&mut self.live.ids).len() as u64;
        self.progress = counting("checking sizes", 0, self.live.unread.len() as u64);
        if self.is_deep { self.read_objects(calls) } else { Phase::Listing(Listing::new(calls)) }
    }

    fn read_objects(&mut self, calls: &mut Calls) -> Phase {
        let total = self.live.unread.values().map(Item::bytes).fold(0, u64::saturating_add);
        self.progress =
            Progress { phase: "reading objects", unit: Unit::Bytes, total, ..Progress::default() };
        let mut reads = Reads::default();
        take(&mut self.live.unread).into_values().for_each(|item| reads.push(item, calls));
        Phase::Reading(reads)
    }
}

impl Machine for Verify {
    type Output = Verified;

    fn tick(&mut self, _: Time, calls: &mut Calls) {
        if matches!(self.phase, Phase::New) {
            self.phase = Phase::Loading(LoadCatalog::new(calls));
        }
    }

    fn reply(&mut self, _: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        if let Err(failure) = self.handle(id, result, calls) {
            self.phase = Phase::Ended(Some(Err(failure)));
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn progress(&self) -> Progress {
        if let Phase::Scanning(scan) = &self.phase { scan.progress() } else { self.progress }
    }

    fn result(&mut self) -> Option<Result<Verified, Failure>> {
        if let Phase::Ended(result) = &mut self.phase { result.take() } else { None }
    }
}

/// Reads the points again, to find those that need an unreadable object.
#[derive(Debug)]
struct Report {
    points: PointReads,
    /// The ids of the points, by their root.
    ids: BTreeMap<ObjectId, Vec<u64>>,
    had_unreadable_points: bool,
    manifests: BTreeMap<ObjectId, Failure>,
    /// Objects and pages by their last offset, each with its first. A point needs one if it has the last offset.
    entries: BTreeMap<(CopyId, i64), (i64, Failure)>,
    problems: BTreeMap<String, BTreeSet<u64>>,
    damaged_points: BTreeSet<u64>,
}

impl Report {
    fn new(catalog: &Catalog, live: Live, calls: &mut Calls) -> Report {
        let (ids, had_unreadable_points, manifests, entries, problems, damaged_points) = Default::default();
        let points = PointReads::new(catalog, calls);
        let mut report =
            Report { points, ids, had_unreadable_points, manifests, entries, problems, damaged_points };
        for point in &catalog.points {
            report.ids.entry(point.root).or_default().push(point.id);
        }
        for (item, failure) in live.unreadable {
            match item {
                Some(Item { target: Target::Manifest(manifest), .. }) => {
                    report.manifests.insert(manifest.id, failure);
                }
                Some(Item { copy, target: Target::Entry(entry) }) => {
                    report.entries.insert((copy, entry.offsets.end - 1), (entry.offsets.start, failure));
                }
                None => report.had_unreadable_points = true,
            }
        }
        report
    }

    fn reply(&mut self, id: CallId, result: CallResult, calls: &mut Calls) {
        let (root, messages) = match self.points.reply(id, result, calls) {
            Some((root, Ok((point, _)))) => (root, self.problems_of(&point)),
            // Otherwise the point has been pruned since the scan.
            Some((root, Err(failure))) if self.had_unreadable_points => (root, vec![failure.0]),
            _ => return,
        };
        let ids = self.ids.get(&root).map_or(&[][..], Vec::as_slice);
        for message in messages {
            self.damaged_points.extend(ids);
            if self.problems.len() < PROBLEMS_MAX || self.problems.contains_key(&message) {
                self.problems.entry(message).or_default().extend(ids);
            }
        }
    }

    fn problems_of(&self, point: &Point) -> Vec<String> {
        let mut messages = Vec::new();
        for (topic, index, partition) in point.partitions() {
            let Some(manifest) = partition.manifest.filter(|_| messages.len() < PROBLEMS_MAX) else {
                continue;
            };
            let (name, copy) = (&topic.name, CopyId::new(topic, index, &manifest));
            messages
                .extend(self.manifests.get(&manifest.id).map(|failure| format!("{name}-{index}: {failure}")));
            let entries = self.entries.range((copy, partition.start)..(copy, partition.end));
            for ((_, last), (first, failure)) in entries.take(PROBLEMS_MAX) {
                messages.push(format!("{name}-{index}, offsets {first} to {last}: {failure}"));
            }
        }
        messages
    }

    fn finish(&mut self, verified: Verified) -> Verified {
        let problem = |(message, points)| Problem { message, points: Vec::from_iter(points) };
        let problems = take(&mut self.problems).into_iter().map(problem).collect();
        Verified { problems, damaged_points: take(&mut self.damaged_points), ..verified }
    }
}
