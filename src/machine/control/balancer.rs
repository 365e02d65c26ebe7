//! Commands that the active controller issues by itself to spread load. The one policy so far moves leaderships back to the
//! preferred replicas (`auto.leader.rebalance.enable`).
//!
//! A new policy belongs here. It plans from the image and from the load that brokers report in their sessions, and returns
//! ordinary commands. The balancer is created when the controller becomes active and dropped when it resigns, so a plan
//! never outlives the term in which it was made.

use super::context::Context;
use crate::machine::config::BrokerConfig;
use crate::machine::controller::Sessions;
use crate::machine::metadata::{Command, Reply, restore_preferred_leaders};

pub(super) struct Balancer {
    next_check_ms: u64,
    /// The rest of the current plan. Each command is submitted after the previous one is applied.
    plan: Vec<Command>,
}

fn config(cx: &Context) -> BrokerConfig {
    cx.image().broker_config(cx.node_id(), &cx.config.settings)
}

impl Balancer {
    /// The first check is a whole interval away.
    pub(super) fn new(cx: &Context) -> Balancer {
        let next_check_ms = cx.now_ms.saturating_add(config(cx).leader_check_interval_ms);
        Balancer { next_check_ms, plan: Vec::new() }
    }

    /// Makes a new plan if a check is due, and returns its first command.
    pub(super) fn tick(&mut self, cx: &Context, sessions: &Sessions) -> Option<Command> {
        if cx.now_ms < self.next_check_ms {
            return None;
        }
        let config = config(cx);
        self.next_check_ms = cx.now_ms.saturating_add(config.leader_check_interval_ms);
        if !config.auto_leader_rebalance {
            return None;
        }
        self.plan = restore_preferred_leaders(cx.image(), &sessions.reports(cx.now_ms, cx.image()).behind);
        self.plan.pop()
    }

    /// Handles the reply to any command of the controller's own, and returns the next command of the plan.
    pub(super) fn on_reply(&mut self, reply: &Reply) -> Option<Command> {
        matches!(reply, Reply::Elected(_)).then(|| self.plan.pop())?
    }
}
