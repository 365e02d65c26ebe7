//! The way from the newest commit to one new restore point.
//!
//! ```text
//! catalog -> newest point -> progress -> metadata -> survey -> cut -> confirm -> copy up to the cut -> commit
//!                                         ^    ^        |
//!                     after any problem --+    +- copy -+ while far behind
//! ```

use super::copies::{Copies, failure};
use super::cut::Cut;
use super::leases::Leases;
use super::pass::Pass;
use super::save::{Base, Save, abort_for};
use super::{Created, Options};
use crate::backup::catalog::{Catalog, LoadCatalog, LoadPoint, Point};
use crate::contract::{Call, CallId, CallResult, Calls, Failure, Progress, Reply, Request, RetryTimer, Unit};
use ringlog_machine::base::time::Time;
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::data_plane::export::{self, Action, Metadata, Response};
use std::collections::{BTreeMap, BTreeSet};

/// A progress commit drains the uploads, so the interval doubles this many times.
const COMMIT_INTERVAL_DOUBLINGS: u32 = 5;

/// Why a round ended without a point.
#[derive(Debug)]
pub(super) enum Abort {
    /// Another writer has committed first.
    Lost,
    /// A file of the base is missing or damaged. That is harmless if the base is outdated.
    Unreadable(Failure),
    Failed(Failure),
}

impl From<Failure> for Abort {
    fn from(failure: Failure) -> Abort {
        Abort::Failed(failure)
    }
}

#[derive(Debug)]
enum Step {
    Catalog(LoadCatalog),
    /// Only with `--topic`. The progress cannot stand in for it, because an interrupted run may have had other topics.
    Newest(LoadPoint),
    Progress(LoadPoint),
    /// The next attempt starts at this time.
    Wait(u64),
    Metadata(CallId),
    Survey(BTreeMap<CallId, Vec<usize>>),
    Cut(Cut),
    Confirm(CallId),
    Copy(Pass),
    Commit,
}

#[derive(Debug)]
pub(super) struct Round {
    options: Options,
    step: Step,
    base: Base,
    copies: Copies,
    leases: Leases,
    /// The commit in progress. The step waits for it.
    save: Option<Save>,
    backoff: RetryTimer,
    /// How far behind the previous survey was.
    behind_bytes: u64,
    cut_ms: i64,
    pass_start_ms: u64,
    /// The record bytes of the finished passes.
    copied_bytes: u64,
    uploaded_bytes: u64,
    /// The time of the last commit, and `uploaded_bytes` then.
    last_commit: (u64, u64),
    pub commits: u32,

    /// Each is reported once, although attempts repeat.
    warnings: BTreeSet<String>,
}

impl Round {
    pub fn new(now: Time, options: Options, calls: &mut Calls) -> Round {
        Round {
            step: Step::Catalog(LoadCatalog::new(calls)),
            base: Base::default(),
            copies: Copies::default(),
            leases: Leases::new(now, options.limits.lease_ms, calls),
            save: None,
            backoff: RetryTimer::default(),
            behind_bytes: u64::MAX,
            cut_ms: 0,
            pass_start_ms: 0,
            copied_bytes: 0,
            uploaded_bytes: 0,
            last_commit: (now.ms(), 0),
            commits: 0,

            warnings: BTreeSet::new(),
            options,
        }
    }

    pub fn catalog(&self) -> &Catalog {
        &self.base.catalog
    }

    pub fn has_skipped(&self) -> bool {
        self.copies.has_skipped
    }

    pub fn next_deadline(&self) -> Option<u64> {
        match &self.step {
            Step::Wait(due_ms) => Some(*due_ms),
            Step::Copy(pass) if pass.has_filled() => Some(0),
            Step::Copy(_) => Some(self.leases.renewal_ms),
            _ => None,
        }
    }

    pub fn progress(&self) -> Progress {
        let (phase, done) = match &self.step {
            Step::Catalog(_) | Step::Newest(_) | Step::Progress(_) => ("reading the backup", 0),
            Step::Copy(pass) => ("copying", self.copied_bytes + pass.copied_bytes),
            Step::Commit => ("committing", self.copied_bytes),
            _ => ("reading offsets", self.copied_bytes),
        };
        let total = done.saturating_add(self.copies.remaining_bytes());
        Progress { phase, unit: Unit::Bytes, done, total, bytes: self.uploaded_bytes }
    }

    pub fn tick(&mut self, now: Time, calls: &mut Calls) -> Result<Option<Created>, Abort> {
        if let Step::Copy(pass) = &mut self.step {
            self.uploaded_bytes += pass.upload(self.base.catalog.version, &mut self.copies, calls);
            self.leases.renew(now, &self.copies, calls);
        }
        self.advance(now, calls)
    }

    pub fn reply(
        &mut self,
        now: Time,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<Option<Created>, Abort> {
        match (&mut self.save, &mut self.step) {
            (Some(save), _) => save.reply(id, result, &mut self.base, &mut self.copies, calls)?,
            (_, Step::Catalog(load)) => {
                if let Some(catalog) = load.reply(id, result, calls) {
                    self.base.catalog = catalog?;
                    self.step = match self.base.catalog.points.last() {
                        Some(newest) if !self.options.selection.is_all() => {
                            Step::Newest(LoadPoint::new(newest.root, calls))
                        }
                        _ => self.load_progress(calls),
                    };
                }
            }
            (_, Step::Newest(load)) => {
                let abort = abort_for(&result);
                if let Some(loaded) = load.reply(id, result, calls) {
                    match loaded.map_err(abort) {
                        Ok((point, _)) => self.check_selection(&point)?,
                        // `--full` is the way to continue a damaged backup.
                        Err(Abort::Unreadable(_)) if self.options.is_full => {}
                        Err(abort) => return Err(abort),
                    }
                    self.step = self.load_progress(calls);
                }
            }
            (_, Step::Progress(load)) => {
                let abort = abort_for(&result);
                if let Some((point, parts)) = load.reply(id, result, calls).transpose().map_err(abort)? {
                    (self.copies, self.base.parts, self.step) = (Copies::new(point), parts, Step::Wait(0));
                }
            }
            (_, Step::Metadata(call)) if *call == id => {
                let metadata = self.select(result, calls)?;
                self.copies.update(metadata);
                let surveyed = self.copies.select(|_| self.copies.problem.is_none());
                self.step = Step::Survey(self.copies.send(Action::Cut, &surveyed, calls));
            }
            (_, Step::Survey(pending)) => {
                if let Some(surveyed) = pending.remove(&id) {
                    for (copy, exported) in self.copies.receive(&surveyed, result)? {
                        self.copies.list[copy].survey(exported.log);
                    }
                }
            }
            (_, Step::Cut(cut)) => cut.reply(id, result, &mut self.copies)?,
            (_, Step::Confirm(call)) if *call == id => {
                let metadata = self.select(result, calls)?;
                self.copies.confirm(metadata);
                self.step = self.start_pass(now, true);
            }
            (_, Step::Copy(pass)) => pass.reply(id, result, &mut self.copies, calls)?,
            _ => {}
        }
        self.advance(now, calls)
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        let Step::Copy(pass) = &self.step else { return };
        pass.check();
        for copy in &self.copies.list {
            let is_contiguous = copy.objects.is_sorted_by(|one, next| one.offsets.end == next.offsets.start);
            assert!(is_contiguous, "the objects of {} are not contiguous", self.copies.name(copy));
        }
    }

    /// Pruning keeps the newest point, so a narrower one would let the last copy of the other topics expire.
    fn check_selection(&self, newest: &Point) -> Result<(), Failure> {
        let mut names = newest.topics.iter().map(|topic| &topic.name);
        names.find(|name| !is_internal(name) && !self.options.selection.matches(name)).map_or(
            Ok(()),
            |name| {
                let cause = format!("--topic leaves out {name}, which the newest restore point has");
                Err(Failure::new(cause, "select it too, or give this selection its own URL"))
            },
        )
    }

    fn load_progress(&self, calls: &mut Calls) -> Step {
        let progress = self.base.catalog.progress.filter(|_| !self.options.is_full);
        progress.map_or(Step::Wait(0), |root| Step::Progress(LoadPoint::new(root, calls)))
    }

    fn advance(&mut self, now: Time, calls: &mut Calls) -> Result<Option<Created>, Abort> {
        if let Some(save) = self.save.take_if(|save| save.is_committed) {
            self.uploaded_bytes += save.uploaded_bytes;
            self.last_commit = (now.ms(), self.uploaded_bytes);
            self.commits += 1;
            if matches!(self.step, Step::Commit) {
                return Ok(Some(self.created(calls)));
            }
        }
        while self.save.is_none() && self.run_step(now, calls) {
            self.step = self.next_step(now, calls)?;
        }
        if let Some(save) = &mut self.save {
            save.advance(&mut self.base, &mut self.copies, calls);
        }
        Ok(None)
    }

    /// Returns whether the step has ended.
    fn run_step(&mut self, now: Time, calls: &mut Calls) -> bool {
        let is_commit_due = self.is_commit_due(now);
        match &mut self.step {
            Step::Wait(due_ms) => *due_ms <= now.ms(),
            Step::Survey(pending) => pending.is_empty(),
            Step::Cut(cut) => cut.advance(&mut self.copies, calls),
            Step::Copy(pass) => {
                if !is_commit_due {
                    pass.advance(&self.copies, calls);
                } else if pass.is_idle() && pass.has_waiting() {
                    self.save = Some(Save::new(None));
                }
                pass.is_idle() && self.save.is_none()
            }
            _ => false,
        }
    }

    fn next_step(&mut self, now: Time, calls: &mut Calls) -> Result<Step, Failure> {
        if let Step::Copy(pass) = &self.step {
            self.leases.end(&self.copies, calls);
            self.copied_bytes += pass.copied_bytes;
            // Problems with a long copy between them are unrelated.
            let is_long = now.ms() - self.pass_start_ms >= calls.retry_timeout_ms() / 2;
            if is_long && pass.copied_bytes > self.options.limits.memory_bytes as u64 {
                self.backoff.reset();
            }
        }
        if let Some(problem) = self.copies.problem.take() {
            return self.retry(now, &problem, calls);
        }
        Ok(match &self.step {
            Step::Survey(_) => {
                let behind = self.copies.remaining_bytes();
                let is_gaining = behind < std::mem::replace(&mut self.behind_bytes, behind) / 4 * 3;
                self.leases = Leases::new(now, self.options.limits.lease_ms, calls);
                if is_gaining && behind > self.options.limits.memory_bytes as u64 {
                    self.start_pass(now, false)
                } else {
                    Step::Cut(Cut::new(self.leases.take_all(&self.copies, calls), calls.random()))
                }
            }
            Step::Cut(_) => {
                self.cut_ms = now.wall_ms;
                Step::Confirm(read_metadata(calls))
            }
            Step::Copy(pass) if pass.is_cut => {
                assert!(self.copies.list.iter().all(|copy| copy.is_finished()), "the cut is copied");
                self.save = Some(Save::new(Some(self.cut_ms)));
                Step::Commit
            }
            _ => Step::Metadata(read_metadata(calls)),
        })
    }

    fn start_pass(&mut self, now: Time, is_cut: bool) -> Step {
        self.pass_start_ms = now.ms();
        Step::Copy(Pass::new(&self.copies, is_cut, self.options.limits))
    }

    fn retry(&mut self, now: Time, problem: &str, calls: &mut Calls) -> Result<Step, Failure> {
        self.leases.end(&self.copies, calls);
        self.behind_bytes = u64::MAX;
        if let Some(due_ms) = self.backoff.fail(now, calls.retry_timeout_ms()) {
            return Ok(Step::Wait(due_ms));
        }
        if !self.options.allow_partial {
            let fix = "check `ringlog cluster status`, wait longer with --timeout, or use --allow-partial";
            return Err(Failure::new(problem, fix));
        }
        calls.warn(format!("{problem}; the restore point will not be atomic"));
        self.copies.is_partial = true;
        Ok(Step::Wait(0))
    }

    fn is_commit_due(&self, now: Time) -> bool {
        let (limits, (committed_ms, committed_bytes)) = (self.options.limits, self.last_commit);
        let interval_ms =
            limits.commit_interval_ms.saturating_mul(1 << self.commits.min(COMMIT_INTERVAL_DOUBLINGS));
        let bytes = limits.commit_bytes_per_partition * self.copies.list.len() as u64;
        now.ms() - committed_ms >= interval_ms && self.uploaded_bytes - committed_bytes > bytes
    }

    /// Checks the cluster's identity, and keeps the selected and the internal topics.
    fn select(&mut self, result: CallResult, calls: &mut Calls) -> Result<Metadata, Failure> {
        let mut metadata = match result {
            Ok(Reply::Export(Response::Metadata(metadata))) => *metadata,
            other => return Err(failure("read the cluster's metadata", other)),
        };
        let (owner, Options { selection, allow_partial, .. }) =
            (&mut self.base.catalog.cluster_id, &self.options);
        if owner.is_empty() {
            owner.clone_from(&metadata.cluster_id);
        } else if *owner != metadata.cluster_id {
            let cause = format!("the backup belongs to cluster {owner:?}, not to {:?}", metadata.cluster_id);
            return Err(Failure::new(cause, "give each cluster its own URL"));
        }
        let mut warn = |message: String| {
            if self.warnings.insert(message.clone()) {
                calls.warn(message);
            }
        };
        metadata.topics.retain(|topic| is_internal(&topic.name) || selection.matches(&topic.name));
        let mut names =
            metadata.topics.iter().map(|topic| topic.name.as_str()).filter(|name| !is_internal(name));
        if let Some(pattern) = selection.unmatched(names.clone()) {
            let cause = format!("no topic matches `{pattern}`");
            names.next().ok_or_else(|| Failure::new(&cause, "see `ringlog topic list`"))?;
            warn(cause);
        }
        self.copies.has_skipped = !allow_partial && metadata.topics.iter().any(|topic| topic.is_importing);
        if self.copies.has_skipped
            && metadata.topics.iter().all(|it| it.is_importing || is_internal(&it.name))
        {
            let fix = "use --allow-partial for a restore point that is not atomic";
            return Err(Failure::new("all selected topics are being migrated or restored", fix));
        }
        for topic in metadata.topics.extract_if(.., |topic| topic.is_importing && !allow_partial) {
            warn(format!(
                "skipping {}, which is being migrated or restored (--allow-partial includes it)",
                topic.name
            ));
        }
        Ok(metadata)
    }

    fn created(&self, calls: &mut Calls) -> Created {
        let copies = &self.copies;
        let missed = copies.select(|copy| copy.has_missed_records && !copies.holds_offsets(copy));
        if let Some((&first, others)) = missed.split_first() {
            let others =
                if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            let name = copies.name(&copies.list[first]);
            calls.warn(format!(
                "records were deleted before any backup copied them, in partition {name}{others}"
            ));
        }
        let stale = copies.list.iter().filter(|copy| copy.stored.is_stale);
        Created {
            point: *self.base.catalog.points.last().expect("a point was committed"),
            copied_bytes: self.copied_bytes,
            uploaded_bytes: self.uploaded_bytes,
            stale_partitions: stale.map(|copy| copies.name(copy)).collect(),
        }
    }
}

fn read_metadata(calls: &mut Calls) -> CallId {
    calls.send_retrying(Call::source(Request::Export { node: None, request: export::Request::Metadata }))
}
