//! Brokers that are one cluster, each on a node of its own: started, killed, frozen, stopped, restarted, and what they
//! write.

use crate::clock::Clocks;
use crate::net::Net;
use ringlog::clock::monotonic_ms;
use ringlog_tests::broker::{PATIENCE, binary, eventually, folder};
use ringlog_tests::tls::Ca;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex, PoisonError};
use tempfile::TempDir;

/// Lines of each broker that a failed test prints at the most.
const LINES_SHOWN: usize = 150;
const KILLED: i32 = 9;

/// A line on stderr, and when it was read.
#[derive(Clone)]
pub(crate) struct Line {
    pub at_ms: u64,
    pub text: String,
}

/// Everything that a node's brokers wrote to stderr, life after life.
type Lines = Arc<Mutex<Vec<Line>>>;

struct Running {
    child: Child,
    ready: Receiver<String>,
}

struct Node {
    data: PathBuf,
    running: Option<Running>,
    lines: Lines,
}

/// Who leads, as a broker said it last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lead {
    pub term: u64,
    pub leader: usize,
}

/// See the module's documentation. Nodes are numbered from 1.
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    /// Node 1 founds the cluster alone, and the others join it.
    is_growing: bool,
    /// Set if the brokers use TLS between them.
    peer_ca: Option<Ca>,
    /// Where brokers have wall clocks of their own.
    pub clocks: Option<Clocks>,
    /// Goes after the brokers.
    pub net: Net,
    /// Goes last.
    _folder: TempDir,
}

fn follow(stream: impl Read + Send + 'static, lines: Lines) {
    std::thread::spawn(move || {
        for text in BufReader::new(stream).lines().map_while(Result::ok) {
            let line = Line { at_ms: monotonic_ms(), text };
            lines.lock().unwrap_or_else(PoisonError::into_inner).push(line);
        }
    });
}

/// The controller that a `became controller` or `discovered controller` log line names.
pub(crate) fn lead(text: &str) -> Option<Lead> {
    let (leader, term) = text.split_once(" controller node_id=")?.1.split_once(" term=")?;
    Some(Lead { term: term.trim().parse().ok()?, leader: leader.parse().ok()? })
}

impl Cluster {
    /// A cluster of its own that is in service; where `data` names folders, over those.
    pub(crate) fn begin(size: usize, data: &[PathBuf], clocks: Option<Clocks>) -> Cluster {
        let mut cluster = Cluster::stopped(size, data, clocks);
        cluster.ids().for_each(|id| cluster.spawn(id));
        cluster.ids().for_each(|id| cluster.wait_ready(id));
        cluster
    }

    /// A node for each data directory, none of them started. Node 1 must start first.
    pub(crate) fn growing(data: &[PathBuf]) -> Cluster {
        let mut cluster = Cluster::stopped(data.len(), data, None);
        cluster.is_growing = true;
        cluster
    }

    fn stopped(size: usize, data: &[PathBuf], clocks: Option<Clocks>) -> Cluster {
        let (net, folder) = (Net::new(size), folder());
        let node = |id: usize| Node {
            data: data.get(id - 1).cloned().unwrap_or_else(|| folder.path().join(id.to_string())),
            running: None,
            lines: Lines::default(),
        };
        let uses_tls = std::env::var("RINGLOG_CHAOS_TLS").map_or(size == 5, |value| value == "1");
        let peer_ca = uses_tls.then(Ca::new);
        Cluster {
            nodes: (1..=size).map(node).collect(),
            is_growing: false,
            peer_ca,
            clocks,
            net,
            _folder: folder,
        }
    }

    /// All nodes.
    pub(crate) fn ids(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.nodes.len()
    }

    /// Where clients reach a node.
    pub(crate) fn address(&self, id: usize) -> String {
        format!("{}:9092", self.net.address(id))
    }

    /// The HTTP address of a node.
    pub(crate) fn http(&self, id: usize) -> String {
        format!("{}:9640", self.net.address(id))
    }

    /// A node's data folder.
    pub(crate) fn data(&self, id: usize) -> PathBuf {
        self.nodes[id - 1].data.clone()
    }

    /// Starts a node's broker and does not wait for it.
    pub(crate) fn spawn(&mut self, id: usize) {
        let peer = |id: usize| format!("{}:7000", self.net.address(id));
        let mut command = self.net.command(id, binary());
        command.args(["start", "--shards", "1", "--node-id", &id.to_string()]);
        command.args(["--listen", &self.address(id), "--advertise", &self.address(id)]);
        command.args(["--peer-listen", &peer(id), "--set", "wal.max.bytes=16777216"]);
        command.args(["--http", &self.http(id)]);
        if self.is_growing {
            command.args(["--set", "offsets.topic.num.partitions=3"]);
            command.args(["--set", "group.initial.rebalance.delay.ms=0"]);
            // A small partition must take several reads, or no throttle can hold its move.
            command.args(["--set", "replica.fetch.max.bytes=131072"]);
            if id != 1 || self.data(id).exists() {
                let others: Vec<String> = self.ids().filter(|other| *other != id).map(peer).collect();
                command.args(["--join", &others.join(",")]);
            }
        } else {
            let voters: Vec<String> = self.ids().map(|id| format!("{id}@{}", peer(id))).collect();
            command.args(["--voters", &voters.join(",")]);
        }
        command.args(["--set", "ringlog.memory.bytes=16777216"]);
        if let Some(ca) = &self.peer_ca {
            ca.node(i32::try_from(id).expect("there are few nodes"));
            for setting in ca.peer_settings("require", &id.to_string()) {
                command.args(["--set", &setting]);
            }
        }
        command.arg("--data-dir").arg(&self.nodes[id - 1].data);
        if let Some(clocks) = &self.clocks {
            clocks.give(id, &mut command);
        }
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("ip runs: the network was made with it");
        follow(child.stderr.take().expect("stderr is piped"), Arc::clone(&self.nodes[id - 1].lines));
        let (tell, ready) = mpsc::channel();
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        std::thread::spawn(move || {
            stdout.lines().map_while(Result::ok).for_each(|line| drop(tell.send(line)));
        });
        self.nodes[id - 1].running = Some(Running { child, ready });
    }

    /// Waits until a node's broker is in service.
    pub(crate) fn wait_ready(&mut self, id: usize) {
        let running = self.nodes[id - 1].running.as_ref().expect("it was started");
        let line = running.ready.recv_timeout(PATIENCE);
        assert!(line.is_ok(), "broker {id} does not get ready: {line:?}");
    }

    fn pid(&self, id: usize) -> u32 {
        // `ip netns exec` becomes the program that it runs.
        self.nodes[id - 1].running.as_ref().expect("it runs").child.id()
    }

    /// Sends a node's broker a signal, by its name.
    pub(crate) fn signal(&self, id: usize, name: &str) {
        let sent = Command::new("kill").args([format!("-{name}"), self.pid(id).to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "broker {id} is gone before its {name}");
    }

    fn wait(&mut self, id: usize) -> ExitStatus {
        let mut running = self.nodes[id - 1].running.take().expect("it runs");
        let mut ended = None;
        eventually(&format!("broker {id} ends"), || {
            ended = running.child.try_wait().expect("it is ours");
            ended.is_some()
        });
        ended.expect("it has ended")
    }

    /// kill -9, and its end.
    pub(crate) fn kill(&mut self, id: usize) {
        self.signal(id, "KILL");
        let status = self.wait(id);
        assert_eq!(status.signal(), Some(KILLED), "broker {id} ended by itself: {status}");
    }

    /// SIGTERM, and a clean end.
    pub(crate) fn stop(&mut self, id: usize) {
        self.signal(id, "TERM");
        let status = self.wait(id);
        assert_eq!(status.code(), Some(0), "broker {id} was told to stop and does not end cleanly: {status}");
    }

    /// Waits for a broker that ends by itself, with an error.
    pub(crate) fn fails(&mut self, id: usize) {
        let status = self.wait(id);
        assert_eq!(status.code(), Some(1), "broker {id} is to end with an error: {status}");
    }

    /// Whether a node's broker has not ended.
    pub(crate) fn runs(&mut self, id: usize) -> bool {
        let running = self.nodes[id - 1].running.as_mut();
        running.is_some_and(|running| running.child.try_wait().is_ok_and(|ended| ended.is_none()))
    }

    /// What a node's brokers wrote to stderr since then.
    pub(crate) fn lines_since(&self, id: usize, at_ms: u64) -> Vec<Line> {
        let lines = self.nodes[id - 1].lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.iter().filter(|line| line.at_ms >= at_ms).cloned().collect()
    }

    /// Who leads, as a node said it last, and when.
    pub(crate) fn said(&self, id: usize) -> Option<(Lead, u64)> {
        let lines = self.lines_since(id, 0);
        lines.iter().rev().find_map(|line| Some((lead(&line.text)?, line.at_ms)))
    }

    /// The controller, if all say the same.
    pub(crate) fn agreed(&self) -> Option<usize> {
        let said: Vec<Lead> = self.ids().filter_map(|id| self.said(id)).map(|(lead, _)| lead).collect();
        let all_same = said.len() == self.nodes.len() && said.iter().all(|lead| *lead == said[0]);
        all_same.then(|| said[0].leader)
    }

    /// The controller, once all agree.
    pub(crate) fn controller(&self) -> usize {
        let mut found = None;
        eventually("all brokers name the same controller", || {
            found = self.agreed();
            found.is_some()
        });
        found.expect("it was found")
    }

    /// Prints the last of what the brokers wrote since then.
    pub(crate) fn show(&self, since_ms: u64) {
        for id in self.ids() {
            let lines = self.lines_since(id, since_ms);
            let hidden = lines.len().saturating_sub(LINES_SHOWN);
            println!("---- stderr of broker {id}, {hidden} lines before these");
            lines[hidden..].iter().for_each(|line| println!("{:>10} {}", line.at_ms, line.text));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show(0);
        }
        for running in self.nodes.iter_mut().filter_map(|node| node.running.as_mut()) {
            let _ = running.child.kill();
            let _ = running.child.wait();
        }
    }
}

#[test]
fn lines_name_controllers() {
    let of = |text| lead(text).map(|lead| (lead.leader, lead.term));
    assert_eq!(of("2026 INFO ringlog: became controller node_id=3 term=4"), Some((3, 4)));
    assert_eq!(of("2026 INFO ringlog: discovered controller node_id=1 term=12"), Some((1, 12)));
    assert_eq!(of("2026 INFO ringlog: stopping"), None);
}
