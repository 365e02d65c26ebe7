//! `ringlog cluster`: members, quorum, balancing, settings, features and log levels.

mod balance;
mod brokers;
mod can_stop;
mod config;
mod elect;
mod features;
mod health;
mod list_moves;
mod log;
mod moves;
pub(super) mod partial;
mod status;
mod tiers;
mod voters;

use clap::{Args, Subcommand};
use uuid::Uuid;

pub(super) use balance::is_vacated;
pub(super) use features::features_document;
pub(super) use health::{HARMLESS_LAG_MAX, lagging_groups};
pub(super) use status::{Status, brokers_document, fallback_document, status_document};
pub(super) use voters::lacks_controller;

use ringlog_client::failure::Failure;
use ringlog_client::{ConnectArgs, units};

/// Options of `ringlog cluster`.
#[derive(Args, Debug)]
pub struct ClusterArgs {
    #[command(flatten)]
    pub(super) connect: ConnectArgs,
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Subcommand, Debug)]
enum ClusterCommand {
    /// Show the brokers, the metadata quorum, and offline, under-replicated or moving partitions
    Status,
    /// Check that all other brokers are stable, so that one can be stopped; exits with 1 if not
    CanStop(can_stop::CanStopArgs),
    /// Even out replicas, leaders, bytes and traffic, and wait until that is done
    Rebalance(balance::RebalanceArgs),
    /// Move all replicas off a broker, and remove it from the cluster once it is stopped
    Decommission(balance::DecommissionArgs),
    /// End a broker's decommission or maintenance
    Recommission(NodeArgs),
    /// Move all leaderships off a broker, so that it can be stopped for any length of time
    Maintenance(balance::MaintenanceArgs),
    /// Show, await or cancel partition moves
    Moves(list_moves::MovesArgs),
    /// Assign one partition's replicas by hand
    Move(balance::MoveArgs),
    /// Elect the preferred leaders, or unclean ones
    Elect(elect::ElectArgs),
    /// Show or change the settings of running brokers
    Config(config::ConfigArgs),
    /// Promote a broker to a voter of the metadata quorum
    AddVoter(VoterArgs),
    /// Demote a voter to a learner, which still serves clients
    #[command(mut_arg("listeners", |arg| arg.hide(true)))]
    RemoveVoter(VoterArgs),
    /// Remove a stopped, decommissioned broker from the cluster metadata
    Unregister(NodeArgs),
    /// Show or change the log levels of running brokers
    Log(LogArgs),
    /// Show or change the cluster's feature levels
    Features(FeaturesArgs),
}

/// Options of `ringlog cluster add-voter` and `remove-voter`.
#[derive(Args, Debug)]
struct VoterArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// Id of the broker's metadata directory [default: the id that the controller reports]
    #[arg(long, value_name = "ID", value_parser = folder_id)]
    directory_id: Option<Uuid>,
    /// Controller listener of the new voter; required by Kafka, not by Ringlog; repeatable
    #[arg(long = "listener", value_name = "NAME=HOST:PORT", value_parser = units::name_value)]
    listeners: Vec<(String, String)>,
}

/// Options of `ringlog cluster unregister` and `recommission`.
#[derive(Args, Debug)]
struct NodeArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
}

/// Options of `ringlog cluster log`.
#[derive(Args, Debug)]
struct LogArgs {
    /// Levels to set, such as ringlog::raft=debug; `TARGET=` restores the level from startup
    #[arg(value_name = "TARGET=LEVEL", value_parser = units::name_value)]
    levels: Vec<(String, String)>,
    /// Broker to show or change; repeatable; fenced brokers are skipped by default [default: all]
    #[arg(long = "node", value_name = "NODE")]
    nodes: Vec<i32>,
}

/// Options of `ringlog cluster features`.
#[derive(Args, Debug)]
struct FeaturesArgs {
    /// Set the level of a feature; repeatable, and applied atomically
    #[arg(long = "set", value_name = "NAME=LEVEL", value_parser = units::name_value)]
    set: Vec<(String, String)>,
    /// Allow lowering a level if no metadata is lost
    #[arg(long)]
    downgrade: bool,
    /// Validate --set without changing anything
    #[arg(long)]
    validate_only: bool,
}

/// An id as Kafka's tools print it.
fn folder_id(text: &str) -> Result<Uuid, String> {
    use base64::Engine;
    let bytes = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(text);
    let id = bytes.ok().and_then(|bytes| Uuid::from_slice(&bytes).ok());
    id.ok_or_else(|| {
        "expected a directory id of 22 characters, as shown by `ringlog cluster status --json`".to_owned()
    })
}

/// Runs one of the subcommands.
pub fn run(args: ClusterArgs) -> Result<(), Failure> {
    let connect = &args.connect;
    match args.command {
        ClusterCommand::Status => status::status(connect),
        ClusterCommand::CanStop(args) => can_stop::can_stop(connect, &args),
        ClusterCommand::Rebalance(args) => balance::rebalance(connect, &args),
        ClusterCommand::Decommission(args) => balance::decommission(connect, &args),
        ClusterCommand::Recommission(args) => balance::recommission(connect, args.node),
        ClusterCommand::Maintenance(args) => balance::maintenance(connect, &args),
        ClusterCommand::Moves(args) => list_moves::moves(connect, &args),
        ClusterCommand::Move(args) => balance::move_partition(connect, &args),
        ClusterCommand::Elect(args) => elect::elect(connect, &args),
        ClusterCommand::Config(args) => config::config(connect, &args),
        ClusterCommand::AddVoter(args) => voters::add(connect, &args),
        ClusterCommand::RemoveVoter(args) => voters::remove(connect, &args),
        ClusterCommand::Unregister(args) => brokers::unregister(connect, &args),
        ClusterCommand::Log(args) => log::log(connect, &args),
        ClusterCommand::Features(args) => features::features(connect, &args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_client::kafka::shown_id;

    #[test]
    fn ids_are_read_as_they_are_shown() {
        let id = Uuid::from_u128(0x1234_5678);
        assert_eq!(folder_id(&shown_id(&id)), Ok(id));
        assert!(folder_id("x").is_err() && folder_id("").is_err());
    }

    #[test]
    fn only_a_new_voter_is_shown_to_have_listeners() {
        let command = ClusterCommand::augment_subcommands(clap::Command::new("cluster"));
        let shows = |name: &str| {
            let mut arguments = command.find_subcommand(name).unwrap().get_arguments();
            arguments.any(|argument| argument.get_id() == "listeners" && !argument.is_hide_set())
        };
        assert!(shows("add-voter") && !shows("remove-voter"));
        let line = ["cluster", "remove-voter", "3", "--listener", "PLAINTEXT=h:1"];
        assert!(command.try_get_matches_from(line).is_ok(), "it is taken all the same");
    }
}
