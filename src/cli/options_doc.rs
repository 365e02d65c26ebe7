//! Checks that `docs/reference/options.md`, the reference of what `--set` and `--config` take, says of every option what the
//! tables say. With `RINGLOG_BLESS=1` the file is written anew. It is here and not beside the tables because those are
//! pure and know no files.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use ringlog_machine::cluster::config::groups::GROUP_OPTIONS;
use ringlog_machine::cluster::config::{
    BROKER_OPTIONS, Check, Kind, OptionDef, TOPIC_OPTIONS, UNLISTED_TOPIC_OPTIONS, Unit, Update,
    broker_options,
};

const HEAD: &str = "\
# Options

This file is generated from the tables in `src/machine/cluster/config/`, and a test
checks it. After a change, regenerate it with `RINGLOG_BLESS=1 cargo test --lib options_doc`.
[Configuration](../operating/configuration.md) explains how to set them and which matter most.

A default of `null` means that there is no value, and `\"\"` is the empty string.

## Kafka's settings

Ringlog accepts Kafka 4.4's topic settings and dynamic broker settings with Kafka's ranges and spellings (`FALSE`, `+07`,
`0.5f`), and stores the canonical spelling. A setting whose description starts with *No effect* is checked and stored, and
changes nothing; DescribeConfigs returns the same description. These are refused:

| Setting | Why |
|---|---|
| Listeners, security plugins, or an `ssl.*` or `sasl.*` setting with an effect, while the broker runs | They change only with a restart. Certificate files are reloaded when they change. |
| A connection limit of 0 while the broker runs, except `max.connections.per.ip` with overrides that allow a host | No client could undo the limit. |
| An unknown broker setting in AlterConfigs, which Kafka stores for plugins | There are no plugins, so it is most likely a typo. |
| A number written with digits other than 0 to 9 | Only ASCII digits are parsed. |

For Kafka's other broker settings, see [Using Kafka's server.properties](../operating/configuration.md#using-kafkas-serverproperties).

`max.connections`, `max.connection.creation.rate` and `num.network.threads` may have the prefix `listener.name.<listener>.`.
With it, the first two limit that listener, in addition to the broker's limits. The
[TLS and SASL settings](../operating/configuration.md#security-settings) take the prefix too.

An upgraded cluster refuses newer settings until you [raise its metadata level](../operating/upgrading.md#metadata-levels).
";

const BROKER: &str = "
## Broker options

Set them in the `--config` file, in the environment or with `--set NAME=VALUE`. The column *Update* shows how they can change:

- *read-only*: only by a restart.
- *cluster-wide*: also at runtime, for one broker or for all, with AlterConfigs or IncrementalAlterConfigs.
- *per-broker*: at runtime, for one broker. `cordoned.log.dirs` cannot be set at the start.
- *agreed*: at runtime, for all brokers at once, because they must have the same value. The controller's own value applies while
  the cluster has none.
- a flag of `ringlog start`: only by a restart; the flag overrides the setting.

| Name | Values | Default | Update | What it does |
|---|---|---|---|---|
";

const NO_EFFECT: &str = "
## Broker options without effect

DescribeConfigs shows their types and defaults.

| Names | Description |
|---|---|
";

const TOPIC: &str = "
## Topic options

Set when a topic is created or altered; each may be changed at any time. Where a topic does not set an option, the
broker option in the last column gives its default.

| Name | Values | Default | What it does | Default from |
|---|---|---|---|---|
";

const GROUP: &str = "
## Group options

Set them with `ringlog group config` or `kafka-configs.sh --entity-type groups`, also before the group exists. They stay when
the group is deleted. A number must lie between the broker's `min` and `max` options of the same name, such as
`group.share.min.session.timeout.ms`.

| Name | Values | Default | What it does | Default from |
|---|---|---|---|---|
";

fn render() -> String {
    let mut out = String::from(HEAD);
    out.push_str(BROKER);
    let mut without_effect: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for option in broker_options() {
        if !option.has_effect {
            without_effect.entry(option.doc).or_default().push(name(option));
            continue;
        }
        let update = option.flag.unwrap_or(match option.update {
            Update::ReadOnly => "read-only",
            Update::ClusterWide => "cluster-wide",
            Update::PerBroker => "per-broker",
            Update::Agreed => "agreed",
        });
        row(&mut out, &[&name(option), &values(option), &default(option), update, option.doc]);
    }
    out.push_str(NO_EFFECT);
    for (description, names) in without_effect {
        row(&mut out, &[&names.join(", "), description]);
    }
    out.push_str(TOPIC);
    rows_with_synonyms(&mut out, TOPIC_OPTIONS);
    rows_with_synonyms(&mut out, UNLISTED_TOPIC_OPTIONS);
    out.push_str(GROUP);
    rows_with_synonyms(&mut out, GROUP_OPTIONS);
    out
}

fn rows_with_synonyms(out: &mut String, options: &[OptionDef]) {
    for option in options {
        let from = option.synonym.map_or_else(String::new, |synonym| format!("`{synonym}`"));
        row(out, &[&name(option), &values(option), &default(option), option.doc, &from]);
    }
}

fn row(out: &mut String, cells: &[&str]) {
    for cell in cells {
        write!(out, "| {} ", cell.replace('|', "\\|")).expect("writing to a String cannot fail");
    }
    out.push_str("|\n");
}

fn name(option: &OptionDef) -> String {
    format!("`{}`", option.name)
}

fn kind(option: &OptionDef) -> String {
    let kind = match option.kind {
        Kind::Boolean => "boolean",
        Kind::Int => "int",
        Kind::Long => "long",
        Kind::Double => "double",
        Kind::String => "string",
        Kind::List => "list",
    };
    let unit = match option.unit {
        Unit::None => return kind.to_owned(),
        Unit::Bytes => "bytes",
        Unit::Milliseconds => "ms",
        Unit::Minutes => "minutes",
        Unit::Hours => "hours",
    };
    format!("{kind}, {unit}")
}

fn values(option: &OptionDef) -> String {
    let range = match option.check {
        Check::Any => return kind(option),
        Check::AtLeast(min) => format!("{min} or more"),
        Check::Between(min, max) => format!("{min} to {max}"),
        Check::OneOf(words) => words.join(", "),
        Check::EachOf(words) => format!("any of {}", words.join(", ")),
        Check::ThrottledReplicas => "`*`, or partition:broker pairs".to_owned(),
        Check::GzipLevel => "1 to 9, or -1".to_owned(),
        Check::TimeOrNone => "1 or more, or -1".to_owned(),
        Check::OnlyDefault => "only the default".to_owned(),
    };
    format!("{}: {range}", kind(option))
}

fn default(option: &OptionDef) -> String {
    match option.default {
        None => "null".to_owned(),
        Some("") => "\"\"".to_owned(),
        Some(text) => text.to_owned(),
    }
}

#[test]
fn the_reference_says_what_the_tables_say() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/options.md");
    let wanted = render();
    if std::env::var_os("RINGLOG_BLESS").is_some_and(|value| value == "1") {
        std::fs::write(&path, &wanted).expect("docs/reference/options.md can be written");
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    for (number, (found, wanted)) in found.lines().zip(wanted.lines()).enumerate() {
        assert_eq!(
            found,
            wanted,
            "docs/reference/options.md:{}: regenerate it with RINGLOG_BLESS=1",
            number + 1
        );
    }
    assert_eq!(
        found.len(),
        wanted.len(),
        "docs/reference/options.md has other lines: regenerate it with RINGLOG_BLESS=1"
    );
}

#[test]
fn every_option_has_a_row_with_all_columns() {
    let text = render();
    for option in broker_options() {
        assert!(text.contains(&name(option)), "{}", option.name);
    }
    for option in BROKER_OPTIONS.iter().filter(|option| option.has_effect).chain(TOPIC_OPTIONS) {
        let start = format!("| `{}` |", option.name);
        // Some names are in both tables, each with a documentation of its own.
        let row = text.lines().find(|line| line.starts_with(&start) && line.contains(option.doc));
        let columns = row.map(|row| row.replace("\\|", "").matches('|').count());
        assert_eq!(columns, Some(6), "{}", option.name);
    }
}
