//! The top-level modules of the crate `ringlog-server` import each other without cycles.

use super::files::{self, File, report};
use super::imports::{module_path, resolved};
use super::production::{is_production, without_tests};
use super::rust::{UsedPath, paths};
use std::collections::{BTreeMap, BTreeSet};

/// The first place where one top-level module imports another, by importer and imported module.
type Imports = BTreeMap<(String, String), String>;

fn imports(files: &[File]) -> Imports {
    let mut imports = Imports::new();
    for file in files.iter().filter(|file| is_production(file)) {
        let ["ringlog_server", module, ..] = module_path(&file.path)[..] else { continue };
        for UsedPath { path, line } in paths(&without_tests(file)) {
            let path = resolved(&file.path, &path);
            let target = path.strip_prefix("ringlog_server::").and_then(|rest| rest.split("::").next());
            if let Some(target) = target.filter(|target| *target != module) {
                let edge = (module.to_owned(), target.to_owned());
                imports.entry(edge).or_insert_with(|| format!("{}:{line}: {path}", file.path));
            }
        }
    }
    imports
}

/// The modules that `start` imports, directly or not.
fn reachable<'a>(imports: &'a Imports, start: &'a str) -> BTreeSet<&'a str> {
    let (mut reached, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(module) = pending.pop() {
        let targets = imports.keys().filter(|(from, _)| from == module).map(|(_, to)| to.as_str());
        pending.extend(targets.filter(|target| reached.insert(*target)));
    }
    reached
}

/// The imports that form cycles.
fn cycles(files: &[File]) -> Vec<String> {
    let imports = imports(files);
    let cyclic = imports.iter().filter(|((from, to), _)| reachable(&imports, to).contains(from.as_str()));
    cyclic.map(|(_, place)| place.clone()).collect()
}

#[test]
fn imports_form_no_cycle() {
    report("imports that form a cycle", &cycles(&files::rust()));
}

#[test]
fn cycles_are_found() {
    let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
    for (path, text, is_cycle) in [
        ("src/server/shard/a.rs", "use crate::runtime::Signal;", false),
        ("src/server/shard/a.rs", "use crate::{clock, control::Event};", true),
        ("src/server/shard/a.rs", "fn f() { super::super::control::run() }", true),
        ("src/server/runtime/a.rs", "use crate::node::Node;", true),
        ("src/server/node/a.rs", "use crate::control::Event;", true),
        ("src/server/host.rs", "use crate::runtime::Signal;", true),
        ("src/server/shard/tests/a.rs", "use crate::control::Event;", false),
        ("src/server/shard/a.rs", "#[cfg(test)]\nmod tests { fn f() {} use crate::control::Event; }", false),
        ("src/server/shard/a.rs", "#[cfg(test)]\nmod tests;\nuse crate::control::Event;", true),
    ] {
        let files = [
            file("src/server/control/mod.rs", "use crate::shard::Message;"),
            file("src/server/shard/mod.rs", "use crate::node::Node;"),
            file("src/server/node.rs", "use crate::runtime::Mailbox;"),
            file("src/server/runtime/mod.rs", "use crate::host::Pool;"),
            file(path, text),
        ];
        assert_eq!(!cycles(&files).is_empty(), is_cycle, "{path}: {text}");
    }
}
