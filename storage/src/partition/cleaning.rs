//! What compaction has changed in a log's memory, and is not in a checkpoint or not yet removed from the disk.

#[derive(Default)]
pub(crate) struct Cleaning {
    /// While a pass runs: the log's truncation count at its start. The pass creates files, so the directory must stay.
    pub pass_cuts: Option<u64>,
    /// Counts the changes to the compaction state that no frame records.
    pub changes: u64,
    saved_changes: u64,
    /// Replaced segments that the last checkpoint still names.
    replaced: Replaced,
    /// Replaced segments whose files may go.
    removable: Replaced,
}

/// The files of segments that outputs have replaced, and expired files of aborted ranges.
#[derive(Default)]
pub(crate) struct Replaced {
    pub files: Vec<String>,
    /// The size of those outputs. The disk holds that much twice until the segments are removed.
    pub output_bytes: u64,
}

impl Cleaning {
    pub fn is_saved(&self) -> bool {
        self.changes == self.saved_changes
    }

    pub fn on_replaced(&mut self, files: impl IntoIterator<Item = String>, output_bytes: u64) {
        self.replaced.files.extend(files);
        self.replaced.output_bytes += output_bytes;
    }

    /// A checkpoint with this many changes is durable. It names no replaced segment, because none is replaced while a
    /// checkpoint has captured the log. Returns whether files can be removed now.
    pub fn on_checkpoint(&mut self, changes: u64) -> bool {
        self.saved_changes = changes;
        let Replaced { files, output_bytes } = std::mem::take(&mut self.replaced);
        self.removable.files.extend_from_slice(&files);
        self.removable.output_bytes += output_bytes;
        !files.is_empty()
    }

    pub fn take_removable(&mut self) -> Replaced {
        std::mem::take(&mut self.removable)
    }

    /// All replaced segments, for a full truncation: new segments may get their names.
    pub fn take_all(&mut self) -> Vec<String> {
        [self.take_removable().files, std::mem::take(&mut self.replaced).files].concat()
    }

    pub fn duplicated_bytes(&self) -> u64 {
        self.replaced.output_bytes + self.removable.output_bytes
    }
}
