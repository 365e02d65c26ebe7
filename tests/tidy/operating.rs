//! What operators start brokers with: YAML that parses, and options that `ringlog start` takes.

use super::files::{self, File, report};
use clap::Args;
use ringlog_cli::StartArgs;
use serde::Deserialize;
use yaml_serde::{Deserializer, Value};

/// The options of the systemd unit.
const OPTIONS: &str = "tools/systemd/options";
/// They are YAML only once they are rendered, which `tests/deploy` does.
const TEMPLATES: &str = "tools/helm/templates";
const SECCOMP: &str = "tools/compose/seccomp.json";

fn documents(text: &str) -> Result<Vec<Value>, String> {
    Deserializer::from_str(text).map(|one| Value::deserialize(one).map_err(|e| e.to_string())).collect()
}

/// Lists of arguments that begin with `start`, wherever they are.
fn starts(value: &Value, found: &mut Vec<Vec<String>>) {
    match value {
        Value::Sequence(items) if items.first().and_then(Value::as_str) == Some("start") => {
            found.push(items.iter().filter_map(Value::as_str).map(str::to_owned).collect());
        }
        Value::Sequence(items) => items.iter().for_each(|item| starts(item, found)),
        Value::Mapping(entries) => entries.values().for_each(|entry| starts(entry, found)),
        _ => {}
    }
}

/// Why `ringlog start` would not take these, if so.
fn refusal(arguments: &[String]) -> Option<String> {
    let command = StartArgs::augment_args(clap::Command::new("start"));
    let error = command.try_get_matches_from(arguments).err()?;
    error.to_string().lines().next().map(str::to_owned)
}

fn yaml() -> Vec<File> {
    files::all()
        .into_iter()
        .filter(|file| file.path.ends_with(".yaml") || file.path.ends_with(".yml"))
        .filter(|file| !file.is_in(TEMPLATES))
        .collect()
}

#[test]
fn yaml_parses() {
    let why = |file: &File| documents(&file.text).err().map(|why| format!("{}: {why}", file.path));
    report("files that are no YAML", &yaml().iter().filter_map(why).collect::<Vec<_>>());
}

#[test]
fn start_takes_what_it_is_given() {
    let mut commands = Vec::new();
    for file in yaml() {
        let mut found = Vec::new();
        documents(&file.text).unwrap_or_default().iter().for_each(|document| starts(document, &mut found));
        commands.extend(found.into_iter().map(|arguments| (file.path.clone(), arguments)));
    }
    let options = std::fs::read_to_string(files::root().join(OPTIONS)).expect("the options are there");
    let quoted = options.split('"').nth(1).expect("they stand in quotes").replace('\\', " ");
    let arguments = std::iter::once("start").chain(quoted.split_whitespace()).map(str::to_owned);
    commands.push((OPTIONS.to_owned(), arguments.collect()));
    assert_eq!(commands.len(), 4, "three of compose, one of systemd: {commands:?}");
    let why = |(path, arguments): &(String, Vec<String>)| Some(format!("{path}: {}", refusal(arguments)?));
    report("what `ringlog start` does not take", &commands.iter().filter_map(why).collect::<Vec<_>>());
}

#[test]
fn the_chart_installs_this_version() {
    let read = |path| std::fs::read_to_string(files::root().join(path)).expect("the file exists");
    let chart = documents(&read("tools/helm/Chart.yaml")).expect("it is YAML");
    let version = chart[0]["appVersion"].as_str().expect("it has a version");
    assert!(
        read("Cargo.toml").contains(&format!(
            "
version = \"{version}\""
        )),
        "the chart has {version}"
    );
}

#[test]
fn the_seccomp_profile_allows_every_system_call_that_the_broker_names() {
    let text = std::fs::read_to_string(files::root().join(SECCOMP)).expect("the profile exists");
    let profile: serde_json::Value = serde_json::from_str(&text).expect("it is JSON");
    assert_eq!(profile["defaultAction"], "SCMP_ACT_ERRNO");
    let mut allowed = Vec::new();
    for rule in profile["syscalls"].as_array().expect("it has rules") {
        // These conditions are not in the OCI format, so a runtime may apply the rule unconditionally.
        assert!(rule.get("includes").is_none() && rule.get("excludes").is_none(), "{rule}");
        if rule["action"] == "SCMP_ACT_ALLOW" {
            allowed.extend(
                rule["names"].as_array().expect("a rule has names").iter().filter_map(|n| n.as_str()),
            );
        }
    }
    let source =
        std::fs::read_to_string(files::root().join("src/server/host/syscalls.rs")).expect("the list exists");
    let needed: Vec<&str> =
        source.split("libc::SYS_").skip(1).filter_map(|rest| rest.split(',').next()).collect();
    assert!(needed.contains(&"io_uring_setup"), "{needed:?}");
    let blocked = needed.iter().filter(|name| !allowed.contains(name)).map(|name| (*name).to_owned());
    report("system calls that the profile blocks", &blocked.collect::<Vec<_>>());
}

#[test]
fn wrong_options_are_found() {
    let of = |yaml: &str| {
        let mut found = Vec::new();
        documents(yaml).unwrap().iter().for_each(|document| starts(document, &mut found));
        found.iter().map(|arguments| refusal(arguments)).collect::<Vec<_>>()
    };
    assert_eq!(of("a: [start, --node-id=0]\n---\nb: [stop, --odd]"), [None]);
    let wrong = of("a: {b: [start, --node=1]}");
    assert!(matches!(&wrong[..], [Some(why)] if why.contains("--node")), "{wrong:?}");
    assert!(documents("a: [b").is_err());
}
