//! Transactions move money between accounts in compacted topics, while backups run and brokers are killed. At every restore
//! point, each teller's balances are exactly those after the transfer that its group offset names.
//!
//! `RINGLOG_BACKUP_ROUNDS` sets the number of kills.

use crate::replication;
use crate::transactions::producer::{Producer, RETRIABLE, text};
use bytes::Bytes;
use kafka_protocol::protocol::Request;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::{Ran, Running};
use ringlog_tests::client::{Client, decode, frame};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{PRODUCE, produce, produced, record};
use ringlog_tests::rng::Rng;
use std::collections::BTreeMap;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;
use std::time::Duration;

/// Each name is a transactional id, a group, an input topic and the key of the teller's accounts.
const TELLERS: [&str; 3] = ["ann", "ben", "cy"];
/// Each teller has one account in each of these partitions.
const ACCOUNTS: [(&str, i32); 6] =
    [("checking", 0), ("checking", 1), ("checking", 2), ("savings", 0), ("savings", 1), ("savings", 2)];

/// All accounts start at 0, so that is always their total.
type Balances = [i64; ACCOUNTS.len()];

/// Applies a transfer, and returns the two accounts with their new balances.
fn apply(balances: &mut Balances, number: i64) -> [(usize, i64); 2] {
    let mut rng = Rng::new(number as u64);
    let from = rng.below(ACCOUNTS.len());
    let to = (from + 1 + rng.below(ACCOUNTS.len() - 1)) % ACCOUNTS.len();
    balances[from] -= number;
    balances[to] += number;
    [from, to].map(|account| (account, balances[account]))
}

struct Teller {
    name: &'static str,
    producer: Producer,
    brokers: Vec<(String, Option<Client>)>,
    /// The index of the broker that last served each API key and account.
    routes: BTreeMap<(i16, Option<usize>), usize>,
}

impl Teller {
    /// Makes transfers until the test drops its handle of `committed`.
    fn run(mut self, committed: &Arc<AtomicI64>) {
        let mut balances = Balances::default();
        self.init();
        for number in (1..).take_while(|_| Arc::strong_count(committed) > 1) {
            let order = produce(-1, &[(self.name, 0, record(b"order"))]);
            self.call(None, &order, PRODUCE, |it| produced(it)[0].0).unwrap();
            if number % 4 == 0 && self.transact(&[(0, 1 << 40), (4, 1 << 41)], 0, false).is_none() {
                self.init();
            }
            // The records hold balances, not amounts, so a transfer with an unknown outcome can be repeated.
            let writes = apply(&mut balances, number);
            while self.transact(&writes, number, true).is_none() {
                self.init();
            }
            committed.store(number, Ordering::SeqCst);
        }
    }

    fn init(&mut self) {
        let response = self.call(None, &self.producer.init_request(900_000), 5, |it| it.error_code).unwrap();
        (self.producer.id, self.producer.epoch) = (response.producer_id, response.producer_epoch);
    }

    fn transact(&mut self, writes: &[(usize, i64)], offset: i64, commits: bool) -> Option<()> {
        for &(account, balance) in writes {
            let batch = BatchBuilder::new(Codec::None).producer(self.producer.id.0, self.producer.epoch, 0);
            let (mut batch, (topic, partition)) = (batch.transactional(true, false), ACCOUNTS[account]);
            batch.push(wall_ms(), Some(self.name.as_bytes()), Some(balance.to_string().as_bytes()), &[]);
            let request = produce(-1, &[(topic, partition, batch.build(0, -1).into())]);
            self.call(
                Some(account),
                &request.with_transactional_id(Some(text(self.name).into())),
                PRODUCE,
                |it| produced(it)[0].0,
            )?;
        }
        let request = self.producer.offset_commit(self.name, &[self.name], offset);
        self.call(None, &request, 5, |it| it.topics[0].partitions[0].error_code)?;
        let response = self.call(None, &self.producer.end_request(commits), 5, |it| it.error_code)?;
        (self.producer.id, self.producer.epoch) = (response.producer_id, response.producer_epoch);
        Some(())
    }

    /// Tries each broker in turn. Returns `None` for an error that is not retriable.
    fn call<R: Request>(
        &mut self,
        account: Option<usize>,
        request: &R,
        version: i16,
        error: fn(&R::Response) -> i16,
    ) -> Option<R::Response> {
        let (request, mut found) = (frame(request, version, 0), None);
        let route = self.routes.entry((R::KEY, account)).or_default();
        eventually(std::any::type_name::<R>(), || {
            let (address, connection) = &mut self.brokers[*route];
            let response = exchange(address, connection, &request).map(|it| decode::<R>(it, version).1);
            let code = response.as_ref().map(|it| ErrorCode(error(it)));
            found = response.filter(|it| !RETRIABLE.contains(&ErrorCode(error(it))));
            if found.is_none() && code != Some(ErrorCode::CONCURRENT_TRANSACTIONS) {
                *route = (*route + 1) % self.brokers.len();
            }
            found.is_some()
        });
        found.filter(|it| error(it) == 0)
    }
}

/// Returns `None` if the broker is down.
fn exchange(address: &str, connection: &mut Option<Client>, request: &[u8]) -> Option<Bytes> {
    let mut client = connection.take().or_else(|| TcpStream::connect(address).ok().map(Client::over))?;
    let response = client.send_raw(request).and_then(|()| client.read_frame()).ok()?;
    *connection = Some(client);
    Some(response)
}

#[track_caller]
fn command(broker: &Broker, line: &str) -> Ran {
    broker.cli(&line.split(' ').collect::<Vec<_>>()).done()
}

fn start_bank() -> Cluster {
    let settings = [
        "transaction.state.log.num.partitions=3",
        "offsets.topic.num.partitions=3",
        "log.cleaner.backoff.ms=100",
    ];
    let cluster = Cluster::start_with(3, &settings);
    let compacted =
        "--config cleanup.policy=compact --config max.compaction.lag.ms=100 --config delete.retention.ms=500";
    for topic in ["checking", "savings"] {
        command(
            cluster.broker(1),
            &format!("topic create {topic} --partitions 3 --replication-factor 3 {compacted}"),
        );
    }
    let mut clients: Vec<Client> = cluster.ids().iter().map(|id| cluster.client(*id)).collect();
    TELLERS.iter().for_each(|name| replication::replicated(&mut clients[0], name, 1));
    // These create the internal topics.
    clients[0].find_coordinator(TELLERS[0]);
    Producer::init(&mut clients, TELLERS[0]);
    cluster
}

fn await_full_isr(cluster: &Cluster) {
    eventually("all replicas are in the ISR", || {
        cluster.agreed().topics.iter().flat_map(|it| &it.partitions).all(|it| it.isr_nodes.len() == 3)
    });
}

/// A finished backup, with each teller's acknowledged transfers before and after it.
#[derive(Debug)]
struct Point {
    finished_ms: i64,
    before: [i64; TELLERS.len()],
    after: [i64; TELLERS.len()],
}

fn check(url: &str, point: &Point) {
    let data = folder();
    let broker = Start::new(data.path()).set("offsets.topic.num.partitions", 2).ready();
    crate::security_commands::await_level(&broker);
    command(&broker, &format!("restore {url} --at @{}", point.finished_ms));
    let records =
        command(&broker, "consume checking savings --isolation read_committed --exit-at-end --json")
            .json_lines();
    for (index, name) in TELLERS.into_iter().enumerate() {
        let (mut restored, mut expected) = (Balances::default(), Balances::default());
        for record in records.iter().filter(|record| record["key"] == name) {
            let account =
                ACCOUNTS.iter().position(|it| record["topic"] == it.0 && record["partition"] == it.1);
            restored[account.unwrap()] = record["value"].as_str().unwrap().parse().unwrap();
        }
        assert_eq!(restored.iter().sum::<i64>(), 0, "{name} has {restored:?} at {point:?}");
        let group = command(&broker, &format!("group describe {name} --json")).json();
        let offset = group["groups"][0]["partitions"][0]["committed_offset"].as_i64().unwrap();
        for number in 1..=offset {
            apply(&mut expected, number);
        }
        assert_eq!(restored, expected, "{name} has offset {offset} at {point:?}");
        assert!(
            (point.before[index]..=point.after[index] + 1).contains(&offset),
            "{name} has offset {offset} at {point:?}"
        );
    }
}

#[test]
fn every_restore_point_has_whole_transfers_and_their_offsets() {
    let rounds: usize = std::env::var("RINGLOG_BACKUP_ROUNDS").map_or(2, |text| text.parse().unwrap());
    let (mut cluster, store, mut rng) = (start_bank(), folder(), Rng::from_env("kills during backups"));
    let url = format!("file://{}", store.path().display());
    let addresses: Vec<String> = cluster.ids().iter().map(|id| cluster.broker(*id).address.clone()).collect();
    let tellers = TELLERS.map(|name| {
        let brokers = addresses.iter().map(|address| (address.clone(), None)).collect();
        let (teller, committed) = (
            Teller { name, producer: Producer::unknown(name), brokers, routes: BTreeMap::new() },
            Arc::default(),
        );
        (Arc::<AtomicI64>::clone(&committed), thread::spawn(move || teller.run(&committed)))
    });
    let committed = || tellers.each_ref().map(|(committed, _)| committed.load(Ordering::SeqCst));
    let mut points = Vec::new();
    // Returns how long the backup ran.
    let mut back_up = |meanwhile: &mut dyn FnMut()| {
        let earlier = committed();
        eventually("the tellers are busy", || {
            committed().iter().zip(earlier).all(|(now, then)| *now >= then + 5)
        });
        let (before, started_ms) = (committed(), wall_ms());
        let backup = Running::start(&["backup", "create", &url, "-b", &addresses.join(",")]);
        meanwhile();
        let _ = backup.end().done();
        points.push(Point { finished_ms: wall_ms(), before, after: committed() });
        wall_ms().abs_diff(started_ms) as usize
    };
    for round in 0..rounds {
        await_full_isr(&cluster);
        eventually("compaction runs", || cluster.broker(1).metric("ringlog_compaction_passes_total") > 0.0);
        let (duration_ms, victim) = (back_up(&mut || {}), round as i32 % 3 + 1);
        back_up(&mut || {
            // The kill lands in a random step of the backup.
            thread::sleep(Duration::from_millis(rng.below(duration_ms + 1) as u64));
            cluster.take(victim).kill();
        });
        back_up(&mut || cluster.start_again(&[victim]));
    }
    tellers.map(|(_, thread)| thread).into_iter().for_each(|thread| thread.join().unwrap());
    drop(cluster);
    points.iter().for_each(|point| check(&url, point));
}
