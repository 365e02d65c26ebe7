//! Finds and reads the files that the arguments name.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::read::Reader;
use super::yaml::Remark;
use ringlog_platform::text;

const FILE_BYTES_MAX: u64 = 64 << 20;
/// It also ends a loop of symbolic links.
const DEPTH_MAX: usize = 16;
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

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
    let input: Box<dyn Read> =
        if is_stdin { Box::new(io::stdin()) } else { Box::new(File::open(path).map_err(unreadable)?) };
    let mut bytes = Vec::new();
    if input.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)? as u64 > FILE_BYTES_MAX {
        return Err(format!("{name} is larger than {} MiB; split it", FILE_BYTES_MAX >> 20));
    }
    reader.file(&name, &text::decode(&bytes).map_err(|error| format!("{name}: {error}"))?);
    Ok(())
}
