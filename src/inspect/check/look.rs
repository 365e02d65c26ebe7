//! The check itself: reads everything, changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use ringlog_machine::control_plane::files::{raft_log, recovery};
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::{Disk, read_file};
use ringlog_storage::layout::{self, Current, SegmentId};
use ringlog_storage::recovery::{Error, Touched};
use ringlog_storage::survey::{Hole, Surveyed, survey};
use uuid::Uuid;

use super::directories::{self, Role};
use super::report::{Finding, Offsets, Repair, Report};
use super::segments::check_partition;
use super::transactions;
use super::unfinished::{self, Unfinished};
use ringlog_client::output;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::control_plane::control::committed_image;
use ringlog_machine::control_plane::files::directories::{Counters, Membership};
use ringlog_machine::control_plane::files::version_file::VersionFile;
use ringlog_server::control;

const RESTORE: &str = "restore it from a backup; or, if every partition has another in-sync replica, start this \
                       broker with an empty data directory";
const RESTORE_OR_DROP: &str = "restore the file; or, if its partitions have other in-sync replicas, give up this \
                               directory with `ringlog disk drop`";

/// What the data folder holds, as far as it could be read.
#[derive(Default)]
pub struct Folder {
    /// The metadata.
    pub image: Image,
    /// The part of them that is known to be committed. Empty for a broker with one directory.
    committed: Image,
    /// Whether the metadata could be read.
    pub has_image: bool,
    /// `VERSION`, if it could be read.
    pub version: Option<VersionFile>,
    /// Which generation is current.
    pub current: Option<Current>,
    /// All partitions.
    pub partitions: BTreeMap<PartitionKey, Surveyed>,
    /// The shard that holds each of them.
    pub shards: BTreeMap<PartitionKey, u32>,
    /// Holes in the shards' logs.
    pub holes: BTreeMap<u32, Hole>,
    /// Shards that could not be surveyed: nothing is known of their partitions.
    pub blind: bool,
    /// What a repair remembered that did not end.
    pub unfinished: Option<Unfinished>,
    /// Partitions of which repairs have given up records since the broker registered last.
    pub given_up: BTreeSet<PartitionKey>,
}

impl Folder {
    /// What this directory's copy of a partition is.
    pub fn role(&self, key: &PartitionKey) -> Role {
        self.version
            .as_ref()
            .map_or(Role::Replica, |version| directories::role(&self.image, &self.committed, version, key))
    }

    /// The shard on which a repair keeps a partition: the one that holds it. The local metadata may lack its shard key, and
    /// the next start assigns all partitions again.
    pub fn shard_of(&self, key: &PartitionKey) -> u32 {
        self.shards.get(key).copied().unwrap_or(0)
    }

    /// What a repair that cuts the logs at their holes has to remember, with what an interrupted one did.
    pub fn cutting(&self) -> Unfinished {
        let mut cutting = self.unfinished.clone().unwrap_or_default();
        for (shard, hole) in &self.holes {
            cutting.cuts.insert(*shard, hole.first_missing);
            for (key, start) in &hole.starts {
                let known = cutting.starts.entry(*key).or_insert(*start);
                *known = (*known).max(*start);
            }
        }
        cutting
    }
}

/// Checks everything.
pub fn look(disk: &dyn Disk) -> io::Result<(Folder, Report)> {
    let (mut folder, mut report) = (Folder::default(), Report::default());
    match control::read_image(disk) {
        Ok(image) => (folder.image, folder.has_image) = (image, true),
        Err(error) => report.findings.push(Finding::new("metadata", error.to_string(), RESTORE)),
    }
    let named = check_version(disk, &folder, &mut report);
    folder.unfinished = unfinished::read(disk, named.as_ref())?;
    let lost = named.iter().flat_map(|version| &version.lost);
    folder.given_up = lost.map(|&(topic, partition)| PartitionKey { topic, partition }).collect();
    if named.as_ref().is_some_and(|version| !folder.image.directories(version.node_id).is_empty()) {
        let stored = raft_log::read(disk)?.stored;
        folder.committed = committed_image(&stored).map_err(|e| io::Error::other(e.to_string()))?;
    }
    folder.version.clone_from(&named);
    check_membership(disk, &mut folder, &mut report)?;
    // Who is registered with this folder had made the file before.
    let is_registered = named.as_ref().is_none_or(|version| {
        let table = folder.image.directories(version.node_id);
        table.iter().any(|known| known.id == version.directory_id)
            || folder
                .image
                .broker(version.node_id)
                .is_some_and(|broker| broker.directory == version.directory_id)
    });
    match layout::read_current(disk) {
        Ok(None) if is_registered && folder.image.topic_count() > 0 => {
            folder.blind = true;
            let what = "the file is missing from a directory that held data";
            report.findings.push(Finding::new(layout::CURRENT, what, RESTORE));
        }
        Ok(current) => folder.current = current,
        Err(error) => {
            folder.blind = true;
            report.findings.push(Finding::new(layout::CURRENT, error.to_string(), RESTORE));
        }
    }
    if let Some(Current { generation, shards }) = folder.current {
        for shard in 0..shards {
            look_at_shard(disk, generation, shard, &mut folder, &mut report)?;
        }
    }
    for (key, start) in folder.cutting().starts {
        if let Some(partition) = folder.partitions.get_mut(&key) {
            raise_start(partition, start);
        }
    }
    let counted = || folder.partitions.values().filter(|it| folder.role(&it.state.key) != Role::Leftover);
    let total = counted().flat_map(|p| p.state.segments.iter().map(|s| s.bytes).chain([p.tail.bytes])).sum();
    let bar = output::progress(Some(total), "{bar:40} {bytes}/{total_bytes} {binary_bytes_per_sec} {eta}");
    for partition in counted() {
        check_partition(disk, &folder.image, partition, &bar, &mut report)?;
        transactions::check(disk, partition, &mut report)?;
    }
    bar.finish_and_clear();
    look_for_strangers(disk, &folder, &mut report)?;
    if named.is_some_and(|version| version.has_siblings()) {
        let unrepairable =
            report.findings.iter_mut().filter(|it| it.repair == Repair::No(RESTORE) && it.path != "metadata");
        unrepairable.for_each(|finding| finding.repair = Repair::No(RESTORE_OR_DROP));
    }
    Ok((folder, report))
}

/// Checks what ties the directory to its broker and its cluster.
fn check_membership(disk: &dyn Disk, folder: &mut Folder, report: &mut Report) -> io::Result<()> {
    if let Err(why) = Membership::read(disk) {
        report.findings.push(Finding::new(Membership::PATH, why, RESTORE));
        // Only this file leads to the metadata of another directory.
        folder.has_image &= folder.image.cluster_id().is_some();
    }
    if folder.has_image && folder.image.cluster_id().is_none() {
        let has_lost = folder.version.as_ref().is_some_and(|version| version.cluster_id.is_some());
        let what = match layout::holds_data(disk)? {
            true => Some("the data directory has data but no metadata: the broker refuses to start"),
            false => has_lost.then_some(
                "the data directory belongs to a cluster but has no metadata: the broker refuses to start",
            ),
        };
        report.findings.extend(what.map(|what| Finding::new("metadata", what, RESTORE)));
    }
    Ok(())
}

/// Returns what the file says, if it can be read.
fn check_version(disk: &dyn Disk, folder: &Folder, report: &mut Report) -> Option<VersionFile> {
    let bytes = match read_file(disk, "VERSION") {
        Ok(bytes) => bytes,
        Err(error) => {
            report.findings.push(Finding::new("VERSION", format!("cannot read the file: {error}"), RESTORE));
            return None;
        }
    };
    let read = toml::from_str::<VersionFile>(&String::from_utf8_lossy(&bytes));
    let wrong = match &read {
        Err(error) => Some(format!("the file is corrupt: {}", error.message())),
        Ok(version)
            if folder
                .image
                .cluster_id()
                .is_some_and(|id| version.cluster_id.is_some_and(|named| named != id)) =>
        {
            Some("its cluster id differs from the one in the metadata".to_owned())
        }
        Ok(_) => None,
    };
    report.findings.extend(wrong.map(|what| Finding::new("VERSION", what, RESTORE)));
    read.ok()
}

fn look_at_shard(
    disk: &dyn Disk,
    generation: u64,
    shard: u32,
    folder: &mut Folder,
    report: &mut Report,
) -> io::Result<()> {
    let survey = match survey(disk, generation, shard) {
        Ok(survey) => survey,
        Err(Error::Io(e)) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        Err(error) => {
            folder.blind = true;
            let (path, position, what) = match error {
                Error::Damaged { path, position, what, .. } => (path, position, what),
                Error::Io(e) => (layout::checkpoint_dir(generation, shard), None, e.to_string()),
            };
            let mut finding = Finding::new(path, what, RESTORE);
            finding.position = position;
            report.findings.push(finding);
            return Ok(());
        }
    };
    if survey.torn > 0 {
        report.notes.push(format!(
            "shard {shard}: the WAL has a torn tail (unacknowledged commits: {}); the next start discards it",
            survey.torn
        ));
    }
    for (path, blocks) in &survey.unreadable {
        report.notes.push(format!("{path}: unreadable disk blocks at bytes {blocks:?}"));
    }
    let touched = survey.touched();
    if let Some((hole, touched)) = survey.hole.zip(touched) {
        let mut finding = hole_finding(&hole, shard, &touched, &folder.image);
        finding.loses.retain(|offsets| folder.role(&offsets.key) != Role::Leftover);
        if folder.unfinished.as_ref().is_some_and(|unfinished| unfinished.accepts(shard, &hole)) {
            // What the interrupted repair has cut cannot say any more whose it was: `VERSION` does.
            finding.loses.clear();
        }
        report.findings.push(finding);
        folder.holes.insert(shard, hole);
    }
    folder.shards.extend(survey.partitions.keys().map(|key| (*key, shard)));
    folder.partitions.extend(survey.partitions);
    Ok(())
}

/// A repair lets the partition start here: the files of segments below may be gone.
fn raise_start(partition: &mut Surveyed, start: i64) {
    if start <= partition.log_start {
        return;
    }
    partition.log_start = start;
    if start >= partition.end {
        // Nothing of it is left: it goes on in a new segment.
        partition.log_segments.insert(start);
    }
}

fn hole_finding(hole: &Hole, shard: u32, touched: &Touched, image: &Image) -> Finding {
    let mut what = format!(
        "acknowledged WAL frames of shard {shard} (LSN {} to {}) are missing or corrupt",
        hole.first_missing, hole.durable
    );
    if hole.is_vague {
        what.push_str("; the frames are unreadable, so any partition of the shard may be affected");
    }
    let touches = touched.losses.iter().map(|loss| Offsets::new(image, loss.key, loss.from, loss.to));
    let touches: Vec<Offsets> = touches.collect();
    Finding {
        path: hole.path.clone(),
        position: hole.position,
        what,
        loses: touches.clone(),
        touches,
        repair: Repair::CutLog { shard },
    }
}

fn names(disk: &dyn Disk, dir: &str) -> io::Result<Vec<(String, bool)>> {
    match disk.list(dir) {
        Ok(entries) => Ok(entries.into_iter().map(|e| (e.name, e.is_dir)).collect()),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(e) => Err(e),
    }
}

/// Reports what nobody knows, and notes what is waiting to be removed or was set aside.
fn look_for_strangers(disk: &dyn Disk, folder: &Folder, report: &mut Report) -> io::Result<()> {
    // The last one is ext4's own, where the folder is a mount.
    const KNOWN: [&str; 15] = [
        "VERSION",
        Membership::PATH,
        Counters::PATH,
        "LOCK",
        "RESERVE",
        "metadata",
        "wal",
        "checkpoint",
        "topics",
        "stray",
        "scrub",
        ringlog_storage::layout::REPAIR,
        ringlog_machine::data_plane::key_index::DIRECTORY,
        ringlog_server::security::audit::DIRECTORY,
        "lost+found",
    ];
    const UNKNOWN: &str = "move it out of the data directory (--repair leaves it untouched)";
    let mut strangers = Vec::new();
    for (name, _) in names(disk, "")? {
        if !KNOWN.contains(&name.as_str()) {
            strangers.push(name);
        }
    }
    for (name, is_dir) in names(disk, "metadata")? {
        let is_known = is_dir && name == "raft";
        let path = format!("metadata/{name}");
        if !is_known && path != recovery::EXPORT {
            strangers.push(path);
        }
    }
    for (name, is_dir) in names(disk, "metadata/raft")? {
        if is_dir || !(name == "current" || name.ends_with(".log") || name.ends_with(".snapshot")) {
            strangers.push(format!("metadata/raft/{name}"));
        }
    }
    if let (Some(current), false) = (folder.current, folder.blind) {
        for (dir, ending) in [(layout::WAL, ".wal"), (layout::CHECKPOINT, ".ckpt")] {
            look_at_generations(disk, dir, ending, current, &mut strangers, report)?;
        }
        look_at_topics(disk, folder, &mut strangers, report)?;
    }
    for (name, _) in names(disk, layout::STRAY)? {
        report
            .notes
            .push(format!("{}/{name} holds data that a repair or a start moved aside", layout::STRAY));
    }
    for path in strangers {
        if path.ends_with(".tmp") {
            report.notes.push(format!("{path} is a temporary file left by an interrupted write"));
        } else {
            report.findings.push(Finding::new(path, "unexpected file or directory", UNKNOWN));
        }
    }
    Ok(())
}

fn look_at_generations(
    disk: &dyn Disk,
    dir: &str,
    ending: &str,
    current: Current,
    strangers: &mut Vec<String>,
    report: &mut Report,
) -> io::Result<()> {
    for (name, is_dir) in names(disk, dir)? {
        let path = format!("{dir}/{name}");
        match name.parse::<u64>() {
            Ok(generation) if is_dir && generation == current.generation => {}
            Ok(_) if is_dir => {
                report
                    .notes
                    .push(format!("{path} belongs to another WAL generation: the next start deletes it"));
                continue;
            }
            _ if path == "wal/CURRENT" || path == layout::TRASH => continue,
            _ => {
                strangers.push(path);
                continue;
            }
        }
        for (shard, is_dir) in names(disk, &path)? {
            let inside = format!("{path}/{shard}");
            if !is_dir || !shard.parse::<u32>().is_ok_and(|shard| shard < current.shards) {
                strangers.push(inside);
                continue;
            }
            let files = names(disk, &inside)?;
            strangers.extend(
                files.iter().filter(|f| f.1 || !f.0.ends_with(ending)).map(|f| format!("{inside}/{}", f.0)),
            );
        }
    }
    Ok(())
}

fn look_at_topics(
    disk: &dyn Disk,
    folder: &Folder,
    strangers: &mut Vec<String>,
    report: &mut Report,
) -> io::Result<()> {
    for (name, is_dir) in names(disk, layout::TOPICS)? {
        let path = format!("{}/{name}", layout::TOPICS);
        let Some(topic) = Uuid::try_parse(&name).ok().filter(|_| is_dir) else {
            strangers.push(path);
            continue;
        };
        if folder.has_image && folder.image.topic(topic).is_none() {
            report
                .notes
                .push(format!("{path}: the topic is not in the metadata; the next start moves it to stray/"));
            continue;
        }
        for (name, is_dir) in names(disk, &path)? {
            let inside = format!("{path}/{name}");
            let key = name.parse().ok().map(|partition| PartitionKey { topic, partition });
            let note = match key.map(|key| folder.role(&key)) {
                Some(Role::Leftover) => Some("is a leftover copy: the replica is in another directory"),
                Some(Role::Moving) => Some("belongs to a move between directories that may be unfinished"),
                Some(Role::Replica) | None => None,
            };
            if let Some(note) = note {
                report.notes.push(format!("{inside} {note}"));
                continue;
            }
            let known = key.and_then(|key| folder.partitions.get(&key)).filter(|_| is_dir);
            let Some(partition) = known else {
                strangers.push(inside);
                continue;
            };
            let files = known_files(partition);
            let mut unlisted = names(disk, &inside)?;
            unlisted.retain(|(name, _)| !files.contains(&format!("{inside}/{name}")));
            let leftovers = unlisted.extract_if(.., |(name, is_dir)| {
                !*is_dir && SegmentId::parse(name).is_some_and(|(id, _)| partition.is_left_by_compaction(id))
            });
            if let count @ 1.. = leftovers.count() {
                let files = output::counted(count, "file");
                report
                    .notes
                    .push(format!("{inside}: the broker deletes {files} that compaction left behind"));
            }
            for (name, _) in unlisted.extract_if(.., |(name, is_dir)| !*is_dir && name.ends_with(".aborted"))
            {
                report.notes.push(format!("{inside}/{name} is not needed: no checkpoint names it"));
            }
            strangers.extend(unlisted.iter().map(|(name, _)| format!("{inside}/{name}")));
        }
    }
    Ok(())
}

fn known_files(partition: &Surveyed) -> BTreeSet<String> {
    let bases = partition.state.segments.iter().map(|s| s.base);
    let bases =
        bases.chain(partition.log_segments.iter().copied()).chain(partition.cut_segments.iter().copied());
    let compaction = partition.state.compaction();
    let segments = bases.flat_map(|base| compaction.segment(base).files(&partition.state.key));
    segments.chain(transactions::aborted_files(&partition.state, 0)).collect()
}
