//! Names of files and folders below the data folder, and the file that says which WAL generation is current.
//!
//! ```text
//! VERSION  LOCK                        format, cluster and node id; lock against a second process
//! wal/CURRENT                          the current generation and its number of shards
//! wal/<generation>/<shard>/<n>.wal     write-ahead log
//! checkpoint/<generation>/<shard>/<n>.ckpt
//! checkpoint/trash.tmp/                removed files that are not freed yet
//! topics/<topic id>/<partition>/<base offset>.log, .idx, .snapshot
//! topics/<topic id>/<partition>/<base offset>.<revision>.log, .idx      rewritten by compaction
//! topics/<topic id>/<partition>/<marker offset>.aborted                  aborted transactions
//! repair/<topic id>/<partition>/       a segment that is being patched, and segments that a repair has truncated
//! stray/                               data of topics that the metadata do not know
//! stray/damaged/                       damaged bytes of segments and of the write-ahead log
//! metadata/                            metadata log and snapshots
//! ```

use crate::PartitionKey;
use crate::disk::{Disk, beside, read_file, replace_file};
use std::io;
use uuid::Uuid;

/// Folder of all partitions' data.
pub const TOPICS: &str = "topics";
/// Folder of what was set aside: data that belong to no known topic, and in `damaged/` damaged bytes, also of known ones.
pub const STRAY: &str = "stray";
/// Folder of all WAL generations.
pub const WAL: &str = "wal";
/// Folder of all checkpoints.
pub const CHECKPOINT: &str = "checkpoint";
/// Directory of removed files that are not freed yet. With this place and ending, releases without a trash delete it at
/// their start, and their `check` accepts it.
pub const TRASH: &str = "checkpoint/trash.tmp";
/// The file that says which WAL generation is current.
pub const CURRENT: &str = "wal/CURRENT";

/// Folder of a shard's WAL files.
#[must_use]
pub fn wal_dir(generation: u64, shard: u32) -> String {
    format!("{WAL}/{generation}/{shard}")
}

/// A WAL file.
#[must_use]
pub fn wal_file(generation: u64, shard: u32, file: u32) -> String {
    format!("{WAL}/{generation}/{shard}/{file:08}.wal")
}

/// Folder of a shard's checkpoints.
#[must_use]
pub fn checkpoint_dir(generation: u64, shard: u32) -> String {
    format!("{CHECKPOINT}/{generation}/{shard}")
}

/// A checkpoint file.
#[must_use]
pub fn checkpoint_file(generation: u64, shard: u32, sequence: u64) -> String {
    format!("{CHECKPOINT}/{generation}/{shard}/{sequence:012}.ckpt")
}

/// Folder of a topic.
#[must_use]
pub fn topic_dir(topic: Uuid) -> String {
    format!("{TOPICS}/{topic}")
}

/// Folder of a partition.
#[must_use]
pub fn partition_dir(key: &PartitionKey) -> String {
    format!("{TOPICS}/{}/{}", key.topic, key.partition)
}

/// A segment's records.
#[must_use]
pub fn segment_file(key: &PartitionKey, base: i64) -> String {
    format!("{}/{base:020}.log", partition_dir(key))
}

/// An expired segment that waits to be reused. It is one of the [`segment_files`], so every release removes it at a start.
pub(crate) fn spare_file(key: &PartitionKey, base: i64) -> String {
    beside(&segment_file(key, base))
}

/// The files of repairs in progress.
pub const REPAIR: &str = "repair";

/// Those of one partition.
pub(crate) fn repair_dir(key: &PartitionKey) -> String {
    format!("{REPAIR}/{}/{}", key.topic, key.partition)
}

/// Where the damaged bytes of a partition's segments are kept, to be looked at.
#[must_use]
pub fn damaged_dir(key: &PartitionKey) -> String {
    format!("{STRAY}/damaged/{}/{}", key.topic, key.partition)
}

/// What was damaged of a segment there: its bytes from this position on.
#[must_use]
pub fn damaged_file(key: &PartitionKey, base: i64, from: u64) -> String {
    format!("{}/{base:020}.from-{from}", damaged_dir(key))
}

/// A segment's index: of all of it once it is sealed, of its beginning before.
#[must_use]
pub fn index_file(key: &PartitionKey, base: i64) -> String {
    format!("{}/{base:020}.idx", partition_dir(key))
}

/// The producers before a segment's first record.
#[must_use]
pub fn snapshot_file(key: &PartitionKey, base: i64) -> String {
    format!("{}/{base:020}.snapshot", partition_dir(key))
}

/// Every file that a segment may have, with those that a crash left half written.
#[must_use]
pub fn segment_files(key: &PartitionKey, base: i64) -> [String; 5] {
    let (log, snapshot) = (segment_file(key, base), snapshot_file(key, base));
    let (new_log, new_snapshot) = (beside(&log), beside(&snapshot));
    [log, index_file(key, base), snapshot, new_log, new_snapshot]
}

/// Names the files of a segment within its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentId {
    /// Its base offset.
    pub base: i64,
    /// The number of the compaction pass that wrote it, or 0 if it was never rewritten.
    pub revision: u32,
}

impl SegmentId {
    /// The segment that a file belongs to, and the file's extension.
    #[must_use]
    pub fn parse(name: &str) -> Option<(SegmentId, &str)> {
        let (stem, extension) = name.rsplit_once('.')?;
        let (base, revision) = stem.split_once('.').unwrap_or((stem, "0"));
        let id = SegmentId { base: base.parse().ok()?, revision: revision.parse().ok()? };
        let is_known = id.base >= 0 && id.stem() == stem && ["log", "idx", "snapshot"].contains(&extension);
        is_known.then_some((id, extension))
    }

    fn stem(self) -> String {
        let SegmentId { base, revision } = self;
        if revision == 0 { format!("{base:020}") } else { format!("{base:020}.{revision}") }
    }

    /// The path of its records.
    #[must_use]
    pub fn log_file(self, key: &PartitionKey) -> String {
        format!("{}/{}.log", partition_dir(key), self.stem())
    }

    /// The path of its index.
    #[must_use]
    pub fn index_file(self, key: &PartitionKey) -> String {
        format!("{}/{}.idx", partition_dir(key), self.stem())
    }

    /// Every file that it may have. A rewritten segment is never truncated, so it has no producer snapshot.
    #[must_use]
    pub fn files(self, key: &PartitionKey) -> Vec<String> {
        if self.revision == 0 {
            segment_files(key, self.base).into()
        } else {
            vec![self.log_file(key), self.index_file(key)]
        }
    }
}

/// The current WAL generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Current {
    /// Its number.
    pub generation: u64,
    /// How many shards wrote it.
    pub shards: u32,
}

/// Reads which generation is current; `None` in a fresh folder.
///
/// # Errors
/// What the disk says; `InvalidData` where the file is damaged.
pub fn read_current(disk: &dyn Disk) -> io::Result<Option<Current>> {
    let bytes = match read_file(disk, CURRENT) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };
    let text = String::from_utf8_lossy(&bytes);
    let mut words = text.split_whitespace();
    let parsed = (|| {
        let (generation, shards) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let crc: u32 = words.next()?.parse().ok()?;
        (crc == current_crc(generation, shards)).then_some(Current { generation, shards })
    })();
    parsed.map(Some).ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidData, format!("the file is corrupt (contents: {text:?})"))
    })
}

/// Whether a folder has a log, or data of partitions: some start came as far as that.
///
/// # Errors
/// What the disk says.
pub fn holds_data(disk: &dyn Disk) -> io::Result<bool> {
    let topics = match disk.list(TOPICS) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
        other => other?,
    };
    // A file that is damaged is there.
    Ok(!topics.is_empty() || !matches!(read_current(disk), Ok(None)))
}

/// Makes a generation the current one, atomically and durably.
///
/// # Errors
/// What the disk says; the old generation is then still current, or the new one already is.
pub fn write_current(disk: &dyn Disk, current: Current) -> io::Result<()> {
    let Current { generation, shards } = current;
    let text = format!("{generation} {shards} {}\n", current_crc(generation, shards));
    replace_file(disk, CURRENT, text.as_bytes())
}

fn current_crc(generation: u64, shards: u32) -> u32 {
    crc32fast::hash(format!("{generation} {shards}").as_bytes())
}
