//! Links of the documents lead somewhere, and the code map and the modules' tables of files are whole.

use std::path::Path;

use super::files::{self, report, root};

/// Targets of `[text](target)` outside code blocks, with their lines.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut in_code = false;
    for (number, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            in_code = !in_code;
        }
        if in_code {
            continue;
        }
        let mut rest = line;
        while let Some((_, after)) = rest.split_once("](") {
            let Some((target, tail)) = after.split_once(')') else { break };
            found.push((number + 1, target.to_owned()));
            rest = tail;
        }
    }
    found
}

/// The anchor that a heading gets.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = kept.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// Why a link of the document at `path` leads nowhere, if so.
fn broken(path: &str, text: &str, target: &str) -> Option<String> {
    if ["http://", "https://", "mailto:"].iter().any(|scheme| target.starts_with(scheme)) {
        return None;
    }
    let (file, heading) = target.split_once('#').unwrap_or((target, ""));
    let folder = Path::new(path).parent().unwrap_or(Path::new(""));
    let linked = root().join(folder).join(file);
    if !linked.exists() {
        return Some(format!("no file {target}"));
    }
    if heading.is_empty() || !(file.is_empty() || file.ends_with(".md")) {
        return None;
    }
    let other = if file.is_empty() { Some(text.to_owned()) } else { std::fs::read_to_string(linked).ok() };
    let has = other?.lines().any(|line| line.starts_with('#') && anchor(line) == heading);
    (!has).then(|| format!("no heading {target}"))
}

#[test]
fn links_lead_somewhere() {
    let mut found = Vec::new();
    for file in files::all().iter().filter(|file| file.path.ends_with(".md")) {
        for (line, target) in links(&file.text) {
            if let Some(why) = broken(&file.path, &file.text, &target) {
                found.push(format!("{}:{line}: {why}", file.path));
            }
        }
    }
    report("links that lead nowhere", &found);
}

/// The paths of manual pages in a line of any file, with their anchors.
fn manual_paths(line: &str) -> Vec<&str> {
    let is_outside = |c: char| !c.is_ascii_alphanumeric() && !"/.#-_".contains(c);
    let words = line.split(is_outside).map(|word| word.trim_start_matches("../").trim_end_matches('.'));
    words.filter(|word| word.starts_with("docs/") && word.contains(".md")).collect()
}

#[test]
fn alerts_messages_and_comments_name_current_pages() {
    let mut found = Vec::new();
    for file in files::all().iter().filter(|file| file.path != "tests/tidy/documents.rs") {
        for (index, line) in file.text.lines().enumerate().filter(|(_, line)| line.contains("docs/")) {
            for path in manual_paths(line) {
                let problem = broken("README.md", "", path);
                found.extend(problem.map(|problem| format!("{}:{}: {problem}", file.path, index + 1)));
            }
        }
    }
    report("outdated paths of manual pages", &found);
}

#[test]
fn the_index_lists_every_page() {
    let index = std::fs::read_to_string(root().join("docs/README.md")).unwrap();
    let listed: Vec<_> = links(&index).iter().map(|(_, target)| format!("docs/{target}")).collect();
    let mut pages: Vec<_> = files::all().into_iter().map(|file| file.path).collect();
    pages.retain(|path| path.starts_with("docs/") && path.ends_with(".md") && path != "docs/README.md");
    pages.retain(|path| !listed.contains(path));
    report("pages that docs/README.md does not list", &pages);
}

#[test]
fn manual_paths_are_found() {
    let line = "see docs/a/b.md#c-d. Or (`../../docs/e.md`), not docs/f or https://example.com/docs/g.md";
    assert_eq!(manual_paths(line), ["docs/a/b.md#c-d", "docs/e.md"]);
}

/// The files and folders that the rows of a code map name, from the root on. Behind the first name of a row, others
/// may be written from the same folder on.
fn mapped(map: &str) -> Vec<String> {
    let mut found = Vec::new();
    for cell in map.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next()) {
        let mut folder: Option<&str> = None;
        for name in cell.split('`').skip(1).step_by(2) {
            let parent = name.trim_end_matches('/').rsplit_once('/').map_or("", |(parent, _)| parent);
            match folder {
                Some(folder) if !folder.is_empty() && !name.starts_with(folder) => {
                    found.push(format!("{folder}/{name}"));
                }
                _ => found.push(name.to_owned()),
            }
            folder.get_or_insert(parent);
        }
    }
    found
}

/// Folders that the map should name: all at the top, and all that lie beside one that it names. A folder is named,
/// too, by a file or a folder in it, or by the file of the module that it belongs to.
fn unmapped(folders: &[&str], mapped: &[String]) -> Vec<String> {
    let named = |folder: &str| {
        let inside = format!("{folder}/");
        mapped.iter().any(|path| path.starts_with(&inside) || *path == format!("{folder}.rs"))
    };
    let parent =
        |path: &str| path.trim_end_matches('/').rsplit_once('/').map(|(parent, _)| parent.to_owned());
    let open: Vec<_> =
        mapped.iter().filter(|path| path.ends_with('/')).map(|path| parent(path.as_str())).collect();
    let due = |folder: &&&str| open.contains(&parent(folder)) || !folder.contains('/');
    let missing = folders.iter().filter(due).filter(|folder| !named(folder));
    missing.map(|folder| format!("{folder}/")).collect()
}

#[test]
fn the_code_map_names_every_folder() {
    let files = files::all();
    let page =
        files.iter().find(|file| file.path == "docs/internals/architecture.md").expect("the page exists");
    let map = page.text.split_once("## Code map").expect("it has a code map").1;
    let mapped = mapped(map.split_once("\n## ").map_or(map, |(map, _)| map));
    let mut folders: Vec<&str> = Vec::new();
    for file in files.iter().filter(|file| !file.path.starts_with('.')) {
        folders.extend(file.path.match_indices('/').map(|(at, _)| &file.path[..at]));
    }
    folders.sort_unstable();
    folders.dedup();
    report("folders that the code map does not name", &unmapped(&folders, &mapped));
    let gone: Vec<_> = mapped.into_iter().filter(|path| !root().join(path).exists()).collect();
    report("what the code map names and is not there", &gone);
}

#[test]
fn folders_that_no_map_names_are_found() {
    let map = "| folder | what |\n|---|---|\n| `a/` | x |\n| `a/src/b.rs`, `c/` | `not/this/` |\n| `d/`, `e.rs` | |";
    let mapped = mapped(map);
    assert_eq!(mapped, ["a/", "a/src/b.rs", "a/src/c/", "d/", "e.rs"]);
    let folders = ["a", "a/src", "a/src/b", "a/src/c", "a/src/c/deep", "a/src/f", "d", "d/inside", "e", "g"];
    assert_eq!(unmapped(&folders, &mapped), ["a/src/f/", "g/"]);
}

#[test]
fn broken_links_are_found() {
    let text = "# A heading, yes\n[a](Cargo.toml) [b](#a-heading-yes)\n```\n[c](nowhere)\n```\n[d](gone.md)";
    assert_eq!(links(text).len(), 3);
    assert_eq!(broken("README.md", text, "Cargo.toml"), None);
    assert_eq!(broken("README.md", text, "#a-heading-yes"), None);
    assert_eq!(broken("src/a.md", text, "../Cargo.toml"), None);
    assert!(broken("README.md", text, "#other").is_some());
    assert!(broken("README.md", text, "gone.md").is_some());
}

/// What is wrong with the table of files at the head of a module, where it has one: modules that it does not name, and
/// names in it that are none.
fn mistabled(text: &str) -> Vec<&str> {
    let Some((_, table)) = text.split_once("//! | file |") else { return Vec::new() };
    let cells = table.lines().skip(1).map_while(|line| line.strip_prefix("//! |")?.split('|').next());
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let named: Vec<&str> = names.map(|name| name.trim_end_matches('/')).collect();
    let modules = text.lines().filter_map(|line| {
        let (before, name) = line.strip_suffix(';')?.split_once("mod ")?;
        (before.is_empty() || before.starts_with("pub")).then_some(name)
    });
    let modules: Vec<&str> = modules.collect();
    let missing = modules.iter().filter(|name| **name != "tests" && !named.contains(name));
    let gone = named.iter().filter(|name| **name != "mod" && !modules.contains(name));
    missing.chain(gone).copied().collect()
}

#[test]
fn tables_of_files_name_every_module() {
    let mut found = Vec::new();
    for file in files::rust() {
        found.extend(mistabled(&file.text).iter().map(|name| format!("{}: {name}", file.path)));
    }
    report("modules that the table of files above them does not name, or names in it that are none", &found);
}

#[test]
fn modules_that_no_table_names_are_found() {
    let table = "//! | file | what it does |\n//! |---|---|\n//! | `mod` | x |\n//! | `a`, `b/` | `not` |\n";
    let with = |modules: &str| format!("{table}\n{modules}");
    assert!(mistabled(&with("mod a;\npub mod b;\n#[cfg(test)]\nmod tests;")).is_empty());
    assert_eq!(mistabled(&with("mod a;\npub mod b;\npub(crate) mod c;")), ["c"]);
    assert_eq!(mistabled(&with("mod a;")), ["b"]);
    assert!(mistabled("//! No table.\nmod a;").is_empty());
}
