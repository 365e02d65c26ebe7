//! The [`Api`] trait: everything that the request pipeline needs to know of one API.

use crate::access::{Permission, Restricted, Scope};
use crate::audit::Audit;
use crate::quota::MutationQuota;
use kafka_protocol::protocol::Request;
use ringlog_machine::base::error::ErrorCode;

/// The access rules, audit items, quotas and error codes of an API. Its request type implements this in the API's file, and
/// a row of the [table](super::table) does not compile without it.
pub trait Api: Request {
    /// What a request needs permission for: at most one clause for each type of resource. Empty only for an API that is
    /// open to every client.
    const PERMISSIONS: &[Permission];

    /// What the audit log records of a request. Every API that changes the cluster for an administrator is audited.
    const AUDIT: Audit<Self>;

    /// Set for an API that creates or deletes partitions.
    const MUTATION_QUOTA: Option<MutationQuota<Self>> = None;

    /// Whether the handler's work after its first wait counts against `request_percentage`. The work before it always does.
    const IS_HANDLER_TIMED: bool = true;

    /// Removes the items that the client may not touch. It is not called while ACLs are off.
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<Self::Response>;

    /// Adds the errors of [`Restricted::Partly`] to the handler's response.
    fn merge(_response: &mut Self::Response, _denied: Self::Response) {
        unreachable!("a request of this API is allowed or denied as a whole");
    }

    /// Whether the request only validates a change. Such a request is not audited.
    fn is_validate_only(&self) -> bool {
        false
    }

    /// Sets the throttle time (KIP-219). The encoder omits the field in versions that lack it.
    fn set_throttle_ms(response: &mut Self::Response, ms: i32);

    /// Visits the error codes at every level of a response, including `NONE`, for the metrics.
    fn visit_error_codes(response: &Self::Response, visit: &mut dyn FnMut(ErrorCode));
}

/// Visits the codes of one struct. `code` is its own `error_code`, and `list [..]` descends into each element of a field.
macro_rules! error_codes {
    ($visit:ident, $value:ident:) => {};
    ($visit:ident, $value:ident: code $($rest:tt)*) => {
        $visit(ErrorCode($value.error_code));
        error_codes!($visit, $value: $($rest)*);
    };
    ($visit:ident, $value:ident: $list:ident [$($inner:tt)*] $($rest:tt)*) => {
        for element in &$value.$list {
            error_codes!($visit, element: $($inner)*);
        }
        error_codes!($visit, $value: $($rest)*);
    };
}
pub(super) use error_codes;

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
    use kafka_protocol::messages::{MetadataRequest, MetadataResponse};

    #[test]
    fn codes_of_every_level_are_visited() {
        let partitions = [5, 0].map(|code| MetadataResponsePartition::default().with_error_code(code));
        let topics = vec![
            MetadataResponseTopic::default().with_error_code(3),
            MetadataResponseTopic::default().with_partitions(partitions.to_vec()),
        ];
        let response = MetadataResponse::default().with_error_code(-1).with_topics(topics);
        let mut codes = Vec::new();
        MetadataRequest::visit_error_codes(&response, &mut |code| codes.push(code.0));
        assert_eq!(codes, [-1, 3, 0, 5, 0]);
    }
}
