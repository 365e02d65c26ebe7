//! The modules of `ringlog-machine` have an order, and each imports only those before it.

use super::files::{self, File, report};
use super::imports::{module_path, resolved, starts_with_path};
use super::production::{is_production, without_tests};
use super::rust::{UsedPath, paths};
use std::collections::BTreeSet;

/// Each layer's heading in `lib.rs`, and its modules. Both are listed lowest first.
const LAYERS: &[(&str, &str)] = &[
    (
        "Basic types",
        "error limits levels time backoff topics pattern capacity rows deadlines awaited unsynced \
         msgpack cold disk_space latency budget connection io objects archive",
    ),
    ("Configuration and metadata", "security config placement metadata"),
    ("Consensus and control", "consensus files peer controller balance control"),
    ("Partitions and replicas", "fetch_session import export call key_index partition replica fetch search"),
    ("Coordinators", "assignor group coordinator transaction share membership"),
    ("Shard", "shard"),
];

/// Upward imports: the importing module, and the imported path. Remove entries, never add any.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("config::groups", "metadata"),
    ("metadata", "import::request"),
    ("metadata::command", "balance"),
    ("metadata::decide", "balance"),
    ("security", "config::security"),
    ("security::request", "metadata"),
];

struct Import {
    module: String,
    path: String,
    place: String,
}

/// The position of a path's top-level module.
fn rank(path: &str) -> Option<usize> {
    let mut modules = LAYERS.iter().flat_map(|(_, modules)| modules.split(' '));
    modules.position(|module| starts_with_path(path, module))
}

fn upward_imports(file: &File) -> Vec<Import> {
    let module = match &module_path(&file.path)[..] {
        ["ringlog_machine", inside @ ..] if is_production(file) => inside.join("::"),
        _ => return Vec::new(),
    };
    let upward = paths(&without_tests(file)).into_iter().filter_map(|UsedPath { path, line }| {
        let path = resolved(&file.path, &path).strip_prefix("ringlog_machine::")?.to_owned();
        let place = format!("{}:{line}", file.path);
        (rank(&path)? > rank(&module)?).then(|| Import { module: module.clone(), path, place })
    });
    upward.collect()
}

#[test]
fn machines_import_only_lower_modules() {
    let (mut found, mut unused) = (Vec::new(), EXCEPTIONS.to_vec());
    for Import { module, path, place } in files::rust().iter().flat_map(upward_imports) {
        let allows =
            |(from, to): &(&str, &str)| starts_with_path(&module, from) && starts_with_path(&path, to);
        unused.retain(|exception| !allows(exception));
        if !EXCEPTIONS.iter().any(allows) {
            found.push(format!("{place}: {path}"));
        }
    }
    report("upward imports; move the item to a lower module", &found);
    assert_eq!(unused, [], "remove these from EXCEPTIONS");
}

#[test]
fn every_machine_is_declared_in_its_layer() {
    let text = std::fs::read_to_string(files::root().join("src/machine/lib.rs")).unwrap();
    let (mut layer, mut declared) = ("", BTreeSet::new());
    for line in text.lines() {
        if let Some(heading) = line.strip_prefix("// ") {
            layer = heading;
        } else if let Some((_, module)) = line.strip_suffix(';').and_then(|line| line.split_once("mod ")) {
            declared.insert((layer, module));
        }
    }
    let listed = LAYERS.iter().flat_map(|(layer, modules)| modules.split(' ').map(|module| (*layer, module)));
    let found: Vec<String> = declared
        .symmetric_difference(&listed.collect())
        .map(|(layer, module)| format!("{layer}: {module}"))
        .collect();
    report("modules that are only in src/machine/lib.rs, or only in LAYERS", &found);
}

#[test]
fn upward_imports_are_found() {
    for (path, text, is_upward) in [
        ("replica/a.rs", "use crate::{metadata::Image, replica::Host};", false),
        ("replica/a.rs", "use crate::{error, share::Call};", true),
        ("controller/mod.rs", "pub use crate::control::Token;", true),
        ("config/a.rs", "fn f() { super::super::shard::run() }", true),
        ("config/tests.rs", "use crate::shard::Shard;", false),
    ] {
        let file = File { path: format!("src/machine/{path}"), text: text.to_owned() };
        assert_eq!(!upward_imports(&file).is_empty(), is_upward, "{path}: {text}");
    }
}
