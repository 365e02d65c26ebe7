//! From ledgers to reports: grouping, what a tenant sees, and the bounds.

use super::ledger::ROWS_MAX;
use super::*;
use proptest::prelude::*;
use ringlog_machine::base::latency::{Stage, Trace};
use ringlog_machine::base::usage::{Grouping, Labels, UsageQuery};
use std::sync::Arc;
use uuid::Uuid;

const PARTITIONS: usize = 4;
const SECRET: u128 = 2;

fn client(user: &str, id: &str, connection: u32) -> Arc<Client> {
    Arc::new(Client::new(user, id, (connection.to_be_bytes(), 1).into(), "library 1.0"))
}

/// One request of 2 ms, with a batch of ten records.
fn produce(ledger: &mut Ledger, client: &Arc<Client>, topic: u128, partition: usize, bytes: u64) {
    let subject = Subject { topic: Uuid::from_u128(topic), slot: PRODUCE_SLOT };
    let batch = (Direction::In { acks: -1, codec_id: 4 }, Traffic { requests: 1, records: 10, bytes });
    ledger.count_traffic(client, subject, (partition, PARTITIONS), batch);
    let mut trace = Trace::new(0);
    trace.mark(Stage::Throttle, 500_000_000);
    trace.mark(Stage::Sync, 502_000_000);
    ledger.count_requests(client, subject, (&trace, false), 1);
    ledger.count_shard_time(client, subject, 1_000);
}

/// A store with one period of a second.
fn store(ledger: &Ledger) -> Store {
    let mut store = Store::default();
    store.close(0, 0);
    store.add(ledger, 2);
    store.close(1_000, 1_010);
    store
}

fn report(store: &Store, user: Option<&str>, by: Grouping, filter: Labels, rows_max: usize) -> Report {
    let topic = |id: Uuid| match id.as_u128() {
        SECRET => TopicName::Hidden,
        u128::MAX => TopicName::Deleted,
        number => TopicName::Visible { name: format!("t{number}"), partitions: PARTITIONS },
    };
    let request = UsageQuery { by, filter, rows_max };
    let report = Report::new(&store.latest(), &request, &Viewer { user, topic: &topic });
    Report::parse(&serde_json::to_string(&report).unwrap()).unwrap()
}

/// Each row's names, with its produced bytes.
fn bytes(report: &Report) -> Vec<String> {
    let text = |row: &Row| {
        let Labels { user, client, topic, partition, .. } = row.labels.clone();
        let names = [user, client, topic, partition.map(|index| index.to_string())];
        format!(
            "{} {:.0}",
            names.into_iter().flatten().collect::<Vec<_>>().join("/"),
            row.rates.produce_bytes
        )
    };
    report.rows.iter().map(text).collect()
}

fn two_tenants() -> Store {
    let mut ledger = Ledger::default();
    produce(&mut ledger, &client("a", "x", 1), 1, 0, 100);
    produce(&mut ledger, &client("a", "x", 2), 1, 3, 20_000);
    produce(&mut ledger, &client("b", "x", 3), 1, 3, 300_000);
    produce(&mut ledger, &client("b", "y", 4), SECRET, 1, 1_000);
    store(&ledger)
}

#[test]
fn rows_are_grouped_filtered_and_ranked() {
    let store = two_tenants();
    let of = |by, filter| bytes(&report(&store, None, by, filter, 10));
    let all = Labels::default;
    assert_eq!(of(Grouping::User, all()), ["b 301000", "a 20100"]);
    assert_eq!(of(Grouping::Client, all()), ["b/x 300000", "a/x 20100", "b/y 1000"]);
    assert_eq!(of(Grouping::Partition, all()), ["t1/3 320000", "(hidden) 1000", "t1/0 100"]);
    assert_eq!(
        of(Grouping::Topic, Labels { user: Some("b".into()), ..all() }),
        ["t1 300000", "(hidden) 1000"]
    );
    let partition = Labels { topic: Some("t1".into()), partition: Some(3), ..all() };
    assert_eq!(of(Grouping::User, partition), ["b 300000", "a 20000"]);
    assert!(of(Grouping::User, Labels { topic: Some("t2".into()), ..all() }).is_empty());
    let row = &report(&store, None, Grouping::User, all(), 10).rows[0];
    assert_eq!((row.acks(), row.codecs(), row.software.len()), (vec!["all"], vec!["zstd"], 1));
    assert!((2_000.0..2_070.0).contains(&row.latency_us(0.99).unwrap()), "the throttle is no latency");
}

#[test]
fn a_tenant_sees_only_its_own_rows() {
    let store = two_tenants();
    for by in [Grouping::User, Grouping::Client, Grouping::Connection, Grouping::Topic, Grouping::Partition] {
        let own = report(&store, Some("a"), by, Labels::default(), 10);
        assert_eq!(own.rows.iter().map(|row| row.rates.produce_bytes).sum::<f64>(), 20_100.0, "{by:?}");
        assert!(own.is_own_only && own.total.produce_bytes == 20_100.0);
        assert!(!serde_json::to_string(&own).unwrap().contains("\"b\""));
    }
}

#[test]
fn brokers_are_added_up() {
    let one = report(&two_tenants(), None, Grouping::Client, Labels::default(), 10);
    assert_eq!(bytes(&Report::merge(&[&one, &one], 1)), ["b/x 600000", "(other)/(other) 42200"]);
}

#[test]
fn a_flood_of_names_leaves_the_heavy_clients_exact() {
    type Flood = fn(u32) -> Arc<Client>;
    let floods: [(Flood, &str); 3] = [
        (|n| client("c", &n.to_string(), 9), "c/(other)"),
        (|n| client("c", "short", n + 9), "c/short"),
        (|n| client(&n.to_string(), "x", n + 9), "(other)/(other)"),
    ];
    for (flood, rest) in floods {
        let (mut ledger, heavy) = (Ledger::default(), [client("a", "x", 1), client("b", "y", 2)]);
        for n in 0..100_000 {
            produce(&mut ledger, &flood(n), 1, 0, 1);
            // The second one begins when the ledger is full, and is heavy by its bytes alone.
            if n % 100 == 0 {
                produce(&mut ledger, &heavy[0], 1, 0, 1_000);
            } else if n % 10_000 == 9_999 {
                produce(&mut ledger, &heavy[1], 1, 0, 50_000);
            }
            assert!(ledger.rows().len() <= ROWS_MAX);
        }
        let store = store(&ledger);
        let mut rows = bytes(&report(&store, None, Grouping::Client, Labels::default(), 3));
        rows.sort_by_key(|row| row.starts_with('('));
        assert!(rows.contains(&"a/x 1000000".into()) && rows.contains(&"b/y 500000".into()), "{rows:?}");
        assert!(rows.contains(&format!("{rest} 100000")) && rows.len() == 3, "{rows:?}");
        assert!(store.users().len() <= 3);
    }
}

#[test]
fn a_user_with_many_client_ids_keeps_its_traffic_in_the_evidence() {
    let mut ledger = Ledger::default();
    (0..1_000).for_each(|n| produce(&mut ledger, &client("b", &n.to_string(), n), 1, 0, 10));
    produce(&mut ledger, &client("a", "x", 1), 1, 0, 1);
    let producers = report(&store(&ledger), None, Grouping::User, Labels::default(), 1).evidence.producers;
    let of_user = producers.iter().filter(|row| row.labels.user.as_deref() == Some("b"));
    assert_eq!(of_user.map(|row| row.rates.produce_bytes).sum::<f64>(), 10_000.0);
}

#[test]
fn partitions_without_room_are_one_row() {
    let (mut ledger, client) = (Ledger::default(), client("a", "x", 1));
    let subject = Subject { topic: Uuid::from_u128(3), slot: PRODUCE_SLOT };
    let batch = (Direction::In { acks: 1, codec_id: 0 }, Traffic { requests: 1, records: 1, bytes: 7 });
    ledger.count_traffic(&client, subject, (0, 1 << 20), batch);
    produce(&mut ledger, &client, 1, 2, 100);
    let rows = bytes(&report(&store(&ledger), None, Grouping::Partition, Labels::default(), 9));
    assert_eq!(rows, ["t1/2 100", "(other) 7"]);
}

#[test]
fn consecutive_polls_get_the_latencies_of_a_period_once() {
    let store = two_tenants();
    let count = |range, user, topic: Option<u128>| -> u64 {
        let apis = store.closed_in(&range).latencies(user, topic.map(Uuid::from_u128), |_| "Produce");
        apis.iter().map(|api| api.total.count()).sum()
    };
    assert_eq!([0..1_010, 1_010..1_011, 1_011..2_000].map(|range| count(range, Some("b"), None)), [0, 2, 0]);
    assert_eq!([None, Some("b")].map(|user| count(0..2_000, user, Some(1))), [3, 1]);
}

#[test]
fn an_idle_user_gives_up_its_series() {
    let (mut store, mut ledger) = (two_tenants(), Ledger::default());
    produce(&mut ledger, &client("c", "x", 1), 1, 0, 1);
    let names = [2_000, 700_000].map(|now_ms| {
        store.close(now_ms, now_ms);
        store.add(&ledger, 2);
        store.users().into_iter().map(|(user, _)| user).collect::<Vec<_>>().join(" ")
    });
    assert_eq!(names, ["a b (other)", "c (other)"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn folding_loses_no_amount(requests in prop::collection::vec((0..40u8, 0..40u8, 1..40u8, 1..999u64), 0..2_000)) {
        let mut ledger = Ledger::default();
        for (n, (user, id, topic, bytes)) in (0..).zip(&requests) {
            produce(&mut ledger, &client(&user.to_string(), &id.to_string(), n), (*topic).into(), 0, *bytes);
        }
        ledger.fold_to(256);
        prop_assert!(ledger.rows().len() <= 256);
        let rows = report(&store(&ledger), None, Grouping::Topic, Labels::default(), 5).rows;
        let sum: u64 = requests.iter().map(|request| request.3).sum();
        prop_assert_eq!(rows.iter().map(|row| row.rates.produce_bytes).sum::<f64>(), sum as f64);
    }
}
