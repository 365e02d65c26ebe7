//! The cleaner's writes follow the new records, and its memory follows the budget.

use super::{EAGER, keyed, put, start, status};
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::{Broker, eventually, folder};

fn await_clean(broker: &Broker, topic: &str, offset: i64) {
    eventually("the log is compacted", || status(broker, topic)["1"]["clean_offset"] == offset);
}

#[test]
fn records_with_old_timestamps_do_not_cause_a_pass_each() {
    let data = folder();
    let broker = start(data.path()).shards(1).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "3600000")]);
    client.create_topic("clock", 1, EAGER);
    for (key, bytes) in [(0, 500_000), (1, 10), (1, 10)] {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(1_000, Some(&[key]), Some(&vec![0; bytes]), &[]);
        assert_eq!(client.produce("t", 0, builder.build(0, -1).into()).0, 0);
        // A pass over the other topic shows that the cleaner has looked at this one.
        await_clean(&broker, "clock", put(&mut client, "clock", 0..1, Some("tick")));
        await_clean(&broker, "t", 1);
    }
    broker.stop();
}

#[test]
fn a_large_segment_is_not_rewritten_to_merge_a_small_one() {
    let data = folder();
    let broker = start(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, EAGER);
    for (key, bytes) in [(0, 500_000), (1, 10), (2, 10)] {
        await_clean(&broker, "t", put(&mut client, "t", key..key + 1, Some(&"x".repeat(bytes))));
    }
    let written = || broker.metric("ringlog_compaction_written_bytes_total");
    eventually("the small segments are merged", || written() > 0.0);
    assert!(written() < 1_000.0, "{} bytes", written());
    broker.stop();
}

#[test]
fn the_cleaner_shares_the_decompression_budget_with_producers() {
    let data = folder();
    let broker = start(data.path()).shards(1).set("ringlog.budget.decompression.bytes", 1 << 20).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, EAGER);
    let (batch, mut end) = (keyed(BatchBuilder::new(Codec::Zstd), 0..3, Some(&"x".repeat(1 << 20))), 0);
    eventually("the only producer or the cleaner has waited for the other", || {
        for _ in 0..5 {
            assert_eq!(client.produce("t", 0, batch.clone()), (0, end));
            end += 3;
        }
        broker.metric("ringlog_budget_waits_total") > 0.0
    });
    await_clean(&broker, "t", end);
    assert_eq!(client.read_all("t", 0, 0)[0].base, end - 3);
    broker.stop();
}
