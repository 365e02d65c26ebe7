//! Adds a point's ACLs and roles to those of the destination.

use super::Restored;
use super::metadata::decode;
use crate::access::{Rules, placeholders};
use crate::backup::catalog::{Point, StoredAcl};
use crate::contract::kafka::Access;
use crate::contract::{Call, CallId, CallResult, Calls, Failure, Reply, Request};
use crate::sink::{Sequence, unexpected};
use ringlog_machine::cluster::security::Subject;
use ringlog_machine::cluster::security::acl::{Acl, Permission};

const ACTION: &str = "restore the ACLs and roles";

/// The ACLs and roles of a point that can be restored. Counts them in `report`.
pub(super) fn rules_of(point: &Point, report: &mut Restored) -> Result<Rules, Failure> {
    let mut acls = decode(&point.acls, StoredAcl::to_acl, "an ACL")?;
    // Earlier releases stored such ACLs, and a broker now refuses them. Their backup command also left out the roles.
    let is_void = |acl: &mut Acl| match Subject::parse(&acl.principal) {
        Ok(Subject::Role(role)) => !point.roles.contains_key(role),
        parsed => parsed.is_err(),
    };
    let mut skipped = Vec::from_iter(acls.extract_if(.., is_void));
    // A lost role may have had members, so its denials take the grants of their resources with them.
    let is_lost = |acl: &&Acl| acl.permission == Permission::Deny && acl.principal.starts_with("Role:");
    let lost = Vec::from_iter(skipped.iter().filter(is_lost).cloned());
    skipped.extend(
        acls.extract_if(.., |acl| {
            acl.permission == Permission::Allow && lost.iter().any(|it| it.overlaps(acl))
        }),
    );
    report.skipped_acls = skipped.iter().map(Acl::to_string).collect();
    (report.acls, report.roles) = (acls.len(), point.roles.len());
    Ok(Rules { acls: acls.into_iter().chain(placeholders(&skipped)).collect(), roles: point.roles.clone() })
}

/// Reads the destination's ACLs and roles, and then sends the planner's steps.
pub(super) struct AddRules {
    read: Option<CallId>,
    validate_only: bool,
    steps: Sequence,
}

impl AddRules {
    /// With `validate_only`, it only shows whether the destination accepts such rules.
    pub fn start(rules: &Rules, validate_only: bool, calls: &mut Calls) -> AddRules {
        let read = (*rules != Rules::default())
            .then(|| calls.send_retrying(Call::destination(Request::DescribeAccess)));
        AddRules { read, validate_only, steps: Sequence::default() }
    }

    /// Sends the next request. Returns true if all have succeeded.
    pub fn advance(&mut self, calls: &mut Calls) -> bool {
        self.read.is_none() && self.steps.advance(calls)
    }

    pub fn reply(&mut self, rules: &Rules, id: CallId, result: CallResult) -> Result<(), Failure> {
        if self.read.take_if(|read| *read == id).is_none() {
            return self.steps.reply(id, result);
        }
        let Ok(Reply::Access(destination)) = result else { return Err(unexpected("read the ACLs", result)) };
        check(rules, &destination)?;
        if !self.validate_only {
            let mut wanted = destination.rules.clone();
            wanted.acls.extend(rules.acls.iter().cloned());
            for (role, members) in &rules.roles {
                wanted.roles.entry(role.clone()).or_default().extend(members.iter().cloned());
            }
            self.steps.push_access(ACTION, &destination, &wanted);
        }
        Ok(())
    }
}

fn check(rules: &Rules, destination: &Access) -> Result<(), Failure> {
    if destination.is_off && !rules.acls.is_empty() {
        return Err(Failure::new(
            "the backup has ACLs, but this cluster's ACL mode is off",
            "turn ACLs on with `ringlog acl mode`, or restore without users, quotas and ACLs: --skip-security",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::cluster::security::acl::PatternType;
    use std::collections::BTreeSet;

    #[test]
    fn void_acls_are_reported() {
        let acl =
            |principal: &str| Acl { principal: principal.into(), ..Acl::example(PatternType::Literal, "t") };
        let acls = ["Role:ops", "Team:a", "Role:gone", "Group:eng"].map(|it| StoredAcl::new(&acl(it))).into();
        let point = Point { acls, roles: [("ops".to_owned(), BTreeSet::new())].into(), ..Point::default() };
        let mut report = Restored::default();
        let rules = rules_of(&point, &mut report).unwrap();
        assert_eq!(report.skipped_acls, ["Team:a", "Role:gone"].map(|it| acl(it).to_string()));
        let acls = &BTreeSet::from(["Role:ops", "Group:eng"].map(acl)) | &placeholders([&acl("Team:a")]);
        assert_eq!(rules, Rules { acls, roles: point.roles });
    }

    #[test]
    fn the_denial_of_a_missing_role_withholds_the_grants_of_its_resources() {
        let [denied, other] = ["t", "u"].map(|name| Acl::example(PatternType::Literal, name));
        let denial = Acl { principal: "Role:gone".into(), permission: Permission::Deny, ..denied.clone() };
        let point = Point { acls: [&denial, &denied, &other].map(StoredAcl::new).into(), ..Point::default() };
        let mut report = Restored::default();
        let restored = rules_of(&point, &mut report).unwrap().acls;
        assert!(restored.iter().any(|acl| acl.covers("t")), "a topic without ACLs can be open to everyone");
        assert_eq!((report.skipped_acls, report.acls), (vec![denial.to_string(), denied.to_string()], 1));
    }
}
