//! One broker is half alive for good. The others take over, and the cluster names it.

use crate::check::{ask, connect, rest, view};
use crate::cluster::Cluster;
use crate::records::{Records, TOPIC, create};
use crate::work::Book;
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::{eventually, get};
use ringlog_tests::cli;
use ringlog_tests::requests::{produce, produced, record};
use std::collections::BTreeSet;
use std::io::Read;
use std::net::TcpStream;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

const NOT_LEADER: i16 = 6;

struct Lab {
    records: Records,
    cluster: Cluster,
    controller: usize,
    /// It leads a partition, and is not the controller.
    sick: usize,
    partition: i32,
}

impl Lab {
    fn start() -> Lab {
        let cluster = Cluster::begin(3, &[], None);
        let controller = cluster.controller();
        let mut addresses: Vec<String> = cluster.ids().map(|id| cluster.address(id)).collect();
        // The records are read by the first broker's metadata, which must not be the sick one's.
        addresses.swap(0, controller - 1);
        let mut records = Records::padded(&addresses, &mut Book::default(), 2_000);
        records.write_everywhere();
        let (sick, mut partition) = (controller % 3 + 1, None);
        eventually("the broker leads a partition", || {
            partition = records.spread().iter().position(|leader| *leader == sick as i32);
            partition.is_some()
        });
        Lab { records, cluster, controller, sick, partition: partition.unwrap() as i32 }
    }

    /// The links from the sick broker to its peers.
    fn links(&self) -> Vec<(usize, usize)> {
        self.cluster.ids().filter(|id| *id != self.sick).map(|id| (self.sick, id)).collect()
    }

    fn await_successors(&self, according_to: usize) {
        eventually("other brokers lead all partitions", || {
            let view = connect(&self.cluster.address(according_to)).and_then(|mut stream| view(&mut stream));
            view.is_ok_and(|view| view.leaders.values().all(|id| *id > 0 && *id != self.sick as i32))
        });
    }

    fn await_demotion_for_packet_loss(&self) {
        let series =
            format!(r#"ringlog_degraded{{broker="{}",directory="",symptom="packet_loss"}} 1"#, self.sick);
        let metrics = || get(&self.cluster.http(self.controller), "/metrics").1;
        eventually("the metric names the broker", || metrics().contains(&series));
        self.await_successors(self.controller);
        let (address, warning) =
            (self.cluster.address(self.controller), format!("broker {} is degraded", self.sick));
        eventually("the status names the broker", || {
            let status = cli::run(&["cluster", "status", "--bootstrap", &address]).out;
            status.lines().any(|line| line.contains(&warning) && line.contains("its links to most peers"))
        });
    }

    fn check_records(mut self) {
        self.records.write_everywhere();
        assert_eq!(self.records.faults(), Vec::<String>::new());
    }
}

#[test]
fn a_broker_whose_large_packets_vanish_is_demoted() {
    let mut lab = Lab::start();
    lab.cluster.net.drop_large_packets(lab.sick);
    lab.records.go();
    lab.await_demotion_for_packet_loss();
    lab.records.rest();
    // Only probes are large now.
    let stuck_ports = || {
        let sockets =
            lab.cluster.net.command(lab.sick, Path::new("ss")).args(["-Htn", "dport", "7000"]).output();
        let sockets = String::from_utf8(sockets.unwrap().stdout).unwrap();
        let columns = sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        columns
            .filter(|it| it[2].parse::<u32>().unwrap() > 9_000)
            .map(|it| it[3].to_owned())
            .collect::<Vec<_>>()
    };
    eventually("a probe is stuck", || !stuck_ports().is_empty());
    lab.check_records();
}

/// Also returns an idle connection to the broker. `None` if its heartbeats got stuck first, so that it was fenced instead.
fn demote_with_a_large_entry() -> Option<(Lab, TcpStream)> {
    let mut lab = Lab::start();
    create(&[lab.cluster.address(lab.controller)], "wide", 600, &mut Book::default());
    rest(&mut lab.cluster, &BTreeSet::new());
    let idle = connect(&lab.cluster.address(lab.sick)).unwrap();
    lab.cluster.net.drop_large_packets(lab.sick);
    lab.records.go();
    lab.await_successors(lab.controller);
    let lines = lab.cluster.lines_since(lab.controller, 0);
    lines.iter().any(|line| line.text.contains("degraded")).then_some((lab, idle))
}

/// The metadata entry that moves its leaderships is too large to reach the broker.
#[test]
fn a_broker_that_misses_its_own_demotion_gets_no_leadership_back() {
    let (mut lab, mut idle) = (0..6).find_map(|_| demote_with_a_large_entry()).expect("a broker is demoted");
    eventually("the broker closes its clients' connections", || idle.read(&mut [0]).is_ok());
    let stale_ms = monotonic_ms();
    // Longer than the first probation.
    for _ in 0..60 {
        let leaders = view(&mut connect(&lab.cluster.address(lab.controller)).unwrap()).unwrap().leaders;
        assert!(leaders.values().all(|id| *id != lab.sick as i32));
        thread::sleep(Duration::from_millis(200));
    }
    let unfenced = format!("broker is unfenced node_id={}", lab.sick);
    assert!(
        lab.cluster.lines_since(lab.controller, stale_ms).iter().all(|line| !line.text.contains(&unfenced))
    );
    lab.records.rest();
    lab.check_records();
}

#[test]
fn a_broker_that_loses_some_packets_is_demoted() {
    let mut lab = Lab::start();
    lab.records.go();
    thread::scope(|scope| {
        // Dropping the sender ends the thread, also after a panic.
        let ((_losing, losses), net, links) = (mpsc::channel::<()>(), &lab.cluster.net, lab.links());
        scope.spawn(move || {
            while losses.recv_timeout(Duration::from_millis(30)) == Err(RecvTimeoutError::Timeout) {
                net.cut(&links);
                thread::sleep(Duration::from_millis(10));
                net.restore(&links);
            }
        });
        lab.await_demotion_for_packet_loss();
    });
    lab.records.rest();
    lab.check_records();
}

#[test]
fn a_leader_without_the_controller_sends_its_clients_to_its_successor() {
    let lab = Lab::start();
    let mut stream = connect(&lab.cluster.address(lab.sick)).unwrap();
    let readiness = || get(&lab.cluster.http(lab.sick), "/health/ready");
    lab.cluster.net.cut(&[(lab.sick, lab.controller), (lab.controller, lab.sick)]);
    lab.await_successors(lab.sick);
    eventually("the broker is not ready", || readiness().1.contains("cannot reach the controller"));
    let response = ask(&mut stream, &produce(1, &[(TOPIC, lab.partition, record(b"late"))]), 9).unwrap();
    assert_eq!((produced(&response)[0].0, readiness().0), (NOT_LEADER, 503));
    lab.cluster.net.heal();
    eventually("the broker is ready again", || readiness().0 == 200);
    lab.check_records();
}

#[test]
fn a_leader_without_any_peer_refuses_records_and_closes_the_connection() {
    let lab = Lab::start();
    let mut stream = connect(&lab.cluster.address(lab.sick)).unwrap();
    let links = lab.links();
    lab.cluster.net.cut(&links.iter().flat_map(|&(a, b)| [(a, b), (b, a)]).collect::<Vec<_>>());
    let request = produce(1, &[(TOPIC, lab.partition, record(b"late"))]);
    eventually("a record is refused", || {
        ask(&mut stream, &request, 9).is_ok_and(|response| produced(&response)[0].0 == NOT_LEADER)
    });
    assert_eq!(stream.peek(&mut [0]).unwrap(), 0, "the connection is closed");
    lab.await_successors(lab.controller);
    assert_eq!(get(&lab.cluster.http(lab.sick), "/health/stable").0, 503);
    lab.cluster.net.heal();
    lab.check_records();
}
