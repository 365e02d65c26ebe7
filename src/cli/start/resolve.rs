//! Merges the file, the environment and the command line into what a broker starts with.

use super::addresses::{self, HostName, is_localhost, split};
use super::command::StartCommand;
use super::flags::{self, Chosen};
use super::notice::Notice;
use super::{listeners, options, quorum};
use ringlog_machine::cluster::config::groups::unsupported_assignors;
use ringlog_machine::cluster::config::security::SecurityConfig;
use ringlog_machine::cluster::config::{Layers, QuorumConfig, Settings};
use ringlog_server::config::keys::{self, FLAGS};
use ringlog_server::config::listeners::ADVERTISED;
use ringlog_server::config::source::{self, Entries, Entry, Origin, Problem};
use ringlog_server::config::{environment, file, kafka_image, settings, templates};
use ringlog_server::host;
use ringlog_server::telemetry::subscriber::filter_of;
use std::ffi::OsString;
use std::path::Path;

/// A valid configuration.
#[derive(Debug)]
pub(super) struct Resolved {
    /// Every flag with the value in effect.
    pub(super) command: StartCommand,
    pub(super) settings: Settings,
    pub(super) notices: Vec<Notice>,
}

/// An invalid configuration.
#[derive(Debug)]
pub(super) struct Refused {
    /// One line for each mistake. Never empty.
    pub(super) errors: Vec<String>,
    /// Whether the command line is wrong by itself.
    pub(super) is_usage: bool,
}

/// Reads and validates the whole configuration. It changes nothing on disk.
pub(super) fn resolve(
    mut command: StartCommand,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    host_name: HostName,
) -> Result<Resolved, Refused> {
    let (mut entries, mut problems, mut notices) = (Entries::default(), Vec::new(), Vec::new());
    let variables: Vec<_> = variables.into_iter().collect();
    let environment = environment::read(variables.clone(), &mut problems);
    // Problems after which a flag's value is unknown, so that checks of combinations would mislead.
    let mut flag_problems = Vec::new();
    if let Some(path) = command.args.config.as_ref().or(environment.file.as_ref()) {
        let known = problems.len();
        match file::read(path, &mut problems) {
            // A failed copy or template leaves such a file, and the defaults would form a new cluster.
            Ok(read) if read.is_empty() && problems.len() == known => flag_problems.push(
                Origin::File { path: path.display().to_string(), line: None }
                    .problem("has no settings; restore its contents, or start without a configuration file"),
            ),
            Ok(read) => entries.extend(read),
            Err(problem) => flag_problems.push(problem),
        }
    }
    let mut unread = variables.clone();
    if command.args.kafka_image {
        let warnings = kafka_image::read(Path::new("/"), &mut unread, &mut entries, &mut flag_problems);
        notices.extend(warnings.into_iter().map(Notice::KafkaImage));
    }
    notices.extend(variables_read(&environment.entries));
    let misspelled = environment.misspelled.into_iter();
    notices.extend(misspelled.map(|(variable, nearest)| Notice::Misspelled { variable, nearest }));
    entries.extend(environment.entries);
    entries.extend(
        command.args.settings.iter().map(|(name, value)| Entry::new(name, value, Origin::CommandLine)),
    );

    if !command.args.kafka_image {
        kafka_image::refuse_unread_mount(Path::new("/"), &entries, &mut problems);
    }
    notices.extend(environment::unread(&unread, &entries, &mut problems).into_iter().map(Notice::Unread));
    let warn = |reason| notices.push(Notice::LiteralPassword(reason));
    flag_problems.extend(templates::fill(&mut entries, variables, warn));
    let chosen = flags::fill(&mut command, &mut entries, &mut flag_problems);
    flag_problems.extend(quorum::check_roles(&entries));
    let mut checked = settings::check(&entries, &mut problems);
    checked.settings.extend(log_dirs(&command, &mut problems));
    let user_file = command.args.bootstrap_user_file.clone();
    checked.settings.extend(user_file.map(|path| (keys::key("bootstrap-user-file"), path)));
    if flag_problems.is_empty() {
        let args = &mut command.args;
        let mut clients = listeners::pair(args, &chosen, &mut flag_problems);
        notices.extend(quorum::translate(args, &chosen, &entries, host_name, &mut flag_problems));
        addresses::complete(args, &mut clients, &checked.settings, host_name, &mut notices);
        notices.extend(loopback_only(&command, &chosen));
        checked.settings.extend(listeners::settings(&clients));
    }
    if flag_problems.is_empty() {
        let options = options(command.args.clone(), checked.settings.clone());
        flag_problems.extend(options.check().err().map(|message| locate(&chosen, message)));
        let invalid = SecurityConfig::resolve(&options.settings, options.has_open_peer_port()).err();
        let listeners = chosen.get("listen").map_or(&Origin::CommandLine, |entry| &entry.origin);
        problems
            .extend(invalid.iter().flatten().map(|invalid| settings::locate(&entries, invalid, listeners)));
    }
    problems.append(&mut flag_problems);
    problems.extend(check_log_and_cores(&command, &chosen));

    let is_usage = problems.iter().any(|problem| problem.origin == Origin::CommandLine);
    problems.extend(settings::timing_conflicts(&entries, &checked.settings));
    if !problems.is_empty() {
        return Err(Refused { errors: source::report(problems), is_usage });
    }
    notices.extend(adjust_timing(&mut checked.settings));
    notices.extend(custom_assignors(&checked.settings));
    notices.extend(checked.strays.iter().map(|stray| Notice::Stray(stray.to_string())));
    notices.extend(checked.defaulted.iter().map(|invalid| Notice::Defaulted(invalid.to_string())));
    if entries.iter().any(|it| it.name == "confluent.tier.enable" && it.value.eq_ignore_ascii_case("true")) {
        notices.push(Notice::ConfluentTiering);
    }
    if !checked.ignored.is_empty() {
        notices.push(Notice::Ignored(checked.ignored));
    }
    Ok(Resolved { command, settings: checked.settings, notices })
}

/// The setting that passes several data directories to the broker.
fn log_dirs(command: &StartCommand, problems: &mut Vec<Problem>) -> Option<(String, String)> {
    if command.args.data_dir.len() == 1 {
        return None;
    }
    let mut list = Vec::new();
    for path in &command.args.data_dir {
        match path.to_str().filter(|text| !text.contains(',') && text.trim() == *text) {
            Some(text) => list.push(text),
            None => problems.push(Origin::CommandLine.problem(format!(
                "--data-dir {}: with several directories, each path must be UTF-8, without commas or surrounding \
                 spaces; repeat the flag for each directory",
                path.display()
            ))),
        }
    }
    Some(("log.dirs".to_owned(), list.join(",")))
}

/// Replaces the quorum's settings by the values in effect, which DescribeConfigs then reports.
fn adjust_timing(settings: &mut Settings) -> Vec<Notice> {
    let none = Settings::new();
    let resolve = |file: &Settings| QuorumConfig::resolve(Layers { broker: &none, cluster: &none, file });
    let (quorum, mut notices) = (resolve(settings), Vec::new());
    for (name, value) in settings.iter_mut() {
        if let Some(used) = quorum.value(name).filter(|used| used.to_string() != *value) {
            let given = std::mem::replace(value, used.to_string());
            notices.push(Notice::Adjusted { setting: name.clone(), given, used });
        }
    }
    let mut others = settings.clone();
    others.remove("broker.heartbeat.interval.ms");
    if resolve(&others).broker_session_ms < quorum.broker_session_ms {
        notices.push(Notice::LongerSession(quorum.broker_session_ms));
    }
    notices
}

fn custom_assignors(settings: &Settings) -> impl Iterator<Item = Notice> {
    settings.iter().flat_map(|(setting, value)| {
        let classes = unsupported_assignors(setting, value).into_iter();
        classes.map(move |class| Notice::CustomAssignor { setting: setting.clone(), class: class.to_owned() })
    })
}

fn variables_read(entries: &[Entry]) -> Option<Notice> {
    let variable = |entry: &Entry| match &entry.origin {
        Origin::Environment(variable) => Some(variable.clone()),
        _ => None,
    };
    (!entries.is_empty()).then(|| Notice::Environment(entries.iter().filter_map(variable).collect()))
}

fn check_log_and_cores(command: &StartCommand, chosen: &Chosen) -> Vec<Problem> {
    let args = &command.args;
    let log = filter_of(&args.logging.log)
        .err()
        .map(|why| Origin::CommandLine.problem(format!("--log {}: {why}", args.logging.log)));
    let allowed = host::allowed_cores().ok();
    let is_missing =
        |core: &&u32| allowed.as_ref().is_some_and(|allowed| !allowed.contains(&(**core as usize)));
    let missing = args.cpu.cores.iter().flat_map(|cores| &cores.0).find(is_missing);
    let cores = missing.map(|core| {
        let why = format!("core {core} does not exist or is outside this process's CPU affinity");
        chosen
            .get("cores")
            .map_or_else(|| Origin::CommandLine.problem(format!("--cores: {why}")), |at| at.problem(&why))
    });
    log.into_iter().chain(cores).collect()
}

fn loopback_only(command: &StartCommand, chosen: &Chosen) -> Option<Notice> {
    let is_default = !chosen.contains_key("listen") && !command.given.contains(&"listen");
    chosen.get("advertise").filter(|entry| is_default && entry.name == ADVERTISED)?;
    let advertised = command.args.advertise.clone()?;
    (!is_localhost(split(&advertised).0)).then_some(Notice::LoopbackOnly { advertised })
}

/// Attributes a message about flags to the entry that set one of them, and adds the key of the flag that it names.
fn locate(chosen: &Chosen, message: String) -> Problem {
    let position = |flag: &str| message.find(&format!("--{flag} "));
    let named = FLAGS.iter().filter_map(|(flag, kafka)| Some((position(flag)?, *flag, *kafka))).min();
    let Some((_, flag, kafka)) = named else { return Origin::CommandLine.problem(message) };
    // If the flag is not set, these made it necessary.
    let causes: &[&str] = match flag {
        "peer-listen" => &["voters", "join"],
        _ => &[],
    };
    let Some(entry) = [&[flag], causes].concat().into_iter().find_map(|flag| chosen.get(flag)) else {
        return Origin::CommandLine.problem(message);
    };
    let key = kafka.map_or_else(|| keys::key(flag), str::to_owned);
    entry.problem(format!(
        "{message} (--{flag} is {key} in a file, {} in the environment)",
        keys::variable(flag)
    ))
}

#[cfg(test)]
mod tests;
