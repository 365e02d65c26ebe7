//! `acl list --effective` and the console: the ACLs that apply to a principal through groups and roles, and the one that
//! decides.
//!
//! It runs the brokers' own authorizer on a copy of the ACLs and roles.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use serde_json::{Value, json};

use super::entry::{COLUMNS, Entry, spelled};
use super::selection::Selection;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::Client;
use ringlog_client::output::{Table, print_json, print_line, warn};
use ringlog_client::settings::{self, Setting};
use ringlog_machine::cluster::config::security::AclConfig;
use ringlog_machine::cluster::security::acl::{AclMode, Acls, Operation, ResourceType};
use ringlog_machine::cluster::security::authorizer::{Action, Authorizer, Decision};
use ringlog_machine::cluster::security::{Groups, Principal, Subject};
use ringlog_registry::acl::RESOURCE_PREFIX;

/// Stands for a host that no ACL names.
const ANY_HOST: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Whether a user may perform an action, and why.
struct Explained {
    /// The user, the operation, and the resource's type and name.
    cells: [String; 4],
    is_allowed: bool,
    reason: String,
    acl: Option<Value>,
}

/// A copy of what the brokers' authorizer reads.
pub struct Rules {
    acls: Acls,
    /// From the first broker.
    pub config: AclConfig,
    /// Set if the client may not read the settings.
    pub warning: Option<String>,
    /// Whether the brokers accept tokens, and read no groups from them.
    ignores_groups: bool,
}

impl Rules {
    pub fn fetch(client: &mut Client, all: &BTreeSet<Entry>) -> Result<Rules, Failure> {
        let mut acls: Acls = all.iter().map(Entry::acl).collect();
        let described = client.describe_roles_and_claim().map(Some);
        let described = described.or_else(|it| it.is_unsupported().then_some(None).ok_or(it))?;
        let has_groups_claim = described.as_ref().is_some_and(|it| it.has_groups_claim);
        for (role, members) in described.into_iter().flat_map(|it| it.roles) {
            acls.roles_mut().set(&role, None, true);
            members.iter().for_each(|member| acls.roles_mut().set(&role, Some(member), true));
        }
        let settings = settings::of_broker(client, None).map(|(_, settings)| settings);
        let warning = settings.as_ref().err().map(|error| {
            format!("ignoring super.users and allow.everyone.if.no.acl.found: {}", error.problem())
        });
        let settings = settings.unwrap_or_default();
        let offers_tokens = |it: &Setting| {
            it.name.ends_with("sasl.enabled.mechanisms")
                && it.value.as_ref().is_some_and(|it| it.contains("OAUTHBEARER"))
        };
        let ignores_groups = !has_groups_claim && settings.iter().any(offers_tokens);
        Ok(Rules { acls, config: config(&settings), warning, ignores_groups })
    }

    /// The ACLs that apply to a principal from some host. `member_of` has the groups in a user's token.
    pub fn applying(&self, principal: &str, member_of: &[String]) -> BTreeSet<Row> {
        let (user, groups) = identity(principal, member_of, self.ignores_groups);
        let authorizer = Authorizer::new(&self.acls, &self.config, &user, ANY_HOST).with_groups(&groups);
        let rows = self.acls.iter().filter_map(|acl| {
            let member = match acl.principal == principal {
                true => None,
                false => authorizer.match_principal(acl)?.member,
            };
            Some((Entry::from(acl.clone()), member.map(|it| it.to_string())))
        });
        rows.collect()
    }

    pub fn is_super_user(&self, principal: &str) -> bool {
        matches!(Subject::of(principal), Some(Subject::User(name)) if self.config.super_users.iter().any(|it| it == name))
    }
}

/// A client that has this principal. Its name is empty unless the principal is one user.
fn identity(principal: &str, member_of: &[String], ignores_groups: bool) -> (Principal, Groups) {
    let listed = || member_of.iter().map(|it| it.strip_prefix("Group:").unwrap_or(it).to_owned()).collect();
    let (user, groups) = match Subject::of(principal) {
        Some(Subject::User(name)) if ignores_groups && !member_of.is_empty() => {
            return (Principal::user(name), Groups::UNKNOWN);
        }
        Some(Subject::User(name)) => (name, listed()),
        Some(Subject::Everyone) => ("", listed()),
        Some(Subject::Group(name)) => ("", vec![name.to_owned()]),
        _ => ("", Vec::new()),
    };
    (Principal::user(user), Groups::new(groups))
}

pub(super) fn run(
    client: &mut Client,
    all: &BTreeSet<Entry>,
    (selection, member_of): (&Selection, &[String]),
    json: bool,
) -> Result<(), Failure> {
    let (rules, address) = (Rules::fetch(client, all)?, selection.address()?);
    if let Some(warning) = &rules.warning {
        warn(warning);
    }
    let (mut rows, mut decisions) = (BTreeSet::new(), Vec::new());
    for principal in selection.principals() {
        let (user, groups) = identity(principal, member_of, rules.ignores_groups);
        let authorizer = Authorizer::new(&rules.acls, &rules.config, &user, address.unwrap_or(ANY_HOST))
            .with_groups(&groups);
        let mut found = rules.applying(principal, member_of);
        found.retain(|(entry, _)| selection.is_affected_by(&entry.acl(), address));
        let applying = Vec::from_iter(found.iter().map(|(entry, _)| entry.clone()));
        rows.extend(found);
        if !user.name.is_empty() {
            let actions = selection.actions(&applying).into_iter();
            decisions.extend(actions.map(|(resource_type, name, operation)| {
                let action = Action { operation, resource_type, name };
                // Create and Delete on the cluster allow any topic, even one whose own ACLs deny it.
                let is_topic = resource_type == ResourceType::Topic && !name.starts_with(RESOURCE_PREFIX);
                let has_alternative = is_topic && matches!(operation, Operation::Create | Operation::Delete);
                let on_cluster = has_alternative.then(|| authorizer.decide(Action::on_cluster(operation)));
                explain(
                    principal,
                    action,
                    on_cluster.filter(|it| it.is_allowed).unwrap_or_else(|| authorizer.decide(action)),
                    rules.is_super_user(principal),
                )
            }));
        }
    }
    if json { print_document(&rows, &decisions) } else { print_tables(&rows, &decisions) }
}

/// The settings that bear on a decision.
fn config(settings: &[Setting]) -> AclConfig {
    let value = |name: &str| settings.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref());
    let super_users = value("super.users").unwrap_or_default().split(';');
    AclConfig {
        mode: AclMode::Enforce,
        super_users: super_users
            .filter_map(|it| it.trim().strip_prefix("User:"))
            .map(str::to_owned)
            .collect(),
        allows_without_acl: value("allow.everyone.if.no.acl.found")
            .is_some_and(|it| it.eq_ignore_ascii_case("true")),
        allows_plaintext_peers: false,
    }
}

fn explain(user: &str, action: Action<'_>, decision: Decision<'_>, is_super_user: bool) -> Explained {
    let by = decision.by.map(|it| (Entry::from(it.acl.clone()), it.member.map(|member| member.to_string())));
    let reason = match &by {
        Some((entry, None)) => entry.cells().join(" "),
        Some((entry, Some(member))) => format!("{}, through {member}", entry.cells().join(" ")),
        None if is_super_user => "super.users".to_owned(),
        None if decision.is_allowed => "allow.everyone.if.no.acl.found".to_owned(),
        None => "no ACL allows it".to_owned(),
    };
    let (operation, resource) = (spelled(action.operation.name()), spelled(action.resource_type.name()));
    Explained {
        cells: [user.to_owned(), operation, resource, action.name.to_owned()],
        is_allowed: decision.is_allowed,
        reason,
        acl: by.as_ref().map(document),
    }
}

/// An ACL, and the member through which its role applies.
pub type Row = (Entry, Option<String>);

pub fn document((entry, member): &Row) -> Value {
    let mut document = entry.document();
    document.extend(member.iter().map(|member| ("through".to_owned(), json!(member))));
    document.into()
}

fn print_document(rows: &BTreeSet<Row>, decisions: &[Explained]) -> Result<(), Failure> {
    let decisions = decisions.iter().map(|it| {
        let [user, operation, resource, name] = &it.cells;
        json!({ "user": user, "operation": operation, "resource": resource, "name": name,
            "allowed": it.is_allowed, "reason": it.reason, "acl": it.acl })
    });
    print_json(
        &json!({ "acls": rows.iter().map(document).collect::<Value>(), "decisions": decisions.collect::<Value>() }),
    )
}

fn print_tables(rows: &BTreeSet<Row>, decisions: &[Explained]) -> Result<(), Failure> {
    let mut table = Table::new(&[&COLUMNS[..], &["THROUGH"]].concat());
    for (entry, member) in rows {
        table.row([entry.cells(), vec![member.as_deref().unwrap_or("-").to_owned()]].concat());
    }
    table.print()?;
    if decisions.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["USER", "OPERATION", "RESOURCE", "NAME", "RESULT", "DECIDED BY"]);
    for it in decisions {
        let result = if it.is_allowed { "allowed" } else { "denied" };
        table.row([&it.cells[..], &[result.to_owned(), it.reason.clone()]].concat());
    }
    print_line("")?;
    table.print()
}
