//! Applies the ACLs to the requests of this shard's connections. The rules are in each API's `impl Api`.
//!
//! Produce and Fetch remember on their connection what is allowed, until the ACLs, the roles, the mode or the connection's
//! groups change. So their cost does not depend on the number of ACLs, roles or groups.

use super::connection::Conn;
use super::handlers::Call;
use super::{Shard, audit, fetch};
use crate::security::Security;
use crate::security::audit::DecidingAcl;
use ringlog_api::access::{Access, Checks, Denials, Scope};
use ringlog_api::context::{RequestContext, Session};
use ringlog_api::exchange::Steps;
use ringlog_api::table::ApiId;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::security::acl::{AclMode, Acls, ResourceType};
use ringlog_machine::cluster::security::authorizer::{Action, Authorizer, Match};
use ringlog_machine::cluster::security::{Groups, Principal};
use ringlog_machine::data_plane::replica::TopicView;
use ringlog_net::produce::ProduceRequest;
use ringlog_storage::batch;
use ringlog_wire::TopicRef;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::sync::Arc;
use uuid::Uuid;

/// The most decisions that a connection remembers. Further topics are looked up in the ACLs each time.
const CACHED_TOPICS_MAX: usize = 4096;
/// The most ACLs that the audit line of an admin request names.
const GRANTS_MAX: usize = 16;

/// The ACLs, with their roles, and the mode that this shard has applied.
#[derive(Default)]
pub(super) struct ShardAccess {
    mode: Cell<AclMode>,
    acls: RefCell<Option<Arc<Acls>>>,
    /// Counts the changes of both.
    version: Cell<u64>,
}

/// The topics that a connection may produce to or fetch from.
#[derive(Default)]
pub(super) struct ConnectionAccess {
    /// The [`version`] for which the other fields hold.
    version: Cell<u64>,
    /// Topic ids with the slot of the API. Denials are not remembered, because each is audited.
    allowed: RefCell<hashbrown::HashSet<(Uuid, u8), foldhash::fast::RandomState>>,
    /// The last transactional id that the connection was allowed to produce with.
    transactional_id: RefCell<Option<String>>,
}

/// Takes over the ACLs of the image that the shard has just applied.
pub(super) fn on_image(shard: &Shard) {
    let (state, image) = (&shard.requests.access, shard.image());
    let mode = image.acl_mode(shard.security().config.acl.mode);
    let previous = state.acls.replace(Some(Arc::clone(image.acls())));
    if state.mode.replace(mode) != mode || !previous.is_some_and(|acls| Arc::ptr_eq(&acls, image.acls())) {
        state.version.update(|version| version + 1);
        // A waiting fetch may have lost a permission.
        fetch::wake_all(shard);
    }
}

/// Grows whenever a decision for this connection may have changed.
pub(super) fn version(shard: &Shard, conn: &Conn) -> u64 {
    shard.requests.access.version.get() + conn.session.groups_version()
}

pub(super) fn is_off(shard: &Shard) -> bool {
    shard.requests.access.mode.get() == AclMode::Off
}

/// Whether an enforced denial applies to a client only because its token does not state its groups.
pub(super) async fn presumes_a_denial(shard: &Shard, conn: &Conn) -> bool {
    let groups = conn.session.groups();
    if !groups.is_unknown() || shard.requests.access.mode.get() != AclMode::Enforce {
        return false;
    }
    let (acls, config) = (Arc::clone(shard.image().acls()), shard.security().config.acl.clone());
    let (principal, host) = (conn.session.principal().clone(), conn.peer.ip());
    let scan =
        move || Authorizer::new(&acls, &config, &principal, host).with_groups(&groups).presumes_a_denial();
    shard.security().pool.run(scan).await.unwrap_or_default()
}

/// What the sender of a request may do.
pub(super) fn of<'a>(call: &'a Call, image: &'a Image) -> Access<'a> {
    build(&call.shard, image, (call.api, &call.session, &call.groups, call.client_address), call)
}

fn build<'a>(
    shard: &Shard,
    image: &'a Image,
    (api, session, groups, address): (ApiId, &'a Session, &'a Groups, IpAddr),
    denials: &'a dyn Denials,
) -> Access<'a> {
    if is_off(shard) {
        return Access::UNRESTRICTED;
    }
    Access::new(Checks {
        authorizer: Authorizer::new(image.acls(), &shard.security().config.acl, session.principal(), address)
            .with_groups(groups),
        rule: api.spec().permissions,
        is_enforced: shard.requests.access.mode.get() == AclMode::Enforce,
        denials,
    })
}

/// What the sender of a request may list, for a worker thread. Listing records no denials.
pub(super) struct ListAccess {
    mode: AclMode,
    api: ApiId,
    principal: Principal,
    groups: Groups,
    address: IpAddr,
    security: Arc<Security>,
}

impl ListAccess {
    pub(super) fn of(call: &Call) -> ListAccess {
        ListAccess {
            mode: call.shard.requests.access.mode.get(),
            api: call.api,
            principal: call.session.principal().clone(),
            groups: call.groups.clone(),
            address: call.client_address,
            security: Arc::clone(call.shard.security()),
        }
    }

    pub(super) fn in_image<'a>(&'a self, image: &'a Image) -> Access<'a> {
        if self.mode == AclMode::Off {
            return Access::UNRESTRICTED;
        }
        Access::new(Checks {
            authorizer: Authorizer::new(
                image.acls(),
                &self.security.config.acl,
                &self.principal,
                self.address,
            )
            .with_groups(&self.groups),
            rule: self.api.spec().permissions,
            is_enforced: self.mode == AclMode::Enforce,
            denials: self,
        })
    }
}

impl Denials for ListAccess {
    fn record(&self, _: Action<'_>, _: Option<Match<'_>>, _: bool) {}
}

impl Denials for Call {
    fn record(&self, action: Action<'_>, by: Option<Match<'_>>, is_enforced: bool) {
        audit::denial(&self.shard, &self.context(), action, by, is_enforced);
    }

    fn record_grant(&self, by: Match<'_>) {
        if let Some(grants) = self.grants.borrow_mut().as_mut().filter(|it| it.len() < GRANTS_MAX) {
            let grant = DecidingAcl::from(by);
            if !grants.contains(&grant) {
                grants.push(grant);
            }
        }
    }
}

/// Removes the denied items of a request. Returns whether its handler must run.
pub(super) fn authorize(call: &Call, steps: &mut dyn Steps) -> bool {
    let replicas = call.shard.replicas();
    let image = replicas.image();
    call.grants.replace(call.api.spec().is_audited.then(Vec::new));
    steps.authorize(Scope { access: of(call, image), version: call.version, image })
}

/// Authorizes the topics of one Produce or Fetch request while ACLs are not off.
pub(super) struct TopicGate<'a> {
    pub shard: &'a Shard,
    pub conn: &'a Conn,
    pub context: &'a RequestContext<'a>,
}

impl Denials for TopicGate<'_> {
    fn record(&self, action: Action<'_>, by: Option<Match<'_>>, is_enforced: bool) {
        audit::denial(self.shard, self.context, action, by, is_enforced);
    }
}

impl TopicGate<'_> {
    fn with_access<T>(&self, decide: impl FnOnce(Access<'_>) -> T) -> T {
        let (replicas, context) = (self.shard.replicas(), self.context);
        decide(build(
            self.shard,
            replicas.image(),
            (context.api, context.session, &context.session.groups(), context.client_address),
            self,
        ))
    }

    /// Checks a topic as the request names it. `topic` is `None` if it does not exist.
    pub(super) fn check(&self, named: &TopicRef<'_>, topic: Option<&TopicView>) -> Result<(), ErrorCode> {
        match (topic, named) {
            (Some(topic), _) => self.check_existing(topic),
            (None, TopicRef::Name(name)) => {
                self.with_access(|access| access.check(ResourceType::Topic, name))
            }
            // There is no name to check, and the caller responds with UNKNOWN_TOPIC_ID.
            (None, TopicRef::Id(_)) => Ok(()),
        }
    }

    /// The connection's decisions, without those that are out of date.
    fn cache(&self) -> &ConnectionAccess {
        let (cache, version) = (&self.conn.access, version(self.shard, self.conn));
        if cache.version.replace(version) != version {
            cache.allowed.borrow_mut().clear();
            cache.transactional_id.take();
        }
        cache
    }

    fn check_existing(&self, topic: &TopicView) -> Result<(), ErrorCode> {
        let mut allowed = self.cache().allowed.borrow_mut();
        let key = (topic.id, self.context.api as u8);
        if allowed.contains(&key) {
            return Ok(());
        }
        self.with_access(|access| {
            if !access.is_granted(ResourceType::Topic, &topic.name) {
                return access.check(ResourceType::Topic, &topic.name);
            }
            if allowed.len() < CACHED_TOPICS_MAX {
                allowed.insert(key);
            }
            Ok(())
        })
    }

    /// A request with a transactional batch needs a transactional id, and the permission to write with it.
    pub(super) fn check_transaction(&self, request: &ProduceRequest<'_>) -> Result<(), ErrorCode> {
        let mut batches =
            request.topics().flat_map(|topic| topic.partitions).filter_map(|partition| partition.records);
        if !batches.any(|records| batch::peek(records).is_ok_and(|info| info.is_transactional())) {
            return Ok(());
        }
        let id = request.transactional_id.ok_or(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)?;
        let mut allowed = self.cache().transactional_id.borrow_mut();
        if allowed.as_deref() == Some(id) {
            return Ok(());
        }
        self.with_access(|access| {
            if !access.is_granted(ResourceType::TransactionalId, id) {
                return access.check(ResourceType::TransactionalId, id);
            }
            *allowed = Some(id.to_owned());
            Ok(())
        })
    }
}
