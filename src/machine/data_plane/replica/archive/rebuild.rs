//! Finds the objects of an archive that lacks its root, a page or an object.
//!
//! It never leaves out an offset: a store that is being copied back lacks files only for a while.

use super::collect::tree::Tree;
use super::inspect::{self, Existence};
use crate::tiered::archive::names::Prefix;
use crate::tiered::archive::pointer::Pointer;
use crate::tiered::archive::{Remote, invalid, optional};
use crate::tiered::objects::{Contents, Entry, StoreError, chain};

/// A search through one archive.
pub(super) struct Rebuild {
    pub prefix: Prefix,
    pub pointer: Pointer,
    /// The local log can replace the objects from this offset on.
    pub local_start: i64,
    pub wall_ms: i64,
}

impl Rebuild {
    /// Returns the objects from the log start up to where the local log must continue them. `None` if the manifest is
    /// readable and the local log has nothing that the store lacks.
    pub fn run(&self, remote: &mut Remote<'_>) -> Result<Option<Vec<Entry>>, StoreError> {
        let (prefix, pointer, mut objects) = (self.prefix, &self.pointer, Vec::new());
        let Some(root) = pointer.manifest.filter(|_| !pointer.is_empty()) else { return Ok(None) };
        let Some(mut tree) = optional(Tree::load(remote, prefix, root))? else {
            return self.derive(remote, &mut objects, root.id.version, root.end).map(|_| Some(objects));
        };
        let (mut is_damaged, mut existence) = (false, Existence::default());
        while let Some(entry) = tree.pop() {
            if entry.offsets.end <= pointer.log_start {
                continue;
            }
            if entry.height == 0 {
                if entry.offsets.end > self.local_start
                    && optional(existence.check(remote, prefix, &entry))?.is_none()
                {
                    return self.check_local(&objects, entry.offsets.end).map(|()| Some(objects));
                }
                objects.push(entry);
            } else if optional(tree.descend(remote, &entry))?.is_none() {
                is_damaged = true;
                if !self.derive(remote, &mut objects, entry.id.version, entry.offsets.end)? {
                    break;
                }
            }
        }
        Ok(is_damaged.then_some(objects))
    }

    fn end_of(&self, objects: &[Entry]) -> i64 {
        objects.last().map_or(self.pointer.log_start, |last| last.offsets.end)
    }

    /// Extends `objects` from footers, in place of a lost root or page. Returns whether they reach its end.
    fn derive(
        &self,
        remote: &mut Remote<'_>,
        objects: &mut Vec<Entry>,
        version: u64,
        end: i64,
    ) -> Result<bool, StoreError> {
        let mut found = Vec::new();
        let listed = inspect::sizes(remote, self.prefix, objects.last().map_or(0, |last| last.id.version))?;
        for (id, size) in listed.into_iter().take_while(|(id, _)| id.version <= version) {
            if let Some(Contents::Object(entry, _)) = inspect::contents(remote, self.prefix, id, size)?
                && objects.last().is_none_or(|last| entry.offsets.start >= last.offsets.end)
            {
                found.push(with_age(entry, self.wall_ms));
            }
        }
        for object in chain(&found, self.end_of(objects)..end) {
            // The collector needs versions that grow with the offsets.
            if objects.last().is_some_and(|last| last.id.version > object.id.version) {
                break;
            }
            objects.push(object);
        }
        let reached = self.end_of(objects);
        if reached < end {
            let later = found.iter().map(|it| it.offsets.start).filter(|start| *start > reached);
            self.check_local(objects, later.fold(end, i64::min))?;
        }
        Ok(reached == end)
    }

    /// Fails unless the local log continues `objects`, which the store does not before `next`.
    fn check_local(&self, objects: &[Entry], next: i64) -> Result<(), StoreError> {
        let (first, next) = (self.end_of(objects), next.min(self.local_start));
        if first >= self.local_start {
            return Ok(());
        }
        Err(invalid(format!(
            "the store is missing offsets {first} to {} in {}, and this replica lacks them too (put the objects back, elect \
             a replica that has them, or give up all below with `ringlog topic trim --before {next}`)",
            next - 1,
            self.prefix
        )))
    }
}

/// Retention by time needs an age for records without timestamps.
pub(super) fn with_age(entry: Entry, wall_ms: i64) -> Entry {
    if entry.max_timestamp < 0 { Entry { max_timestamp: wall_ms, ..entry } } else { entry }
}
