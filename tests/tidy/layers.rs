//! The modules of `ringlog-machine` have an order, and each imports only those before it.

use super::files::{self, File, report};
use super::imports::{module_path, resolved, starts_with_path};
use super::production::{is_production, without_tests};
use super::rust::{UsedPath, paths};

/// Each layer's directory in `src/machine`, and its modules. Both are listed lowest first. `shard.rs` is above them all.
const LAYERS: &[(&str, &str)] = &[
    (
        "base",
        "error escape limits levels time backoff topics pattern capacity rows deadlines awaited unsynced \
         disk_space latency usage budget pool connection io",
    ),
    ("tiered", "objects archive"),
    ("cluster", "security config placement metadata"),
    ("control_plane", "consensus files peer balance control"),
    ("data_plane", "fetch_session import export call key_index partition replica fetch search"),
    ("coordinators", "assignor group coordinator transaction share membership"),
];

/// Upward imports: the importing module, and the imported path. Remove entries, never add any.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("cluster::config::groups", "cluster::metadata"),
    ("cluster::metadata", "data_plane::import::request"),
    ("cluster::metadata::command", "control_plane::balance"),
    ("cluster::metadata::decide", "control_plane::balance"),
    ("cluster::security", "cluster::config::security"),
    ("cluster::security::request", "cluster::metadata"),
];

struct Import {
    module: String,
    path: String,
    place: String,
}

/// The position of a path's module in `LAYERS`.
fn rank(path: &str) -> Option<usize> {
    let modules = LAYERS
        .iter()
        .flat_map(|(layer, modules)| modules.split(' ').map(move |name| format!("{layer}::{name}")));
    modules.chain(["shard".to_owned()]).position(|module| starts_with_path(path, &module))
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
fn every_machine_is_in_its_layer() {
    let is_listed = |path: &str| match path.trim_end_matches(".rs").split('/').collect::<Vec<_>>()[..] {
        ["lib" | "shard"] => true,
        [layer, module, ..] => LAYERS.iter().any(|(name, modules)| {
            *name == layer && modules.split(' ').chain(["mod"]).any(|listed| listed == module)
        }),
        _ => false,
    };
    let found: Vec<String> = files::rust()
        .into_iter()
        .map(|file| file.path)
        .filter(|path| path.strip_prefix("src/machine/").is_some_and(|inside| !is_listed(inside)))
        .collect();
    report("files of modules that LAYERS does not list in that directory", &found);
}

#[test]
fn upward_imports_are_found() {
    for (path, text, is_upward) in [
        (
            "data_plane/replica/a.rs",
            "use crate::{cluster::metadata::Image, data_plane::replica::Host};",
            false,
        ),
        ("data_plane/replica/a.rs", "use crate::{base::error, coordinators::share::Call};", true),
        ("tiered/archive/a.rs", "use crate::cluster::metadata::Image;", true),
        ("control_plane/peer/mod.rs", "pub use crate::control_plane::balance::Plan;", true),
        ("cluster/config/a.rs", "fn f() { crate::shard::run() }", true),
        ("cluster/config/tests.rs", "use crate::shard::Shard;", false),
    ] {
        let file = File { path: format!("src/machine/{path}"), text: text.to_owned() };
        assert_eq!(!upward_imports(&file).is_empty(), is_upward, "{path}: {text}");
    }
}
