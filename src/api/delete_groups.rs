//! DeleteGroups (42).

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::groups::once;
use crate::wire::group_id;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use ringlog_machine::base::error::ErrorCode;
use serde_json::{Value, json};

/// The groups, each once, to be dealt out to their coordinators.
#[must_use]
pub fn groups(request: &DeleteGroupsRequest) -> Vec<String> {
    once(&request.groups_names)
}

/// The response.
#[must_use]
pub fn reply(results: &[(String, ErrorCode)]) -> DeleteGroupsResponse {
    let results = results.iter().map(|(group, error)| {
        DeletableGroupResult::default().with_group_id(group_id(group)).with_error_code(error.0)
    });
    DeleteGroupsResponse::default().with_results(results.collect())
}

impl Api for DeleteGroupsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Delete on Group)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DeleteGroupsResponse> {
        access::split(
            &mut self.groups_names,
            |group| scope.access.check_group(group),
            |group, error| {
                DeletableGroupResult::default().with_group_id(group.clone()).with_error_code(error.0)
            },
            |results| DeleteGroupsResponse::default().with_results(results),
        )
    }

    fn merge(response: &mut DeleteGroupsResponse, denied: DeleteGroupsResponse) {
        response.results.extend(denied.results);
    }

    fn set_throttle_ms(response: &mut DeleteGroupsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DeleteGroupsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: results [code]);
    }
}

fn audit_items(request: &DeleteGroupsRequest, visit: &mut dyn FnMut(Value)) {
    for group in &request.groups_names {
        visit(json!({"group": group.as_str()}));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_once() {
        let names = ["a", "b", "a"].map(group_id).to_vec();
        assert_eq!(groups(&DeleteGroupsRequest::default().with_groups_names(names)), ["a", "b"]);
        let response = reply(&[("a".into(), ErrorCode::NON_EMPTY_GROUP)]);
        assert_eq!(
            (response.results[0].group_id.to_string(), response.results[0].error_code),
            ("a".into(), 68)
        );
    }
}
