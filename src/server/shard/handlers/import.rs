//! The APIs that fill a topic for a migration or a restore.

use super::{Call, MISMATCH};
use crate::logging;
use crate::runtime::oneshot;
use crate::shard::host::WaitToken;
use crate::shard::{Shard, controller, queries};
use ringlog_api::access::Authorized;
use ringlog_api::import::{
    AlterImportsRequest, AlterImportsResponse, DescribeImportsRequest, DescribeImportsResponse,
    ImportMessage, ImportReply,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Command, Reply};
use ringlog_machine::data_plane::import::request::{
    Change, Changed, ImportPartition, ImportRequest, ImportResponse,
};
use ringlog_machine::data_plane::replica::PROPOSAL_TIMEOUT_MS;
use std::rc::Rc;

/// Every partition is passed to its shard before the first wait, which keeps the order of the connection.
pub(super) async fn import(call: &Call, request: Authorized<ImportMessage>) -> ImportReply {
    let ImportRequest { timeout_ms, partitions } = request.into_inner().0;
    let run = async move |owner: &Rc<Shard>, partition: ImportPartition| {
        let (now, (sender, result)) = (owner.timing.read_time(), oneshot::local());
        owner.input().replicas.import(now, partition, timeout_ms.into(), WaitToken::Import(sender));
        result.await.expect("the machine completes every token")
    };
    let results = queries::spread(&call.shard, partitions, |partition| partition.key, run).await;
    log_limit(results.iter().filter_map(|result| result.as_ref().err()));
    ImportReply(ImportResponse(results))
}

pub(super) async fn alter(call: &Call, request: Authorized<AlterImportsRequest>) -> AlterImportsResponse {
    let changed = submit(&call.shard, request.into_inner().0).await;
    log_limit(changed.as_ref().err().into_iter());
    AlterImportsResponse(changed)
}

async fn submit(shard: &Shard, change: Change) -> Changed {
    // An older controller does not respond to the command.
    shard.image().check_import_change_level(&change)?;
    match controller::submit(shard, Command::AlterImports(change), PROPOSAL_TIMEOUT_MS)
        .await
        .map_err(ApiError::bare)?
    {
        Reply::ImportsAltered(changed) => changed,
        _ => unreachable!("{MISMATCH}"),
    }
}

pub(super) async fn describe(
    call: &Call,
    request: Authorized<DescribeImportsRequest>,
) -> DescribeImportsResponse {
    let DescribeImportsRequest(request) = request.into_inner();
    DescribeImportsResponse(match queries::confirm_leadership(&call.shard).await {
        Ok(()) => Ok(call.shard.image().describe_imports(&request)),
        Err(_) => {
            Err(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, "The active controller cannot be reached."))
        }
    })
}

fn log_limit<'a>(mut errors: impl Iterator<Item = &'a ApiError>) {
    let is_limit = |code| {
        matches!(code, ErrorCode::POLICY_VIOLATION | ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::INVALID_RECORD)
    };
    if let Some(error) = errors.find(|error| is_limit(error.code)) {
        logging::warn!(limit = error.message, "rejecting an import");
    }
}
