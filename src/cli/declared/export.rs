//! `ringlog export`.

use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};

use super::model::{Kind, Scope};
use super::{survey, write};
use crate::permissions::{Visibility, is_denied};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::output::{print_json, print_lines, warn};
use ringlog_machine::base::topics::is_internal;
use ringlog_registry::topic::DEFAULT_TOPIC;

/// Options of `ringlog export`.
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// Export only these kinds [default: all]
    #[arg(long, value_name = "KIND,...", value_delimiter = ',', value_parser = section())]
    only: Vec<Kind>,
    /// Export only the names that start with this; repeatable
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    prefixes: Vec<String>,
    /// Warn instead of failing if the ACLs may hide topics from you
    #[arg(long)]
    allow_hidden: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

fn section() -> impl TypedValueParser<Value = Kind> {
    PossibleValuesParser::new(Kind::SECTIONS.map(Kind::name))
        .try_map(|name| <Kind as clap::ValueEnum>::from_str(&name, false))
}

pub(crate) fn export(args: &ExportArgs) -> Result<(), Failure> {
    let mut sections = Vec::from(Kind::SECTIONS);
    sections.retain(|kind| args.only.is_empty() || args.only.contains(kind));
    let scope = Scope { kinds: sections.clone(), prefixes: args.prefixes.clone() };
    let client = &mut args.connect.client()?;
    let is_wanted =
        |name: &str| scope.covers(Kind::Topics, name) && !is_internal(name) && name != DEFAULT_TOPIC;
    let mut actual = survey::fetch(client, &sections, &is_wanted).map_err(incomplete)?;
    if scope.has(Kind::Topics) {
        match survey::visibility(client, &scope)? {
            Visibility::Complete => {}
            Visibility::Unknown => {
                warn("an ACL may hide topics: checking that needs Describe on the cluster")
            }
            Visibility::Hidden(name) => {
                let problem = format!("topics may be missing, because you may not describe `{name}`");
                if !args.allow_hidden {
                    return Err(Failure::failed(format!("{problem}; use --prefix, or --allow-hidden")));
                }
                warn(problem);
            }
        }
    }
    if scope.has(Kind::Roles) {
        match survey::roles(client).map_err(incomplete)? {
            Some(roles) => actual.state.roles = roles,
            None => sections.retain(|kind| *kind != Kind::Roles),
        }
    }
    if actual.are_acls_off {
        warn("ACLs are off, so none are exported");
        sections.retain(|kind| *kind != Kind::Acls);
    }
    for name in actual.secrets.iter().filter(|name| scope.covers(Kind::Settings, name)) {
        warn(format_args!("{name} is secret, and is not exported"));
    }
    let mut state = actual.state;
    state.settings.retain(|name, _| scope.covers(Kind::Settings, name));
    state.topics.retain(|name, _| scope.covers(Kind::Topics, name) && !actual.internal.contains(name));
    state.roles.retain(|name, _| scope.covers(Kind::Roles, name));
    state.acls.retain(|entry| scope.covers_acl(entry));
    state.quotas.retain(|entity, _| scope.covers_quota(entity));
    match args.connect.json {
        true => print_json(&write::json(&state, &sections)),
        false => print_lines(write::yaml(&state, &sections).trim_end()),
    }
}

fn incomplete(error: ClientError) -> Failure {
    match is_denied(&error) {
        true => Failure::failed(format!("{error}; to export a part, use --only and --prefix")),
        false => error.into(),
    }
}
