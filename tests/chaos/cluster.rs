//! Brokers that are one cluster, each on a node of its own: started, killed, frozen, stopped, restarted, and what they
//! write.

use crate::clock::Clocks;
use crate::net::Net;
use ringlog_tests::broker::{binary, eventually, folder};
use ringlog_tests::process::{Line, Output, Process};
use ringlog_tests::tls::Ca;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use tempfile::TempDir;

/// Lines of each broker that a failed test prints at the most.
const LINES_SHOWN: usize = 150;
const KILLED: i32 = 9;

struct Node {
    data: PathBuf,
    running: Option<Process>,
    /// The standard error of all its processes.
    log: Arc<Output>,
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
            log: Arc::default(),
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
        let node = &mut self.nodes[id - 1];
        // `ip netns exec` becomes the program that it runs.
        node.running = Some(Process::spawn_logging_to(command.stdin(Stdio::null()), Arc::clone(&node.log)));
    }

    /// Waits until a node's broker is in service.
    pub(crate) fn wait_ready(&mut self, id: usize) {
        assert!(self.process(id).await_ready(|| false).is_some(), "broker {id} does not get ready");
    }

    fn process(&self, id: usize) -> &Process {
        self.nodes[id - 1].running.as_ref().expect("it runs")
    }

    /// Sends a node's broker a signal, by its name.
    pub(crate) fn signal(&self, id: usize, name: &str) {
        self.process(id).signal(name);
    }

    fn wait(&mut self, id: usize) -> ExitStatus {
        let running = &mut self.nodes[id - 1].running;
        let status = running.as_mut().expect("it runs").await_exit();
        *running = None;
        status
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
        self.nodes[id - 1].running.as_mut().is_some_and(Process::is_running)
    }

    /// What a node's brokers wrote to stderr since then.
    pub(crate) fn lines_since(&self, id: usize, at_ms: u64) -> Vec<Line> {
        self.nodes[id - 1].log.lines_since(at_ms)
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
    }
}

#[test]
fn lines_name_controllers() {
    let of = |text| lead(text).map(|lead| (lead.leader, lead.term));
    assert_eq!(of("2026 INFO ringlog: became controller node_id=3 term=4"), Some((3, 4)));
    assert_eq!(of("2026 INFO ringlog: discovered controller node_id=1 term=12"), Some((1, 12)));
    assert_eq!(of("2026 INFO ringlog: stopping"), None);
}
