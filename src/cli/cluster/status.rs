//! `cluster status`.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterResponse;
use kafka_protocol::messages::describe_quorum_response::ReplicaState;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::health::{NO_CONTROLLER, Survey, drives};
use super::moves::{self, Moves, moves};
use super::tiers::Tiers;
use super::voters::{Quorum, quorum};
use crate::topic::Catalog;
use ringlog_api::describe_quorum::{BACKENDS_TAG, Degraded, HEALTH_TAG, Health, VERSIONS_TAG};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::Result as ClientResult;
use ringlog_client::kafka::{Client, PartitionInfo, TopicInfo, TopicPartition, bracketed, shown_id};
use ringlog_client::output::{Table, counted, print_json, print_line, print_lines};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::balancing::BrokerMode;
use ringlog_machine::cluster::metadata::policy::Violation;
use ringlog_machine::control_plane::balance;
use ringlog_machine::control_plane::balance::BrokerLoad;
use ringlog_machine::control_plane::control::{FIGURES_TAG, LinkFigures, LogFigures, MemberFigures};

/// Most partitions of a kind that are named to people.
const NAMED_MAX: usize = 20;
/// The same in a problem of the health report.
const EXAMPLES_MAX: usize = 5;

/// A broker, a member of the quorum, or both.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Member {
    node: i32,
    /// `leader`, `voter`, `learner`, or `none` for a broker that does not follow the metadata log.
    role: &'static str,
    /// `serving`, `fenced`, or `unregistered` for a member of the quorum that is no broker.
    state: &'static str,
    /// The broker itself, or some of its data directories.
    degraded: Vec<Degraded>,
    /// `None` if the cluster has no balancer.
    mode: Option<BrokerMode>,
    directory_id: Option<String>,
    log_end_offset: Option<i64>,
    /// Entries that it lacks of what the leader has.
    lag: Option<i64>,
    /// When it was heard of last, and when it lacked nothing, ms since 1970.
    last_fetch_ms: Option<i64>,
    last_caught_up_ms: Option<i64>,
    endpoint: Option<String>,
    rack: Option<String>,
    /// `None` if the responding broker reports no versions.
    version: Option<String>,
    /// The I/O back end, if the responding broker reports it.
    io: Option<String>,
    /// What the broker carries, as it told the controller last.
    #[serde(flatten)]
    load: Option<BrokerLoad>,
    /// The leader's connection to it.
    link: Option<LinkFigures>,
}

/// What Ringlog tells beside Kafka's fields; nothing where a broker answers that does not.
fn figures<T: DeserializeOwned + Default>(fields: &BTreeMap<i32, Bytes>) -> T {
    tagged_json(fields, FIGURES_TAG)
}

fn tagged_json<T: DeserializeOwned + Default>(fields: &BTreeMap<i32, Bytes>, tag: i32) -> T {
    fields.get(&tag).and_then(|field| serde_json::from_slice(field).ok()).unwrap_or_default()
}

/// How full a broker's disk is in percent, and what it receives and sends in MB/s.
fn shown_load(load: Option<&BrokerLoad>) -> [String; 3] {
    let Some(load) = load else { return ["-"; 3].map(str::to_owned) };
    let used = load.disk_bytes.saturating_sub(load.disk_free_bytes);
    let percent = used.saturating_mul(100).checked_div(load.disk_bytes);
    let rate = |bytes_per_s: u64| format!("{:.1}", bytes_per_s as f64 / 1e6);
    let percent = percent.map_or("-".to_owned(), |percent| percent.to_string());
    [percent, rate(load.received_bytes_per_s), rate(load.sent_bytes_per_s)]
}

/// The round trip of the leader's connection to a member, or how long there is none.
fn shown_link(link: Option<&LinkFigures>) -> String {
    match link {
        None => "-".to_owned(),
        Some(LinkFigures { is_up: true, round_trip_us: Some(us), .. }) => {
            format!("{:.1} ms", *us as f64 / 1e3)
        }
        Some(LinkFigures { is_up: true, .. }) => "up".to_owned(),
        Some(LinkFigures { since_ms, next_attempt_ms, is_breaker_open, .. }) => {
            let next =
                next_attempt_ms.map_or("connecting".to_owned(), |ms| format!("retry in {}", shown_ms(ms)));
            let breaker = if *is_breaker_open { "circuit breaker open, " } else { "" };
            format!("disconnected for {}, {breaker}{next}", shown_ms(*since_ms))
        }
    }
}

/// A time as people say it.
fn shown_ms(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..120_000 => format!("{} s", ms / 1_000),
        _ => format!("{} min", ms / 60_000),
    }
}

/// Two lines on the metadata log: its offsets, and the leader's counters since its start.
fn shown_log(leader: i32, figures: &LogFigures) -> String {
    let LogFigures { applied_offset, snapshot_offset, proposals_lost, proposals_refused, .. } = figures;
    let snapshot = match figures.snapshot_bytes {
        0 => String::new(),
        bytes => format!(" ({:.1} kB in {:.1} ms)", bytes as f64 / 1e3, figures.snapshot_us as f64 / 1e3),
    };
    let bound = |us: Option<u64>| us.map_or("> 5 s".to_owned(), |us| format!("<= {} ms", us as f64 / 1e3));
    let latency = match figures.proposals_applied {
        0 => String::new(),
        _ => format!(" (p50 {}, p99 {})", bound(figures.proposal_p50_us), bound(figures.proposal_p99_us)),
    };
    format!(
        "metadata log: applied offset {applied_offset}, snapshot offset {snapshot_offset}{snapshot}\n\
         since broker {leader} started: {}, {}, {} applied{latency}, {proposals_lost} lost, {proposals_refused} refused",
        counted(figures.elections, "election"),
        counted(figures.leader_changes, "leader change"),
        counted(figures.proposals_applied, "proposal"),
    )
}

/// Whoever is a broker or a member of the quorum, by node.
fn members(quorum: &Quorum, brokers: &DescribeClusterResponse) -> Vec<Member> {
    let end = |replica: &ReplicaState| Some(replica.log_end_offset).filter(|end| *end >= 0);
    let leader_end =
        quorum.current_voters.iter().find(|replica| replica.replica_id == quorum.leader_id).and_then(end);
    let mut members = BTreeMap::new();
    let voters = quorum.current_voters.iter().map(|replica| (replica, "voter"));
    for (replica, role) in voters.chain(quorum.observers.iter().map(|replica| (replica, "learner"))) {
        let known = |value: i64| Some(value).filter(|value| *value >= 0);
        let node = replica.replica_id.0;
        let id = Some(replica.replica_directory_id).filter(|id| !id.is_nil());
        let MemberFigures { load, link } = figures(&replica.unknown_tagged_fields);
        let member = Member {
            node,
            role: if replica.replica_id == quorum.leader_id { "leader" } else { role },
            state: "unregistered",
            directory_id: id.map(|id| shown_id(&id)),
            log_end_offset: end(replica),
            lag: leader_end.zip(end(replica)).map(|(leader, own)| leader.saturating_sub(own).max(0)),
            last_fetch_ms: known(replica.last_fetch_timestamp),
            last_caught_up_ms: known(replica.last_caught_up_timestamp),
            load,
            link,
            ..Member::default()
        };
        members.insert(node, member);
    }
    let mut versions: BTreeMap<i32, String> = tagged_json(&quorum.unknown_tagged_fields, VERSIONS_TAG);
    let mut backends: BTreeMap<i32, String> = tagged_json(&quorum.unknown_tagged_fields, BACKENDS_TAG);
    let mut health: Health = tagged_json(&quorum.unknown_tagged_fields, HEALTH_TAG);
    for broker in &brokers.brokers {
        let node = broker.broker_id.0;
        let member =
            members.entry(node).or_insert_with(|| Member { node, role: "none", ..Member::default() });
        member.state = if broker.is_fenced { "fenced" } else { "serving" };
        member.endpoint = Some(format!("{}:{}", bracketed(&broker.host), broker.port));
        member.degraded = health.degraded.remove(&node).unwrap_or_default();
        member.version = versions.remove(&node);
        member.io = backends.remove(&node);
        member.rack = broker.rack.as_ref().map(ToString::to_string);
    }
    members.into_values().collect()
}

/// The partitions that this holds of, by name.
fn named(topics: &[TopicInfo], holds: impl Fn(&TopicPartition, &PartitionInfo) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for topic in topics {
        for partition in &topic.partitions {
            let at = TopicPartition::new(&topic.name, partition.index);
            if holds(&at, partition) {
                found.push(at.to_string());
            }
        }
    }
    found
}

fn shown_state(member: &Member) -> String {
    let mut words = vec![member.state];
    words.extend(member.mode.filter(|mode| *mode != BrokerMode::Active).map(|mode| mode.name()));
    words.extend((!member.degraded.is_empty()).then_some("degraded"));
    words.join(",")
}

fn degraded_warnings(member: &Member) -> impl Iterator<Item = String> {
    member.degraded.iter().map(|it| {
        let directory = it.path.as_ref().map_or(String::new(), |path| format!("data directory {path} of "));
        let action = match it.is_demoted {
            true => format!("demoted until it has been healthy for {}", shown_ms(it.probation_ms)),
            false => "not demoted".to_owned(),
        };
        format!("{directory}broker {} is degraded: {}; {action}", member.node, it.evidence)
    })
}

/// A row for each of them.
fn table(members: &[Member]) -> Table {
    let shown = |text: Option<&str>| text.unwrap_or("-").to_owned();
    let mut table = Table::new(&[
        "NODE",
        "ROLE",
        "STATE",
        "LAG",
        "ENDPOINT",
        "RACK",
        "DISK %",
        "IN MB/s",
        "OUT MB/s",
        "VERSION",
        "I/O",
        "ROUND TRIP",
    ]);
    for member in members {
        let [disk, received, sent] = shown_load(member.load.as_ref());
        table.row(vec![
            member.node.to_string(),
            member.role.to_owned(),
            shown_state(member),
            member.lag.map_or("-".to_owned(), |lag| lag.to_string()),
            shown(member.endpoint.as_deref()),
            shown(member.rack.as_deref()),
            disk,
            received,
            sent,
            shown(member.version.as_deref()),
            shown(member.io.as_deref()),
            shown_link(member.link.as_ref()),
        ]);
    }
    table
}

/// The brokers, the quorum and the moves of a cluster.
pub struct Status {
    cluster_id: String,
    quorum: Quorum,
    members: Vec<Member>,
    moving: Moves,
    warnings: Vec<String>,
    tiers: Option<Tiers>,
    /// `None` if the cluster has no balancer, or it did not respond.
    pub balance: Option<balance::Status>,
}

impl Status {
    pub fn fetch(client: &mut Client) -> ClientResult<Status> {
        // The quorum first: it may wait for an election, which would outdate the other responses.
        let quorum = client.retry(quorum)?;
        let brokers = client.retry(Client::registered_brokers)?;
        let moving = client.retry(moves)?;
        let mut members = members(&quorum, &brokers);
        let (mut warnings, balance) = match client.balance_status() {
            Ok(status) => (status.warnings.clone(), Some(status)),
            // Kafka has no balancer.
            Err(error) if error.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => (Vec::new(), None),
            Err(error) => (vec![format!("the redundancy is unknown: {error}")], None),
        };
        warnings.splice(..0, tagged_json::<Health>(&quorum.unknown_tagged_fields, HEALTH_TAG).warnings);
        for member in &mut members {
            let mut modes = balance.iter().flat_map(|status| &status.brokers);
            member.mode = modes.find(|broker| broker.node == member.node).map(|broker| broker.mode);
        }
        let serving: Vec<i32> =
            brokers.brokers.iter().filter(|it| !it.is_fenced).map(|it| it.broker_id.0).collect();
        let tiers = Tiers::fetch(client, &serving, &mut warnings);
        let cluster_id = brokers.cluster_id.to_string();
        Ok(Status { cluster_id, quorum, members, moving, warnings, tiers, balance })
    }

    fn survey(&self, client: &mut Client, catalog: &Catalog) -> Survey {
        let mut survey = survey_metadata(&self.members, catalog, &self.moving);
        survey.has_controller = true;
        survey_brokers(&mut survey, client, &self.members);
        for (alert, problem) in self.tiers.iter().flat_map(|tiers| &tiers.problems) {
            survey.observe(alert, [problem.clone()]);
        }
        survey
    }

    pub fn document(&self, client: &mut Client, catalog: &Catalog) -> Value {
        let mut document = common_document(&self.cluster_id, &self.members, catalog, &self.moving);
        document["leader"] = json!(self.quorum.leader_id.0);
        document["term"] = json!(self.quorum.leader_epoch);
        document["high_watermark"] = json!(self.quorum.high_watermark);
        document["metadata_log"] = json!(figures::<LogFigures>(&self.quorum.unknown_tagged_fields));
        document["moving_partitions"] = moves::documents(&self.moving).into();
        document["tiered_storage"] = json!(self.tiers);
        document["warnings"] = json!(self.warnings);
        let (violations, count) = policy_violations(self.balance.as_ref());
        document["policy_violations"] = json!(violations);
        document["policy_violation_count"] = json!(count);
        let survey = self.survey(client, catalog);
        document["drives"] = json!(survey.drives());
        add_health(&mut document, survey);
        document
    }
}

/// The violations of the topic policy that the controller lists, and the number of all.
fn policy_violations(status: Option<&balance::Status>) -> (&[Violation], usize) {
    status.map_or((&[], 0), |it| (&it.policy_violations, it.policy_violation_count as usize))
}

/// The document of `cluster status`.
pub fn status_document(client: &mut Client) -> ClientResult<Value> {
    let (status, catalog) = (Status::fetch(client)?, Catalog::fetch(client)?);
    Ok(status.document(client, &catalog))
}

/// The part of that document which needs neither a controller nor Describe on the cluster.
pub fn brokers_document(client: &mut Client, catalog: &Catalog) -> ClientResult<Value> {
    let brokers = client.registered_brokers()?;
    Ok(common_document(&brokers.cluster_id, &members(&Quorum::default(), &brokers), catalog, &Moves::new()))
}

/// The same with the health, for when the status has failed: with `quorum_error`, or else for lack of that permission.
pub fn fallback_document(
    client: &mut Client,
    catalog: &Catalog,
    quorum_error: Option<&str>,
) -> ClientResult<Value> {
    let brokers = client.registered_brokers()?;
    let members = members(&Quorum::default(), &brokers);
    let mut survey = survey_metadata(&members, catalog, &Moves::new());
    match quorum_error {
        Some(error) => {
            survey.observe(NO_CONTROLLER, [error.to_owned()]);
            survey_brokers(&mut survey, client, &members);
        }
        None => {
            survey.unchecked.push("the health checks need Describe on the cluster".to_owned());
            let serving = members.iter().filter(|member| member.state == "serving");
            survey.probe_brokers(client, &Vec::from_iter(serving.map(|member| member.node)));
        }
    }
    let mut document = common_document(&brokers.cluster_id, &members, catalog, &Moves::new());
    add_health(&mut document, survey);
    Ok(document)
}

/// Without a controller nothing is fenced, so only `down_brokers` shows that a broker has stopped.
fn add_health(document: &mut Value, survey: Survey) {
    document["down_brokers"] = json!(survey.down);
    document["health"] = json!(survey.report());
}

/// The problems that the metadata show by name.
fn survey_metadata(members: &[Member], catalog: &Catalog, moving: &Moves) -> Survey {
    let mut survey = Survey::default();
    let fenced = members.iter().filter(|member| member.state == "fenced");
    survey.observe("RinglogBrokerFenced", fenced.map(|member| format!("broker {} is fenced", member.node)));
    survey.observe("RinglogBrokerDegraded", members.iter().flat_map(degraded_warnings));
    let (without, under) = unhealthy(catalog, moving);
    for (alert, mut names) in
        [("RinglogOfflinePartitions", without), ("RinglogUnderReplicatedPartitions", under)]
    {
        // The partitions of internal topics would crowd out all others.
        names.sort_by_key(|name| name.starts_with("__"));
        let count = counted(names.len(), "partition");
        let joint = if names.len() > EXAMPLES_MAX { ", such as" } else { ":" };
        survey.observe(
            alert,
            names.chunks(EXAMPLES_MAX).next().map(|first| format!("{count}{joint} {}", first.join(", "))),
        );
    }
    survey
}

fn survey_brokers(survey: &mut Survey, client: &mut Client, members: &[Member]) {
    let mut serving = Vec::new();
    for member in members {
        match member.state {
            "serving" => serving.push(member.node),
            "fenced" => survey.add_down_broker(member.node, "it is stopped, starting or cut off"),
            _ => survey.unchecked.push(format!("quorum member {} is not a registered broker", member.node)),
        }
    }
    survey.add_brokers(client, &serving);
}

fn common_document(cluster_id: &str, members: &[Member], catalog: &Catalog, moving: &Moves) -> Value {
    let (without, under) = unhealthy(catalog, moving);
    json!({
        "cluster_id": cluster_id,
        "members": members,
        "topics": catalog.topics.len(),
        "partitions": catalog.partitions,
        "partitions_without_leader": without,
        "under_replicated_partitions": under,
    })
}

/// The partitions without a leader, and the under-replicated ones.
fn unhealthy(Catalog { topics, .. }: &Catalog, moving: &Moves) -> (Vec<String>, Vec<String>) {
    let without = named(topics, |_, partition| partition.leader < 0);
    (without, named(topics, |at, partition| partition.is_under_replicated(moves::adding(moving, at))))
}

/// `cluster status`.
pub fn status(connect: &ConnectArgs) -> Result<(), Failure> {
    let mut client = connect.client()?;
    if connect.json {
        return print_json(&status_document(&mut client)?);
    }
    let (status, catalog) = (Status::fetch(&mut client)?, Catalog::fetch(&mut client)?);
    let survey = status.survey(&mut client, &catalog);
    let (drives, health) = (survey.drives(), survey.report());
    let Status { cluster_id, quorum, members, moving, warnings, tiers, balance } = status;
    let (without, under) = unhealthy(&catalog, &moving);
    let log: LogFigures = figures(&quorum.unknown_tagged_fields);
    print_line(&format!(
        "cluster {cluster_id}  leader {}  term {}  high watermark {}",
        quorum.leader_id.0, quorum.leader_epoch, quorum.high_watermark
    ))?;
    table(&members).print()?;
    if !drives.is_empty() {
        drives::table(&drives).print()?;
    }
    if log != LogFigures::default() {
        print_lines(&shown_log(quorum.leader_id.0, &log))?;
    }
    print_line(&format!(
        "{}, {}, {} without leader, {} under-replicated, {} moving",
        counted(catalog.topics.len(), "topic"),
        counted(catalog.partitions, "partition"),
        without.len(),
        under.len(),
        moving.len()
    ))?;
    tiers.iter().try_for_each(|tiers| print_line(&tiers.to_string()))?;
    print_names("without leader", &without)?;
    print_names("under-replicated", &under)?;
    print_names("moving", &moves::lines(&moving))?;
    let (violations, count) = policy_violations(balance.as_ref());
    let violations: Vec<String> = violations.iter().map(|it| it.message.clone()).collect();
    print_first("topic policy violations", &violations, count)?;
    let warnings: Vec<String> = members.iter().flat_map(degraded_warnings).chain(warnings).collect();
    warnings.iter().try_for_each(|warning| print_line(&format!("warning: {warning}")))?;
    health.lines(&warnings).iter().try_for_each(|line| print_line(line))
}

/// The first of the partitions of which this is said, if there are any.
fn print_names(what: &str, names: &[String]) -> Result<(), Failure> {
    print_first(what, names, names.len())
}

/// The same for the first of `count` items.
fn print_first(what: &str, names: &[String], count: usize) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    print_line(&format!("{what}:"))?;
    for name in names.iter().take(NAMED_MAX) {
        print_line(&format!("  {name}"))?;
    }
    if count > NAMED_MAX {
        print_line(&format!("  and {} more", count - NAMED_MAX))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::BrokerId;
    use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
    use kafka_protocol::protocol::StrBytes;
    use uuid::Uuid;

    fn replica(node: i32, end: i64) -> ReplicaState {
        ReplicaState::default().with_replica_id(BrokerId(node)).with_log_end_offset(end)
    }

    #[test]
    fn brokers_and_members_of_the_quorum_meet() {
        let quorum = Quorum::default()
            .with_leader_id(BrokerId(1))
            .with_current_voters(vec![replica(1, 10), replica(2, 7), replica(9, -1)])
            .with_observers(vec![replica(3, 10)]);
        let broker = |node, fenced| {
            let broker = DescribeClusterBroker::default().with_broker_id(BrokerId(node)).with_port(5);
            broker.with_host(StrBytes::from_static_str("h")).with_is_fenced(fenced)
        };
        let brokers = DescribeClusterResponse::default().with_brokers(vec![
            broker(1, false),
            broker(2, true),
            broker(3, false),
            broker(4, false),
        ]);
        let shown: Vec<_> =
            members(&quorum, &brokers).iter().map(|m| (m.node, m.role, m.state, m.lag)).collect();
        assert_eq!(
            shown,
            [
                (1, "leader", "serving", Some(0)),
                (2, "voter", "fenced", Some(3)),
                (3, "learner", "serving", Some(0)),
                (4, "none", "serving", None),
                (9, "voter", "unregistered", None),
            ]
        );
    }

    #[test]
    fn what_brokers_carry_is_shown_where_it_is_told() {
        let told = BrokerLoad {
            disk_bytes: 1_000,
            disk_free_bytes: 590,
            received_bytes_per_s: 12_340_000,
            sent_bytes_per_s: 0,
        };
        assert_eq!(shown_load(Some(&told)), ["41", "12.3", "0.0"]);
        assert_eq!(shown_load(None), ["-", "-", "-"]);
        assert_eq!(shown_load(Some(&BrokerLoad::default())), ["-", "0.0", "0.0"]);
    }

    #[test]
    fn what_others_do_not_tell_is_left_out() {
        let field = |json: &str| BTreeMap::from([(FIGURES_TAG, Bytes::copy_from_slice(json.as_bytes()))]);
        let newer = figures::<MemberFigures>(&field(r#"{"link": {"is_up": true, "colour": 5}}"#));
        assert_eq!(
            newer,
            MemberFigures { load: None, link: Some(LinkFigures { is_up: true, ..LinkFigures::default() }) }
        );
        assert_eq!(figures::<MemberFigures>(&field("\0\0\0")), MemberFigures::default());
        assert_eq!(figures::<LogFigures>(&BTreeMap::new()), LogFigures::default());
    }

    #[test]
    fn connections_as_people_read_them() {
        let up = LinkFigures { is_up: true, round_trip_us: Some(340), ..LinkFigures::default() };
        assert_eq!(shown_link(Some(&up)), "0.3 ms");
        assert_eq!(shown_link(Some(&LinkFigures { round_trip_us: None, ..up })), "up");
        let away = LinkFigures { since_ms: 65_000, next_attempt_ms: Some(400), ..LinkFigures::default() };
        assert_eq!(shown_link(Some(&away)), "disconnected for 65 s, retry in 400 ms");
        let given_up = LinkFigures { is_breaker_open: true, next_attempt_ms: None, ..away };
        assert_eq!(shown_link(Some(&given_up)), "disconnected for 65 s, circuit breaker open, connecting");
        assert_eq!(shown_link(None), "-");
    }

    #[test]
    fn the_log_as_people_read_it() {
        let mut figures = LogFigures { applied_offset: 9, snapshot_offset: 1, ..LogFigures::default() };
        let shown = shown_log(2, &figures);
        assert!(
            shown.starts_with("metadata log: applied offset 9, snapshot offset 1\nsince broker 2 started"),
            "{shown}"
        );
        assert!(shown.ends_with("0 proposals applied, 0 lost, 0 refused"), "{shown}");
        (figures.snapshot_bytes, figures.snapshot_us) = (3_400, 250);
        (figures.proposals_applied, figures.proposal_p50_us) = (7, Some(2_500));
        let shown = shown_log(2, &figures);
        assert!(shown.contains("offset 1 (3.4 kB in 0.2 ms)"), "{shown}");
        assert!(shown.contains("7 proposals applied (p50 <= 2.5 ms, p99 > 5 s)"), "{shown}");
    }

    #[test]
    fn partitions_are_named_by_what_they_lack() {
        let partition =
            |index, leader, isr| PartitionInfo { index, leader, leader_epoch: 0, replicas: vec![1, 2], isr };
        let partitions =
            vec![partition(0, 1, vec![1, 2]), partition(1, -1, vec![2]), partition(2, 1, vec![1])];
        let topic = TopicInfo { name: "t".into(), id: Uuid::nil(), internal: false, partitions };
        let topics = [topic];
        let under = |adding: &[i32]| named(&topics, |_, partition| partition.is_under_replicated(adding));
        assert_eq!(named(&topics, |_, partition| partition.leader < 0), ["t-1"]);
        assert_eq!(under(&[]), ["t-2"]);
        assert!(under(&[2]).is_empty(), "it is still to come");
    }

    #[test]
    fn a_degraded_drive_is_named_and_its_broker_stays_serving_in_json() {
        let drive =
            json!({"path": "/d2", "evidence": "it stalls", "is_demoted": true, "probation_ms": 20_000});
        let health = json!({"degraded": {"2": [drive]}}).to_string();
        let quorum = Quorum::default().with_unknown_tagged_field(HEALTH_TAG, health.into());
        let brokers = [1, 2].map(|node| DescribeClusterBroker::default().with_broker_id(BrokerId(node)));
        let members = members(&quorum, &DescribeClusterResponse::default().with_brokers(brokers.into()));
        assert_eq!(members.iter().map(shown_state).collect::<Vec<_>>(), ["serving", "serving,degraded"]);
        assert_eq!(json!(members)[1]["state"], "serving");
        assert_eq!(
            members.iter().flat_map(degraded_warnings).collect::<Vec<_>>(),
            [
                "data directory /d2 of broker 2 is degraded: it stalls; demoted until it has been healthy for 20 s"
            ]
        );
    }
}
