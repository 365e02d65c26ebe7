//! The text of the control plane's log and exit messages.

use crate::logging::{debug, info, warn};
use crate::shard::NodeState;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::io::DriveState;
use ringlog_machine::base::levels::{LEVEL_FLOOR, METADATA_LEVEL};
use ringlog_machine::cluster::metadata::degraded::Degradation;
use ringlog_machine::control_plane::balance;
use ringlog_machine::control_plane::consensus::{Part, RefusedFolder, Role};
use ringlog_machine::control_plane::control::Isolation;
use ringlog_machine::control_plane::control::{Event, Exit, Rejection};
use ringlog_machine::control_plane::files::directories::Inventory;
use ringlog_machine::control_plane::peer::admit::Refusal;

/// Logs an event of node `me`.
pub(super) fn log(me: i32, event: &Event) {
    match event {
        Event::RoleChanged(role) => log_role(me, *role),
        Event::Fenced => warn!("this broker is fenced: the controller has not received its heartbeats"),
        Event::WaitingForFounders => info!("waiting for all voters of the new cluster to register"),
        Event::Upgrading(level) => info!(from = level, to = LEVEL_FLOOR, "raising the metadata level"),
        Event::Unfenced => info!("this broker is unfenced"),
        Event::StoppedWithoutQuorum => info!("stopping without a handover: too many voters have stopped"),
        Event::DiskChanged(disk) => log_disk(*disk),
        Event::BrokerFenced(node_id) => info!(node_id, "broker is fenced or shutting down"),
        Event::BrokerUnfenced(node_id) => info!(node_id, "broker is unfenced"),
        Event::HealthChanged { node, path, degradation } => log_health(*node, path.as_deref(), *degradation),
        Event::PartitionOffline { topic, partition, offline_partitions } => {
            warn!(%topic, partition, offline_partitions, "partition has no leader");
        }
        Event::AllPartitionsOnline => info!("every partition has a leader again"),
        Event::SettingOverridden { name, local, cluster } => warn!(
            setting = %name,
            local_value = local,
            cluster_value = cluster,
            "ignoring the local value of a cluster-wide setting; change it at runtime, as a cluster default"
        ),
        Event::ControllerCommandRejected(error) => {
            debug!(error = error.message, "internal controller command rejected");
        }
        Event::VotersDiffer { added, missing } => warn!(
            fix = voters_fix(added, missing),
            "--voters differs from the current voters and is ignored after the cluster has formed"
        ),
        Event::StuckChanged(true) => {
            warn!(
                "a shard is stuck: suspending heartbeats so that other brokers take over; restart this broker"
            );
        }
        Event::StuckChanged(false) => info!("resuming heartbeats"),
        Event::WaitingForNodeId(wait_ms) => {
            info!(wait_ms, "node id is in use by another process: waiting for its session to expire");
        }
        Event::Rejected(rejection) => {
            let Rejection { by, address, refusal, .. } = **rejection;
            let (reason, fix) = (refusal.to_string(), rejection_fix(refusal));
            warn!(peer = by.node_id, %address, reason, fix, "peer rejected this broker");
        }
        Event::TryingOtherVoters(rejection) => {
            let Rejection { by, address, refusal, .. } = **rejection;
            let reason = refusal.to_string();
            warn!(peer = by.node_id, %address, reason, "peer rejected this broker; trying the other voters");
        }
        Event::InvalidRaftMessage(peer) => warn!(peer, "ignoring invalid Raft message"),
        Event::RequestFromNonMember { peer, code } => {
            debug!(peer, code, "ignoring request from a non-member")
        }
        Event::UnknownRequest { peer, code } => debug!(peer, code, "ignoring unknown peer request"),
        Event::Balance(event) => log_balance(event),
        Event::MembersChanged(_)
        | Event::Proposed(_)
        | Event::Applied(_)
        | Event::Installed(_)
        | Event::SnapshotRequested
        | Event::Resolved { .. }
        | Event::Registered { .. }
        | Event::Failover(_)
        | Event::LeadersElected(_) => {}
    }
}

pub(super) fn log_isolation(isolation: Isolation) {
    match isolation {
        Isolation::None => info!("the controller responds again"),
        Isolation::NoController => info!("the controller has not responded for a session timeout"),
        Isolation::Fenced => warn!("this broker is fenced: it cannot reach the controller"),
        Isolation::Stale => {
            warn!("this broker is fenced, and receives no metadata; closing its client connections")
        }
    }
}

fn log_health(node_id: i32, path: Option<&str>, degradation: Option<Degradation>) {
    let what = if path.is_some() { "data directory" } else { "broker" };
    match degradation {
        Some(it) => {
            let (evidence, demoted, probation_ms) = (it.to_string(), it.is_demoted, it.probation_ms);
            warn!(node_id, path, evidence, demoted, probation_ms, "{what} is degraded");
        }
        None => info!(node_id, path, "{what} is no longer degraded"),
    }
}

fn log_balance(event: &balance::Event) {
    match event {
        balance::Event::Changed(change) => info!(?change, "balancer request applied"),
        balance::Event::Started(step) => {
            let balance::Step { topic, partition, from, to, leader, bytes, .. } = step;
            info!(%topic, partition, reason = step.reason.name(), ?from, ?to, leader, bytes, "moving partition");
        }
        balance::Event::Blocked(causes) if causes.is_empty() => info!("the balancer is no longer blocked"),
        balance::Event::Blocked(causes) => {
            causes.iter().for_each(|cause| warn!(cause, "the balancer is blocked"))
        }
        // The state-change log has the end of each move.
        balance::Event::Completed(_) | balance::Event::Cancelled(_) | balance::Event::Gauges(_) => {}
    }
}

fn log_role(me: i32, Role { part, term, leader }: Role) {
    match (part, leader) {
        (Part::Leader, _) => info!(node_id = me, term, "became controller"),
        (_, Some(leader)) => info!(node_id = leader, term, "discovered controller"),
        (_, None) => debug!(term, role = ?part, "no known controller"),
    }
}

fn log_disk(disk: DriveState) {
    if disk.is_full || disk.is_hung() {
        let reason = if disk.is_full { "the disk is full" } else { "the disk is stalled" };
        warn!(reason, "moving partition leadership to other brokers where possible");
    } else {
        info!("the disk accepts writes again: this broker can lead partitions");
    }
}

fn voters_fix(added: &[i32], missing: &[i32]) -> String {
    let adding = added.iter().map(|node| format!("`ringlog cluster add-voter {node}`"));
    let removing = missing.iter().map(|node| format!("`ringlog cluster remove-voter {node}`"));
    let commands: Vec<String> = adding.chain(removing).collect();
    format!("correct --voters, or change the voters with {}", commands.join(" and "))
}

fn rejection_fix(refusal: Refusal) -> &'static str {
    if refusal == Refusal::WrongCluster {
        "after a quorum recovery, stop the brokers that were not recovered; otherwise restart the peer with its original \
         data directory, or with an empty one and --voters or --join"
    } else {
        "give the other process with this node id its own --node-id"
    }
}

/// The message with which the process exits.
pub(super) fn exit(node: &NodeState, exit: &Exit) -> String {
    match exit {
        Exit::StaleDirectory(RefusedFolder::OlderCopy { peer, remembered, count }) => format!(
            "the data directory is a stale copy, or another process is running on a copy of it: broker {peer} has seen run \
             counter {remembered}, and this directory has {count}; start this broker with an empty data directory"
        ),
        Exit::StaleDirectory(RefusedFolder::LostEntries { leader, held, last }) => format!(
            "the data directory has lost metadata: it acknowledged the metadata log up to index {held} to broker {leader}, but \
             its log ends at {last}; start this broker with an empty data directory"
        ),
        Exit::NoPeerListener => {
            "this broker belongs to a multi-broker cluster: set --peer-listen, and --voters or --join"
                .to_owned()
        }
        Exit::Replaced => format!(
            "another process took node id {} with a data directory other than {}: give each broker its own --node-id",
            node.node_id,
            node.data_dirs.home_path.display()
        ),
        Exit::Retired(identity) => {
            Inventory::retired_message(&node.data_dirs.home_path.display().to_string(), *identity)
        }
        Exit::LevelTooOld(level) => format!(
            "the cluster has metadata level {level}, and this version needs {LEVEL_FLOOR}; nothing was changed. Either roll \
             all brokers to 0.5.0 and run `ringlog cluster features --set {METADATA_LEVEL}={LEVEL_FLOOR}`, or stop all \
             brokers and start them with --upgrade. Neither can be rolled back, and from level 7 on compacted topics \
             delete superseded records"
        ),
        Exit::Rejected(rejection) if rejection.refusal == Refusal::MetadataLevel && node.settings.upgrade => {
            format!(
                "{}. It runs another version: stop all brokers before you start one with --upgrade",
                rejected(rejection)
            )
        }
        Exit::Rejected(rejection) => format!("{}; nothing was changed", rejected(rejection)),
        Exit::RegistrationRefused(error) => {
            let fix = match error.code {
                ErrorCode::INCONSISTENT_CLUSTER_ID => {
                    ": start this broker with a data directory of this cluster, or an empty one"
                }
                _ => "",
            };
            format!("cannot register with the controller: {}{fix}", error.message)
        }
    }
}

pub(super) fn rejected(Rejection { by, address, refusal, .. }: &Rejection) -> String {
    let cause = match refusal {
        Refusal::DuplicateNodeId => {
            "; another process has this node id, or the cluster has no controller to release it \
             (see `ringlog cluster status`)"
        }
        _ => "",
    };
    format!("broker {} at {address} rejected this broker: {refusal}{cause}", by.node_id)
}
