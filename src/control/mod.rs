//! The shell of the control executor: it carries the consensus machine, the machines that decide on the cluster's
//! metadata, and this broker's life in it.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the loop: everything that happens goes in here, one after the other |
//! | `start` | what the folder is, and with whom the cluster begins |
//! | `carry` | carries out what the consensus machine asks for |
//! | `desk` | commands: asked, decided, answered |
//! | `service`, `load` | this broker's registration, heartbeats and sessions; what it carries |
//! | `serve`, `calls` | what other brokers ask, and what they are asked |
//! | `publish` | what the metrics show |
//! | `quorum` | how the quorum stands, and changes of its voters: asked of the leader |
//! | `state` | the image, and the shards that follow it |
//! | `peers/` | the connections between brokers |
//! | `writer`, `raft_log`, `log_file` | the Raft log's files, written on helper threads |
//! | `metadata_dir` | where those files are: in the data folder, or in one of their own |
//! | `metadata_log` | what a single node wrote before there was a Raft log: read once |
//! | `signal` | what the tasks of this executor tell its loop |
//! | `compacted` | says of topics to be compacted that old records of a key stay |

mod calls;
mod carry;
mod compacted;
mod desk;
mod load;
pub mod log_file;
pub mod metadata_dir;
pub mod metadata_log;
pub mod peers;
mod publish;
mod quorum;
pub mod raft_log;
mod serve;
mod service;
mod signal;
pub mod start;
mod state;
mod writer;

use crate::clock::monotonic_ms;
use crate::machine::consensus::formation::Astray;
use crate::machine::consensus::{Actions, Consensus, Peer, ReadId, SnapshotPoint, TICK_MS};
use crate::machine::controller::{Beaten, QuorumAsk, QuorumTold, Stage};
use crate::machine::error::ErrorCode;
use crate::machine::metadata::{Command, Image, Origin, Registration, Reply, is_usable_id};
pub use crate::node::ControlMessage;
use crate::node::{NOBODY, Node};
use crate::runtime::blocking;
use crate::runtime::perturb::{self, Step, pause};
use crate::runtime::watchdog::Pulse;
use bytes::Bytes;
use calls::{Code, Decided, Joined, Learnt, Whereabouts};
use desk::Desk;
use futures_channel::oneshot;
use futures_lite::FutureExt;
use peers::Peers;
use publish::Published;
use quorum::Quorum;
use ringlog_storage::disk::Disk;
use service::Service;
use signal::Inbox;
use start::{Claim, Start, Started};
use state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use uuid::Uuid;
use writer::{Writer, Written};

/// Messages, and events of peers, taken before what they caused is moved on.
const INPUTS_AT_ONCE: usize = 1024;
/// Longest time between two ticks of a node that has nobody to hear from.
const ALONE_TICK_MS: u64 = 1_000;

/// After so long without an answer a read is asked for again.
const READ_AGAIN_MS: u64 = 200;

/// Whom a proposal's outcome is told.
type Tell = oneshot::Sender<Result<Reply, ErrorCode>>;

/// How far a start has come, for the thread that waits for it. Where a sender is dropped, the executor has ended.
pub struct Milestones {
    /// The image, once it holds everything that was committed when the process started; or why there will be none.
    pub current: oneshot::Sender<Result<Arc<Image>, String>>,
    /// The image that the shards start with, once this process is registered in it; or why it will not be.
    pub registered: oneshot::Sender<Result<Arc<Image>, String>>,
    /// The broker is in service.
    pub serving: oneshot::Sender<()>,
}

/// What the loop's own tasks tell it.
enum Event {
    Snapshot(SnapshotPoint, Bytes),
    /// What another node's controller answered; none where the connection or the time was over.
    Decided {
        from: i32,
        origin: Origin,
        decided: Option<Decided>,
    },
    /// What another node's controller answered to a heartbeat.
    Beaten {
        number: u64,
        answer: Option<Beaten>,
    },
    /// What a node answered to the wish to be a member.
    Joined(Joined),
    /// What is decided, as another node says.
    Learnt(Learnt),
    /// What another node said when it was asked as the leader; none where the connection or the time was over.
    Quorum {
        number: u64,
        told: Option<QuorumTold>,
    },
}

enum Input {
    Mail(ControlMessage),
    Written(Written),
    Event(Event),
    Peer(peers::Event),
    Tick,
}

/// Who waits for a read.
enum Reader {
    /// This broker's start.
    Start,
    /// The controller, that it still leads.
    Confirm(u64),
    /// Who wants to know how the quorum stands.
    Describe(quorum::Asker),
}

/// See the module's documentation.
struct Control {
    node: Arc<Node>,
    me: Peer,
    machine: Consensus,
    /// What the machine asked for and is not carried out yet.
    out: Actions,
    writer: Rc<Writer>,
    written: Rc<Inbox<Written>>,
    events: Rc<Inbox<Event>>,
    state: State,
    desk: Desk,
    service: Service,
    quorum: Quorum,
    published: Published,
    /// None where nobody else can connect, and nobody is to be connected to.
    peers: Option<Peers>,
    /// The nodes that `--voters` names, until they are compared with those that vote.
    listed: BTreeSet<i32>,
    /// Where nodes are that wished to join.
    joining: BTreeMap<i32, Whereabouts>,
    /// Whether it waits for its node id.
    claim: Claim,
    /// Processes of other clusters at addresses where brokers of this one were: each is said once.
    strangers: BTreeSet<Uuid>,
    /// Where another cluster answered before this broker was registered.
    astray: Astray,
    /// The members or the image have changed since the peers were told.
    is_situation_new: bool,
    /// Everything up to here is applied.
    applied: u64,
    /// Reads on their way, each with when it was asked for.
    reads: BTreeMap<ReadId, (u64, Reader)>,
    /// Reads that are answered once this index is applied.
    ready: Vec<(u64, Reader)>,
    /// Reads to be asked for (again).
    unasked: Vec<Reader>,
    /// Bytes of the log at which the next snapshot is due; none while one is being made.
    snapshot_after: Option<u64>,
    /// The write with which the log begins anew, while it is on its way.
    switch: Option<u64>,
    /// Since when there is something that no snapshot holds.
    unsnapped_ms: Option<u64>,
    next_tick_ms: u64,
    /// Something was done of which the watchdog was not told.
    has_worked: bool,
    stopping: bool,
}

/// Whether an input is time, or what brokers tell each other all the time. By itself it is no work.
fn is_routine(input: &Input) -> bool {
    match input {
        Input::Tick | Input::Event(Event::Beaten { .. }) | Input::Peer(peers::Event::Raft { .. }) => true,
        Input::Peer(peers::Event::Asked { request, .. }) => Code::of(request.code) == Some(Code::Beat),
        _ => false,
    }
}

/// Runs the control executor until it is told to stop.
pub async fn run(start: Start, milestones: Milestones, pulse: Arc<Pulse>) {
    pulse.register();
    let node = Arc::clone(&start.node);
    perturb::enter(&node.perturb, None);
    match start::open(start, &pulse).await {
        Ok(Some(started)) => Control::new(node, started, milestones).go(&pulse).await,
        // Told to stop before there was a cluster.
        Ok(None) => {}
        Err(why) => drop(milestones.current.send(Err(why))),
    }
    blocking::finish().await;
    pulse.leave();
}

impl Control {
    fn new(node: Arc<Node>, started: Started, milestones: Milestones) -> Control {
        let Started { me, machine, out, log, peers, listed, claim } = started;
        let written = Rc::<Inbox<Written>>::default();
        let writer = Writer::new(log, Rc::clone(&written));
        let snapshot_after = Some(writer.bytes() + node.quorum.snapshot_bytes);
        let desk = Desk::new(&node);
        let service = Service::new(&node, milestones, machine.members().directories.is_empty());
        let published = Published::new(&node);
        Control {
            me,
            machine,
            out,
            written,
            events: Rc::default(),
            state: State::new(Arc::clone(&node)),
            desk,
            service,
            quorum: Quorum::default(),
            published,
            peers,
            listed,
            joining: BTreeMap::new(),
            claim,
            strangers: BTreeSet::new(),
            astray: Astray::default(),
            is_situation_new: true,
            applied: 0,
            reads: BTreeMap::new(),
            ready: Vec::new(),
            unasked: Vec::new(),
            snapshot_after,
            switch: None,
            writer,
            unsnapped_ms: None,
            next_tick_ms: monotonic_ms(),
            has_worked: false,
            stopping: false,
            node,
        }
    }

    async fn go(&mut self, pulse: &Pulse) {
        self.move_on();
        while !self.stopping {
            self.turn(pulse).await;
        }
        pause(Step::End).await;
        // The next start would read again what a snapshot under way is to replace. Room is not waited for.
        while self.is_snapping() && !self.writer.is_full() {
            self.turn(pulse).await;
        }
        if let Some(peers) = &self.peers {
            peers.stop().await;
        }
        self.writer.finish().await;
    }

    /// Takes what has happened, and carries it on.
    async fn turn(&mut self, pulse: &Pulse) {
        pause(Step::Mail).await;
        let input = self.next_input().await;
        self.take(input);
        self.take_all_there();
        self.move_on();
        // The watchdog lets a node sleep that has no work, and a cluster.
        if std::mem::take(&mut self.has_worked) {
            pulse.beat();
        }
    }

    /// The next thing that happened. A tick that is due comes before all else: without a steady one there is no leader.
    async fn next_input(&self) -> Input {
        let now_ms = monotonic_ms();
        if now_ms >= self.next_tick_ms {
            return Input::Tick;
        }
        let until_tick = Duration::from_millis(self.next_tick_ms - now_ms);
        let mail = async { Input::Mail(self.node.control.receive().await) };
        let written = async { Input::Written(self.written.next().await) };
        let event = async { Input::Event(self.events.next().await) };
        let peer = async {
            match &self.peers {
                Some(peers) => Input::Peer(peers.next().await),
                None => std::future::pending().await,
            }
        };
        let tick = async {
            glommio::timer::sleep(until_tick).await;
            Input::Tick
        };
        written.or(event).or(peer).or(mail).or(tick).await
    }

    /// Takes what is there already, so that it shares what follows: one write, one entry, one image.
    fn take_all_there(&mut self) {
        for _ in 0..INPUTS_AT_ONCE {
            let Some(message) = self.node.control.try_receive() else { break };
            self.take(Input::Mail(message));
        }
        for _ in 0..INPUTS_AT_ONCE {
            let Some(event) = self.peers.as_ref().and_then(Peers::try_next) else { break };
            self.take(Input::Peer(event));
        }
    }

    fn take(&mut self, input: Input) {
        self.has_worked |= !is_routine(&input);
        match input {
            Input::Tick => self.tick(),
            Input::Written(written) => self.note_written(written),
            Input::Peer(event) => self.take_peer_event(event),
            Input::Mail(message) => self.take_message(message),
            Input::Event(event) => match event {
                Event::Snapshot(point, data) => self.compact(point, data),
                Event::Decided { from, origin, decided } => self.note_decided(from, &origin, decided),
                Event::Beaten { number, answer } => self.note_beaten(number, answer),
                Event::Joined(joined) => self.note_joined(joined),
                Event::Learnt(entries) => self.state.learn(&entries),
                Event::Quorum { number, told } => self.note_quorum_told(number, told),
            },
        }
    }

    fn take_message(&mut self, message: ControlMessage) {
        match message {
            ControlMessage::Propose { command, deadline_ms, tell } => {
                self.submit(command, deadline_ms, desk::Caller::Shard(tell));
            }
            ControlMessage::Quorum { ask, deadline_ms, tell } => self.ask_quorum(ask, deadline_ms, tell),
            ControlMessage::Recovered(registration) => self.note_recovered(*registration),
            ControlMessage::Applied { shard, offset } => self.state.taken(shard, offset),
            ControlMessage::Dial { leader, broker_epoch, tell } => {
                self.dial_leader(leader, broker_epoch, tell);
            }
            ControlMessage::Leave { tell } => self.leave(tell),
            ControlMessage::Stop => self.stopping = true,
        }
    }

    /// Carries everything on until nothing is left to do.
    fn move_on(&mut self) {
        loop {
            let (is_asked, is_decided) = (self.carry_out(), self.carry_desk());
            self.has_worked |= is_decided;
            if !(is_asked | is_decided | self.carry_service()) {
                break;
            }
        }
        let leader = self.machine.role().leader.unwrap_or(NOBODY);
        self.node.metadata_leader.store(leader, Ordering::Relaxed);
        self.tell_situation();
        self.state.publish();
    }

    /// Late ticks are not made up for: a process that was stopped must not campaign for it.
    fn tick(&mut self) {
        let now_ms = monotonic_ms();
        self.machine.set_reserve(self.writer.has_reserve());
        self.machine.tick(now_ms, &mut self.out);
        self.ask_late_reads(now_ms);
        self.ask_reads();
        self.tick_desk(now_ms);
        self.tick_service(now_ms);
        self.tick_quorum(now_ms);
        self.snapshot_if_due(now_ms);
        self.publish_if_due(now_ms);
        let members = self.machine.members();
        let is_alone = self.peers.is_none() && members.directories.len() == 1 && self.service.is_settled();
        let is_idle = self.desk.is_idle() && self.quorum.is_idle() && self.unasked.is_empty();
        let due_ms = if is_alone && is_idle {
            self.next_deadline().unwrap_or(u64::MAX).min(now_ms + ALONE_TICK_MS)
        } else {
            now_ms + TICK_MS
        };
        self.next_tick_ms = due_ms.max(now_ms + 1);
    }

    /// Asks for the reads that somebody waits for. What cannot be asked now is at the next tick.
    fn ask_reads(&mut self) {
        while let Some(reader) = self.unasked.pop() {
            let Ok(read) = self.machine.read(&mut self.out) else {
                self.unasked.push(reader);
                return;
            };
            self.reads.insert(read, (monotonic_ms(), reader));
        }
    }

    fn is_catching_up(&self) -> bool {
        let reads = self.reads.values().map(|(_, reader)| reader);
        let mut all = reads.chain(self.ready.iter().map(|(_, reader)| reader)).chain(&self.unasked);
        all.any(|reader| matches!(reader, Reader::Start))
    }

    /// A read may get lost on its way to the leader, and nobody says so.
    fn ask_late_reads(&mut self, now_ms: u64) {
        let late = |(asked_ms, reader): &(u64, Reader)| {
            !matches!(reader, Reader::Confirm(_)) && now_ms >= asked_ms + READ_AGAIN_MS
        };
        let lost: Vec<ReadId> = self.reads.iter().filter(|(_, read)| late(read)).map(|(id, _)| *id).collect();
        for read in lost {
            self.machine.forget_read(read);
            self.unasked.extend(self.reads.remove(&read).map(|(_, reader)| reader));
        }
    }

    fn note_written(&mut self, written: Written) {
        match written {
            Written::Durable(number) => self.note_durable(number),
            Written::Full => {
                tracing::error!("the disk is full: cannot write the metadata log until space is freed");
                self.machine.set_room(false);
            }
            Written::Room => {
                tracing::info!("the metadata log is writable again");
                self.machine.set_room(true);
            }
            Written::Failed(error) => self.node.fatal(&format!("writing the metadata log failed: {error}")),
        }
    }

    /// Tells the peers' connections who belongs to the cluster.
    fn tell_situation(&mut self) {
        if !std::mem::take(&mut self.is_situation_new) {
            return;
        }
        let Some(peers) = &self.peers else { return };
        let members = self.machine.members();
        let cluster_id = Some(members.cluster).filter(|id| !id.is_nil()).or(self.state.image().cluster_id());
        let image = self.state.image();
        self.joining.retain(|_, at| !serve::is_found(image, at));
        let others = self.joining.values().map(Whereabouts::place).chain(self.service.voters()).collect();
        peers.set_identity(start::identity(&self.node, self.me, cluster_id, self.service.epoch()));
        peers.set_situation(peers::Situation {
            image: Arc::clone(self.state.image()),
            metadata_level: cluster_id.map(|_| start::level_of(self.state.image())),
            voters: members.voters.union(&members.outgoing).copied().collect(),
            others,
            has_shards: self.state.has_shards(),
            snapshots: BTreeSet::new(),
        });
    }
}

/// The metadata that a stopped broker's folder holds, with all that may be committed; an empty image where it holds none.
///
/// # Errors
/// What the disk says; `InvalidData` where they are damaged.
pub fn read_image(disk: &dyn Disk) -> io::Result<Image> {
    let stored = raft_log::read(disk)?.stored;
    if stored.is_fresh() {
        return metadata_log::read(disk);
    }
    state::image_of(&stored)
        .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, format!("metadata/raft: {e}")))
}

/// A random id that Kafka's clients take for one.
pub fn usable_id() -> Uuid {
    loop {
        let id = Uuid::new_v4();
        if is_usable_id(id) {
            return id;
        }
    }
}

/// Whether a stage is one in which the broker has nothing to wait for.
fn is_settled(stage: Stage) -> bool {
    matches!(stage, Stage::Serving)
}
