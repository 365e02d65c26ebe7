//! Mutual TLS between brokers.

use crate::tiered;
use kafka_protocol::messages::CreateTopicsRequest;
use ringlog_net::peer::{
    self, Decoder, Expect, Hello, Message, Refusal, RefusalReason, Stream, VERSIONS, VersionRange,
};
use ringlog_tests::broker::{Broker, PATIENCE, Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::ports::free_address;
use ringlog_tests::requests::create_topic;
use ringlog_tests::tls::{Ca, Identity, connect, params};
use ringlog_tests::writer::Writer;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

fn configure(cluster: &mut Cluster, ca: &Ca, mode: &str, store: &Path) {
    let mut settings = tiered::settings(&format!("file://{}", store.display()));
    settings.extend(ca.peer_settings(mode, "{id}"));
    cluster.configure(&settings.iter().map(String::as_str).collect::<Vec<_>>());
}

fn replicated_topic() -> CreateTopicsRequest {
    let mut request = create_topic("t", 1, &[("segment.bytes", "1048576"), ("retention.ms", "-1")]);
    request.topics[0].replication_factor = 3;
    request
}

fn wait_for_full_isr(cluster: &Cluster) {
    eventually("all replicas are in the ISR", || {
        cluster.ids().into_iter().all(|id| {
            let topics = cluster.metadata(id, Some("t")).topics;
            topics[0].partitions.first().is_some_and(|partition| partition.isr_nodes.len() == 3)
        })
    });
}

/// A broker that requires TLS from its peers.
fn start(data: &Path, ca: &Ca, id: i32) -> Start {
    ca.node(id);
    let start =
        Start::new(data).shards(1).args(&["--node-id", &id.to_string(), "--peer-listen", "127.0.0.1:0"]);
    ca.peer_settings("require", &id.to_string())
        .iter()
        .fold(start, |start, setting| start.args(&["--set", setting]))
}

fn identity(node_id: i32) -> peer::Identity {
    let (directory, incarnation) = (Uuid::new_v4(), Uuid::new_v4());
    peer::Identity { node_id, cluster_id: None, directory, incarnation, broker_epoch: None }
}

fn encode(message: &Message) -> Vec<u8> {
    let frame = message.encode(1);
    [&frame.head[..], &frame.body].concat()
}

/// Whether a hello in the name of `node_id` is welcomed.
pub(crate) fn is_welcomed(mut client: impl Read + Write, node_id: i32) -> bool {
    let hello = Hello {
        identity: identity(node_id),
        versions: VERSIONS,
        metadata: VersionRange { lowest: 1, highest: 99 },
        stream: Stream::Requests,
        expected_node_id: None,
        shard: 0,
        shards: 1,
    };
    let _ = client.write_all(&encode(&Message::Hello(hello)));
    let (mut decoder, mut bytes) = (Decoder::new(Expect::HelloAnswer), [0; 1024]);
    while let Ok(count @ 1..) = client.read(&mut bytes) {
        if let Some(frame) = decoder.feed(&mut &bytes[..count]).unwrap() {
            return matches!(Message::open(frame), Ok(Message::Welcome(_)));
        }
    }
    false
}

#[test]
fn a_plaintext_cluster_moves_to_tls_by_rolling_restarts() {
    let store = folder();
    let (mut cluster, ca) = (Cluster::start_sharded(&[1, 1, 1]), Ca::new());
    (1..=3).for_each(|id| drop(ca.node(id)));
    assert_eq!(cluster.client(1).call(&replicated_topic(), 6).topics[0].error_code, 0);
    let addresses: Vec<String> = (1..=3).map(|id| cluster.broker(id).address.clone()).collect();
    let mut writer = Writer::new(&addresses, "t", 0).padding_to(400_000);
    for mode in ["accept", "dial", "require"] {
        configure(&mut cluster, &ca, mode, store.path());
        for id in 1..=3 {
            wait_for_full_isr(&cluster);
            cluster.take(id).stop();
            assert!(writer.write(|| false));
            cluster.start_again(&[id]);
        }
        assert_eq!(is_welcomed(Client::connect(cluster.peer_address(1)), 77), mode != "require");
    }
    // An empty replica copies sealed segments over TLS.
    wait_for_full_isr(&cluster);
    cluster.take(3).stop();
    drop(cluster.change_folder(3, folder()));
    cluster.start_again(&[3]);
    wait_for_full_isr(&cluster);
    let leader = cluster.leaders(1, "t")[0].0;
    assert_eq!(cluster.client(leader).read_all("t", 0, 0).len(), 9);
    tiered::check_seeding(&cluster);
}

#[test]
fn a_peer_needs_a_certificate_of_the_peer_ca_that_names_its_node_id() {
    let (data, ca, other) = (folder(), Ca::new(), Ca::new());
    // Only the test's client needs a host name in the certificate.
    let mut own = params("node-1");
    own.subject_alt_names.push(rcgen::SanType::URI("urn:ringlog:node:1".try_into().unwrap()));
    let (own, address) = (ca.issue(&own), free_address());
    let broker = Start::new(data.path())
        .shards(1)
        .args(&["--peer-listen", &address])
        .set("ringlog.peer.tls", "require")
        .set("ringlog.peer.tls.cert.file", own.certificate.display())
        .set("ringlog.peer.tls.key.file", own.key.display())
        .set("ringlog.peer.tls.ca.file", ca.path().display())
        .ready();
    let greet = |identity: Option<&Identity>, node_id| {
        connect(&address, &ca, identity).is_ok_and(|client| is_welcomed(client, node_id))
    };
    // On a slow machine a handshake can time out before the check.
    eventually("the wrong node id is logged", || {
        assert!(!greet(Some(&ca.node(7)), 77));
        broker.stderr().contains("its certificate does not name that node")
    });
    assert!(!greet(None, 7) && !greet(Some(&other.node(7)), 7) && !greet(Some(&ca.client("7")), 7));
    eventually("node 7 is welcomed", || greet(Some(&ca.node(7)), 7));
}

#[test]
fn a_certificate_that_peers_would_refuse_stops_the_start() {
    let (data, ca, other) = (folder(), Ca::new(), Ca::new());
    for (wrong, fix) in [(ca.node(2), "URI:urn:ringlog:node:1"), (other.node(1), "issue it from the peer CA")]
    {
        let (start, own) = (start(data.path(), &ca, 1), ca.node(1));
        std::fs::copy(wrong.certificate, &own.certificate).unwrap();
        std::fs::copy(wrong.key, &own.key).unwrap();
        let (code, errors) = start.refused();
        assert!(code == Some(1) && errors.contains(fix) && errors.contains("node-1.pem"), "{errors}");
    }
}

/// Answers one connection with a refusal in the name of node 1, and waits until the broker closes it.
fn refuse(socket: TcpStream, certificate: Option<&Identity>) {
    fn exchange(mut stream: impl Read + Write) {
        let refusal = Refusal { identity: identity(1), reason: RefusalReason::StaleIncarnation };
        let _ = stream.write_all(&encode(&Message::Refusal(refusal))).and_then(|()| stream.flush());
        let _ = stream.read_to_end(&mut Vec::new());
    }
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let Some((chain, key)) = certificate.map(Identity::load) else { return exchange(socket) };
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    exchange(StreamOwned::new(ServerConnection::new(Arc::new(config)).unwrap(), socket));
}

#[test]
fn only_an_authenticated_refusal_stops_a_broker() {
    let (data, ca, other) = (folder(), Ca::new(), Ca::new());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut broker = start(data.path(), &ca, 2).args(&["--join", &address]).begun();
    let serve = |broker: &mut Broker, certificate: Option<&Identity>| {
        eventually("the broker connects or ends", || {
            listener.accept().map(|(socket, _)| refuse(socket, certificate)).is_ok() || !broker.runs()
        });
        broker.runs()
    };
    // Each further connection shows that the broker has survived the refusals before it.
    for certificate in [Some(ca.node(3)), Some(other.node(1)), None, None] {
        assert!(serve(&mut broker, certificate.as_ref()), "{}", broker.stderr());
    }
    assert!(serve(&mut broker, None), "{}", broker.stderr());
    let authentic = ca.node(1);
    while serve(&mut broker, Some(&authentic)) {}
    assert_eq!(broker.wait().code(), Some(1));
}
