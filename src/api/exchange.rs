//! A request and its response on their way through the pipeline.
//!
//! The pipeline sees them as a `dyn` [`Steps`], so it is compiled once. The generic code in this file is compiled for every
//! API: keep it small.

use crate::access::{self, Authorized, Decision, Scope};
use crate::quota::{Mutation, MutationQuota};
use crate::table::{ApiSpec, Exchange};
use crate::{Api, View};
use bytes::Bytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_net::guard;
use ringlog_net::response::{self, EncodeError};
use ringlog_wire::{Cause, GuardError};
use serde_json::Value;
use std::mem;

/// The error for a body that its decoder rejects.
pub(super) const UNDECODABLE: GuardError = GuardError { field: "body", cause: Cause::Library };

/// The steps of the pipeline that depend on the API, in their order. A step that is called out of order panics.
pub trait Steps {
    /// Removes the denied items. Returns whether the handler must run. If not, the next step is [`Steps::complete`].
    fn authorize(&mut self, scope: Scope<'_>) -> bool;

    /// Whether the audit log must record the request.
    fn is_audited(&self) -> bool;

    /// Visits a JSON object for each allowed item that the request changes.
    fn visit_audit_items(&self, visit: &mut dyn FnMut(Value));

    /// The steps of the mutation quota, if the API creates or deletes partitions.
    fn metered(&mut self) -> Option<&mut dyn Metered>;

    /// Adds the denied items and the throttle time to the response, and visits its error codes.
    fn complete(&mut self, throttle_ms: Option<i32>, visit: &mut dyn FnMut(ErrorCode));

    /// The response frame, length prefix included.
    fn encode(&mut self, version: i16, correlation_id: i32) -> Result<Bytes, EncodeError>;
}

/// The steps of a [`MutationQuota`].
pub trait Metered {
    /// One entry per allowed topic, in the order of the request.
    fn mutations(&self, version: i16, view: View<'_>, config: &BrokerConfig) -> Vec<Mutation>;

    /// Keeps only the first `topics` of the request.
    fn truncate(&mut self, topics: usize);

    /// See `MutationQuota::settle`.
    fn settle(&mut self, topics: &[Mutation], admitted: usize) -> u64;
}

/// The messages of one API's [`Exchange`].
pub struct Messages<R: Api> {
    state: State<R>,
    /// The errors of the items that authorization has removed.
    denied: Option<R::Response>,
}

enum State<R: Api> {
    Decoded(R),
    Authorized(Authorized<R>),
    /// The handler owns the request, so that it can free the frame before it waits.
    Handling,
    Responded(R::Response),
}

impl<R: Api> Messages<R> {
    /// Decodes a body that [`checked_body`] has returned.
    pub(super) fn decode(
        body: &mut Bytes,
        version: i16,
        wrap: fn(Self) -> Exchange,
    ) -> anyhow::Result<Exchange> {
        Ok(wrap(Messages { state: State::Decoded(R::decode(body, version)?), denied: None }))
    }

    /// The request, for its handler.
    pub fn take_request(&mut self) -> Authorized<R> {
        let State::Authorized(request) = mem::replace(&mut self.state, State::Handling) else {
            out_of_order()
        };
        request
    }

    /// Stores the handler's response.
    pub fn set_response(&mut self, response: R::Response) {
        self.state = State::Responded(response);
    }

    fn request(&self) -> &R {
        let State::Authorized(request) = &self.state else { out_of_order() };
        request
    }

    /// The response, once the handler or authorization has made it.
    pub fn response(&mut self) -> &mut R::Response {
        let State::Responded(response) = &mut self.state else { out_of_order() };
        response
    }

    fn quota() -> MutationQuota<R> {
        R::MUTATION_QUOTA.expect("only an API with a mutation quota is metered")
    }
}

impl<R: Api> Steps for Messages<R> {
    fn authorize(&mut self, scope: Scope<'_>) -> bool {
        let State::Decoded(request) = mem::replace(&mut self.state, State::Handling) else { out_of_order() };
        *self = match access::authorize(request, scope) {
            Decision::Handle(request, denied) => Messages { state: State::Authorized(request), denied },
            Decision::Respond(response) => Messages { state: State::Responded(response), denied: None },
        };
        matches!(self.state, State::Authorized(_))
    }

    fn is_audited(&self) -> bool {
        R::AUDIT.is_some() && !self.request().is_validate_only()
    }

    fn visit_audit_items(&self, visit: &mut dyn FnMut(Value)) {
        if let Some(items) = R::AUDIT {
            items(self.request(), visit);
        }
    }

    fn metered(&mut self) -> Option<&mut dyn Metered> {
        // With a constant condition, `Metered` is not compiled for the other APIs.
        if const { R::MUTATION_QUOTA.is_some() } { Some(self) } else { None }
    }

    fn complete(&mut self, throttle_ms: Option<i32>, visit: &mut dyn FnMut(ErrorCode)) {
        if let Some(denied) = self.denied.take() {
            R::merge(self.response(), denied);
        }
        if let Some(ms) = throttle_ms {
            R::set_throttle_ms(self.response(), ms);
        }
        R::visit_error_codes(self.response(), visit);
    }

    fn encode(&mut self, version: i16, correlation_id: i32) -> Result<Bytes, EncodeError> {
        response::encode(version, correlation_id, &*self.response())
    }
}

impl<R: Api> Metered for Messages<R> {
    fn mutations(&self, version: i16, view: View<'_>, config: &BrokerConfig) -> Vec<Mutation> {
        (Self::quota().mutations)(self.request(), version, view, config)
    }

    fn truncate(&mut self, topics: usize) {
        let State::Authorized(request) = &mut self.state else { out_of_order() };
        request.narrow(|request| (Self::quota().truncate)(request, topics));
    }

    fn settle(&mut self, topics: &[Mutation], admitted: usize) -> u64 {
        Self::quota().settle(self.response(), topics, admitted)
    }
}

#[track_caller]
fn out_of_order() -> ! {
    unreachable!("a step of the request pipeline is out of order")
}

/// Returns a body that is safe to decode. It is a repaired copy if one of its strings is not UTF-8.
pub(super) fn checked_body(api: &ApiSpec, version: i16, body: Bytes) -> Result<Bytes, GuardError> {
    if !api.is_kafkas() {
        // These decoders reserve no memory for announced lengths, so a limit on the size replaces the guard.
        return if body.len() <= api.body_bytes_max { Ok(body) } else { Err(UNDECODABLE) };
    }
    match guard::check(api.key, version, &body) {
        Err(GuardError { cause: Cause::NotUtf8, .. }) => {
            let repaired = guard::repair_strings(api.key, version, &body)?;
            guard::check(api.key, version, &repaired).map(|_| repaired.into())
        }
        checked => checked.map(|_| body),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Access;
    use crate::balance;
    use crate::fixture::Fixture;
    use crate::quota::can_refuse_mutations;
    use crate::table::{ApiId, SPECS};
    use bytes::BytesMut;
    use kafka_protocol::messages::CreateTopicsRequest;
    use kafka_protocol::protocol::Encodable;

    fn create_topics(validate_only: bool) -> Exchange {
        let mut body = BytesMut::new();
        let request = CreateTopicsRequest::default().with_validate_only(validate_only);
        request.encode(&mut body, 7).expect("version 7 has the flag");
        Exchange::decode(ApiId::CreateTopics, 7, body.freeze()).expect("the request is valid")
    }

    #[test]
    fn a_request_that_only_validates_is_not_audited() {
        let fixture = Fixture::new();
        let scope = Scope { access: Access::UNRESTRICTED, version: 7, image: &fixture.image };
        for validate_only in [false, true] {
            let mut exchange = create_topics(validate_only);
            assert!(exchange.steps().authorize(scope));
            assert_eq!(exchange.steps().is_audited(), !validate_only);
        }
    }

    #[test]
    #[should_panic(expected = "out of order")]
    fn a_handler_cannot_get_a_request_before_authorization() {
        if let Exchange::CreateTopics(mut messages) = create_topics(false) {
            messages.take_request();
        }
    }

    #[test]
    fn the_mutation_quota_refuses_from_kafkas_versions() {
        let first_refusing = |api: &ApiSpec| {
            let id = ApiId::from_key(api.key)?;
            Some((api.name, (0..=api.max).find(|version| can_refuse_mutations(id, *version) == Some(true))?))
        };
        let found: Vec<_> = SPECS.iter().filter_map(first_refusing).collect();
        assert_eq!(found, [("CreateTopics", 6), ("DeleteTopics", 5), ("CreatePartitions", 3)]);
    }

    #[test]
    fn a_json_body_has_a_size_limit() {
        let error = |bytes| {
            let mut body = b"{}".to_vec();
            body.resize(bytes, b' ');
            Exchange::decode(ApiId::DescribeBalance, 0, body.into()).err()
        };
        assert_eq!(error(balance::REQUEST_BYTES_MAX), None);
        assert_eq!(error(balance::REQUEST_BYTES_MAX + 1), Some(UNDECODABLE));
    }
}
