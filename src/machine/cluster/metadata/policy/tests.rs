//! Each rule against each command that it binds.

use super::*;
use crate::base::levels::{LEVEL_MAX, METADATA_LEVEL};
use crate::base::topics::OFFSETS_TOPIC;
use crate::cluster::config::Durability;
use crate::cluster::config::policy::*;
use crate::cluster::metadata::fixture::{Cluster, topic};
use crate::cluster::metadata::{
    AlterOp, Command, ConfigResource, FeatureUpdate, GivenSettings, MorePartitions, NewTopic, Reassign,
    Reply, SettingChange, TopicRef, UpgradeType,
};
use crate::control_plane::balance::Change;
use crate::data_plane::import::request as import;

type Outcome = Result<(), ApiError>;

fn cluster() -> Cluster {
    Cluster::with_directories(3, &[0])
}

/// `name=value` sets a setting, and `name` deletes it.
fn given(text: &str) -> GivenSettings {
    let pair = |word: &str| match word.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (word.to_owned(), None),
    };
    text.split_whitespace().map(pair).collect()
}

/// The outcome for the last resource. The others must be accepted.
fn alter_all(cluster: &mut Cluster, resources: Vec<(ConfigResource, &str)>) -> Outcome {
    let change = |(name, value): (String, Option<String>)| SettingChange {
        name,
        op: if value.is_some() { AlterOp::Set } else { AlterOp::Delete },
        value,
    };
    let resources =
        resources.into_iter().map(|(it, text)| (it, given(text).into_iter().map(change).collect()));
    let command = Command::IncrementalAlterConfigs { resources: resources.collect(), validate_only: false };
    let Reply::Altered(mut results) = cluster.run(&command) else { panic!() };
    let (_, last) = results.pop().unwrap();
    assert!(results.iter().all(|(_, result)| result.is_ok()), "{results:?}");
    last
}

fn alter(cluster: &mut Cluster, resource: ConfigResource, text: &str) -> Outcome {
    alter_all(cluster, vec![(resource, text)])
}

fn delete(cluster: &mut Cluster, name: &str) -> Outcome {
    let topics = vec![TopicRef { name: Some(name.into()), id: None }];
    let Reply::Deleted(mut results) = cluster.run(&Command::DeleteTopics { topics }) else { panic!() };
    results.remove(0).result
}

/// Leaves a topic on brokers 1 and 2 with only the incomplete replica 2.
fn lose_leader(cluster: &mut Cluster) {
    [2, 1].into_iter().for_each(|broker| cluster.fence(broker));
    cluster.unfence(2);
}

fn elect_unclean(cluster: &mut Cluster, name: &str) -> Outcome {
    let command = Command::ElectLeaders { unclean: true, partitions: Some(vec![(name.into(), vec![0])]) };
    let Reply::Elected(mut results) = cluster.run(&command) else { panic!() };
    results.remove(0).result
}

fn set(cluster: &mut Cluster, text: &str) -> Outcome {
    alter(cluster, ConfigResource::Cluster, text)
}

fn t() -> ConfigResource {
    ConfigResource::Topic("t".into())
}

fn create_all(cluster: &mut Cluster, topics: Vec<NewTopic>, validate_only: bool) -> Vec<Outcome> {
    let Reply::Created(results) = cluster.run(&Command::CreateTopics { topics, validate_only }) else {
        panic!()
    };
    results.into_iter().map(|(_, result)| result.map(drop)).collect()
}

fn create(cluster: &mut Cluster, topic: NewTopic, settings: &str) -> Outcome {
    create_all(cluster, vec![NewTopic { settings: given(settings), ..topic }], false).remove(0)
}

fn grow(cluster: &mut Cluster, name: &str, count: i32) -> Outcome {
    let topics = vec![MorePartitions { name: name.into(), count, assignments: None }];
    let Reply::Partitions(mut results) =
        cluster.run(&Command::CreatePartitions { topics, validate_only: false })
    else {
        panic!()
    };
    results.remove(0).1
}

#[track_caller]
fn assert_breaks(outcome: Outcome, rule: &str) {
    let error = outcome.unwrap_err();
    assert!(error.code == ErrorCode::POLICY_VIOLATION && error.message.contains(rule), "{error:?}");
}

#[test]
fn each_rule_refuses_a_new_topic_also_when_it_is_only_validated() {
    let assigned = NewTopic { assignments: vec![(0, vec![1, 2])], ..topic("t", -1, -1) };
    for (rule, limit, new, settings) in [
        (MIN_FACTOR, "3", topic("t", 1, 2), ""),
        (MIN_FACTOR, "3", assigned, ""),
        (MIN_ISR, "2", topic("t", 1, 3), "min.insync.replicas=1"),
        (MIN_ISR, "2", topic("t", 1, 1), "min.insync.replicas=2"),
        (MAX_PARTITIONS, "4", topic("t", 5, 3), ""),
        (MAX_TOTAL_PARTITIONS, "4", topic("t", 5, 3), ""),
        (MAX_RETENTION_MS, "100", topic("t", 1, 3), ""),
        (MAX_RETENTION_MS, "100", topic("t", 1, 3), "retention.ms=-1 cleanup.policy=compact,delete"),
        (MAX_RETENTION_MS, "100", topic("t", 1, 3), "retention.ms=100 cleanup.policy="),
        (MAX_RETENTION_BYTES, "100", topic("t", 1, 3), "retention.bytes=101"),
        (ALLOW_ASYNC, "false", topic("t", 1, 3), "ringlog.durability=async"),
        (ALLOW_UNCLEAN, "false", topic("t", 1, 3), "unclean.leader.election.enable=true"),
        (NAME_PATTERN, "o|ok", topic("okay", 1, 3), ""),
    ] {
        let mut cluster = cluster();
        set(&mut cluster, &format!("{rule}={limit}")).unwrap();
        for validate_only in [true, false] {
            let topics = vec![NewTopic { settings: given(settings), ..new.clone() }];
            assert_breaks(create_all(&mut cluster, topics, validate_only).remove(0), rule);
        }
        assert_eq!(cluster.image.topic_count(), 0);
        create(&mut cluster, topic("ok", 4, 3), "retention.ms=100 retention.bytes=100").unwrap();
    }
}

#[test]
fn totals_count_the_whole_request_but_no_internal_topic() {
    let mut cluster = cluster();
    set(&mut cluster, &format!("{MAX_TOPICS}=2 {MAX_TOTAL_PARTITIONS}=6 {MIN_FACTOR}=2")).unwrap();
    create(&mut cluster, topic(OFFSETS_TOPIC, 50, 1), "").unwrap();
    let topics =
        [("a", 3), ("b", 4), ("c", 2), ("d", 1)].map(|(name, partitions)| topic(name, partitions, 3));
    let [a, b, c, d] = create_all(&mut cluster, topics.into(), false).try_into().unwrap();
    assert_eq!((a, c), (Ok(()), Ok(())));
    assert_breaks(b, MAX_TOTAL_PARTITIONS);
    assert_breaks(d, MAX_TOPICS);
    set(&mut cluster, &format!("{MAX_TOPICS}=1 {MAX_PARTITIONS}=3")).unwrap();
    assert_breaks(grow(&mut cluster, "a", 4), MAX_PARTITIONS);
    grow(&mut cluster, "c", 3).unwrap();
    set(&mut cluster, MAX_PARTITIONS).unwrap();
    assert_breaks(grow(&mut cluster, "c", 4), MAX_TOTAL_PARTITIONS);
}

#[test]
fn an_older_topic_is_listed_and_may_change_unless_it_gets_worse() {
    let mut cluster = cluster();
    create(&mut cluster, topic("t", 1, 1), "retention.ms=500").unwrap();
    set(&mut cluster, &format!("{MAX_RETENTION_MS}=100 {MIN_FACTOR}=3 {NAME_PATTERN}=a.*")).unwrap();
    create(&mut cluster, topic(SCHEMAS_TOPIC, 1, 3), "cleanup.policy=compact").unwrap();
    let (listed, count) = violations(&cluster.image, cluster.image.layers(1, &cluster.settings));
    let rules: Vec<&str> = listed.iter().map(|it| it.rule.as_str()).collect();
    assert_eq!((rules, count), (vec![NAME_PATTERN, MIN_FACTOR, MAX_RETENTION_MS], 3));

    grow(&mut cluster, "t", 2).unwrap();
    alter(&mut cluster, t(), "segment.ms=5 retention.ms=400").unwrap();
    for change in ["retention.ms=401", "retention.ms=-1", "retention.ms", "cleanup.policy="] {
        assert_breaks(alter(&mut cluster, t(), change), MAX_RETENTION_MS);
    }
    let replace =
        Command::AlterConfigs { resources: vec![(t(), given("segment.ms=5"))], validate_only: true };
    let Reply::Altered(mut results) = cluster.run(&replace) else { panic!() };
    assert_breaks(results.remove(0).1, MAX_RETENTION_MS);
    alter(&mut cluster, t(), "cleanup.policy=compact").unwrap();
    assert_breaks(alter(&mut cluster, t(), "cleanup.policy"), MAX_RETENTION_MS);
}

#[test]
fn a_default_cannot_take_a_topic_beyond_a_rule() {
    let mut cluster = cluster();
    cluster.topic("t", 1, 3);
    set(&mut cluster, &format!("{MAX_RETENTION_MS}=100 {MIN_ISR}=2 log.retention.ms=100")).unwrap();
    assert_breaks(set(&mut cluster, "min.insync.replicas=1"), MIN_ISR);
    assert_breaks(set(&mut cluster, "log.retention.ms"), MAX_RETENTION_MS);
    assert_breaks(alter(&mut cluster, ConfigResource::Broker(2), "log.retention.ms=-1"), MAX_RETENTION_MS);
    set(&mut cluster, &format!("{MAX_RETENTION_MS}=200 log.retention.ms=200")).unwrap();
}

#[test]
fn no_reassignment_lowers_the_factor_below_the_rule() {
    let reassign = |cluster: &mut Cluster, replicas: Option<&[i32]>| {
        let partitions =
            vec![Reassign { topic: "t".into(), index: 0, replicas: replicas.map(<[i32]>::to_vec) }];
        let command = Command::AlterPartitionReassignments { partitions, allow_factor_change: true };
        let Reply::Reassigned(mut results) = cluster.run(&command) else { panic!() };
        results.remove(0).result
    };
    let mut cluster = cluster();
    cluster.on("t", &[1, 2]);
    set(&mut cluster, &format!("{MIN_FACTOR}=3")).unwrap();
    assert_breaks(reassign(&mut cluster, Some(&[1])), MIN_FACTOR);
    let lower = Command::AlterBalance(Change::SetReplicationFactor { topic: "t".into(), factor: 1 });
    let Reply::BalanceAltered(result) = cluster.run(&lower) else { panic!() };
    assert_breaks(result.map(drop), MIN_FACTOR);
    for replicas in [Some(&[1, 3][..]), Some(&[1, 2, 3]), None] {
        reassign(&mut cluster, replicas).unwrap();
    }
}

#[test]
fn protected_topics_are_not_deleted() {
    let mut cluster = cluster();
    set(&mut cluster, &format!("{PROTECTED_TOPICS}=t,pay.*")).unwrap();
    for (name, is_protected) in [("t", true), ("t2", false), ("pay.in", true), ("payroll", false)] {
        let topics = vec![TopicRef { name: None, id: Some(cluster.topic(name, 1, 1)) }];
        let Reply::Deleted(mut results) = cluster.run(&Command::DeleteTopics { topics }) else { panic!() };
        assert_eq!(cluster.image.topic_named(name).is_some(), is_protected, "{name}");
        if is_protected {
            assert_breaks(results.remove(0).result, PROTECTED_TOPICS);
        }
    }
}

#[test]
fn a_protected_topic_refuses_exactly_the_settings_with_which_it_keeps_less() {
    const COMPACTED: &str = "cleanup.policy=compact min.compaction.lag.ms=100";
    for (own, change, is_refused) in [
        ("", "retention.ms=3650", true),
        ("", "retention.bytes=1000000000", true),
        ("", "cleanup.policy=compact", true),
        ("", "unclean.leader.election.enable=true", true),
        ("retention.ms=-1", "retention.ms", true),
        ("cleanup.policy=", "cleanup.policy", true),
        (COMPACTED, "cleanup.policy=compact,delete", true),
        (COMPACTED, "min.compaction.lag.ms", true),
        (COMPACTED, "delete.retention.ms=0", true),
        ("", "retention.ms=-1 segment.ms=5 delete.retention.ms=0 ringlog.durability=async", false),
        ("retention.ms=5", "retention.ms", false),
        (COMPACTED, "retention.ms=5 max.compaction.lag.ms=100", false),
        (COMPACTED, "cleanup.policy=delete retention.ms=-1", false),
    ] {
        let mut cluster = cluster();
        set(&mut cluster, &format!("{PROTECTED_TOPICS}=t")).unwrap();
        create(&mut cluster, topic("t", 1, 3), own).unwrap();
        if is_refused {
            assert_breaks(alter(&mut cluster, t(), change), PROTECTED_TOPICS);
            set(&mut cluster, &format!("{UNPROTECTED_TOPICS}=t")).unwrap();
        }
        assert_eq!(alter(&mut cluster, t(), change), Ok(()), "{change}");
    }
}

#[test]
fn a_protected_topic_keeps_its_archive() {
    let (image, none) = (Image::default(), Settings::new());
    let tiered = Settings::from([("remote.storage.enable".into(), "true".into())]);
    let [with, without] = [&tiered, &none].map(|settings| Shape::new(1, 1, settings, image.layers(1, &none)));
    let refusal = |from, to| Loss::Change(from, to).refusal("t", Protection::Listed("t"));
    assert!(refusal(&with, &without).unwrap().contains("archived"));
    assert_eq!(refusal(&without, &with), None);
}

#[test]
fn no_default_of_any_broker_and_no_combined_request_makes_a_protected_topic_keep_less() {
    let mut cluster = cluster();
    cluster.topic("t", 1, 3);
    set(&mut cluster, &format!("{PROTECTED_TOPICS}=t log.retention.ms=-1")).unwrap();
    alter(&mut cluster, ConfigResource::Broker(1), "log.retention.ms=-1").unwrap();
    let lifting = format!("{UNPROTECTED_TOPICS}=t log.retention.ms=5");
    for change in ["log.retention.ms=5", "log.retention.ms", "log.cleanup.policy=compact", &lifting] {
        assert_breaks(set(&mut cluster, change), PROTECTED_TOPICS);
    }
    let lower = (ConfigResource::Broker(2), "log.retention.ms=5");
    assert_breaks(alter_all(&mut cluster, vec![lower.clone()]), PROTECTED_TOPICS);
    let inherit = (t(), "retention.ms");
    for both in [vec![inherit.clone(), lower.clone()], vec![lower, inherit]] {
        alter(&mut cluster, t(), "retention.ms=-1").unwrap();
        assert_breaks(alter_all(&mut cluster, both), PROTECTED_TOPICS);
    }
}

#[test]
fn a_protected_topic_keeps_its_replicas_and_may_grow() {
    let mut cluster = cluster();
    cluster.on("t", &[1, 2]);
    set(&mut cluster, &format!("{PROTECTED_TOPICS}=t")).unwrap();
    let one = Change::Move { topic: "t".into(), partition: 0, replicas: vec![1], force: true };
    for fewer in [one, Change::SetReplicationFactor { topic: "t".into(), factor: 1 }] {
        let Reply::BalanceAltered(result) = cluster.run(&Command::AlterBalance(fewer)) else { panic!() };
        assert_breaks(result.map(drop), PROTECTED_TOPICS);
    }
    grow(&mut cluster, "t", 2).unwrap();
}

#[test]
fn a_protection_or_the_rule_refuses_an_unclean_election_but_not_of_an_internal_topic() {
    for (rule, value) in [(PROTECTED_TOPICS, "*"), (ALLOW_UNCLEAN, "false")] {
        let mut cluster = cluster();
        cluster.on("t", &[1, 2]);
        cluster.on(OFFSETS_TOPIC, &[1, 2]);
        set(&mut cluster, &format!("{rule}={value}")).unwrap();
        lose_leader(&mut cluster);
        assert_breaks(elect_unclean(&mut cluster, "t"), rule);
        assert_breaks(set(&mut cluster, "unclean.leader.election.enable=true"), rule);
        elect_unclean(&mut cluster, OFFSETS_TOPIC).unwrap();
        set(&mut cluster, rule).unwrap();
        elect_unclean(&mut cluster, "t").unwrap();
    }
}

#[test]
fn the_registrys_topic_is_protected_at_every_level_and_may_become_compacted() {
    let schemas = || ConfigResource::Topic(SCHEMAS_TOPIC.into());
    for mut cluster in [Cluster::of(3), cluster()] {
        cluster.on(SCHEMAS_TOPIC, &[1, 2]);
        alter(&mut cluster, schemas(), "cleanup.policy=compact").unwrap();
        for change in ["cleanup.policy", "ringlog.durability=async", "unclean.leader.election.enable=true"] {
            assert_breaks(alter(&mut cluster, schemas(), change), "schema registry");
        }
        assert_breaks(grow(&mut cluster, SCHEMAS_TOPIC, 2), "schema registry");
        assert_breaks(delete(&mut cluster, SCHEMAS_TOPIC), "schema registry");
        lose_leader(&mut cluster);
        assert_breaks(elect_unclean(&mut cluster, SCHEMAS_TOPIC), "schema registry");
    }
}

#[test]
fn the_registrys_topic_inherits_neither_async_nor_unclean_elections() {
    let mut cluster = cluster().set("ringlog.durability", "async");
    let id = cluster.on(SCHEMAS_TOPIC, &[1, 2]);
    set(&mut cluster, "unclean.leader.election.enable=true").unwrap();
    let config = cluster.image.resolve_topic_config(cluster.image.topic(id).unwrap(), 1, &cluster.settings);
    assert_eq!((config.durability, config.unclean_leader_election), (Durability::Commit, false));
    lose_leader(&mut cluster);
    assert_eq!(cluster.led(id).0, None);
    set(&mut cluster, &format!("{UNPROTECTED_TOPICS}={SCHEMAS_TOPIC}")).unwrap();
    assert_eq!(cluster.led(id).0, Some(2));
}

#[test]
fn a_copy_is_protected_once_it_is_open() {
    let mut cluster = cluster();
    let run = |cluster: &mut Cluster, change| {
        let Reply::ImportsAltered(changed) = cluster.run(&Command::AlterImports(change)) else { panic!() };
        changed.unwrap().remove(0).unwrap()
    };
    let source = import::Source {
        kind: import::Kind::Mirror,
        cluster_id: "c".into(),
        topic_id: uuid::Uuid::nil(),
        point: String::new(),
    };
    let new =
        import::Change::Create { topics: vec![(topic(SCHEMAS_TOPIC, 1, 3), source)], validate_only: false };
    run(&mut cluster, new.clone());
    delete(&mut cluster, SCHEMAS_TOPIC).unwrap();
    let copy = run(&mut cluster, new);
    run(&mut cluster, import::Change::Configure(vec![(copy, given("retention.ms=5"))]));
    let copy = run(&mut cluster, import::Change::Stop(vec![copy.topic]));
    run(&mut cluster, import::Change::Seal(vec![copy]));
    run(&mut cluster, import::Change::Open(vec![(copy, -1)]));
    assert_breaks(delete(&mut cluster, SCHEMAS_TOPIC), "schema registry");
}

#[test]
fn an_invalid_rule_is_refused() {
    let mut cluster = cluster();
    for (rule, value) in
        [(NAME_PATTERN, "a)|(b"), (PROTECTED_TOPICS, ".*"), (PROTECTED_TOPICS, "a*b"), (MAX_TOPICS, "-1")]
    {
        let error = set(&mut cluster, &format!("{rule}={value}")).unwrap_err();
        assert!(error.code == ErrorCode::INVALID_CONFIG && error.message.contains(rule), "{error:?}");
        assert!(crate::cluster::config::check_static_setting(rule, value).is_err());
    }
    assert!(alter(&mut cluster, ConfigResource::Broker(1), &format!("{MAX_TOPICS}=1")).is_err());
}

#[test]
fn a_rule_in_the_controllers_file_is_stored_once_the_level_allows_it() {
    let mut cluster = Cluster::of(0).set(MIN_FACTOR, "3").set(ALLOW_ASYNC, "false");
    cluster.restart(1, &[0]);
    assert!(cluster.image.cluster_settings().keys().eq([MIN_FACTOR]));
    let newer = format!("{ALLOW_ASYNC}=false");
    assert!(set(&mut cluster, &newer).unwrap_err().message.contains(METADATA_LEVEL));
    let updates =
        vec![FeatureUpdate { name: METADATA_LEVEL.into(), level: LEVEL_MAX, upgrade: UpgradeType::Upgrade }];
    cluster.run(&Command::UpdateFeatures { updates, validate_only: false });
    assert_eq!(cluster.image.cluster_settings()[ALLOW_ASYNC], "false");
}
