//! Deciding commands: a command and the image it is decided on in, records and an answer out. Nothing changes here.

mod all;
mod archives;
mod brokers;
mod create;
mod delete;
mod directories;
mod durability;
mod elect;
mod features;
#[cfg(test)]
pub(crate) mod fixture;
mod groups;
mod held;
mod imports;
mod isr;
mod life;
mod lost;
mod partitions;
mod reassign;
mod settings;
mod shard_keys;
mod unclean;

use std::collections::BTreeSet;

use uuid::Uuid;

use super::command::{ApiError, Command, Registration, Reply};
use super::directories::DirectoryChange;
use super::directories::choice::assign_new_replicas;
use super::image::Image;
use super::record::{Record, Topic, TransferRecord};
use crate::base::error::ErrorCode;
use crate::base::limits::PRODUCER_ID_BLOCK;
use crate::cluster::config::{Settings, TopicConfig};
use crate::cluster::security::request as security;
use crate::control_plane::balance::admin as balance;

pub use all::{Decided, decide_all};
pub(crate) use directories::alter_directories;
pub(crate) use elect::move_leader;
pub(crate) use reassign::reassign_one;

/// So many partitions are looked at in the time that a record takes, as an estimate.
const LOOKS_PER_RECORD: usize = 32;

/// What the controller has heard of brokers lately. It is in no log: the next controller hears it anew.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reports {
    /// Those that it has heard of: they are not fenced, and a broker with another data folder does not take their id.
    pub alive: BTreeSet<i32>,
    /// Those that lack much of the metadata, or whose disk hangs: they come to lead only where nobody else can.
    pub behind: BTreeSet<i32>,
    /// Those whose disk is nearly full: they get new replicas only where the others are too few.
    pub crowded: BTreeSet<i32>,
    /// Those whose disk hangs or has just stalled: eligible replicas lead in their place, and they take over nothing from a
    /// broker that leaves because of its own disk.
    pub hanging: BTreeSet<i32>,
}

/// What a decision needs to know beside the image.
pub struct Context<'a> {
    /// The node that decides.
    pub node_id: i32,
    /// What it was started with.
    pub settings: &'a Settings,
    /// What was heard of brokers.
    pub reports: &'a Reports,
    /// Nodes that vote on the metadata: their brokers are not forgotten.
    pub voters: &'a BTreeSet<i32>,
    /// Gives a random id for each topic, usable in the sense of [`super::is_usable_id`].
    pub new_id: &'a mut dyn FnMut() -> Uuid,
}

impl Context<'_> {
    fn topic_config(&self, image: &Image, topic: &Topic) -> TopicConfig {
        image.resolve_topic_config(topic, self.node_id, self.settings)
    }
}

/// What a command leads to: records to be made durable and applied together, and the answer to give after that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// None where nothing changes; the answer may then be given once what it was decided on is durable.
    pub records: Vec<Record>,
    /// How many records were made, those included that are not kept because the command was only to be validated. A look
    /// through all partitions counts as one record for each `LOOKS_PER_RECORD` of them.
    pub made: usize,
    /// The answer.
    pub reply: Reply,
}

/// Decides a command on an image.
#[must_use]
pub fn decide(image: &Image, context: &mut Context<'_>, command: &Command) -> Decision {
    let mut records = Vec::new();
    let reply = dispatch(image, context, command, &mut records);
    settings::agree_at_new_level(image, context, &mut records);
    assign_new_replicas(image, &mut records);
    archives::follow_topics(image, context, &mut records);
    let made = records.len() + items_scanned(image, command, &records) / LOOKS_PER_RECORD;
    if command.validate_only() {
        records.clear();
    }
    Decision { records, made, reply }
}

fn dispatch(image: &Image, context: &mut Context<'_>, command: &Command, records: &mut Vec<Record>) -> Reply {
    match command {
        Command::FormCluster { cluster_id } => Reply::Formed(form(image, *cluster_id, records)),
        Command::RegisterBroker(registration) => {
            Reply::Registered(brokers::register(image, context, registration, records))
        }
        Command::CreateTopics { topics, .. } => {
            Reply::Created(create::create_topics(image, context, topics, records))
        }
        Command::DeleteTopics { topics } => {
            Reply::Deleted(delete::delete_topics(image, context, topics, records))
        }
        Command::CreatePartitions { topics, .. } => {
            Reply::Partitions(partitions::create_partitions(image, context, topics, records))
        }
        Command::AlterConfigs { resources, .. } => {
            Reply::Altered(settings::replace(image, context, resources, records))
        }
        Command::IncrementalAlterConfigs { resources, .. } => {
            Reply::Altered(settings::change(image, context, resources, records))
        }
        Command::AlterGroupConfigs { groups, replaces, .. } => {
            Reply::GroupsAltered(groups::alter(image, context, groups, *replaces, records))
        }
        Command::FenceBroker { id, epoch } => {
            Reply::Fenced(life::fence(image, context, *id, *epoch, records))
        }
        Command::FenceBrokers(brokers) => {
            Reply::Fenced(life::fence_together(image, context, brokers, records))
        }
        Command::UnfenceBroker { id, epoch } => {
            Reply::Unfenced(life::unfence(image, context, *id, *epoch, records))
        }
        Command::StopBroker { id, epoch, comes_back } => {
            Reply::Stopping(life::stop(image, context, *id, *epoch, *comes_back, records))
        }
        Command::UnregisterBroker { id } => {
            Reply::Unregistered(life::unregister(image, context, *id, records))
        }
        Command::UpdateFeatures { updates, .. } => {
            Reply::FeaturesUpdated(features::update(image, context, updates, records))
        }
        Command::RaiseToFloor => {
            records.extend(features::raise_to_floor(image));
            Reply::FeaturesUpdated(Ok(()))
        }
        Command::ElectLeaders { unclean, partitions } => {
            Reply::Elected(elect::elect_leaders(image, context, *unclean, partitions.as_deref(), records))
        }
        Command::ChangeIsr { broker, epoch, changes } => {
            Reply::IsrChanged(isr::change(image, context, (*broker, *epoch), changes, records))
        }
        Command::LoseRecords { broker, epoch, partitions } => {
            Reply::RecordsLost(lost::lose(image, context, (*broker, *epoch), partitions, records))
        }
        Command::AlterPartitionReassignments { partitions, allow_factor_change } => {
            Reply::Reassigned(reassign::reassign(image, context, partitions, *allow_factor_change, records))
        }
        Command::AllocateProducerIds => Reply::ProducerIds(allocate_producer_ids(image, records)),
        Command::AlterSecurity(request) => Reply::SecurityAltered(security::alter(image, request, records)),
        Command::AlterBalance(change) => {
            Reply::BalanceAltered(balance::alter(image, context, change, records))
        }
        Command::AlterImports(change) => {
            Reply::ImportsAltered(imports::alter(image, context, change, records))
        }
        Command::ReportBackup { time_ms } => {
            records.push(Record::Transfer(TransferRecord::BackupFinished { time_ms: *time_ms }));
            Reply::BackupReported(Ok(()))
        }
        Command::AlterArchives(changes) => Reply::ArchivesAltered(archives::alter(image, changes, records)),
        Command::CompareLogs { broker, epoch, reports } => {
            Reply::LogsCompared(durability::compare(image, context, (*broker, *epoch), reports, records))
        }
        Command::MoveShards(moves) => {
            super::sharding::moves::decide(image, moves, records);
            Reply::ShardsMoved
        }
        Command::SetHealth(change) => Reply::HealthSet(life::set_health(image, context, *change, records)),
        Command::StartMoves(moves) => {
            Reply::MovesStarted(balance::start_moves(image, context, moves, records))
        }
        Command::AlterDirectories(changes) => {
            Reply::DirectoriesAltered(alter_directories(image, context, changes, records))
        }
    }
}

/// An upper bound of the partitions or ACLs that deciding a command has scanned.
fn items_scanned(image: &Image, command: &Command, records: &[Record]) -> usize {
    match command {
        Command::AlterSecurity(security::Request::DeleteAcls(filters)) => filters.len() * image.acls().len(),
        Command::AlterSecurity(security::Request::AlterRoles(_) | security::Request::AlterAccess(_)) => {
            image.acls().len()
        }
        Command::AlterDirectories(changes) => {
            let scans = |change: &&DirectoryChange| {
                matches!(change, DirectoryChange::SetFull { .. } | DirectoryChange::Drop { .. })
            };
            changes.iter().filter(scans).count() * image.partition_count()
        }
        _ if looks_through_all(image, command, records) => image.partition_count(),
        _ => 0,
    }
}

/// Whether all partitions were looked through for those that a command bears on, which led to these records.
fn looks_through_all(image: &Image, command: &Command, records: &[Record]) -> bool {
    match command {
        Command::RegisterBroker(Registration { id, .. })
        | Command::FenceBroker { id, .. }
        | Command::UnfenceBroker { id, .. }
        | Command::StopBroker { id, .. } => image.load(*id).replicas > 0,
        Command::AlterConfigs { .. } | Command::IncrementalAlterConfigs { .. } | Command::AlterImports(_) => {
            settings::are_judged_anew(records)
        }
        Command::SetHealth(_) | Command::FenceBrokers(_) => true,
        _ => false,
    }
}

fn form(image: &Image, id: Uuid, records: &mut Vec<Record>) -> Result<(), ApiError> {
    if image.cluster_id.is_some() {
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, "The cluster is already formed."));
    }
    records.push(Record::Cluster { id });
    Ok(())
}

fn allocate_producer_ids(image: &Image, records: &mut Vec<Record>) -> Result<(i64, i64), ApiError> {
    let first = image.next.producer_id;
    let Some(next) = first.checked_add(PRODUCER_ID_BLOCK) else {
        return Err(ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, "All producer ids have been handed out."));
    };
    records.push(Record::ProducerIds { next });
    Ok((first, PRODUCER_ID_BLOCK))
}

/// The items that occur more than once.
fn repeated<'a, T: Ord + ?Sized + 'a>(items: impl Iterator<Item = &'a T>) -> BTreeSet<&'a T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| !seen.insert(*item)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::Cluster;

    #[test]
    fn a_cluster_is_formed_once() {
        let mut cluster = Cluster::unformed();
        let command = Command::FormCluster { cluster_id: Uuid::from_u128(9) };
        assert_eq!(cluster.run(&command), Reply::Formed(Ok(())));
        assert_eq!(cluster.image.cluster_id(), Some(Uuid::from_u128(9)));
        let Reply::Formed(Err(error)) = cluster.run(&command) else { panic!() };
        assert_eq!(error.code, ErrorCode::INVALID_REQUEST);
    }

    #[test]
    fn producer_ids_come_in_blocks_that_never_overlap() {
        let mut cluster = Cluster::of(1);
        for block in 0..3 {
            assert_eq!(
                cluster.run(&Command::AllocateProducerIds),
                Reply::ProducerIds(Ok((block * 1000, 1000)))
            );
        }
        cluster.image.apply_record(&Record::ProducerIds { next: i64::MAX - 5 });
        let Reply::ProducerIds(Err(error)) = cluster.run(&Command::AllocateProducerIds) else { panic!() };
        assert_eq!(error.code, ErrorCode::UNKNOWN_SERVER_ERROR);
    }
}
