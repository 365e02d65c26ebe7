//! The sentences above the table. Each finding needs a part that [`dominates`] its whole, and a rate that matters.
//!
//! | Kind | The part | The whole |
//! |---|---|---|
//! | `small_batches` | a producer with small batches | the Produce requests of the cluster, or else of one broker |
//! | `heavy_producer` | a producer | the bytes written to a topic |
//! | `hot_key`, `hot_partition` | a partition | the records written to a topic |
//!
//! A producer is a user. If no user dominates, it is a client id.

use std::collections::BTreeMap;

use ringlog_client::consume::keys::FrequentKeys;
use ringlog_client::kafka::TopicPartition;
use ringlog_machine::base::usage::Labels;
use ringlog_machine::cluster::security::Principal;
use ringlog_server::telemetry::usage::{Amounts, Report, Row, is_named};

/// Lower rates of requests or records, and of bytes, slow down no other client.
const EVENTS_PER_S_MIN: f64 = 100.0;
const BYTES_PER_S_MIN: f64 = 250_000.0;
/// A producer that sends less is not one of the parts.
const BATCHES_PER_S_MIN: f64 = 0.5;
/// Lingering helps a producer whose batches have fewer records, or whose requests have fewer bytes.
const SMALL_BATCH_RECORDS: f64 = 2.0;
const SMALL_REQUEST_BYTES: f64 = 2_048.0;
/// Fewer records say little about their keys.
const KEYED_RECORDS_MIN: usize = 20;
/// The partitions whose keys are read for one table.
const HOT_PARTITIONS_MAX: usize = 3;

#[derive(Debug)]
pub(super) struct Finding {
    pub kind: &'static str,
    /// The row that it is about.
    pub labels: Labels,
    pub text: String,
}

/// Returns nothing if the caller may not read the partition.
type ReadKeys<'a> = &'a mut dyn FnMut(&TopicPartition) -> Option<FrequentKeys>;

/// At most one finding for each line of the table above. `cluster` is `None` unless all brokers have reported.
pub(super) fn find(cluster: Option<&Report>, brokers: &[(i32, Report)], keys: ReadKeys<'_>) -> Vec<Finding> {
    let on_broker = |(node, report): &(i32, Report)| small_batches(report, &format!("broker {node}'s"));
    let small =
        cluster.and_then(|all| small_batches(all, "the")).or_else(|| brokers.iter().find_map(on_broker));
    [small, cluster.and_then(heavy_producer), cluster.and_then(|all| hot_partition(all, keys))]
        .into_iter()
        .flatten()
        .collect()
}

/// Whether one of `parts` has two thirds of the whole, and half as much again as an equal share.
fn dominates(share: f64, parts: usize) -> bool {
    parts > 1 && share >= f64::max(2.0 / 3.0, 1.5 / parts as f64)
}

fn percent(share: f64) -> String {
    format!("{:.0} %", 100.0 * share.min(1.0))
}

/// The producer among `rows` that dominates `whole` and that `accepts` holds for, with its rates.
fn dominant(
    rows: &[&Row],
    (amount, whole): (fn(&Amounts) -> f64, f64),
    accepts: fn(&Amounts) -> bool,
) -> Option<(Labels, Amounts)> {
    [false, true].into_iter().find_map(|by_client| {
        let mut sums: BTreeMap<Labels, Amounts> = BTreeMap::new();
        for Row { labels: Labels { user, client, .. }, rates, .. } in rows {
            let labels = Labels {
                user: user.clone(),
                client: client.clone().filter(|_| by_client),
                ..Labels::default()
            };
            sums.entry(labels).or_default().add_scaled(rates, 1.0);
        }
        let parts = sums.values().filter(|rates| rates.produce_batches >= BATCHES_PER_S_MIN).count();
        sums.into_iter().find(|(labels, rates)| {
            let name = if by_client { &labels.client } else { &labels.user };
            is_named(name.as_deref()) && dominates(amount(rates) / whole, parts) && accepts(rates)
        })
    })
}

fn producer_name(Labels { user, client, .. }: &Labels) -> String {
    match (user.as_deref().unwrap_or_default(), client) {
        (user, None) => format!("`{user}`"),
        (user, Some(client)) if user == Principal::ANONYMOUS.name => format!("client `{client}`"),
        (user, Some(client)) => format!("client `{client}` of `{user}`"),
    }
}

fn small_batches(report: &Report, whose: &str) -> Option<Finding> {
    let (rows, whole) = (Vec::from_iter(&report.evidence.producers), report.total.produce_requests);
    let is_small = |it: &Amounts| {
        it.produce_records < SMALL_BATCH_RECORDS * it.produce_batches
            || it.produce_bytes < SMALL_REQUEST_BYTES * it.produce_requests
    };
    let (labels, rates) = dominant(&rows, (|it| it.produce_requests, whole), is_small)?;
    let records = rates.produce_records / rates.produce_batches;
    (rates.produce_requests >= EVENTS_PER_S_MIN).then(|| {
        let text = format!(
            "{} sends {} of {whose} produce requests, with {} per batch: raise its `linger.ms`, or set a quota",
            producer_name(&labels),
            percent(rates.produce_requests / whole),
            ringlog_client::output::counted(records.round() as u64, "record"),
        );
        Finding { kind: "small_batches", labels, text }
    })
}

/// The named topics, the costliest first.
fn topics(report: &Report) -> impl Iterator<Item = (&str, &Row)> {
    let topics = report.evidence.topics.iter().filter(|row| is_named(row.labels.topic.as_deref()));
    topics.filter_map(|row| Some((row.labels.topic.as_deref()?, row)))
}

fn heavy_producer(report: &Report) -> Option<Finding> {
    topics(report).filter(|(_, all)| all.rates.produce_bytes >= BYTES_PER_S_MIN).find_map(|(topic, all)| {
        let rows = report.evidence.producers.iter().filter(|row| row.labels.topic == all.labels.topic);
        let (labels, rates) =
            dominant(&Vec::from_iter(rows), (|it| it.produce_bytes, all.rates.produce_bytes), |_| true)?;
        let text = format!(
            "{} writes {} of the bytes of topic `{topic}`: set a `producer_byte_rate` quota for it",
            producer_name(&labels),
            percent(rates.produce_bytes / all.rates.produce_bytes),
        );
        Some(Finding {
            kind: "heavy_producer",
            labels: Labels { topic: Some(topic.to_owned()), ..labels },
            text,
        })
    })
}

fn hot_partition(report: &Report, read_keys: ReadKeys<'_>) -> Option<Finding> {
    let busy = topics(report).filter(|(_, all)| all.rates.produce_records >= EVENTS_PER_S_MIN);
    let hot = busy.filter_map(|(topic, all)| {
        let count = *report.evidence.partition_counts.get(topic)?;
        let partitions = report.evidence.partitions.iter().filter(|row| row.labels.topic == all.labels.topic);
        let mut shares = partitions.map(|row| (row, row.rates.produce_records / all.rates.produce_records));
        let (row, share) = shares.find(|(_, share)| dominates(*share, count))?;
        Some((TopicPartition::new(topic, row.labels.partition?), row, share))
    });
    hot.take(HOT_PARTITIONS_MAX).find_map(|(at, row, share)| {
        let (TopicPartition { topic, partition }, labels) = (&at, row.labels.clone());
        let FrequentKeys { records, keys } = read_keys(&at).unwrap_or_default();
        if let Some((key, count)) = keys.first().filter(|(_, count)| records >= KEYED_RECORDS_MIN && 2 * count >= records) {
            let text = format!(
                "key `{key}` has {} of the records of topic `{topic}`, all in partition {partition}: use a key with more values",
                percent(share * *count as f64 / records as f64),
            );
            return Some(Finding { kind: "hot_key", labels, text });
        }
        // A slow producer without keys stays with one partition for seconds.
        (row.rates.produce_bytes >= BYTES_PER_S_MIN).then(|| {
            let text = format!(
                "partition {partition} has {} of the records of topic `{topic}`: check its producers' keys and partitioner",
                percent(share),
            );
            Finding { kind: "hot_partition", labels, text }
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A user, a client id, a partition of the topic `t`, and its requests, records and bytes per second.
    type Flow = (&'static str, &'static str, i32, [u32; 3]);

    fn report(flows: &[Flow]) -> Report {
        let mut report = Report::default();
        let (topic, mut partitions) = (Some("t".to_owned()), BTreeMap::<i32, Amounts>::new());
        for (user, client, partition, rates) in flows {
            let [produce_requests, produce_records, produce_bytes] = rates.map(f64::from);
            let produce_batches = produce_requests;
            let rates = Amounts {
                produce_requests,
                produce_batches,
                produce_records,
                produce_bytes,
                ..Amounts::default()
            };
            let [user, client] = [user, client].map(|name| Some((*name).to_owned()));
            let labels = Labels { user, client, topic: topic.clone(), ..Labels::default() };
            report.evidence.producers.push(Row::with_rates(labels, rates));
            partitions.entry(*partition).or_default().add_scaled(&rates, 1.0);
            report.total.add_scaled(&rates, 1.0);
        }
        let row = |partition, rates| {
            Row::with_rates(Labels { topic: topic.clone(), partition, ..Labels::default() }, rates)
        };
        report.evidence.partitions =
            partitions.into_iter().map(|(index, rates)| row(Some(index), rates)).collect();
        report.evidence.topics.push(row(None, report.total));
        report.evidence.partition_counts.insert("t".to_owned(), 3);
        report
    }

    fn texts(flows: &[Flow], key_count: Option<usize>) -> Vec<String> {
        let keys = key_count.map(|count| FrequentKeys { records: 100, keys: vec![("k".to_owned(), count)] });
        let found = find(Some(&report(flows)), &[], &mut |_| keys.clone());
        found.into_iter().map(|finding| finding.text.split(':').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn a_calm_cluster_has_no_finding() {
        let even = [400, 40_000, 4_000_000];
        for flows in [
            &[][..],
            &[("a", "x", 0, even), ("b", "x", 1, even), ("c", "x", 2, even)],
            &[("a", "x", 0, [5_000, 5_000, 500_000]), ("a", "x", 1, [5_000, 5_000, 500_000])],
            &[("a", "x", 0, [50, 50, 5_000]), ("b", "x", 1, [1, 1, 100])],
            &[("a", "x", 0, [60, 6_000, 600_000]), ("b", "x", 1, [40, 4_000, 400_000])],
        ] {
            assert_eq!(texts(flows, Some(100)), [""; 0], "{flows:?}");
        }
    }

    #[test]
    fn small_batches_name_the_user_or_else_the_client() {
        let (noisy, other) = ([880, 880, 88_000], [120, 1_200, 120_000]);
        for (users, name) in
            [(["b", "a"], "`b`"), (["a"; 2], "client `x` of `a`"), (["ANONYMOUS"; 2], "client `x`")]
        {
            let expected = format!("{name} sends 88 % of the produce requests, with 1 record per batch");
            assert_eq!(texts(&[(users[0], "x", 0, noisy), (users[1], "y", 1, other)], None), [expected]);
        }
        let with_batches =
            [("b", "x", 0, noisy), ("b", "z", 1, [20, 20_000, 2_000_000]), ("a", "y", 2, other)];
        assert!(texts(&with_batches, None)[0].starts_with("client `x` of `b` sends 86 %"));
        let broker = report(&[("b", "x", 0, noisy), ("a", "y", 1, other)]);
        assert!(find(None, &[(2, broker)], &mut |_| None)[0].text.contains("88 % of broker 2's"));
    }

    #[test]
    fn a_tenant_is_named_by_its_share_of_a_topic() {
        let (heavy, light) = ([10, 1_000, 800_000], [10, 1_000, 100_000]);
        let flows = [("a", "x", 0, light), ("b", "x", 1, heavy), ("c", "x", 2, light)];
        assert_eq!(texts(&flows, None), ["`b` writes 80 % of the bytes of topic `t`"]);
    }

    #[test]
    fn a_hot_partition_names_its_key_if_it_has_one() {
        let flows = |bytes| [("a", "x", 2, [10, 950, bytes]), ("a", "x", 0, [10, 50, 100])];
        assert_eq!(
            texts(&flows(9_000), Some(95)),
            ["key `k` has 90 % of the records of topic `t`, all in partition 2"]
        );
        for keys in [None, Some(5)] {
            assert_eq!(texts(&flows(900_000), keys), ["partition 2 has 95 % of the records of topic `t`"]);
            assert_eq!(texts(&flows(9_000), keys), [""; 0]);
        }
    }
}
