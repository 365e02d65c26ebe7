//! `ringlog backup prune`: commits a catalog without the expired points, and then deletes garbage.
//!
//! An object is garbage only if a commit above the object's version does not reference it. No later commit can introduce
//! such an object, so pruning needs no lock, and is safe with a catalog of any age. After a failed read it deletes nothing.
//!
//! A full store may refuse the commit. Then the objects that only the expired points need are deleted first. No later
//! point needs them either, because a backup continues the newest one.

use std::collections::BTreeSet;

use super::catalog::{Catalog, CommitCatalog, LoadCatalog, Outcome, StoreQueue};
use super::live::{Listing, Scan, counting, existing};
use super::mutant::{self, Mutant};
use crate::contract::{CallError, CallId, CallResult, Calls, Failure, Machine, Progress};
use ringlog_machine::base::time::Time;
use ringlog_machine::tiered::objects::{ObjectId, StoreErrorKind, StoreRequest};

/// How often pruning starts again because of other writers.
const RESTARTS_MAX: u32 = 32;
const DELETE_NAMES_MAX: usize = 1_000;

/// What pruning did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    /// The expired restore points.
    pub points_removed: usize,
    /// The remaining ones.
    pub points_kept: usize,
    /// The deleted objects.
    pub objects_deleted: u64,
    /// Their size.
    pub bytes_deleted: u64,
}

/// The machine. It ignores the calls of others, so another machine can embed it.
#[derive(Debug, Default)]
pub struct Prune {
    keep_ms: Option<u64>,
    is_dry_run: bool,
    phase: Phase,
    /// The commit that was scanned last.
    version: u64,
    restarts: u32,
    /// Whether the store has refused a commit for lack of space, and whether the current sweep is making room for it.
    was_full: bool,
    is_making_room: bool,
    pruned: Pruned,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    New,
    /// With the failure of the previous scan. It stands unless a later commit explains it.
    Loading(LoadCatalog, Option<Failure>),
    /// With the number of expired points.
    Committing(CommitCatalog, usize),
    Scanning(Scan),
    Sweeping(Sweep),
    Ended(Option<Result<Pruned, Failure>>),
}

#[derive(Debug)]
struct Sweep {
    live: BTreeSet<ObjectId>,
    listing: Listing,
    deletes: StoreQueue,
    live_listed: u64,
}

impl Prune {
    /// Removes the points that are older than `keep_ms`, except the newest. With `None` it only deletes garbage.
    #[must_use]
    pub fn new(keep_ms: Option<u64>) -> Prune {
        Prune { keep_ms, ..Prune::default() }
    }

    /// Like [`Prune::new`], but only counts.
    #[must_use]
    pub fn dry_run(keep_ms: Option<u64>) -> Prune {
        Prune { is_dry_run: true, ..Prune::new(keep_ms) }
    }

    fn handle(
        &mut self,
        now: Time,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        match &mut self.phase {
            Phase::Loading(load, failure) => {
                let Some(loaded) = load.reply(id, result, calls) else { return Ok(()) };
                let catalog = existing(loaded?)?;
                if let Some(failure) = failure.take().filter(|_| catalog.version == self.version) {
                    return Err(failure);
                }
                self.expire(now, catalog, calls);
            }
            Phase::Committing(commit, _) if commit.owns(id) && is_full(&result) && !self.was_full => {
                calls.warn(
                    "the store is full, so the expired points are deleted before they are unlisted"
                        .to_owned(),
                );
                (self.was_full, self.is_making_room) = (true, true);
                self.restart(None, calls)?;
            }
            Phase::Committing(commit, expired) => match commit.reply(id, result, calls).transpose()? {
                Some(Outcome::Committed(catalog)) => {
                    self.pruned.points_removed += *expired;
                    self.scan(&catalog, calls);
                }
                Some(Outcome::Lost) => self.restart(None, calls)?,
                None => {}
            },
            Phase::Scanning(scan) => scan.reply(id, result, calls),
            Phase::Sweeping(sweep) if sweep.deletes.owns(id) => {
                sweep.deletes.reply(id, result, calls, &mut |_, _, _| Ok(()))?;
            }
            Phase::Sweeping(sweep) => {
                let mut page = sweep.listing.reply(id, result)?;
                page.retain(|(object, _)| sweep.is_garbage(*object, self.version));
                self.pruned.objects_deleted += page.len() as u64;
                self.pruned.bytes_deleted += page.iter().map(|(_, bytes)| bytes).sum::<u64>();
                for garbage in page.chunks(DELETE_NAMES_MAX).filter(|_| !self.is_dry_run) {
                    let names = garbage.iter().map(|(object, _)| object.name()).collect();
                    sweep.deletes.push(0, StoreRequest::Delete { names }, calls);
                }
            }
            Phase::New | Phase::Ended(_) => {}
        }
        self.advance(calls)
    }

    fn advance(&mut self, calls: &mut Calls) -> Result<(), Failure> {
        if let Phase::Scanning(scan) = &mut self.phase {
            if let Some(failure) = scan.failure() {
                let failure = Failure(format!("no object was deleted: {failure}"));
                return self.restart(Some(failure), calls);
            }
            if let Some(live) = scan.finish() {
                let (listing, deletes) = (Listing::new(calls), StoreQueue::default());
                self.phase = Phase::Sweeping(Sweep { live: live.ids, listing, deletes, live_listed: 0 });
            }
        }
        if let Phase::Sweeping(sweep) = &mut self.phase
            && sweep.deletes.is_empty()
            && !sweep.listing.advance(calls)
        {
            if std::mem::take(&mut self.is_making_room) {
                return self.restart(None, calls);
            }
            self.phase = Phase::Ended(Some(Ok(self.pruned)));
        }
        Ok(())
    }

    fn expire(&mut self, now: Time, mut catalog: Catalog, calls: &mut Calls) {
        let oldest_ms = self.keep_ms.map_or(i64::MIN, |keep_ms| now.wall_ms.saturating_sub_unsigned(keep_ms));
        let (count, newest) = (catalog.points.len(), catalog.points.last().copied());
        // Any earlier point may be the last that has an importing topic whole.
        let is_importing = newest.is_some_and(|point| point.has_imports);
        catalog.points.retain(|point| point.time_ms >= oldest_ms || Some(*point) == newest || is_importing);
        if catalog.points.iter().rev().skip(1).any(|point| point.time_ms < oldest_ms) {
            calls.warn(
                "keeping expired restore points while a topic is being restored or migrated".to_owned(),
            );
        }
        let expired = count - catalog.points.len();
        if self.is_dry_run {
            self.pruned.points_removed = expired;
        }
        // A commit makes a running backup repeat its uncommitted uploads, so there is none without need.
        if self.is_dry_run || self.is_making_room || expired == 0 {
            self.scan(&catalog, calls);
        } else {
            self.phase = Phase::Committing(CommitCatalog::new(catalog, Vec::new(), calls), expired);
        }
    }

    fn scan(&mut self, catalog: &Catalog, calls: &mut Calls) {
        (self.version, self.pruned.points_kept) = (catalog.version, catalog.points.len());
        self.phase = Phase::Scanning(Scan::new(catalog, false, calls));
    }

    fn restart(&mut self, failure: Option<Failure>, calls: &mut Calls) -> Result<(), Failure> {
        self.restarts += 1;
        if self.restarts > RESTARTS_MAX {
            let fix = "use `ringlog backup create --keep`, or prune between backups";
            return Err(
                failure.unwrap_or_else(|| Failure::new("another command keeps changing the backup", fix))
            );
        }
        self.phase = Phase::Loading(LoadCatalog::new(calls), failure);
        Ok(())
    }
}

fn is_full(result: &CallResult) -> bool {
    matches!(result, Err(CallError::Store(error)) if error.kind == StoreErrorKind::Full)
}

impl Sweep {
    fn is_garbage(&mut self, object: ObjectId, committed: u64) -> bool {
        let is_live = self.live.contains(&object);
        self.live_listed += u64::from(is_live);
        !is_live && (object.version < committed || mutant::on(Mutant::CollectsCurrentVersion))
    }
}

impl Machine for Prune {
    type Output = Pruned;

    fn tick(&mut self, _: Time, calls: &mut Calls) {
        if matches!(self.phase, Phase::New) {
            self.phase = Phase::Loading(LoadCatalog::new(calls), None);
        }
    }

    fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        if let Err(failure) = self.handle(now, id, result, calls) {
            self.phase = Phase::Ended(Some(Err(failure)));
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn progress(&self) -> Progress {
        let deleted = self.pruned.objects_deleted;
        match &self.phase {
            Phase::Scanning(scan) => scan.progress(),
            Phase::Sweeping(sweep) => {
                counting("deleting", deleted + sweep.live_listed, deleted + sweep.live.len() as u64)
            }
            _ => counting("reading the catalog", 0, 0),
        }
    }

    fn result(&mut self) -> Option<Result<Pruned, Failure>> {
        if let Phase::Ended(result) = &mut self.phase { result.take() } else { None }
    }

    fn check(&self) {
        let Phase::Sweeping(sweep) = &self.phase else { return };
        assert!(!self.is_dry_run || sweep.deletes.is_empty(), "a dry run deletes objects");
        for request in sweep.deletes.requests() {
            let StoreRequest::Delete { names } = request else { panic!("a sweep only deletes") };
            for name in names {
                let is_garbage = ObjectId::parse(name.as_str()).is_some_and(|id| !sweep.live.contains(&id));
                assert!(is_garbage, "the live object {name} is deleted");
            }
        }
    }
}
