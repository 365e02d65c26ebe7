//! AlterBackup (20008): holds and releases commits, reports a finished backup, restores SCRAM credentials, and takes over archives.

use super::balance::json_messages;
use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::export::Alter;
use ringlog_machine::data_plane::export::wire::{ALTER_BACKUP_KEY, Altered};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlterBackupRequest(pub Alter);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlterBackupResponse(pub Altered);

json_messages! {
    AlterBackupRequest: 1;
    AlterBackupResponse: 0;
}

impl Request for AlterBackupRequest {
    const KEY: i16 = ALTER_BACKUP_KEY;
    type Response = AlterBackupResponse;
}

impl Api for AlterBackupRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterBackupResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            AlterBackupResponse(Err(access::api_error(error)))
        })
    }

    /// A release is not audited: producers would wait for the audit log's write.
    fn is_validate_only(&self) -> bool {
        matches!(self.0, Alter::Release { .. })
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut AlterBackupResponse, _: i32) {}

    fn visit_error_codes(response: &AlterBackupResponse, visit: &mut dyn FnMut(ErrorCode)) {
        match &response.0 {
            Ok(results) => results.iter().filter_map(|result| result.err()).for_each(visit),
            Err(error) => visit(error.code),
        }
    }
}

fn audit_items(request: &AlterBackupRequest, visit: &mut dyn FnMut(Value)) {
    match &request.0 {
        Alter::Hold { .. } => visit(json!({"operation": "hold"})),
        Alter::Release { .. } => {}
        Alter::TakeOver => visit(json!({"operation": "take-over"})),
        Alter::Report => visit(json!({"operation": "report"})),
        Alter::Credentials(changes) => {
            for change in changes {
                visit(json!({"operation": "restore", "user": change.user, "mechanism": change.hash.name()}));
            }
        }
    }
}
