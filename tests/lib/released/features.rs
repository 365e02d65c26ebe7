//! The state that release 0.2.0 can store and 0.1.0 cannot: a compacted log, transactions, a user, an ACL and a quota.
//!
//! The topics have the prefix that `Contents::read` skips, because compaction may change their batches.

use super::contents::{Contents, TIMESTAMP, text};
use crate::broker::{Broker, eventually};
use crate::cli::Ran;
use crate::client::Client;
use crate::cluster::Cluster;
use crate::requests::{PRODUCE, batch, produce, produced};
use crate::sasl::login;
use kafka_protocol::messages::{EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProducerId};
use kafka_protocol::protocol::Request;
use ringlog_machine::base::error::ErrorCode;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;

/// The broker settings that this state needs.
pub(super) const SETTINGS: &[&str] = &[
    "listeners=PLAINTEXT://{listen},SASL_PLAINTEXT://127.0.0.1:0",
    "super.users=User:ANONYMOUS",
    "transaction.state.log.num.partitions=3",
    "log.cleaner.backoff.ms=200",
];
const TRANSACTIONS: &str = "__transactional";
pub(super) const PASSWORD: &str = "open sesame";

pub(super) fn cli(broker: &Broker, line: &str, input: &str) -> Ran {
    broker.cli_fed(&line.split(' ').collect::<Vec<_>>(), input).done()
}

/// Sends a request to each broker in turn, until one accepts it.
pub(super) fn accepted<R: Request>(
    cluster: &Cluster,
    request: &R,
    version: i16,
    error: fn(&R::Response) -> i16,
) -> R::Response {
    let mut found = None;
    eventually(std::any::type_name::<R>(), || {
        let mut responses = cluster.ids().into_iter().map(|id| cluster.client(id).call(request, version));
        found = responses.find(|response| error(response) == 0);
        found.is_some()
    });
    found.expect("a broker accepted it")
}

/// Begins a transaction with one record, whose value is the transactional id.
pub(super) fn begin(cluster: &Cluster, topic: &str, id: &str) {
    accepted(cluster, &FindCoordinatorRequest::default().with_key_type(1).with_key(text(id)), 3, |it| {
        it.error_code
    });
    let init = InitProducerIdRequest::default().with_transactional_id(Some(text(id).into()));
    let producer = accepted(cluster, &init.with_transaction_timeout_ms(900_000), 5, |it| it.error_code);
    let records = BatchBuilder::new(Codec::None).producer(producer.producer_id.0, producer.producer_epoch, 0);
    let mut records = records.transactional(true, false);
    records.push(TIMESTAMP, None, Some(id.as_bytes()), &[]);
    let request = produce(-1, &[(topic, 0, records.build(0, -1).into())]);
    accepted(cluster, &request.with_transactional_id(Some(text(id).into())), PRODUCE, |it| produced(it)[0].0);
}

pub(super) fn end(cluster: &Cluster, id: &str, commits: bool) {
    let described = cli(cluster.broker(1), &format!("transaction describe {id} --json"), "").json();
    let number = |key: &str| {
        described["transactions"][0][key].as_i64().unwrap_or_else(|| panic!("no {key} in {described}"))
    };
    let request = EndTxnRequest::default()
        .with_transactional_id(text(id).into())
        .with_producer_id(ProducerId(number("producer_id")))
        .with_producer_epoch(number("producer_epoch") as i16)
        .with_committed(commits);
    accepted(cluster, &request, 5, |it| it.error_code);
}

#[track_caller]
fn wait_for_records(cluster: &Cluster, arguments: &str, expected: &str) {
    eventually(&format!("`consume {arguments}` prints {expected}"), || {
        cli(cluster.broker(1), &format!("consume -e {arguments}"), "").out == expected
    });
}

fn wait_for_committed(cluster: &Cluster, expected: &str) {
    wait_for_records(cluster, &format!("{TRANSACTIONS} -f %s, --isolation read_committed"), expected);
}

/// Creates the state, after `Contents::create`. One transaction stays open.
pub fn create(cluster: &Cluster) {
    let broker = cluster.broker(1);
    let contents = Contents(&broker.address);
    eventually("the new cluster has raised its level", || {
        cli(broker, "cluster features", "").out.contains("transaction.version")
    });
    for line in [
        // The replicas and batches that `Contents` compares must not change.
        "cluster config set ringlog.balance.mode=repair",
        "topic alter compacted --config min.compaction.lag.ms=3200000000000",
        "user create alice",
        "acl mode enforce",
        "acl add --user alice --operation read --topic codecs",
        "quota set --user alice consumer_byte_rate=12345678",
    ] {
        cli(broker, line, PASSWORD);
    }
    contents.create_topic("__cleaned", 1, &[("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);
    cli(broker, "produce __cleaned -K : -Z --batch-bytes 1", "a:1\na:2\na:3\nb:1\nc:1\nb:2\nc:\n");
    cli(broker, "topic alter __cleaned --config max.compaction.lag.ms=1", "");
    contents.create_topic(TRANSACTIONS, 1, &[]);
    for (id, commits) in [("aborted", false), ("committed", true)] {
        begin(cluster, TRANSACTIONS, id);
        end(cluster, id, commits);
    }
    begin(cluster, TRANSACTIONS, "open");
    contents.produce(TRANSACTIONS, 0, &batch(&[b"plain"], TIMESTAMP, None));
    verify(cluster);
}

/// Appends large batches until every broker has written one directly to its segment.
pub(super) fn write_directly(cluster: &Cluster) {
    let contents = Contents(&cluster.broker(1).address);
    contents.create_topic("direct", 1, &[]);
    eventually("every broker writes directly", || {
        contents.produce("direct", 0, &batch(&[&vec![b'd'; 300_000]], TIMESTAMP, None));
        cluster.ids().iter().all(|id| cluster.broker(*id).metric("ringlog_direct_write_bytes_total") > 0.0)
    });
}

/// Checks that the state is as [`create`] left it.
///
/// # Panics
/// When it is not.
pub fn verify(cluster: &Cluster) {
    wait_for_records(cluster, "__cleaned -f %o:%k=%s,", "2:a=3,5:b=2,");
    wait_for_records(cluster, &format!("{TRANSACTIONS} -f %s,"), "aborted,committed,open,plain,");
    wait_for_committed(cluster, "committed,");
    cluster.ids().into_iter().for_each(|id| verify_security(cluster.broker(id)));
}

/// Checks the user, the ACL and the quota.
pub(super) fn verify_security(broker: &Broker) {
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let mut alice = Client::connect(&broker.listener("SASL_PLAINTEXT"));
        assert!(login(&mut alice, mechanism, "alice", PASSWORD).is_ok(), "{mechanism}");
        assert_ne!(alice.fetch("codecs", 0, 0).error_code, denied);
        assert_eq!(alice.fetch("empty", 0, 0).error_code, denied);
    }
    assert!(cli(broker, "quota list --user alice --json", "").out.contains("12345678"));
}

/// Commits the open transaction, and waits until its record is visible.
pub fn commit_open_transaction(cluster: &Cluster) {
    end(cluster, "open", true);
    wait_for_committed(cluster, "committed,open,plain,");
}
