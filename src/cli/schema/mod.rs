//! `ringlog schema`: the subjects of any registry with Confluent's REST API.
//!
//! | file | what it does |
//! |---|---|
//! | `args` | the flags |
//! | `input` | reads schema files, references and levels |
//! | `requests` | the operations, which the console uses too |

mod args;
pub(crate) mod input;
pub(crate) mod requests;

use std::io::{self, IsTerminal};

use serde::Serialize;
use serde_json::{Value, json};

pub(super) use args::SchemaArgs;
use args::{DeleteArgs, FileArgs, SchemaCommand};
use input::{Format, Version};
use requests::{Candidate, Subject};
use ringlog_client::failure::Failure;
use ringlog_client::output::{Table, confirm, print_json, print_line, print_raw, warn};
use ringlog_client::schema::registry::{Document, Registry};

pub(super) fn run(args: &SchemaArgs) -> Result<(), Failure> {
    let (registry, json) = (&args.registry.registry()?.expect("the URL has a default"), args.json);
    let named = |name| Subject::new(registry, name);
    match &args.command {
        SchemaCommand::List { subject: None, deleted } => list_subjects(registry, *deleted, json),
        SchemaCommand::List { subject: Some(name), deleted } => list_versions(&named(name)?, *deleted, json),
        SchemaCommand::Get { subject: Some(name), version, deleted, .. } => {
            print_schema(Some(name), &named(name)?.get(*version, *deleted)?, json)
        }
        SchemaCommand::Get { id, .. } => {
            let document =
                registry.get(&format!("schemas/ids/{}", id.expect("clap requires it without a subject")))?;
            print_schema(None, &Document { id: *id, version: None, ..document }, json)
        }
        SchemaCommand::Register(file) => register(&named(&file.subject)?, &candidate(registry, file)?, json),
        SchemaCommand::Check { file, version } => {
            check(&named(&file.subject)?, &candidate(registry, file)?, *version, json)
        }
        SchemaCommand::Compatibility { subject: name, set, reset } => {
            let subject = name.as_deref().map(named).transpose()?;
            if set.is_some() || *reset {
                requests::set_level(registry, subject.as_ref(), *set)?;
            }
            let level = requests::level(registry, subject.as_ref())?;
            let source = if level.inherited { " (the registry's default)" } else { "" };
            match json {
                true => print_with_subject(name.as_deref(), &level),
                false => print_line(&format!("{}{source}", or_dash(level.compatibility))),
            }
        }
        SchemaCommand::Delete(args) => delete(&named(&args.subject)?, args, json),
    }
}

fn list_subjects(registry: &Registry, with_deleted: bool, json: bool) -> Result<(), Failure> {
    let mut subjects = requests::subjects(registry, with_deleted)?.into_iter();
    if json {
        let rows: Value =
            subjects.map(|(name, deleted)| json!({ "subject": name, "deleted": deleted })).collect();
        return print_json(&json!({ "subjects": rows }));
    }
    subjects.try_for_each(|(name, is_deleted)| print_line(&marked(name, is_deleted)))
}

fn list_versions(subject: &Subject, with_deleted: bool, json: bool) -> Result<(), Failure> {
    let (mut table, mut rows) = (Table::new(&["VERSION", "ID", "FORMAT", "REFERENCES"]), Vec::new());
    for (version, is_deleted) in subject.versions(with_deleted)? {
        let document = subject.get(Version::Number(version), true)?;
        let references =
            document.references.iter().map(|it| format!("{}={}:{}", it.name, it.subject, it.version));
        table.row(vec![
            marked(version.to_string(), is_deleted),
            or_dash(document.id),
            document.schema_type.to_lowercase(),
            references.collect::<Vec<_>>().join(", "),
        ]);
        let mut row = requests::summary(&document);
        row["deleted"] = is_deleted.into();
        rows.push(row);
    }
    if json { print_json(&json!({ "subject": subject.name, "versions": rows })) } else { table.print() }
}

/// Escapes would corrupt a schema that is redirected to a file, so only a terminal gets them.
fn print_schema(subject: Option<&str>, document: &Document, json: bool) -> Result<(), Failure> {
    if json {
        let mut row = requests::summary(document);
        row["schema"] = document.schema.as_str().into();
        print_with_subject(subject, &row)
    } else if io::stdout().is_terminal() {
        document.schema.lines().try_for_each(|line| print_line(&line.replace('\t', "    ")))
    } else {
        print_raw(document.schema.trim_end())
    }
}

fn candidate(registry: &Registry, args: &FileArgs) -> Result<Candidate, Failure> {
    let text = input::read(&args.file).map_err(Failure::failed)?;
    let format = args.format.or_else(|| Format::of_file(&args.file, &text)).ok_or_else(|| {
        Failure::usage(
            "the file name does not end in .avsc, .proto or .json; add --format avro, protobuf or json",
        )
    })?;
    Candidate::new(registry, format, &text, &args.references, args.normalize)
}

fn register(subject: &Subject, candidate: &Candidate, json: bool) -> Result<(), Failure> {
    let (result, name) = (subject.register(candidate)?, subject.name);
    print_warnings(&result.warnings);
    let (version, id) = (or_dash(result.version), result.id);
    match (json, result.unchanged) {
        (true, _) => print_with_subject(Some(name), &result),
        (false, true) => print_line(&format!("{name} already has this schema: version {version}, id {id}")),
        (false, false) => print_line(&format!("registered {name}: version {version}, id {id}")),
    }
}

fn check(
    subject: &Subject,
    candidate: &Candidate,
    version: Option<Version>,
    json: bool,
) -> Result<(), Failure> {
    let (result, name) = (subject.check(candidate, version)?, subject.name);
    print_warnings(&result.warnings);
    let printed = if json {
        print_with_subject(Some(name), &result)
    } else if !result.compatible {
        result.problems.iter().try_for_each(|problem| print_line(problem))
    } else if result.new_subject {
        print_line(&format!("{name} has no version to compare with"))
    } else {
        print_line(&format!("compatible with {name}"))
    };
    // A closed pipe must not turn a refusal into success.
    if result.compatible {
        printed
    } else {
        Err(Failure::failed(format!("the schema is not compatible with {name}")))
    }
}

fn print_warnings(warnings: &[String]) {
    warnings.iter().for_each(warn);
}

fn delete(subject: &Subject, args: &DeleteArgs, json: bool) -> Result<(), Failure> {
    let name = subject.name;
    let target = args.version.map_or(name.to_owned(), |version| format!("version {version} of {name}"));
    let question = format!("records written with {target} may become unreadable; delete it permanently?");
    if args.permanent && !args.yes && confirm(question) == Some(false) {
        return Err(Failure::failed("nothing was deleted; answer `y`, or use --yes"));
    }
    let versions = match subject.delete(args.version, args.permanent) {
        Err(error) if args.if_exists && requests::is_gone(&error) => Vec::new(),
        result => result?,
    };
    if json {
        return print_json(&json!({ "subject": name, "deleted": versions, "permanent": args.permanent }));
    }
    let verb = if args.permanent { "permanently deleted" } else { "soft-deleted" };
    versions.iter().try_for_each(|version| print_line(&format!("{verb} version {version} of {name}")))
}

fn print_with_subject(subject: Option<&str>, fields: &impl Serialize) -> Result<(), Failure> {
    let mut document = json!(fields);
    document["subject"] = subject.into();
    print_json(&document)
}

fn marked(text: String, is_deleted: bool) -> String {
    if is_deleted { text + " (deleted)" } else { text }
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}
