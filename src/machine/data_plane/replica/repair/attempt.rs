//! The repair of one replica. An *attempt* patches each damaged offset in turn. If damage remains, it asks the replica from
//! which this one would copy to read everything that a truncation would remove. Only then may replication truncate.
//!
//! ```text
//! Idle --> Next <--> patch: steps, fetches, swap
//!           '--> free space --> verification --> Idle, until the next attempt
//! ```

use super::job::{Step, Work};
use super::{Context, RepairEvent};
use crate::data_plane::call::repair::{Purpose, RepairCall, Request, Response};
use crate::data_plane::partition::repair::{Remedy, truncation_start};
use crate::data_plane::replica::Host;
use ringlog_storage::PartitionKey;
use ringlog_storage::repair::mutant::{self, Mutant};
use ringlog_storage::repair::{Patch, PatchStatus};
use ringlog_storage::store::PartitionIx;
use std::ops::ControlFlow::{self, Break, Continue};
use std::ops::Range;

/// A request is sent this many times, at this interval.
const SENDS_MAX: u32 = 5;
const RESEND_MS: u64 = 1_000;
/// The pause after an attempt doubles from the first time to the second. New damage and a new ISR or leader end it.
const PAUSE_MS: (u64, u64) = (1_000, 600_000);
/// A verification stays valid at least this long, so that the controller can take the replica out of the ISR.
const VERIFIED_MS_MIN: u64 = 10_000;
/// A leader gives way if a patch takes longer, because its readers wait for it.
const PATCH_WAIT_MS_MAX: u64 = 10_000;

enum Stage {
    Idle {
        until_ms: u64,
    },
    /// Chooses the next damaged offset.
    Next,
    /// A job is in progress.
    Working,
    Stepped(Step),
    /// A fetch for the patch, or else a verification.
    Asking(Pending, Option<Box<Patch>>),
    Swapping(Box<Patch>),
}

struct Pending {
    request: Request,
    sends: u32,
    resend_ms: u64,
    response: Option<Response>,
}

/// `Break` waits for another input.
type Transition = ControlFlow<Stage, Stage>;

/// The batch that a patch needs.
#[derive(Default)]
struct Wanted {
    offset: i64,
    /// The running replicas that were not asked for it yet.
    donors: Vec<i32>,
    /// The replicas whose logs end before it.
    lacking: Vec<i32>,
    /// A replica was silent, or has sent batches.
    may_exist: bool,
    has_tried_relabel: bool,
}

#[derive(Default)]
struct Attempt {
    /// The partition epoch when it began.
    partition_epoch: i32,
    /// When a replica first sent a batch.
    received_ms: Option<u64>,
    /// The offsets that all running replicas have said they cannot read.
    without_copy: Vec<Range<i64>>,
    /// The damaged offsets that it has tried to patch.
    tried: Vec<i64>,
    wanted: Option<Wanted>,
    /// The first offset of the verification.
    from: i64,
    /// The broker that has completed it.
    verified_by: Option<i32>,
}

pub(super) struct Repair {
    ix: PartitionIx,
    key: PartitionKey,
    stage: Stage,
    attempt: Attempt,
    pause_ms: u64,
}

impl Repair {
    pub fn new(ix: PartitionIx, key: PartitionKey) -> Repair {
        Repair { ix, key, stage: Stage::Idle { until_ms: 0 }, attempt: Attempt::default(), pause_ms: 0 }
    }

    pub fn is_active(&self) -> bool {
        !matches!(self.stage, Stage::Idle { .. })
    }

    pub fn awaits(&self, request: &Request) -> bool {
        matches!(&self.stage, Stage::Asking(pending, _) if pending.request == *request)
    }

    pub fn on_response(&mut self, response: Response) {
        let Stage::Asking(pending, _) = &mut self.stage else { unreachable!("the response is awaited") };
        pending.response = Some(response);
    }

    pub fn on_job(&mut self, step: Step) {
        assert!(matches!(self.stage, Stage::Working), "a job has one output");
        self.stage = Stage::Stepped(step);
    }

    /// Goes as far as it can. Returns false once the repair is over.
    pub fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>, may_begin: bool) -> bool {
        let ix = self.ix;
        if cx.find(&self.key) == Some(ix) && self.blocks_clients(cx) {
            cx.set_remedy(ix, Remedy::HandOver);
        }
        while !matches!(self.stage, Stage::Working) {
            if cx.find(&self.key) != Some(ix) {
                return false;
            }
            if cx.store().is_truncating(ix) || cx.store().is_swapping(ix) {
                break;
            }
            let log = cx.store().start_offset(ix)..cx.store().end_offset(ix);
            cx.retain_damage(ix, |offset| log.contains(offset));
            let damaged = cx.damaged_offsets(ix);
            let Some(&first) = damaged.first() else { return false };
            let untried = damaged.into_iter().find(|offset| !self.attempt.tried.contains(offset));
            let transition = match std::mem::replace(&mut self.stage, Stage::Working) {
                Stage::Idle { until_ms } if may_begin => self.begin_if_due(cx, until_ms, untried.is_some()),
                stage @ (Stage::Idle { .. } | Stage::Working) => Break(stage),
                Stage::Next => self.next(cx, untried),
                Stage::Stepped(Step::Patch(patch)) => self.continue_patch(cx, patch),
                Stage::Stepped(Step::Measured(offsets)) => {
                    self.attempt.without_copy.push(offsets);
                    Continue(Stage::Next)
                }
                Stage::Stepped(Step::FreeSpace(bytes)) => self.begin_verification(cx, first, bytes),
                Stage::Asking(pending, patch) => self.await_response(cx, pending, patch),
                Stage::Swapping(patch) => self.on_swapped(cx, &patch),
            };
            let waits = transition.is_break();
            let (Break(stage) | Continue(stage)) = transition;
            self.stage = stage;
            if waits {
                break;
            }
        }
        true
    }

    fn blocks_clients<H: Host>(&self, cx: &mut Context<'_, H>) -> bool {
        let is_slow = self.attempt.received_ms.is_some_and(|ms| cx.now.ms() >= ms + PATCH_WAIT_MS_MAX);
        self.attempt.verified_by.is_none()
            && (cx.store().is_offline(self.ix) || (is_slow && self.is_active()))
    }

    fn begin_if_due<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        until_ms: u64,
        has_new_damage: bool,
    ) -> Transition {
        let partition_epoch = cx.record(&self.key).map_or(0, |record| record.partition_epoch);
        let is_outdated = match self.attempt.verified_by {
            Some(node) => cx.source(&self.key) != Some(node),
            None => partition_epoch != self.attempt.partition_epoch,
        };
        if cx.now.ms() >= until_ms {
            self.pause_ms = (2 * self.pause_ms).clamp(PAUSE_MS.0, PAUSE_MS.1);
        } else if !is_outdated && !has_new_damage {
            return Break(Stage::Idle { until_ms });
        }
        self.attempt = Attempt { partition_epoch, ..Attempt::default() };
        cx.set_remedy(self.ix, Remedy::Wait);
        Continue(Stage::Next)
    }

    fn next<H: Host>(&mut self, cx: &mut Context<'_, H>, untried: Option<i64>) -> Transition {
        let Some(offset) = untried else { return self.work(cx, Work::FreeSpace(self.ix)) };
        // Replication resumes an offline log only after a truncation.
        if cx.store().is_offline(self.ix) || mutant::on(Mutant::NeverPatches) {
            self.attempt.tried.push(offset);
            return self.hand_over(cx);
        }
        let shard = cx.address().shard;
        let Some(patch) = cx.store().begin_patch(self.ix, offset, shard) else { return Break(Stage::Next) };
        self.attempt.tried.push(offset);
        self.attempt.wanted = None;
        self.work(cx, Work::Patch(self.ix, Box::new(patch)))
    }

    fn work<H: Host>(&self, cx: &mut Context<'_, H>, work: Work) -> Transition {
        let volume = cx.store().volume_of(self.ix);
        cx.start(volume, work);
        Break(Stage::Working)
    }

    /// No patch is possible, but another replica may serve the records.
    fn hand_over<H: Host>(&self, cx: &mut Context<'_, H>) -> Transition {
        cx.set_remedy(self.ix, Remedy::HandOver);
        Continue(Stage::Next)
    }

    fn continue_patch<H: Host>(&mut self, cx: &mut Context<'_, H>, patch: Box<Patch>) -> Transition {
        if !cx.store().is_patch_current(self.ix, &patch) {
            self.attempt.tried.pop();
            return Continue(Stage::Next);
        }
        match *patch.status() {
            PatchStatus::Running => self.work(cx, Work::Patch(self.ix, patch)),
            PatchStatus::NeedsBatch(offset) => self.fetch(cx, patch, offset),
            PatchStatus::Patched if cx.store().swap_patch(self.ix, &patch) => Break(Stage::Swapping(patch)),
            PatchStatus::Patched => Break(Stage::Stepped(Step::Patch(patch))),
            PatchStatus::Failed(ref cause) => {
                cx.log(self.ix, RepairEvent::Blocked(cause.clone()));
                self.hand_over(cx)
            }
            PatchStatus::Unchanged => match (&self.attempt.wanted, patch.verified().start) {
                (&Some(Wanted { offset, may_exist: false, .. }), first) => {
                    let offset = offset.max(first);
                    let Some((read, _)) = cx.store().plan_file_read(self.ix, offset) else {
                        return Continue(Stage::Next);
                    };
                    self.work(cx, Work::Measure(self.ix, Box::new(read), offset))
                }
                // A replica is silent, its batches differ, or the damage is not in the segment.
                _ => self.hand_over(cx),
            },
        }
    }

    /// Asks the next replica for a batch.
    fn fetch<H: Host>(&mut self, cx: &mut Context<'_, H>, mut patch: Box<Patch>, offset: i64) -> Transition {
        self.attempt.wanted.take_if(|wanted| wanted.offset != offset);
        let new = || Wanted { offset, donors: cx.peers(&self.key), ..Wanted::default() };
        let wanted = self.attempt.wanted.get_or_insert_with(new);
        let Some(node) = wanted.donors.pop() else {
            // A replica that is down, silent or cannot read now may have other records at this offset.
            let is_only_copy = cx.others(&self.key).all(|node| wanted.lacking.contains(&node));
            if is_only_copy && !std::mem::replace(&mut wanted.has_tried_relabel, true) {
                patch.relabel();
            } else {
                patch.finish();
            }
            return self.work(cx, Work::Patch(self.ix, patch));
        };
        // One batch at first, and more as the damage turns out to be large.
        let purpose = Purpose::Fetch { max_bytes: patch.replaced_bytes() };
        Continue(Stage::Asking(self.ask(cx, node, offset, purpose), Some(patch)))
    }

    fn ask<H: Host>(&self, cx: &Context<'_, H>, node: i32, offset: i64, purpose: Purpose) -> Pending {
        Pending {
            request: cx.request(node, self.key, offset, purpose),
            sends: 0,
            resend_ms: 0,
            response: None,
        }
    }

    fn await_response<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        mut pending: Pending,
        patch: Option<Box<Patch>>,
    ) -> Transition {
        let (Request { node, offset, .. }, is_due) = (pending.request, cx.now.ms() >= pending.resend_ms);
        if pending.response.is_none() && !(is_due && pending.sends == SENDS_MAX) {
            if is_due {
                (pending.sends, pending.resend_ms) = (pending.sends + 1, cx.now.ms() + RESEND_MS);
                cx.send(RepairCall::Request(pending.request));
            }
            return Break(Stage::Asking(pending, patch));
        }
        match (&pending.response, &mut self.attempt.wanted) {
            (Some(Response::Unavailable), _) if patch.is_none() => self.log_missing(cx),
            (Some(Response::Unavailable), _) | (_, None) => {}
            (Some(Response::Batches(batches)), Some(wanted)) if batches.is_empty() => {
                wanted.lacking.push(node)
            }
            (_, Some(wanted)) => wanted.may_exist = true,
        }
        match (pending.response, patch) {
            (Some(Response::Batches(batches)), Some(mut patch)) if !batches.is_empty() => {
                self.attempt.received_ms.get_or_insert(cx.now.ms());
                patch.donate(batches.into());
                self.continue_patch(cx, patch)
            }
            (_, Some(patch)) => self.continue_patch(cx, patch),
            (Some(Response::Verified(end)), None) if end > offset => self.verify_from(cx, node, end),
            (_, None) => {
                self.pause(cx, format!("broker {node} has not confirmed that it can read offset {offset}"))
            }
        }
    }

    fn on_swapped<H: Host>(&mut self, cx: &mut Context<'_, H>, patch: &Patch) -> Transition {
        if cx.store().is_patch_current(self.ix, patch) {
            return self.hand_over(cx);
        }
        let verified = patch.verified();
        if self.attempt.wanted.as_ref().is_some_and(|wanted| wanted.offset == verified.end) {
            cx.add_damage(self.ix, verified.end);
        }
        cx.retain_damage(self.ix, |offset| !verified.contains(offset));
        self.attempt.tried.retain(|offset| !verified.contains(offset));
        cx.log(self.ix, RepairEvent::Patched { offset: verified.start, bytes: patch.replaced_bytes() });
        Continue(Stage::Next)
    }

    fn begin_verification<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        first: i64,
        free_bytes: u64,
    ) -> Transition {
        let Some(node) = cx.source(&self.key) else {
            self.log_missing(cx);
            return self.pause(cx, "no other replica is in sync".to_owned());
        };
        // A compacted log that ends below its leader's purge offset starts over.
        let first = if cx.is_compacted(self.ix) { 0 } else { first };
        let from = truncation_start(cx.store(), self.ix, first);
        let bytes = cx.store().bytes_from(self.ix, from);
        if free_bytes < bytes {
            return self
                .pause(cx, format!("a second copy of the log needs {bytes} bytes of free disk space"));
        }
        self.attempt.from = from;
        self.verify_from(cx, node, from)
    }

    fn verify_from<H: Host>(&mut self, cx: &mut Context<'_, H>, node: i32, offset: i64) -> Transition {
        if offset < cx.store().end_offset(self.ix) && !mutant::on(Mutant::TruncatesUnverified) {
            return Continue(Stage::Asking(self.ask(cx, node, offset, Purpose::Verify), None));
        }
        self.attempt.verified_by = Some(node);
        cx.log(self.ix, RepairEvent::Verified { offset: self.attempt.from, node });
        cx.set_remedy(self.ix, Remedy::Truncate { node, from: self.attempt.from });
        Break(Stage::Idle { until_ms: cx.now.ms() + self.pause_ms.max(VERIFIED_MS_MIN) })
    }

    /// The message advises to delete records, so it comes only once a copy has failed too: the archive may have them.
    fn log_missing<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        self.attempt.without_copy.drain(..).for_each(|offsets| cx.log(self.ix, RepairEvent::NoCopy(offsets)));
    }

    fn pause<H: Host>(&self, cx: &mut Context<'_, H>, cause: String) -> Transition {
        cx.log(self.ix, RepairEvent::Blocked(cause));
        Break(Stage::Idle { until_ms: cx.now.ms() + self.pause_ms })
    }
}
