//! The planner for every change of ACLs and roles. `apply`, `restore` and `migrate` all use it.
//!
//! A command may be killed after any step, so each step leaves rules that lie between the old and the new ones. That holds
//! for both values of `allow.everyone.if.no.acl.found`, which a client cannot always read.
//!
//! | the cluster | what both states deny | what both states allow |
//! |---|---|---|
//! | [`Support::Atomic`] | stays denied | stays allowed, unless a single part exceeds one request |
//! | [`Support::Ordered`] | stays denied | may be refused for a while |
//!
//! | file | what it does |
//! |---|---|
//! | `parts` | splits a change into parts that concern different resources |
//! | `order` | orders a change that cannot be made at once |
//! | `tests` | checks every step with the controller and the authorizer |

mod order;
mod parts;
#[cfg(test)]
mod tests;

use ringlog_machine::base::levels::LEVEL_15;
use ringlog_machine::cluster::security::Subject;
use ringlog_machine::cluster::security::acl::Acl;
use ringlog_machine::cluster::security::request::{ACCESS_ITEMS_MAX, AccessChange, NAME_BYTES_MAX};
use ringlog_machine::cluster::security::role::{Members, RoleChange};
use std::collections::BTreeSet;

/// An item counts once more for each multiple of this in its text, which bounds the bytes of a request.
const ITEM_BYTES: usize = 256;

/// The ACLs and roles of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    pub acls: BTreeSet<Acl>,
    pub roles: Members,
}

/// How a cluster can change its rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// It serves AlterAccess.
    Atomic,
    /// It is Kafka, or at an older metadata level.
    Ordered,
}

impl Support {
    /// Kafka's level is 0.
    pub fn at_level(metadata_level: i16) -> Support {
        if metadata_level >= LEVEL_15 { Support::Atomic } else { Support::Ordered }
    }
}

/// One request. It may be repeated, and must have succeeded in full before the next one is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    AlterAccess(AccessChange),
    AlterRoles(Vec<RoleChange>),
    /// The ACLs may take effect one by one, in any order.
    CreateAcls(Vec<Acl>),
    /// Likewise.
    DeleteAcls(Vec<Acl>),
}

/// The steps from the rules that a cluster has to those that it is to have. `from` must be complete, and `to` must repeat
/// all that stays. The cluster's own ACLs change last, because the caller may depend on them.
pub fn plan(from: &Rules, to: &Rules, support: Support) -> Vec<Step> {
    plan_within(from, to, support, ACCESS_ITEMS_MAX)
}

/// All that differs. It has a `Create` without members for each new role, and no `Remove` for a deleted one.
pub fn difference(from: &Rules, to: &Rules) -> AccessChange {
    let (mut roles, none) = (Vec::new(), BTreeSet::new());
    for (role, new) in &to.roles {
        if !from.roles.contains_key(role) {
            roles.push(RoleChange::Create { role: role.clone(), members: Vec::new() });
        }
        let old = from.roles.get(role).unwrap_or(&none);
        if !new.is_subset(old) {
            roles.push(RoleChange::Add { role: role.clone(), members: (new - old).into_iter().collect() });
        }
        if !old.is_subset(new) {
            roles.push(RoleChange::Remove { role: role.clone(), members: (old - new).into_iter().collect() });
        }
    }
    let deleted = from.roles.keys().filter(|role| !to.roles.contains_key(*role));
    roles.extend(deleted.map(|role| RoleChange::Delete { role: role.clone() }));
    let spent = order::spent_placeholders(&to.acls);
    AccessChange {
        roles,
        create_acls: to.acls.difference(&from.acls).filter(|it| !spent.contains(it)).cloned().collect(),
        delete_acls: from
            .acls
            .iter()
            .filter(|it| !to.acls.contains(it) || spent.contains(it))
            .cloned()
            .collect(),
    }
}

/// Denials that apply to no client, for the patterns of ACLs that cannot be copied. Under
/// `allow.everyone.if.no.acl.found`, a resource without any ACL would be open. A plan omits those that are not needed.
pub fn placeholders<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> BTreeSet<Acl> {
    let has_valid_name = |acl: &&Acl| (1..=NAME_BYTES_MAX).contains(&acl.name.len());
    acls.into_iter().filter(has_valid_name).map(order::placeholder).collect()
}

/// The role that an ACL names.
pub fn role_of(acl: &Acl) -> Option<&str> {
    match Subject::of(&acl.principal)? {
        Subject::Role(role) => Some(role),
        _ => None,
    }
}

fn plan_within(from: &Rules, to: &Rules, support: Support, weight_max: usize) -> Vec<Step> {
    let mut change = difference(from, to);
    if support == Support::Atomic && (1..=weight_max).contains(&weight(&change)) {
        return vec![Step::AlterAccess(change)];
    }
    // A role decides nothing before its first ACL, and after its last one.
    let [named_before, named_after] =
        [from, to].map(|rules| BTreeSet::from_iter(rules.acls.iter().filter_map(role_of)));
    let first = Vec::from_iter(change.roles.extract_if(.., |it| {
        matches!(it, RoleChange::Create { .. }) || !named_before.contains(it.parts().1)
    }));
    let last =
        Vec::from_iter(change.roles.extract_if(.., |it| {
            matches!(it, RoleChange::Delete { .. }) || !named_after.contains(it.parts().1)
        }));

    let mut steps = Steps { all: Vec::new(), weight_max, room: 0 };
    first.into_iter().for_each(|it| steps.alter_role(it));
    let (mut parts, of_cluster) = parts::split(change, from, to);
    if support == Support::Ordered {
        parts = vec![parts.into_iter().fold(AccessChange::default(), |mut all, part| {
            append(&mut all, part);
            all
        })];
    }
    for part in parts.into_iter().chain([of_cluster]) {
        if support == Support::Atomic && weight(&part) <= weight_max {
            steps.alter_access(part);
        } else {
            order::push(part, from, to, &mut steps);
        }
    }
    last.into_iter().for_each(|it| steps.alter_role(it));
    steps.all
}

/// Fills requests. Consecutive atomic changes share one, which only skips the states between them.
struct Steps {
    all: Vec<Step>,
    weight_max: usize,
    /// The weight that the last request can still take.
    room: usize,
}

impl Steps {
    /// A deletion costs the controller a search, so these requests are smaller.
    const ACLS_MAX: usize = 500;
    /// The most members in one change of a role.
    const MEMBERS_MAX: usize = 1_000;

    fn alter_access(&mut self, change: AccessChange) {
        let weight = weight(&change);
        match self.all.last_mut() {
            _ if weight == 0 => {}
            Some(Step::AlterAccess(last)) if weight <= self.room => append(last, change),
            _ => self.start(Step::AlterAccess(change)),
        }
        self.room -= weight;
    }

    /// The members may be spread over several requests.
    fn alter_role(&mut self, change: RoleChange) {
        let (_, role, members) = change.parts();
        if members.is_empty() {
            return self.alter_roles_at_once(vec![change]);
        }
        for members in members.chunks(Steps::MEMBERS_MAX.min(self.weight_max)) {
            let (role, members) = (role.to_owned(), members.to_vec());
            self.alter_roles_at_once(vec![match change {
                RoleChange::Remove { .. } => RoleChange::Remove { role, members },
                _ => RoleChange::Add { role, members },
            }]);
        }
    }

    /// They stay together even if they exceed a request. The broker then refuses them, which is safe.
    fn alter_roles_at_once(&mut self, changes: Vec<RoleChange>) {
        let weight = weight_of_roles(&changes);
        match self.all.last_mut() {
            _ if weight == 0 => {}
            Some(Step::AlterRoles(last)) if weight <= self.room => last.extend(changes),
            _ => self.start(Step::AlterRoles(changes)),
        }
        self.room = self.room.saturating_sub(weight);
    }

    fn acls(&mut self, step: fn(Vec<Acl>) -> Step, acls: &[Acl]) {
        self.all.extend(acls.chunks(Steps::ACLS_MAX).map(|acls| step(acls.to_vec())));
    }

    fn start(&mut self, step: Step) {
        self.all.push(step);
        self.room = self.weight_max;
    }
}

fn append(change: &mut AccessChange, other: AccessChange) {
    change.roles.extend(other.roles);
    change.create_acls.extend(other.create_acls);
    change.delete_acls.extend(other.delete_acls);
}

fn weight(change: &AccessChange) -> usize {
    let acls = change.create_acls.iter().chain(&change.delete_acls);
    let acls = acls.map(|it| 1 + (it.name.len() + it.principal.len() + it.host.len()) / ITEM_BYTES);
    weight_of_roles(&change.roles) + acls.sum::<usize>()
}

fn weight_of_roles(changes: &[RoleChange]) -> usize {
    let members = changes.iter().flat_map(|it| it.parts().2);
    changes.len() + members.map(|it| 1 + it.len() / ITEM_BYTES).sum::<usize>()
}
