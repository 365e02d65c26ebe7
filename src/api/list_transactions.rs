//! ListTransactions (66): the transactional ids that this broker coordinates, by state and producer id (KIP-664), duration
//! (KIP-994) and pattern (KIP-1152).

use crate::Api;
use crate::access::{Access, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::wire::text;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse, ProducerId};
use regex_lite::{Regex, RegexBuilder};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::ResourceType;
use ringlog_machine::coordinators::transaction::{Status, TransactionCoordinator};
use std::collections::HashSet;
use std::sync::Arc;

/// States of Kafka that no id has here.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];
/// The most memory of a compiled pattern. It bounds the time of a match.
const PATTERN_BYTES_MAX: usize = 64 << 10;

/// A transactional id with its producer id and its status.
type Entry = (Arc<str>, i64, Status);

/// The filters of a request.
pub struct Filter {
    states: Vec<Status>,
    /// Empty for all.
    producer_ids: HashSet<i64>,
    started_before_ms: i64,
    pattern: Option<Regex>,
}

impl Filter {
    pub fn new(request: &ListTransactionsRequest, wall_ms: i64) -> Result<Filter, ErrorCode> {
        let (names, duration_ms) = (&request.state_filters, request.duration_filter);
        let states = Status::ALL.iter().filter(|(_, name)| names.is_empty() || names.contains(&text(name)));
        let compile = |pattern: &str| RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build();
        let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        // The pattern must be valid without the group around it too.
        let pattern =
            pattern.map(|pattern| compile(pattern).and_then(|_| compile(&format!("^(?:{pattern})$"))));
        Ok(Filter {
            states: states.map(|(status, _)| *status).collect(),
            producer_ids: request.producer_id_filters.iter().map(|id| id.0).collect(),
            started_before_ms: if duration_ms < 0 { i64::MAX } else { wall_ms.saturating_sub(duration_ms) },
            pattern: pattern.transpose().map_err(|_| ErrorCode::INVALID_REGULAR_EXPRESSION)?,
        })
    }

    /// The ids that pass the cheap filters.
    pub fn select(&self, coordinator: &TransactionCoordinator) -> Result<Vec<Entry>, ErrorCode> {
        let selected = coordinator.list()?.filter(|(_, it)| {
            self.states.contains(&it.status)
                && it.start_ms < self.started_before_ms
                && (self.producer_ids.is_empty() || self.producer_ids.contains(&it.producer.id))
        });
        Ok(selected.map(|(id, it)| (Arc::clone(id), it.producer.id, it.status)).collect())
    }

    /// A selected id's part of the response, if the client may describe the id and the pattern matches.
    pub fn show(&self, (id, producer_id, status): &Entry, access: Access<'_>) -> Option<TransactionState> {
        let is_shown = access.shows(ResourceType::TransactionalId, id)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(id));
        is_shown.then(|| {
            TransactionState::default()
                .with_transactional_id(text(id).into())
                .with_producer_id(ProducerId(*producer_id))
                .with_transaction_state(text(status.name()))
        })
    }
}

pub fn reply(
    request: &ListTransactionsRequest,
    listed: Result<Vec<TransactionState>, ErrorCode>,
) -> ListTransactionsResponse {
    let is_known =
        |name: &str| UNUSED_STATES.contains(&name) || Status::ALL.iter().any(|(_, known)| *known == name);
    let unknown = request.state_filters.iter().filter(|name| !is_known(name)).cloned();
    let response = ListTransactionsResponse::default().with_unknown_state_filters(unknown.collect());
    match listed {
        Ok(states) => response.with_transaction_states(states),
        Err(error) => response.with_error_code(error.0),
    }
}

impl Api for ListTransactionsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on TransactionalId)];
    const AUDIT: Audit<Self> = None;

    /// The handler applies the permissions to each resource of the response.
    fn restrict(&mut self, _: Scope<'_>) -> Restricted<ListTransactionsResponse> {
        Restricted::No
    }

    fn set_throttle_ms(response: &mut ListTransactionsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ListTransactionsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_the_whole_id() {
        let matches = |pattern| {
            let request =
                ListTransactionsRequest::default().with_transactional_id_pattern(Some(text(pattern)));
            let entry = ("app-1".into(), 0, Status::Empty);
            Filter::new(&request, 0).map(|filter| filter.show(&entry, Access::UNRESTRICTED).is_some())
        };
        assert_eq!(["", "app-.*", "app|1"].map(matches), [Ok(true), Ok(true), Ok(false)]);
        assert_eq!(["a)(b", "(a{999}){999}"].map(matches), [Err(ErrorCode::INVALID_REGULAR_EXPRESSION); 2]);
    }
}
