//! Several brokers that form one cluster: real processes over folders of their own on this host.

use crate::broker::{Broker, Start, binary, eventually, folder};
use crate::client::Client;
use crate::ports::free_address;
use crate::requests::topic;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeQuorumRequest, MetadataRequest, MetadataResponse,
    describe_quorum_response,
};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Data shards of a broker that is given no other number. Clients are dealt out over them in turn.
pub const SHARDS: usize = 2;
/// The version in which Metadata is asked for.
const METADATA: i16 = 12;
/// The version in which DescribeQuorum is asked for.
const QUORUM: i16 = 2;

/// A node's place.
struct Node {
    // Ended before its folder goes: what a running broker writes meanwhile would stay on the disk.
    broker: Option<Broker>,
    folder: TempDir,
    /// The data directories after the first.
    extra_dirs: Vec<PathBuf>,
    binary: PathBuf,
    shards: usize,
    /// `None` for a rack of its own.
    rack: Option<String>,
    listen: String,
    /// Empty for a broker without a peer port.
    peer: String,
    /// How it finds the others: `--voters` or `--join`, and whom it names.
    finds: [String; 2],
    /// Whether it starts with `--upgrade`.
    upgrades: bool,
}

impl Node {
    fn new(folder: TempDir) -> Node {
        Node::at(folder, free_address(), free_address())
    }

    fn at(folder: TempDir, listen: String, peer: String) -> Node {
        let binary = binary().to_owned();
        Node {
            broker: None,
            folder,
            extra_dirs: Vec::new(),
            binary,
            shards: SHARDS,
            rack: None,
            listen,
            peer,
            finds: Default::default(),
            upgrades: false,
        }
    }

    /// `{id}` in a setting stands for the node id, and `{listen}` for the client address.
    fn start(&self, id: i32, settings: &[String]) -> Start {
        let (id, rack) = (id.to_string(), self.rack.clone().unwrap_or_else(|| rack(id)));
        let args = ["--node-id", &id, "--rack", &rack];
        let mut start = Start::with_binary(&self.binary, self.folder.path()).shards(self.shards).args(&args);
        start = self.extra_dirs.iter().fold(start, |start, dir| start.data_dir(dir));
        // The balancer must work however full the host's disk is.
        start = start.set("ringlog.balance.disk.max.percent", 100);
        if self.upgrades {
            start = start.args(&["--upgrade"]);
        }
        for setting in settings {
            start = start.args(&["--set", &setting.replace("{id}", &id).replace("{listen}", &self.listen)]);
        }
        if !settings.iter().any(|setting| setting.starts_with("listeners=")) {
            start = start.args(&["--listen", &self.listen]);
        }
        if self.peer.is_empty() {
            return start;
        }
        start.args(&["--peer-listen", &self.peer]).args(&self.finds.each_ref().map(String::as_str))
    }
}

/// The rack of a broker: each has one of its own.
#[must_use]
pub fn rack(id: i32) -> String {
    format!("rack-{id}")
}

/// Brokers 1 to N that begin as voters, and those that join them. Killed with the value.
pub struct Cluster {
    nodes: BTreeMap<i32, Node>,
    settings: Vec<String>,
    /// Added data directories. They are deleted after the brokers have ended.
    added_dirs: Vec<TempDir>,
}

impl Cluster {
    /// Starts this many brokers at the same time and waits until all of them are ready.
    ///
    /// # Panics
    /// When one does not get ready.
    #[must_use]
    pub fn start(count: i32) -> Cluster {
        Cluster::start_with(count, &[])
    }

    /// Starts a broker for each of these numbers of data shards, in the same way.
    ///
    /// # Panics
    /// When one does not get ready.
    #[must_use]
    pub fn start_sharded(shards: &[usize]) -> Cluster {
        Cluster::of(shards, &[], folder)
    }

    /// Starts this many brokers with these settings.
    ///
    /// # Panics
    /// When one does not get ready.
    #[must_use]
    pub fn start_with(count: i32, settings: &[&str]) -> Cluster {
        Cluster::of(&vec![SHARDS; count as usize], settings, folder)
    }

    /// The same with these settings, and data folders below `parent`.
    ///
    /// # Panics
    /// When one does not get ready, or the folder cannot be written.
    #[must_use]
    pub fn start_in(count: i32, parent: &Path, settings: &[&str]) -> Cluster {
        let folder = || TempDir::new_in(parent).expect("the folder can be written");
        Cluster::of(&vec![SHARDS; count as usize], settings, folder)
    }

    fn of(shards: &[usize], settings: &[&str], folder: impl Fn() -> TempDir) -> Cluster {
        let settings: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let node = |shards: &usize| Node { shards: *shards, ..Node::new(folder()) };
        let nodes = (1..).zip(shards.iter().map(node));
        let mut cluster = Cluster { nodes: nodes.collect(), settings, added_dirs: Vec::new() };
        let ids: Vec<i32> = cluster.nodes.keys().copied().collect();
        ids.iter().for_each(|id| cluster.lists(*id, &ids));
        cluster.start_again(&ids);
        cluster
    }

    /// Voters that are not started yet. Each has a data directory, an address for clients and, unless it is alone, one for
    /// other brokers.
    #[must_use]
    pub fn stopped(
        places: impl IntoIterator<Item = (TempDir, String, Option<String>)>,
        settings: &[&str],
    ) -> Cluster {
        let nodes =
            places.into_iter().map(|(data, listen, peer)| Node::at(data, listen, peer.unwrap_or_default()));
        let mut cluster =
            Cluster { nodes: (1..).zip(nodes).collect(), settings: Vec::new(), added_dirs: Vec::new() };
        cluster.configure(settings);
        let ids: Vec<i32> = cluster.nodes.keys().copied().collect();
        ids.iter().for_each(|id| cluster.lists(*id, &ids));
        cluster
    }

    /// Voters with this many data directories each, which are not started yet.
    #[must_use]
    pub fn stopped_with_dirs(count: i32, dirs: usize, settings: &[&str]) -> Cluster {
        let places = (0..count).map(|_| (folder(), free_address(), Some(free_address())));
        let mut cluster = Cluster::stopped(places, settings);
        for id in (1..dirs).flat_map(|_| 1..=count) {
            cluster.add_data_dir(id);
        }
        cluster
    }

    /// Starts brokers with this many data directories each.
    ///
    /// # Panics
    /// When one does not get ready.
    #[must_use]
    pub fn start_with_dirs(count: i32, dirs: usize, settings: &[&str]) -> Cluster {
        let mut cluster = Cluster::stopped_with_dirs(count, dirs, settings);
        cluster.start_again(&Vec::from_iter(1..=count));
        cluster
    }

    /// Gives a broker one more empty data directory from its next start on, and returns its path.
    ///
    /// # Panics
    /// When the broker is not in the cluster.
    pub fn add_data_dir(&mut self, id: i32) -> PathBuf {
        self.adopt_data_dir(id, folder())
    }

    /// The same with a directory that may have data.
    ///
    /// # Panics
    /// When the broker is not in the cluster.
    pub fn adopt_data_dir(&mut self, id: i32, dir: TempDir) -> PathBuf {
        let path = dir.path().to_owned();
        self.added_dirs.push(dir);
        self.nodes.get_mut(&id).expect("it is in the cluster").extra_dirs.push(path.clone());
        path
    }

    /// Sets the data directories that a broker has after its first one, from its next start on.
    ///
    /// # Panics
    /// When the broker is not in the cluster.
    pub fn use_extra_dirs(&mut self, id: i32, dirs: Vec<PathBuf>) {
        self.nodes.get_mut(&id).expect("it is in the cluster").extra_dirs = dirs;
    }

    /// All data directories of a broker, in the order of its command line.
    #[must_use]
    pub fn data_dirs(&self, id: i32) -> Vec<PathBuf> {
        let node = &self.nodes[&id];
        std::iter::once(node.folder.path().to_owned()).chain(node.extra_dirs.iter().cloned()).collect()
    }

    /// Sets the binary that a broker runs from its next start on.
    ///
    /// # Panics
    /// When the broker is not in the cluster.
    pub fn use_binary(&mut self, id: i32, binary: &Path) {
        binary.clone_into(&mut self.nodes.get_mut(&id).expect("it is in the cluster").binary);
    }

    /// Sets the number of shards that a broker has from its next start on.
    ///
    /// # Panics
    /// When the broker is not in the cluster.
    pub fn use_shards(&mut self, id: i32, shards: usize) {
        self.nodes.get_mut(&id).expect("it is in the cluster").shards = shards;
    }

    /// A broker that was alone over this folder until now, and that others can join from now on.
    ///
    /// # Panics
    /// When it does not get ready.
    #[must_use]
    pub fn over(folder: TempDir) -> Cluster {
        let node = Node::new(folder);
        let mut cluster =
            Cluster { nodes: BTreeMap::from([(1, node)]), settings: Vec::new(), added_dirs: Vec::new() };
        cluster.names_nobody(1);
        cluster.start_again(&[1]);
        cluster
    }

    /// Where other brokers reach this one.
    #[must_use]
    pub fn peer_address(&self, id: i32) -> &str {
        &self.nodes[&id].peer
    }

    /// Starts one more broker, which joins them.
    ///
    /// # Panics
    /// When it does not get ready, or there is one of this id.
    pub fn join(&mut self, id: i32) {
        self.join_in_rack(id, &rack(id));
    }

    /// The same in a given rack.
    ///
    /// # Panics
    /// As [`join`](Self::join).
    pub fn join_in_rack(&mut self, id: i32, rack: &str) {
        let mut node = Node::new(folder());
        node.rack = Some(rack.to_owned());
        node.finds = ["--join".to_owned(), self.nodes[&1].peer.clone()];
        assert!(self.nodes.insert(id, node).is_none(), "there is a broker {id}");
        self.start_again(&[id]);
    }

    /// What brokers are set to from their next start on.
    pub fn configure(&mut self, settings: &[&str]) {
        self.settings = settings.iter().map(|setting| (*setting).to_owned()).collect();
    }

    /// Whether the brokers have `--upgrade` from their next start on.
    pub fn use_upgrade(&mut self, upgrades: bool) {
        self.nodes.values_mut().for_each(|node| node.upgrades = upgrades);
    }

    /// Whom a broker's `--voters` name from its next start on.
    ///
    /// # Panics
    /// When one of them is not of the cluster.
    pub fn lists(&mut self, id: i32, voters: &[i32]) {
        let voters: Vec<String> = voters.iter().map(|id| format!("{id}@{}", self.nodes[id].peer)).collect();
        let node = self.nodes.get_mut(&id).expect("it is of the cluster");
        node.finds = ["--voters".to_owned(), voters.join(",")];
    }

    /// A broker's next start names nobody: on an empty folder it founds a cluster of its own.
    ///
    /// # Panics
    /// When it is not of the cluster.
    pub fn names_nobody(&mut self, id: i32) {
        let node = self.nodes.get_mut(&id).expect("it is of the cluster");
        node.finds = ["--peer-advertise".to_owned(), node.peer.clone()];
    }

    /// A broker that was ended has another address for the others from its next start on.
    ///
    /// # Panics
    /// When it runs.
    pub fn moves(&mut self, id: i32) {
        let node = self.nodes.get_mut(&id).expect("it is of the cluster");
        assert!(node.broker.is_none(), "broker {id} runs");
        node.peer = free_address();
    }

    /// Gives a broker that was ended another folder. Returns the one that it had.
    ///
    /// # Panics
    /// When it runs.
    pub fn change_folder(&mut self, id: i32, folder: TempDir) -> TempDir {
        let node = self.nodes.get_mut(&id).expect("it is of the cluster");
        assert!(node.broker.is_none(), "broker {id} runs");
        std::mem::replace(&mut node.folder, folder)
    }

    /// One more process that takes itself for this broker, on a folder of its own.
    #[must_use]
    pub fn twin(&self, id: i32, data: &Path) -> Start {
        let peer = free_address();
        let args = ["--node-id", &id.to_string(), "--peer-listen", &peer, "--join", &self.nodes[&1].peer];
        Start::new(data).args(&args)
    }

    /// Starts a broker that must end by itself: gives what it says.
    ///
    /// # Panics
    /// When it gets ready.
    #[must_use]
    pub fn refused(&self, id: i32) -> String {
        let (code, errors) = self.nodes[&id].start(id, &self.settings).refused();
        assert_eq!(code, Some(1), "{errors}");
        errors
    }

    /// Starts a broker that was ended, and does not wait for it.
    #[must_use]
    pub fn begun(&self, id: i32) -> Broker {
        self.nodes[&id].start(id, &self.settings).begun()
    }

    /// Starts brokers that were ended, at the same time, and waits until they are ready.
    ///
    /// # Panics
    /// When one does not get ready.
    pub fn start_again(&mut self, ids: &[i32]) {
        let settings = &self.settings;
        std::thread::scope(|scope| {
            for (id, node) in self.nodes.iter_mut().filter(|(id, _)| ids.contains(id)) {
                assert!(node.broker.is_none(), "broker {id} runs");
                let start = node.start(*id, settings);
                scope.spawn(move || node.broker = Some(start.ready()));
            }
        });
    }

    /// The ids of the brokers that run.
    #[must_use]
    pub fn ids(&self) -> Vec<i32> {
        self.nodes.iter().filter(|(_, node)| node.broker.is_some()).map(|(id, _)| *id).collect()
    }

    /// A broker that runs.
    ///
    /// # Panics
    /// When it does not.
    #[must_use]
    pub fn broker(&self, id: i32) -> &Broker {
        self.nodes[&id].broker.as_ref().expect("it runs")
    }

    /// Takes a broker out, to end it.
    ///
    /// # Panics
    /// When it does not run.
    pub fn take(&mut self, id: i32) -> Broker {
        let node = self.nodes.get_mut(&id).expect("it is of the cluster");
        node.broker.take().expect("it runs")
    }

    /// A client of a broker.
    #[must_use]
    pub fn client(&self, id: i32) -> Client {
        self.broker(id).client()
    }

    /// What a broker says of a topic, or of all of them. Brokers that are fenced but still listed are left out.
    #[must_use]
    pub fn metadata(&self, id: i32, name: Option<&str>) -> MetadataResponse {
        let wanted = name.map(|name| vec![MetadataRequestTopic::default().with_name(Some(topic(name)))]);
        let request = MetadataRequest::default().with_topics(wanted).with_allow_auto_topic_creation(false);
        let mut client = self.client(id);
        let in_service = client.call(&DescribeClusterRequest::default(), 0).brokers;
        let mut response = client.call(&request, METADATA);
        response.brokers.retain(|listed| in_service.iter().any(|broker| broker.broker_id == listed.node_id));
        response
    }

    /// How the quorum stands, as its leader says; any broker asks it.
    ///
    /// # Panics
    /// When there is no answer.
    #[must_use]
    pub fn quorum(&self, id: i32) -> describe_quorum_response::PartitionData {
        let asked = TopicData::default()
            .with_topic_name(topic("__cluster_metadata"))
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![asked]);
        let mut response = self.client(id).call(&request, QUORUM);
        assert_eq!(response.error_code, 0);
        response.topics.remove(0).partitions.remove(0)
    }

    /// The leaders and leader epochs of a topic's partitions, by index, as a broker says; leader -1 for none.
    #[must_use]
    pub fn leaders(&self, id: i32, name: &str) -> Vec<(i32, i32)> {
        let mut partitions = self.metadata(id, Some(name)).topics.remove(0).partitions;
        partitions.sort_by_key(|partition| partition.partition_index);
        partitions.iter().map(|partition| (partition.leader_id.0, partition.leader_epoch)).collect()
    }

    /// Waits until all shards of all brokers that run say the same of everything, and gives it.
    ///
    /// # Panics
    /// When they do not.
    #[track_caller]
    pub fn agreed(&self) -> MetadataResponse {
        let ids = self.ids();
        let mut agreed = None;
        eventually("all brokers say the same", || {
            let shards = ids.iter().flat_map(|id| std::iter::repeat_n(*id, self.nodes[id].shards));
            let mut all: Vec<MetadataResponse> = shards.map(|id| self.metadata(id, None)).collect();
            let first = all.pop().expect("one runs");
            let is_same = all.iter().all(|other| *other == first);
            agreed = Some(first);
            is_same
        });
        agreed.expect("they were asked")
    }
}
