//! AlterUserScramCredentials (51): sets and deletes SCRAM credentials. The salted password goes no further than this file.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{self, Audit};
use crate::definition::error_codes;
use crate::wire::{outcome, text};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::credential::{Credential, ITERATIONS_MAX, ITERATIONS_MIN, ScramHash};
use ringlog_machine::cluster::security::request::{CredentialChange, ItemResult, NAME_BYTES_MAX};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The audit log's names of the mechanisms, by wire code.
const MECHANISMS: &[&str] = &["UNKNOWN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

/// The distinct users of the request, and the change of each or why it is invalid. As in Kafka, a request changes at most
/// one credential of a user.
pub fn plan(
    request: &AlterUserScramCredentialsRequest,
) -> (Vec<&str>, Vec<Result<CredentialChange, ApiError>>) {
    let deletions = request.deletions.iter().map(|it| (it.name.as_str(), it.mechanism, None));
    let upsertions = request.upsertions.iter().map(|it| (it.name.as_str(), it.mechanism, Some(it)));
    let mut changes: BTreeMap<&str, Result<CredentialChange, ApiError>> = BTreeMap::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        let change = match changes.get(user) {
            None => parse(user, mechanism, upsertion),
            Some(Ok(_)) => Err(ApiError::new(
                ErrorCode::DUPLICATE_RESOURCE,
                "A request can change only one credential of a user. Send a request for each mechanism.",
            )),
            Some(Err(_)) => continue,
        };
        changes.insert(user, change);
    }
    changes.into_iter().unzip()
}

/// The response with the result of each user.
pub fn respond(users: &[&str], results: &[ItemResult]) -> AlterUserScramCredentialsResponse {
    let results = users.iter().zip(results.iter().map(outcome)).map(|(user, (code, message))| {
        AlterUserScramCredentialsResult::default()
            .with_user(text(user))
            .with_error_code(code)
            .with_error_message(message)
    });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

fn unacceptable(message: String) -> ApiError {
    ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, message)
}

fn parse(
    user: &str,
    mechanism: i8,
    upsertion: Option<&ScramCredentialUpsertion>,
) -> Result<CredentialChange, ApiError> {
    if !(1..=NAME_BYTES_MAX).contains(&user.len()) {
        return Err(unacceptable(format!("A user name must have 1 to {NAME_BYTES_MAX} bytes.")));
    }
    let hash = ScramHash::from_code(mechanism).ok_or_else(|| {
        let message = "Unknown SCRAM mechanism. Use SCRAM-SHA-256 or SCRAM-SHA-512.";
        ApiError::new(ErrorCode::UNSUPPORTED_SASL_MECHANISM, message)
    })?;
    let credential = upsertion.map(|upsertion| derive(hash, upsertion)).transpose()?;
    Ok(CredentialChange { user: user.to_owned(), hash, credential })
}

fn derive(hash: ScramHash, upsertion: &ScramCredentialUpsertion) -> Result<Credential, ApiError> {
    let ScramCredentialUpsertion { iterations, salt, salted_password, .. } = upsertion;
    let iterations = u32::try_from(*iterations).unwrap_or(0);
    if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
        return Err(unacceptable(format!("Iterations must be from {ITERATIONS_MIN} to {ITERATIONS_MAX}.")));
    }
    if [salt, salted_password].iter().any(|bytes| !(1..=NAME_BYTES_MAX).contains(&bytes.len())) {
        return Err(unacceptable(format!(
            "A salt or salted password must have 1 to {NAME_BYTES_MAX} bytes."
        )));
    }
    Ok(Credential::from_salted_password(hash, salted_password, salt, iterations))
}

impl Api for AlterUserScramCredentialsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterUserScramCredentialsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            let deleted = self.deletions.iter().map(|deletion| &deletion.name);
            let users: BTreeSet<_> =
                deleted.chain(self.upsertions.iter().map(|upsertion| &upsertion.name)).collect();
            let result = AlterUserScramCredentialsResult::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error));
            let results = users.into_iter().map(|user| result.clone().with_user(user.clone()));
            AlterUserScramCredentialsResponse::default().with_results(results.collect())
        })
    }

    fn set_throttle_ms(response: &mut AlterUserScramCredentialsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &AlterUserScramCredentialsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: results [code]);
    }
}

fn audit_items(request: &AlterUserScramCredentialsRequest, visit: &mut dyn FnMut(Value)) {
    for user in &request.deletions {
        let mechanism = audit::name(MECHANISMS, user.mechanism);
        visit(json!({"operation": "delete", "user": user.name.as_str(), "mechanism": mechanism}));
    }
    for user in &request.upsertions {
        let mechanism = audit::name(MECHANISMS, user.mechanism);
        visit(json!({"operation": "set", "user": user.name.as_str(), "mechanism": mechanism}));
    }
}
