//! Splits a change so that all that concerns one resource is in one part.
//!
//! A resource is concerned by the changed ACLs that cover it, and by the changed roles that its ACLs name. So after each
//! whole part, every resource has either its old or its new rules.

use super::order::placeholder;
use super::{Rules, role_of};
use ringlog_machine::cluster::security::acl::{Acl, Acls, ResourceType};
use ringlog_machine::cluster::security::request::AccessChange;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the other parts, and the one that concerns the cluster resource, which may be empty.
pub(super) fn split(change: AccessChange, from: &Rules, to: &Rules) -> (Vec<AccessChange>, AccessChange) {
    let roles = BTreeSet::from_iter(change.roles.iter().map(|it| it.parts().1.to_owned()));
    let of_roles = from.acls.union(&to.acls).filter(|acl| role_of(acl).is_some_and(|it| roles.contains(it)));
    let concerned = Vec::from_iter(change.create_acls.iter().chain(&change.delete_acls).chain(of_roles));
    // All ACLs of a pattern have the same placeholder, so it stands for the pattern.
    let patterns: Acls = concerned.iter().copied().map(placeholder).collect();
    let pattern_ids: BTreeMap<&Acl, usize> = patterns.iter().zip(0..).collect();
    let role_ids: BTreeMap<&str, usize> = roles.iter().map(String::as_str).zip(patterns.len()..).collect();
    let id_of = |acl: &Acl| pattern_ids[&placeholder(acl)];

    let mut sets = DisjointSets((0..patterns.len() + roles.len()).collect());
    for (pattern, id) in &pattern_ids {
        for wider in patterns.matching(pattern.resource_type, &pattern.name) {
            sets.join(*id, pattern_ids[wider]);
        }
    }
    for acl in concerned {
        if let Some(role) = role_of(acl).and_then(|role| role_ids.get(role)) {
            sets.join(*role, id_of(acl));
        }
    }

    let mut parts = BTreeMap::<usize, AccessChange>::new();
    for role in change.roles {
        parts.entry(sets.find(role_ids[role.parts().1])).or_default().roles.push(role);
    }
    for acl in change.create_acls {
        parts.entry(sets.find(id_of(&acl))).or_default().create_acls.push(acl);
    }
    for acl in change.delete_acls {
        parts.entry(sets.find(id_of(&acl))).or_default().delete_acls.push(acl);
    }
    let cluster = patterns.of_type(ResourceType::Cluster).next();
    let of_cluster = cluster.and_then(|it| parts.remove(&sets.find(pattern_ids[it])));
    (parts.into_values().collect(), of_cluster.unwrap_or_default())
}

/// Union-find: the parent of each element.
struct DisjointSets(Vec<usize>);

impl DisjointSets {
    fn find(&mut self, mut id: usize) -> usize {
        while self.0[id] != id {
            self.0[id] = self.0[self.0[id]];
            id = self.0[id];
        }
        id
    }

    fn join(&mut self, a: usize, b: usize) {
        let (a, b) = (self.find(a), self.find(b));
        self.0[a.max(b)] = a.min(b);
    }
}
