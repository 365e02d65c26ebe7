//! No type becomes the large object: each has few fields, and its methods fill few files and lines.

use super::files::{self, File, report};
use super::imports::module_path;
use super::production::{is_production, item_end, without_tests};
use super::rust::words;
use std::collections::BTreeSet;

const FIELDS_MAX: usize = 20;
const IMPL_FILES_MAX: usize = 6;
const IMPL_LINES_MAX: usize = 1_500;

/// Types with limits of their own: file, name, fields, files with `impl` blocks. Lower them, never raise them.
const OWN_LIMITS: &[(&str, &str, usize, usize)] = &[
    ("src/server/control/peers/shell.rs", "Shell", 27, 2),
    ("src/machine/control_plane/consensus/node.rs", "Consensus", 25, 7),
    ("src/machine/coordinators/group/state.rs", "Group", 23, 5),
    ("src/machine/data_plane/partition/replication.rs", "Replication", 20, 10),
    ("src/machine/data_plane/replica/mod.rs", "ReplicaManager", 12, 10),
    ("src/server/shard/connection.rs", "Conn", 26, 2),
    ("src/server/shard/mod.rs", "Shard", 12, 3),
];

/// Types with more lines in their `impl` blocks: file, name, lines. Lower them, never raise them.
const OWN_LINE_LIMITS: &[(&str, &str, usize)] = &[
    ("src/machine/data_plane/partition/replication.rs", "Replication", 2_107),
    ("src/machine/data_plane/replica/mod.rs", "ReplicaManager", 2_452),
];

struct Type<'a> {
    file: &'a str,
    name: String,
    fields: usize,
    impl_files: BTreeSet<&'a str>,
    impl_lines: usize,
}

fn first_word(code: &str) -> &str {
    code.trim_start()
        .split(|letter: char| !letter.is_alphanumeric() && letter != '_')
        .next()
        .unwrap_or_default()
}

/// The named fields of the struct that starts at `at`.
fn fields(code: &str, at: usize) -> usize {
    match code[at..].find(['{', ';']).map(|offset| at + offset) {
        Some(open) => code[open..item_end(code.as_bytes(), open)].replace("::", "").matches(':').count(),
        None => 0,
    }
}

/// The type of the inherent `impl` block that starts at `at`, if one does.
fn implemented_type(code: &str, at: usize) -> Option<String> {
    let header = code[at + "impl".len()..].split('{').next()?.replace("->", "");
    let mut depth = 0;
    let outside_generics = header.chars().filter(|letter| {
        depth += i32::from(*letter == '<') - i32::from(*letter == '>');
        depth == 0 && *letter != '>'
    });
    let header: String = outside_generics.collect();
    let is_inherent = (at == 0 || code[..at].ends_with('\n')) && words(&header, "for").next().is_none();
    Some(header.split_whitespace().next()?.rsplit("::").next()?.to_owned()).filter(|_| is_inherent)
}

fn types(files: &[File]) -> Vec<Type<'_>> {
    let sources = files.iter().filter(|file| is_production(file));
    let sources: Vec<(&str, String)> =
        sources.map(|file| (file.path.as_str(), without_tests(file))).collect();
    let mut types = Vec::new();
    for (file, code) in &sources {
        for keyword in ["struct", "enum"] {
            types.extend(words(code, keyword).map(|at| Type {
                file,
                name: first_word(&code[at + keyword.len()..]).to_owned(),
                fields: if keyword == "struct" { fields(code, at) } else { 0 },
                impl_files: BTreeSet::new(),
                impl_lines: 0,
            }));
        }
    }
    for (file, code) in &sources {
        for at in words(code, "impl") {
            let Some(name) = implemented_type(code, at) else { continue };
            // Of several types with this name, the block belongs to the nearest.
            let shared_modules = |other: &str| {
                module_path(file).into_iter().zip(module_path(other)).take_while(|(a, b)| a == b).count()
            };
            let candidates = types.iter_mut().filter(|candidate| candidate.name == name);
            if let Some(nearest) = candidates.max_by_key(|candidate| shared_modules(candidate.file)) {
                nearest.impl_files.insert(file);
                let open = at + code[at..].find('{').expect("an `impl` block has a body");
                nearest.impl_lines += code[at..item_end(code.as_bytes(), open)].lines().count();
            }
        }
    }
    types
}

#[test]
fn types_stay_small() {
    let files = files::rust();
    let (mut found, mut unused) = (Vec::new(), OWN_LIMITS.to_vec());
    for Type { file, name, fields, impl_files, .. } in types(&files) {
        let own = unused.extract_if(.., |own| (own.0, own.1) == (file, &name)).next();
        let (fields_max, files_max) = own.map_or((FIELDS_MAX, IMPL_FILES_MAX), |own| (own.2, own.3));
        if fields > fields_max || impl_files.len() > files_max {
            found.push(format!(
                "{file}: {name} has {fields} fields, and methods in {} files",
                impl_files.len()
            ));
        }
    }
    report("large types; give part of the state a type of its own", &found);
    assert_eq!(unused, [], "OWN_LIMITS names types that do not exist");
}

#[test]
fn impl_blocks_stay_short() {
    let files = files::rust();
    let (mut found, mut unused) = (Vec::new(), OWN_LINE_LIMITS.to_vec());
    for Type { file, name, impl_lines, .. } in
        types(&files).into_iter().filter(|it| it.impl_lines > IMPL_LINES_MAX)
    {
        let own = unused.extract_if(.., |own| (own.0, own.1) == (file, &name)).next();
        if own.is_none_or(|own| impl_lines > own.2) {
            found.push(format!("{file}: {name} has {impl_lines} lines in `impl` blocks"));
        }
    }
    report("large types; give part of the state a type of its own", &found);
    assert_eq!(unused, [], "remove these from OWN_LINE_LIMITS");
}

#[test]
fn fields_and_impl_blocks_are_counted() {
    let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
    let files = [
        file(
            "src/a/mod.rs",
            "struct A<T: X, U> { pub(crate) a: Map<u8, b::C>, d: [u8; 2] }\nimpl A<u8, u8> {}",
        ),
        file("src/a/more.rs", "impl<T: Fn() -> u8, U> super::A<T, U> where U: X {\n\n}"),
        file("src/a/other.rs", "impl Drop for A {}\nimpl Ab {}\nfn f(a: impl A) {}"),
        file("src/a/compat.rs", "impl A {}"),
        file("src/b.rs", "struct A(u8);\nimpl A { fn f(a: u8) {} }"),
    ];
    let sizes: Vec<_> = types(&files)
        .iter()
        .map(|one| (one.file, one.fields, one.impl_files.len(), one.impl_lines))
        .collect();
    assert_eq!(sizes, [("src/a/mod.rs", 2, 2, 4), ("src/b.rs", 0, 1, 1)]);
}
