//! How the control executor begins: what the folder is decides whether it goes on, or a cluster begins with it.

use super::peers::{Event, Peers, Setup};
use super::{messages, wire_request, wire_response};
use crate::clock::monotonic_ms;
use crate::logging;
use crate::node::ControlMessage;
use crate::runtime::blocking::blocking;
use crate::runtime::task;
use crate::runtime::timer::sleep;
use crate::runtime::watchdog::Pulse;
use crate::shard::NodeState;
use futures_lite::FutureExt;
use ringlog_machine::base::levels::LEVEL_MAX;
use ringlog_machine::control_plane::consensus::formation::{
    Answer, Folder, LookAround, Refused, Verdict, WaitFor, decide,
};
use ringlog_machine::control_plane::consensus::log::Stored;
use ringlog_machine::control_plane::consensus::{Journal, Level, Limits, Members, Peer};
use ringlog_machine::control_plane::control::rpc::{self, Code};
use ringlog_machine::control_plane::control::{
    Config, ControlNode, IdConflict, Rejection, founding_snapshot, stated_levels,
};
use ringlog_machine::control_plane::files::log_file::random_draw;
use ringlog_machine::control_plane::files::raft_log::{RaftLog, Read};
use ringlog_machine::control_plane::files::version_file::{self, VersionFile};
use ringlog_machine::control_plane::peer::Identity;
use ringlog_machine::control_plane::peer::discovery::Place;
use ringlog_net::peer::VersionRange;
use ringlog_storage::disk::Disk;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Room that the log keeps for itself, so that others who fill the disk do not stop the metadata: some 200,000 partitions.
const LOG_RESERVE_BYTES: u64 = 8 << 20;
/// Between two rounds of questions to the listed voters, ms.
const ASK_MS: u64 = 100;
/// How long one question waits for its answer, ms.
const ANSWER_MS: u64 = 1_000;
/// How long nothing is said of what a start waits for, ms.
const QUIET_MS: u64 = 5_000;
/// The longest that a controlled shutdown waits until every broker knows the new leaders.
const SHUTDOWN_TIMEOUT_MS: u64 = 30_000;

/// How a broker finds others, and they it.
pub struct Peering {
    /// Where others connect to.
    pub listener: TcpListener,
    /// Where others may be: the voters of a cluster that begins, or members to ask.
    pub places: Vec<Place>,
    /// The voters that were listed; empty where this broker joins.
    pub voters: BTreeSet<i32>,
}

/// What the data folder says of itself, and its metadata.
pub struct DataFolder {
    /// Its name; durable.
    pub version: VersionFile,
    /// What the Raft log's files hold.
    pub read: Read,
}

/// A member that runs.
pub(super) struct Started {
    pub me: Peer,
    pub machine: ControlNode,
    pub log: RaftLog,
    pub peers: Option<Peers>,
}

/// Lines of raft-rs go where all lines go.
const JOURNAL: Journal = Journal {
    wants: |level| match level {
        Level::Debug => tracing::enabled!(target: "ringlog::raft", tracing::Level::TRACE),
        Level::Info => tracing::enabled!(target: "ringlog::raft", tracing::Level::DEBUG),
        Level::Warn => tracing::enabled!(target: "ringlog::raft", tracing::Level::WARN),
        Level::Error => tracing::enabled!(target: "ringlog::raft", tracing::Level::ERROR),
    },
    take: |level, line| match level {
        Level::Debug => tracing::trace!(target: "ringlog::raft", "{line}"),
        Level::Info => tracing::debug!(target: "ringlog::raft", "{line}"),
        Level::Warn => tracing::warn!(target: "ringlog::raft", "{line}"),
        Level::Error => tracing::error!(target: "ringlog::raft", "{line}"),
    },
};

/// A level as the handshake has it.
pub(super) fn level(level: i16) -> u16 {
    u16::try_from(level).expect("levels are not negative")
}

impl DataFolder {
    /// Whether the Raft log is new, but the broker's directories hold replicas of an existing cluster.
    fn must_join(&self) -> bool {
        self.version.has_siblings() && self.state() == Folder::Fresh
    }

    fn state(&self) -> Folder {
        match self.read.stored.snapshot() {
            Some(snapshot) => Folder::Formed { cluster: snapshot.members.cluster },
            None => Folder::Fresh,
        }
    }
}

/// Who this broker is to others.
pub(super) fn identity(
    node: &NodeState,
    me: Peer,
    cluster_id: Option<Uuid>,
    broker_epoch: Option<i64>,
) -> Identity {
    let (node_id, directory, incarnation) = (me.node, me.directory, node.identity.incarnation);
    Identity { node_id, cluster_id, directory, incarnation, broker_epoch }
}

/// What a verdict makes the folder begin or go on with; none where it has to wait.
///
/// # Errors
/// One line that says why it must not.
fn outcome(folder: &DataFolder, verdict: &Verdict) -> Result<Option<Stored>, String> {
    let founding = |cluster, voters: &[Peer]| {
        let image = founding_snapshot(cluster);
        Ok(Some(Stored::founding(Members::founding(cluster, voters), image)))
    };
    match verdict {
        Verdict::Start | Verdict::Join { .. } => Ok(Some(folder.read.stored.clone())),
        Verdict::Found(_) if folder.must_join() => Err(
            "this broker has lost its metadata log, and must copy it from its cluster: set --voters or --join".to_owned(),
        ),
        // A start of an older version that was interrupted may have drawn the id.
        Verdict::Found(voters) => {
            founding(folder.version.cluster_id.unwrap_or_else(super::usable_id), voters)
        }
        Verdict::Adopt { cluster, founders } => founding(*cluster, founders),
        Verdict::Wait(_) => Ok(None),
        Verdict::Refuse(why) => Err(refused(why)),
    }
}

fn refused(why: &Refused) -> String {
    let id = |id: &Uuid| ringlog_machine::cluster::metadata::id_text(*id);
    match why {
        Refused::WrongCluster { peer, theirs, ours } => format!(
            "wrong cluster id: broker {peer} belongs to cluster {}, but this data directory to cluster {}; correct --voters, \
             --join or --data-dir",
            id(theirs),
            id(ours)
        ),
        Refused::TwoClusters { peers: (one, other) } => {
            format!("brokers {one} and {other} belong to different clusters: correct --voters or --join")
        }
        Refused::ListsDiffer { peer } => {
            format!(
                "voter {peer} was started with a different --voters list: use the same list on all voters"
            )
        }
    }
}

/// What a single node's folder begins or goes on with.
///
/// # Errors
/// One line that says why it must not.
pub fn begin(folder: &DataFolder, me: Peer) -> Result<Stored, String> {
    let verdict = decide(me, &folder.state(), &BTreeSet::from([me.node]), &BTreeMap::new());
    outcome(folder, &verdict)?.ok_or_else(|| format!("cannot initialize the metadata log: {verdict:?}"))
}

/// Finds out with whom this folder begins, or that it need not. None where the executor is told to stop.
async fn form(
    node: &NodeState,
    folder: &DataFolder,
    me: Peer,
    voters: &BTreeSet<i32>,
    peers: &Peers,
    id_conflict: &mut IdConflict,
    pulse: &Pulse,
) -> Result<Option<Stored>, String> {
    let state = folder.state();
    if matches!(state, Folder::Formed { .. }) {
        return Ok(Some(folder.read.stored.clone()));
    }
    // A broker that must join neither founds a cluster nor lets another voter count it as a founder.
    let unlisted = BTreeSet::new();
    let voters = if folder.must_join() { &unlisted } else { voters };
    let own =
        (!folder.must_join()).then(|| Answer::Fresh { directory: me.directory, listed: voters.clone() });
    let answers: Rc<RefCell<BTreeMap<i32, Answer>>> = Rc::default();
    let look_around: Rc<RefCell<LookAround>> = Rc::default();
    let began_ms = monotonic_ms();
    let (mut asked_ms, mut looked_ms, mut said) = (0, 0, (began_ms, None));
    loop {
        pulse.beat();
        // A member may connect long before its own address can be resolved.
        if peers.has_inbound_member() {
            look_around.borrow_mut().on_member();
        } else if peers.inbound().into_iter().any(|other| other != me.node) {
            look_around.borrow_mut().on_fresh_broker();
        }
        let verdict = decide(me, &state, voters, &answers.borrow());
        let verdict = look_around.borrow_mut().hold_back(verdict, &answers.borrow(), looked_ms);
        if let Some(stored) = outcome(folder, &verdict)? {
            return Ok(Some(stored));
        }
        say_waiting(&verdict, &mut said);
        let now_ms = monotonic_ms();
        if now_ms >= asked_ms + ASK_MS {
            asked_ms = now_ms;
            // Only time in which this process looks counts, and knows where.
            looked_ms += if peers.is_looking_up() { 0 } else { ASK_MS };
            // An answer that is not repeated does not count for ever: a voter that went away is silent again.
            ask_all(peers, &answers, &look_around);
        }
        let tick = async {
            sleep(Duration::from_millis(ASK_MS)).await;
            None
        };
        let event = async { Some(peers.next().await) };
        match event.or(tick).await {
            Some(Event::Asked { request, answer, .. }) if Code::of(request.code) == Some(Code::Identify) => {
                answer.answer(wire_response(rpc::encode(&own)));
            }
            Some(Event::Refused { by, node: expected, address, refusal }) => {
                let log = |event| messages::log(me.node, &event);
                if !id_conflict.may_wait(monotonic_ms(), refusal, node.settings.quorum.node_id_wait_ms, log) {
                    return Err(messages::rejected(&Rejection { by, node: expected, address, refusal }));
                }
                if by.cluster_id.is_some() {
                    look_around.borrow_mut().on_member();
                }
            }
            Some(Event::Gone { node }) => drop(answers.borrow_mut().remove(&node)),
            _ => {}
        }
        while let Some(message) = node.control.try_receive() {
            if matches!(message, ControlMessage::Stop) {
                return Ok(None);
            }
        }
    }
}

fn ask_all(
    peers: &Peers,
    answers: &Rc<RefCell<BTreeMap<i32, Answer>>>,
    look_around: &Rc<RefCell<LookAround>>,
) {
    for to in peers.connected() {
        let (peers, answers, look_around) = (peers.clone(), Rc::clone(answers), Rc::clone(look_around));
        task::spawn(async move {
            let request = wire_request(Code::Identify as u16, rpc::encode(&()));
            let answer = peers.request(to, request, monotonic_ms() + ANSWER_MS).await.ok();
            let answer = answer.and_then(|answer| rpc::decode::<Option<Answer>>(&answer.body));
            // The peer is joining a cluster, or has the replicas of one.
            if answer == Some(None) {
                look_around.borrow_mut().on_member();
            }
            match answer.flatten() {
                Some(answer) => drop(answers.borrow_mut().insert(to, answer)),
                None => drop(answers.borrow_mut().remove(&to)),
            }
        });
    }
}

/// Says what a start waits for, once it has for a while, and again when that changes.
fn say_waiting(verdict: &Verdict, (since_ms, said): &mut (u64, Option<WaitFor>)) {
    let Verdict::Wait(what) = verdict else { return };
    if monotonic_ms() < *since_ms + QUIET_MS || said.as_ref() == Some(what) {
        return;
    }
    match what {
        WaitFor::Cluster => logging::info!("waiting for a member of the cluster to respond"),
        WaitFor::AnyBroker => logging::info!(
            "waiting for a broker at --join to respond; to form a new cluster alone, start without --join"
        ),
        WaitFor::Voters(missing) => {
            logging::info!(?missing, "waiting for all voters before forming the cluster")
        }
        WaitFor::Founder(peer) => logging::info!(peer, "waiting for another voter to form the cluster"),
    }
    *said = Some(what.clone());
}

/// Opens the log with what the folder begins or goes on with; afterwards the folder names its cluster, if it holds
/// metadata of one.
///
/// # Errors
/// One line that says what the disk says.
pub fn open_log(disk: &Arc<dyn Disk>, folder: DataFolder, stored: &Stored) -> Result<RaftLog, String> {
    let DataFolder { version, read } = folder;
    let cannot = |e: std::io::Error| format!("cannot write the metadata log: {e}");
    let log = RaftLog::open(Arc::clone(disk), &read, stored, random_draw());
    let log = log.and_then(|log| log.with_reserve(LOG_RESERVE_BYTES)).map_err(cannot)?;
    let cluster_id = stored.snapshot().map(|snapshot| snapshot.members.cluster);
    if version.cluster_id.is_none() && cluster_id.is_some() {
        // Only now: a folder that names a cluster and has no metadata has lost them.
        let me = Peer { node: version.node_id, directory: version.directory_id };
        let is_founder = stored.snapshot().is_some_and(|snapshot| snapshot.members.founders.contains(&me));
        let founder_level = is_founder.then_some(LEVEL_MAX);
        let named = VersionFile { cluster_id, founder_level, ..version };
        version_file::write(&**disk, &named).map_err(|e| format!("VERSION cannot be written: {e}"))?;
    }
    Ok(log)
}

/// Opens the log and makes this folder a member that runs; none where the executor is told to stop meanwhile.
///
/// # Errors
/// One line that says what is wrong.
pub(super) async fn open(
    node: &NodeState,
    folder: DataFolder,
    peering: Option<Peering>,
    pulse: &Arc<Pulse>,
) -> Result<Option<Started>, String> {
    let me = Peer { node: node.node_id, directory: folder.version.directory_id };
    let places = || peering.iter().flat_map(|peering| &peering.places);
    let listed_voters = places().filter_map(Place::node).collect();
    let knows_others = places().any(|place| place.node() != Some(me.node));
    let levels = stated_levels(node.settings.upgrade);
    let peers = peering.map(|Peering { listener, places, voters }| {
        let setup = Setup {
            identity: identity(node, me, folder.version.cluster_id, None),
            listener: Some(listener),
            listed: places,
            shards: u32::try_from(node.shards).unwrap_or(u32::MAX),
            metadata: VersionRange { lowest: level(*levels.start()), highest: level(*levels.end()) },
            seed: Uuid::new_v4().as_u64_pair().0,
            pulse: Arc::clone(pulse),
            metrics: Arc::clone(&node.control_plane.peers),
        };
        (Peers::start(setup, node.security.peer_tls.clone()), voters)
    });
    let mut id_conflict = IdConflict::default();
    let mut stored = match &peers {
        Some((peers, voters)) if knows_others => {
            let formed = form(node, &folder, me, voters, peers, &mut id_conflict, pulse).await?;
            let Some(stored) = formed else { return Ok(None) };
            stored
        }
        _ => begin(&folder, me)?,
    };
    stored.count_up();
    let disk = Arc::clone(&node.data_dirs.home_disk);
    let opened = move || open_log(&disk, folder, &stored).map(|log| (log, stored));
    let (log, stored) = blocking(opened).await?;
    let config = Config {
        me,
        incarnation: node.identity.incarnation,
        seed: Uuid::new_v4().as_u64_pair().0,
        shards: node.shards,
        peer_address: node.identity.peer_address.clone(),
        listed_voters,
        settings: node.settings.file.clone(),
        quorum: node.settings.quorum,
        shutdown_timeout_ms: SHUTDOWN_TIMEOUT_MS,
        limits: Limits::default(),
        journal: JOURNAL,
        id_conflict,
        upgrade: node.settings.upgrade,
    };
    let machine = ControlNode::new(monotonic_ms(), config, stored, log.bytes());
    Ok(Some(Started { me, machine, log, peers: peers.map(|(peers, _)| peers) }))
}
