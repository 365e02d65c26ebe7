//! DescribeUserScramCredentials (50): lists the mechanisms and iteration counts of users. Salts and keys are never sent.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::{outcome, text};
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::credential::{Credentials, ScramHash};
use std::collections::BTreeMap;

/// The response, with one result for each distinct user. A request that names no user lists all.
pub fn respond(
    request: &DescribeUserScramCredentialsRequest,
    credentials: &Credentials,
) -> DescribeUserScramCredentialsResponse {
    let mut counts = BTreeMap::new();
    request.users.iter().flatten().for_each(|user| *counts.entry(user.name.as_str()).or_insert(0) += 1);
    if counts.is_empty() {
        counts.extend(credentials.users().map(|user| (user, 1)));
    }
    let results = counts.into_iter().map(|(user, count)| {
        let described = describe(credentials, user, count);
        let (code, message) = outcome(&described);
        DescribeUserScramCredentialsResult::default()
            .with_user(text(user))
            .with_error_code(code)
            .with_error_message(message)
            .with_credential_infos(described.unwrap_or_default())
    });
    DescribeUserScramCredentialsResponse::default().with_error_message(None).with_results(results.collect())
}

fn describe(credentials: &Credentials, user: &str, count: usize) -> Result<Vec<CredentialInfo>, ApiError> {
    if count > 1 {
        let message = format!("User {user} appears more than once in the request.");
        return Err(ApiError::new(ErrorCode::DUPLICATE_RESOURCE, message));
    }
    if !credentials.has_user(user) {
        return Err(ApiError::new(
            ErrorCode::RESOURCE_NOT_FOUND,
            format!("User {user} has no SCRAM credential."),
        ));
    }
    let info = |hash: ScramHash| {
        let iterations = credentials.get(user, hash)?.iterations.cast_signed();
        Some(CredentialInfo::default().with_mechanism(hash.code()).with_iterations(iterations))
    };
    Ok(ScramHash::ALL.into_iter().filter_map(info).collect())
}

impl Api for DescribeUserScramCredentialsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeUserScramCredentialsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            let result = DescribeUserScramCredentialsResult::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error));
            let results = self.users.iter().flatten().map(|user| result.clone().with_user(user.name.clone()));
            DescribeUserScramCredentialsResponse::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error))
                .with_results(results.collect())
        })
    }

    fn set_throttle_ms(response: &mut DescribeUserScramCredentialsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DescribeUserScramCredentialsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code results [code]);
    }
}
