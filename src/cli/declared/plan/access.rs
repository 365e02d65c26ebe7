//! Orders the changes of ACLs and roles, so that an interruption grants nothing that both the old and the new state deny.
//!
//! Denials are added first and removed last. In between, grants are added before others are removed, so that clients
//! keep working. Roles are the exception: a new member must not get a role's old grants, nor an old member its new ones.
//!
//! One case has no safe order: a principal joins, or leaves, two roles of which each denies what the other allows.

use std::collections::{BTreeMap, BTreeSet};

use super::Planner;
use crate::acl::{self, Entry};
use crate::declared::change::Change;
use crate::declared::model::{Key, Kind, ROLE};
use ringlog_api::create_acls;
use ringlog_client::client::acls;
use ringlog_machine::metadata::LEVEL_MAX;
use ringlog_machine::security::acl::{PatternType, Permission, ResourceType, WILDCARD};

pub(super) struct Access {
    /// The new roles, still empty, and the new denials. They precede new topics.
    pub first: [Vec<Change>; 2],
    pub middle: Vec<Vec<Change>>,
    /// The removed ACLs of the cluster resource, on which the caller may depend.
    pub last: Vec<Change>,
}

type Members<'a> = BTreeMap<&'a str, Vec<String>>;

pub(super) fn plan(planner: &mut Planner<'_>, has_acls: bool) -> Access {
    let (wanted, found, prune) = (&planner.declared.state, &planner.actual.state, planner.prune);
    let mut added: Vec<&Entry> = wanted.acls.difference(&found.acls).filter(|_| has_acls).collect();
    let mut removed: Vec<&Entry> =
        found.acls.difference(&wanted.acls).filter(|it| has_acls && prune.covers_acl(it)).collect();
    check(planner, &added);
    let deleted = deleted_roles(planner, &removed);

    let (joining, leaving) = members(planner);
    let denials = wanted.acls.iter().chain(&found.acls).filter(|it| is_denial(it));
    let denying: BTreeSet<&str> = denials.filter_map(role).collect();
    let is_of = |roles: &Members<'_>, entry: &Entry| role(entry).is_some_and(|it| roles.contains_key(it));
    // A member who leaves a denying role would get the old grants that remain.
    let may_wait = !leaving.keys().any(|name| denying.contains(name));

    let created = wanted.roles.keys().filter(|name| !found.roles.contains_key(*name));
    let first =
        [created.cloned().map(Change::CreateRole).collect(), take(&mut added, Change::AddAcl, is_denial)];
    let before_joining = take(&mut removed, Change::RemoveAcl, |it| !is_denial(it) && is_of(&joining, it));
    let after_leaving = take(&mut added, Change::AddAcl, |it| is_of(&leaving, it));
    let is_late = |it: &Entry| {
        may_wait
            && it.resource_type == ResourceType::Cluster
            && !role(it).is_some_and(|it| deleted.contains(it))
    };
    let mut last = take(&mut removed, Change::RemoveAcl, |it| is_late(it) && !is_denial(it));
    last.extend(take(&mut removed, Change::RemoveAcl, is_late));

    let of_roles = |roles: &Members<'_>, is_denying: bool, change: fn(String, Vec<String>) -> Change| {
        let selected = roles.iter().filter(|(name, _)| denying.contains(*name) == is_denying);
        selected.map(|(name, members)| change((*name).to_owned(), members.clone())).collect::<Vec<_>>()
    };
    let middle = vec![
        before_joining,
        of_roles(&joining, true, Change::AddMembers),
        of_roles(&joining, false, Change::AddMembers),
        take(&mut added, Change::AddAcl, |_| true),
        take(&mut removed, Change::RemoveAcl, |it| !is_denial(it)),
        of_roles(&leaving, false, Change::RemoveMembers),
        of_roles(&leaving, true, Change::RemoveMembers),
        after_leaving,
        take(&mut removed, Change::RemoveAcl, |_| true),
        deleted.into_iter().map(str::to_owned).map(Change::DeleteRole).collect(),
    ];
    Access { first, middle, last }
}

fn take(
    entries: &mut Vec<&Entry>,
    change: fn(Entry) -> Change,
    selects: impl Fn(&Entry) -> bool,
) -> Vec<Change> {
    entries.extract_if(.., |it| selects(it)).cloned().map(change).collect()
}

fn is_denial(entry: &Entry) -> bool {
    entry.permission == Permission::Deny
}

fn role(entry: &Entry) -> Option<&str> {
    entry.principal.strip_prefix(ROLE)
}

/// A role can be deleted only once no ACL names it.
fn deleted_roles<'a>(planner: &mut Planner<'a>, removed: &[&Entry]) -> BTreeSet<&'a str> {
    let (wanted, found) = (&planner.declared.state, &planner.actual.state);
    let undeclared = found.roles.keys().filter(|name| !wanted.roles.contains_key(*name)).map(String::as_str);
    let deleted: BTreeSet<&str> = undeclared.filter(|name| planner.prune.covers(Kind::Roles, name)).collect();
    for entry in wanted.acls.union(&found.acls).filter(|it| removed.binary_search(it).is_err()) {
        if let Some(role) = role(entry).filter(|role| deleted.contains(role)) {
            let text = format!(
                "role `{role}` would be pruned, but an ACL for it stays; declare the role, or prune the ACL"
            );
            planner.refuse(&Key::Acl(entry.clone()), text);
        }
    }
    deleted
}

/// The members that join and that leave each role.
fn members<'a>(planner: &mut Planner<'a>) -> (Members<'a>, Members<'a>) {
    let (wanted, found) = (&planner.declared.state.roles, &planner.actual.state.roles);
    let (mut joining, mut leaving, none) = (Members::new(), Members::new(), BTreeSet::new());
    for name in wanted.keys().chain(found.keys().filter(|name| !wanted.contains_key(*name))) {
        let (new, old) = (wanted.get(name).unwrap_or(&none), found.get(name).unwrap_or(&none));
        new.difference(old).for_each(|member| joining.entry(name).or_default().push(member.clone()));
        for member in old.difference(new) {
            if planner.prune.covers(Kind::Roles, name) {
                leaving.entry(name).or_default().push(member.clone());
            } else if wanted.contains_key(name) {
                planner.keep(Kind::Roles, &Key::Role(name.clone()), format!("{member} of role `{name}`"));
            }
        }
    }
    (joining, leaving)
}

/// CreateAcls cannot only validate, so this runs the broker's checks and those of `acl add`.
fn check(planner: &mut Planner<'_>, added: &[&Entry]) {
    let results = create_acls::plan(&acls::create_request(added.iter().map(|it| it.acl())), LEVEL_MAX);
    for (entry, result) in added.iter().zip(results) {
        let key = Key::Acl((*entry).clone());
        let Entry { name, host, pattern_type, .. } = entry;
        let exists = |role: &str| {
            planner.declared.state.roles.contains_key(role) || planner.actual.state.roles.contains_key(role)
        };
        if let Err(problem) = result.map_err(|error| error.message).and_then(|_| acl::host(host)) {
            planner.refuse(&key, problem);
        } else if [name, &entry.principal].iter().any(|it| it.contains(char::is_control) || it.trim() != *it)
        {
            planner.refuse(
                &key,
                "the name or principal has a control character, or a space at an end; remove it",
            );
        } else if name.ends_with('*') && (*pattern_type == PatternType::Prefixed || name != WILDCARD) {
            let text =
                format!("`{name}` would match only that exact text; use a prefix pattern without the *");
            planner.refuse(&key, text);
        } else if let Some(role) = role(entry).filter(|role| !exists(role)) {
            planner.refuse(&key, format!("role `{role}` does not exist; declare it under `roles`"));
        }
    }
}
