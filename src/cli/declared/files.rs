//! Finds and reads the files that the arguments name.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::read::Reader;
use super::yaml::Remark;
use ringlog_platform::{input, text};

const FILE_MIB_MAX: u64 = 64;
/// It also ends a loop of symbolic links.
const DEPTH_MAX: usize = 16;
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Kustomize finds its file by the name, so the file needs no `kind`.
const KUSTOMIZATIONS: [&str; 2] = ["kustomization.yaml", "kustomization.yml"];

/// Passes each file to `reader`. Stops at the first that cannot be read.
pub(super) fn load(paths: &[PathBuf], reader: &mut Reader) -> Result<(), String> {
    paths.iter().try_for_each(|path| visit(path, 0, reader))
}

fn visit(path: &Path, depth: usize, reader: &mut Reader) -> Result<(), String> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let unreadable = |error: io::Error| format!("cannot read {name}: {error}");
    if !is_stdin && fs::metadata(path).map_err(unreadable)?.is_dir() {
        if depth == DEPTH_MAX {
            return Err(format!("{name} is {DEPTH_MAX} directories deep; check for a loop of links"));
        }
        let entries = fs::read_dir(path).and_then(|entries| entries.collect::<io::Result<Vec<_>>>());
        let mut entries = entries.map_err(unreadable)?;
        // This skips .git, and the second copy of each file in a mounted ConfigMap.
        entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
        entries.sort_by_key(fs::DirEntry::file_name);
        return entries.iter().try_for_each(|entry| visit(&entry.path(), depth + 1, reader));
    }
    let extension = path.extension().unwrap_or_default();
    if depth > 0 && !EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)) {
        reader.warnings.push(Remark::general(format!("{name} is ignored: it is not .yaml, .yml or .json")));
        return Ok(());
    }
    if KUSTOMIZATIONS.iter().any(|known| path.ends_with(known)) {
        reader.kustomizations.push(name.to_string());
        return Ok(());
    }
    let bytes =
        if is_stdin { input::read(io::stdin(), FILE_MIB_MAX) } else { input::read_file(path, FILE_MIB_MAX) };
    let bytes = bytes.map_err(unreadable)?;
    reader.file(&name, &text::decode_settings(&bytes).map_err(|error| format!("{name}: {error}"))?);
    Ok(())
}
