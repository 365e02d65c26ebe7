//! The requests that change the state, and the decisions on deletions.

use serde_json::{Value, json};

use crate::error::{Code, Result};
use crate::record::{Change, Key, Setting, Version};
use crate::register::Candidate;
use crate::settings;
use crate::state::{LATEST, State};

pub(crate) enum Command {
    Register(Candidate),
    DeleteVersion { subject: String, number: i32, is_permanent: bool },
    DeleteSubject { subject: String, is_permanent: bool },
    SetConfig { scope: String, request: Value },
    SetMode { scope: String, mode: &'static str, is_forced: bool },
    Reset { scope: String, setting: Setting },
    // The caller was authorized for `subject`, so the command runs only while `name` resolves to it.
    Resolved { name: String, subject: String, command: Box<Command> },
}

/// Changes that are written atomically, and the response once they are committed.
#[derive(Clone, Default)]
pub(crate) struct Decision {
    pub changes: Vec<Change>,
    pub reply: Value,
}

impl Command {
    pub fn decide(&self, state: &State) -> Result<Decision> {
        let decision = match self {
            Command::Register(candidate) => candidate.register(state),
            Command::DeleteVersion { subject, number, is_permanent } => {
                delete_version(state, subject, *number, *is_permanent)
            }
            Command::DeleteSubject { subject, is_permanent } => delete_subject(state, subject, *is_permanent),
            Command::SetConfig { scope, request } => settings::set_config(state, scope, request),
            Command::SetMode { scope, mode, is_forced } => settings::set_mode(state, scope, mode, *is_forced),
            Command::Reset { scope, setting } => settings::reset(state, *setting, scope),
            Command::Resolved { name, subject, command } => {
                match settings::resolve(state, name) == *subject {
                    true => command.decide(state),
                    false => {
                        Err(Code::Store.error(format!("The alias '{name}' has just changed; try again")))
                    }
                }
            }
        }?;
        if !decision.changes.is_empty() {
            state.check_complete()?;
        }
        Ok(decision)
    }
}

fn delete_version(state: &State, subject: &str, number: i32, is_permanent: bool) -> Result<Decision> {
    let version = state.version(subject, number, is_permanent || number != LATEST)?;
    settings::check_writable(state, subject)?;
    let name = format!("Version {} of '{subject}'", version.number);
    check_order(
        &name,
        version.is_deleted,
        is_permanent,
        [Code::VersionSoftDeleted, Code::VersionNotSoftDeleted],
    )?;
    check_unreferenced(state.referrers(version), version, is_permanent)?;
    let changes = match is_permanent {
        true => vec![keep_highest_id(state, version)?, (version.key(), None)],
        false => vec![Version { is_deleted: true, ..version.clone() }.to_change()],
    };
    Ok(Decision { changes, reply: version.number.into() })
}

fn delete_subject(state: &State, subject: &str, is_permanent: bool) -> Result<Decision> {
    let last = state.version(subject, LATEST, true)?;
    settings::check_writable(state, subject)?;
    let (name, is_deleted) =
        (format!("Subject '{subject}'"), state.versions(subject, false).next().is_none());
    check_order(&name, is_deleted, is_permanent, [Code::SubjectSoftDeleted, Code::SubjectNotSoftDeleted])?;
    let versions: Vec<_> = state.versions(subject, is_permanent).collect();
    for version in &versions {
        check_unreferenced(
            state.referrers(version).filter(|it| it.subject != subject),
            version,
            is_permanent,
        )?;
    }
    // It covers the soft-deleted versions too, because compaction removes the previous record with this key.
    let deletion = (!is_permanent).then(|| json!({"subject": subject, "version": last.number}));
    let mut changes = vec![(Key::DeleteSubject(subject.to_owned()), deletion)];
    if is_permanent {
        changes.push(keep_highest_id(state, last)?);
        changes.extend(versions.iter().map(|version| (version.key(), None)));
    }
    for setting in [Setting::Config, Setting::Mode] {
        changes.extend(
            state.setting(setting, subject).map(|_| (Key::Setting(setting, subject.to_owned()), None)),
        );
    }
    Ok(Decision { changes, reply: versions.iter().map(|version| version.number).collect() })
}

/// Fails if a reference forbids the permanent deletion of a version, or without a `number` of a whole subject.
pub(crate) fn check_permanent(state: &State, subject: &str, number: Option<i32>) -> Result<()> {
    let Some(number) = number else {
        let others = |version| state.referrers(version).filter(|it| it.subject != subject);
        return state.versions(subject, true).try_for_each(|it| check_unreferenced(others(it), it, true));
    };
    let version = state.version(subject, number, number != LATEST)?;
    check_unreferenced(state.referrers(version), version, true)
}

/// A soft deletion happens once, and before the permanent one.
fn check_order(name: &str, is_deleted: bool, is_permanent: bool, [repeated, early]: [Code; 2]) -> Result<()> {
    match (is_deleted, is_permanent) {
        (true, false) => {
            Err(repeated.error(format!("{name} is soft-deleted; only a permanent deletion remains")))
        }
        (false, true) => Err(early.error(format!("{name} must be soft-deleted first"))),
        _ => Ok(()),
    }
}

/// A soft-deleted schema still decodes records, so its references must not be deleted permanently.
fn check_unreferenced<'a>(
    mut referrers: impl Iterator<Item = &'a Version>,
    Version { subject, number, .. }: &Version,
    is_permanent: bool,
) -> Result<()> {
    if !referrers.any(|it| is_permanent || !it.is_deleted) {
        return Ok(());
    }
    // The caller may not be allowed to read the other schema.
    let message = format!(
        "Another schema references version {number} of '{subject}'; see its `referencedby`, and \
         delete that schema first"
    );
    Err(Code::Referenced.error(message))
}

/// Compaction removes every trace of a permanently deleted version, whose id would then be assigned again.
fn keep_highest_id(state: &State, deleted: &Version) -> Result<Change> {
    let context = deleted.context();
    Ok((Key::HighestId(context.to_owned()), Some(json!({"id": state.proven_highest_id(context)?}))))
}
