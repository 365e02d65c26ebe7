//! An administrator who creates and deletes ACLs during the faults, and the checks that acknowledged changes hold.

use super::World;
use ringlog_machine::control::Token;
use ringlog_machine::metadata::{ApiError, Image};
use ringlog_machine::security::acl::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType};
use ringlog_machine::security::request::{Request, Response};
use std::collections::BTreeMap;

const TIMEOUT_MS: u64 = 300;

#[derive(Default)]
pub(super) struct AclAdmin {
    pub(super) is_enabled: bool,
    /// The open request, with its ACL and whether it creates it.
    open: Option<(Token, Acl, bool)>,
    /// Whether each ACL exists, if its last change was acknowledged.
    acknowledged: BTreeMap<Acl, bool>,
}

fn new_acl(number: u64) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::ALL[number as usize % 2],
        name: format!("topic-{number}"),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

impl World {
    /// Adds the administrator of ACLs.
    pub fn with_acls(mut self) -> World {
        self.acl_admin.is_enabled = true;
        self
    }

    /// Sends one change after another, each through any broker, for this long.
    pub(super) fn change_acls(&mut self, duration_us: u64) {
        self.raise_level();
        let end_us = self.now_us + duration_us;
        while self.now_us < end_us {
            let at = self.rng.index(self.nodes.len());
            if self.is_awake(at) && !self.nodes[at].shards().is_empty() {
                self.submit_acl_change(at);
                self.until(TIMEOUT_MS * 1_000, |world| world.acl_admin.open.is_none());
            }
            self.until(10_000, |_| false);
        }
    }

    fn submit_acl_change(&mut self, at: usize) {
        let (token, now_ms) = (Token(self.next_id()), self.time(at).ms());
        let existing = self.acl_admin.acknowledged.iter().find(|(_, exists)| **exists);
        let deleted = existing.map(|(acl, _)| acl.clone()).filter(|_| self.rng.percent(40));
        let (acl, creates) = deleted.map_or_else(|| (new_acl(token.0), true), |acl| (acl, false));
        let request = match creates {
            true => Request::CreateAcls(vec![acl.clone()]),
            false => {
                Request::DeleteAcls(vec![AclFilter { name: Some(acl.name.clone()), ..AclFilter::default() }])
            }
        };
        self.acl_admin.acknowledged.remove(&acl);
        self.acl_admin.open = Some((token, acl, creates));
        self.nodes[at].control.node().request_security(now_ms, token, request, now_ms + TIMEOUT_MS);
        self.pump_control(at);
    }

    pub(super) fn on_acl_result(&mut self, at: usize, token: Token, result: &Result<Response, ApiError>) {
        let Some((_, acl, exists)) = self.acl_admin.open.take_if(|open| open.0 == token) else { return };
        if result.is_err() {
            return self.counts.note("ACL changes that failed");
        }
        for shard in self.nodes[at].shards() {
            let is_applied = shard.manager().image().acls().contains(&acl) == exists;
            assert!(is_applied, "broker {at} acknowledged a change that a shard lacks: {acl:?}");
        }
        self.counts.note(if exists { "ACLs created" } else { "ACLs deleted" });
        self.acl_admin.acknowledged.insert(acl, exists);
    }

    pub(super) fn check_acls(&self, image: &Image) {
        for (acl, exists) in &self.acl_admin.acknowledged {
            assert_eq!(image.acls().contains(acl), *exists, "an acknowledged change is lost: {acl:?}");
        }
    }
}
