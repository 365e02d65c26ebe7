//! Legacy: the functions that turn a request into a released [`Command`].

use crate::alter_configs::Settings;
use crate::resource::Changes;
use kafka_protocol::messages::*;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::compat::Command;
use ringlog_machine::cluster::metadata::{ApiError, Image, SettingChange};

/// Legacy: the command for the request, unless it needs none.
#[must_use]
pub fn alter_configs(request: &AlterConfigsRequest, changes: &mut Changes<Settings>) -> Option<Command> {
    crate::alter_configs::to_command(request, changes).map(Command::view)
}

/// Legacy: the command for the request.
///
/// # Errors
/// The request is invalid as a whole.
pub fn alter_partition_reassignments(
    version: i16,
    request: &AlterPartitionReassignmentsRequest,
) -> Result<Command, ErrorCode> {
    crate::alter_partition_reassignments::to_command(version, request).map(Command::view)
}

/// Legacy: the command for the request.
#[must_use]
pub fn create_partitions(request: &CreatePartitionsRequest) -> Command {
    Command::view(crate::create_partitions::to_command(request))
}

/// Legacy: the command for the request.
#[must_use]
pub fn create_topics(request: &CreateTopicsRequest) -> Command {
    Command::view(crate::create_topics::to_command(request))
}

/// Legacy: the command for the request.
#[must_use]
pub fn delete_topics(version: i16, request: &DeleteTopicsRequest) -> Command {
    Command::view(crate::delete_topics::to_command(version, request))
}

/// Legacy: the commands for the request.
///
/// # Errors
/// The request is invalid as a whole.
pub fn elect_leaders(
    version: i16,
    request: &ElectLeadersRequest,
    image: &Image,
) -> Result<Vec<Command>, ApiError> {
    Ok(crate::elect_leaders::to_commands(version, request, image)?.into_iter().map(Command::view).collect())
}

/// Legacy: the command for the request, unless it needs none.
#[must_use]
pub fn incremental_alter_configs(
    request: &IncrementalAlterConfigsRequest,
    changes: &mut Changes<Vec<SettingChange>>,
) -> Option<Command> {
    crate::incremental_alter_configs::to_command(request, changes).map(Command::view)
}

/// Legacy: the command for the request.
#[must_use]
pub fn unregister_broker(request: &UnregisterBrokerRequest) -> Command {
    Command::view(crate::unregister_broker::to_command(request))
}

/// Legacy: the command for the request.
#[must_use]
pub fn update_features(version: i16, request: &UpdateFeaturesRequest) -> Command {
    Command::view(crate::update_features::to_command(version, request))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_plan_converts_to_the_brokers_command() {
        let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(4));
        let released = crate::unregister_broker::plan(&request);
        assert_eq!(released, Command::UnregisterBroker { id: 4 });
        assert_eq!(crate::unregister_broker::to_command(&request), released.into());
    }
}
