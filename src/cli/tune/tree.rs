//! Access to `/sys` and `/proc` below a root directory. Paths are absolute, as the host sees them.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use ringlog_client::failure::Failure;

pub(super) struct Tree {
    /// Canonical.
    root: PathBuf,
}

impl Tree {
    pub(super) fn open(root: &Path) -> Result<Tree, Failure> {
        match fs::canonicalize(root) {
            Ok(root) if root.join("sys").is_dir() && root.join("proc").is_dir() => Ok(Tree { root }),
            Ok(root) => Err(Failure::failed(format!(
                "{} has no sys and proc directories: mount them, or correct --root",
                root.display()
            ))),
            Err(error) => Err(Failure::failed(format!("--root {}: {error}", root.display()))),
        }
    }

    /// Where this process finds `path`.
    pub(super) fn locate(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Resolves symbolic links. Fails if they lead out of the root.
    pub(super) fn resolve(&self, path: impl AsRef<Path>) -> io::Result<PathBuf> {
        let resolved = fs::canonicalize(self.locate(path))?;
        let inside = resolved.strip_prefix(&self.root);
        Ok(Path::new("/").join(inside.map_err(|_| io::Error::other("the path leads out of --root"))?))
    }

    /// The trimmed contents of a file, if it can be read.
    pub(super) fn read(&self, path: impl AsRef<Path>) -> Option<String> {
        let bytes = fs::read(self.locate(path)).ok()?;
        Some(String::from_utf8_lossy(&bytes).trim().to_owned())
    }

    /// The value of a setting, in the form in which it can be written back: `b` for `a [b] c`.
    pub(super) fn read_setting(&self, path: &Path) -> io::Result<String> {
        let text = fs::read_to_string(self.locate(path))?;
        let selected = text.split_once('[').and_then(|(_, rest)| rest.split_once(']'));
        Ok(selected.map_or(text.trim(), |(selected, _)| selected).to_owned())
    }

    /// Whether not even the owner may write the file.
    pub(super) fn is_read_only(&self, path: &Path) -> bool {
        fs::metadata(self.locate(path)).is_ok_and(|metadata| metadata.permissions().readonly())
    }

    /// The names in a directory, with `cpu2` before `cpu10`. Empty if it cannot be read.
    pub(super) fn list(&self, dir: impl AsRef<Path>) -> Vec<String> {
        let entries = fs::read_dir(self.locate(dir)).into_iter().flatten().flatten();
        let mut names: Vec<String> =
            entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
        names
    }

    /// Writes a setting. Never creates a file, and writes nothing outside `/sys` and `/proc`.
    pub(super) fn write(&self, path: &Path, value: &str) -> io::Result<()> {
        let path = self.resolve(path)?;
        if !path.starts_with("/sys") && !path.starts_with("/proc") {
            return Err(io::Error::other("the path is not in /sys or /proc"));
        }
        let mut file = OpenOptions::new().write(true).truncate(true).open(self.locate(path))?;
        // The kernel parses each write on its own, so the value and its newline go in one.
        file.write_all(format!("{value}\n").as_bytes())
    }
}
