//! `ringlog role`: named sets of users and groups that ACLs can name.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::acl::{principal, warn_without_groups_claim};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{Table, counted, print_json, print_line};
use ringlog_machine::cluster::security::role::{self, Members};

const EXAMPLES: &str = "\
Examples:
  ringlog role create payments User:alice Group:payments-dev
  ringlog acl add --principal Role:payments --producer --topic payments. --prefixed
  ringlog role add payments User:bob
  ringlog role list";

/// Options of `ringlog role`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct RoleArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Subcommand, Debug)]
enum RoleCommand {
    /// Create a role
    Create {
        /// Name of the role
        #[arg(value_parser = role_name)]
        role: String,
        /// User:NAME or Group:NAME; a bare name is a user
        #[arg(value_name = "MEMBER", value_parser = member)]
        members: Vec<String>,
        /// If the role exists, only add the members
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Add members to a role
    Add(MemberArgs),
    /// Remove members from a role
    Remove(MemberArgs),
    /// List roles and their members
    List {
        /// Only these roles
        #[arg(value_name = "ROLE", value_parser = role_name)]
        roles: Vec<String>,
    },
    /// Delete a role that no ACL names
    Delete {
        /// Name of the role
        #[arg(value_parser = role_name)]
        role: String,
        /// Succeed if the role does not exist
        #[arg(long)]
        if_exists: bool,
    },
}

#[derive(Args, Debug)]
struct MemberArgs {
    /// Name of the role
    #[arg(value_parser = role_name)]
    role: String,
    /// User:NAME or Group:NAME; a bare name is a user
    #[arg(required = true, value_name = "MEMBER", value_parser = member)]
    members: Vec<String>,
}

pub(super) fn role_name(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("Role:").unwrap_or(text);
    role::check_name(name).map(|()| name.to_owned())
}

pub(super) fn member(text: &str) -> Result<String, String> {
    let member = principal(text)?;
    role::check_member(&member).map(|()| member)
}

pub(super) fn run(args: &RoleArgs) -> Result<(), Failure> {
    let (mut client, json) = (args.connect.client()?, args.connect.json);
    let described = client.describe_roles_and_claim()?;
    let members_of = |role: &str| {
        let unknown = || Failure::failed(format!("role `{role}` does not exist; see `ringlog role list`"));
        described.roles.get(role).ok_or_else(unknown)
    };
    match &args.command {
        RoleCommand::Create { role, members, if_not_exists } => {
            let exists = described.roles.contains_key(role);
            if exists && !if_not_exists {
                let fix = "use `ringlog role add`, or --if-not-exists";
                return Err(Failure::failed(format!("role `{role}` already exists; {fix}")));
            }
            client.create_role(role)?;
            client.add_role_members(role, members)?;
            warn_without_groups_claim(&described, members.iter());
            let text =
                if exists { format!("role {role} already exists") } else { format!("created role {role}") };
            report(json, json!({ "role": role, "created": !exists, "members": members }), &text)
        }
        RoleCommand::Add(MemberArgs { role, members }) => {
            let before = members_of(role)?;
            client.add_role_members(role, members)?;
            warn_without_groups_claim(&described, members.iter());
            let added = Vec::from_iter(members.iter().filter(|it| !before.contains(*it)));
            let text = format!("added {} to role {role}", counted(added.len(), "member"));
            report(json, json!({ "role": role, "added": added }), &text)
        }
        RoleCommand::Remove(MemberArgs { role, members }) => {
            let before = members_of(role)?;
            client.remove_role_members(role, members)?;
            let removed = Vec::from_iter(members.iter().filter(|it| before.contains(*it)));
            let text = format!("removed {} from role {role}", counted(removed.len(), "member"));
            report(json, json!({ "role": role, "removed": removed }), &text)
        }
        RoleCommand::List { roles } => {
            let named = roles.iter().map(|role| Ok((role.clone(), members_of(role)?.clone())));
            let named: Members = named.collect::<Result<_, Failure>>()?;
            list(if roles.is_empty() { &described.roles } else { &named }, json)
        }
        RoleCommand::Delete { role, if_exists } => {
            let exists = members_of(role)
                .map(|_| true)
                .or_else(|unknown| if_exists.then_some(false).ok_or(unknown))?;
            client.delete_role(role)?;
            let text =
                if exists { format!("deleted role {role}") } else { format!("role {role} does not exist") };
            report(json, json!({ "role": role, "deleted": exists }), &text)
        }
    }
}

fn report(json: bool, document: Value, text: &str) -> Result<(), Failure> {
    if json { print_json(&document) } else { print_line(text) }
}

fn list(roles: &Members, json: bool) -> Result<(), Failure> {
    if json {
        let roles = roles.iter().map(|(role, members)| json!({ "role": role, "members": members }));
        return print_json(&json!({ "roles": roles.collect::<Value>() }));
    }
    let mut table = Table::new(&["ROLE", "MEMBER"]);
    for (role, members) in roles {
        let members = members.iter().map(String::as_str).chain(members.is_empty().then_some("-"));
        members.for_each(|member| table.row(vec![role.clone(), member.to_owned()]));
    }
    table.print()
}
