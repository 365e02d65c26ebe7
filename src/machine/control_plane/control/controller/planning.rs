//! When the active controller plans, and the job that does so on a worker thread.

use super::queries::Sender;
use crate::cluster::metadata::sharding::ShardMove;
use crate::control_plane::balance::{
    self, Blocked, Overloaded, PlanSummary, PlannedMoves, Presence, Situation,
};
use crate::control_plane::control::Effect;
use crate::control_plane::control::context::Context;

/// The shortest pause between two plans. A plan that takes longer is followed by a pause of its own length.
const PAUSE_MS_MIN: u64 = 100;

/// Work for [`Effect::Plan`].
#[derive(Debug)]
pub struct PlanJob {
    situation: Situation,
    term: u64,
    purpose: Purpose,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Act { generation: u64 },
    DryRun(Sender),
}

/// The result of a [`PlanJob`].
#[derive(Debug)]
pub struct Planned {
    pub(crate) term: u64,
    pub(crate) outcome: Outcome,
}

#[derive(Debug)]
pub(crate) enum Outcome {
    Act(Actions, Box<Outlook>),
    DryRun(Sender, PlanSummary),
}

/// What a plan asks to be done now.
#[derive(Debug)]
pub(crate) struct Actions {
    /// The plan is void once an operator has changed anything since.
    pub generation: u64,
    pub moves: PlannedMoves,
    pub shard_moves: Vec<ShardMove>,
}

/// What is kept of the last plan.
#[derive(Debug, Default)]
pub(crate) struct Outlook {
    /// The steps that have not started, and their bytes.
    pub steps: u64,
    pub bytes: u64,
    /// The moves between directories that are in progress or about to start.
    pub directory_moves: u64,
    pub blocked: Blocked,
    pub imbalance: [u64; 2],
    pub overloaded: Overloaded,
    /// Whether it was made while a broker had just started.
    pub has_new_brokers: bool,
}

impl PlanJob {
    /// Plans.
    #[must_use]
    pub fn run(self) -> Planned {
        let plan = balance::plan(&self.situation);
        let outcome = match self.purpose {
            Purpose::DryRun(sender) => Outcome::DryRun(sender, plan.summary()),
            Purpose::Act { generation } => {
                let all = || plan.ready.iter().chain(&plan.queued);
                let (steps, bytes) = (all().count() as u64, all().map(|step| step.bytes).sum());
                let ends_rebalance = self.situation.is_requested && plan.is_finished();
                let has_new_brokers = self.situation.brokers.values().any(|it| it.presence == Presence::New);
                let balance::Plan {
                    ready,
                    directory_steps,
                    directory_moves,
                    resized_topics,
                    shard_moves,
                    blocked,
                    imbalance,
                    overloaded,
                    ..
                } = plan;
                let moves = PlannedMoves { steps: ready, directory_steps, resized_topics, ends_rebalance };
                Outcome::Act(
                    Actions { generation, moves, shard_moves },
                    Box::new(Outlook {
                        steps,
                        bytes,
                        directory_moves,
                        blocked,
                        imbalance,
                        overloaded,
                        has_new_brokers,
                    }),
                )
            }
        };
        Planned { term: self.term, outcome }
    }
}

#[derive(Default)]
pub(crate) struct Planning {
    /// Counts the operator's changes.
    pub generation: u64,
    /// The generation of `outlook`, once there is one.
    planned_generation: Option<u64>,
    pub outlook: Outlook,
    /// Whether an input has changed since the last plan began.
    pub is_stale: bool,
    pub has_dry_run: bool,
    /// When the running job began.
    running_since_ms: Option<u64>,
    ended_ms: u64,
    pause_ms: u64,
}

impl Planning {
    /// Whether the next plan is due. Without a change, that is after `interval_ms`.
    pub(crate) fn is_due(&self, now_ms: u64, interval_ms: u64) -> bool {
        let wait_ms = if self.is_stale || !self.is_current() { self.pause_ms } else { interval_ms };
        self.running_since_ms.is_none() && now_ms >= self.ended_ms + wait_ms
    }

    /// Whether the outlook follows from the operator's last change.
    pub(crate) fn is_current(&self) -> bool {
        self.planned_generation == Some(self.generation)
    }

    pub(crate) fn begin(&mut self, cx: &mut Context, situation: Situation) {
        (self.is_stale, self.running_since_ms) = (false, Some(cx.now_ms));
        start(cx, situation, Purpose::Act { generation: self.generation });
    }

    pub(crate) fn begin_dry_run(&mut self, cx: &mut Context, situation: Situation, sender: Sender) {
        self.has_dry_run = true;
        start(cx, situation, Purpose::DryRun(sender));
    }

    pub(crate) fn end(&mut self, now_ms: u64, generation: u64, outlook: Outlook) {
        let began_ms = self.running_since_ms.take().expect("a job was running");
        (self.ended_ms, self.pause_ms) = (now_ms, (now_ms - began_ms).max(PAUSE_MS_MIN));
        (self.planned_generation, self.outlook) = (Some(generation), outlook);
    }
}

fn start(cx: &mut Context, situation: Situation, purpose: Purpose) {
    let term = cx.consensus.role().term;
    cx.emit(Effect::Plan(Box::new(PlanJob { situation, term, purpose })));
}
