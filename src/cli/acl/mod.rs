//! `ringlog acl`: access control lists, and the mode that says whether they are enforced.
//!
//! | file | what it does |
//! |---|---|
//! | `effective` | the ACLs that apply to a principal, and the one that decides |
//! | `entry` | one ACL, as it is sorted and printed |
//! | `selection` | the options that name ACLs |

mod effective;
mod entry;
mod selection;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use serde_json::json;

pub(super) use effective::{Rules, document};
use entry::COLUMNS;
pub(super) use entry::{Entry, spelled};
use ringlog_api::roles::DescribedRoles;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::{ClientError, Result as ClientResult};
use ringlog_client::kafka::{Client, acls, caps, check};
use ringlog_client::output::{Table, counted, print_json, print_line, warn};
use ringlog_client::settings::{self, Resource};
use ringlog_machine::cluster::security::Subject;
use ringlog_transfer::access::{self, Step, Support};
use selection::Selection;
pub(super) use selection::{host, principal};

const MODE_SETTING: &str = "ringlog.acl.mode";
/// The most ACLs in one request.
const BATCH_ACLS: usize = 500;

const EXAMPLES: &str = "\
Examples:
  ringlog acl add --user alice --producer --topic orders
  ringlog acl add --user bob --consumer --topic orders --group billing
  ringlog acl add --user ci --operation read,write --subject orders- --prefixed
  ringlog acl add --user ops --operation describe,alter --cluster
  ringlog acl add --principal Role:payments --consumer --topic payments. --group payments. --prefixed
  ringlog acl list --effective --user alice --member-of eng --topic orders
  ringlog acl remove --user alice --all";

/// Options of `ringlog acl`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct AclArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: AclCommand,
}

#[derive(Subcommand, Debug)]
enum AclCommand {
    /// Add an ACL for each combination of principal, resource, operation and host
    Add(Selection),
    /// List ACLs; each option narrows the list
    List {
        #[command(flatten)]
        selection: Selection,
        /// Also list the wildcard and prefixed ACLs that cover these names, and those of a user's roles; show which
        /// ACL decides
        #[arg(long, conflicts_with = "prefixed")]
        effective: bool,
        /// A group in the user's token; repeatable
        #[arg(long, value_name = "GROUP", requires = "effective")]
        member_of: Vec<String>,
    },
    /// Remove the ACLs that `add` creates with the same options
    Remove {
        #[command(flatten)]
        selection: Selection,
        /// Remove every ACL that `list` shows with the same options, also those that deny
        #[arg(long)]
        all: bool,
        /// Show the ACLs without removing them
        #[arg(long)]
        dry_run: bool,
    },
    /// Show or set whether ACLs are enforced, for the whole cluster
    Mode {
        /// log allows everything, and audits what enforce would deny
        #[arg(value_parser = ["off", "log", "enforce"])]
        mode: Option<String>,
    },
}

pub(super) fn run(args: &AclArgs) -> Result<(), Failure> {
    let connect = &args.connect;
    match &args.command {
        AclCommand::Add(selection) => {
            let entries = Vec::from_iter(selection.entries()?);
            for Entry { principal, .. } in &entries {
                Subject::parse(principal).map_err(Failure::usage)?;
            }
            let mut client = connect.client()?;
            let roles = check_principals(&mut client, &entries)?;
            entries.chunks(BATCH_ACLS).try_for_each(|batch| create(&mut client, batch))?;
            if let Some(roles) = roles {
                warn_without_groups_claim(&roles, entries.iter().map(|it| &it.principal));
            }
            report(connect, Some("added"), &entries)
        }
        AclCommand::List { selection, effective, member_of } => {
            if !member_of.is_empty() && !selection.principals().any(|it| it.starts_with("User:")) {
                return Err(Failure::usage("--member-of needs --user"));
            }
            let address = if *effective { selection.address()? } else { None };
            let mut client = connect.client()?;
            let mut entries = describe(&mut client)?;
            let is_mistyped =
                |it: &&Entry| ["User:Group:", "User:Role:"].iter().any(|kind| it.principal.starts_with(kind));
            if let Some(Entry { principal, .. }) = entries.iter().find(is_mistyped) {
                let meant = &principal["User:".len()..];
                ringlog_client::output::warn(format!(
                    "the ACLs of {principal} apply only to a user of that name; add them again for {meant}"
                ));
            }
            match (effective, selection.principals().next()) {
                (true, Some(_)) => {
                    return effective::run(&mut client, &entries, (selection, member_of), connect.json);
                }
                (true, None) => entries.retain(|it| selection.is_affected_by(&it.acl(), address)),
                (false, _) => entries.retain(|it| selection.selects(it)),
            }
            report(connect, None, &Vec::from_iter(entries))
        }
        AclCommand::Remove { selection, all, dry_run } => {
            if *all && !selection.is_narrow() {
                return Err(Failure::usage("--all needs a user or a resource"));
            }
            let exact = (!all).then(|| selection.entries()).transpose().map_err(|missing| {
                Failure::usage(format!("{missing}; or use --all to remove every ACL that `acl list` shows"))
            })?;
            let mut client = connect.client()?;
            let mut entries = Vec::from_iter(describe(&mut client)?);
            entries.retain(|it| {
                exact.as_ref().map_or_else(|| selection.selects(it), |exact| exact.contains(it))
            });
            if !dry_run {
                delete(&mut client, &entries)?;
            }
            report(connect, Some(if *dry_run { "would remove" } else { "removed" }), &entries)
        }
        AclCommand::Mode { mode } => set_or_show_mode(connect, mode.as_deref()),
    }
}

fn report(connect: &ConnectArgs, done: Option<&str>, entries: &[Entry]) -> Result<(), Failure> {
    if connect.json {
        return print_json(&json!({ "acls": entries.iter().map(Entry::document).collect::<Vec<_>>() }));
    }
    if let Some(done) = done {
        print_line(&format!("{done} {}", counted(entries.len(), "ACL")))?;
        if entries.is_empty() {
            return Ok(());
        }
    }
    let mut table = Table::new(&COLUMNS);
    entries.iter().for_each(|entry| table.row(entry.cells()));
    table.print()
}

fn set_or_show_mode(connect: &ConnectArgs, wanted: Option<&str>) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let mode = match wanted {
        Some(mode) => {
            Resource::AllBrokers.alter(&mut client, &[(MODE_SETTING, wanted)]).map(|()| mode.to_owned())?
        }
        None => mode(&mut client)?,
    };
    if connect.json { print_json(&json!({ "mode": mode })) } else { print_line(&mode) }
}

/// `off`, `log` or `enforce`.
pub(super) fn mode(client: &mut Client) -> Result<String, Failure> {
    let (node, settings) = settings::of_broker(client, None)?;
    settings.into_iter().find(|it| it.name == MODE_SETTING).and_then(|it| it.value).ok_or_else(|| {
        Failure::failed(format!(
            "broker {node} has no {MODE_SETTING}: it is not Ringlog, or must be upgraded"
        ))
    })
}

/// All ACLs of the cluster.
pub(super) fn describe(client: &mut Client) -> ClientResult<BTreeSet<Entry>> {
    let request = acls::describe_request();
    client.retry(|client| {
        let response = client.call_any(&request, caps::ANY)?;
        check(response.error_code, || "listing ACLs".to_owned(), response.error_message.as_ref())?;
        let entries = response
            .resources
            .iter()
            .flat_map(|resource| resource.acls.iter().map(|acl| Entry::decode(resource, acl)));
        entries.collect::<Option<_>>().ok_or_else(|| ClientError::Malformed {
            peer: "the cluster".into(),
            what: "an ACL has an unknown operation or resource type".into(),
        })
    })
}

/// Fails unless the cluster evaluates the groups and roles that these ACLs name: Kafka and earlier releases would store and
/// ignore them. Returns `None` if they name only users.
pub(super) fn check_principals(
    client: &mut Client,
    entries: &[Entry],
) -> ClientResult<Option<DescribedRoles>> {
    let has_others = entries.iter().any(|it| !it.principal.starts_with("User:"));
    has_others.then(|| client.describe_roles_and_claim()).transpose()
}

pub(super) fn warn_without_groups_claim<'a>(
    roles: &DescribedRoles,
    mut principals: impl Iterator<Item = &'a String>,
) {
    if !roles.has_groups_claim && principals.any(|it| it.starts_with("Group:")) {
        warn(
            "until the brokers have ringlog.oauth.groups.claim.name, tokens get every denial for a group, and no grant",
        );
    }
}

pub(super) fn create(client: &mut Client, entries: &[Entry]) -> ClientResult<()> {
    let step = Step::CreateAcls(entries.iter().map(Entry::acl).collect());
    client.retry(|client| client.run_access_step(&step))
}

/// Removes the grants before the denials that limit them.
pub(super) fn delete(client: &mut Client, entries: &[Entry]) -> ClientResult<()> {
    let removed = access::Rules { acls: entries.iter().map(Entry::acl).collect(), ..Default::default() };
    let steps = access::plan(&removed, &Default::default(), Support::Ordered);
    steps.iter().try_for_each(|step| client.retry(|client| client.run_access_step(step)))
}
