//! `compat` modules hold the frozen views of released items. Production code re-exports them, but never uses them.

use super::files::{self, File, report};
use super::imports::{module_path, resolved, starts_with_path};
use super::production::{is_production, without_tests};
use super::rust::{UsedPath, line_of, paths, words};
use std::collections::BTreeSet;

/// The one declaration that must name a frozen type: a released public field of `Shard`. It is deprecated in test builds,
/// so clippy finds every use of it.
const RELEASED_FIELD: &str = "pub node: Arc<crate::node::Node>,";

/// A production file, split into its `pub use` items and the rest.
struct Source<'a> {
    file: &'a str,
    module: String,
    /// Each re-exported path, with the name that it gets.
    exports: Vec<(String, String)>,
    code: String,
}

fn last_segment(path: &str) -> &str {
    path.rsplit("::").next().unwrap_or(path)
}

impl Source<'_> {
    fn new(file: &File) -> Source<'_> {
        let (mut code, mut exports) = (without_tests(file).replace(RELEASED_FIELD, ""), Vec::new());
        while let Some(start) = code.find("pub use ") {
            let end = start + code[start..].find(';').expect("a `use` item ends");
            // Keeps an alias in one word with its path.
            for UsedPath { path, .. } in paths(&code[start..end].replace(" as ", "__as__")) {
                let (target, name) = path.split_once("__as__").unwrap_or((&path, last_segment(&path)));
                exports.push((target.to_owned(), name.to_owned()));
            }
            let line_ends = code[start..end].replace(|letter| letter != '\n', "");
            code.replace_range(start..end, &line_ends);
        }
        Source { file: &file.path, module: module_path(&file.path).join("::"), exports, code }
    }

    /// Whether a path in this file leads into a `compat` module, directly or through a re-export in `legacy`.
    fn is_legacy(&self, path: &str, legacy: &BTreeSet<String>) -> bool {
        let meanings = [resolved(self.file, path), format!("{}::{path}", self.module)];
        path.split("::").any(|segment| segment == "compat")
            || meanings.iter().any(|path| legacy.iter().any(|prefix| starts_with_path(path, prefix)))
    }

    fn legacy_exports(&self, legacy: &BTreeSet<String>) -> Vec<&str> {
        let exports = self.exports.iter().filter(|(target, _)| self.is_legacy(target, legacy));
        exports.map(|(_, name)| name.as_str()).collect()
    }

    fn legacy_uses(&self, legacy: &BTreeSet<String>) -> Vec<String> {
        let used = paths(&self.code);
        let mut found = Vec::new();
        for UsedPath { path, line } in &used {
            // After `use a::b`, the path `b::C` means `a::b::C`.
            let (first, rest) = path.split_once("::").unwrap_or_default();
            let mut imports = used.iter().map(|other| other.path.trim_end_matches("::self"));
            let expanded =
                imports.find(|other| last_segment(other) == first).map(|other| format!("{other}::{rest}"));
            if self.is_legacy(path, legacy) || expanded.is_some_and(|path| self.is_legacy(&path, legacy)) {
                found.push(format!("{}:{line}: {path}", self.file));
            }
        }
        // A re-export also brings a type into the file's own scope.
        for name in
            self.legacy_exports(legacy).into_iter().filter(|name| name.starts_with(char::is_uppercase))
        {
            let bare = words(&self.code, name).filter(|at| !self.code[..*at].ends_with("::"));
            found.extend(bare.map(|at| format!("{}:{}: {name}", self.file, line_of(&self.code, at))));
        }
        found
    }
}

fn legacy_uses(files: &[File]) -> Vec<String> {
    let sources: Vec<Source<'_>> = files.iter().filter(|file| is_production(file)).map(Source::new).collect();
    let mut legacy = BTreeSet::new();
    loop {
        let known = legacy.len();
        for source in &sources {
            let names = source.legacy_exports(&legacy);
            legacy.extend(names.iter().map(|name| format!("{}::{name}", source.module)));
        }
        if legacy.len() == known {
            return sources.iter().flat_map(|source| source.legacy_uses(&legacy)).collect();
        }
    }
}

#[test]
fn production_code_uses_no_compat_module() {
    report("uses of frozen items; use the internal ones", &legacy_uses(&files::rust()));
}

#[test]
fn uses_of_compat_modules_are_found() {
    let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
    for (path, text, is_found) in [
        ("src/a.rs", "use crate::compat::Node;", true),
        ("src/a.rs", "pub(crate) use crate::compat::Node;", true),
        ("src/a.rs", "pub use crate::compat::Node;", false),
        ("src/a.rs", "pub use crate::compat::Node; fn f(node: Node) {}", true),
        ("src/a.rs", "use ringlog_storage::wal::Frame;", true),
        ("src/a.rs", "use ringlog_storage::Frame;", true),
        ("src/a.rs", "use ringlog_storage::wal::{self, Writer}; fn f() { wal::decode() }", true),
        ("src/a.rs", "use ringlog_storage::wal::{FrameKind, entry::Frame};", false),
        ("storage/src/wal/scan.rs", "use super::Frame;", true),
        ("src/a.rs", "#[cfg(test)]\nmod tests { use crate::compat::Node; }", false),
        ("src/a/compat.rs", "use crate::compat::Node;", false),
    ] {
        let files = [
            file("storage/src/lib.rs", "pub use wal::Frame;"),
            file("storage/src/wal/mod.rs", "pub use crate::compat::{Frame, decode_frame as decode};"),
            file(path, text),
        ];
        assert_eq!(!legacy_uses(&files).is_empty(), is_found, "{path}: {text}");
    }
}
