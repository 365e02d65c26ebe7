//! The data folder at a start: whether it is whole, how its log is drained, and how this process becomes the broker
//! that the metadata know.

use super::Options;
use crate::clock::wall_ms;
use crate::control;
use crate::control::metadata_dir::MetadataDir;
use crate::control::start::DataFolder;
use crate::host::backend::Backend;
use crate::logging;
use crate::shard::NodeState;
use ringlog_machine::base::escape::CommandLine;
use ringlog_machine::base::levels::{LEVEL_FLOOR, LEVEL_MAX, METADATA_LEVEL};
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::cluster::config::peers::LISTENER;
use ringlog_machine::cluster::metadata::directories::DirectoryReport;
use ringlog_machine::cluster::metadata::features::BrokerFeatures;
use ringlog_machine::cluster::metadata::sharding::{SHARDS_MAX, Sharding};
use ringlog_machine::cluster::metadata::{Endpoint, Image, Registration, supported_features};
use ringlog_machine::control_plane::files;
use ringlog_machine::control_plane::files::directories::Membership;
use ringlog_machine::control_plane::files::directories::report_misplaced;
use ringlog_machine::control_plane::files::raft_log;
use ringlog_machine::control_plane::files::version_file::{
    self, BASE_FORMAT, UNFINISHED_REPAIR, VersionFile,
};
use ringlog_storage::disk::{Disk, Open};
use ringlog_storage::recovery::{self, Error, FIRST_FILE_BYTES, Loss, Plan, Recovered, Unreadable};
use ringlog_storage::{PartitionKey, layout};
use std::path::Path;
use uuid::Uuid;

/// Most partitions that the refusal to start for damage names: it is one line. `ringlog check` names all of them.
const TOUCHED_NAMED_MAX: usize = 8;
/// Most partitions that the warning about a replaced directory names. `ringlog cluster status` lists the offline ones.
const SOLE_COPIES_NAMED_MAX: usize = 100;

/// Looks at a data folder, and makes sure that it is whole and has a name of its own. `elsewhere` is where its Raft log is,
/// if not in it.
pub(super) fn look(
    disk: &dyn Disk,
    options: &Options,
    elsewhere: Option<&MetadataDir>,
) -> Result<DataFolder, String> {
    let known = version_file::read(disk, options.node_id)?;
    let membership = Membership::read(disk)?;
    if membership.is_none() {
        // With several directories, an interrupted repair takes only its own one offline.
        check_repaired(disk, &options.data_dir, known.as_ref())?;
    }
    let cannot = |e: std::io::Error| format!("the metadata cannot be read: {e}");
    let read = raft_log::read(disk).map_err(cannot)?;
    if known.as_ref().is_some_and(|known| files::recovery::is_interrupted(known, &read.stored)) {
        return Err(format!(
            "a quorum recovery was interrupted; nothing was changed. Finish it with `{}`",
            CommandLine::new("ringlog recover-quorum")
                .option("--data-dir", options.data_dir.display())
                .flag("--accept-data-loss")
        ));
    }
    let cluster = read.stored.snapshot().map(|snapshot| snapshot.members.cluster);
    // A home that replaces a lost one has no metadata until the cluster sends them.
    let is_rejoining = membership.is_some_and(|it| it.is_rejoining);
    let cluster = cluster.or(known.as_ref().filter(|_| is_rejoining).and_then(|known| known.cluster_id));
    check_whole(disk, known.as_ref(), cluster).map_err(|why| match elsewhere {
        Some(elsewhere) => {
            format!("{why} (metadata.log.dir={}: is it mounted?)", elsewhere.place().display())
        }
        None => why,
    })?;
    // Durable before any peer learns the directory's id.
    let version = VersionFile {
        format: known.as_ref().map_or(BASE_FORMAT, |known| known.format),
        several_directories: known.as_ref().is_some_and(|known| known.several_directories),
        cluster_id: known.as_ref().and_then(|known| known.cluster_id),
        founder_level: known.as_ref().and_then(|known| known.founder_level),
        node_id: options.node_id,
        directory_id: known.as_ref().map_or_else(control::usable_id, |known| known.directory_id),
        metadata_log_dir: elsewhere.map(|elsewhere| elsewhere.place().to_owned()),
        // Until this process is registered: a start that is interrupted before that has appended nothing.
        clean: known.as_ref().is_none_or(|known| known.clean),
        lost: known.map_or_else(Vec::new, |known| known.lost),
    };
    version_file::write(disk, &version).map_err(|e| format!("VERSION cannot be written: {e}"))?;
    elsewhere.map_or(Ok(()), |elsewhere| elsewhere.tie(&version))?;
    Ok(DataFolder { version, read })
}

/// Refuses a folder whose repair was interrupted: this process would go on without what only the repair remembers.
pub(super) fn check_repaired(
    disk: &dyn Disk,
    path: &Path,
    known: Option<&VersionFile>,
) -> Result<(), String> {
    if known.is_none_or(|known| known.lost.is_empty()) {
        return Ok(());
    }
    match disk.open(UNFINISHED_REPAIR, Open::Read) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(format!("{UNFINISHED_REPAIR} cannot be read: {e}")),
        Ok(_) => Err(format!(
            "a repair of the data directory was interrupted; nothing was changed. Finish it with `{}`",
            CommandLine::new("ringlog check").option("--data-dir", path.display()).flag("--repair")
        )),
    }
}

/// Refuses a folder of which a part is gone, or belongs to another.
fn check_whole(disk: &dyn Disk, known: Option<&VersionFile>, cluster: Option<Uuid>) -> Result<(), String> {
    let named = known.and_then(|version| version.cluster_id);
    match (known, cluster) {
        (Some(_), Some(cluster)) if named.is_some_and(|named| named != cluster) => {
            Err("metadata/ and VERSION in the data directory belong to different clusters: restore this broker's own files".to_owned())
        }
        (None, Some(_)) => {
            Err("the data directory has metadata but no VERSION file: restore that file".to_owned())
        }
        (_, None) if layout::holds_data(disk).map_err(|e| format!("topics/ cannot be read: {e}"))? => Err(
            "the data directory has data but no metadata: restore metadata/ from a copy; nothing was changed"
                .to_owned(),
        ),
        // A folder that counts as a voter's and has forgotten its votes must not vote.
        (_, None) if named.is_some() => Err(
            "the data directory belongs to a cluster but has no metadata: restore metadata/ from a copy, or start with \
             an empty data directory; nothing was changed"
                .to_owned(),
        ),
        _ => Ok(()),
    }
}

/// What the recoveries of a broker's directories have in common.
pub(super) struct Recovery<'a> {
    pub config: &'a BrokerConfig,
    pub shards: usize,
    /// How many directories recover at once, and share the memory.
    pub directories: usize,
    /// Current, so a topic that it lacks was deleted, and its data are set aside.
    pub image: &'a Image,
}

impl Recovery<'_> {
    /// Drains a directory's WAL into the segments and begins a new generation.
    pub fn run(
        &self,
        disk: &dyn Disk,
        path: &Path,
        version: &VersionFile,
        expects_data: bool,
    ) -> Result<Recovered, String> {
        let Recovery { config, shards, directories, image } = *self;
        let shards_u32 =
            u32::try_from(shards).ok().filter(|_| shards <= SHARDS_MAX).ok_or("too many shards")?;
        let sharding = Sharding::for_start(image, version.node_id, shards);
        let shard = |key: &PartitionKey| sharding.recovery_shard(image, key);
        let knows = |topic: Uuid| image.topic(topic).is_some();
        let mut plan = Plan {
            shards: shards_u32,
            shard_of: &shard,
            knows: &knows,
            expects_data,
            random: &mut || Uuid::new_v4().as_u64_pair().0,
            wall_ms: wall_ms(),
            first_file_bytes: FIRST_FILE_BYTES.min(config.wal_max_bytes / 4).max(1 << 20),
        };
        // The shards' caches are still empty, so recovery can use their memory.
        let caches = config.memory_bytes.saturating_add(config.backlog_cache_bytes);
        let memory_bytes = caches.saturating_mul(u64::from(shards_u32)) / directories as u64;
        let reuse = Some(super::executors::store_settings(config, shards).wal);
        let result = recovery::recover_within(disk, &mut plan, memory_bytes, reuse);
        let recovered = result.map_err(|error| match error {
        Error::Io(e) => format!("recovery of the data directory failed: {e}"),
        damaged @ Error::Damaged { .. } => format!(
            "acknowledged data are damaged: {damaged}{}; nothing outside metadata/raft/ was changed. Inspect it with \
             `{}`",
            touches(&damaged, image),
            CommandLine::new("ringlog check").option("--data-dir", path.display())
        ),
    })?;
        report(&recovered, version.clean);
        Ok(recovered)
    }
}

/// Which partitions and offsets damage touches, to be put behind what it is.
fn touches(damaged: &Error, image: &Image) -> String {
    let Error::Damaged { touched: Some(touched), .. } = damaged else { return String::new() };
    let named = |loss: &Loss| {
        let (topic, index) = (image.topic(loss.key.topic), loss.key.partition);
        let name = topic.map_or_else(|| loss.key.to_string(), |topic| format!("{}/{index}", topic.name));
        match loss.to - loss.from {
            0 => format!("{name} from offset {}", loss.from),
            _ => format!("{name} offsets {} to {}", loss.from, loss.to - 1),
        }
    };
    let (listed, more) = touched.losses.split_at(touched.losses.len().min(TOUCHED_NAMED_MAX));
    let mut text = if touched.is_vague { "; it may affect any of " } else { "; it affects " }.to_owned();
    text.push_str(&listed.iter().map(named).collect::<Vec<_>>().join(", "));
    if !more.is_empty() {
        text.push_str(&format!(" and {} more partitions", more.len()));
    }
    text
}

/// Says what recovery found. After a clean stop the log held nothing that a checkpoint did not.
fn report(recovered: &Recovered, was_clean: bool) {
    let report = &recovered.report;
    if report.frames > 0 || report.discarded > 0 {
        logging::info!(
            frames = report.frames,
            bytes = report.bytes,
            unacknowledged_commits_discarded = report.discarded,
            "replayed the WAL"
        );
    }
    for Unreadable { path, blocks, is_at_end } in &report.unreadable {
        let impact = if *is_at_end && !was_clean {
            "the records that were acknowledged last may be missing"
        } else {
            "no record is missing"
        };
        logging::warn!(%path, positions = ?blocks, impact, "unreadable blocks in a WAL file");
    }
    for topic in &report.strays {
        logging::warn!(topic_id = %topic, "moved the data of an unknown topic to stray/");
    }
}

/// How this process registers, given each online directory's `VERSION` and recovery. The caller adds the directories.
pub(super) fn registration(
    identity: Uuid,
    volumes: &[(VersionFile, Recovered)],
    mut directories: Vec<DirectoryReport>,
    node: &NodeState,
    image: &Image,
    options: &Options,
) -> Registration {
    let endpoint = |listener: &str, (host, port): &(String, u16)| Endpoint {
        listener: listener.to_owned(),
        host: host.clone(),
        port: *port,
    };
    let mut endpoints: Vec<_> =
        node.security.listeners.iter().map(|l| endpoint(&l.name, &l.advertised)).collect();
    endpoints.extend(node.identity.peer_address.iter().map(|address| endpoint(LISTENER, address)));
    let features = features(node, image, node.security.config.secures_peers(options.has_open_peer_port()));
    warn_if_replacing(identity, node, image);
    let online = volumes.iter().map(|(version, recovered)| (version.directory_id, recovered));
    report_misplaced(&mut directories, online, image, node.node_id);
    let (mut may_lack, mut unverified, mut lost) = (Vec::new(), Vec::new(), Vec::new());
    for (version, recovered) in volumes {
        let report = directories.iter().find(|report| report.id == version.directory_id);
        let is_here = |partition: &(Uuid, i32)| {
            may_hold(image, version, *partition) || report.is_some_and(|it| it.misplaced.contains(partition))
        };
        if !version.clean {
            may_lack.extend(unsynced(recovered, node.node_id, image).into_iter().filter(is_here));
            unverified.extend(recovered.unverified().map(|key| (key.topic, key.partition)).filter(is_here));
        }
        lost.extend(shared(&version.lost, node.node_id, image).into_iter().filter(is_here));
    }
    if !lost.is_empty() {
        logging::warn!(
            partitions = lost.len(),
            "a repair discarded records of replicated partitions; this broker copies them from other replicas before it \
             leads. A partition that stays leaderless needs an unclean election"
        );
    }
    Registration {
        id: node.node_id,
        cluster_id: image.cluster_id(),
        directory: identity,
        incarnation: node.identity.incarnation,
        start: 0,
        endpoints,
        rack: node.identity.rack.clone(),
        features,
        capacity: node.identity.capacity,
        lost,
        clean: may_lack.is_empty(),
        unsynced: may_lack,
        unverified,
        directories,
        unfenced: false,
    }
}

/// Whether the replica is assigned to this directory, or may be by the time the broker has registered.
fn may_hold(image: &Image, directory: &VersionFile, (topic, partition): (Uuid, i32)) -> bool {
    let (node, id, key) = (directory.node_id, directory.directory_id, PartitionKey { topic, partition });
    image.directory_of(node, &key).is_none_or(|assigned| assigned == id)
        || image.directory_move(node, &key).is_some_and(|moving| moving.target == id)
}

/// Warns when the node registers with another data directory than last time, which may be a mistake.
fn warn_if_replacing(identity: Uuid, node: &NodeState, image: &Image) {
    // With a table of directories, a new identity loses no replicas.
    let known = image.broker(node.node_id).filter(|_| image.directories(node.node_id).is_empty());
    let Some(known) = known.filter(|known| known.directory != identity) else {
        return;
    };
    let sole = image.sole_copies(node.node_id);
    let (node, data_dir, previous_directory_id) =
        (node.node_id, node.data_dirs.home_path.display(), known.directory);
    if sole.is_empty() {
        logging::warn!(
            node, %data_dir, %previous_directory_id,
            "this data directory replaces the one that the node last ran on; no partition depends on that one"
        );
        return;
    }
    let partitions = sole[..sole.len().min(SOLE_COPIES_NAMED_MAX)].join(",");
    logging::warn!(
        node, %data_dir, %previous_directory_id, count = sole.len(), %partitions,
        "this data directory replaces the one that the node last ran on, and these partitions have no other complete \
         copy: they stay offline. If --data-dir or --node-id is wrong or a volume is not mounted, stop this broker \
         and start it on the previous directory"
    );
}

/// The features to register with. A founder of a new cluster also asks for the metadata level to be raised; in an upgraded
/// cluster the operator is reminded to.
fn features(node: &NodeState, image: &Image, has_secured_peers: bool) -> BrokerFeatures {
    // Read again: the control executor writes the level when it founds the cluster.
    let wanted =
        version_file::read_any(&*node.data_dirs.home_disk).ok().flatten().and_then(|file| file.founder_level);
    let wanted = wanted.filter(|level| *level >= LEVEL_FLOOR && image.metadata_level() < LEVEL_FLOOR);
    if (LEVEL_FLOOR..LEVEL_MAX).contains(&image.metadata_level()) {
        logging::warn!(
            metadata_level = image.metadata_level(),
            command = format!("ringlog cluster features --set {METADATA_LEVEL}={LEVEL_MAX}"),
            "the cluster's metadata level is below this version's, so some topic settings or optimizations are \
             unavailable. Raise it once all brokers are upgraded, and before migrating topics; the cluster cannot be \
             rolled back after that"
        );
    }
    BrokerFeatures {
        levels: supported_features(),
        founder_level: wanted,
        // From the same image as in `recover`: followers must find each partition on the shard that has its log.
        hash_base: Sharding::for_start(image, node.node_id, node.shards).stated_hash_base(),
        has_secured_peers,
        serves_peer_offsets: true,
        has_remote_store: node.remote.is_some(),
        has_portable_io: Backend::of(&node.settings.file) == Backend::Portable,
        version: Some(ringlog_platform::version::get().to_owned()),
        ..BrokerFeatures::default()
    }
}

/// Partitions of which a crash may have taken records that were acknowledged. Where the end of a log cannot be read, these may
/// be all that there was of one, so that only the metadata know of it: then it is each that the node holds.
fn unsynced(recovered: &Recovered, node: i32, image: &Image) -> Vec<(Uuid, i32)> {
    if recovered.report.unreadable.iter().all(|file| !file.is_at_end) {
        return recovered.may_lack().map(|key| (key.topic, key.partition)).collect();
    }
    let held = image.partitions().filter(|(_, _, partition)| partition.replicas.contains(&node));
    held.map(|(topic, index, _)| (topic.id, index)).collect()
}

/// Of the partitions of which a repair gave up records, those that have other replicas. Whether one of these may hold more the
/// controller judges when it registers this broker: others may be repaired at the same time.
fn shared(given_up: &[(Uuid, i32)], node: i32, image: &Image) -> Vec<(Uuid, i32)> {
    let has_others = |(topic, index): &(Uuid, i32)| {
        let partition = image.partition(*topic, *index);
        partition.is_some_and(|partition| partition.replicas.iter().any(|replica| *replica != node))
    };
    given_up.iter().copied().filter(has_others).collect()
}

#[cfg(test)]
mod tests;
