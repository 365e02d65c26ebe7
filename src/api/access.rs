//! Authorization in the terms of Kafka's ACLs.
//!
//! Each request type has an [`AccessRule`] that lists the operations it performs and the resources it names.
//! [`authorize`] puts each of them to an [`Authorizer`], and is the only source of the [`Authorized`] request that a
//! handler accepts.

mod rules;
#[cfg(test)]
mod tests;

pub(crate) use rules::AutoCreate;

use crate::api::context::RequestContext;
use std::fmt;
use std::ops::Deref;
use uuid::Uuid;

/// Kafka's `AclOperation`, with its wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
}

/// Kafka's `ResourceType`, with its wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceType {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
}

/// Which resources of a type a request touches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResourceName<'a> {
    /// The resource with this name.
    Literal(&'a str),
    /// The topic with this id. The authorizer looks up its name.
    TopicId(Uuid),
    /// Every resource of the type: the response lists them.
    All,
    /// At least one resource of the type, no matter which.
    Any,
}

impl ResourceName<'_> {
    /// The name of the cluster in ACLs.
    pub(crate) const CLUSTER: ResourceName<'static> = ResourceName::Literal("kafka-cluster");
}

/// An operation on a resource: one question to an [`Authorizer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Action<'a> {
    pub operation: Operation,
    pub resource_type: ResourceType,
    pub name: ResourceName<'a>,
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} on {:?}:", self.operation, self.resource_type)?;
        match self.name {
            ResourceName::Literal(name) => f.write_str(name),
            ResourceName::TopicId(id) => write!(f, "{id}"),
            ResourceName::All => f.write_str("(all)"),
            ResourceName::Any => f.write_str("(any)"),
        }
    }
}

/// One clause of an access rule: the operation that is required on each named resource of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Permission {
    pub operation: Operation,
    pub resource_type: ResourceType,
    /// An operation on the cluster that suffices instead.
    pub or_on_cluster: Option<Operation>,
}

/// What a request needs permission for. Every row of the API table requires one.
pub(crate) trait AccessRule {
    /// The clauses of the rule. Empty only for an API that is open to every client.
    const PERMISSIONS: &'static [Permission];

    /// Calls `visit` with each clause and each resource that it applies to, until one call fails. Allocates nothing.
    fn visit<E>(
        &self,
        version: i16,
        visit: impl FnMut(Permission, ResourceName<'_>) -> Result<(), E>,
    ) -> Result<(), E>;
}

/// Decides what a principal may do.
pub(crate) trait Authorizer {
    /// Whether the sender of a request may perform `action`.
    fn allows(&self, context: &RequestContext<'_>, action: Action<'_>) -> bool;

    /// Whether every action is allowed. [`authorize`] then skips the walk over the request.
    fn allows_everything(&self) -> bool {
        false
    }
}

/// The authorizer of a broker without ACLs.
pub(crate) struct AllowAll;

impl Authorizer for AllowAll {
    fn allows(&self, _: &RequestContext<'_>, _: Action<'_>) -> bool {
        true
    }

    fn allows_everything(&self) -> bool {
        true
    }
}

/// A request that has passed [`authorize`].
#[derive(Debug)]
pub(crate) struct Authorized<R>(R);

impl<R> Authorized<R> {
    /// The request, for a handler that drops it before it waits.
    pub(crate) fn into_inner(self) -> R {
        self.0
    }
}

impl<R> Deref for Authorized<R> {
    type Target = R;

    fn deref(&self) -> &R {
        &self.0
    }
}

/// The description of the first action of a request that the authorizer refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Denied(pub String);

/// Checks every action of `request`.
///
/// # Errors
/// [`Denied`] if the authorizer refuses any of them.
pub(crate) fn authorize<R: AccessRule>(
    authorizer: &impl Authorizer,
    context: &RequestContext<'_>,
    request: R,
) -> Result<Authorized<R>, Denied> {
    if authorizer.allows_everything() {
        return Ok(Authorized(request));
    }
    let allows_on_cluster = |operation| {
        let action = Action { operation, resource_type: ResourceType::Cluster, name: ResourceName::CLUSTER };
        authorizer.allows(context, action)
    };
    request.visit(context.version, |Permission { operation, resource_type, or_on_cluster }, name| {
        let action = Action { operation, resource_type, name };
        let is_allowed = or_on_cluster.is_some_and(allows_on_cluster) || authorizer.allows(context, action);
        if is_allowed { Ok(()) } else { Err(Denied(action.to_string())) }
    })?;
    Ok(Authorized(request))
}
