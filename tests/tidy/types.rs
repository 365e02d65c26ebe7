//! No type becomes the large object: each has few fields, and its methods fill few files and lines.

use super::files::{self, File, report};
use super::imports::module_path;
use super::production::{is_production, item_end, without_tests};
use super::rust::words;
use std::collections::BTreeSet;
use std::ops::Range;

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
    ("src/machine/data_plane/replica/mod.rs", "ReplicaManager", 1_615),
];

/// The most functions that can reach all of `ReplicaManager`. Lower it, never raise it.
const MANAGER_FUNCTIONS_MAX: usize = 129;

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
    is_inherent.then_some(header.split_whitespace().next()?.rsplit("::").next()?.to_owned())
}

fn impl_end(code: &str, at: usize) -> usize {
    item_end(code.as_bytes(), at + code[at..].find('{').expect("an `impl` block has a body"))
}

fn production_code(files: &[File]) -> Vec<(&str, String)> {
    let sources = files.iter().filter(|file| is_production(file));
    sources.map(|file| (file.path.as_str(), without_tests(file))).collect()
}

fn types(files: &[File]) -> Vec<Type<'_>> {
    let sources = production_code(files);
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
                nearest.impl_lines += code[at..impl_end(code, at)].lines().count();
            }
        }
    }
    types
}

/// The items of the first list that starts with one of `brackets`. It skips generics.
fn bracketed_list(code: &str, brackets: &[char]) -> Vec<String> {
    let (mut items, mut depth, mut previous) = (Vec::<String>::new(), 0, ' ');
    for letter in code.chars() {
        let is_arrow = std::mem::replace(&mut previous, letter) == '-';
        match (letter, depth) {
            (';', 0) => break,
            (_, 0) if brackets.contains(&letter) => items.push(String::new()),
            (')' | '}', 1) if !items.is_empty() => break,
            (',', 1) if !items.is_empty() => items.push(String::new()),
            _ => items.last_mut().into_iter().for_each(|item| item.push(letter)),
        }
        depth += i32::from("<([{".contains(letter)) - i32::from(">)]}".contains(letter) && !is_arrow);
    }
    items.retain(|item| !item.trim().is_empty());
    items
}

/// The functions that can reach all of a type: its methods, and those with a parameter that names it. A struct whose only
/// field names the type counts as the type.
fn functions_with<'a>(files: &'a [File], name: &str) -> Vec<(&'a str, String)> {
    let sources = production_code(files);
    let mut names = vec![name];
    for (_, code) in &sources {
        for rest in words(code, "struct").map(|at| &code[at + "struct".len()..]) {
            if matches!(&bracketed_list(rest, &['(', '{'])[..], [only] if words(only, name).next().is_some())
            {
                names.push(first_word(rest));
            }
        }
    }
    let mut found = Vec::new();
    for (file, code) in &sources {
        let blocks: Vec<Range<usize>> = words(code, "impl")
            .filter(|at| implemented_type(code, *at).is_some_and(|it| names.contains(&it.as_str())))
            .map(|at| at..impl_end(code, at))
            .collect();
        for at in words(code, "fn") {
            let rest = &code[at + "fn".len()..];
            let parameters = bracketed_list(rest, &['(']).join(",");
            let has_access = blocks.iter().any(|block| block.contains(&at))
                || names.iter().any(|name| words(&parameters, name).next().is_some());
            if has_access && !first_word(rest).is_empty() {
                found.push((*file, first_word(rest).to_owned()));
            }
        }
    }
    found
}

#[test]
fn few_functions_reach_the_whole_replica_manager() {
    let files = files::rust();
    let found = functions_with(&files, "ReplicaManager");
    assert!(
        found.len() <= MANAGER_FUNCTIONS_MAX,
        "{} functions have all of ReplicaManager; give some a context with only the fields that they use: {found:#?}",
        found.len()
    );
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
        file("src/b.rs", "struct A(u8);\nimpl A { fn f(a: u8) {} }"),
    ];
    let sizes: Vec<_> = types(&files)
        .iter()
        .map(|one| (one.file, one.fields, one.impl_files.len(), one.impl_lines))
        .collect();
    assert_eq!(sizes, [("src/a/mod.rs", 2, 2, 4), ("src/b.rs", 0, 1, 1)]);
}

#[test]
fn methods_parameters_and_wrappers_are_counted() {
    let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
    let lines = [
        "struct A<H> { h: H }",
        "impl<H> A<H> { fn method(&self, f: fn(u8)) {}\n#[cfg(test)] fn for_tests(&self) {} }",
        "impl Drop for A<u8> { fn drop(&mut self) {} }",
        "fn by_value(a: A<u8>) {}",
        "fn by_reference<F: Fn(u8) -> u8>(f: F, (x, y): (u8, u8), a: &mut A<F>) {}",
        "fn returns(a: &Ab) -> A<u8> {}",
        "struct Unit; struct Wrapper<'a, H>(pub(super) &'a mut A<H>);",
        "impl<H> Wrapper<'_, H> { fn of_wrapper(&self) {} }",
        "struct Named<'a> { a: &'a A<Map<u8, u8>>, }",
        "fn takes_wrapper(named: Named<'_>) {}",
        "struct Owner { a: A<u8>, b: u8 }",
        "impl Owner { fn of_owner(&self) {} }",
    ];
    let files = [file("src/a.rs", &lines.join("\n")), file("src/a/fixture.rs", "fn in_fixture(a: A<u8>) {}")];
    let names: Vec<String> = functions_with(&files, "A").into_iter().map(|(_, name)| name).collect();
    assert_eq!(names, ["method", "by_value", "by_reference", "of_wrapper", "takes_wrapper"]);
}
