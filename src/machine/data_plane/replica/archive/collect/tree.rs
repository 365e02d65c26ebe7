//! Walks a manifest inside a job. Unlike [`Walk`](crate::tiered::objects::Walk), it lets the caller skip a page by its summary.

use crate::tiered::archive::names::Prefix;
use crate::tiered::archive::{Remote, read};
use crate::tiered::objects::{Entry, Manifest, ManifestRef, StoreError};

/// Yields entries in offset order.
pub(in crate::data_plane::replica::archive) struct Tree {
    prefix: Prefix,
    /// The next entry is the last.
    pending: Vec<Entry>,
}

impl Tree {
    pub fn load(remote: &mut Remote<'_>, prefix: Prefix, root: ManifestRef) -> Result<Tree, StoreError> {
        let manifest = read(remote, &prefix.request(root.get()), |bytes| Manifest::decode(&root, bytes))?;
        Ok(Tree { prefix, pending: manifest.entries().iter().rev().cloned().collect() })
    }

    pub fn pop(&mut self) -> Option<Entry> {
        self.pending.pop()
    }

    /// Continues with the entries of the page that was just popped.
    pub fn descend(&mut self, remote: &mut Remote<'_>, page: &Entry) -> Result<(), StoreError> {
        let entries = read(remote, &self.prefix.request(page.get()), |bytes| page.decode_page(bytes))?;
        self.pending.extend(entries.into_iter().rev());
        Ok(())
    }

    /// The record bytes after the last popped entry.
    pub fn remaining_bytes(&self) -> u64 {
        self.pending.iter().map(|entry| entry.record_bytes).sum()
    }
}
