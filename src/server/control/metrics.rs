//! The Raft and cluster metrics. Only the control executor writes them.

use crate::clock::{monotonic_ns, monotonic_us};
use crate::telemetry::cluster::ClusterCounters;
use ringlog_api::table::{FAILOVER_SLOT, METADATA_SLOT, RAFT_SLOT};
use ringlog_machine::base::latency::{Stage, TICK_NS, Trace};
use ringlog_machine::control_plane::consensus::{Part, PeerStatus, Persist, Proposed, Role, Status};
use ringlog_machine::control_plane::control::{ControlNode, Event, Token};
use ringlog_machine::control_plane::control::{Failover, LogFigures};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// How often the gauges that are costly to compute are refreshed.
const REFRESH_MS: u64 = 250;

pub(super) struct Metrics {
    counters: Arc<ClusterCounters>,
    next_refresh_ms: u64,
    role: Option<Role>,
    /// The last known leader.
    leader: Option<i32>,
    /// The latency trace of each command from a shard.
    commands: BTreeMap<Token, Trace>,
    /// The latency trace of each entry that this node has proposed and not yet applied.
    proposals: VecDeque<(Proposed, Trace)>,
    /// The log writes in flight: the number of each, and the log's last index after it.
    writes: VecDeque<(u64, u64)>,
    snapshot_began_us: u64,
}

impl Metrics {
    pub(super) fn new(counters: Arc<ClusterCounters>) -> Metrics {
        Metrics {
            counters,
            next_refresh_ms: 0,
            role: None,
            leader: None,
            commands: BTreeMap::new(),
            proposals: VecDeque::new(),
            writes: VecDeque::new(),
            snapshot_began_us: 0,
        }
    }

    pub(super) fn on_event(&mut self, event: &Event) {
        match event {
            Event::RoleChanged(role) => self.on_role(*role),
            Event::Proposed(Some(proposed)) => {
                self.proposals.push_back((*proposed, Trace::new(monotonic_ns())))
            }
            Event::Proposed(None) => self.counters.raft_proposals_refused.increment(),
            Event::Applied(entries) => {
                entries.iter().for_each(|entry| self.on_applied(entry.index, entry.term))
            }
            // The outcome of the proposals that a snapshot covers is unknown.
            Event::Installed(index) => self.proposals.retain(|(proposed, _)| proposed.index > *index),
            Event::Resolved { token, .. } => {
                if let Some(trace) = self.commands.get_mut(token) {
                    trace.mark(Stage::Replicate, monotonic_ns());
                }
            }
            Event::Balance(event) => self.counters.balance.on_event(event),
            Event::Failover(failover) => self.on_failover(*failover),
            Event::LeadersElected(causes) => causes.iter().for_each(|cause| self.counters.elected(*cause)),
            _ => {}
        }
    }

    pub(super) fn on_command_submitted(&mut self, token: Token) {
        self.commands.insert(token, Trace::new(monotonic_ns()));
    }

    pub(super) fn on_command_completed(&mut self, token: Token) {
        if let Some(mut trace) = self.commands.remove(&token) {
            trace.mark(Stage::Forward, monotonic_ns());
            self.counters.times.record(METADATA_SLOT, &trace);
        }
    }

    fn on_failover(&self, Failover { heard_ms, gone_ms, decided_ms }: Failover) {
        self.counters.failover_seconds.record(decided_ms.saturating_sub(heard_ms) * 1_000);
        let mut trace = Trace::new(heard_ms * 1_000_000);
        trace.mark(Stage::Notice, gone_ms * 1_000_000);
        trace.mark(Stage::Replicate, decided_ms * 1_000_000);
        self.counters.times.record(FAILOVER_SLOT, &trace);
    }

    fn on_role(&mut self, role: Role) {
        let before = self.role.replace(role);
        let campaigns = |role: Role| matches!(role.part, Part::Candidate | Part::Leader);
        // Campaigning in a higher term is a new election. Winning the current one is not.
        let is_same_election = before.is_some_and(|before| campaigns(before) && before.term == role.term);
        if campaigns(role) && !is_same_election {
            self.counters.raft_elections.increment();
        }
        if role.leader.is_some() && self.leader != role.leader {
            self.leader = role.leader;
            self.counters.raft_leader_changes.increment();
        }
        self.counters.raft_term.set(role.term);
        self.counters.raft_has_leader.set(u64::from(role.leader.is_some()));
        self.counters.raft_state.set(match role.part {
            Part::Follower => 0,
            Part::PreCandidate => 1,
            Part::Candidate => 2,
            Part::Leader => 3,
        });
    }

    pub(super) fn on_write(&mut self, persist: &Persist) {
        self.writes.push_back((persist.number, persist.last));
    }

    /// Writes up to this one are durable.
    pub(super) fn on_durable(&mut self, number: u64) {
        let mut durable = 0;
        while let Some((_, last)) = self.writes.pop_front_if(|(first, _)| *first <= number) {
            durable = last;
        }
        let now_ns = monotonic_ns();
        let is_new =
            |(entry, trace): &&mut (Proposed, Trace)| entry.index <= durable && trace.spent(Stage::Sync) == 0;
        for (_, trace) in self.proposals.iter_mut().filter(is_new) {
            trace.mark(Stage::Sync, now_ns);
        }
    }

    fn on_applied(&mut self, index: u64, term: u64) {
        while let Some((proposed, mut trace)) = self.proposals.pop_front_if(|(first, _)| first.index <= index)
        {
            if proposed == (Proposed { index, term }) {
                trace.mark(Stage::Replicate, monotonic_ns());
                self.counters.times.record(RAFT_SLOT, &trace);
                self.counters.raft_proposals_applied.increment();
                self.counters.raft_proposal_seconds.record(u64::from(trace.total()) * TICK_NS / 1_000);
            } else {
                self.counters.raft_proposals_lost.increment();
            }
        }
    }

    pub(super) fn on_snapshot_begun(&mut self) {
        self.snapshot_began_us = monotonic_us();
    }

    pub(super) fn on_snapshot_encoded(&mut self, bytes: usize) {
        self.counters.raft_snapshots.increment();
        self.counters.raft_snapshot_bytes.set(bytes as u64);
        self.counters.raft_snapshot_us.set(monotonic_us().saturating_sub(self.snapshot_began_us));
    }

    /// The metadata log's metrics for DescribeQuorum.
    pub(super) fn log_figures(&self, status: &Status) -> LogFigures {
        let counters = &self.counters;
        LogFigures {
            applied_offset: status.applied + 1,
            snapshot_offset: status.snapshot + 1,
            snapshot_bytes: counters.raft_snapshot_bytes.get(),
            snapshot_us: counters.raft_snapshot_us.get(),
            elections: counters.raft_elections.get(),
            leader_changes: counters.raft_leader_changes.get(),
            proposals_applied: counters.raft_proposals_applied.get(),
            proposals_lost: counters.raft_proposals_lost.get(),
            proposals_refused: counters.raft_proposals_refused.get(),
            proposal_p50_us: counters.raft_proposal_seconds.quantile_us(0.5),
            proposal_p99_us: counters.raft_proposal_seconds.quantile_us(0.99),
        }
    }

    pub(super) fn refresh_if_due(&mut self, now_ms: u64, me: i32, machine: &ControlNode) {
        if now_ms < self.next_refresh_ms {
            return;
        }
        self.next_refresh_ms = now_ms + REFRESH_MS;
        let counters = &self.counters;
        let (status, members, image) =
            (machine.consensus().status(), machine.consensus().members(), machine.image());
        counters.raft_commit_index.set(status.commit);
        counters.raft_applied_index.set(status.applied);
        counters.raft_last_index.set(status.last);
        counters.raft_snapshot_index.set(status.snapshot);
        counters.raft_writes_in_flight.set(status.writes as u64);
        counters.raft_voters.set(members.voters.len() as u64);
        counters.raft_learners.set(members.learners.len() as u64);
        counters.brokers_registered.set(image.brokers().count() as u64);
        let unfenced = image.brokers().filter(|broker| image.is_unfenced(broker.id)).count();
        counters.brokers_unfenced.set(unfenced as u64);
        counters.partitions_leaderless.set(image.leaderless_count() as u64);
        counters.set_degraded(image);
        let backup_ms = image.last_backup_ms().and_then(|ms| u64::try_from(ms).ok());
        counters.backup_last_success_timestamp_seconds.set(backup_ms.unwrap_or(0) / 1_000);
        let others = status.peers.iter().filter(|peer| peer.node != me);
        let lag = |peer: &PeerStatus| (peer.node, status.last.saturating_sub(peer.matched));
        counters.set_lags(others.map(lag).collect());
    }
}
