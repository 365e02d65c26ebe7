//! DescribeConfigs: for each option its value, where that comes from, every layer that has a say (synonyms), type
//! and documentation, as Kafka reports them.

use super::aliases::aliases;
use super::groups::{GROUP_OPTIONS, RACK_TAGS, bounded};
use super::layers::{Layers, Settings, TopicLayers};
use super::lookup::broker_options;
use super::no_effect::UNLISTED_TOPIC_OPTIONS;
use super::option::{OptionDef, Update};
use super::topic::default_min_insync;
use super::{BrokerConfig, Kind, QuorumConfig, TOPIC_OPTIONS};

/// Where a value comes from. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum Source {
    /// Set on the topic.
    DynamicTopic = 1,
    /// Set while running, for one broker.
    DynamicBroker = 2,
    /// Set while running, for all brokers.
    DynamicDefaultBroker = 3,
    /// From the file or the command line.
    StaticBroker = 4,
    /// Not set anywhere.
    Default = 5,
    /// Set on the group.
    DynamicGroup = 8,
}

/// One layer's value for an option, strongest first in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym<'a> {
    /// The name under which that layer sets it.
    pub name: &'static str,
    /// Its value there.
    pub value: &'a str,
    /// Which layer.
    pub source: Source,
}

/// One option as DescribeConfigs answers it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// Name.
    pub name: &'static str,
    /// Value; none where Kafka's is null.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: Source,
    /// Whether it can be changed while running.
    pub read_only: bool,
    /// Every layer that sets it or its default, strongest first. To be left out of the answer unless asked for.
    pub synonyms: Vec<Synonym<'a>>,
    /// Type of the value.
    pub kind: Kind,
    /// What it does. To be left out of the answer unless asked for.
    pub doc: &'static str,
}

/// Describes a topic's options. `replicas` is its replication factor, which the default of `min.insync.replicas`
/// follows; `keys` restricts the answer, and names that do not exist are left out as in Kafka.
#[must_use]
pub fn topic<'a>(
    own: &'a Settings,
    broker: Layers<'a>,
    replicas: usize,
    keys: Option<&[String]>,
) -> Vec<Entry<'a>> {
    let layers = TopicLayers { topic: own, broker };
    let unlisted = UNLISTED_TOPIC_OPTIONS.iter().filter(|def| layers.set(def.name).is_some());
    let listed = TOPIC_OPTIONS.iter().filter(|def| !def.is_listed_if_set || layers.set(def.name).is_some());
    selected(listed.chain(unlisted), keys)
        .map(|def| with_default_for(replicas, topic_entry(def, own, &layers)))
        .collect()
}

/// The default of `min.insync.replicas` follows the replication factor: in the synonyms, and in the value if nothing sets it.
/// It is reported as a cluster-wide value, which Kafka always has for this setting.
fn with_default_for(replicas: usize, mut entry: Entry<'_>) -> Entry<'_> {
    if entry.name != "min.insync.replicas" {
        return entry;
    }
    let default = ["1", "2"][default_min_insync(replicas) - 1];
    entry.synonyms.last_mut().expect("the option has a default").value = default;
    let source = Source::DynamicDefaultBroker;
    if entry.synonyms.iter().all(|synonym| synonym.source != source) {
        entry.synonyms.insert(entry.synonyms.len() - 1, Synonym { name: entry.name, value: default, source });
    }
    if entry.source == Source::Default {
        entry.source = source;
        entry.value = Some(default.to_owned());
    }
    entry
}

/// Describes a broker, in a cluster whose new topics get `automatic_factor` replicas if nothing sets their number.
pub fn broker<'a>(layers: Layers<'a>, automatic_factor: i16, keys: Option<&[String]>) -> Vec<Entry<'a>> {
    const FACTOR: &str = "default.replication.factor";
    let quorum = QuorumConfig::resolve(layers);
    let replicas = if layers.is_set(FACTOR) { layers.number(FACTOR) } else { automatic_factor.into() };
    let replicas = usize::try_from(replicas).expect("it is at least 1");
    selected(broker_options(), keys)
        .map(|def| {
            let synonyms = broker_synonyms(def.name, layers);
            let value = layers.text(def.name).map(str::to_owned);
            let value = if def.name == FACTOR { Some(replicas.to_string()) } else { value };
            let value = value.or_else(|| quorum.value(def.name).map(|ms| ms.to_string()));
            with_default_for(replicas, entry(def, value, synonyms, def.update == Update::ReadOnly))
        })
        .collect()
}

/// Describes what is set cluster-wide (the broker resource with an empty name): only that, as in Kafka.
#[must_use]
pub fn cluster<'a>(cluster: &'a Settings, keys: Option<&[String]>) -> Vec<Entry<'a>> {
    selected(broker_options(), keys)
        .filter_map(|def| {
            let value = cluster.get(def.name)?;
            let synonyms = vec![Synonym { name: def.name, value, source: Source::DynamicDefaultBroker }];
            Some(entry(def, Some(value.clone()), synonyms, def.update == Update::ReadOnly))
        })
        .collect()
}

/// Describes a group's options. As in Kafka, the options without effect appear only where they are set.
pub fn group<'a>(
    own: &'a Settings,
    layers: Layers<'a>,
    broker: &BrokerConfig,
    keys: Option<&[String]>,
) -> Vec<Entry<'a>> {
    selected(GROUP_OPTIONS.iter(), keys)
        .filter(|def| def.has_effect || own.contains_key(def.name))
        .map(|def| {
            let synonyms = own_synonyms(def, own, Source::DynamicGroup, layers);
            let value = match bounded(broker, def.name) {
                Some(number) => Some(number.value(own).to_string()),
                None if def.name == RACK_TAGS => {
                    Some(own.get(RACK_TAGS).unwrap_or(&broker.streams_groups.rack_tags).clone())
                }
                None => own.get(def.name).map(String::as_str).or(def.default).map(str::to_owned),
            };
            entry(def, value, synonyms, false)
        })
        .collect()
}

fn selected(
    options: impl Iterator<Item = &'static OptionDef>,
    keys: Option<&[String]>,
) -> impl Iterator<Item = &'static OptionDef> {
    options.filter(move |def| keys.is_none_or(|keys| keys.iter().any(|key| key == def.name)))
}

/// The own value of a topic or group, followed by the broker's.
fn own_synonyms<'a>(
    def: &OptionDef,
    own: &'a Settings,
    source: Source,
    broker: Layers<'a>,
) -> Vec<Synonym<'a>> {
    let mut synonyms = def.synonym.map_or_else(Vec::new, |name| broker_synonyms(name, broker));
    if let Some(value) = own.get(def.name) {
        synonyms.insert(0, Synonym { name: def.name, value, source });
    }
    synonyms
}

fn topic_entry<'a>(def: &'static OptionDef, own: &'a Settings, layers: &TopicLayers<'a>) -> Entry<'a> {
    let synonyms = own_synonyms(def, own, Source::DynamicTopic, layers.broker);
    let value = match def.kind {
        Kind::Int | Kind::Long => Some(layers.number(def.name).to_string()),
        Kind::Boolean | Kind::Double | Kind::String | Kind::List => layers.text(def.name).map(str::to_owned),
    };
    entry(def, value, synonyms, false)
}

fn entry<'a>(
    def: &'static OptionDef,
    value: Option<String>,
    synonyms: Vec<Synonym<'a>>,
    read_only: bool,
) -> Entry<'a> {
    let source = synonyms.first().map_or(Source::Default, |strongest| strongest.source);
    Entry { name: def.name, value, source, read_only, synonyms, kind: def.kind, doc: def.doc }
}

/// Layer by layer, and within a layer alias by alias, as Kafka lists them.
fn broker_synonyms<'a>(name: &'static str, layers: Layers<'a>) -> Vec<Synonym<'a>> {
    let layers = super::broker_option(name).map_or(layers, |def| layers.counting(def));
    let names = aliases(name);
    let mut synonyms = Vec::new();
    for (settings, source) in layers.sources() {
        for (name, _) in &names {
            synonyms.extend(settings.get(*name).map(|value| Synonym { name, value, source }));
        }
    }
    for (name, _) in &names {
        let default = super::broker_option(name).and_then(|def| def.default);
        synonyms.extend(default.map(|value| Synonym { name, value, source: Source::Default }));
    }
    synonyms
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    fn find<'a>(entries: &[Entry<'a>], name: &str) -> Entry<'a> {
        entries.iter().find(|entry| entry.name == name).unwrap().clone()
    }

    fn names<'a>(entry: &Entry<'a>) -> Vec<(&'a str, &'a str, Source)> {
        entry.synonyms.iter().map(|s| (s.name, s.value, s.source)).collect()
    }

    #[test]
    fn topic_entries_list_every_layer() {
        let (none, cluster) = (Settings::new(), settings(&[("log.retention.ms", "9")]));
        let file = settings(&[("log.retention.minutes", "2")]);
        let own = settings(&[("retention.ms", "5")]);
        let layers = Layers { broker: &none, cluster: &cluster, file: &file };
        let entry = find(&topic(&own, layers, 1, None), "retention.ms");
        assert_eq!((entry.value.as_deref(), entry.source), (Some("5"), Source::DynamicTopic));
        assert_eq!(
            names(&entry),
            [
                ("retention.ms", "5", Source::DynamicTopic),
                ("log.retention.ms", "9", Source::DynamicDefaultBroker),
                ("log.retention.minutes", "2", Source::StaticBroker),
                ("log.retention.hours", "168", Source::Default),
            ]
        );
        let entry = find(&topic(&none, layers, 1, None), "retention.ms");
        assert_eq!((entry.value.as_deref(), entry.source), (Some("9"), Source::DynamicDefaultBroker));
    }

    #[test]
    fn defaults() {
        let none = Settings::new();
        let layers = Layers { broker: &none, cluster: &none, file: &none };
        let entries = topic(&none, layers, 3, None);
        assert_eq!(entries.len(), TOPIC_OPTIONS.iter().filter(|def| !def.is_listed_if_set).count());
        for entry in &entries {
            let source = if entry.name == "min.insync.replicas" {
                Source::DynamicDefaultBroker
            } else {
                Source::Default
            };
            assert!(entry.source == source && entry.value.is_some(), "{entry:?}");
        }
        assert_eq!(find(&entries, "retention.ms").value.as_deref(), Some("604800000"));
        assert_eq!(find(&entries, "min.insync.replicas").value.as_deref(), Some("2"));
        let entries = broker(layers, 1, None);
        let nulls = entries.iter().filter(|entry| entry.value.is_none()).map(|entry| entry.name);
        let nulls = nulls.filter(|name| !crate::cluster::config::security::is_security_option(name));
        let nulls = nulls.filter(|name| !name.starts_with("ringlog.topic.policy."));
        // Kafka's are null as well, but for the last, which goes by the cluster.
        let kafkas = [
            "broker.rack",
            "advertised.listeners",
            "metadata.log.dir",
            "log.flush.interval.ms",
            "log.retention.minutes",
            "log.retention.ms",
            "log.roll.jitter.ms",
            "log.roll.ms",
            "replica.selector.class",
            "ringlog.balance.mode",
            "offsets.topic.replication.factor",
            "transaction.state.log.replication.factor",
            "transaction.state.log.min.isr",
            "ringlog.group.members.max.bytes",
            "ringlog.transactional.ids.max.bytes",
            "ringlog.remote.url",
            "ringlog.remote.endpoint",
            "ringlog.remote.region",
            "ringlog.remote.ca.file",
        ];
        assert_eq!(nulls.collect::<Vec<_>>(), kafkas);
        for by_profile in ["broker.session.timeout.ms", "replica.lag.time.max.ms"] {
            assert_eq!(find(&entries, by_profile).value.as_deref(), Some("1000"));
        }
        assert!(find(&entries, "node.id").read_only);
        assert!(!find(&entries, "log.retention.ms").read_only);
        assert!(cluster(&none, None).is_empty());
    }

    /// Tools create a topic again with all that is said of it.
    #[test]
    fn what_is_said_of_a_topic_may_be_set() {
        let none = Settings::new();
        for (unit, unlimited) in [("hours", "-1"), ("minutes", "-1"), ("ms", "-5")] {
            let file = settings(&[(&*format!("log.retention.{unit}"), unlimited)]);
            let entries = topic(&none, Layers { broker: &none, cluster: &none, file: &file }, 1, None);
            assert_eq!(find(&entries, "retention.ms").value.as_deref(), Some("-1"), "{unit}");
            for (def, entry) in TOPIC_OPTIONS.iter().filter(|def| !def.is_listed_if_set).zip(&entries) {
                assert_eq!((def.name, def.validate(entry.value.as_deref().unwrap())), (entry.name, Ok(())));
            }
        }
    }

    #[test]
    fn keys_restrict_the_answer() {
        let none = Settings::new();
        let layers = Layers { broker: &none, cluster: &none, file: &none };
        let keys = ["retention.ms".to_owned(), "no.such".to_owned()];
        assert_eq!(topic(&none, layers, 1, Some(&keys)).len(), 1);
    }
}
