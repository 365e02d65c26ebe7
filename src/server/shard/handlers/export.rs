//! The APIs of backups. The handlers box their futures, because every API's task is as large as the largest handler.

use super::{Call, HandlerError};
use crate::runtime::blocking::blocking;
use crate::runtime::join::all;
use crate::shard::connection::Response;
use crate::shard::{Shard, access, bootstrap, controller, fetch, queries, transactions};
use ringlog_api::access::Authorized;
use ringlog_api::alter_backup::{AlterBackupRequest, AlterBackupResponse};
use ringlog_api::export::{ExportRequest, ExportResponse};
use ringlog_api::export_metadata::{ExportMetadataRequest, ExportMetadataResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Command, Image, Reply};
use ringlog_machine::cluster::security::acl::ResourceType;
use ringlog_machine::cluster::security::credential::LoginSecret;
use ringlog_machine::cluster::security::request::{CredentialChange, Request};
use ringlog_machine::coordinators::transaction::Input;
use ringlog_machine::data_plane::export::wire::{Altered, ExportHead, PartitionHead};
use ringlog_machine::data_plane::export::{self, Action, Alter, Export, Metadata, Position};
use ringlog_machine::data_plane::replica::PROPOSAL_TIMEOUT_MS;
use ringlog_machine::data_plane::replica::{self, PartitionRead};
use ringlog_machine::tiered::archive::pointer::ArchiveChange;
use ringlog_net::fetch::Part;
use ringlog_net::response;
use std::rc::Rc;
use std::sync::Arc;

pub(super) async fn export(call: &Call, request: Authorized<ExportRequest>) -> ExportResponse {
    Box::pin(try_export(call, &request.into_inner().0))
        .await
        .unwrap_or_else(|error| ExportResponse(ExportHead(Err(error))))
}

pub(super) async fn metadata(call: &Call, _: Authorized<ExportMetadataRequest>) -> ExportMetadataResponse {
    ExportMetadataResponse(Box::pin(encode_metadata(call)).await.map(|()| Box::default()))
}

pub(super) async fn alter(call: &Call, request: Authorized<AlterBackupRequest>) -> AlterBackupResponse {
    let shard = &call.shard;
    AlterBackupResponse(match request.into_inner().0 {
        Alter::Hold { id, coordinators } => hold(shard, &coordinators, Input::Hold(id)).await,
        Alter::Release { id, coordinators } => hold(shard, &coordinators, Input::Release(id)).await,
        Alter::TakeOver => Box::pin(take_over(shard)).await,
        Alter::Report => Box::pin(report(shard)).await,
        Alter::Credentials(changes) => Box::pin(restore_credentials(shard, changes)).await,
    })
}

async fn try_export(call: &Call, request: &Export) -> Result<ExportResponse, ApiError> {
    export::check(request.partitions.len())?;
    let Action::Read { max_bytes, partition_max_bytes } = request.action else {
        return Ok(ExportResponse(ExportHead(Ok(log_states(call, request).await))));
    };
    let conn = call.conn.upgrade().ok_or_else(|| ApiError::bare(ErrorCode::NETWORK_EXCEPTION))?;
    let (reads, held) = fetch::export(call, conn, &request.partitions, max_bytes, partition_max_bytes).await;
    let response = ExportResponse(ExportHead(Ok(reads.iter().map(PartitionRead::exported).collect())));
    let head = response.frame_head(call.correlation_id, reads.iter().map(|read| read.bytes).sum());
    let records = reads.into_iter().flat_map(|read| read.records).filter(|it| !it.as_bytes().is_empty());
    let parts = std::iter::once(Part::Bytes(head)).chain(records.map(Part::Records));
    call.encoded.set(Some(Box::new(Ok(Response::Parts(parts.collect(), held)))));
    Ok(response)
}

async fn log_states(call: &Call, request: &Export) -> Vec<PartitionHead> {
    type Query = (Position, Result<(), ErrorCode>);
    let (image, action) = (call.shard.image(), request.action);
    let authorize = |position: &Position| {
        let topic = image.topic(position.topic).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        access::of(call, &image).check(ResourceType::Topic, &topic.name)
    };
    let serve = async move |owner: &Rc<Shard>, (position, allowed): Query| -> PartitionHead {
        allowed?;
        let now = owner.timing.read_time();
        replica::export::serve(&mut owner.input().replicas, now, action, &position).map(|log| (log.into(), 0))
    };
    let checked: Vec<Query> = request.partitions.iter().map(|it| (*it, authorize(it))).collect();
    queries::spread(&call.shard, checked, |(position, _)| position.key(), serve).await
}

/// An image with every change that was committed before this call.
async fn current_image(shard: &Shard) -> Result<Arc<Image>, ApiError> {
    queries::confirm_leadership(shard).await.map_err(|_| {
        ApiError::new(ErrorCode::REQUEST_TIMED_OUT, "The active controller cannot be reached.")
    })?;
    Ok(shard.image())
}

/// The metadata of a large cluster has megabytes, so a worker thread encodes it.
async fn encode_metadata(call: &Call) -> Result<(), ApiError> {
    let (image, node) = (current_image(&call.shard).await?, &call.shard.shared);
    let (node_id, file, correlation_id) = (node.node_id, node.settings.file.clone(), call.correlation_id);
    let encode = move || {
        let metadata = Box::new(Metadata::of(&image, node_id, &file));
        response::encode(0, correlation_id, &ExportMetadataResponse(Ok(metadata)))
    };
    let encoded = blocking(encode).await.map(Response::Bytes).map_err(HandlerError::Unencodable);
    call.encoded.set(Some(Box::new(encoded)));
    Ok(())
}

async fn hold(shard: &Rc<Shard>, coordinators: &[i32], input: Input) -> Altered {
    export::check(coordinators.len())?;
    let requests =
        coordinators.iter().map(|partition| transactions::request(shard, *partition, input.clone()));
    Ok(all(requests.collect()).await.into_iter().map(|result| result?.0.held()).collect())
}

async fn report(shard: &Shard) -> Altered {
    let command = Command::ReportBackup { time_ms: shard.timing.read_time().wall_ms };
    match controller::submit(shard, command, PROPOSAL_TIMEOUT_MS).await.map_err(ApiError::bare)? {
        Reply::BackupReported(result) => result.map(|()| Vec::new()),
        _ => Err(ApiError::bare(ErrorCode::UNKNOWN_SERVER_ERROR)),
    }
}

async fn take_over(shard: &Shard) -> Altered {
    let from = shard.image().archives().claim();
    if from.is_lost() {
        let to = from.taking_over(shard.timing.read_time().wall_ms, uuid::Uuid::new_v4().as_u64_pair().0);
        // Only a concurrent take-over refuses it.
        let command = Command::AlterArchives(vec![ArchiveChange::SetClaim { from, to }]);
        controller::submit(shard, command, PROPOSAL_TIMEOUT_MS).await.map_err(ApiError::bare)?;
    }
    Ok(Vec::new())
}

async fn restore_credentials(shard: &Shard, changes: Vec<CredentialChange>) -> Altered {
    let changes = export::new_credentials(&*current_image(shard).await?, changes)?;
    let request = Request::AlterCredentials { changes, secret: LoginSecret(bootstrap::random_bytes()) };
    // Only a deletion can fail by itself.
    controller::alter_security(shard, request).await.map(|_| Vec::new())
}
