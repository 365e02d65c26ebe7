//! DescribeConfigs (32): settings of topics, groups and brokers, with where each comes from.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::text;
use crate::{Api, View, resource};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::{OFFSETS_TOPIC, check_topic_name};
use ringlog_machine::cluster::config::Durability;
use ringlog_machine::cluster::config::describe::{self, Entry, Source};
use ringlog_machine::cluster::config::security::is_sensitive;
use ringlog_machine::cluster::config::{
    BrokerConfig, Layers, ListenerEntry, Settings, Update, listener_entries,
};
use ringlog_machine::cluster::metadata::ApiError;
use std::collections::HashSet;

/// Kafka's number for the source of a level that is the broker's own and can be changed.
const SOURCE_LOGGER: i8 = 6;
/// Kafka's number for the type of a secret.
const TYPE_PASSWORD: i8 = 9;

/// A broker's loggers, each with its level.
pub type Loggers = [(String, &'static str)];

/// What is said of each resource, made one by one: a request may name every topic of the cluster. `loggers` are this
/// broker's. Each resource is answered once, for an answer is far longer than the name that asks for it.
pub fn results(
    version: i16,
    request: &DescribeConfigsRequest,
    view: View<'_>,
    loggers: &Loggers,
) -> impl Iterator<Item = DescribeConfigsResult> {
    let mut seen = HashSet::new();
    let once = request.resources.iter().filter(move |asked| seen.insert(identity(asked)));
    let mut broker = None;
    once.map(move |asked| {
        let result = DescribeConfigsResult::default()
            .with_resource_type(asked.resource_type)
            .with_resource_name(asked.resource_name.clone());
        let configs = match asked.resource_type {
            resource::BROKER_LOGGER => levels(asked, view, loggers),
            resource::BROKER => entries(asked, view).map(|entries| {
                let configs = entries.into_iter().map(|entry| broker_config(version, request, entry));
                configs.chain(listener_configs(version, request, asked, view)).collect()
            }),
            resource::GROUP => {
                let broker =
                    broker.get_or_insert_with(|| view.image.resolve_broker_config(view.node_id, view.file));
                group_entries(asked, view, broker)
                    .map(|entries| entries.into_iter().map(|entry| config(version, request, entry)).collect())
            }
            _ => entries(asked, view)
                .map(|entries| entries.into_iter().map(|entry| config(version, request, entry)).collect()),
        };
        match configs {
            Ok(configs) => result.with_configs(configs),
            Err(error) => result.with_error_code(error.code.0).with_error_message(Some(text(&error.message))),
        }
    })
}

/// The response.
#[must_use]
pub fn reply(results: Vec<DescribeConfigsResult>) -> DescribeConfigsResponse {
    DescribeConfigsResponse::default().with_results(results)
}

/// What tells a resource from others: a broker's number may be written in several ways.
fn identity(asked: &DescribeConfigsResource) -> (i8, Result<i32, &str>) {
    let (kind, name) = (asked.resource_type, asked.resource_name.as_str());
    let is_number = matches!(kind, resource::BROKER | resource::BROKER_LOGGER);
    (kind, if is_number { name.parse().map_err(|_| name) } else { Err(name) })
}

/// `None` selects all settings. An empty list means the same.
fn keys(resource: &DescribeConfigsResource) -> Option<Vec<String>> {
    let keys = resource.configuration_keys.as_ref().filter(|keys| !keys.is_empty())?;
    Some(keys.iter().map(|key| key.to_string()).collect())
}

fn group_entries<'a>(
    resource: &DescribeConfigsResource,
    view: View<'a>,
    broker: &BrokerConfig,
) -> Result<Vec<Entry<'a>>, ApiError> {
    if resource.resource_name.is_empty() {
        return Err(resource::invalid("Group name must not be empty"));
    }
    let own = view.image.group_settings(&resource.resource_name);
    Ok(describe::group(own, view.image.layers(view.node_id, view.file), broker, keys(resource).as_deref()))
}

fn entries<'a>(asked: &DescribeConfigsResource, view: View<'a>) -> Result<Vec<Entry<'a>>, ApiError> {
    let name = asked.resource_name.as_str();
    let keys = keys(asked);
    let keys = keys.as_deref();
    let layers = view.image.layers(view.node_id, view.file);
    match asked.resource_type {
        resource::TOPIC => {
            check_topic_name(name)
                .map_err(|message| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message))?;
            let topic = view.image.topic_named(name).ok_or_else(|| {
                let message = "This server does not host this topic-partition.";
                ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message)
            })?;
            let mut entries = describe::topic(&topic.settings, layers, topic.replication_factor(), keys);
            if view.image.is_protected_registry(topic) {
                entries = with_value(entries, "unclean.leader.election.enable", "false");
            }
            Ok(with_durability(entries, view.image.durability(Some(topic), layers)))
        }
        resource::BROKER if name.is_empty() => Ok(describe::cluster(view.image.cluster_settings(), keys)),
        resource::BROKER => {
            this_broker(name, view, " or empty string")?;
            let mut entries = describe::broker(layers, view.image.automatic_replication_factor(0), keys);
            let factor = entries.iter_mut().find(|entry| entry.name == "offsets.topic.replication.factor");
            if let Some(entry) = factor.filter(|entry| entry.value.is_none()) {
                entry.value = Some(offsets_replicas(view));
            }
            Ok(with_durability(entries, view.image.durability(None, layers)))
        }
        other => Err(resource::unsupported(other)),
    }
}

/// Shows the durability in effect, which also depends on the cluster.
fn with_durability(entries: Vec<Entry<'_>>, durability: Durability) -> Vec<Entry<'_>> {
    with_value(entries, Durability::SETTING, durability.name())
}

fn with_value<'a>(mut entries: Vec<Entry<'a>>, name: &str, value: &'a str) -> Vec<Entry<'a>> {
    if let Some(entry) = entries.iter_mut().find(|entry| entry.name == name) {
        entry.value = Some(value.to_owned());
        entry.synonyms.iter_mut().take(1).for_each(|synonym| synonym.value = value);
    }
    entries
}

/// How many replicas the groups' state has, or is to get where every broker is a voter. In Kafka it is never null: health
/// checks of clients read a number.
fn offsets_replicas(view: View<'_>) -> String {
    view.image.topic_named(OFFSETS_TOPIC).map_or_else(
        || {
            let config = view.image.resolve_broker_config(view.node_id, view.file);
            config.offsets_replicas(view.image.brokers().count()).to_string()
        },
        |topic| topic.replication_factor().to_string(),
    )
}

/// The levels that are asked for.
fn levels(
    asked: &DescribeConfigsResource,
    view: View<'_>,
    loggers: &Loggers,
) -> Result<Vec<DescribeConfigsResourceResult>, ApiError> {
    let name = asked.resource_name.as_str();
    if name.is_empty() {
        return Err(resource::invalid("Broker id must not be empty"));
    }
    this_broker(name, view, "")?;
    let keys = asked.configuration_keys.as_ref().filter(|keys| !keys.is_empty());
    let wanted = |name: &str| keys.is_none_or(|keys| keys.iter().any(|key| key.as_str() == name));
    let levels = loggers.iter().filter(|(name, _)| wanted(name)).map(|(name, level)| {
        DescribeConfigsResourceResult::default()
            .with_name(text(name))
            .with_value(Some(text(level)))
            .with_config_source(SOURCE_LOGGER)
            .with_documentation(None)
    });
    Ok(levels.collect())
}

/// Refuses another broker than this one: only it knows its file and command line.
fn this_broker(name: &str, view: View<'_>, or: &str) -> Result<(), ApiError> {
    if resource::broker_id(name)? == view.node_id {
        return Ok(());
    }
    let message = format!("Unexpected broker id, expected {}{or}, but received {name}", view.node_id);
    Err(resource::invalid(message))
}

/// A default that is computed, from the profile or the size of the cluster, is its own synonym like any other default.
fn broker_config(
    version: i16,
    request: &DescribeConfigsRequest,
    entry: Entry<'_>,
) -> DescribeConfigsResourceResult {
    let mut config = config(version, request, entry);
    if request.include_synonyms
        && config.synonyms.is_empty()
        && let Some(value) = &config.value
    {
        config.synonyms.push(synonym(config.name.clone(), value, Source::Default));
    }
    config
}

/// The settings with a listener prefix. Like Kafka, Ringlog lists only those that are set.
fn listener_configs(
    version: i16,
    request: &DescribeConfigsRequest,
    asked: &DescribeConfigsResource,
    view: View<'_>,
) -> Vec<DescribeConfigsResourceResult> {
    let (none, mut layers) = (Settings::new(), view.image.layers(view.node_id, view.file));
    if asked.resource_name.is_empty() {
        layers = Layers { broker: &none, file: &none, ..layers };
    }
    let keys = asked.configuration_keys.as_ref().filter(|keys| !keys.is_empty());
    let wanted = |name: &str| keys.is_none_or(|keys| keys.iter().any(|key| key.as_str() == name));
    let configs = listener_entries(layers).filter(|entry| wanted(entry.name)).map(|entry| {
        let ListenerEntry { name, def, values } = entry;
        let (value, source) = (Some(values[0].0.to_owned()), values[0].1);
        let entry = Entry {
            name: def.name,
            value,
            source,
            read_only: def.update == Update::ReadOnly,
            synonyms: Vec::new(),
            kind: def.kind,
            doc: def.doc,
        };
        let synonyms = values.iter().filter(|_| request.include_synonyms);
        let synonyms = synonyms.map(|(value, source)| synonym(text(name), value, *source));
        config(version, request, entry).with_name(text(name)).with_synonyms(synonyms.collect())
    });
    configs.collect()
}

/// Whether a setting is a URL with a user name, a password or Azure's SAS token. The URL may be invalid.
fn has_credentials(name: &str, value: &str) -> bool {
    (name.ends_with(".url") || name.ends_with(".endpoint")) && (value.contains('@') || value.contains("sig="))
}

fn synonym(name: StrBytes, value: &str, source: Source) -> DescribeConfigsSynonym {
    let value = (!is_sensitive(&name) && !has_credentials(&name, value)).then(|| text(value));
    DescribeConfigsSynonym::default().with_name(name).with_value(value).with_source(source as i8)
}

fn config(version: i16, request: &DescribeConfigsRequest, entry: Entry<'_>) -> DescribeConfigsResourceResult {
    let synonym =
        |of: &describe::Synonym<'_>| synonym(StrBytes::from_static_str(of.name), of.value, of.source);
    let synonyms = if request.include_synonyms { entry.synonyms.as_slice() } else { &[] };
    let is_sensitive = is_sensitive(entry.name)
        || entry.value.as_ref().is_some_and(|value| has_credentials(entry.name, value));
    let result = DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_static_str(entry.name))
        .with_value(entry.value.filter(|_| !is_sensitive).map(StrBytes::from_string))
        .with_is_sensitive(is_sensitive)
        .with_read_only(entry.read_only)
        .with_config_source(entry.source as i8)
        .with_synonyms(synonyms.iter().map(synonym).collect());
    if version < 3 {
        return result;
    }
    result
        .with_config_type(if is_sensitive { TYPE_PASSWORD } else { entry.kind.id() })
        .with_documentation(request.include_documentation.then(|| StrBytes::from_static_str(entry.doc)))
}

impl Api for DescribeConfigsRequest {
    const PERMISSIONS: &[Permission] = &[
        permission!(DescribeConfigs on Topic),
        permission!(DescribeConfigs on Group),
        permission!(DescribeConfigs on Cluster),
    ];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeConfigsResponse> {
        access::split(
            &mut self.resources,
            |of| resource::authorize(scope.access, of.resource_type, &of.resource_name),
            |of, error| {
                DescribeConfigsResult::default()
                    .with_resource_type(of.resource_type)
                    .with_resource_name(of.resource_name.clone())
                    .with_error_code(error.0)
                    .with_error_message(access::message(error))
            },
            |results| DescribeConfigsResponse::default().with_results(results),
        )
    }

    fn merge(response: &mut DescribeConfigsResponse, denied: DescribeConfigsResponse) {
        response.results.extend(denied.results);
    }

    fn set_throttle_ms(response: &mut DescribeConfigsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DescribeConfigsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: results [code]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;

    fn describe(version: i16, kind: i8, name: &str, keys: Option<&[&str]>) -> DescribeConfigsResult {
        let keys = keys.map(|keys| keys.iter().map(|key| text(key)).collect());
        let request = DescribeConfigsRequest::default()
            .with_include_synonyms(true)
            .with_include_documentation(true)
            .with_resources(vec![
                DescribeConfigsResource::default()
                    .with_resource_type(kind)
                    .with_resource_name(text(name))
                    .with_configuration_keys(keys),
            ]);
        let loggers = [("root".to_owned(), "INFO"), ("ringlog.raft".to_owned(), "WARN")];
        results(version, &request, Fixture::new().view(), &loggers).next().unwrap()
    }

    #[test]
    fn topics_and_brokers_with_source_type_and_words() {
        let result = describe(4, resource::TOPIC, "compacted", Some(&["cleanup.policy", "no.such"]));
        assert_eq!(result.configs.len(), 1);
        let config = &result.configs[0];
        assert_eq!((&*config.name, config.value.as_deref()), ("cleanup.policy", Some("compact")));
        assert_eq!((config.config_source, config.config_type), (1, 7));
        assert!(!config.synonyms.is_empty() && config.documentation.is_some());
        let old = describe(2, resource::TOPIC, "compacted", Some(&["cleanup.policy"]));
        assert_eq!((old.configs[0].config_type, old.configs[0].documentation.as_deref()), (0, Some("")));
        assert!(describe(4, resource::BROKER, "1", Some(&[])).configs.len() > 20, "empty asks for all");
        assert!(describe(4, resource::BROKER, "", None).configs.is_empty(), "nothing is set for all brokers");
    }

    #[test]
    fn how_many_replicas_group_state_has_is_always_a_number() {
        let name = "offsets.topic.replication.factor";
        let described = |fixture: Fixture| {
            let broker = DescribeConfigsResource::default()
                .with_resource_type(resource::BROKER)
                .with_resource_name(text("1"))
                .with_configuration_keys(Some(vec![text(name)]));
            let request = DescribeConfigsRequest::default().with_resources(vec![broker]);
            let result = results(4, &request, fixture.view(), &[]).next().unwrap();
            result.configs[0].value.as_deref().unwrap().to_owned()
        };
        assert_eq!(described(Fixture::empty()), "1");
        assert_eq!(described(Fixture::empty().with_three("spread")), "3", "as it would be created");
        assert_eq!(described(Fixture::of_three_coordinators()), "1", "as it was created");
        assert_eq!(described(Fixture::empty().set(name, "2")), "2");
    }

    #[test]
    fn a_groups_own_settings_override_the_brokers() {
        use ringlog_machine::cluster::metadata::Record;
        let mut fixture = Fixture::new().set("group.share.delivery.count.limit", "4");
        let name = "share.delivery.count.limit";
        fixture.image.apply_record(&Record::GroupSetting {
            group: "own".into(),
            name: name.into(),
            value: Some("3".into()),
        });
        for (group, value, sources) in [("own", "3", &[8, 4, 5][..]), ("other", "4", &[4, 5])] {
            let asked = DescribeConfigsResource::default()
                .with_resource_type(resource::GROUP)
                .with_resource_name(text(group))
                .with_configuration_keys(Some(vec![text(name)]));
            let request =
                DescribeConfigsRequest::default().with_include_synonyms(true).with_resources(vec![asked]);
            let config = results(4, &request, fixture.view(), &[]).next().unwrap().configs.remove(0);
            assert_eq!((config.value.as_deref(), config.config_source), (Some(value), sources[0]));
            assert_eq!(config.synonyms.iter().map(|it| it.source).collect::<Vec<_>>(), sources);
        }
        assert_eq!(resource::names(&fixture.image, resource::GROUP).unwrap(), ["own"]);
    }

    #[test]
    fn a_resource_that_is_named_again_is_answered_once() {
        let (topic, broker, group) = (resource::TOPIC, resource::BROKER, resource::GROUP);
        let named = [
            (broker, "1"),
            (topic, "1"),
            (group, "1"),
            (broker, "01"),
            (broker, ""),
            (topic, "01"),
            (group, "01"),
            (broker, "+1"),
        ];
        let asked = named.map(|(kind, name)| {
            DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(text(name))
        });
        let request = DescribeConfigsRequest::default().with_resources([asked.clone(), asked].concat());
        let results: Vec<_> = results(4, &request, Fixture::new().view(), &[]).collect();
        let answered: Vec<_> =
            results.iter().map(|result| (result.resource_type, &*result.resource_name)).collect();
        let once = [(broker, "1"), (topic, "1"), (group, "1"), (broker, ""), (topic, "01"), (group, "01")];
        assert_eq!(answered, once);
    }

    #[test]
    fn refusals_in_kafkas_words() {
        let invalid = ErrorCode::INVALID_REQUEST;
        for (kind, name, code, message) in [
            (resource::TOPIC, "none", ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "does not host"),
            (resource::TOPIC, "no good", ErrorCode::INVALID_TOPIC_EXCEPTION, "invalid"),
            (resource::BROKER, "7", invalid, "expected 1 or empty string, but received 7"),
            (resource::BROKER, "x", invalid, "Broker id must be an integer, but it is: x"),
            (resource::BROKER_LOGGER, "", invalid, "Broker id must not be empty"),
            (resource::BROKER_LOGGER, "7", invalid, "expected 1, but received 7"),
            (resource::CLIENT_METRICS, "m", invalid, "Unsupported resource type: CLIENT_METRICS"),
            (0, "", invalid, "Unsupported resource type: 0"),
        ] {
            let result = describe(4, kind, name, None);
            assert_eq!(result.error_code, code.0, "{kind} {name}");
            assert!(result.error_message.as_ref().unwrap().contains(message), "{:?}", result.error_message);
        }
    }

    #[test]
    fn levels_of_loggers() {
        let all = describe(4, resource::BROKER_LOGGER, "1", None);
        let shown: Vec<_> =
            all.configs.iter().map(|c| (&*c.name, c.value.as_deref(), c.config_source)).collect();
        assert_eq!(shown, [("root", Some("INFO"), 6), ("ringlog.raft", Some("WARN"), 6)]);
        assert!(all.configs.iter().all(|config| !config.read_only));
        let one = describe(4, resource::BROKER_LOGGER, "1", Some(&["ringlog.raft", "none"]));
        assert_eq!((one.configs.len(), &*one.configs[0].name), (1, "ringlog.raft"));
    }
}
