//! Moves leaderships back to the preferred replicas (`auto.leader.rebalance.enable`).

use super::sessions::Sessions;
use crate::cluster::config::BrokerConfig;
use crate::cluster::metadata::{Command, Reply, restore_preferred_leaders};
use crate::control_plane::control::context::Context;

/// How long replicas that have kept up may take to join their ISRs.
const REJOIN_MS: u64 = 3_000;

pub(crate) struct PreferredLeaders {
    next_check_ms: u64,
    /// The rest of the current elections. Each command is submitted after the previous one is applied.
    commands: Vec<Command>,
}

fn config(cx: &Context) -> BrokerConfig {
    cx.image().resolve_broker_config(cx.node_id(), &cx.config.settings)
}

impl PreferredLeaders {
    /// The first check is a whole interval away.
    pub(crate) fn new(cx: &Context) -> PreferredLeaders {
        let next_check_ms = cx.now_ms.saturating_add(config(cx).leader_check_interval_ms);
        PreferredLeaders { next_check_ms, commands: Vec::new() }
    }

    /// Makes the next tick check.
    pub(crate) fn check_soon(&mut self) {
        self.next_check_ms = 0;
    }

    /// Checks once a broker that is no longer demoted has rejoined its ISRs.
    pub(crate) fn check_after_rejoin(&mut self, cx: &Context) {
        self.next_check_ms = self.next_check_ms.min(cx.now_ms + REJOIN_MS);
    }

    /// Checks the leaders if that is due, and returns the first command.
    #[inline]
    pub(crate) fn tick(&mut self, cx: &Context, sessions: &Sessions) -> Option<Command> {
        if cx.now_ms < self.next_check_ms {
            return None;
        }
        let config = config(cx);
        self.next_check_ms = cx.now_ms.saturating_add(config.leader_check_interval_ms);
        if !config.auto_leader_rebalance {
            return None;
        }
        self.commands =
            restore_preferred_leaders(cx.image(), &sessions.reports(cx.now_ms, cx.image()).behind);
        self.commands.pop()
    }

    /// Handles the reply to any command of the controller's own, and returns the next election.
    pub(crate) fn on_reply(&mut self, reply: &Reply) -> Option<Command> {
        matches!(reply, Reply::Elected(_)).then(|| self.commands.pop())?
    }
}
