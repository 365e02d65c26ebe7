//! Delays a change of leader until the successor has the previous leader's whole log, so that `acks=1` loses nothing.
//!
//! The previous leader accepts no more appends, but replicates until its successor has reported the log end. It then refuses
//! its followers. The successor follows it until that refusal. For replication this is the same as an image that arrives
//! late, so it is always safe. Neither waits if the previous leader is fenced.

use super::action::{Action, Actions, Role};
use super::following::Stage;
use super::replication::{Place, Replication};
use crate::cluster::metadata::Image;
use crate::cluster::metadata::durability_mutant::{self as mutant, Mutant};
use ringlog_storage::store::PartitionIx;
use std::collections::BTreeMap;

/// The longest wait. The partition accepts no records meanwhile.
const WAIT_MS_MAX: u64 = 500;

#[derive(Debug, Default)]
pub(crate) struct Handovers {
    /// The deadline and the successor of each partition whose new role waits.
    waiting: BTreeMap<PartitionIx, (u64, i32)>,
}

impl Handovers {
    /// Whether a replica keeps its role for now. [`Action::Reassign`] follows then.
    pub fn delays(
        &mut self,
        now_ms: u64,
        ix: PartitionIx,
        role: Role<'_>,
        image: &Image,
        replication: &Replication,
    ) -> bool {
        let deadline_ms =
            self.waiting.remove(&ix).map_or(now_ms + WAIT_MS_MAX, |(deadline_ms, _)| deadline_ms);
        let replica = &replication.replicas[&ix];
        let previous = match (&replica.place, role) {
            _ if mutant::on(Mutant::HandsOverAtOnce) => return false,
            (Place::Leading(_), Role::Follower { .. } | Role::Removed) => replication.me,
            (Place::Following(following), Role::Leader { .. }) => following.leader.node,
            _ => return false,
        };
        let successor = image.partition(replica.key.topic, replica.key.partition).and_then(|it| it.leader);
        let successor = successor.filter(|id| {
            now_ms < deadline_ms && image.is_active(previous) && is_copying(replication, ix, *id)
        });
        self.waiting.extend(successor.map(|id| (ix, (deadline_ms, id))));
        successor.is_some()
    }

    #[inline]
    pub fn poll(&mut self, now_ms: u64, replication: &Replication, out: &mut Actions) {
        for (ix, (deadline_ms, successor)) in &self.waiting {
            if now_ms >= *deadline_ms || !is_copying(replication, *ix, *successor) {
                out.push(Action::Reassign(*ix));
            }
        }
    }

    pub fn on_closed(&mut self, ix: PartitionIx) {
        self.waiting.remove(&ix);
    }

    pub fn contains(&self, ix: PartitionIx) -> bool {
        self.waiting.contains_key(&ix)
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

/// Whether the successor is connected to the previous leader, and may lack some of its records.
fn is_copying(replication: &Replication, ix: PartitionIx, successor: i32) -> bool {
    match &replication.replicas[&ix].place {
        Place::Leading(led) => {
            led.leads.is_behind(successor)
                && led
                    .followers
                    .iter()
                    .any(|(connection, _)| replication.sources[connection].node == successor)
        }
        Place::Following(following) => matches!(following.stage, Stage::Follows(_)),
        Place::Idle => false,
    }
}
