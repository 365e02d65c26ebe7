//! What must be true once everything is healed: all brokers say the same, and it is what the clients were told.

use crate::cluster::Cluster;
use crate::work::Book;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeConfigsRequest, MetadataRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::PATIENCE;
use ringlog_tests::client::{decode, frame, read_frame};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;
use uuid::Uuid;

/// How long one question to a broker waits.
const ANSWER: Duration = Duration::from_secs(5);
/// Between two looks at brokers that differ.
const LOOK: Duration = Duration::from_millis(20);

/// A topic as a broker describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Described {
    id: Uuid,
    partitions: usize,
    retention: Option<String>,
}

/// A topic's name and the partition's number.
pub(crate) type Partition = (String, i32);

/// All that a broker says of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct View {
    topics: BTreeMap<String, Described>,
    /// Brokers in service.
    pub serving: BTreeSet<i32>,
    fenced: BTreeSet<i32>,
    /// Leader of each partition; -1 for none.
    pub leaders: BTreeMap<Partition, i32>,
    /// The replica of each partition that has only one.
    pub replicas: BTreeMap<Partition, i32>,
    /// Partitions with a replica that is not in sync.
    short: BTreeSet<Partition>,
}

pub(crate) fn ask<R: Request>(stream: &mut TcpStream, request: &R, version: i16) -> io::Result<R::Response> {
    stream.write_all(&frame(request, version, 1))?;
    Ok(decode::<R>(read_frame(stream)?, version).1)
}

/// A connection on which nothing waits for ever.
pub(crate) fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address.parse().map_err(io::Error::other)?, ANSWER)?;
    stream.set_read_timeout(Some(ANSWER))?;
    Ok(stream)
}

/// The brokers that are not fenced. Metadata also lists those that have just been fenced.
pub(crate) fn serving(stream: &mut TcpStream) -> io::Result<BTreeSet<i32>> {
    let cluster = ask(stream, &DescribeClusterRequest::default(), 0)?;
    Ok(cluster.brokers.iter().map(|broker| broker.broker_id.0).collect())
}

/// Topics and brokers as a broker knows them.
pub(crate) fn view(stream: &mut TcpStream) -> io::Result<View> {
    let mut view = View { serving: serving(stream)?, ..View::default() };
    let metadata = ask(stream, &MetadataRequest::default().with_topics(None), 12)?;
    for topic in metadata.topics {
        let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
        for part in &topic.partitions {
            let key = (name.clone(), part.partition_index);
            view.leaders.insert(key.clone(), part.leader_id.0);
            if part.isr_nodes.len() < part.replica_nodes.len() {
                view.short.insert(key.clone());
            }
            if let [only] = part.replica_nodes[..] {
                view.replicas.insert(key, only.0);
            }
        }
        let described = Described { id: topic.topic_id, partitions: topic.partitions.len(), retention: None };
        view.topics.insert(name, described);
    }
    Ok(view)
}

/// The same with settings, and with the brokers that are out of service.
fn whole_view(address: &str) -> io::Result<View> {
    let mut stream = connect(address)?;
    let mut view = view(&mut stream)?;
    let resource = |name: &String| {
        DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(StrBytes::from_string(name.clone()))
            .with_configuration_keys(Some(vec![StrBytes::from_static_str("retention.ms")]))
    };
    let resources = view.topics.keys().map(resource).collect();
    let configs = ask(&mut stream, &DescribeConfigsRequest::default().with_resources(resources), 4)?;
    for result in configs.results {
        let value = result.configs.first().and_then(|config| config.value.as_ref());
        if let Some(topic) = view.topics.get_mut(result.resource_name.as_str()) {
            topic.retention = value.map(|value| value.to_string());
        }
    }
    let request = DescribeClusterRequest::default().with_endpoint_type(1).with_include_fenced_brokers(true);
    let cluster = ask(&mut stream, &request, 2)?;
    view.fenced = cluster.brokers.iter().filter(|b| b.is_fenced).map(|b| b.broker_id.0).collect();
    Ok(view)
}

/// Why the cluster is not at rest yet; its one view where it is.
fn at_rest(cluster: &Cluster, lost: &BTreeSet<Partition>) -> Result<View, String> {
    let ids: BTreeSet<i32> = cluster.ids().map(|id| i32::try_from(id).expect("nodes are few")).collect();
    let mut first: Option<View> = None;
    for id in cluster.ids() {
        let view = whole_view(&cluster.address(id)).map_err(|e| format!("broker {id} says nothing: {e}"))?;
        if view.serving != ids || !view.fenced.is_empty() {
            return Err(format!("broker {id} has {:?} in service, {:?} fenced", view.serving, view.fenced));
        }
        // What was on a disk that is lost has no leader: one would have lost what the partition held.
        let is_due = |(part, leader): &(&Partition, &i32)| match lost.contains(*part) {
            true => **leader == -1,
            false => ids.contains(leader),
        };
        if let Some((part, leader)) = view.leaders.iter().find(|led| !is_due(led)) {
            return Err(format!("broker {id} has leader {leader} for {part:?}"));
        }
        if let Some(part) = view.short.iter().find(|part| !lost.contains(*part)) {
            return Err(format!("broker {id} has replicas of {part:?} that are not in sync"));
        }
        let first = first.get_or_insert_with(|| view.clone());
        if *first != view {
            return Err(format!("broker {id} differs from broker 1: {}", difference(first, &view)));
        }
    }
    if cluster.agreed().is_none() {
        let said: Vec<_> = cluster.ids().map(|id| cluster.said(id)).collect();
        return Err(format!("brokers do not name one controller: {said:?}"));
    }
    Ok(first.expect("a cluster has nodes"))
}

fn difference(one: &View, other: &View) -> String {
    let names: BTreeSet<&String> = one.topics.keys().chain(other.topics.keys()).collect();
    let differs = |name: &&&String| one.topics.get(**name) != other.topics.get(**name);
    match names.iter().find(differs) {
        Some(name) => format!("{name}: {:?}, {:?}", one.topics.get(*name), other.topics.get(*name)),
        None => "leaders of partitions".to_owned(),
    }
}

/// Waits until all brokers describe the same, with all of them in service and every partition led but the lost ones.
pub(crate) fn rest(cluster: &mut Cluster, lost: &BTreeSet<Partition>) -> View {
    let deadline_ms = monotonic_ms() + PATIENCE.as_secs() * 1000;
    loop {
        for id in cluster.ids() {
            assert!(cluster.runs(id), "broker {id} has ended by itself");
        }
        match at_rest(cluster, lost) {
            Ok(view) => return view,
            Err(why) => assert!(monotonic_ms() < deadline_ms, "the cluster does not come to rest: {why}"),
        }
        std::thread::sleep(LOOK);
    }
}

/// What a view of the cluster lacks, or has too much, by what the clients were told.
pub(crate) fn faults(view: &View, book: &Book) -> Vec<String> {
    let mut found = book.wrong.clone();
    for (name, due) in &book.topics {
        let Some(is) = view.topics.get(name) else {
            found.push(format!("{name} was acknowledged and is not there"));
            continue;
        };
        if due.id.is_some_and(|id| id != is.id) {
            found.push(format!("{name} was acknowledged as {:?} and is {}", due.id, is.id));
        }
        if usize::try_from(due.partitions) != Ok(is.partitions) {
            found.push(format!(
                "{name} was told to have {} partitions, it has {}",
                due.partitions, is.partitions
            ));
        }
        let may = due.retention.iter().chain(&due.maybe).map(i64::to_string);
        let is_default = due.retention.is_none() && is.retention.as_ref().is_some_and(|ms| ms == "604800000");
        if !is_default && !may.map(Some).any(|ms| ms == is.retention) {
            found.push(format!("{name} was told {:?}, it has retention.ms {:?}", due, is.retention));
        }
    }
    let gone = book.gone.iter().filter(|name| view.topics.contains_key(*name));
    found.extend(gone.map(|name| format!("{name} was deleted or refused, and is there")));
    let unknown =
        view.topics.keys().filter(|name| !book.topics.contains_key(*name) && !book.gone.contains(*name));
    found.extend(unknown.map(|name| format!("{name} is there, and no client was told so")));
    found
}

/// Lines that no broker writes, but those that the fault explains.
pub(crate) fn complaints(cluster: &Cluster, since_ms: u64, explained: &[&str]) -> Vec<String> {
    let is_bad =
        |text: &str| text.contains("panicked at") || text.contains("ERROR") || text.contains("fatal:");
    let of = |id: usize| {
        let lines = cluster.lines_since(id, since_ms).into_iter().map(|line| line.text);
        let bad = lines.filter(move |text| is_bad(text));
        bad.filter(|text| !explained.iter().any(|why| text.contains(why)))
            .map(move |text| format!("broker {id}: {text}"))
    };
    cluster.ids().flat_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work::Topic;

    fn one(partitions: usize, retention: &str) -> View {
        let described =
            Described { id: Uuid::from_u128(1), partitions, retention: Some(retention.to_owned()) };
        View { topics: [("t".to_owned(), described)].into(), ..View::default() }
    }

    #[test]
    fn every_kind_of_fault_is_found() {
        let topic = |change: fn(&mut Topic)| {
            let mut topic = Topic { id: Some(Uuid::from_u128(1)), partitions: 2, ..Topic::default() };
            change(&mut topic);
            Book { topics: [("t".to_owned(), topic)].into(), ..Book::default() }
        };
        let fine = topic(|_| {});
        assert_eq!(faults(&one(2, "604800000"), &fine), [""; 0]);
        assert_eq!(faults(&one(2, "7"), &topic(|t| t.retention = Some(7))), [""; 0]);
        assert_eq!(faults(&one(2, "7"), &topic(|t| t.maybe = [7].into())), [""; 0]);
        let found =
            |view: &View, book: &Book| assert_eq!(faults(view, book).len(), 1, "{:?}", faults(view, book));
        found(&View::default(), &fine);
        found(&one(1, "604800000"), &fine);
        found(&one(3, "604800000"), &fine);
        found(&one(2, "7"), &fine);
        found(&one(2, "604800000"), &topic(|t| t.retention = Some(7)));
        found(&one(2, "604800000"), &topic(|t| t.id = Some(Uuid::from_u128(2))));
        found(&one(2, "604800000"), &Book::default());
        found(&one(2, "604800000"), &Book { gone: ["t".to_owned()].into(), ..Book::default() });
        found(&View::default(), &Book { wrong: vec!["a producer id twice".to_owned()], ..Book::default() });
    }
}
