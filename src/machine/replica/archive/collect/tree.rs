//! Walks a manifest inside a job. Unlike [`Walk`](crate::objects::Walk), it lets the caller skip a page by its summary.

use crate::archive::names::Prefix;
use crate::archive::{Remote, get, invalid};
use crate::objects::{Entry, FormatError, Manifest, ManifestRef, ObjectId, StoreError};

/// Yields entries in offset order.
pub(in crate::replica::archive) struct Tree {
    prefix: Prefix,
    /// The next entry is the last.
    pending: Vec<Entry>,
}

impl Tree {
    pub fn load(remote: &mut Remote<'_>, prefix: Prefix, root: ManifestRef) -> Result<Tree, StoreError> {
        let bytes = get(remote, prefix.request(root.get()))?;
        let manifest = Manifest::decode(&root, &bytes).map_err(|error| corrupt(prefix, root.id, &error))?;
        Ok(Tree { prefix, pending: manifest.entries().iter().rev().cloned().collect() })
    }

    pub fn pop(&mut self) -> Option<Entry> {
        self.pending.pop()
    }

    /// Continues with the entries of the page that was just popped.
    pub fn descend(&mut self, remote: &mut Remote<'_>, page: &Entry) -> Result<(), StoreError> {
        let bytes = get(remote, self.prefix.request(page.get()))?;
        let entries = page.decode_page(&bytes).map_err(|error| corrupt(self.prefix, page.id, &error))?;
        self.pending.extend(entries.into_iter().rev());
        Ok(())
    }

    /// The record bytes after the last popped entry.
    pub fn remaining_bytes(&self) -> u64 {
        self.pending.iter().map(|entry| entry.record_bytes).sum()
    }
}

fn corrupt(prefix: Prefix, id: ObjectId, error: &FormatError) -> StoreError {
    invalid(format!("cannot read the manifest {}: {error}", prefix.name(id)))
}
