//! A broker that is assembled from the released parts: a `Node`, `control::run` and `shard::run`.

use super::{Options, data, executors, milestones, tests};
use crate::control::start::Start;
use crate::control::{self, ControlMessage};
use crate::host::backend::Backend;
use crate::node::compat::{Embedded, Node};
use crate::runtime::executor::{Builder, Placement};
use crate::runtime::watchdog::{Watchdog, Watched};
use crate::shard::{self, Message, ShardStart};
use futures_lite::future::block_on;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::metadata::compat::{Command, Reply};
use ringlog_storage::store::Store;
use ringlog_tests::broker::{PATIENCE, folder};
use ringlog_tests::client::Client;
use ringlog_tests::requests::record;
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};

fn released_node(data_dir: &Path) -> Arc<Node> {
    Arc::new(Node {
        mailboxes: vec![Default::default()],
        stores_full: vec![false.into()],
        stores_stuck: vec![false.into()],
        shards_copying: vec![false.into()],
        connections: vec![0.into()],
        ..Node::from(&*tests::node(data_dir, 1))
    })
}

#[test]
fn a_released_node_has_one_state_and_round_trips() {
    let directory = folder();
    let (node, other) = (released_node(directory.path()), released_node(directory.path()));
    let embedded = Embedded::of(&node);
    let shared = &embedded.state;
    assert!(Arc::ptr_eq(&embedded, &Embedded::of(&node)) && !Arc::ptr_eq(&embedded, &Embedded::of(&other)));
    let view = Node::from(&**shared);
    assert_eq!(
        (view.incarnation, &view.advertised, &view.config),
        (node.incarnation, &node.advertised, &node.config)
    );
    shared.data_dirs.online()[0].stores_stalled[0].store(true, Relaxed);
    assert_eq!(node.disk_ails(), Some("the disk is stalled"));
    drop(embedded);
    assert_eq!(Arc::strong_count(&node), 1);
}

#[test]
#[allow(deprecated)]
fn the_released_executors_serve_a_client_with_the_callers_node() {
    let directory = folder();
    let options = Options { data_dir: directory.path().to_owned(), ..tests::options() };
    let node = released_node(directory.path());
    let embedded = Embedded::of(&node);
    let shared = &embedded.state;
    let _watchdog = Watchdog::start(executors::watched(shared)).unwrap();
    let folder = data::look(&*node.disk, &options, None).unwrap();
    let (version, (milestones, reached)) = (folder.version.clone(), milestones());
    let (start, pulse) =
        (Start { node: Arc::clone(&node), folder, peering: None }, Arc::clone(&node.pulses[1]));
    let control = Builder::new(Backend::of_host(), "embedded", Placement::Unbound, 8 << 20)
        .spawn(None, || control::run(start, milestones, pulse))
        .unwrap();

    let (config, image) = (&shared.settings.broker, block_on(reached.current).unwrap().unwrap());
    let recovery = data::Recovery { config, shards: 1, directories: 1, image: &image };
    let volumes = [(version.clone(), recovery.run(&*node.disk, &options.data_dir, &version, false).unwrap())];
    let registration =
        data::registration(version.directory_id, &volumes, Vec::new(), shared, &image, &options);
    let [(_, mut recovered)] = volumes;
    node.control.send(ControlMessage::Recovered(Box::new(registration.into())));
    let image = block_on(reached.registered).unwrap().unwrap();
    let (settings, own) = (executors::store_settings(config, node.shards), Arc::clone(&node));
    let run = move || {
        let store = Store::new(settings, recovered.shards.remove(0), 1);
        shard::run(ShardStart { id: 0, node: own, store, image, ready: mpsc::channel().0 })
    };
    let shard =
        Builder::new(Backend::of_host(), "embedded", Placement::Unbound, 8 << 20).spawn(None, run).unwrap();
    block_on(reached.serving).unwrap();
    let (tell, reply) = crate::runtime::oneshot::channel();
    node.control.send(ControlMessage::Propose {
        command: Command::AllocateProducerIds,
        deadline_ms: u64::MAX,
        tell,
    });
    assert_eq!(block_on(reply).unwrap(), Ok(Reply::ProducerIds(Ok((0, 1_000)))));

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = Client::connect(&listener.local_addr().unwrap().to_string());
    let (socket, peer) = listener.accept().unwrap();
    node.client_comes(peer.ip()).unwrap();
    node.connections[0].fetch_add(1, Relaxed);
    node.mailboxes[0].send(Message::Connection(socket, peer));
    client.create_topic("t", 2, &[]);
    assert_eq!(client.produce("t", 0, record(b"a")), (0, 0));
    assert_eq!((node.partitions.load(Relaxed), node.metadata_leader.load(Relaxed)), (2, node.node_id));
    assert_eq!(node.counters[0].connections_accepted.get(), 1);
    node.disk_low.store(true, Relaxed);
    assert_eq!(client.produce("t", 0, record(b"b")).0, ErrorCode::KAFKA_STORAGE_ERROR.0);
    node.disk_low.store(false, Relaxed);
    let (sender, receiver) = mpsc::channel();
    node.mailboxes[0].send(Message::Run(Box::new(move |shard| drop(sender.send(Arc::clone(&shard.node))))));
    assert!(Arc::ptr_eq(&receiver.recv_timeout(PATIENCE).unwrap(), &node));

    drop(client);
    node.mailboxes[0].send(Message::Stop);
    assert!(shard.join().unwrap());
    assert!(node.clients.lock().unwrap().is_empty());
    node.control.send(ControlMessage::Stop);
    control.join().unwrap();
}

#[test]
fn a_shard_without_a_control_executor_reports_to_the_caller() {
    let directory = folder();
    let (node, options, image) = (released_node(directory.path()), tests::options(), Arc::<Image>::default());
    let embedded = Embedded::of(&node);
    let _watchdog = Watchdog::start(vec![Watched::new(Arc::clone(&node.pulses[0]), || true)]).unwrap();
    let (config, version) =
        (&embedded.state.settings.broker, data::look(&*node.disk, &options, None).unwrap().version);
    let recovery = data::Recovery { config, shards: 1, directories: 1, image: &image };
    let mut recovered = recovery.run(&*node.disk, &options.data_dir, &version, false).unwrap();
    let (settings, own) = (executors::store_settings(config, node.shards), Arc::clone(&node));
    let run = move || {
        let store = Store::new(settings, recovered.shards.remove(0), 1);
        shard::run(ShardStart { id: 0, node: own, store, image, ready: mpsc::channel().0 })
    };
    let shard =
        Builder::new(Backend::of_host(), "embedded", Placement::Unbound, 8 << 20).spawn(None, run).unwrap();
    assert!(matches!(block_on(node.control.receive()), ControlMessage::Applied { shard: 0, offset: None }));
    node.mailboxes[0].send(Message::Stop);
    assert!(shard.join().unwrap());
}
