//! Reports admin requests, logins and denials to the audit log and the metrics.

use super::handlers::Call;
use super::{Shard, access};
use crate::clock::{monotonic_ms, wall_ms};
use crate::logging;
use crate::security::admission::Problem;
use crate::security::audit::{AccessEvent, AdminEvent, Client, DecidingAcl, Outcome, clip};
use ringlog_api::context::{RequestContext, Session};
use ringlog_api::exchange::Steps;
use ringlog_machine::cluster::security::Groups;
use ringlog_machine::cluster::security::authorizer::{Action, Match};
use std::net::{IpAddr, SocketAddr};

pub(super) fn client(session: &Session, address: IpAddr, client_id: Option<&str>) -> Client {
    Client {
        principal: clip(&session.principal().to_string()),
        address: address.to_canonical(),
        listener: session.listener.to_string(),
        client_id: client_id.map(clip),
    }
}

/// If a request changes the cluster, waits until its line is on the disk or has been dropped.
pub(super) async fn admin(call: &Call, steps: &dyn Steps) {
    let (security, grants) = (call.shard.security(), call.grants.take());
    let has_acls = || !access::is_off(&call.shard);
    if !steps.is_audited() || !security.audit.is_enabled(has_acls) {
        return;
    }
    let client = client(&call.session, call.client_address, call.client_id.as_deref());
    let mut event = AdminEvent::new(client, call.api.spec().name);
    event.acls = grants.unwrap_or_default();
    steps.visit_audit_items(&mut |item| event.add_item(item));
    // The channel closes when the write has ended.
    let _ = security.audit.admin(wall_ms(), &event).await;
}

/// Records which user has got a producer id.
pub(super) fn producer_id(call: &Call, producer_id: i64, transactional_id: Option<&str>) {
    let audit = &call.shard.security().audit;
    if audit.is_enabled(|| !access::is_off(&call.shard)) {
        let client = client(&call.session, call.client_address, call.client_id.as_deref());
        audit.access(
            wall_ms(),
            AccessEvent::ProducerId { client, producer_id, transactional_id: transactional_id.map(clip) },
        );
    }
}

/// Records a login. `user` is the name that the client claims, and the error is the reason for a failure.
pub(super) fn login(
    shard: &Shard,
    peer: SocketAddr,
    session: &Session,
    mechanism: &str,
    user: &str,
    result: Result<(), &str>,
) {
    let security = shard.security();
    match result {
        Ok(()) => security.metrics.logins_succeeded.inc(),
        Err(_) => security.metrics.logins_failed.inc(),
    };
    let event = AccessEvent::Login {
        result: if result.is_ok() { Outcome::Success } else { Outcome::Failure },
        user: clip(user),
        mechanism: clip(mechanism),
        address: peer.ip().to_canonical(),
        listener: session.listener.to_string(),
        reason: result.err().map(clip),
    };
    security.audit.access(wall_ms(), event);
}

/// Records an action that the ACLs do not allow. In the mode `log` it is not enforced.
pub(super) fn denial(
    shard: &Shard,
    context: &RequestContext<'_>,
    action: Action<'_>,
    by: Option<Match<'_>>,
    is_enforced: bool,
) {
    let security = shard.security();
    match is_enforced {
        true => security.metrics.denials_enforced.inc(),
        false => security.metrics.denials_logged.inc(),
    };
    let session = context.session;
    let is_presumed = by.is_some_and(|by| by.is_by_group()) && session.groups().is_unknown();
    if is_presumed
        && let Some(suppressed) = security.admission.may_log(monotonic_ms(), Problem::UnknownGroups)
    {
        let (principal, listener) = (clip(&session.principal().to_string()), &*session.listener);
        let fix = "set ringlog.oauth.groups.claim.name, and let the client request that claim; if the provider omits \
                   empty lists, set ringlog.oauth.groups.claim.optional=true";
        logging::warn!(
            principal,
            listener,
            reason = Groups::UNKNOWN_REASON,
            fix,
            suppressed,
            "ACLs deny a request"
        );
    }
    let event = AccessEvent::Denial {
        enforced: is_enforced,
        client: client(session, context.client_address, context.client_id),
        api: context.api.spec().name,
        operation: action.operation.name(),
        resource_type: action.resource_type.name(),
        resource: clip(action.name),
        acl: by.map(|by| Box::new(DecidingAcl::from(by))),
        reason: is_presumed.then_some(Groups::UNKNOWN_REASON),
    };
    security.audit.access(wall_ms(), event);
}
