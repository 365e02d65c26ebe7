//! Authorization of requests.
//!
//! [`Api::PERMISSIONS`] is an API's rule: the operation that it needs on each type of resource. [`Access`] applies that
//! rule to one client. `authorize` splits a request into its allowed and denied items, and is the only source of the
//! [`Authorized`] request that a handler accepts. A response that lists resources filters them with the same [`Access`].
//!
//! The rules are those of Kafka's brokers and controllers. A denied topic gets the same error whether or not it exists.

use crate::Api;
use crate::wire::text;
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Image};
use ringlog_machine::cluster::security::acl::{CLUSTER_NAME, Operation, ResourceType, WILDCARD};
use ringlog_machine::cluster::security::authorizer::{self, Action, Authorizer, Match};
use std::collections::HashSet;
use std::ops::Deref;
use uuid::Uuid;

/// One clause of an access rule: the operation that is required on each named resource of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permission {
    pub operation: Operation,
    pub resource_type: ResourceType,
    /// An operation on the cluster that suffices instead.
    pub or_on_cluster: Option<Operation>,
}

impl Permission {
    pub(crate) const fn new(operation: Operation, resource_type: ResourceType) -> Permission {
        Permission { operation, resource_type, or_on_cluster: None }
    }

    fn on(self, name: &str) -> Action<'_> {
        Action { operation: self.operation, resource_type: self.resource_type, name }
    }

    /// The error of a request that lacks the permission.
    fn error(self) -> ErrorCode {
        match self.resource_type {
            ResourceType::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ResourceType::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ResourceType::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            _ => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        }
    }
}

/// A [`Permission`], written `Operation on ResourceType`. With `or Other`, the operation `Other` on the cluster suffices too.
macro_rules! permission {
    ($operation:ident on $type:ident) => {
        $crate::access::Permission::new(
            ringlog_machine::cluster::security::acl::Operation::$operation,
            ringlog_machine::cluster::security::acl::ResourceType::$type,
        )
    };
    ($operation:ident on $type:ident or $other:ident) => {
        $crate::access::Permission {
            or_on_cluster: Some(ringlog_machine::cluster::security::acl::Operation::$other),
            ..permission!($operation on $type)
        }
    };
}
pub(super) use permission;

/// Receives the actions that the ACLs deny, and the ACLs that allow the others.
pub trait Denials {
    /// `by` is the ACL that denies it, if there is one. `is_enforced` is false if the action goes ahead because the mode is `log`.
    fn record(&self, action: Action<'_>, by: Option<Match<'_>>, is_enforced: bool);

    fn record_grant(&self, _by: Match<'_>) {}
}

/// What the sender of one request may do.
///
/// `check` and `require` are for resources that the request names, and record a denial. `shows` and `permits` filter
/// what a response lists, and record nothing.
#[derive(Clone, Copy)]
pub struct Access<'a>(Option<Checks<'a>>);

/// The [`Access`] of a client while ACLs are not off.
#[derive(Clone, Copy)]
pub struct Checks<'a> {
    pub authorizer: Authorizer<'a>,
    /// The rule of the request's API.
    pub rule: &'static [Permission],
    pub is_enforced: bool,
    pub denials: &'a dyn Denials,
}

impl<'a> Checks<'a> {
    fn clause(&self, resource_type: ResourceType) -> Permission {
        let clause = self.rule.iter().find(|clause| clause.resource_type == resource_type);
        *clause.expect("the API's rule covers every type of resource that its requests name")
    }

    fn grant_on_cluster(&self, permission: Permission) -> Option<authorizer::Decision<'a>> {
        Some(self.authorizer.decide(Action::on_cluster(permission.or_on_cluster?))).filter(|it| it.is_allowed)
    }

    fn decide(&self, permission: Permission, name: &str) -> authorizer::Decision<'a> {
        self.grant_on_cluster(permission).unwrap_or_else(|| self.authorizer.decide(permission.on(name)))
    }

    fn deny(&self, action: Action<'_>, by: Option<Match<'_>>, error: ErrorCode) -> Result<(), ErrorCode> {
        self.denials.record(action, by, self.is_enforced);
        if self.is_enforced { Err(error) } else { Ok(()) }
    }
}

impl<'a> Access<'a> {
    /// ACLs are off.
    pub const UNRESTRICTED: Access<'static> = Access(None);

    pub fn new(checks: Checks<'a>) -> Access<'a> {
        Access(Some(checks))
    }

    /// Whether the ACLs can deny anything.
    pub fn is_enforced(self) -> bool {
        self.0.is_some_and(|checks| checks.is_enforced)
    }

    /// Checks the API's rule for a resource.
    #[inline]
    pub fn check(self, resource_type: ResourceType, name: &str) -> Result<(), ErrorCode> {
        self.0.map_or(Ok(()), |checks| self.require(checks.clause(resource_type), name))
    }

    pub(super) fn check_topic(self, name: &str) -> Result<(), ErrorCode> {
        self.check(ResourceType::Topic, name)
    }

    pub(super) fn check_group(self, name: &str) -> Result<(), ErrorCode> {
        self.check(ResourceType::Group, name)
    }

    pub(super) fn check_transactional_id(self, id: &str) -> Result<(), ErrorCode> {
        self.check(ResourceType::TransactionalId, id)
    }

    pub(super) fn check_cluster(self) -> Result<(), ErrorCode> {
        self.check(ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Checks that the API's rule holds for at least one resource of the type.
    pub(super) fn check_any(self, resource_type: ResourceType) -> Result<(), ErrorCode> {
        let Some(checks) = self.0 else { return Ok(()) };
        let clause = checks.clause(resource_type);
        if checks.grant_on_cluster(clause).is_some()
            || checks.authorizer.allows_any(clause.operation, resource_type)
        {
            return Ok(());
        }
        checks.deny(
            clause.on(WILDCARD),
            checks.authorizer.decide(clause.on(WILDCARD)).by,
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        )
    }

    /// Checks a permission that only some requests of the API need.
    pub(crate) fn require(self, permission: Permission, name: &str) -> Result<(), ErrorCode> {
        let Some(checks) = self.0 else { return Ok(()) };
        let decision = checks.decide(permission, name);
        if !decision.is_allowed {
            return checks.deny(permission.on(name), decision.by, permission.error());
        }
        if let Some(by) = decision.by {
            checks.denials.record_grant(by);
        }
        Ok(())
    }

    /// Whether the ACLs themselves satisfy the API's rule for a resource, whatever the mode.
    pub fn is_granted(self, resource_type: ResourceType, name: &str) -> bool {
        self.0.is_none_or(|checks| checks.decide(checks.clause(resource_type), name).is_allowed)
    }

    /// Whether a response of the API may list a resource.
    pub fn shows(self, resource_type: ResourceType, name: &str) -> bool {
        self.0.is_none_or(|checks| !checks.is_enforced) || self.is_granted(resource_type, name)
    }

    /// Whether an action would go ahead.
    pub fn permits(self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        let action = Action { operation, resource_type, name };
        self.0.is_none_or(|checks| !checks.is_enforced || checks.authorizer.allows(action))
    }
}

/// What [`Api::restrict`] decides with.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub access: Access<'a>,
    pub version: i16,
    pub image: &'a Image,
}

impl Scope<'_> {
    /// Checks a topic that requests give by name, or by id from version `ids_since` on. An unknown id is denied, because it
    /// has no name to check.
    pub(super) fn check_topic(self, ids_since: i16, name: &str, id: Uuid) -> Result<(), ErrorCode> {
        if self.version < ids_since {
            return self.access.check_topic(name);
        }
        self.access.check_topic(&self.image.topic(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?.name)
    }
}

/// What is left of a request.
pub enum Restricted<T> {
    /// All of it.
    No,
    /// Some items. The response holds the errors of the others.
    Partly(T),
    /// Nothing, so the handler does not run. This is the whole response.
    Wholly(T),
}

/// Allows or denies a request as a whole.
pub(super) fn whole<T>(result: Result<(), ErrorCode>, refuse: impl FnOnce(ErrorCode) -> T) -> Restricted<T> {
    result.map_or_else(|error| Restricted::Wholly(refuse(error)), |()| Restricted::No)
}

/// Removes the items that fail `check`, and returns what `refuse` makes of each.
pub(super) fn remove_denied<I, E>(
    items: &mut Vec<I>,
    check: impl Fn(&I) -> Result<(), ErrorCode>,
    refuse: impl Fn(&I, ErrorCode) -> E,
) -> Vec<E> {
    let mut denied = Vec::new();
    items.retain(|item| check(item).map_err(|error| denied.push(refuse(item, error))).is_ok());
    denied
}

/// Splits a request that is a list of items. `respond` wraps the results of the denied ones.
pub(super) fn split<I, E, T>(
    items: &mut Vec<I>,
    check: impl Fn(&I) -> Result<(), ErrorCode>,
    refuse: impl Fn(&I, ErrorCode) -> E,
    respond: impl FnOnce(Vec<E>) -> T,
) -> Restricted<T> {
    let denied = remove_denied(items, check, refuse);
    match (items.is_empty(), denied.is_empty()) {
        (true, _) => Restricted::Wholly(respond(denied)),
        (false, true) => Restricted::No,
        (false, false) => Restricted::Partly(respond(denied)),
    }
}

/// Keeps one result for a topic that the request repeats, as the handlers do.
pub(super) fn dedup<E, K: Eq + std::hash::Hash>(mut results: Vec<E>, key: impl Fn(&E) -> K) -> Vec<E> {
    let mut seen = HashSet::new();
    results.retain(|result| seen.insert(key(result)));
    results
}

/// The error of a denial. Its message names neither the resource nor the principal.
pub(super) fn api_error(code: ErrorCode) -> ApiError {
    let message = match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => "Topic authorization failed.",
        ErrorCode::GROUP_AUTHORIZATION_FAILED => "Group authorization failed.",
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => "Cluster authorization failed.",
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => "Transactional Id authorization failed.",
        ErrorCode::UNKNOWN_TOPIC_ID => "This server does not host this topic ID.",
        ErrorCode::INVALID_REQUEST => "Specify either the topic's name or its id.",
        _ => code.message(),
    };
    ApiError::new(code, message)
}

pub(super) fn message(code: ErrorCode) -> Option<StrBytes> {
    Some(text(&api_error(code).message))
}

/// The allowed part of a request.
#[derive(Debug)]
pub struct Authorized<R>(R);

impl<R> Authorized<R> {
    /// The request, for a handler that drops it before it waits.
    pub fn into_inner(self) -> R {
        self.0
    }

    /// Lets a later step remove items. It must not add any.
    pub(super) fn narrow<T>(&mut self, remove: impl FnOnce(&mut R) -> T) -> T {
        remove(&mut self.0)
    }
}

impl<R> Deref for Authorized<R> {
    type Target = R;

    fn deref(&self) -> &R {
        &self.0
    }
}

/// The result of [`authorize`].
pub(super) enum Decision<R: Api> {
    /// Run the handler, and [`Api::merge`] the errors of the denied items, if there are any.
    Handle(Authorized<R>, Option<R::Response>),
    /// Send this response.
    Respond(R::Response),
}

/// Splits a request by the rule of its API.
pub(super) fn authorize<R: Api>(mut request: R, scope: Scope<'_>) -> Decision<R> {
    let restricted = if scope.access.0.is_some() { request.restrict(scope) } else { Restricted::No };
    match restricted {
        Restricted::No => Decision::Handle(Authorized(request), None),
        Restricted::Partly(denied) => Decision::Handle(Authorized(request), Some(denied)),
        Restricted::Wholly(response) => Decision::Respond(response),
    }
}
