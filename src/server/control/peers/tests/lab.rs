//! Brokers for the tests: each is an executor of its own with the connections under test, and a log that is kept.

use crate::control::peers::inbox::Event;
use crate::control::peers::{Lost, PeerState, Peers, Responder, Setup, Situation};
use crate::host::backend::Backend;
use crate::runtime::executor::{Builder, ExecutorJoinHandle, Placement};
use crate::runtime::mailbox::Mailbox;
use crate::runtime::oneshot;
use crate::runtime::task;
use crate::runtime::timer;
use crate::runtime::watchdog::{Pulse, Watchdog, Watched};
use crate::telemetry::peers::PeerMetrics;
use crate::tls::PeerTls;
use bytes::Bytes;
use futures_lite::FutureExt;
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::cluster::config::peers::LISTENER;
use ringlog_machine::cluster::metadata::{Broker, BrokerState, Endpoint, Image, Record};
use ringlog_machine::control_plane::consensus;
use ringlog_machine::control_plane::peer::action::Hint;
use ringlog_machine::control_plane::peer::admit::Refusal;
use ringlog_machine::control_plane::peer::{Identity, Stream};
use ringlog_net::peer::{Answer, Request, VersionRange};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;
use uuid::Uuid;

/// Answered with what was asked.
pub const ECHO: u16 = 1;
/// Never answered.
pub const SILENCE: u16 = 2;
/// Answered with as many bytes as the body says.
pub const MANY_BYTES: u16 = 3;

/// What takes so long never comes, however busy the machine is.
const NEVER: Duration = Duration::from_secs(60);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(2);

pub const CLUSTER: u128 = 77;

/// What a broker was told.
#[derive(Clone, Debug, PartialEq)]
pub enum Seen {
    Follower { from: i32, shard: usize },
    Raft { from: consensus::Peer, frame: Bytes },
    Asked { from: i32, code: u16 },
    Up(Identity),
    Gone(i32),
    Hint(i32, Hint),
    Refused { by: i32, refusal: Refusal },
}

type Job = Box<dyn FnOnce(Peers) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A broker.
pub struct Node {
    pub identity: Identity,
    pub address: SocketAddr,
    jobs: Arc<Mailbox<Option<Job>>>,
    seen: Arc<Mutex<Vec<Seen>>>,
    log: Log,
    pub metrics: Arc<PeerMetrics>,
    executor: Option<ExecutorJoinHandle<()>>,
    _watchdog: Watchdog,
}

/// Broker `id` of the cluster, on a folder of its own, as its process number `process`.
pub fn identity(id: i32, process: u128) -> Identity {
    Identity {
        node_id: id,
        cluster_id: Some(Uuid::from_u128(CLUSTER)),
        directory: Uuid::from_u128(500 + id as u128),
        incarnation: Uuid::from_u128(1_000 * process + 1 + id as u128),
        broker_epoch: None,
    }
}

/// Its port is reserved, so that no other socket gets it after the listener is closed.
pub fn listener() -> TcpListener {
    TcpListener::bind(ringlog_tests::ports::free_address()).unwrap()
}

/// The static list that names these nodes at these addresses.
pub fn listed(places: &[(i32, SocketAddr)]) -> Vec<String> {
    places.iter().map(|(id, address)| format!("{id}@{address}")).collect()
}

/// The metadata of a cluster with these brokers.
pub fn image(brokers: &[(Identity, SocketAddr, i64)]) -> Image {
    let mut image = Image::default();
    image.apply_record(&Record::Cluster { id: Uuid::from_u128(CLUSTER) });
    for (identity, address, epoch) in brokers {
        image.apply_record(&Record::Broker(Broker {
            lost: Default::default(),
            start: 0,
            id: identity.node_id,
            directory: identity.directory,
            incarnation: identity.incarnation,
            epoch: *epoch,
            endpoints: vec![Endpoint {
                listener: LISTENER.to_owned(),
                host: address.ip().to_string(),
                port: address.port(),
            }],
            rack: None,
            features: BTreeMap::new(),
            capacity: Capacity::default(),
            state: BrokerState::Unfenced,
        }));
    }
    image
}

pub fn request(code: u16, body: impl Into<Bytes>) -> Request {
    Request { code, version: 0, timeout_ms: 0, body: body.into() }
}

pub fn far_off() -> u64 {
    crate::clock::monotonic_ms() + NEVER.as_millis() as u64
}

async fn serve(peers: Peers, seen: Arc<Mutex<Vec<Seen>>>, pulse: Arc<Pulse>) {
    let held: RefCell<Vec<Responder>> = RefCell::default();
    loop {
        let what = match peers.next().await {
            Event::Raft { from, frame } => Seen::Raft { from, frame },
            Event::Asked { from, request, answer } => {
                match request.code {
                    ECHO => answer.answer(Answer { error: 0, body: request.body }),
                    MANY_BYTES => {
                        let count = u32::from_le_bytes(request.body[..4].try_into().unwrap());
                        answer.answer(Answer { error: 0, body: vec![7; count as usize].into() });
                    }
                    _ => held.borrow_mut().push(answer),
                }
                Seen::Asked { from: from.node_id, code: request.code }
            }
            Event::Follower { from, shard, .. } => Seen::Follower { from: from.node_id, shard },
            Event::Up { identity } => Seen::Up(identity),
            Event::Gone { node } => Seen::Gone(node),
            Event::Hint { node, hint } => Seen::Hint(node, hint),
            Event::Refused { by, refusal, .. } => Seen::Refused { by: by.node_id, refusal },
        };
        pulse.beat();
        seen.lock().unwrap().push(what);
    }
}

impl Node {
    /// Starts a broker that is to find those of the static list.
    pub fn start(identity: Identity, listener: TcpListener, listed: &[String]) -> Node {
        Node::start_with(identity, listener, listed, None)
    }

    /// The same with TLS between brokers.
    pub fn start_with(
        identity: Identity,
        listener: TcpListener,
        listed: &[String],
        tls: Option<Arc<PeerTls>>,
    ) -> Node {
        let address = listener.local_addr().unwrap();
        let pulse = Arc::new(Pulse::default());
        let (jobs, seen, log) = (Arc::new(Mailbox::default()), Arc::default(), Log::default());
        let mail: Arc<Mailbox<Option<Job>>> = Arc::clone(&jobs);
        let watched = Watched::new(Arc::clone(&pulse), move || mail.has_mail());
        let metrics: Arc<PeerMetrics> = Arc::default();
        let setup = Setup {
            identity,
            listener: Some(listener),
            listed: listed.iter().map(|place| place.parse().unwrap()).collect(),
            shards: 1,
            metadata: VersionRange { lowest: 1, highest: 3 },
            seed: identity.incarnation.as_u64_pair().1,
            pulse: Arc::clone(&pulse),
            metrics: Arc::clone(&metrics),
        };
        let (inner, told, written) = (Arc::clone(&jobs), Arc::clone(&seen), log.clone());
        let executor = Builder::new(Backend::of_host(), "peers", Placement::Unbound, 64 << 10)
            .spawn(None, move || run(setup, tls, inner, told, written, pulse))
            .unwrap();
        let _watchdog = Watchdog::start(vec![watched]).unwrap();
        Node { identity, address, jobs, seen, log, metrics, executor: Some(executor), _watchdog }
    }

    /// Runs something on the broker's executor.
    pub fn spawn<F: Future<Output = ()> + 'static>(&self, job: impl FnOnce(Peers) -> F + Send + 'static) {
        self.jobs.send(Some(Box::new(move |peers| Box::pin(job(peers)))));
    }

    /// Asks the broker's connections something.
    pub fn with<T: Send + 'static>(&self, ask: impl FnOnce(&Peers) -> T + Send + 'static) -> T {
        let (tell, told) = mpsc::channel();
        self.spawn(move |peers| async move {
            let _ = tell.send(ask(&peers));
        });
        told.recv_timeout(NEVER).expect("the executor is alive")
    }

    /// Waits until it is so.
    pub fn until(&self, what: &str, is_so: impl Fn(&Peers) -> bool + Send + Clone + 'static) {
        for _ in 0..NEVER.as_millis() / LOOK.as_millis() {
            let is_so = is_so.clone();
            if self.with(move |peers| is_so(peers)) {
                return;
            }
            thread::sleep(LOOK);
        }
        panic!("broker {}: not {what}; {:?}\n{}", self.identity.node_id, self.seen(), self.log());
    }

    /// Waits until the broker was told something like it.
    pub fn sees(&self, what: &str, is_it: impl Fn(&Seen) -> bool) {
        for _ in 0..NEVER.as_millis() / LOOK.as_millis() {
            if self.seen.lock().unwrap().iter().any(&is_it) {
                return;
            }
            thread::sleep(LOOK);
        }
        panic!("broker {}: never saw {what}; {:?}\n{}", self.identity.node_id, self.seen(), self.log());
    }

    /// All that it was told.
    pub fn seen(&self) -> Vec<Seen> {
        self.seen.lock().unwrap().clone()
    }

    pub fn forget_seen(&self) {
        self.seen.lock().unwrap().clear();
    }

    /// Waits until both of its streams to this process stand.
    pub fn is_connected_to(&self, other: Identity) {
        self.until("connected", move |peers| {
            let stands = |stream| {
                let route = peers.0.route(other.node_id, stream);
                route
                    .and_then(|route| route.identity.get())
                    .is_some_and(|it| it.incarnation == other.incarnation)
            };
            stands(Stream::Raft) && stands(Stream::Requests)
        });
    }

    /// Its log so far.
    pub fn log(&self) -> String {
        String::from_utf8(self.log.0.lock().unwrap().clone()).unwrap()
    }

    /// Lines of its log of this level that hold this text.
    pub fn lines(&self, level: &str, text: &str) -> usize {
        self.log().lines().filter(|line| line.contains(level) && line.contains(text)).count()
    }

    /// Asks another broker and waits for what comes of it.
    pub fn request(
        &self,
        to: i32,
        request: Request,
        deadline_ms: u64,
    ) -> mpsc::Receiver<Result<Answer, Lost>> {
        let (tell, told) = mpsc::channel();
        self.spawn(move |peers| async move {
            let _ = tell.send(peers.request(to, request, deadline_ms).await);
        });
        told
    }

    /// Asks until it is answered, as whoever asks does.
    pub fn is_answered(&self, to: i32) {
        loop {
            let asked = request(ECHO, &b"there?"[..]);
            match self.request(to, asked, far_off()).recv_timeout(NEVER).expect("a request ends") {
                Ok(answer) => return assert_eq!(answer.body, Bytes::from_static(b"there?")),
                Err(Lost::NotConnected | Lost::Broken) => self.until("connected", move |peers| peers.up(to)),
                Err(lost) => panic!("broker {to} does not answer: {lost}"),
            }
        }
    }

    pub fn send_raft(&self, to: Identity, frame: impl Into<Bytes>) {
        let (to, frame) = (member(to), frame.into());
        self.with(move |peers| peers.send_raft(to, frame));
    }

    pub fn status(&self) -> Vec<PeerState> {
        self.with(Peers::status)
    }

    pub fn set_situation(&self, brokers: &[(Identity, SocketAddr, i64)], voters: &[i32]) {
        let (image, voters) = (Arc::new(image(brokers)), voters.iter().copied().collect());
        self.with(move |peers| {
            peers.set_situation(Situation {
                others: Vec::new(),
                has_shards: true,
                image,
                metadata_level: Some(2),
                voters,
                snapshots: BTreeSet::new(),
            });
        });
    }

    /// Lets its machines believe that time has passed.
    pub fn skip(&self, ms: u64) {
        self.with(move |peers| peers.0.skip(ms));
    }

    /// The same, in steps in which its peers answer its pings.
    pub fn pass(&self, ms: u64) {
        for _ in 0..ms / 10_000 {
            self.skip(10_000);
            self.until("at peace", |peers| peers.0.is_at_peace());
        }
    }

    /// Waits for a line of its log.
    pub fn logs(&self, level: &str, text: &str) {
        for _ in 0..NEVER.as_millis() / LOOK.as_millis() {
            if self.lines(level, text) > 0 {
                return;
            }
            thread::sleep(LOOK);
        }
        panic!("broker {}: no {level} line with {text}\n{}", self.identity.node_id, self.log());
    }

    /// Attempts to connect so far.
    pub fn attempts(&self) -> u64 {
        self.status().iter().flat_map(|peer| &peer.streams).map(|stream| stream.attempts).sum()
    }

    /// Ends the process: nobody is told but by the kernel.
    pub fn kill(mut self) {
        self.with(|peers| peers.0.stop());
        self.end();
    }

    /// Ends it in order.
    pub fn stop(mut self) -> String {
        let (tell, told) = mpsc::channel();
        self.spawn(move |peers| async move {
            peers.stop().await;
            let _ = tell.send(());
        });
        told.recv_timeout(NEVER).expect("stopping ends");
        self.end();
        self.log()
    }

    fn end(&mut self) {
        if let Some(executor) = self.executor.take() {
            self.jobs.send(None);
            executor.join().unwrap();
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if !thread::panicking() {
            self.end();
        }
    }
}

async fn run(
    setup: Setup,
    tls: Option<Arc<PeerTls>>,
    jobs: Arc<Mailbox<Option<Job>>>,
    seen: Arc<Mutex<Vec<Seen>>>,
    log: Log,
    pulse: Arc<Pulse>,
) {
    pulse.register();
    let writer = move || log.clone();
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).with_ansi(false);
    let _log = tracing::subscriber::set_default(subscriber.with_writer(writer).finish());
    let peers = Peers::start(setup, tls);
    let (running, stopped) = oneshot::local::<()>();
    let stopped = async { _ = stopped.await };
    let serving = task::spawn_detached(stopped.or(serve(peers.clone(), seen, Arc::clone(&pulse))));
    while let Some(job) = jobs.receive().await {
        pulse.beat();
        task::spawn(job(peers.clone()));
    }
    peers.0.stop();
    drop(running);
    serving.await;
    // Every task holds the shell until it has seen that it is over.
    while Rc::strong_count(&peers.0) > 1 {
        let look = async { timer::sleep(LOOK).await };
        look.or(std::future::pending()).await;
    }
    pulse.leave();
}

pub fn member(identity: Identity) -> consensus::Peer {
    consensus::Peer { node: identity.node_id, directory: identity.directory }
}

/// Two brokers that find each other by the static list and are connected.
pub fn pair() -> (Node, Node) {
    let mut nodes = cluster(2);
    let second = nodes.pop().unwrap();
    (nodes.pop().unwrap(), second)
}

/// Brokers 1 to `count` that are all connected to each other.
pub fn cluster(count: i32) -> Vec<Node> {
    let listeners: Vec<TcpListener> = (0..count).map(|_| listener()).collect();
    let places: Vec<(i32, SocketAddr)> =
        (1..).zip(&listeners).map(|(id, at)| (id, at.local_addr().unwrap())).collect();
    let listed = listed(&places);
    let nodes: Vec<Node> =
        (1..).zip(listeners).map(|(id, at)| Node::start(identity(id, 1), at, &listed)).collect();
    for (a, b) in nodes.iter().flat_map(|a| nodes.iter().map(move |b| (a, b))) {
        if a.identity.node_id != b.identity.node_id {
            a.is_connected_to(b.identity);
        }
    }
    nodes
}
