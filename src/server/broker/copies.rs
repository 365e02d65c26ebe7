//! Reads what shows whether the broker's directories are [copies].

use super::Options;
use crate::logging;
use crate::shard::NodeState;
use ringlog_machine::cluster::metadata::copies::{self, FileId};
use ringlog_machine::cluster::metadata::{Image, Registration};
use ringlog_machine::control_plane::files::directories::Plan;
use ringlog_storage::layout;
use std::collections::BTreeSet;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

pub(super) struct Evidence {
    /// Of the home and of `metadata.log.dir`. A change of the setting or of the home leaves one of them in place.
    lock_files: BTreeSet<FileId>,
    looks_copied: bool,
}

impl Evidence {
    /// Precedes recovery, which replaces `wal/CURRENT`.
    pub fn read(node: &NodeState, options: &Options, plan: &Plan) -> Evidence {
        let metadata_dir = node.settings.broker.metadata_log_dir.as_deref().map(Path::new);
        let directories = metadata_dir.into_iter().chain([options.data_dir.as_path()]);
        let locks = directories.filter_map(|directory| directory.join("LOCK").metadata().ok());
        let paths = plan.online.iter().map(|directory| Path::new(&directory.path).join(layout::CURRENT));
        let current: Vec<Metadata> = paths.filter_map(|path| path.metadata().ok()).collect();
        Evidence {
            lock_files: locks.map(|file| file_id(&file)).collect(),
            looks_copied: !current.is_empty() && current.iter().all(is_born_after_its_last_write),
        }
    }

    /// `image` is current.
    pub fn add_to(self, mut registration: Registration, image: &Image) -> Registration {
        registration.features.lock_files = self.lock_files;
        registration.features.copied_at = copies::recognize(image, &registration, self.looks_copied);
        if registration.features.copied_at.is_some() {
            logging::info!(
                "the data directory is a copy: if most voters are copies, the archives need a take-over"
            );
        }
        registration
    }
}

fn file_id(file: &Metadata) -> FileId {
    let born = file.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    FileId { inode: file.ino(), born_ns: born.map(|born| born.as_nanos() as u64) }
}

/// That is true of the files that `cp -a`, `rsync -a` and `tar` create, because they restore the modification time.
fn is_born_after_its_last_write(file: &Metadata) -> bool {
    file.created().is_ok_and(|born| file.modified().is_ok_and(|modified| born > modified))
}
