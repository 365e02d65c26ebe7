//! Carries requests to their share sessions, and counts the sessions of all shards against the broker's limit.

use super::{Client, input};
use crate::shard::{Shard, coordinators};
use ringlog_api::share_acknowledge::Plan;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::coordinators::share::{
    Member, OPEN_EPOCH, SessionError, SessionPlan, SessionRequest, session_shard,
};
use std::mem::take;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Updates a request's session, and starts loading the partitions that have entered it.
pub(super) async fn begin(client: &Client<'_>, plan: &mut Plan) -> Result<SessionPlan, ApiError> {
    let shard = &client.call.shard;
    if let Some(limit) = plan.exceeded_limit() {
        coordinators::log_limit(limit, &plan.group);
    }
    if plan.epoch == OPEN_EPOCH {
        shard.requests.shares.connections.borrow_mut().insert(client.conn.id);
    }
    let request = SessionRequest {
        group: Arc::clone(&plan.group),
        member_id: Arc::clone(&plan.member_id),
        principal: client.call.session.principal().clone(),
        connection: (shard.id, client.conn.id),
        epoch: plan.epoch,
        added: take(&mut plan.added),
        forgotten: take(&mut plan.forgotten),
    };
    let home = session_shard(&plan.group, &plan.member_id, shard.shared.shards);
    let session = shard.compute(home, move |home| begin_here(home, request)).await.map_err(|error| {
        let SessionError::Limit(limit) = error else {
            return ApiError::new(error.code(), error.code().message());
        };
        coordinators::log_limit(limit, &plan.group);
        ApiError::new(error.code(), format!("The broker has reached a limit: {limit}."))
    })?;
    session.replaced.iter().for_each(|replaced| release(shard, replaced));
    for (owner, keys) in client.locate_all(session.entered.iter().copied()).0 {
        let member = session.member.clone();
        run_on(shard, owner, move |owner| {
            input(owner, |shares, now, replicas| shares.enter(now, replicas, &member, &keys))
        });
    }
    Ok(session)
}

fn begin_here(shard: &Shard, request: SessionRequest) -> Result<SessionPlan, SessionError> {
    let (total, max) = (&shard.shared.replicas.share_sessions, shard.config().delivery.max_share_sessions);
    let has_slot = request.epoch == OPEN_EPOCH
        && total.try_update(Relaxed, Relaxed, |count| (count < max).then_some(count + 1)).is_ok();
    shard.input().with_shares(|shares, _| {
        let slots = shares.sessions.count() + usize::from(has_slot);
        let result = shares.sessions.begin(request, has_slot);
        if let unused @ 1.. = slots - shares.sessions.count() {
            total.fetch_sub(unused, Relaxed);
        }
        result
    })
}

/// Runs `work` on a shard before anything that this shard computes there later.
fn run_on(shard: &Rc<Shard>, on: usize, work: impl FnOnce(&Rc<Shard>) + Send + 'static) {
    if on == shard.id { work(shard) } else { shard.send(on, work) }
}

/// Releases the records of a closed session.
pub(super) fn release(shard: &Rc<Shard>, member: &Member) {
    for owner in 0..shard.shared.shards {
        let member = member.clone();
        run_on(shard, owner, move |owner| {
            input(owner, |shares, now, replicas| shares.release(now, replicas.view(), &member))
        });
    }
}

/// Closes the sessions that one of this shard's connections has opened.
pub(in crate::shard) fn close_connection(shard: &Shard, id: u64) {
    if !shard.requests.shares.connections.borrow_mut().remove(&id) {
        return;
    }
    let connection = (shard.id, id);
    for home in 0..shard.shared.shards {
        shard.send(home, move |home| {
            let members = home.input().with_shares(|shares, _| shares.sessions.close_connection(connection));
            home.shared.replicas.share_sessions.fetch_sub(members.len(), Relaxed);
            members.iter().for_each(|member| release(home, member));
        });
    }
}
