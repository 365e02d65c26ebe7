//! The subcommands of `ringlog topic` that only look.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeLogDirsRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::compaction::Compaction;
use super::tiers::Tiers;
use super::{DescribeArgs, ListArgs, guard, import};
use crate::cluster::partial;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::Result;
use ringlog_client::kafka::offsets::Offsets;
use ringlog_client::kafka::{
    Client, PartitionInfo, TopicInfo, TopicPartition, caps, check, shown_id, topic_name,
};
use ringlog_client::output::{Table, counted, print_json, print_line};
use ringlog_client::{ConnectArgs, settings};
use ringlog_machine::data_plane::import::request::ImportState;

/// DescribeConfigs' source of a setting made on the topic itself.
const SOURCE_TOPIC: i8 = 1;

/// `topic list`.
pub fn list(connect: &ConnectArgs, args: &ListArgs) -> std::result::Result<(), Failure> {
    let mut client = connect.client()?;
    if connect.json {
        return print_json(&list_document(&mut client, args.internal)?);
    }
    let topics = listed(&mut client, args.internal)?;
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "REPLICATION FACTOR"]);
    for topic in &topics {
        let partitions = topic.partitions.len().to_string();
        table.row(vec![topic.name.clone(), partitions, replication_factor(topic).to_string()]);
    }
    table.print()
}

/// The document of `topic list`.
pub fn list_document(client: &mut Client, internal: bool) -> Result<Value> {
    Ok(json!({ "topics": listed(client, internal)?.iter().map(summary).collect::<Value>() }))
}

fn listed(client: &mut Client, internal: bool) -> Result<Vec<TopicInfo>> {
    let mut topics = client.retry(Client::all_topics)?;
    topics.retain(|topic| internal || !guard::is_internal(topic));
    Ok(topics)
}

/// The entries of `topic list` with health and totals. A total is null unless every leader has contributed to it.
pub fn summaries(client: &mut Client, topics: &[TopicInfo]) -> Result<Vec<Value>> {
    let ((starts, ends), replicas) = (partial::bounds(client, topics), lags_and_sizes(client, topics)?);
    let with_totals = |topic: &TopicInfo| {
        let total =
            |of: &dyn Fn(&PartitionInfo) -> Option<i64>| topic.partitions.iter().map(of).sum::<Option<i64>>();
        let offsets =
            |all: &Offsets| total(&|p| all.get(&TopicPartition::new(&topic.name, p.index)).copied());
        let mut document = summary(topic);
        document["records"] = json!(offsets(&ends).zip(offsets(&starts)).map(|(end, start)| end - start));
        document["size_bytes"] =
            json!(total(&|p| replicas.get(&topic.name)?.1.get(&(p.index, p.leader)).copied()));
        document["offline"] = json!(topic.partitions.iter().filter(|p| p.leader < 0).count());
        document["out_of_sync"] =
            json!(topic.partitions.iter().filter(|p| p.is_under_replicated(&[])).count());
        document
    };
    Ok(topics.iter().map(with_totals).collect())
}

fn replication_factor(topic: &TopicInfo) -> usize {
    topic.partitions.first().map_or(0, |partition| partition.replicas.len())
}

fn summary(topic: &TopicInfo) -> Value {
    json!({
        "topic": topic.name,
        "id": shown_id(&topic.id),
        "internal": guard::is_internal(topic),
        "partitions": topic.partitions.len(),
        "replication_factor": replication_factor(topic),
    })
}

/// `topic describe`.
pub fn describe(connect: &ConnectArgs, args: &DescribeArgs) -> std::result::Result<(), Failure> {
    let mut client = connect.client()?;
    let mut documents = Vec::new();
    for (index, name) in args.topics.iter().enumerate() {
        let (topic, bounds) = partial::topic_with_bounds(&mut client, name)?;
        let replicas = Replicas::fetch(&mut client, &topic)?;
        let configs = client.retry(|client| configs_of(client, name, args.all_configs))?;
        if connect.json {
            documents.push(document(&topic, &bounds, &replicas, &configs));
        } else {
            if index > 0 {
                print_line("")?;
            }
            print_topic(&topic, &bounds, &replicas, &configs)?;
            replicas.import.iter().try_for_each(|state| print_line(&import::to_text(state)))?;
        }
    }
    if connect.json { print_json(&json!({ "topics": documents })) } else { Ok(()) }
}

/// One topic of `topic describe`. The offsets of a leader that does not respond are null.
pub fn describe_document(client: &mut Client, name: &str, all_configs: bool) -> Result<Value> {
    let configs = client.retry(|client| configs_of(client, name, all_configs))?;
    let topic = client.retry(|client| client.topic(name, false))?;
    let bounds = partial::bounds(client, std::slice::from_ref(&topic));
    Ok(document(&topic, &bounds, &Replicas::fetch(client, &topic)?, &configs))
}

/// The same for the partitions that `topic` lists, and without settings.
pub fn partitions_document(client: &mut Client, topic: &TopicInfo) -> Result<Value> {
    let bounds = partial::bounds(client, std::slice::from_ref(topic));
    Ok(document(topic, &bounds, &Replicas::fetch(client, topic)?, &[]))
}

/// What the brokers report about their replicas of a topic.
#[derive(Default)]
struct Replicas {
    lags: Lags,
    sizes: Sizes,
    compaction: Compaction,
    tiers: Tiers,
    import: Option<ImportState>,
}

impl Replicas {
    fn fetch(client: &mut Client, topic: &TopicInfo) -> Result<Replicas> {
        let name = &topic.name;
        let (lags, sizes) =
            lags_and_sizes(client, std::slice::from_ref(topic))?.remove(name).unwrap_or_default();
        // Only the brokers that have just responded, so that an unreachable one is not waited for twice.
        let brokers = sizes.keys().map(|(_, broker)| *broker).collect();
        let tiers = Tiers::fetch(client, topic, &brokers);
        let compaction = Compaction::fetch(client, name, brokers);
        let import = sizes.keys().next().and_then(|(_, broker)| import::fetch(client, name, *broker));
        Ok(Replicas { lags, sizes, compaction, tiers, import })
    }
}

/// Acknowledged records that replicas lack, by partition and broker.
type Lags = BTreeMap<(i32, i32), i64>;

/// The bytes of replicas, by partition and broker.
type Sizes = BTreeMap<(i32, i32), i64>;

/// The lags and sizes of the replicas on the brokers that respond, by topic.
fn lags_and_sizes(client: &mut Client, topics: &[TopicInfo]) -> Result<BTreeMap<String, (Lags, Sizes)>> {
    let wanted = topics.iter().map(|topic| {
        let all = topic.partitions.iter().map(|partition| partition.index).collect();
        DescribableLogDirTopic::default().with_topic(topic_name(&topic.name)).with_partitions(all)
    });
    let request = DescribeLogDirsRequest::default().with_topics(Some(wanted.collect()));
    let mut all = BTreeMap::<String, (Lags, Sizes)>::new();
    let nodes = client.nodes()?;
    for (node, response) in client.on_each(&nodes, |client, node| client.call_node(node, &request, caps::ANY))
    {
        let Ok(response) = response else { continue };
        for topic in response.results.into_iter().flat_map(|dir| dir.topics) {
            let (lags, sizes) = all.entry(topic.name.to_string()).or_default();
            for found in topic.partitions {
                lags.insert((found.partition_index, node), found.offset_lag);
                sizes.insert((found.partition_index, node), found.partition_size);
            }
        }
    }
    Ok(all)
}

/// The lag of a replica. It is unknown if the broker did not respond, or is out of sync yet reports no lag: it may not
/// have reached the leader since it started.
fn replica_lag(partition: &PartitionInfo, lags: &Lags, replica: i32) -> Option<i64> {
    let reported = lags.get(&(partition.index, replica)).copied();
    reported.filter(|lag| *lag > 0 || partition.isr.contains(&replica))
}

/// The lag of a partition's followers: one number if it is the same for all, and `?` where it is unknown.
fn shown_lag(partition: &PartitionInfo, lags: &Lags) -> String {
    let followers = partition.replicas.iter().filter(|id| **id != partition.leader);
    let known = |id: &i32| replica_lag(partition, lags, *id).map_or("?".to_owned(), |lag| lag.to_string());
    let each: Vec<(i32, String)> = followers.map(|id| (*id, known(id))).collect();
    match each.as_slice() {
        [] => "-".to_owned(),
        [(_, first), rest @ ..] if rest.iter().all(|(_, lag)| lag == first) => first.clone(),
        _ => each.iter().map(|(id, lag)| format!("{id}:{lag}")).collect::<Vec<_>>().join(","),
    }
}

fn configs_of(client: &mut Client, topic: &str, all: bool) -> Result<Vec<DescribeConfigsResourceResult>> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(settings::TOPIC)
        .with_resource_name(StrBytes::from_string(topic.to_owned()))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let mut configs = Vec::new();
    for result in client.call_any(&request, caps::ANY)?.results {
        check(result.error_code, || format!("settings of topic `{topic}`"), result.error_message.as_ref())?;
        configs.extend(result.configs);
    }
    configs.retain(|config| all || config.config_source == SOURCE_TOPIC);
    configs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(configs)
}

fn source_name(source: i8) -> &'static str {
    match source {
        1 => "topic",
        2 | 3 => "dynamic broker",
        4 => "static broker",
        5 => "default",
        _ => "other",
    }
}

fn document(
    topic: &TopicInfo,
    bounds: &(Offsets, Offsets),
    Replicas { lags, sizes, compaction, tiers, import }: &Replicas,
    configs: &[DescribeConfigsResourceResult],
) -> Value {
    let partitions: Vec<Value> = topic
        .partitions
        .iter()
        .map(|p| {
            let at = TopicPartition::new(&topic.name, p.index);
            let lag = |id: &i32| (id.to_string(), json!(replica_lag(p, lags, *id)));
            let lag: Value = p.replicas.iter().map(lag).collect();
            let size = |id: &i32| (id.to_string(), json!(sizes.get(&(p.index, *id))));
            json!({
                "partition": p.index,
                "leader": p.leader,
                "leader_epoch": p.leader_epoch,
                "replicas": p.replicas,
                "isr": p.isr,
                "lag": lag,
                "size_bytes": p.replicas.iter().map(size).collect::<Value>(),
                "log_start_offset": bounds.0.get(&at),
                "end_offset": bounds.1.get(&at),
                "compaction": compaction.json(p),
                "tiered_storage": tiers.json(p.index),
            })
        })
        .collect();
    let configs: Vec<Value> = configs
        .iter()
        .map(|c| {
            json!({
                "name": c.name.as_str(),
                "value": c.value.as_ref().map(|value| value.as_str()),
                "source": source_name(c.config_source),
            })
        })
        .collect();
    let mut document = summary(topic);
    document["partitions"] = json!(partitions);
    document["configs"] = json!(configs);
    document["import"] = json!(import.as_ref().map(import::to_json));
    document
}

fn print_topic(
    topic: &TopicInfo,
    bounds: &(Offsets, Offsets),
    Replicas { lags, sizes, compaction, tiers, .. }: &Replicas,
    configs: &[DescribeConfigsResourceResult],
) -> std::result::Result<(), Failure> {
    print_line(&format!(
        "topic {}  id {}  {}",
        topic.name,
        shown_id(&topic.id),
        counted(topic.partitions.len(), "partition")
    ))?;
    let list = |nodes: &[i32]| nodes.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    let shown = |offset: Option<&i64>| offset.map_or("-".to_owned(), i64::to_string);
    let mut table = Table::new(&["PARTITION", "LEADER", "REPLICAS", "ISR", "LAG", "START", "END", "RECORDS"]);
    for p in &topic.partitions {
        let at = TopicPartition::new(&topic.name, p.index);
        let (start, end) = (bounds.0.get(&at), bounds.1.get(&at));
        let records = start.zip(end).map(|(start, end)| end - start);
        table.row(vec![
            p.index.to_string(),
            if p.leader < 0 { "none".to_owned() } else { p.leader.to_string() },
            list(&p.replicas),
            list(&p.isr),
            shown_lag(p, lags),
            shown(start),
            shown(end),
            shown(records.as_ref()),
        ]);
    }
    table.print()?;
    // The sizes show which replica an unclean election should choose.
    for p in topic.partitions.iter().filter(|p| p.leader < 0) {
        let size = |id: &i32| format!("{id}:{}", shown(sizes.get(&(p.index, *id))));
        let sizes = p.replicas.iter().map(size).collect::<Vec<_>>().join(",");
        print_line(&format!("partition {} has no leader; bytes by broker: {sizes}", p.index))?;
    }
    compaction.print(topic)?;
    tiers.print()?;
    if configs.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["SETTING", "VALUE", "SOURCE"]);
    for config in configs {
        let value = config.value.as_ref().map_or("-", |value| value.as_str());
        table.row(vec![
            config.name.to_string(),
            value.to_owned(),
            source_name(config.config_source).to_owned(),
        ]);
    }
    table.print()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_that_lack_the_same_are_one_number() {
        let partition = |replicas: &[i32]| PartitionInfo {
            index: 4,
            leader: 1,
            leader_epoch: 0,
            replicas: replicas.to_vec(),
            isr: vec![1, 2],
        };
        let lags = |two: i64, three: i64| Lags::from([((4, 1), 0), ((4, 2), two), ((4, 3), three)]);
        assert_eq!(shown_lag(&partition(&[1]), &lags(0, 0)), "-");
        assert_eq!(shown_lag(&partition(&[1, 2]), &lags(0, 0)), "0");
        assert_eq!(shown_lag(&partition(&[1, 2, 3]), &lags(7, 7)), "7");
        assert_eq!(shown_lag(&partition(&[1, 2, 3]), &lags(0, 0)), "2:0,3:?", "nobody has told 3 yet");
        assert_eq!(shown_lag(&partition(&[1, 2, 3]), &lags(0, 12)), "2:0,3:12");
        assert_eq!(shown_lag(&partition(&[1, 2, 9]), &lags(0, 0)), "2:0,9:?");
    }

    #[test]
    fn json_does_not_report_zero_lag_for_a_replica_that_is_out_of_sync() {
        let partition =
            PartitionInfo { index: 0, leader: 1, leader_epoch: 0, replicas: vec![1, 2, 3], isr: vec![1] };
        let topic = TopicInfo {
            name: "t".into(),
            id: uuid::Uuid::nil(),
            internal: false,
            partitions: vec![partition],
        };
        let lags = Lags::from([((0, 1), 0), ((0, 2), 0), ((0, 3), 9)]);
        let document = document(
            &topic,
            &(Offsets::new(), Offsets::new()),
            &Replicas { lags, ..Replicas::default() },
            &[],
        );
        assert_eq!(document["partitions"][0]["lag"], json!({ "1": 0, "2": null, "3": 9 }));
    }
}
