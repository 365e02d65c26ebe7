//! The check of the object store, with the settings that `ringlog start` would read.

use super::{Finding, Level};
use ringlog_client::units;
use ringlog_machine::cluster::config::{Layers, RemoteConfig, Settings};
use ringlog_platform::objects::{Access, BucketOptions, Location, Store};
use ringlog_server::config::source::{Entries, Entry, Origin};
use ringlog_server::config::{environment, file, settings, templates};
use ringlog_server::remote::settings::{for_broker, parse};
use std::path::{Path, PathBuf};

const CHECK: &str = "object store";

#[derive(clap::Args, Debug)]
pub(super) struct ConfigArgs {
    /// The broker's configuration file, to check its object store [env: RINGLOG_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override a setting of the object store; repeatable
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = units::name_value)]
    settings: Vec<(String, String)>,
}

/// `None` if tiered storage is off.
pub(super) fn finding(args: &ConfigArgs) -> Option<Finding> {
    match read_config(args).and_then(|config| parse(&config)) {
        Ok(store) => store.map(|(location, options)| check(&location, &options)),
        Err(problem) => Some(Finding::new(CHECK, Level::Fail, "the configuration is invalid", problem)),
    }
}

fn read_config(args: &ConfigArgs) -> Result<RemoteConfig, String> {
    let (file, none) = (read_settings(args, |name| name.contains("remote."))?, Settings::new());
    Ok(RemoteConfig::resolve(Layers { broker: &none, cluster: &none, file: &file }))
}

/// Ignores mistakes in other settings than the wanted ones, which `ringlog start` reports.
pub(super) fn read_settings(args: &ConfigArgs, is_wanted: fn(&str) -> bool) -> Result<Settings, String> {
    let (mut entries, mut problems) = (Entries::default(), Vec::new());
    let variables: Vec<_> = std::env::vars_os().collect();
    let environment = environment::read(variables.clone(), &mut Vec::new());
    if let Some(path) = args.config.as_ref().or(environment.file.as_ref()) {
        match file::read(path, &mut problems) {
            Ok(read) => entries.extend(read),
            // A host may be checked before the file that its environment names is written.
            Err(_) if args.config.is_none() => {}
            Err(problem) => return Err(problem.to_string()),
        }
        problems.retain(|_| args.config.is_some());
    }
    entries.extend(environment.entries);
    entries.extend(args.settings.iter().map(|(name, value)| Entry::new(name, value, Origin::CommandLine)));
    // A placeholder that stays in a setting of the store fails below.
    drop(templates::fill(&mut entries, variables, drop));
    let mut wanted = Entries::default();
    wanted.extend(entries.iter().filter(|entry| is_wanted(&entry.name)).cloned());
    let checked = settings::check(&wanted, &mut problems).settings;
    problems.first().map_or(Ok(checked), |problem| Err(problem.to_string()))
}

fn check(location: &Location, options: &BucketOptions) -> Finding {
    let (access, success) = match location {
        Location::Directory(path)
            if matches!(path.try_exists(), Ok(false)) && path.parent().is_some_and(Path::exists) =>
        {
            let fix = "mount it, unless the store is new: a broker creates only a new store's directory";
            return Finding::new(CHECK, Level::Warn, format!("{location} does not exist"), fix);
        }
        // A write by another user than the broker's would leave a subdirectory that the broker cannot use.
        Location::Directory(_) => (Access::Read, "is readable"),
        Location::Bucket { .. } => (Access::Write, "is readable and writable"),
    };
    match Store::open(location, options, access).map_err(for_broker) {
        Ok(_) => Finding::new(CHECK, Level::Ok, format!("{location} {success}"), ""),
        Err(error) => Finding::new(CHECK, Level::Fail, format!("{location} cannot be used"), error.message),
    }
}
