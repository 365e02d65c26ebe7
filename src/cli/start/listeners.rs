//! The client listeners: pairs the addresses of `--listen` and `--advertise` by name.

use super::flags::Chosen;
use crate::start::args::StartArgs;
use ringlog_machine::cluster::config::{Settings, split_list};
use ringlog_server::config::listeners::{ADVERTISED, LISTENERS};
use ringlog_server::config::source::{Origin, Problem};

/// The name of a listener whose address has none.
const UNNAMED: &str = "PLAINTEXT";

#[derive(Debug)]
pub(super) struct Listener {
    /// In upper case.
    pub(super) name: String,
    pub(super) bind: String,
    pub(super) advertised: Option<String>,
}

/// The items of a list of `[NAME://]HOST:PORT`.
fn items(list: &str) -> impl Iterator<Item = (Option<String>, String)> {
    split_list(list).map(|item| match item.split_once("://") {
        Some((name, address)) => (Some(name.to_ascii_uppercase()), address.to_owned()),
        None => (None, item.to_owned()),
    })
}

/// The listeners of the lists in `args`, which is left with the first listener's addresses. An advertised address without a
/// name is that of the only listener.
pub(super) fn pair(args: &mut StartArgs, chosen: &Chosen, problems: &mut Vec<Problem>) -> Vec<Listener> {
    let listener = |(name, bind): (Option<String>, String)| Listener {
        name: name.unwrap_or_else(|| UNNAMED.to_owned()),
        bind,
        advertised: None,
    };
    let mut listeners: Vec<Listener> = items(&args.listen).map(listener).collect();
    let default_name = if let [only] = &listeners[..] { only.name.clone() } else { UNNAMED.to_owned() };
    for (name, address) in items(args.advertise.as_deref().unwrap_or_default()) {
        let name = name.unwrap_or_else(|| default_name.clone());
        let why = match listeners.iter_mut().find(|listener| listener.name == name) {
            Some(Listener { advertised: advertised @ None, .. }) => {
                *advertised = Some(address);
                continue;
            }
            Some(_) => format!("listener {name} is advertised twice: keep one address"),
            None => format!("there is no listener {name}: add {name}://HOST:PORT to {LISTENERS} or --listen"),
        };
        problems.push(match chosen.get("advertise") {
            Some(entry) => entry.problem(why),
            None => Origin::CommandLine.problem(format!("--advertise: {why}")),
        });
    }
    show_first(&listeners, args);
    listeners
}

/// Gives `args` the addresses of the first listener.
pub(super) fn show_first(listeners: &[Listener], args: &mut StartArgs) {
    if let Some(first) = listeners.first() {
        (args.listen, args.advertise) = (first.bind.clone(), first.advertised.clone());
    }
}

/// Whether any address in a list of listeners has no name.
pub(super) fn has_unnamed(list: &str) -> bool {
    items(list).any(|(name, _)| name.is_none())
}

/// The settings `listeners` and `advertised.listeners`.
pub(super) fn settings(listeners: &[Listener]) -> Settings {
    let list = |address: fn(&Listener) -> Option<&String>| {
        let item = |listener: &Listener| Some(format!("{}://{}", listener.name, address(listener)?));
        listeners.iter().filter_map(item).collect::<Vec<_>>().join(",")
    };
    let lists = [(LISTENERS, list(|l| Some(&l.bind))), (ADVERTISED, list(|l| l.advertised.as_ref()))];
    lists
        .into_iter()
        .filter(|(_, list)| !list.is_empty())
        .map(|(name, list)| (name.to_owned(), list))
        .collect()
}
