//! Config resources: Kafka's numbers for their kinds, and which of them can be changed here.

use crate::Outcomes;
use crate::access::{Access, permission};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::split_list;
use ringlog_machine::cluster::metadata::{ApiError, Command, ConfigResource, Image, SettingChange};
use ringlog_machine::cluster::security::acl::CLUSTER_NAME;
use std::path::Path;

/// A topic, by name.
pub(super) const TOPIC: i8 = 2;
/// A broker, by id; with an empty name all of them.
pub(super) const BROKER: i8 = 4;
/// The loggers of a broker.
pub(super) const BROKER_LOGGER: i8 = 8;
/// A subscription to clients' metrics.
pub(super) const CLIENT_METRICS: i8 = 16;
/// A group, by id.
pub(super) const GROUP: i8 = 32;

const CORDONED: &str = "cordoned.log.dirs";

/// Checks the API's permission on a resource. Brokers, their loggers and client metrics belong to the cluster.
pub(super) fn authorize(access: Access<'_>, kind: i8, name: &str) -> Result<(), ErrorCode> {
    match kind {
        TOPIC => access.check_topic(name),
        GROUP => access.check_group(name),
        _ => access.check_cluster(),
    }
}

/// Checks the permission to change `ringlog.acl.mode`, which has the same power as a change of ACLs.
pub(super) fn authorize_mode_change(access: Access<'_>) -> Result<(), ErrorCode> {
    access.require(permission!(Alter on Cluster), CLUSTER_NAME)
}

/// An error of INVALID_REQUEST.
pub(super) fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

/// The error for a kind of resource that has no settings here.
pub(super) fn unsupported(kind: i8) -> ApiError {
    let name = match kind {
        BROKER_LOGGER => "BROKER_LOGGER",
        CLIENT_METRICS => "CLIENT_METRICS",
        GROUP => "GROUP",
        _ => return invalid(format!("Unsupported resource type: {kind}")),
    };
    invalid(format!("Unsupported resource type: {name}"))
}

/// The broker that a resource names.
pub(super) fn broker_id(name: &str) -> Result<i32, ApiError> {
    name.parse().map_err(|_| invalid(format!("Broker id must be an integer, but it is: {name}")))
}

/// The resource whose settings are to change.
pub(super) fn to_change(kind: i8, name: &str) -> Result<ConfigResource, ApiError> {
    match kind {
        TOPIC => Ok(ConfigResource::Topic(name.to_owned())),
        BROKER if name.is_empty() => Ok(ConfigResource::Cluster),
        BROKER => broker_id(name).map(ConfigResource::Broker),
        other => Err(unsupported(other)),
    }
}

/// Checks the directories that a setting cordons. As in Kafka, only the broker itself accepts a path.
pub(super) fn check_cordoned(
    resource: &ConfigResource,
    (name, value): (&str, Option<&str>),
    (node_id, data_dirs): (i32, &[&Path]),
) -> Result<(), ApiError> {
    let (&ConfigResource::Broker(id), CORDONED, Some(value)) = (resource, name, value) else { return Ok(()) };
    let is_known = |entry: &&str| *entry == "*" || (id == node_id && data_dirs.contains(&Path::new(entry)));
    let Some(entry) = split_list(value).find(|entry| !is_known(entry)) else { return Ok(()) };
    let why = if id == node_id {
        let paths: Vec<_> = data_dirs.iter().map(|path| path.to_string_lossy()).collect();
        match &paths[..] {
            [path] => format!("the data directory of broker {id} is {path}"),
            _ => format!("the data directories of broker {id} are {}", paths.join(", ")),
        }
    } else {
        format!("only broker {id} can check a path, so send the request there")
    };
    let message = format!("Invalid value {entry} for configuration {name}: {why}, or use *");
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
}

/// Names of all resources of a kind, sorted. None for a kind that Kafka does not know.
pub(super) fn names(image: &Image, kind: i8) -> Option<Vec<String>> {
    match kind {
        TOPIC => Some(image.topics_by_name().iter().map(|topic| topic.name.to_string()).collect()),
        BROKER | BROKER_LOGGER => Some(image.brokers().map(|broker| broker.id.to_string()).collect()),
        GROUP => {
            let mut groups: Vec<String> = image.groups_with_settings().map(str::to_owned).collect();
            groups.sort_unstable();
            Some(groups)
        }
        CLIENT_METRICS => Some(Vec::new()),
        _ => None,
    }
}

/// The changes of a request that the metadata machine is to decide, and every resource in the order asked, refused
/// or not.
#[derive(Debug)]
pub struct Changes<C> {
    /// What to decide.
    pub commands: Vec<(ConfigResource, C)>,
    /// Kind and name of each resource, with what came of it if that is known already.
    resources: Vec<(i8, StrBytes, Known)>,
    /// The changes of groups, each with its index in `resources`. They need a command of their own.
    groups: Vec<(usize, Vec<SettingChange>)>,
}

/// What came of a resource, where it is known before the metadata machine has decided.
type Known = Option<Result<(), ApiError>>;

/// The outcome for one resource, as both ways of changing settings answer it.
pub(super) type Outcome = (i8, StrBytes, Result<(), ApiError>);

impl<C> Default for Changes<C> {
    fn default() -> Self {
        Changes { commands: Vec::new(), resources: Vec::new(), groups: Vec::new() }
    }
}

impl<C> Changes<C> {
    pub(super) fn add(&mut self, kind: i8, name: &StrBytes, change: Result<(ConfigResource, C), ApiError>) {
        let refused = match change {
            Ok(command) => {
                self.commands.push(command);
                None
            }
            Err(error) => Some(Err(error)),
        };
        self.resources.push((kind, name.clone(), refused));
    }

    /// A resource that is no metadata: what came of it is known.
    pub(super) fn add_done(&mut self, kind: i8, name: &StrBytes, result: Result<(), ApiError>) {
        self.resources.push((kind, name.clone(), Some(result)));
    }

    /// The group stays unsupported until [`Changes::set_group_results`].
    pub(super) fn add_group(&mut self, name: &StrBytes, changes: Vec<SettingChange>) {
        self.groups.push((self.resources.len(), changes));
        self.add_done(GROUP, name, Err(unsupported(GROUP)));
    }

    /// The command for the groups, if there are any.
    pub fn group_command(&self, replaces: bool, validate_only: bool) -> Option<Command> {
        let groups = self
            .groups
            .iter()
            .map(|(index, changes)| (self.resources[*index].1.to_string(), changes.clone()));
        (!self.groups.is_empty()).then(|| Command::AlterGroupConfigs {
            groups: groups.collect(),
            replaces,
            validate_only,
        })
    }

    /// Takes the results of that command, in its order.
    pub fn set_group_results(&mut self, results: impl IntoIterator<Item = Result<(), ApiError>>) {
        for ((index, _), result) in self.groups.iter().zip(results) {
            self.resources[*index].2 = Some(result);
        }
    }

    /// Refuses the commands that fail a check, so that the metadata machine does not see them.
    pub fn refuse(&mut self, check: impl Fn(&ConfigResource, &C) -> Result<(), ApiError>) {
        let mut open = self.resources.iter_mut().map(|(_, _, known)| known).filter(|known| known.is_none());
        self.commands.retain(|(resource, change)| {
            let known = open.next().expect("each command has its resource");
            *known = check(resource, change).err().map(Err);
            known.is_none()
        });
    }

    /// Puts the machine's results, which are in the order of the commands, to their resources.
    pub(super) fn outcomes(self, results: Outcomes<ConfigResource, ()>) -> Vec<Outcome> {
        let mut results = results.map(Vec::into_iter);
        let mut next = || match &mut results {
            Ok(results) => results.next().expect("each command has its result").1,
            Err(code) => Err(ApiError::bare(*code)),
        };
        self.resources
            .into_iter()
            .map(|(kind, name, known)| (kind, name, known.unwrap_or_else(&mut next)))
            .collect()
    }
}
