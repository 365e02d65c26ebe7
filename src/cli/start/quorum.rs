//! Translates Kafka's description of a quorum into voters and addresses to join.
//!
//! | The configuration has | This node |
//! |---|---|
//! | `controller.quorum.voters` with this node | is a founding voter |
//! | `controller.quorum.voters` without it | joins those voters; refused for a controller |
//! | only itself in `controller.quorum.bootstrap.servers` | is a cluster of its own |
//! | other bootstrap servers | joins them; refused for a controller, since founders need each other's ids |
//! | `process.roles` and no quorum | is a cluster of its own, with a warning |
//! | `zookeeper.connect` and no quorum | is a cluster of its own; refused unless ZooKeeper is on this host |

use super::addresses::{HostName, is_localhost, is_wildcard, split};
use super::flags::Chosen;
use super::notice::Notice;
use crate::start::args::StartArgs;
use ringlog_machine::cluster::config::split_list;
use ringlog_server::config::keys::{BOOTSTRAP_SERVERS, VOTERS};
use ringlog_server::config::source::{Entries, Entry, Problem};

const ROLES: &str = "process.roles";

/// Whether `process.roles` has a role; none if it is not set.
fn has_role(entries: &Entries, role: &str) -> Option<bool> {
    entries.get(ROLES).map(|roles| split_list(&roles.value).any(|given| given == role))
}

/// Refuses a dedicated controller.
pub(super) fn check_roles(entries: &Entries) -> Option<Problem> {
    let roles = entries.get(ROLES).filter(|roles| roles.value == "controller")?;
    Some(roles.problem(
        "Ringlog has no dedicated controllers: write broker,controller and add a client listener, or make three of the \
         brokers the voters and drop this node",
    ))
}

/// Applies the table above to flags that are each valid.
pub(super) fn translate(
    args: &mut StartArgs,
    chosen: &Chosen,
    entries: &Entries,
    host_name: HostName,
    problems: &mut Vec<Problem>,
) -> Option<Notice> {
    let is_controller = has_role(entries, "controller");
    let voters = chosen.get("voters").filter(|entry| entry.name == VOTERS);
    let bootstrap = chosen.get("join").filter(|entry| entry.name == BOOTSTRAP_SERVERS);
    if let Some(bootstrap) = bootstrap {
        let (own, others): (Vec<_>, Vec<_>) =
            std::mem::take(&mut args.join).into_iter().partition(|server| is_own(args, server, host_name));
        args.join = others;
        if args.voters.is_empty() {
            if !args.join.is_empty() && is_controller.unwrap_or(!own.is_empty()) {
                problems.push(needs_voter_ids(bootstrap));
            }
            args.peer_advertise = args.peer_advertise.take().or(own.into_iter().next());
        }
    }
    if let Some(voters) = voters.filter(|_| args.voters.iter().all(|voter| voter.id != args.node_id)) {
        if is_controller == Some(true) && args.join.is_empty() {
            problems.push(voters.problem(format!(
                "this node, {}, is a controller but not a voter: add it, or set {ROLES}=broker to join them",
                args.node_id
            )));
        }
        args.join.extend(args.voters.drain(..).map(|voter| voter.address));
    }
    if args.voters.is_empty() && args.join.is_empty() {
        return check_alone(entries, bootstrap.is_some(), problems);
    }
    if let Some(entry) = voters.or(bootstrap).filter(|_| args.peer_listen.is_none()) {
        problems.push(entry.problem(
            "every broker of a cluster needs a listener for its peers: add CONTROLLER://:PORT to listeners, under \
             the name in controller.listener.names",
        ));
    }
    None
}

fn needs_voter_ids(bootstrap: &Entry) -> Problem {
    let voters =
        split_list(&bootstrap.value).map(|server| format!("ID@{server}")).collect::<Vec<_>>().join(",");
    bootstrap.problem(format!(
        "Ringlog has no format step, so a new cluster needs the node ids of its voters: add {VOTERS}={voters}. To join \
         a running cluster instead, set {ROLES}=broker"
    ))
}

/// Checks that a node without a quorum is meant to be a cluster of its own.
fn check_alone(entries: &Entries, names_itself: bool, problems: &mut Vec<Problem>) -> Option<Notice> {
    if let Some(roles) = entries.get(ROLES).filter(|roles| roles.value == "broker") {
        problems.push(roles.problem(format!(
            "a node that is only a broker needs a cluster to join: set {VOTERS}, or write broker,controller"
        )));
    }
    let Some(zookeeper) = entries.get("zookeeper.connect") else {
        return (entries.get(ROLES).is_some() && !names_itself).then_some(Notice::NoQuorum);
    };
    let is_local = |server: &str| is_localhost(split(server.split('/').next().unwrap_or(server)).0);
    if split_list(&zookeeper.value).all(is_local) {
        return Some(Notice::NoZooKeeper);
    }
    problems.push(zookeeper.problem(format!(
        "Ringlog does not use ZooKeeper, so each broker would form a cluster of its own: set {VOTERS}=ID@HOST:PORT,... \
         and add CONTROLLER://:PORT to listeners, or remove this key for a single broker"
    )));
    None
}

/// Whether an address is this node's peer listener, as far as its text shows.
fn is_own(args: &StartArgs, address: &str, host_name: HostName) -> bool {
    let Some((bound, bound_port)) = args.peer_listen.as_deref().map(split) else { return false };
    let (host, port) = split(address);
    let is_host = |own: &str| own.eq_ignore_ascii_case(host) || (is_localhost(own) && is_localhost(host));
    if args.peer_advertise.as_deref().map(split).is_some_and(|own| is_host(own.0) && own.1 == port) {
        return true;
    }
    let is_wildcard = args.peer_listen.as_deref().is_some_and(is_wildcard);
    let is_this_machine = || {
        is_localhost(host)
            || args.advertise.as_deref().is_some_and(|own| is_host(split(own).0))
            || host_name().is_some_and(|names| is_host(&names.short) || is_host(&names.canonical))
    };
    port == bound_port && (is_host(bound) || (is_wildcard && is_this_machine()))
}
