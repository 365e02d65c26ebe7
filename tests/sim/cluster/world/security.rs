//! An administrator who creates and deletes ACLs and members of a role during the faults, and the checks that acknowledged changes hold and that a
//! retry has no second effect.

use super::directed::{A, B};
use super::{Proposer, World};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{Command, Image, Reply};
use ringlog_machine::cluster::security::acl::{
    Acl, AclFilter, Operation, PatternType, Permission, ResourceType,
};
use ringlog_machine::cluster::security::request::Request;
use ringlog_machine::cluster::security::role::RoleChange;
use ringlog_machine::control_plane::control::Token;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;

const SHORT_TIMEOUT_MS: u64 = 300;
/// Outlasts the election of a controller.
const LONG_TIMEOUT_MS: u64 = 3_000;
/// Outlasts a directed history.
const HISTORY_TIMEOUT_MS: u64 = 30_000;

const ROLE: &str = "ops";

/// What the administrator creates and deletes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Acl(Acl),
    Member(String),
}

impl Item {
    fn is_in(&self, image: &Image) -> bool {
        match self {
            Item::Acl(acl) => image.acls().contains(acl),
            Item::Member(member) => image.acls().roles().contains(ROLE, Some(member)),
        }
    }

    fn request(&self, creates: bool) -> Request {
        let role = ROLE.to_owned();
        match (self.clone(), creates) {
            (Item::Acl(acl), true) => Request::CreateAcls(vec![acl]),
            (Item::Acl(acl), false) => {
                Request::DeleteAcls(vec![AclFilter { name: Some(acl.name), ..AclFilter::default() }])
            }
            (Item::Member(it), true) => {
                Request::AlterRoles(vec![RoleChange::Create { role, members: vec![it] }])
            }
            (Item::Member(it), false) => {
                Request::AlterRoles(vec![RoleChange::Remove { role, members: vec![it] }])
            }
        }
    }
}

#[derive(Default)]
pub(super) struct AclAdmin {
    pub(super) is_enabled: bool,
    /// The open changes, each with its item and whether it creates it.
    open: BTreeMap<Token, (Item, bool)>,
    /// The last change of each item.
    latest: BTreeMap<Item, Token>,
    /// Whether each item exists, if its last change was acknowledged.
    acknowledged: BTreeMap<Item, bool>,
}

fn new_item(number: u64) -> Item {
    if number % 3 == 2 { Item::Member(format!("Group:{number}")) } else { new_acl(number) }
}

fn new_acl(number: u64) -> Item {
    Item::Acl(Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::ALL[number as usize % 2],
        name: format!("topic-{number}"),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    })
}

impl World {
    /// Adds the administrator of ACLs.
    pub fn with_acls(mut self) -> World {
        self.acl_admin.is_enabled = true;
        self
    }

    /// Sends one change after another, each through any broker, for this long.
    pub(super) fn change_acls(&mut self, duration_us: u64) {
        let end_us = self.now_us + duration_us;
        while self.now_us < end_us {
            let at = self.rng.index(self.nodes.len());
            if self.is_awake(at) && !self.nodes[at].shards().is_empty() {
                let existing = self.acl_admin.acknowledged.iter().find(|(_, exists)| **exists);
                let deleted = existing.map(|(acl, _)| acl.clone()).filter(|_| self.rng.percent(40));
                let (acl, creates) =
                    deleted.map_or_else(|| (new_item(self.next_id()), true), |acl| (acl, false));
                let timeout_ms = if self.rng.percent(30) { LONG_TIMEOUT_MS } else { SHORT_TIMEOUT_MS };
                let token = self.submit_acl_change(at, &acl, creates, timeout_ms);
                self.until(SHORT_TIMEOUT_MS * 1_000, |world| !world.acl_admin.open.contains_key(&token));
            }
            self.until(10_000, |_| false);
        }
    }

    /// Creates an item, or deletes one that exists.
    fn submit_acl_change(&mut self, at: usize, acl: &Item, creates: bool, timeout_ms: u64) -> Token {
        let token =
            self.propose(at, Proposer::AclAdmin, Command::AlterSecurity(acl.request(creates)), timeout_ms);
        self.acl_admin.acknowledged.remove(acl);
        self.acl_admin.latest.insert(acl.clone(), token);
        self.acl_admin.open.insert(token, (acl.clone(), creates));
        self.pump_control(at);
        token
    }

    pub(super) fn on_acl_result(&mut self, at: usize, token: Token, result: Result<Reply, ErrorCode>) {
        let (acl, exists) = self.acl_admin.open.remove(&token).expect("a change completes once");
        let Ok(reply) = result else {
            assert!(self.acl_admin.is_enabled, "a change in a directed history fails: {result:?}");
            return self.counts.note("ACL changes that failed");
        };
        let deleted = match &acl {
            Item::Acl(acl) if !exists => vec![acl.clone()],
            _ => Vec::new(),
        };
        assert_eq!(
            reply,
            Reply::SecurityAltered(Ok(vec![Ok(deleted)])),
            "a change does not return its first result"
        );
        if self.acl_admin.latest[&acl] != token {
            let later = self.acl_admin.acknowledged[&acl];
            assert_eq!(acl.is_in(&self.image), later, "a retry overtakes a later change: {acl:?}");
            return;
        }
        for shard in self.nodes[at].shards() {
            let is_applied = acl.is_in(shard.manager().image()) == exists;
            assert!(is_applied, "broker {at} acknowledged a change that a shard lacks: {acl:?}");
        }
        self.counts.note(if exists { "ACLs created" } else { "ACLs deleted" });
        self.acl_admin.acknowledged.insert(acl, exists);
    }

    pub(super) fn check_acls(&self, image: &Image) {
        for (acl, exists) in &self.acl_admin.acknowledged {
            assert_eq!(acl.is_in(image), *exists, "an acknowledged change is lost: {acl:?}");
        }
    }

    fn await_acl_change(&mut self, token: Token) {
        let is_done =
            self.until(HISTORY_TIMEOUT_MS * 1_000, |world| !world.acl_admin.open.contains_key(&token));
        assert!(is_done, "an ACL change gets no result");
    }

    fn change_acl(&mut self, at: usize, acl: &Item, creates: bool) {
        let token = self.submit_acl_change(at, acl, creates, HISTORY_TIMEOUT_MS);
        self.await_acl_change(token);
    }

    fn last_controller(&self) -> usize {
        *self.controllers.values().next_back().expect("the cluster has formed")
    }

    /// The controller commits a deletion from `A`, and dies before `A` gets the response. `A` reaches the next controller
    /// only after `meanwhile`.
    fn retry_acl_deletion(&mut self, meanwhile: fn(&mut World, &Item)) {
        let acl = new_acl(0);
        self.change_acl(A, &acl, true);
        let controller = self.last_controller();
        let deletion = self.submit_acl_change(A, &acl, false, HISTORY_TIMEOUT_MS);
        self.nodes[A].is_cut_off = true;
        let is_committed = self.until(LONG_TIMEOUT_MS * 1_000, |world| !acl.is_in(&world.image));
        assert!(is_committed, "the deletion is not committed");
        self.kill(controller);
        meanwhile(self, &acl);
        assert!(self.acl_admin.open.contains_key(&deletion), "the response is not lost");
        self.nodes[A].is_cut_off = false;
        self.await_acl_change(deletion);
        self.check_acls(&self.image);
        self.start(controller);
    }
}

/// The deletion of an ACL is retried across a controller failure.
pub fn an_acl_deletion_is_retried(world: &mut World, _: PartitionKey) {
    world.retry_acl_deletion(|_, _| {});
}

/// The same, but `B` creates the ACL again before the retry arrives.
pub fn an_acl_is_recreated_before_a_retry(world: &mut World, _: PartitionKey) {
    world.retry_acl_deletion(|world, acl| world.change_acl(B, acl, true));
}
