//! What a repair that cuts logs remembers until it ends, in a file of its own: which cuts were accepted, where partitions
//! start, which only frames behind the holes said, and that damage in segments is left alone. Else the same command, given
//! again after an interruption, would be refused, for what is cut by now cannot say any more whose it was; or it would find
//! no hole any more, and give up what the first run would not have touched.

use std::collections::BTreeMap;
use std::io;

use ringlog_storage::PartitionKey;
use ringlog_storage::disk::{Disk, is_damage, make_dirs_durably, parent, read_file, replace_file};
use ringlog_storage::survey::Hole;
use ringlog_storage::wal::Lsn;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::report::{Finding, Repair};
use ringlog_machine::control_plane::files::version_file::{UNFINISHED_REPAIR, VersionFile};

/// A repair that cuts logs.
#[derive(Clone, Debug, Default)]
pub struct Unfinished {
    /// Shards whose logs are cut, with the first frame that goes: what that costs was accepted.
    pub cuts: BTreeMap<u32, Lsn>,
    /// Log start offsets that a cut takes out of the log: segments below may be gone already.
    pub starts: BTreeMap<PartitionKey, i64>,
}

impl Unfinished {
    /// Whether all that cutting a shard's log at this hole costs was accepted.
    pub fn accepts(&self, shard: u32, hole: &Hole) -> bool {
        self.cuts.get(&shard).is_some_and(|first| hole.first_missing >= *first)
    }
}

/// What the file says.
#[derive(Default, Deserialize, Serialize)]
struct Written {
    /// Shard and LSN.
    cuts: Vec<(u32, Lsn)>,
    /// Topic id, index and log start offset.
    starts: Vec<(Uuid, i32, i64)>,
}

/// What a repair remembered that did not end. It is void once a broker was registered: logs have gone on since.
pub fn read(disk: &dyn Disk, version: Option<&VersionFile>) -> io::Result<Option<Unfinished>> {
    if version.is_none_or(|version| version.lost.is_empty()) {
        return Ok(None);
    }
    let bytes = match read_file(disk, UNFINISHED_REPAIR) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        // That there is one still says that damage is left alone.
        Err(e) if is_damage(&e) => Vec::new(),
        read => read?,
    };
    let Written { cuts, starts } = toml::from_str(&String::from_utf8_lossy(&bytes)).unwrap_or_default();
    let start = |(topic, partition, start)| (PartitionKey { topic, partition }, start);
    let (cuts, starts) = (cuts.into_iter().collect(), starts.into_iter().map(start).collect());
    Ok(Some(Unfinished { cuts, starts }))
}

/// Remembers that logs are being cut. `VERSION` has to name all that lose by it before: nobody asks for them again.
pub fn note(disk: &dyn Disk, unfinished: &Unfinished) -> io::Result<()> {
    let cuts = unfinished.cuts.iter().map(|(shard, first)| (*shard, *first)).collect();
    let starts = unfinished.starts.iter().map(|(key, start)| (key.topic, key.partition, *start)).collect();
    let text = toml::to_string(&Written { cuts, starts }).map_err(io::Error::other)?;
    make_dirs_durably(disk, parent(UNFINISHED_REPAIR))?;
    replace_file(disk, UNFINISHED_REPAIR, text.as_bytes())
}

/// Forgets it, if there is something to forget.
pub fn forget(disk: &dyn Disk) -> io::Result<()> {
    match disk.remove_file(UNFINISHED_REPAIR) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir(parent(UNFINISHED_REPAIR))),
    }
}

/// What is said of a repair that did not end.
pub fn finding() -> Finding {
    let mut finding =
        Finding::new(UNFINISHED_REPAIR, "a repair was interrupted while it truncated the WAL", "");
    finding.repair = Repair::Resume;
    finding
}
