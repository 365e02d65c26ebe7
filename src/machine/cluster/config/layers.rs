//! The layers that set a broker option, strongest first: this broker's dynamic setting, the cluster-wide
//! dynamic one, the file and command line, the default.

use std::collections::BTreeMap;

use super::aliases::{Alias, aliases};
use super::describe::Source;
use super::option::{Check, OptionDef, Update};
use super::{broker_option, topic_option};

/// Option names with their values as text. Ordered, so that everything made from it is deterministic.
pub type Settings = BTreeMap<String, String>;

/// The settings of one broker.
#[derive(Clone, Copy, Debug)]
pub struct Layers<'a> {
    /// Set while running for this broker alone.
    pub broker: &'a Settings,
    /// Set while running for all brokers.
    pub cluster: &'a Settings,
    /// From the file and the command line.
    pub file: &'a Settings,
}

/// The value, unless the option's own check refuses it (it was written by a version with other bounds): such a
/// setting counts as absent.
fn valid<'a>(settings: &'a Settings, def: &OptionDef) -> Option<&'a str> {
    settings.get(def.name).map(String::as_str).filter(|value| def.validate(value).is_ok()).map(str::trim)
}

impl<'a> Layers<'a> {
    /// Only what is set for all brokers alike.
    pub(super) fn agreed(cluster: &'a Settings) -> Layers<'a> {
        static NONE: Settings = Settings::new();
        Layers { broker: &NONE, cluster, file: &NONE }
    }

    /// Each layer with its source, strongest first.
    pub(super) fn sources(self) -> [(&'a Settings, Source); 3] {
        [
            (self.broker, Source::DynamicBroker),
            (self.cluster, Source::DynamicDefaultBroker),
            (self.file, Source::StaticBroker),
        ]
    }

    /// The layers that count for an option.
    pub(super) fn counting(self, def: &OptionDef) -> Layers<'a> {
        if def.update == Update::Agreed { Layers::agreed(self.cluster) } else { self }
    }

    /// What a layer sets for this option, or none where only the default applies.
    pub(super) fn set(&self, name: &str) -> Option<&'a str> {
        let def = broker_option(name).expect("only options of the table are asked for");
        let Layers { broker, cluster, file } = self.counting(def);
        [broker, cluster, file].into_iter().find_map(|layer| valid(layer, def))
    }

    /// Whether any layer sets this option.
    pub fn is_set(&self, name: &str) -> bool {
        self.set(name).is_some()
    }

    /// The option's value: what a layer sets, else the default.
    pub(super) fn text(&self, name: &str) -> Option<&'a str> {
        let def = broker_option(name).expect("only options of the table are asked for");
        self.set(name).or(def.default)
    }

    /// The number that this option, or the one of its aliases that is preferred, has.
    pub(super) fn number(&self, name: &'static str) -> i64 {
        aliases(name)
            .into_iter()
            .find_map(|alias| self.scaled(alias))
            .expect("the last alias of a group has a default")
    }

    /// What an option says, in the unit of its group. No limit is -1 in every unit, as in Kafka.
    fn scaled(&self, (name, scale): Alias) -> Option<i64> {
        let number = parse_number(self.text(name)?);
        let is_time_or_none = |def: &OptionDef| def.check == Check::TimeOrNone;
        if number < 0 && broker_option(name).is_some_and(is_time_or_none) {
            return Some(-1);
        }
        Some(number.saturating_mul(scale))
    }
}

/// The settings of one topic over those of its broker.
#[derive(Clone, Copy)]
pub(super) struct TopicLayers<'a> {
    pub(super) topic: &'a Settings,
    pub(super) broker: Layers<'a>,
}

impl<'a> TopicLayers<'a> {
    fn own(&self, name: &str) -> (&'static OptionDef, Option<&'a str>) {
        let def = topic_option(name).expect("only options of the table are asked for");
        (def, valid(self.topic, def))
    }

    /// What a layer sets for this option, or none where only the default applies.
    pub(super) fn set(&self, name: &str) -> Option<&'a str> {
        let (def, own) = self.own(name);
        own.or_else(|| def.synonym.and_then(|synonym| self.broker.set(synonym)))
    }

    pub(super) fn text(&self, name: &str) -> Option<&'a str> {
        let (def, own) = self.own(name);
        own.or_else(|| def.synonym.and_then(|synonym| self.broker.text(synonym))).or(def.default)
    }

    pub(super) fn number(&self, name: &str) -> i64 {
        match self.own(name) {
            (_, Some(value)) => parse_number(value),
            // Kafka bounds `flush.ms` but not `log.flush.interval.ms`.
            (OptionDef { synonym: Some(synonym), check: Check::AtLeast(min), .. }, None) => {
                self.broker.number(synonym).max(*min)
            }
            (OptionDef { synonym: Some(synonym), .. }, None) => self.broker.number(synonym),
            (def, None) => parse_number(def.default.expect("topic options have defaults")),
        }
    }
}

fn parse_number(value: &str) -> i64 {
    value.parse().expect("the value passed its check")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn the_strongest_layer_wins() {
        let (broker, cluster, file) = (
            settings(&[("message.max.bytes", "3")]),
            settings(&[("message.max.bytes", "2"), ("log.segment.bytes", "2000000")]),
            settings(&[
                ("message.max.bytes", "1"),
                ("log.segment.bytes", "1100000"),
                ("num.partitions", "7"),
            ]),
        );
        let layers = Layers { broker: &broker, cluster: &cluster, file: &file };
        assert_eq!(layers.number("message.max.bytes"), 3);
        assert_eq!(layers.number("log.segment.bytes"), 2_000_000);
        assert_eq!(layers.number("num.partitions"), 7);
        assert_eq!(layers.number("default.replication.factor"), 1);
    }

    #[test]
    fn what_brokers_agree_on_is_not_set_for_one() {
        let (alone, all) =
            (settings(&[("min.insync.replicas", "3")]), settings(&[("min.insync.replicas", "2")]));
        let none = Settings::new();
        let set = |cluster| Layers { broker: &alone, cluster, file: &alone }.set("min.insync.replicas");
        assert_eq!((set(&none), set(&all)), (None, Some("2")));
    }

    #[test]
    fn milliseconds_before_minutes_before_hours() {
        let none = Settings::new();
        let number =
            |file: &Settings| Layers { broker: &none, cluster: &none, file }.number("log.retention.ms");
        assert_eq!(number(&none), 604_800_000);
        assert_eq!(number(&settings(&[("log.retention.hours", "2")])), 7_200_000);
        assert_eq!(
            number(&settings(&[("log.retention.hours", "2"), ("log.retention.minutes", "1")])),
            60_000
        );
        let all = [("log.retention.hours", "2"), ("log.retention.minutes", "1"), ("log.retention.ms", "5")];
        assert_eq!(number(&settings(&all)), 5);
    }

    #[test]
    fn a_value_of_another_version_counts_as_absent() {
        let none = Settings::new();
        let cluster = settings(&[("message.max.bytes", "lots")]);
        let layers = Layers { broker: &none, cluster: &cluster, file: &none };
        assert_eq!(layers.number("message.max.bytes"), 1_048_588);
    }
}
