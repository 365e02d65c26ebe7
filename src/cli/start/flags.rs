//! Fills in the flags that are not on the command line from the keys that stand for them.

use super::command::StartCommand;
use super::listeners::has_unnamed;
use crate::start::args::{LogFormat, listen_address};
use clap::ValueEnum;
use ringlog_client::units;
use ringlog_machine::cluster::config::security::Protocol;
use ringlog_machine::cluster::config::split_list;
use ringlog_server::config::keys::{self, BOOTSTRAP_SERVERS, VOTERS};
use ringlog_server::config::listeners;
use ringlog_server::config::source::{Entries, Entry, Problem};
use ringlog_server::telemetry::subscriber::filter_of;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

/// The entry that set each flag. A flag from the command line, or with its default, has none.
pub(super) type Chosen = BTreeMap<&'static str, Entry>;

struct Chooser<'a> {
    given: &'a [&'static str],
    entries: &'a mut Entries,
    problems: &'a mut Vec<Problem>,
    chosen: Chosen,
}

/// Removes the keys that stand for flags from `entries`, and applies them to `command`.
pub(super) fn fill(command: &mut StartCommand, entries: &mut Entries, problems: &mut Vec<Problem>) -> Chosen {
    let StartCommand { args, given } = command;
    let listeners::Listeners { bound, advertised } = listeners::take(entries, problems);
    let node_id = node_id(entries, problems);
    let log_dirs = strongest([entries.take("log.dir"), entries.take("log.dirs")]);
    let [rack, voters, bootstrap] = ["broker.rack", VOTERS, BOOTSTRAP_SERVERS].map(|key| entries.take(key));
    let mut chooser = Chooser { given, entries, problems, chosen: Chosen::new() };
    let address = |text: &str| listen_address(text).map(Some);

    chooser.set("node-id", node_id, &mut args.node_id, |text| match text {
        "-1" => Err("Ringlog does not generate node ids: set node.id to a number of at least 0".to_owned()),
        _ => at_least(0, text),
    });
    chooser.set("data-dir", log_dirs, &mut args.data_dir, |text| Ok(vec![PathBuf::from(text)]));
    chooser.set("listen", bound.clients.clone(), &mut args.listen, super::args::listeners);
    chooser.set("advertise", advertised.clients, &mut args.advertise, |text| {
        super::args::listeners(text).map(Some)
    });
    chooser.set("peer-listen", bound.peer, &mut args.peer_listen, address);
    chooser.set("peer-advertise", advertised.peer, &mut args.peer_advertise, address);
    chooser.set("voters", voters, &mut args.voters, |text| split_list(text).map(units::voter).collect());
    chooser.set("join", bootstrap, &mut args.join, |text| split_list(text).map(server).collect());
    chooser.set("rack", rack, &mut args.rack, |text| Ok(Some(text.to_owned())));
    chooser.set("http", None, &mut args.http, super::args::http_address);
    chooser.set("shards", None, &mut args.cpu.shards, |text| at_least(1, text).map(Some));
    chooser.set("cores", None, &mut args.cpu.cores, |text| units::core_list(text).map(Some));
    chooser.set("control-core", None, &mut args.cpu.control_core, |text| at_least(0, text).map(Some));
    chooser.set("log", None, &mut args.logging.log, |text| filter_of(text).map(|_| text.to_owned()));
    chooser.set("log-format", None, &mut args.logging.log_format, |text| {
        LogFormat::from_str(text, true)
            .map_err(|_| format!("`{text}` is not a log format; write text or json"))
    });
    chooser.set("console", None, &mut args.console, super::children::console_address);
    chooser.set("registry", None, &mut args.registry, super::children::registry_address);
    chooser.set("ephemeral", None, &mut args.ephemeral, boolean);
    chooser.set("bootstrap-user-file", None, &mut args.bootstrap_user_file, |text| Ok(Some(text.to_owned())));

    if let Some(overridden) = bound.clients.filter(|_| has_unnamed(&args.listen)) {
        chooser.problems.extend(check_not_downgraded(&overridden, chooser.entries));
    }

    if let Some(entry) = chooser.chosen.get("data-dir").filter(|entry| entry.name.starts_with("log.dir")) {
        let paths: Vec<PathBuf> = split_list(&entry.value).map(PathBuf::from).collect();
        if paths.is_empty() {
            chooser.problems.push(entry.problem("list at least one data directory"));
        } else {
            args.data_dir = paths;
        }
    }
    chooser.chosen
}

impl Chooser<'_> {
    /// Sets a flag from Ringlog's key or Kafka's, unless it is on the command line. Within one source Kafka's key wins, so
    /// that `RINGLOG_LISTENERS` overrides the `RINGLOG_LISTEN` of a container image.
    fn set<T>(
        &mut self,
        flag: &'static str,
        kafka: Option<Entry>,
        target: &mut T,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) {
        let own = self.entries.take(&keys::key(flag));
        let Some(entry) = strongest([own, kafka]).filter(|_| !self.given.contains(&flag)) else { return };
        match parse(&entry.value) {
            Ok(value) => *target = value,
            Err(why) => self.problems.push(entry.problem(why)),
        }
        self.chosen.insert(flag, entry);
    }
}

/// An address without a name is a PLAINTEXT listener, which must not replace a secured one by accident.
fn check_not_downgraded(overridden: &Entry, entries: &Entries) -> Option<Problem> {
    let map = entries.get("listener.security.protocol.map").map_or("", |entry| &entry.value);
    let is_secured = |name: &&str| {
        let mapped = split_list(map)
            .filter_map(|item| item.split_once(':'))
            .find(|(listener, _)| listener.trim().eq_ignore_ascii_case(name));
        let protocol = Protocol::from_name(mapped.map_or(*name, |(_, protocol)| protocol.trim()));
        !name.eq_ignore_ascii_case("PLAINTEXT")
            && protocol.is_some_and(|protocol| protocol != Protocol::Plaintext)
    };
    let name =
        split_list(&overridden.value).filter_map(|item| Some(item.split_once("://")?.0)).find(is_secured)?;
    Some(overridden.problem(format!(
        "--listen or RINGLOG_LISTEN would replace the secured listener {name} with a plaintext one: write \
         {name}://HOST:PORT there, or PLAINTEXT://HOST:PORT if that is intended"
    )))
}

/// The entry from the source with the higher precedence; the second if both are from one source.
fn strongest(entries: [Option<Entry>; 2]) -> Option<Entry> {
    entries.into_iter().flatten().max_by_key(|entry| entry.origin.precedence())
}

/// `node.id`, or its older name `broker.id`, whose value -1 means that it is not set.
fn node_id(entries: &mut Entries, problems: &mut Vec<Problem>) -> Option<Entry> {
    let node = entries.take("node.id");
    let broker = entries.take("broker.id").filter(|broker| node.is_none() || broker.value != "-1");
    if let (Some(node), Some(broker)) = (&node, &broker)
        && node.origin.precedence() == broker.origin.precedence()
        && node.value != broker.value
    {
        problems.push(broker.problem(format!("it differs from node.id={}: remove one of them", node.value)));
    }
    strongest([broker, node])
}

/// A bootstrap server. Kafka allows a listener name before it.
fn server(text: &str) -> Result<String, String> {
    units::address(text.split_once("://").map_or(text, |(_, address)| address))
}

fn at_least<T: FromStr + PartialOrd + std::fmt::Display>(min: T, text: &str) -> Result<T, String> {
    let number = text.parse().ok().filter(|number: &T| *number >= min);
    number.ok_or_else(|| format!("`{text}` is not a whole number of at least {min}"))
}

fn boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(format!("`{text}` is neither true nor false")),
    }
}
