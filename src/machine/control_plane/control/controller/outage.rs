//! The first decision of a controller after an outage of the cluster.
//!
//! Replicas that leave an ISR one by one stay eligible only if they are among the last. After a power loss of all brokers, that
//! would be the broker that does not return. So a controller that follows an outage decides nothing until each ISR member has
//! sent a heartbeat, is registering again, or has timed out. The latter two kinds are then fenced together.
//!
//! That takes one session at most. A failover from one controller to the next does not wait.

use super::sessions::Sessions;
use crate::cluster::metadata::durability_mutant::{self as mutant, Mutant};
use crate::cluster::metadata::{Asked, Broker, Command, LevelState};
use crate::control_plane::control::context::Context;
use std::collections::{BTreeSet, VecDeque};

#[derive(Default)]
pub(crate) struct Outage {
    /// Since when this node has known no other leader.
    leaderless_since_ms: Option<u64>,
    /// The brokers that share an ISR with another. Empty unless the first decision is pending.
    members: BTreeSet<i32>,
}

impl Outage {
    pub fn on_leader(&mut self, cx: &Context, leader: Option<i32>) {
        match leader {
            None => _ = self.leaderless_since_ms.get_or_insert(cx.now_ms),
            Some(leader) if leader != cx.node_id() => self.leaderless_since_ms = None,
            Some(_) => {}
        }
    }

    /// The controller has become active.
    pub fn on_active(&mut self, cx: &Context) {
        let has_restarted =
            cx.image().broker(cx.node_id()).is_none_or(|me| me.incarnation != cx.config.incarnation);
        let lacked_quorum = self
            .leaderless_since_ms
            .take()
            .is_some_and(|ms| cx.now_ms >= ms + cx.config.quorum.broker_session_ms);
        self.members.clear();
        if (has_restarted || lacked_quorum) && !mutant::on(Mutant::FencedInTurn) {
            let isrs = cx.image().partitions().map(|(_, _, partition)| &partition.isr);
            self.members.extend(isrs.filter(|isr| isr.len() > 1).flatten());
        }
    }

    /// The brokers to fence before the next decision, with their epochs. `None` while the fate of one is unknown.
    pub fn take_failed(
        &mut self,
        cx: &Context,
        sessions: &Sessions,
        queue: &VecDeque<Asked>,
    ) -> Option<Vec<(i32, i64)>> {
        // No broker can register or be fenced before `--upgrade` has raised the level.
        if LevelState::of(cx.image()) == LevelState::TooOld {
            return Some(Vec::new());
        }
        let is_registering = |broker: &Broker| {
            queue.iter().any(|asked| {
                matches!(&asked.command, Command::RegisterBroker(new)
                    if (new.id, new.directory) == (broker.id, broker.directory) && new.start > broker.start)
            })
        };
        let mut failed = Vec::new();
        for broker in self.members.iter().filter_map(|id| cx.image().broker(*id)) {
            if is_registering(broker) || !sessions.is_alive(cx.now_ms, broker.id)? {
                failed.push((broker.id, broker.epoch));
            }
        }
        self.members.clear();
        Some(failed)
    }
}
