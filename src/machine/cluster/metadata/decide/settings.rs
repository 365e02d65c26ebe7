//! AlterConfigs and IncrementalAlterConfigs.

use super::held::each_where;
use super::{Context, archives, repeated};
use crate::base::error::ErrorCode;
use crate::base::levels::METADATA_LEVEL;
use crate::cluster::config::policy::{self, UNPROTECTED_TOPICS};
use crate::cluster::config::{
    Kind, Layers, OptionDef, Settings, Update, broker_option, broker_options, broker_setting, canonical,
    check_broker_settings, check_scope, check_topic_settings, split_list, topic_option,
};
use crate::cluster::metadata::command::{AlterOp, ApiError, ConfigResource, GivenSettings, SettingChange};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::policy::{Policy, Shape};
use crate::cluster::metadata::record::{Partition, Record, Topic};
use crate::cluster::security::acl::AclMode;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// Options by which partitions are judged: who is eligible to lead them, and who may for want of others.
const JUDGED_BY: [&str; 3] = ["min.insync.replicas", "unclean.leader.election.enable", UNPROTECTED_TOPICS];

type Results = Vec<(ConfigResource, Result<(), ApiError>)>;

/// AlterConfigs: a resource's settings become exactly what is given.
pub(super) fn replace(
    image: &Image,
    context: &Context<'_>,
    resources: &[(ConfigResource, GivenSettings)],
    records: &mut Vec<Record>,
) -> Results {
    each(image, context, resources, records, |image, resource, settings| {
        check_resource(resource)?;
        check_names(settings.iter().map(|(name, _)| name.as_str()))?;
        check_nulls(settings.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| name.as_str()))?;
        let given = settings.iter().filter_map(|(name, value)| {
            Some((name.clone(), canonical(option(resource, name), value.as_ref()?)))
        });
        // The ACL mode and the topic policies stay unless they are given: leaving them out must not turn them off.
        let mut after = current(image, resource)?.clone();
        after.retain(|name, _| name == AclMode::SETTING || name.starts_with(policy::PREFIX));
        after.extend(given);
        Ok(after)
    })
}

/// IncrementalAlterConfigs: a resource's settings are changed one by one.
pub(super) fn change(
    image: &Image,
    context: &Context<'_>,
    resources: &[(ConfigResource, Vec<SettingChange>)],
    records: &mut Vec<Record>,
) -> Results {
    each(image, context, resources, records, |image, resource, changes| {
        check_resource(resource)?;
        check_changes(changes)?;
        let mut settings = current(image, resource)?.clone();
        for change in changes {
            apply_change(option(resource, &change.name), &mut settings, change)?;
        }
        Ok(settings)
    })
}

/// Gives each resource the settings that `wanted` returns. It is checked on the result of the resources before it, because
/// two changes that are harmless alone can break a rule together.
fn each<T>(
    image: &Image,
    context: &Context<'_>,
    resources: &[(ConfigResource, T)],
    records: &mut Vec<Record>,
    wanted: impl Fn(&Image, &ConfigResource, &T) -> Result<Settings, ApiError>,
) -> Results {
    let twice = repeated(resources.iter().map(|(resource, _)| resource));
    let (policy, mut changed, mut applied) = (Policy::of(image), Cow::Borrowed(image), records.len());
    let mut results = Results::with_capacity(resources.len());
    for (resource, request) in resources {
        for record in &records[applied..] {
            changed.to_mut().apply_record(record);
        }
        applied = records.len();
        let result = if twice.contains(resource) {
            Err(invalid_request("Each resource must appear at most once."))
        } else {
            wanted(&changed, resource, request)
                .and_then(|after| alter(&changed, context, &policy, resource, &after, records))
        };
        results.push((resource.clone(), result));
    }
    judge_anew(image, context, records);
    results
}

pub(super) fn invalid_request(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

fn check_resource(resource: &ConfigResource) -> Result<(), ApiError> {
    if *resource == ConfigResource::Topic(String::new()) {
        return Err(invalid_request("Default topic resources are not allowed."));
    }
    Ok(())
}

/// Refuses repeated names and missing values.
pub(super) fn check_changes(changes: &[SettingChange]) -> Result<(), ApiError> {
    check_names(changes.iter().map(|change| change.name.as_str()))?;
    let needs_value = |change: &&SettingChange| change.op != AlterOp::Delete && change.value.is_none();
    check_nulls(changes.iter().filter(needs_value).map(|change| change.name.as_str()))
}

fn check_names<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), ApiError> {
    let twice: Vec<&str> = repeated(names).into_iter().collect();
    if twice.is_empty() {
        return Ok(());
    }
    Err(invalid_request(format!("Error due to duplicate config keys : {}", twice.join(","))))
}

fn check_nulls<'a>(names: impl Iterator<Item = &'a str>) -> Result<(), ApiError> {
    let names: Vec<&str> = names.collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(invalid_request(format!("Null value not supported for : {}", names.join(","))))
}

/// What is set on a resource now.
fn current<'a>(image: &'a Image, resource: &ConfigResource) -> Result<&'a Settings, ApiError> {
    match resource {
        ConfigResource::Topic(name) => topic(image, name).map(|topic| &topic.settings),
        ConfigResource::Cluster => Ok(image.cluster_settings()),
        ConfigResource::Broker(id) if image.broker(*id).is_some() => Ok(image.broker_settings(*id)),
        ConfigResource::Broker(id) => {
            let message = format!("No broker with id {id} found.");
            Err(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message))
        }
    }
}

fn topic<'a>(image: &'a Image, name: &str) -> Result<&'a Topic, ApiError> {
    image.topic_named(name).map(|topic| &**topic).ok_or_else(|| {
        let message = format!("The topic '{name}' does not exist.");
        ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message)
    })
}

fn option(resource: &ConfigResource, name: &str) -> Option<&'static OptionDef> {
    match resource {
        ConfigResource::Topic(_) => topic_option(name),
        ConfigResource::Cluster | ConfigResource::Broker(_) => broker_setting(name),
    }
}

pub(super) fn apply_change(
    def: Option<&OptionDef>,
    settings: &mut Settings,
    change: &SettingChange,
) -> Result<(), ApiError> {
    let name = &change.name;
    let value = canonical(def, change.value.as_deref().unwrap_or_default());
    match change.op {
        AlterOp::Set => {
            settings.insert(name.clone(), value);
        }
        AlterOp::Delete => {
            settings.remove(name);
        }
        AlterOp::Append | AlterOp::Subtract => {
            let def = def.filter(|def| def.kind == Kind::List);
            let Some(def) = def else {
                let op = if change.op == AlterOp::Append { "APPEND" } else { "SUBTRACT" };
                let message = format!("Can't {op} to key {name} because its type is not LIST.");
                return Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
            };
            let before = settings.get(name).map(String::as_str).or(def.default).unwrap_or_default();
            let list = change_list(before, change.op, &value);
            settings.insert(name.clone(), list);
        }
    }
    Ok(())
}

/// The list without the value's words, or with those that it lacks behind its own.
fn change_list(before: &str, op: AlterOp, value: &str) -> String {
    let list: Vec<&str> = if op == AlterOp::Subtract {
        let gone: BTreeSet<&str> = split_list(value).collect();
        split_list(before).filter(|word| !gone.contains(word)).collect()
    } else {
        let mut known: BTreeSet<&str> = split_list(before).collect();
        split_list(before).chain(split_list(value).filter(|word| known.insert(*word))).collect()
    };
    list.join(",")
}

/// Checks what a resource's settings would become, and records the difference.
fn alter(
    image: &Image,
    context: &Context<'_>,
    policy: &Policy<'_>,
    resource: &ConfigResource,
    after: &Settings,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let before = current(image, resource)?;
    let changes = difference(before, after);
    let level = check_level(image, changes.iter().filter_map(|(name, value)| Some((name, value.as_ref()?))));
    match resource {
        ConfigResource::Topic(name) => {
            let topic = topic(image, name)?;
            let layers = image.layers(context.node_id, context.settings);
            check_topic_settings(after, layers)
                .map_err(|message| ApiError::new(ErrorCode::INVALID_CONFIG, message))?;
            archives::check_topic(image, context, name, after)?;
            level?;
            for broker in broker_layers(image) {
                let shape = |settings| Shape::of(image, topic, settings, Layers { broker, ..layers });
                policy.check(name, Some(shape(before)), shape(after))?;
            }
            records.extend(changes.into_iter().map(|(name, value)| Record::TopicSetting {
                topic: topic.id,
                name,
                value,
            }));
        }
        ConfigResource::Cluster | ConfigResource::Broker(_) => {
            let names: Vec<&str> = changes.iter().map(|(name, _)| name.as_str()).collect();
            let broker = if let ConfigResource::Broker(id) = resource { Some(*id) } else { None };
            check_broker_settings(after, &names)
                .and_then(|()| check_scope(&names, broker.is_some()))
                .map_err(|(code, message)| ApiError::new(code, message))?;
            // The controller's file stands for those of all brokers.
            for id in image.brokers().map(|it| it.id).filter(|id| broker.is_none_or(|only| only == *id)) {
                let mut layers = image.layers(id, context.settings);
                *(if broker.is_some() { &mut layers.broker } else { &mut layers.cluster }) = after;
                crate::cluster::config::check_resolved_lockout(layers, &names)
                    .map_err(|message| ApiError::new(ErrorCode::INVALID_CONFIG, message))?;
            }
            archives::check_defaults(image, before, after)?;
            level?;
            let mode = after.get(AclMode::SETTING).filter(|_| names.contains(&AclMode::SETTING));
            if mode.and_then(|mode| AclMode::from_name(mode)) == Some(AclMode::Enforce) {
                image.check_peers_secured().map_err(|why| ApiError::new(ErrorCode::INVALID_CONFIG, why))?;
            }
            // The next registration would restore a deleted setting from the controller's file, so that happens at once.
            let deleted = changes.iter().filter(|(_, value)| value.is_none());
            let mut stored = after.clone();
            stored.extend(deleted.filter_map(|(name, _)| Some((name.clone(), own_value(context, name)?))));
            let old = image.layers(broker.unwrap_or(context.node_id), context.settings);
            if broker.is_some() {
                policy.check_defaults(image, old, Layers { broker: &stored, ..old })?;
            } else {
                for old in broker_layers(image).into_iter().map(|broker| Layers { broker, ..old }) {
                    policy.check_defaults(image, old, Layers { cluster: &stored, ..old })?;
                }
            }
            records.extend(changes.into_iter().map(|(name, _)| {
                let value = stored.get(&name).cloned();
                Record::BrokerSetting { broker, name, value }
            }));
        }
    }
    Ok(())
}

/// The distinct settings of single brokers, including none for a broker that joins later. Each replica applies those of
/// its own broker.
fn broker_layers(image: &Image) -> BTreeSet<&Settings> {
    static NONE: Settings = Settings::new();
    image.brokers().map(|broker| image.broker_settings(broker.id)).chain([&NONE]).collect()
}

/// Refuses settings that are newer than the cluster's metadata level. An older broker would ignore them, and as the
/// controller it would refuse every later change to that topic or broker.
pub(super) fn check_level<'a>(
    image: &Image,
    mut settings: impl Iterator<Item = (&'a String, &'a String)>,
) -> Result<(), ApiError> {
    let level = image.metadata_level();
    let needed_level =
        |name| topic_option(name).or_else(|| broker_setting(name)).map_or(level, |def| def.level);
    let Some((name, value)) = settings.find(|(name, _)| level < needed_level(name)) else {
        return Ok(());
    };
    let needed = needed_level(name);
    let message = format!(
        "{name}={value} needs {METADATA_LEVEL} {needed}, but the cluster is at level {level}. Upgrade all brokers, then \
         run `ringlog cluster features --set {METADATA_LEVEL}={needed}`; after that the cluster cannot be rolled back."
    );
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
}

/// What this controller was started with, where brokers must agree on the option.
fn own_value(context: &Context<'_>, name: &str) -> Option<String> {
    let is_agreed = broker_option(name).is_some_and(|def| def.update == Update::Agreed);
    context.settings.get(name).filter(|_| is_agreed).cloned()
}

/// Each setting that differs, with its new value.
pub(super) fn difference(before: &Settings, after: &Settings) -> Vec<(String, Option<String>)> {
    let set = after.iter().filter(|(name, value)| before.get(*name) != Some(value));
    let removed = before.keys().filter(|name| !after.contains_key(*name));
    set.map(|(name, value)| (name.clone(), Some(value.clone())))
        .chain(removed.map(|name| (name.clone(), None)))
        .collect()
}

/// Whether partitions are judged anew because of what these records set.
pub(super) fn are_judged_anew(records: &[Record]) -> bool {
    records.iter().any(|record| match record {
        Record::TopicSetting { name, .. } | Record::BrokerSetting { name, .. } => {
            JUDGED_BY.contains(&name.as_str())
        }
        _ => false,
    })
}

/// Who is eligible depends on min ISR, and whether others may lead on the option for unclean elections. So a change of either looks
/// at every partition that it may bear on, in the same batch: what nobody leads is led at once by whoever may. Other than in Kafka,
/// where any change clears the ELR (KIP-966), those stay for whom it still holds: a partition would wait for ever for the one that
/// was in sync last. A reassignment may have waited for it, too.
fn judge_anew(image: &Image, context: &Context<'_>, records: &mut Vec<Record>) {
    if !are_judged_anew(records) {
        return;
    }
    let mut after = image.clone();
    for record in records.iter() {
        after.apply_record(record);
    }
    let is_open = |partition: &Partition| {
        partition.leader.is_none() || !partition.elr.is_empty() || partition.is_reassigning()
    };
    each_where(&after, context, is_open, records, |held| {
        (held.with_leader(held.partition.clone(), |id| after.is_unfenced(id)), false)
    });
}

/// Gives the cluster what this controller was started with, where brokers must agree on an option and nobody has set it.
pub(super) fn agree(image: &Image, context: &Context<'_>, records: &mut Vec<Record>) {
    agree_on_levels(image, context, 0..=image.metadata_level(), records);
    judge_anew(image, context, records);
}

/// The same for the options that the metadata can hold only once these records have raised its level.
pub(super) fn agree_at_new_level(image: &Image, context: &Context<'_>, records: &mut Vec<Record>) {
    let raised = records.iter().find_map(|record| match record {
        Record::Feature { name, level } if name == METADATA_LEVEL => Some(*level),
        _ => None,
    });
    if let Some(level) = raised {
        agree_on_levels(image, context, image.metadata_level() + 1..=level, records);
    }
}

fn agree_on_levels(
    image: &Image,
    context: &Context<'_>,
    levels: RangeInclusive<i16>,
    records: &mut Vec<Record>,
) {
    let open =
        |def: &&OptionDef| def.update == Update::Agreed && !image.cluster_settings().contains_key(def.name);
    for def in broker_options().filter(open).filter(|def| levels.contains(&def.level)) {
        records.extend(context.settings.get(def.name).map(|value| Record::BrokerSetting {
            broker: None,
            name: def.name.to_owned(),
            value: Some(value.clone()),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::{Cluster, registration};
    use crate::cluster::metadata::{Command, Registration, Reply};
    use uuid::Uuid;

    fn change(name: &str, op: AlterOp, value: &str) -> SettingChange {
        SettingChange { name: name.into(), op, value: Some(value.into()) }
    }

    fn results(cluster: &mut Cluster, command: &Command) -> Vec<Result<(), ErrorCode>> {
        let Reply::Altered(results) = cluster.run(command) else { panic!() };
        results.into_iter().map(|(_, result)| result.map_err(|error| error.code)).collect()
    }

    fn incremental(
        cluster: &mut Cluster,
        resource: ConfigResource,
        changes: Vec<SettingChange>,
    ) -> Result<(), ErrorCode> {
        let resources = vec![(resource, changes)];
        results(cluster, &Command::IncrementalAlterConfigs { resources, validate_only: false })[0]
    }

    fn t() -> ConfigResource {
        ConfigResource::Topic("t".into())
    }

    fn settings(cluster: &Cluster) -> Vec<(&str, &str)> {
        let settings = &cluster.image.topic_named("t").unwrap().settings;
        settings.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    #[test]
    fn set_delete_append_subtract() {
        let mut cluster = Cluster::of(1);
        cluster.topic("t", 1, 1);
        let run = |cluster: &mut Cluster, op, value: &str| {
            incremental(cluster, t(), vec![change("cleanup.policy", op, value)]).unwrap();
        };
        run(&mut cluster, AlterOp::Append, "compact");
        assert_eq!(settings(&cluster), [("cleanup.policy", "delete,compact")], "appends to the default");
        run(&mut cluster, AlterOp::Append, "compact");
        assert_eq!(settings(&cluster), [("cleanup.policy", "delete,compact")]);
        run(&mut cluster, AlterOp::Subtract, "delete");
        assert_eq!(settings(&cluster), [("cleanup.policy", "compact")]);
        incremental(&mut cluster, t(), vec![change("retention.ms", AlterOp::Set, "5")]).unwrap();
        run(&mut cluster, AlterOp::Delete, "");
        assert_eq!(settings(&cluster), [("retention.ms", "5")]);
    }

    #[test]
    fn overrides_in_one_layer_cannot_empty_the_allow_list_of_another() {
        let mut cluster = Cluster::with_directories(1, &[0]);
        let hosts = |value| change("max.connections.per.ip.overrides", AlterOp::Set, value);
        let allow_list = vec![change("max.connections.per.ip", AlterOp::Set, "0"), hosts("a:5")];
        incremental(&mut cluster, ConfigResource::Cluster, allow_list).unwrap();
        let mut set = |value| incremental(&mut cluster, ConfigResource::Broker(1), vec![hosts(value)]);
        assert_eq!([set("b:0"), set("b:0,a:1")], [Err(ErrorCode::INVALID_CONFIG), Ok(())]);
    }

    #[test]
    fn a_resource_is_changed_whole_or_not_at_all() {
        let mut cluster = Cluster::of(1);
        cluster.topic("t", 1, 1);
        let changes =
            vec![change("retention.ms", AlterOp::Set, "5"), change("segment.ms", AlterOp::Set, "never")];
        assert_eq!(incremental(&mut cluster, t(), changes), Err(ErrorCode::INVALID_CONFIG));
        assert!(settings(&cluster).is_empty());
    }

    #[test]
    fn refusals() {
        let mut cluster = Cluster::of(1);
        cluster.topic("t", 1, 1);
        let set = |name: &str| change(name, AlterOp::Set, "5");
        let unknown = ConfigResource::Topic("none".into());
        let no_value = SettingChange { value: None, ..set("retention.ms") };
        let cases = [
            (unknown, vec![set("retention.ms")], ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            (ConfigResource::Topic(String::new()), vec![set("retention.ms")], ErrorCode::INVALID_REQUEST),
            (ConfigResource::Broker(9), vec![set("message.max.bytes")], ErrorCode::BROKER_ID_NOT_REGISTERED),
            (ConfigResource::Cluster, vec![set("node.id")], ErrorCode::INVALID_REQUEST),
            (ConfigResource::Cluster, vec![set("no.such")], ErrorCode::INVALID_CONFIG),
            (t(), vec![set("no.such")], ErrorCode::INVALID_CONFIG),
            (t(), vec![set("retention.ms"), set("retention.ms")], ErrorCode::INVALID_REQUEST),
            (t(), vec![no_value], ErrorCode::INVALID_REQUEST),
            (t(), vec![change("retention.ms", AlterOp::Append, "5")], ErrorCode::INVALID_CONFIG),
        ];
        for (resource, changes, code) in cases {
            assert_eq!(incremental(&mut cluster, resource, changes.clone()), Err(code), "{changes:?}");
        }
        let resources = vec![(t(), vec![set("retention.ms")]), (t(), vec![set("segment.ms")])];
        let command = Command::IncrementalAlterConfigs { resources, validate_only: false };
        assert_eq!(results(&mut cluster, &command), [Err(ErrorCode::INVALID_REQUEST); 2]);
    }

    #[test]
    fn replacing_takes_away_what_is_not_named() {
        let mut cluster = Cluster::of(1);
        cluster.topic("t", 1, 1);
        let replace = |cluster: &mut Cluster, pairs: &[(&str, &str)], validate_only| {
            let pairs =
                pairs.iter().map(|(name, value)| (name.to_string(), Some(value.to_string()))).collect();
            let resources = vec![(t(), pairs)];
            results(cluster, &Command::AlterConfigs { resources, validate_only })[0]
        };
        replace(&mut cluster, &[("retention.ms", "5"), ("segment.ms", "6")], false).unwrap();
        replace(&mut cluster, &[("segment.ms", "9")], true).unwrap();
        assert_eq!(settings(&cluster), [("retention.ms", "5"), ("segment.ms", "6")]);
        replace(&mut cluster, &[("segment.ms", "7")], false).unwrap();
        assert_eq!(settings(&cluster), [("segment.ms", "7")]);
    }

    #[test]
    fn settings_of_the_cluster_and_of_a_broker() {
        let mut cluster = Cluster::of(1);
        let id = cluster.topic("t", 1, 1);
        let max = |cluster: &Cluster| {
            let topic = cluster.image.topic(id).unwrap();
            cluster.image.resolve_topic_config(topic, 1, &cluster.settings).max_message_bytes
        };
        let set = |value| vec![change("message.max.bytes", AlterOp::Set, value)];
        incremental(&mut cluster, ConfigResource::Cluster, set("2000")).unwrap();
        assert_eq!(max(&cluster), 2000);
        incremental(&mut cluster, ConfigResource::Broker(1), set("3000")).unwrap();
        assert_eq!(max(&cluster), 3000);
        let delete = vec![change("message.max.bytes", AlterOp::Delete, "")];
        incremental(&mut cluster, ConfigResource::Broker(1), delete).unwrap();
        assert_eq!(max(&cluster), 2000);
    }

    /// This would go on for minutes if each word were looked for in the whole list.
    #[test]
    fn long_lists_keep_their_order() {
        let pairs = |partitions: std::ops::Range<u32>| {
            partitions.map(|partition| format!("{partition}:1")).collect::<Vec<_>>().join(",")
        };
        let all = change_list(&pairs(0..200_000), AlterOp::Append, &pairs(100_000..300_000));
        assert!(all == pairs(0..300_000), "what is there already is not added");
        assert_eq!(change_list(&all, AlterOp::Subtract, &pairs(1..299_999)), "0:1,299999:1");
    }

    fn set(value: &str) -> Vec<SettingChange> {
        vec![change("min.insync.replicas", AlterOp::Set, value)]
    }

    /// A partition of three that only broker 1 is in sync with, as it leads; broker 2 is eligible.
    fn shrunk(cluster: &mut Cluster) -> Uuid {
        let id = cluster.on("t", &[1, 2, 3]);
        for broker in [3, 2] {
            let incarnation = Uuid::from_u128(7000 + broker as u128);
            let fenced = Registration { unfenced: false, incarnation, ..registration(broker) };
            cluster.run(&Command::RegisterBroker(fenced));
        }
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![2]));
        id
    }

    #[test]
    fn one_command_that_bears_on_a_topic_twice_trims_its_elr_once() {
        let mut cluster = Cluster::of(3);
        let id = shrunk(&mut cluster);
        let epoch = cluster.image.partition(id, 0).unwrap().partition_epoch;
        let resources = vec![(t(), set("1")), (ConfigResource::Cluster, set("1"))];
        let command = Command::IncrementalAlterConfigs { resources, validate_only: false };
        assert_eq!(results(&mut cluster, &command), [Ok(()); 2]);
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![]));
        assert_eq!(cluster.image.partition(id, 0).unwrap().partition_epoch, epoch + 1);
    }

    #[test]
    fn who_is_eligible_stays_so_while_too_few_are_in_sync() {
        for resource in [t(), ConfigResource::Cluster] {
            let mut cluster = Cluster::of(3);
            let id = shrunk(&mut cluster);
            for (min_isr, elr) in [("3", vec![2]), ("2", vec![2]), ("1", vec![]), ("2", vec![])] {
                incremental(&mut cluster, resource.clone(), set(min_isr)).unwrap();
                assert_eq!(cluster.led(id), (Some(1), vec![1], elr), "{min_isr}");
            }
        }
    }

    #[test]
    fn who_is_eligible_stays_so_while_nobody_is_in_sync_and_only_one_of_them_comes_to_lead_alone() {
        let mut cluster = Cluster::of(3);
        let id = shrunk(&mut cluster);
        cluster.fence(1);
        assert_eq!(cluster.led(id), (None, vec![], vec![2, 1]));
        incremental(&mut cluster, t(), set("1")).unwrap();
        assert_eq!(cluster.led(id), (None, vec![], vec![2, 1]));
        cluster.unfence(2);
        assert_eq!(cluster.led(id), (Some(2), vec![2], vec![]));
    }

    #[test]
    fn what_nobody_leads_is_led_once_elections_may_be_unclean() {
        let allow = || change("unclean.leader.election.enable", AlterOp::Set, "true");
        let cases = [
            vec![(t(), vec![allow()])],
            vec![(ConfigResource::Cluster, vec![allow()])],
            vec![(t(), [set("1"), vec![allow()]].concat()), (ConfigResource::Cluster, vec![allow()])],
        ];
        for resources in cases {
            let mut cluster = Cluster::of(2);
            let id = cluster.on("t", &[1, 2]);
            [2, 1].into_iter().for_each(|broker| cluster.fence(broker));
            cluster.unfence(2);
            assert_eq!(cluster.led(id), (None, vec![], vec![1]), "broker 2 lacks something");
            let epoch = cluster.image.partition(id, 0).unwrap().partition_epoch;
            cluster.run(&Command::IncrementalAlterConfigs { resources, validate_only: false });
            assert_eq!(cluster.led(id), (Some(2), vec![2], vec![]));
            assert_eq!(cluster.image.partition(id, 0).unwrap().partition_epoch, epoch + 1, "one change");
        }
    }

    #[test]
    fn what_brokers_agree_on_is_the_first_controllers_and_is_not_set_for_one() {
        let min_insync =
            |cluster: &Cluster| cluster.image.cluster_settings().get("min.insync.replicas").cloned();
        let mut cluster = Cluster::of(0).set("min.insync.replicas", "3");
        cluster.run(&Command::RegisterBroker(registration(1)));
        assert_eq!(min_insync(&cluster).as_deref(), Some("3"));
        let mut cluster = cluster.set("min.insync.replicas", "1");
        cluster.run(&Command::RegisterBroker(registration(2)));
        assert_eq!(
            min_insync(&cluster).as_deref(),
            Some("3"),
            "another controller was started with another one"
        );
        assert_eq!(
            incremental(&mut cluster, ConfigResource::Broker(1), set("2")).unwrap_err(),
            ErrorCode::INVALID_CONFIG
        );
        incremental(&mut cluster, ConfigResource::Cluster, set("2")).unwrap();
        assert_eq!(min_insync(&cluster).as_deref(), Some("2"));
        let delete = vec![change("min.insync.replicas", AlterOp::Delete, "")];
        incremental(&mut cluster, ConfigResource::Cluster, delete).unwrap();
        assert_eq!(min_insync(&cluster).as_deref(), Some("1"), "what this controller was started with");
        cluster.run(&Command::RegisterBroker(registration(3)));
        assert_eq!(min_insync(&cluster).as_deref(), Some("1"));
    }
}
