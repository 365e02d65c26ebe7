//! Works out the ACLs and roles that the cluster is to have. The [planner](ringlog_transfer::access) finds the steps.

use std::collections::BTreeSet;

use super::{Phase, Planner};
use crate::acl::Entry;
use crate::declared::change::Change;
use crate::declared::model::{Key, Kind, ROLE};
use crate::declared::verbatim;
use ringlog_api::create_acls;
use ringlog_client::kafka::acls;
use ringlog_machine::cluster::security::acl::{Acl, Acls, Permission, ResourceType};
use ringlog_machine::cluster::security::role::RoleChange;
use ringlog_transfer::access::{self, Rules, Support, role_of};

pub(super) struct Access {
    pub first: Phase,
    /// Removes ACLs of the cluster resource, on which the caller may depend until the end.
    pub last: Phase,
    /// The ACLs through which a client loses access.
    pub restricting: Acls,
}

pub(super) fn plan(planner: &mut Planner<'_>, has_acls: bool) -> Access {
    let (wanted, found) = (&planner.declared.state, &planner.actual.state);
    let from = Rules { acls: found.acls.iter().map(Entry::acl).collect(), roles: found.roles.clone() };
    let mut to = from.clone();
    to.roles.retain(|name, _| !planner.prune.covers(Kind::Roles, name));
    to.roles.extend(wanted.roles.clone());
    if has_acls {
        check(planner, &Vec::from_iter(wanted.acls.difference(&found.acls)));
        to.acls.extend(wanted.acls.iter().map(Entry::acl));
        for entry in found.acls.difference(&wanted.acls) {
            if planner.declared.users.contains(&entry.principal) || planner.prune.covers_acl(entry) {
                to.acls.remove(&entry.acl());
            } else {
                report_if_stray(planner, entry);
            }
        }
    }
    // A role can be deleted only with its ACLs.
    for acl in &to.acls {
        if let Some(role) =
            role_of(acl).filter(|it| from.roles.contains_key(*it) && !to.roles.contains_key(*it))
        {
            let text = format!(
                "role `{role}` would be pruned, but an ACL for it stays; declare the role, or prune the ACL"
            );
            planner.refuse(&Key::Acl(acl.clone().into()), text);
        }
    }

    // The old and the new ACLs together decide nothing that both states decide otherwise, unless their roles change.
    let of_cluster = || from.acls.iter().filter(|it| it.resource_type == ResourceType::Cluster);
    let mut between = to.clone();
    if of_cluster().filter_map(role_of).all(|role| from.roles.get(role) == to.roles.get(role)) {
        between.acls.extend(of_cluster().cloned());
    }
    let support = Support::at_level(planner.actual.metadata_level);
    let is_restricting = |acl: &&Acl| match acl.permission {
        Permission::Allow => reaches_more(acl, &from, &to),
        Permission::Deny => reaches_more(acl, &to, &from),
    };
    Access {
        first: phase(&from, &between, support),
        last: phase(&between, &to, support),
        restricting: from.acls.union(&to.acls).filter(is_restricting).cloned().collect(),
    }
}

/// Whether an ACL may apply to a client under `these` rules, but not under `those`.
fn reaches_more(acl: &Acl, these: &Rules, those: &Rules) -> bool {
    let members = role_of(acl).and_then(|role| these.roles.get(role).zip(those.roles.get(role)));
    these.acls.contains(acl)
        && (!those.acls.contains(acl) || members.is_some_and(|(these, those)| !these.is_subset(those)))
}

fn phase(from: &Rules, to: &Rules, support: Support) -> Phase {
    let (difference, mut changes) = (access::difference(from, to), Vec::new());
    for change in difference.roles {
        changes.push(match change {
            RoleChange::Create { role, .. } => Change::CreateRole(role),
            RoleChange::Add { role, members } => Change::AddMembers(role, members),
            RoleChange::Remove { role, members } => Change::RemoveMembers(role, members),
            RoleChange::Delete { role } => Change::DeleteRole(role),
        });
    }
    let entries = |acls: Vec<Acl>| BTreeSet::from_iter(acls.into_iter().map(Entry::from)).into_iter();
    changes.extend(entries(difference.create_acls).map(Change::AddAcl));
    changes.extend(entries(difference.delete_acls).map(Change::RemoveAcl));
    Phase { changes, steps: access::plan(from, to, support) }
}

/// A declared role's undeclared grant outside the pruned prefixes is drift. It stays, because it may be another team's.
fn report_if_stray(planner: &mut Planner<'_>, entry: &Entry) {
    if let Some(role) = role(entry).filter(|role| planner.declared.state.roles.contains_key(*role))
        && entry.permission == Permission::Allow
        && planner.prune.has(Kind::Acls)
    {
        let text = format!(
            "role `{role}` has an undeclared grant outside the prefixes: {}; declare it, or use `ringlog acl remove`",
            entry.cells().join(" ")
        );
        planner.plan.stray_grants.push(planner.declared.remark(&Key::Role(role.to_owned()), text));
    }
}

fn role(entry: &Entry) -> Option<&str> {
    entry.principal.strip_prefix(ROLE)
}

/// CreateAcls cannot only validate, so this runs the broker's checks. It also refuses likely mistakes.
fn check(planner: &mut Planner<'_>, added: &[&Entry]) {
    let results = create_acls::plan(&acls::create_request(added.iter().map(|it| it.acl())));
    for (entry, result) in added.iter().zip(results) {
        let key = Key::Acl((*entry).clone());
        let exists = |role: &str| {
            planner.declared.state.roles.contains_key(role) || planner.actual.state.roles.contains_key(role)
        };
        if let Err(error) = result {
            planner.refuse(&key, error.message);
        } else if let Some(role) = role(entry).filter(|role| !exists(role)) {
            planner.refuse(&key, format!("role `{role}` does not exist; declare it under `roles`"));
        } else if let Some(problem) = verbatim::acl_problem(entry) {
            planner.refuse_unless_verbatim(&key, &problem);
        }
    }
}
