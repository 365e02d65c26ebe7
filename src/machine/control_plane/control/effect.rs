//! What a [`ControlNode`](super::ControlNode) returns to its host.

use super::{Call, Description, Failover, PlanJob, QuorumResponse, Rejection, Request, Token};
use crate::base::error::ErrorCode;
use crate::base::io::DriveState;
use crate::cluster::metadata::degraded::Degradation;
use crate::cluster::metadata::{ApiError, Cause, Image, Reply};
use crate::control_plane::balance;
use crate::control_plane::consensus::{
    Committed, Members, Peer, Persist, Proposed, RefusedFolder, Role, SnapshotPoint,
};
use crate::control_plane::peer::discovery::Place;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// Something for the host to do. Effects are carried out in order.
#[derive(Debug)]
pub enum Effect {
    /// Write this to the Raft log after all earlier writes, then call `on_persisted`.
    Persist(Persist),
    /// Encode the image with [`encode_snapshot`](super::encode_snapshot), then call `on_snapshot`.
    EncodeSnapshot {
        /// Passed back to `on_snapshot`.
        point: SnapshotPoint,
        /// The image at that point.
        image: Arc<Image>,
    },
    /// Send a Raft frame. Drop it if there is no connection to that data directory.
    SendRaft {
        /// The receiver.
        to: Peer,
        /// The frame.
        frame: Bytes,
    },
    /// Like `SendRaft`, but on the bulk connection, so that a snapshot never delays a heartbeat.
    SendBulk {
        /// The receiver.
        to: Peer,
        /// The frame.
        frame: Bytes,
    },
    /// Send a request, and call `on_response` when it is answered or has failed.
    Request {
        /// The receiver's node id.
        to: i32,
        /// Passed back to `on_response`.
        call: Call,
        /// The request.
        request: Request,
    },
    /// Finish a request that was passed to `on_request`.
    Respond {
        /// The request's token.
        token: Token,
        /// The response. `None` drops the request without one.
        body: Option<Bytes>,
    },
    /// The nodes to connect to, or this node's identity, may have changed.
    UpdatePeers(Box<PeerView>),
    /// The image holds everything that was committed when the process started. Recover the partitions, then call
    /// `on_recovered`.
    Recover(Arc<Image>),
    /// The image holds this process's registration. Start the shards with it; each calls `on_shard_applied`.
    StartShards(Arc<Image>),
    /// Send the image to every shard; each calls `on_shard_applied`.
    PublishImage(Arc<Image>),
    /// The broker's dynamic settings have changed in this image.
    Reconfigure(Arc<Image>),
    /// The broker is unfenced for the first time, and may accept clients.
    Serving,
    /// The broker has lost or regained contact with the cluster.
    SetIsolation(Isolation),
    /// The controlled shutdown is over.
    ShutdownComplete,
    /// The result of `submit`. If the command was committed, every shard has applied it.
    Complete {
        /// The proposal's token.
        token: Token,
        /// The controller's reply.
        result: Result<Reply, ErrorCode>,
    },
    /// The result of `read`.
    CompleteRead {
        /// The read's token.
        token: Token,
        /// Whether the image now holds everything that was committed when the read began.
        is_current: bool,
    },
    /// The result of `request_quorum`.
    CompleteQuorum {
        /// The request's token.
        token: Token,
        /// The leader's response.
        result: Result<QuorumResponse, ErrorCode>,
    },
    /// The result of `query_balance`.
    CompleteBalance {
        /// The request's token.
        token: Token,
        /// The controller's response.
        result: Result<balance::Response, ApiError>,
    },
    /// Run the job on a worker thread, then call `on_planned`.
    Plan(Box<PlanJob>),
    /// Sample the logs that this broker leads or is adding, then call `on_load_sampled`.
    SampleLoad {
        /// Leave out the partitions that are not being reassigned.
        only_moving: bool,
    },
    /// Add the host's log and connection metrics, if it has any, and pass the description to `on_described`.
    Describe(Box<Description>),
    /// Log or count this. A host may ignore it.
    Event(Event),
    /// The node must not go on. End the process.
    Exit(Exit),
}

/// What the connections between brokers depend on.
#[derive(Debug)]
pub struct PeerView {
    /// The cluster id, once it is known.
    pub cluster_id: Option<Uuid>,
    /// The epoch of this broker's registration.
    pub broker_epoch: Option<i64>,
    /// The image.
    pub image: Arc<Image>,
    /// The voters, including those that are being removed.
    pub voters: BTreeSet<i32>,
    /// Addresses that the image lacks: of nodes that are joining, and of the voters if this node is joining.
    pub others: Vec<Place>,
    /// Whether the shards are running, so that followers can connect to them.
    pub has_shards: bool,
}

/// How a broker is cut off from the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// It is not.
    #[default]
    None,
    /// The controller has not responded for a session timeout, so other brokers may lead its partitions: see
    /// [`Host::lacks_controller`](crate::data_plane::replica::Host::lacks_controller).
    NoController,
    /// The same, and its metadata says that it is fenced. It is not ready, and its clients get their new leaders from it.
    Fenced,
    /// The controller says that it is fenced, but that metadata does not arrive. It is not ready, and closes its clients'
    /// connections, so that they turn to other brokers.
    Stale,
}

impl Isolation {
    /// Whether the broker may lead by metadata that is out of date.
    #[must_use]
    #[inline]
    pub fn may_be_deposed(self) -> bool {
        matches!(self, Isolation::NoController | Isolation::Stale)
    }
}

/// Why the process must end.
#[derive(Debug)]
pub enum Exit {
    /// The data directory is a stale copy, or has lost entries.
    StaleDirectory(RefusedFolder),
    /// The cluster has other voters, but this node has no peer listener.
    NoPeerListener,
    /// Another process has taken this node id with another data directory.
    Replaced,
    /// The operator has replaced the Raft log that has this identity.
    Retired(uuid::Uuid),
    /// A peer rejected this node's connection.
    Rejected(Box<Rejection>),
    /// The controller refused the registration.
    RegistrationRefused(ApiError),
    /// The cluster has this metadata level, which is below the floor.
    LevelTooOld(i16),
}

/// Something that has happened, for logs, metrics and the simulator's checkers.
#[derive(Debug)]
pub enum Event {
    /// Raft's role, term or leader has changed.
    RoleChanged(Role),
    /// Raft's members have changed.
    MembersChanged(Box<Members>),
    /// The controller proposed an entry. `None` if Raft refused it.
    Proposed(Option<Proposed>),
    /// These entries were applied to the image.
    Applied(Vec<Committed>),
    /// The snapshot with this index replaced the image.
    Installed(u64),
    /// A follower needs a newer snapshot than this node has.
    SnapshotRequested,
    /// A proposal has its result, and now waits only for the shards.
    Resolved {
        /// The proposal's token.
        token: Token,
        /// The sequence number of its command. `None` if it was refused before it got one.
        sequence: Option<u64>,
    },
    /// The controller accepted this broker's registration.
    Registered {
        /// The sequence number of the command.
        sequence: u64,
        /// The broker epoch.
        epoch: i64,
    },
    /// This broker has registered with a new cluster, and waits for the other voters to do so.
    WaitingForFounders,
    /// This broker waits for `--upgrade` to raise the metadata level from this one.
    Upgrading(i16),
    /// This broker was fenced after it had served.
    Fenced,
    /// This broker was unfenced again.
    Unfenced,
    /// This broker has ended its controlled shutdown, because too many voters have stopped.
    StoppedWithoutQuorum,
    /// This broker has suspended its heartbeats because a shard is stuck, or has resumed them.
    StuckChanged(bool),
    /// This broker gives up its partition leaderships because of its disk, or can lead again.
    DiskChanged(DriveState),
    /// Another broker was fenced, or began a controlled shutdown.
    BrokerFenced(i32),
    /// Another broker was unfenced.
    BrokerUnfenced(i32),
    /// A broker or one of its data directories became degraded or healthy, or its degradation changed.
    HealthChanged {
        /// The broker.
        node: i32,
        /// `None` for the whole broker.
        path: Option<String>,
        /// `None` if it is healthy again.
        degradation: Option<Degradation>,
    },
    /// This node's controller fenced a broker whose session had expired.
    Failover(Failover),
    /// Partitions have new leaders, one cause for each.
    LeadersElected(Vec<Cause>),
    /// At least one partition has lost its leader.
    PartitionOffline {
        /// The topic of the first such partition.
        topic: Arc<str>,
        /// Its index.
        partition: i32,
        /// How many partitions have no leader now.
        offline_partitions: usize,
    },
    /// Every partition has a leader again.
    AllPartitionsOnline,
    /// The cluster's value of a cluster-wide setting overrides this broker's.
    SettingOverridden {
        /// The setting.
        name: &'static str,
        /// This broker's value.
        local: String,
        /// The cluster's value.
        cluster: String,
    },
    /// This node's balancer has done something.
    Balance(balance::Event),
    /// A command of this node's own controller failed.
    ControllerCommandRejected(ApiError),
    /// `--voters` differs from the current voters.
    VotersDiffer {
        /// Nodes that are listed but do not vote.
        added: Vec<i32>,
        /// Voters that are not listed.
        missing: Vec<i32>,
    },
    /// Another process has this node id. This one waits for it, up to this many milliseconds.
    WaitingForNodeId(u64),
    /// A misconfigured peer rejected this registered broker, which keeps running.
    Rejected(Box<Rejection>),
    /// A node of another cluster rejected this broker, which tries the other voters.
    TryingOtherVoters(Box<Rejection>),
    /// This node sent an invalid Raft frame.
    InvalidRaftMessage(i32),
    /// A node that is not a member sent a request that only members may send.
    RequestFromNonMember {
        /// The sender.
        peer: i32,
        /// The request code.
        code: u16,
    },
    /// A member sent a request that this version does not know.
    UnknownRequest {
        /// The sender.
        peer: i32,
        /// The request code.
        code: u16,
    },
}
