//! The release profile optimizes everything that a request runs.

use super::dependencies::tree;
use super::files::{report, root};
use toml::{Table, Value};

/// `ringlog` is among them because it has the global allocator.
const FULLY_OPTIMIZED: &[&str] = &[
    "glommio-ng",
    "ringlog",
    "ringlog-machine",
    "ringlog-net",
    "ringlog-server",
    "ringlog-storage",
    "ringlog-wire",
];

/// Packages below level 2 that may call unoptimized code, because no request to a broker runs them.
const OFF_THE_REQUEST_PATH: &[&str] = &["p12-keystore", "prost-reflect", "ringlog-registry", "x509-parser"];

fn problems(profile: &Value) -> Vec<String> {
    let overrides = profile["package"].as_table().expect("the overrides are a table");
    let level = |package: &str| {
        let tables = [overrides.get(package), overrides.get("*"), Some(profile)];
        let level = tables.into_iter().flatten().find_map(|table| table.get("opt-level"));
        // "s" and "z" share generic functions as level 1 does.
        level.map_or(3, |level| level.as_integer().unwrap_or(1))
    };
    let slow = FULLY_OPTIMIZED.iter().filter(|package| level(package) < 3);
    let mut found: Vec<String> = slow.map(|package| format!("{package} is below level 3")).collect();
    // Below level 2, a crate calls its dependencies' copies of generic functions such as `Ord::min`.
    for package in
        overrides.keys().filter(|it| level(it) == 1 && !OFF_THE_REQUEST_PATH.contains(&it.as_str()))
    {
        let lines = tree(&["--edges=normal,no-proc-macro", "--package", package]);
        let unoptimized = lines.iter().filter_map(|line| line.split(' ').next()).filter(|it| level(it) == 0);
        found.extend(
            unoptimized.map(|dependency| format!("{package} would call unoptimized code of {dependency}")),
        );
    }
    found
}

#[test]
fn requests_run_no_unoptimized_code() {
    let manifest: Table = std::fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap();
    report("problems of the release profile", &problems(&manifest["profile"]["release"]));
}

#[test]
fn an_indirect_unoptimized_dependency_is_found() {
    let profile = "[package]\nringlog-machine.opt-level = 's'\ntoml_parser.opt-level = 0\naxum.opt-level = 0";
    assert_eq!(
        problems(&Value::Table(profile.parse().unwrap())),
        ["ringlog-machine is below level 3", "ringlog-machine would call unoptimized code of toml_parser"]
    );
}
