//! Compares the ACLs and roles of both clusters, and plans their copy.
//!
//! The destination keeps what its own operator has added, so it stores a *mark* for each ACL and role that came from the
//! source. A mark is stored before its item is created, and removed after its item is deleted. So any later command, on
//! any host, finds what the source has revoked.

use super::view::View;
use crate::access::{Rules, difference, placeholders, role_of};
use crate::contract::kafka::Access;
use crate::contract::{Failure, Request};
use crate::sink::Sequence;
use aws_lc_rs::digest::{SHA256, digest};
use ringlog_machine::base::escape::CommandLine;
use ringlog_machine::cluster::security::acl::{Acl, Permission, ResourceType};
use ringlog_machine::cluster::security::request::check_principal;
use ringlog_machine::cluster::security::role::Members;
use ringlog_machine::data_plane::import::request::{Change, MARKS_MAX};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const ACTION: &str = "copy the ACLs and roles";
/// The mark that says that ACLs are copied from this source, even while it has none.
const COPIES_ACCESS: Uuid = Uuid::nil();

/// Marks are stored, so their input must never change.
fn mark(item: &Value) -> Uuid {
    let hash = digest(&SHA256, item.to_string().as_bytes());
    Uuid::from_slice(&hash.as_ref()[..16]).expect("an id has 16 bytes")
}

fn acl_mark(acl: &Acl) -> Uuid {
    let Acl { resource_type, pattern_type, name, principal, host, operation, permission } = acl;
    mark(&json!([resource_type, pattern_type, name, principal, host, operation, permission]))
}

fn role_mark(role: &str) -> Uuid {
    mark(&json!(role))
}

fn is_denial(acl: &Acl) -> bool {
    acl.permission == Permission::Deny
}

struct Comparison<'a> {
    source: &'a Rules,
    destination: &'a Rules,
    /// What was copied, and is gone from the source.
    revoked_acls: BTreeSet<&'a Acl>,
    revoked_roles: BTreeSet<&'a str>,
    /// The source's ACLs that the destination would refuse or misread, each with the reason.
    refused: BTreeMap<&'a Acl, Failure>,
    /// For the refused ACLs, and for the grants that wait for a refused denial.
    placeholders: BTreeSet<Acl>,
    /// The source's roles that are copied.
    roles: Members,
}

impl<'a> Comparison<'a> {
    fn new(source: &'a Access, destination: &'a Access, marks: &BTreeSet<Uuid>) -> Result<Self, Failure> {
        if source.is_off {
            let cause = "the copied ACLs cannot be compared: ACLs are off in the source";
            return Err(Failure::new(cause, "turn them on again, or use `ringlog migrate cutover --force`"));
        }
        if destination.is_off {
            let cause = "cannot copy ACLs: they are off in the destination";
            return Err(Failure::new(cause, "turn them on with `ringlog acl mode log`"));
        }
        let (from, to) = (&source.rules, &destination.rules);
        let roles = to.roles.keys().map(String::as_str).filter(|role| !from.roles.contains_key(*role));
        let mut copied_roles = from.roles.clone();
        copied_roles.retain(|role, _| !is_own_role(role, from, to, marks));
        let refused =
            from.acls.iter().filter_map(|acl| Some((acl, refusal(acl, source, destination, &copied_roles)?)));
        let mut comparison = Comparison {
            source: from,
            destination: to,
            revoked_acls: BTreeSet::new(),
            revoked_roles: roles.filter(|role| marks.contains(&role_mark(role))).collect(),
            refused: refused.collect(),
            placeholders: BTreeSet::new(),
            roles: copied_roles,
        };
        let is_copied = comparison.copies();
        let closing = placeholders(from.acls.iter().filter(|acl| !is_copied(acl)));
        drop(is_copied);
        let is_revoked = |acl: &&Acl| marks.contains(&acl_mark(acl)) && !closing.contains(acl);
        comparison.revoked_acls = to.acls.difference(&from.acls).filter(is_revoked).collect();
        Ok(Comparison { placeholders: closing, ..comparison })
    }

    /// Whether an ACL overlaps a refused denial. Access to its resources must not widen.
    fn withholds(&self) -> impl Fn(&Acl) -> bool {
        let denials = Vec::from_iter(self.refused.keys().filter(|acl| is_denial(acl)));
        move |acl| denials.iter().any(|denial| denial.overlaps(acl))
    }

    /// Whether one of the source's ACLs is copied.
    fn copies(&self) -> impl Fn(&Acl) -> bool {
        let is_withheld = self.withholds();
        move |acl| !self.refused.contains_key(acl) && (is_denial(acl) || !is_withheld(acl))
    }

    /// What the destination is to have.
    fn wanted(&self) -> Rules {
        let (is_withheld, is_copied) = (self.withholds(), self.copies());
        let Rules { mut acls, mut roles } = self.destination.clone();
        acls.retain(|acl| !self.revoked_acls.contains(acl) || is_denial(acl) && is_withheld(acl));
        acls.extend(self.source.acls.iter().filter(|acl| is_copied(acl)).chain(&self.placeholders).cloned());
        roles.extend(self.roles.clone());
        let named = BTreeSet::from_iter(acls.iter().filter_map(role_of));
        for &role in &self.revoked_roles {
            // A role cannot be deleted while one of the destination's own ACLs names it.
            _ = if named.contains(role) {
                roles.insert(role.to_owned(), BTreeSet::new())
            } else {
                roles.remove(role)
            };
        }
        Rules { acls, roles }
    }

    /// The marks of the revoked items, or of those among them that `kept` lacks.
    fn revoked_marks(&self, kept: &Rules) -> BTreeSet<Uuid> {
        let acls = self.revoked_acls.iter().filter(|acl| !kept.acls.contains(**acl));
        let roles = self.revoked_roles.iter().filter(|role| !kept.roles.contains_key(**role));
        acls.map(|acl| acl_mark(acl)).chain(roles.map(|role| role_mark(role))).collect()
    }

    fn drift(&self) -> Vec<Failure> {
        let fix = |command: &str| {
            format!("run `ringlog migrate --acls` until the cutover, and use `{command}` after it")
        };
        let mut problems = Vec::new();
        for acl in &self.revoked_acls {
            let cause = format!("the copied ACL {acl} is gone from the source");
            problems.push(Failure::new(cause, &fix("ringlog acl remove")));
        }
        problems.extend(self.refused.iter().filter(|it| is_denial(it.0)).map(|it| it.1.clone()));
        // Where a resource has no ACL, a missing grant can leave it open.
        let closed = placeholders(&self.destination.acls);
        for acl in difference(self.destination, self.source).create_acls {
            if is_denial(&acl) && !self.refused.contains_key(&acl)
                || !is_denial(&acl) && !placeholders([&acl]).is_subset(&closed)
            {
                let cause = format!("the source's ACL {acl} is missing in the destination");
                problems.push(Failure::new(cause, &fix("ringlog acl add")));
            }
        }
        for (role, members) in &self.destination.roles {
            let is_revoked = self.revoked_roles.contains(role.as_str()) && !members.is_empty();
            if is_revoked || self.source.roles.get(role).is_some_and(|original| original != members) {
                let cause = format!("role {role} has other members than in the source");
                problems.push(Failure::new(cause, &fix("ringlog role")));
            }
        }
        problems
    }
}

/// Whether the destination's operator uses this name for another role. Its ACLs must not pass to the source's members.
fn is_own_role(role: &str, source: &Rules, destination: &Rules, marks: &BTreeSet<Uuid>) -> bool {
    let Some(members) = destination.roles.get(role) else { return false };
    let has_own_acl = || destination.acls.difference(&source.acls).any(|acl| role_of(acl) == Some(role));
    *members != source.roles[role]
        && !marks.contains(&role_mark(role))
        && (!members.is_empty() || has_own_acl())
}

fn refusal(acl: &Acl, source: &Access, destination: &Access, copied_roles: &Members) -> Option<Failure> {
    let cause = |reason: &str| format!("cannot copy the ACL {acl}: {}", reason.trim_end_matches('.'));
    let invalid = source.invalid.get(acl).cloned();
    let reason = invalid.or_else(|| Some(check_principal(&acl.principal).err()?.message));
    if let Some(reason) = reason {
        return Some(Failure(cause(&reason)));
    }
    let role = role_of(acl).filter(|role| !copied_roles.contains_key(*role))?;
    if source.rules.roles.contains_key(role) {
        let cause = cause("the destination has its own role of this name");
        return Some(Failure::new(cause, "give both the same members with `ringlog role`, or rename one"));
    }
    // Kafka can name a role, but cannot list its members. An empty role would void a denial.
    let is_empty = destination.rules.roles.get(role).is_none_or(BTreeSet::is_empty);
    is_empty.then(|| {
        let create = CommandLine::new("ringlog role create").operand(role).operand("MEMBER...");
        let fix = format!("name them with `{}`", create.flag("--if-not-exists"));
        Failure::new(cause("the source does not list the members of its role"), &fix)
    })
}

/// How the destination differs from the source in ways that can grant more access. Empty unless ACLs were copied.
pub(super) fn drift(view: &View) -> Vec<Failure> {
    let (Some(source), Some(destination), Some(marks)) =
        (&view.source_access, &view.destination_access, &view.access_marks)
    else {
        return Vec::new();
    };
    Comparison::new(source, destination, marks).map_or_else(|failure| vec![failure], |it| it.drift())
}

/// The changes of one round of the mirror.
#[derive(Default)]
pub(super) struct Round {
    pub requests: Sequence,
    pub warnings: Vec<String>,
    /// The topics that must not become readable, because a denial cannot be copied.
    pub unprotected: BTreeSet<String>,
}

/// Plans the rounds of a mirror.
#[derive(Default)]
pub(super) struct AccessCopier {
    /// The marks that the destination lacked in the last round. Below metadata level 15, it stores none.
    unstored: BTreeSet<Uuid>,
}

impl AccessCopier {
    /// `None` if the survey could not read the ACLs.
    pub fn plan(&mut self, view: &View) -> Option<Result<Round, Failure>> {
        let (source, destination) = view.source_access.as_ref().zip(view.destination_access.as_ref())?;
        let stored = view.access_marks.as_ref().unwrap_or(const { &BTreeSet::new() });
        let marks = stored | &self.unstored;
        if source.is_off && marks.is_empty() {
            let warnings = vec!["no ACLs are copied: they are off in the source".to_owned()];
            return Some(Ok(Round { warnings, ..Round::default() }));
        }
        Some(Comparison::new(source, destination, &marks).map(|comparison| {
            let (wanted, mut round) = (comparison.wanted(), Round::default());
            let acls =
                wanted.acls.intersection(&source.rules.acls).chain(&comparison.placeholders).map(acl_mark);
            let roles = comparison.roles.keys().map(|it| role_mark(it));
            let revoked = comparison.revoked_marks(&Rules::default());
            let needed = acls.chain(roles).chain(revoked).chain([COPIES_ACCESS]);
            self.unstored = needed.filter(|mark| !stored.contains(mark)).collect();
            round.requests.push(ACTION, mark_requests(view, &self.unstored, true));
            round.requests.push_access(ACTION, destination, &wanted);
            round.requests.push(ACTION, mark_requests(view, &comparison.revoked_marks(&wanted), false));
            round.warnings.extend(comparison.refused.values().map(|failure| failure.0.clone()));
            let topics = view.topics.keys().map(|name| name.to_string());
            round.unprotected = topics.filter(|name| lacks_denial(name, &comparison)).collect();
            round
        }))
    }
}

fn lacks_denial(topic: &str, comparison: &Comparison<'_>) -> bool {
    let denies = |acl: &&Acl| is_denial(acl) && acl.resource_type == ResourceType::Topic && acl.covers(topic);
    comparison.refused.keys().any(denies)
}

fn mark_requests(view: &View, marks: &BTreeSet<Uuid>, exists: bool) -> Vec<Request> {
    let Some(cluster_id) = view.cluster_id.as_ref().filter(|_| view.access_marks.is_some()) else {
        return Vec::new();
    };
    let request = |marks: &[Uuid]| {
        Request::AlterImports(Change::MarkAccess {
            cluster_id: cluster_id.clone(),
            marks: marks.to_vec(),
            exists,
        })
    };
    Vec::from_iter(marks.iter().copied()).chunks(MARKS_MAX).map(request).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::{Call, Calls, Reply};
    use crate::migrate::view::Topic;
    use ringlog_machine::base::time::Time;
    use ringlog_machine::cluster::security::acl::PatternType;

    /// `+` allows and `-` denies, as in `-Role:ops@t`.
    fn acl(text: &str) -> Acl {
        let (principal, topic) = text[1..].split_once('@').unwrap();
        let permission = if text.starts_with('-') { Permission::Deny } else { Permission::Allow };
        Acl { principal: principal.into(), permission, ..Acl::example(PatternType::Literal, topic) }
    }

    /// ACLs, and roles such as `ops=User:a`.
    fn rules(text: &str) -> Rules {
        let mut rules = Rules::default();
        for word in text.split_whitespace() {
            if let Some((role, members)) = word.split_once('=') {
                rules.roles.insert(role.into(), members.split_terminator(',').map(String::from).collect());
            } else {
                rules.acls.insert(acl(word));
            }
        }
        rules
    }

    /// The rules, and a placeholder for each topic.
    fn closing(topics: &str, text: &str) -> Rules {
        let mut rules = rules(text);
        let grants = Vec::from_iter(topics.split(' ').map(|topic| acl(&format!("+User:a@{topic}"))));
        rules.acls.extend(placeholders(&grants));
        rules
    }

    /// All of `copied` has marks.
    fn view(source: &str, own: &str, copied: &str) -> View {
        let access =
            |text: &str| Some(Access { rules: rules(text), metadata_level: 15, ..Access::default() });
        let Rules { acls, roles } = rules(copied);
        View {
            cluster_id: Some("c".into()),
            topics: ["t", "u", "v"].map(|name| (name.into(), Topic::default())).into(),
            source_access: access(source),
            destination_access: access(&format!("{own} {copied}")),
            access_marks: Some(
                acls.iter().map(acl_mark).chain(roles.keys().map(|it| role_mark(it))).collect(),
            ),
            ..View::default()
        }
    }

    fn wanted(view: &View) -> Rules {
        let (source, destination) =
            view.source_access.as_ref().zip(view.destination_access.as_ref()).unwrap();
        Comparison::new(source, destination, view.access_marks.as_ref().unwrap()).unwrap().wanted()
    }

    fn sent(copier: &mut AccessCopier, view: &View) -> Vec<Request> {
        let (mut requests, mut calls) = (copier.plan(view).unwrap().unwrap().requests, Calls::new(0, 0));
        let mut sent = Vec::new();
        while !requests.advance(&mut calls) {
            let Some((id, Call::Cluster(_, request))) = calls.poll(Time { monotonic_ns: 0, wall_ms: 0 })
            else {
                panic!("no request was sent")
            };
            requests.reply(id, Ok(Reply::Altered(Vec::new()))).unwrap();
            sent.push(request);
        }
        sent
    }

    #[test]
    fn marks_never_change() {
        assert_eq!(role_mark("ops").simple().to_string(), "145d8954cadc6d17ed7740b202c15310");
        assert_eq!(acl_mark(&acl("-User:a@t")).simple().to_string(), "68832b58d2be309aa593e33b68e4cdf9");
    }

    #[test]
    fn only_what_was_copied_is_revoked() {
        let own = "+User:own@t +Role:named@u local=User:a";
        let view = view("ops=User:b", own, "+User:a@t ops=User:a named=User:a gone=User:a");
        assert_eq!(wanted(&view), rules(&format!("{own} ops=User:b named=")));
        assert_eq!(drift(&view).len(), 4);
    }

    #[test]
    fn a_role_of_the_destination_is_adopted_only_if_that_grants_nothing() {
        let source = "ops=User:b +Role:ops@t";
        for own in ["ops=User:a", "ops= +Role:ops@u"] {
            let view = view(source, own, "");
            assert_eq!(wanted(&view), closing("t", own));
            assert!(drift(&view).iter().any(|it| it.0.contains("role ops has other members")));
        }
        for own in ["ops=User:b", "ops="] {
            assert_eq!(wanted(&view(source, own, "")), rules(source));
        }
    }

    #[test]
    fn no_resource_loses_its_last_acl_while_the_source_has_one() {
        assert_eq!(wanted(&view("-Team:a@t +User:a@*", "", "")), closing("t *", ""));
        assert_eq!(wanted(&view("+Team:a@t", "", "+User:a@t")), closing("t", ""));
        assert_eq!(drift(&view("+User:a@t +User:a@u", "+User:b@u", "")).len(), 1);
    }

    #[test]
    fn marks_outlast_their_items() {
        let view = view("+User:new@t", "", "+User:old@t");
        let sent = sent(&mut AccessCopier::default(), &view);
        let [
            Request::AlterImports(Change::MarkAccess { marks: added, exists: true, .. }),
            Request::ChangeAccess(_),
            Request::AlterImports(Change::MarkAccess { marks: removed, exists: false, .. }),
        ] = &sent[..]
        else {
            panic!("{sent:?}")
        };
        assert_eq!(added, &[COPIES_ACCESS, acl_mark(&acl("+User:new@t"))]);
        assert_eq!(removed, &[acl_mark(&acl("+User:old@t"))]);
    }

    #[test]
    fn a_destination_without_marks_follows_removals_while_the_mirror_runs() {
        let without_marks = |source: &str| View { access_marks: None, ..view(source, "+User:a@t", "") };
        let mut copier = AccessCopier::default();
        assert!(sent(&mut copier, &without_marks("")).is_empty());
        assert!(sent(&mut copier, &without_marks("+User:a@t")).is_empty());
        assert!(matches!(sent(&mut copier, &without_marks(""))[..], [Request::ChangeAccess(_)]));
    }

    #[test]
    fn a_refused_denial_withholds_its_topics_and_all_that_widens_access_to_them() {
        let view =
            view("-Team:a@t +User:new@t +User:a@t +Team:a@u +Team:a@v +User:a@v", "", "-User:b@t +User:a@t");
        assert_eq!(wanted(&view), closing("t u v", "-User:b@t +User:a@t +User:a@v"));
        let round = AccessCopier::default().plan(&view).unwrap().unwrap();
        assert_eq!(Vec::from_iter(round.unprotected), ["t"]);
        assert!(drift(&view).iter().any(|it| it.0.contains("cannot copy the ACL DENY Team:a")));
    }

    #[test]
    fn a_denial_needs_the_members_of_a_role_that_the_source_does_not_list() {
        let source = "-Role:ops@t +User:*@t";
        for own in ["", "ops=", "ops= -Role:ops@t"] {
            let view = view(source, own, "");
            assert_eq!(wanted(&view), closing("t", own));
            assert!(drift(&view)[0].0.contains("role create ops MEMBER..."));
        }
        assert_eq!(wanted(&view(source, "ops=User:a", "")), rules(&format!("{source} ops=User:a")));
    }
}
