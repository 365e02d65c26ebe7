//! The blocking parts of the repair of a running replica.
//!
//! A repair keeps its files outside the partition's directory, so retention, truncation and recovery never see them.

pub mod mutant;
mod patch;
#[cfg(test)]
mod tests;

pub use patch::{Patch, PatchStatus};

use crate::PartitionKey;
use crate::disk::{Disk, is_full, parent, remove_tree, sync_failed};
use crate::job::Output;
use crate::layout;
use std::io;

/// The partitions that have files of a repair.
pub fn partitions_with_files(disk: &dyn Disk) -> Vec<PartitionKey> {
    let names = |dir: String| disk.list(&dir).into_iter().flatten().map(|entry| entry.name);
    let partitions = |topic| {
        names(format!("{}/{topic}", layout::REPAIR))
            .filter_map(move |name| Some(PartitionKey { topic, partition: name.parse().ok()? }))
    };
    names(layout::REPAIR.to_owned()).filter_map(|name| name.parse().ok()).flat_map(partitions).collect()
}

pub fn remove_files(disk: &dyn Disk, key: &PartitionKey) -> io::Result<()> {
    remove_tree(disk, &layout::repair_dir(key))
}

/// Renames a patched segment over the damaged one. Readers that have the old file open or mapped keep it.
pub(crate) fn swap(disk: &dyn Disk, patched: &str, segment: &str) -> io::Result<Output> {
    match disk.rename(patched, segment) {
        Ok(()) => disk.sync_dir(parent(segment)).map(|()| Output::Done).map_err(sync_failed),
        Err(error) if is_full(&error) || error.kind() == io::ErrorKind::NotFound => {
            Ok(Output::Damaged(format!("cannot replace {segment}: {error}")))
        }
        Err(error) => Err(error),
    }
}
