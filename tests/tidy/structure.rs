//! The shells stay apart and small: no import cycle runs through them, and `Shard` does not grow.

use super::files::{self, File, report};
use super::imports::{module_path, resolved};
use super::rust::{UsedPath, code_only, paths, words};
use std::collections::{BTreeMap, BTreeSet};

/// The top-level modules that no import cycle may include.
const ACYCLIC: [&str; 4] = ["control", "runtime", "shard", "transport"];
/// The one permitted cycle. Public types force it: `Node` holds the shards' mailboxes, and `Shard` holds the `Node`.
const PERMITTED_CYCLE: [&str; 2] = ["node", "shard"];
/// The delegates for released public methods may import anything.
const COMPAT: &str = "src/shard/compat.rs";

const SHARD_FIELDS_MAX: usize = 12;
const SHARD_IMPL_FILES_MAX: usize = 3;

/// The first place where one top-level module imports another, by importer and imported module.
type Imports = BTreeMap<(String, String), String>;

fn is_test_module(name: &str) -> bool {
    matches!(name, "tests" | "testing" | "fixture") || name.ends_with("_tests")
}

/// The end of the item that starts at `start`: after its `;` or `,`, or after the brace that closes its body.
fn item_end(code: &[u8], start: usize) -> usize {
    let mut depth = 0;
    for (at, byte) in code.iter().enumerate().skip(start) {
        match byte {
            b'{' | b'(' | b'[' => depth += 1,
            b'}' if depth <= 1 => return at + 1,
            b'}' | b')' | b']' => depth -= 1,
            b';' | b',' if depth == 0 => return at + 1,
            _ => {}
        }
    }
    code.len()
}

/// The code of a file with its `#[cfg(test)]` items blanked out.
fn without_tests(file: &File) -> String {
    let code = code_only(&file.text);
    let mut kept = code.clone().into_bytes();
    for (start, _) in code.match_indices("#[cfg(test)]") {
        let item = &mut kept[start..item_end(code.as_bytes(), start)];
        item.iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
    }
    String::from_utf8(kept).expect("whole items were replaced by ASCII")
}

fn imports(files: &[File]) -> Imports {
    let mut imports = Imports::new();
    for file in files.iter().filter(|file| file.path != COMPAT) {
        let module = module_path(&file.path);
        if module.is_empty() || module.iter().any(|name| is_test_module(name)) {
            continue;
        }
        for UsedPath { path, line } in paths(&without_tests(file)) {
            let path = resolved(&file.path, &path);
            let target = path.strip_prefix("crate::").and_then(|rest| rest.split("::").next());
            if let Some(target) = target.filter(|target| *target != module[0]) {
                let edge = (module[0].to_owned(), target.to_owned());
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

/// The imports that form forbidden cycles.
fn cycles(files: &[File]) -> Vec<String> {
    let imports = imports(files);
    let mut found = BTreeSet::new();
    for module in ACYCLIC {
        let mut cycle = reachable(&imports, module);
        cycle.retain(|other| reachable(&imports, other).contains(module));
        if cycle != BTreeSet::from(PERMITTED_CYCLE) {
            let is_inside = |(from, to): &(String, String)| cycle.contains(&**from) && cycle.contains(&**to);
            found.extend(imports.iter().filter(|(edge, _)| is_inside(edge)).map(|(_, place)| place.clone()));
        }
    }
    found.into_iter().collect()
}

/// The number of fields of `struct Shard`, if this code defines it.
fn shard_fields(code: &str) -> Option<usize> {
    let start = code.find("struct Shard {")?;
    let body = &code[start..item_end(code.as_bytes(), start)];
    Some(body.replace("::", "").matches(':').count())
}

/// Whether this code has an `impl` block for `Shard`, of a trait or not.
fn implements_shard(code: &str) -> bool {
    words(code, "impl").any(|at| {
        let starts_line = code[..at].rsplit('\n').next().is_some_and(|before| before.trim().is_empty());
        let header = code[at..].split('{').next().unwrap_or_default();
        starts_line && header.trim_end().rsplit([' ', ':']).next() == Some("Shard")
    })
}

#[test]
fn no_import_cycle_crosses_the_shells() {
    report("imports that form a cycle", &cycles(&files::rust()));
}

#[test]
fn shard_stays_small() {
    // A machine cannot import the shell, so a `Shard` there is another type.
    let sources = files::rust().into_iter().filter(|file| file.is_in("src") && !file.is_in("src/machine"));
    let sources: Vec<(String, String)> = sources.map(|file| (code_only(&file.text), file.path)).collect();
    let fields =
        sources.iter().filter_map(|(code, _)| shard_fields(code)).max().expect("src/shard defines Shard");
    assert!(fields <= SHARD_FIELDS_MAX, "Shard has {fields} fields: give the new state a type of its own");
    let impls: Vec<&String> =
        sources.iter().filter(|(code, _)| implements_shard(code)).map(|(_, path)| path).collect();
    assert!(impls.len() <= SHARD_IMPL_FILES_MAX, "`impl Shard` is in too many files: {impls:?}");
}

#[test]
fn cycles_are_found() {
    let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
    for (path, text, is_cycle) in [
        ("src/shard/a.rs", "use crate::runtime::Signal;", false),
        ("src/shard/a.rs", "use crate::{clock, control::Event};", true),
        ("src/shard/a.rs", "fn f() { super::super::control::run() }", true),
        ("src/runtime/a.rs", "use crate::node::Node;", true),
        ("src/node/a.rs", "use crate::control::Event;", true),
        ("src/host.rs", "use crate::runtime::Signal;", true),
        ("src/shard/compat.rs", "use crate::control::Event;", false),
        ("src/shard/tests/a.rs", "use crate::control::Event;", false),
        ("src/shard/a.rs", "#[cfg(test)]\nmod tests { fn f() {} use crate::control::Event; }", false),
        ("src/shard/a.rs", "#[cfg(test)]\nmod tests;\nuse crate::control::Event;", true),
    ] {
        let files = [
            file("src/control/mod.rs", "use crate::shard::Message;"),
            file("src/shard/mod.rs", "use crate::node::Node;"),
            file("src/node.rs", "use crate::{runtime::Mailbox, shard::Message};"),
            file("src/runtime/mod.rs", "use crate::host::Pool;"),
            file(path, text),
        ];
        assert_eq!(!cycles(&files).is_empty(), is_cycle, "{path}: {text}");
    }
}

#[test]
fn fields_and_impl_blocks_are_counted() {
    let code = "pub struct Shard {\n    pub(crate) a: Map<u8, b::C>,\n    d: [u8; 2],\n}\nstruct E { f: u8 }";
    assert_eq!(shard_fields(code), Some(2));
    assert!(implements_shard("impl Shard {}") && implements_shard("\n    impl Drop for super::Shard {}"));
    assert!(!implements_shard("impl ShardStart {}") && !implements_shard("fn f(a: impl Fn()) -> Shard {}"));
}
