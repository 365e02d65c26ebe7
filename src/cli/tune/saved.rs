//! The values that `--undo` restores.
//!
//! They are kept in `/run`, which only root can write and which a reboot clears, as it does the settings themselves.
//! Interrupt numbers and disk names from an earlier boot could belong to other devices.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::plan::{Item, Previous, Status};
use super::tree::Tree;
use ringlog_client::failure::Failure;

const DIR: &str = "/run/ringlog-tune";

pub(super) struct Saved {
    path: PathBuf,
    values: Vec<Previous>,
    /// Keeps a concurrent run from saving a tuned value as the previous one.
    _lock: File,
}

impl Saved {
    /// Waits for any other run to end, and loads the saved values.
    pub(super) fn lock(tree: &Tree) -> Result<Saved, Failure> {
        let dir = tree.locate(DIR);
        let lock = fs::create_dir_all(&dir)
            .and_then(|()| File::create(dir.join("lock")))
            .and_then(|file| file.lock().map(|()| file))
            .map_err(|error| cannot_write(&dir, &error))?;
        let path = dir.join("saved.json");
        let values = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        let values = values.map_err(|error| {
            Failure::failed(format!(
                "cannot read the saved values in {}: {error}; reboot to reset the settings, or delete the file to keep them",
                path.display()
            ))
        })?;
        Ok(Saved { path, values, _lock: lock })
    }

    pub(super) fn values(&self) -> &[Previous] {
        &self.values
    }

    /// Adds the current value of each pending item, unless an earlier run saved one.
    pub(super) fn add(&mut self, items: &[Item]) {
        for item in items.iter().filter(|item| item.status == Status::Pending) {
            let change = item.change.as_ref().expect("a pending item has a change");
            if self.values.iter().all(|previous| previous.path != change.path) {
                self.values.push(Previous {
                    tuner: item.tuner,
                    target: item.target.clone(),
                    path: change.path.clone(),
                    value: change.found.clone(),
                });
            }
        }
    }

    /// Forgets all values except those that could not be restored.
    pub(super) fn keep_failed(&mut self, items: &[Item]) {
        let failed = items.iter().filter(|item| item.status == Status::Failed);
        let paths: Vec<&PathBuf> = failed.filter_map(|item| Some(&item.change.as_ref()?.path)).collect();
        self.values.retain(|previous| paths.contains(&&previous.path));
    }

    /// Replaces the file atomically.
    pub(super) fn store(&self) -> Result<(), Failure> {
        let temporary = self.path.with_extension("tmp");
        serde_json::to_vec_pretty(&self.values)
            .map_err(io::Error::from)
            .and_then(|bytes| fs::write(&temporary, bytes))
            .and_then(|()| fs::rename(&temporary, &self.path))
            .map_err(|error| cannot_write(&self.path, &error))
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    let fix = match error.kind() {
        io::ErrorKind::PermissionDenied => "; --apply and --undo need root: run the command with sudo",
        _ => "",
    };
    Failure::failed(format!("cannot write {}: {error}{fix}", path.display()))
}
