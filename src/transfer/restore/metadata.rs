//! Restores group settings, users, quotas, roles and ACLs.

use super::{Options, Restored};
use crate::backup::catalog::{Point, StoredAcl, StoredCredential, StoredQuota};
use crate::sink::{Group, failure, unexpected};
use crate::transfer::kafka::Resource;
use crate::transfer::{Call, CallId, CallResult, Calls, Failure, Reply, Request};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::export;
use ringlog_machine::security::Subject;
use ringlog_machine::security::acl::{Acl, Permission, ResourceType};
use ringlog_machine::security::role::RoleChange;
use std::collections::{BTreeSet, VecDeque};

/// The groups, quotas or ACLs of one request.
const ITEMS_MAX: usize = 500;

/// Requests that can be repeated, each with its action for an error message. They are sent one after the other.
#[derive(Debug, Default)]
pub(super) struct Requests {
    waiting: VecDeque<(&'static str, Request)>,
    call: Option<(CallId, &'static str)>,
    /// Whether they have a role, or an ACL of a role or group.
    needs_roles: bool,
}

impl Requests {
    /// The requests that restore a point's metadata. Counts their items in `report`.
    pub fn new(
        point: &Point,
        groups: &[Group],
        options: &Options,
        report: &mut Restored,
    ) -> Result<Requests, Failure> {
        let restored: BTreeSet<_> = groups.iter().map(|group| &group.name).collect();
        let settings: Vec<_> = (point.group_settings.iter())
            .filter(|(group, _)| options.selection.is_all() || restored.contains(group))
            .map(|(group, settings)| {
                let changes: Vec<_> =
                    settings.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
                (Resource::Group(group.clone()), changes)
            })
            .collect();
        let mut requests = Requests::default();
        requests.push("restore the group settings", &settings, Request::AlterConfigs);
        if !options.selection.is_all() || options.skip_security {
            return Ok(requests);
        }
        let credentials = decode(&point.credentials, StoredCredential::to_change, "a SCRAM credential")?;
        let quotas = decode(&point.quotas, StoredQuota::to_change, "a quota")?;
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
        skipped.extend(acls.extract_if(.., |acl| {
            acl.permission == Permission::Allow && lost.iter().any(|it| it.overlaps(acl))
        }));
        report.skipped_acls = skipped.iter().map(Acl::to_string).collect();
        report.roles = point.roles.len();
        requests.needs_roles = report.roles > 0 || acls.iter().any(|acl| !acl.principal.starts_with("User:"));
        report.users = credentials.iter().map(|change| &change.user).collect::<BTreeSet<_>>().len();
        (report.quotas, report.acls) = (quotas.len(), acls.len());
        for request in export::Request::credentials(credentials) {
            requests.waiting.push_back(("restore the users", Request::Export { node: None, request }));
        }
        requests.push("restore the quotas", &quotas, Request::AlterQuotas);
        for (role, members) in &point.roles {
            let members = Vec::from_iter(members.iter().cloned());
            for batch in members.chunks(ITEMS_MAX).chain(members.is_empty().then_some(&[][..])) {
                let change = RoleChange::Create { role: role.clone(), members: batch.to_vec() };
                requests.waiting.push_back(("restore the roles", Request::AlterRoles(vec![change])));
            }
        }
        // The cluster's own ACLs may end this command's permission to create more.
        acls.sort_by_key(|acl| acl.resource_type == ResourceType::Cluster);
        requests.push("restore the ACLs", &acls, Request::CreateAcls);
        Ok(requests)
    }

    /// The requests that show, before anything is copied, whether the destination will accept these.
    pub fn checks(&self) -> Requests {
        let has_acls = matches!(self.waiting.back(), Some((_, Request::CreateAcls(_))));
        let acls = has_acls.then_some(("read the ACLs", Request::DescribeAcls));
        let roles =
            self.needs_roles.then_some(("restore the roles and groups", Request::AlterRoles(Vec::new())));
        Requests { waiting: acls.into_iter().chain(roles).collect(), ..Requests::default() }
    }

    /// Sends the next request. Returns true if all have succeeded.
    pub fn advance(&mut self, calls: &mut Calls) -> bool {
        if self.call.is_none() {
            let next = self.waiting.pop_front();
            self.call =
                next.map(|(action, request)| (calls.send_retrying(Call::destination(request)), action));
        }
        self.call.is_none()
    }

    pub fn reply(&mut self, id: CallId, result: CallResult) -> Result<(), Failure> {
        let Some((_, action)) = self.call.take_if(|(call, _)| *call == id) else { return Ok(()) };
        match result {
            Ok(Reply::Altered(items)) => {
                items.into_iter().try_for_each(|it| it.map_err(|it| failure(action, &it)))
            }
            Ok(_) => Ok(()),
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Err(Failure::new(
                "the backup has ACLs, but this cluster's ACL mode is off",
                "turn ACLs on with `ringlog acl mode`, or restore without users, quotas and ACLs: --skip-security",
            )),
            result => Err(unexpected(action, result)),
        }
    }

    /// Only the first request is short, so that the last items stay together.
    fn push<T: Clone>(&mut self, action: &'static str, items: &[T], request: fn(Vec<T>) -> Request) {
        self.waiting.extend(items.rchunks(ITEMS_MAX).rev().map(|chunk| (action, request(chunk.to_vec()))));
    }
}

/// Skipping an entry could drop a denial, so an unknown one is an error.
fn decode<S, T>(stored: &[S], convert: fn(&S) -> Option<T>, what: &str) -> Result<Vec<T>, Failure> {
    stored.iter().map(convert).collect::<Option<_>>().ok_or_else(|| {
        let cause = format!("the restore point has {what} that this release cannot read");
        Failure::new(cause, "use a newer release, or --skip-security")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::security::acl::PatternType;

    #[test]
    fn roles_precede_their_acls_and_void_acls_are_reported() {
        let acl =
            |principal: &str| Acl { principal: principal.into(), ..Acl::example(PatternType::Literal, "t") };
        let acls = ["Role:ops", "Team:a", "Role:gone", "Group:eng"].map(|it| StoredAcl::new(&acl(it))).into();
        let point = Point { acls, roles: [("ops".to_owned(), BTreeSet::new())].into(), ..Point::default() };
        let mut report = Restored::default();
        let requests = Requests::new(&point, &[], &Options::default(), &mut report).unwrap();
        assert_eq!(report.skipped_acls, ["Team:a", "Role:gone"].map(|it| acl(it).to_string()));
        let sent = Vec::from_iter(requests.waiting.iter().map(|(_, request)| request));
        let [Request::AlterRoles(roles), Request::CreateAcls(acls)] = sent[..] else { panic!("{sent:?}") };
        assert_eq!((roles.len(), &acls[..]), (1, &["Role:ops", "Group:eng"].map(acl)[..]));
        assert_eq!(requests.checks().waiting.len(), 2);
    }

    #[test]
    fn the_denial_of_a_missing_role_withholds_the_grants_of_its_resources() {
        let [denied, other] = ["t", "u"].map(|name| Acl::example(PatternType::Literal, name));
        let denial = Acl { principal: "Role:gone".into(), permission: Permission::Deny, ..denied.clone() };
        let point = Point { acls: [&denial, &denied, &other].map(StoredAcl::new).into(), ..Point::default() };
        let mut report = Restored::default();
        Requests::new(&point, &[], &Options::default(), &mut report).unwrap();
        assert_eq!((report.skipped_acls, report.acls), (vec![denial.to_string(), denied.to_string()], 1));
    }
}
