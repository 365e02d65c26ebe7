//! The response of DescribeUsage, and the sum of several brokers' responses.

use super::amounts::Amounts;
use super::ledger::{Entry, FOLDED, Key, Ledger, Traffic};
use super::row::{HIDDEN, OTHER, Row, group, is_named, matches, project, rank};
use super::store::Window;
use ringlog_machine::base::usage::{Grouping, Labels, ROWS_MAX, UsageQuery};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use uuid::Uuid;

/// The most rows of each list that findings are made from.
const EVIDENCE_ROWS_MAX: usize = 200;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The time that the rates are of.
    pub window_ms: u64,
    /// The caller sees only its own user. The report then has no evidence.
    pub is_own_only: bool,
    /// The rates of all clients that the caller sees.
    pub total: Amounts,
    /// The requested rows, the costliest first.
    pub rows: Vec<Row>,
    /// The rates of producers, whatever was requested.
    pub evidence: Evidence,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Evidence {
    /// By user, client id and topic.
    pub producers: Vec<Row>,
    pub topics: Vec<Row>,
    pub partitions: Vec<Row>,
    /// For each of `topics`.
    pub partition_counts: BTreeMap<String, usize>,
}

/// What a caller may know about a topic id.
pub(crate) enum TopicName {
    Visible { name: String, partitions: usize },
    Hidden,
    Deleted,
}

/// The caller of a report.
pub(crate) struct Viewer<'a> {
    /// Set if the caller sees only this user.
    pub user: Option<&'a str>,
    pub topic: &'a dyn Fn(Uuid) -> TopicName,
}

/// The rows of a ledger, with the names that a caller may see.
struct Named<'a> {
    ledger: &'a Ledger,
    seconds: f64,
    total: Amounts,
    rows: Vec<Row>,
    /// The sums of `rows` by the keys of the ledger's partitions.
    of_users: HashMap<Key, Row>,
    partition_counts: BTreeMap<String, usize>,
}

impl<'a> Named<'a> {
    fn new(ledger: &'a Ledger, seconds: f64, viewer: &Viewer<'_>) -> Named<'a> {
        let (mut total, mut rows, mut of_users) = (Amounts::default(), Vec::new(), HashMap::new());
        let (mut topics, mut partition_counts) = (HashMap::new(), BTreeMap::new());
        for Entry { key, client, value } in ledger.rows() {
            total.add_scaled(&value.amounts, 1.0 / seconds);
            let topic = topics.entry(key.subject.topic).or_insert_with_key(|id| match (viewer.topic)(*id) {
                _ if id.is_nil() => None,
                TopicName::Visible { name, partitions } => {
                    partition_counts.insert(name.clone(), partitions);
                    Some(name)
                }
                TopicName::Hidden => Some(HIDDEN.to_owned()),
                TopicName::Deleted => Some(OTHER.to_owned()),
            });
            let name =
                |hash, name: &dyn ToString| Some(if hash == FOLDED { &OTHER } else { name }.to_string());
            let labels = Labels {
                user: name(key.user, &client.user),
                client: name(key.client, &client.id),
                connection: name(key.connection, &client.address),
                topic: topic.clone(),
                partition: None,
            };
            let mut row = Row::new(labels, value, seconds, key.subject.is_produce());
            if key.client != FOLDED && !client.software.is_empty() {
                row.software.insert(client.software.to_string());
            }
            let of_user = || Labels { client: None, connection: None, ..row.labels.clone() };
            of_users
                .entry(key.of_user())
                .or_insert_with(|| Row::with_rates(of_user(), Amounts::default()))
                .add(&row);
            rows.push(row);
        }
        Named { ledger, seconds, total, rows, of_users, partition_counts }
    }

    /// The rows by user and partition that `filter` accepts. One more has the rest: those beyond `rows_max`, and
    /// those for which a ledger had no room.
    ///
    /// Only records and bytes are counted by partition. The other amounts of a user's topic are divided by weight, and its
    /// latencies stand for each partition.
    fn partitions(&self, filter: &Labels, only_produce: bool, rows_max: usize) -> Vec<Row> {
        let (of_topic, mut parts) = (Labels { partition: None, ..filter.clone() }, Vec::new());
        let has_records =
            |rates: &Amounts| rates.produce_bytes > 0.0 || (!only_produce && rates.fetch_bytes > 0.0);
        let topics: HashMap<_, _> = self
            .of_users
            .iter()
            .filter(|(_, row)| has_records(&row.rates) && matches(&row.labels, &of_topic))
            .collect();
        for Entry { key, value, .. } in self.ledger.partitions() {
            let (Some(&topic), is_produce) = (topics.get(key), key.subject.is_produce()) else { continue };
            let weight: f64 = value.iter().map(Traffic::weight).sum();
            for (index, traffic) in (0..).zip(value) {
                if traffic.requests > 0 && filter.partition.is_none_or(|wanted| wanted == index) {
                    let rates = topic.rates.scaled(traffic.weight() / weight);
                    parts.push((topic, index, self.with_traffic(rates, traffic, is_produce)));
                }
            }
        }
        if parts.len() > rows_max {
            let cost = |(.., rates): &(_, _, Amounts)| rates.cost(&self.total);
            parts.select_nth_unstable_by(rows_max, |a, b| cost(b).total_cmp(&cost(a)));
            parts.truncate(rows_max);
        }
        let (mut all, mut kept, mut rows) = (Amounts::default(), Amounts::default(), Vec::new());
        topics.values().for_each(|row| all.add_scaled(&row.rates, 1.0));
        parts.iter().for_each(|(.., rates)| kept.add_scaled(rates, 1.0));
        let (rest, other) = (all.without(&kept), || Some(OTHER.to_owned()));
        if filter.partition.is_none() && rest.produce_bytes + rest.fetch_bytes >= 1.0 {
            rows.push(Row::with_rates(Labels { user: other(), topic: other(), ..Labels::default() }, rest));
        }
        rows.extend(parts.into_iter().map(|(topic, index, rates)| {
            let mut row = topic.clone();
            (row.rates, row.labels.partition) =
                (rates, is_named(row.labels.topic.as_deref()).then_some(index));
            row
        }));
        rows
    }

    fn with_traffic(&self, rates: Amounts, traffic: &Traffic, is_produce: bool) -> Amounts {
        let [requests, records, bytes] =
            [traffic.requests, traffic.records, traffic.bytes].map(|count| count as f64 / self.seconds);
        if !is_produce {
            return Amounts { requests, fetch_records: records, fetch_bytes: bytes, ..rates };
        }
        let (produce_requests, produce_batches) = (requests, requests);
        Amounts {
            requests,
            produce_requests,
            produce_batches,
            produce_records: records,
            produce_bytes: bytes,
            ..rates
        }
    }

    fn evidence(&self) -> Evidence {
        let producing = || self.rows.iter().filter(|row| row.rates.produce_batches > 0.0);
        let list = |rows: Vec<Row>| -> Vec<Row> {
            let ranked = rank(rows, &self.total, EVIDENCE_ROWS_MAX).into_iter();
            ranked.map(|row| Row::with_rates(row.labels, row.rates)).collect()
        };
        let topics = list(group(producing(), |labels| project(labels, Grouping::Topic)));
        let mut partition_counts = self.partition_counts.clone();
        partition_counts.retain(|name, _| topics.iter().any(|row| row.labels.topic.as_ref() == Some(name)));
        let partitions = self.partitions(&Labels::default(), true, EVIDENCE_ROWS_MAX);
        // A user with very many client ids must still appear with all its traffic.
        let mut producers = group(producing(), |labels| Labels { connection: None, ..labels.clone() });
        producers.sort_by(|a, b| b.rates.cost(&self.total).total_cmp(&a.rates.cost(&self.total)));
        producers
            .iter_mut()
            .skip(EVIDENCE_ROWS_MAX / 2)
            .for_each(|row| row.labels.client = Some(OTHER.to_owned()));
        Evidence {
            producers: list(group(producers.iter(), Labels::clone)),
            partitions: list(group(partitions.iter(), |labels| project(labels, Grouping::Partition))),
            topics,
            partition_counts,
        }
    }
}

impl Report {
    pub(crate) fn new(window: &Window, request: &UsageQuery, viewer: &Viewer<'_>) -> Report {
        let (ledger, window_ms) = (window.merged(viewer.user), window.duration_ms());
        let named = Named::new(&ledger, window_ms.max(1) as f64 / 1e3, viewer);
        let (UsageQuery { by, filter, .. }, rows_max) = (request, request.rows_max.min(ROWS_MAX));
        let rows = if *by == Grouping::Partition || filter.partition.is_some() {
            // Each partition has a part for every user and API.
            let parts = named.partitions(filter, false, (4 * rows_max).min(ROWS_MAX));
            group(parts.iter(), |labels| project(labels, *by))
        } else {
            group(named.rows.iter().filter(|row| matches(&row.labels, filter)), |labels| project(labels, *by))
        };
        let (rows, total) = (rank(rows, &named.total, rows_max), named.total);
        let is_own_only = viewer.user.is_some();
        let evidence = if is_own_only { Evidence::default() } else { named.evidence() };
        Report { window_ms, is_own_only, total, rows, evidence }
    }

    /// It is not generic, so the commands do not compile it without optimization.
    pub fn parse(json: &str) -> serde_json::Result<Report> {
        serde_json::from_str(json)
    }

    /// The report of several brokers together.
    #[must_use]
    pub fn merge(reports: &[&Report], rows_max: usize) -> Report {
        let mut total = Amounts::default();
        reports.iter().for_each(|report| total.add_scaled(&report.total, 1.0));
        let merged = |list: fn(&Report) -> &Vec<Row>, rows_max| {
            rank(group(reports.iter().flat_map(|report| list(report)), Labels::clone), &total, rows_max)
        };
        let evidence = Evidence {
            producers: merged(|report| &report.evidence.producers, ROWS_MAX),
            topics: merged(|report| &report.evidence.topics, ROWS_MAX),
            partitions: merged(|report| &report.evidence.partitions, ROWS_MAX),
            partition_counts: reports.iter().flat_map(|it| it.evidence.partition_counts.clone()).collect(),
        };
        Report {
            window_ms: reports.iter().map(|report| report.window_ms).max().unwrap_or(0),
            is_own_only: reports.iter().any(|report| report.is_own_only),
            rows: merged(|report| &report.rows, rows_max),
            total,
            evidence,
        }
    }
}
