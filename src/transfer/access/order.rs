//! Orders a change for a cluster that cannot make it at once, so that no step allows what both states deny.
//!
//! While grants are exchanged, every denial of either state is in effect, and a client has only grants that one of the
//! states gives it. Within that rule, grants are added early and removed late, so that clients keep working.
//!
//! | step | why here |
//! |---|---|
//! | add denials | |
//! | remove the old grants of denying roles that get members | the new members must not get them |
//! | leave roles that get grants; join denying roles, then those that lose no grant | |
//! | add grants, then remove grants | |
//! | join and leave the other roles; leave denying roles | |
//! | add the new grants of denying roles that have lost members | the old members must not get them |
//! | remove denials | |
//!
//! Two roles can each deny what the other grants, so the members of all such roles change in one request.
//!
//! Under `allow.everyone.if.no.acl.found`, a resource is open between the removal of its last ACL and the addition of the
//! next. A *placeholder* keeps it closed: a denial that applies to no client.

use super::{Rules, Step, Steps, role_of};
use ringlog_machine::cluster::security::acl::{Acl, Operation, Permission};
use ringlog_machine::cluster::security::request::AccessChange;
use ringlog_machine::cluster::security::role::RoleChange;
use std::collections::{BTreeMap, BTreeSet};

const PLACEHOLDER_PRINCIPAL: &str = "User:ringlog-placeholder";
/// No connection comes from this address.
const PLACEHOLDER_HOST: &str = "0.0.0.0";

/// What happens to a role whose members change.
#[derive(Clone, Copy, Default)]
struct Role {
    gets_members: bool,
    loses_members: bool,
    /// In either state.
    denies: bool,
    gets_grants: bool,
    keeps_grants: bool,
    loses_grants: bool,
}

/// When members join or leave, in this order.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    RestrictEarly,
    JoinAtOnce,
    GrantEarly,
    BeforeDenialsEnd,
    LeaveAtOnce,
    EndDenials,
}

impl Role {
    fn turn(self, joins: bool) -> Turn {
        match (joins, self.denies) {
            (true, true) if self.keeps_grants => Turn::JoinAtOnce,
            (true, true) => Turn::RestrictEarly,
            (true, false) if !self.loses_grants => Turn::GrantEarly,
            (false, false) if self.gets_grants => Turn::RestrictEarly,
            (_, false) => Turn::BeforeDenialsEnd,
            (false, true) if self.keeps_grants => Turn::LeaveAtOnce,
            (false, true) => Turn::EndDenials,
        }
    }
}

/// Appends the steps of a part, which creates and deletes no role.
pub(super) fn push(part: AccessChange, from: &Rules, to: &Rules, steps: &mut Steps) {
    let roles = roles(&part.roles, from, to);
    let denying_role = |acl: &Acl| role_of(acl).and_then(|it| roles.get(it)).filter(|it| it.denies).copied();
    let is_denial = |acl: &Acl| acl.permission == Permission::Deny;
    let (mut new_denials, mut new_grants): (Vec<_>, Vec<_>) =
        part.create_acls.into_iter().partition(is_denial);
    let (mut old_denials, mut old_grants): (Vec<_>, Vec<_>) =
        part.delete_acls.into_iter().partition(is_denial);
    let early =
        Vec::from_iter(old_grants.extract_if(.., |it| denying_role(it).is_some_and(|it| it.gets_members)));
    let late =
        Vec::from_iter(new_grants.extract_if(.., |it| denying_role(it).is_some_and(|it| it.loses_members)));

    let follows = |acl: &Acl, removed: &[Acl]| removed.iter().any(|it| it.overlaps(acl));
    let after_gap = new_grants.iter().chain(&late).filter(|it| follows(it, &early));
    let after_gap = after_gap.chain(late.iter().filter(|it| follows(it, &old_grants)));
    for placeholder in BTreeSet::from_iter(after_gap.map(placeholder)) {
        if !from.acls.contains(&placeholder) {
            new_denials.push(placeholder.clone());
            old_denials.push(placeholder);
        }
    }

    let take_turns = |turns: [Turn; 3], steps: &mut Steps| {
        for turn in turns {
            let is_due =
                |it: &&RoleChange| roles[it.parts().1].turn(matches!(it, RoleChange::Add { .. })) == turn;
            let due = part.roles.iter().filter(is_due).cloned();
            match turn {
                Turn::JoinAtOnce | Turn::LeaveAtOnce => steps.alter_roles_at_once(due.collect()),
                _ => due.for_each(|it| steps.alter_role(it)),
            }
        }
    };
    steps.acls(Step::CreateAcls, &new_denials);
    steps.acls(Step::DeleteAcls, &early);
    take_turns([Turn::RestrictEarly, Turn::JoinAtOnce, Turn::GrantEarly], steps);
    steps.acls(Step::CreateAcls, &new_grants);
    steps.acls(Step::DeleteAcls, &old_grants);
    take_turns([Turn::BeforeDenialsEnd, Turn::LeaveAtOnce, Turn::EndDenials], steps);
    steps.acls(Step::CreateAcls, &late);
    steps.acls(Step::DeleteAcls, &old_denials);
}

fn roles<'a>(changes: &'a [RoleChange], from: &Rules, to: &Rules) -> BTreeMap<&'a str, Role> {
    let mut roles = BTreeMap::<&str, Role>::new();
    for change in changes {
        let role = roles.entry(change.parts().1).or_default();
        role.gets_members |= matches!(change, RoleChange::Add { .. });
        role.loses_members |= matches!(change, RoleChange::Remove { .. });
    }
    for acl in from.acls.union(&to.acls) {
        let Some(role) = role_of(acl).and_then(|it| roles.get_mut(it)) else { continue };
        match (acl.permission, from.acls.contains(acl), to.acls.contains(acl)) {
            (Permission::Deny, ..) => role.denies = true,
            (_, true, true) => role.keeps_grants = true,
            (_, true, false) => role.loses_grants = true,
            (_, false, _) => role.gets_grants = true,
        }
    }
    roles
}

/// The placeholder for the pattern of an ACL.
pub(super) fn placeholder(acl: &Acl) -> Acl {
    Acl {
        resource_type: acl.resource_type,
        pattern_type: acl.pattern_type,
        name: acl.name.clone(),
        principal: PLACEHOLDER_PRINCIPAL.to_owned(),
        host: PLACEHOLDER_HOST.to_owned(),
        operation: Operation::All,
        permission: Permission::Deny,
    }
}

/// The placeholders of an interrupted run whose pattern has another ACL. Removing them changes no decision.
pub(super) fn spent_placeholders(acls: &BTreeSet<Acl>) -> BTreeSet<Acl> {
    let others = acls.iter().filter(|it| it.principal != PLACEHOLDER_PRINCIPAL);
    others.map(placeholder).filter(|it| acls.contains(it)).collect()
}
