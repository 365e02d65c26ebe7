//! Finds the topics in the archives of a cluster whose metadata are lost.
//!
//! Only Raft knew which manifest was committed. Any will do, because a manifest is written after its objects, and these
//! hold only stable records. A missing object counts as expired only below a log start that the store records.
//! Where the manifests fall short, the footers replace them.

use super::Options;
use super::footers::{Described, Footers};
use crate::backup::archives::{Check, Checked, Inventory, is_missing};
use crate::backup::catalog::{Partition, StoreQueue, Topic};
use crate::contract::kafka::TopicPartition;
use crate::contract::{CallId, CallResult, Calls, Failure, Machine};
use ringlog_machine::base::time::Time;
use ringlog_machine::tiered::archive::names::{self, Prefix};

use ringlog_machine::base::limits::PARTITIONS_PER_TOPIC_MAX;
use ringlog_machine::data_plane::import::request::{ImportedTopic, Kind, Source};
use ringlog_machine::tiered::objects::{
    self, ArchiveInfo, Contents, Entry, FormatError, Manifest, ManifestRef, ObjectId, TAIL_BYTES,
};
use ringlog_storage::batch::MAX_BASE_OFFSET;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use uuid::Uuid;

/// An archive does not store its topic's settings. These delete nothing.
const SETTINGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("remote.storage.enable", "true"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
];
const REPLICATION_FACTOR: i16 = 3;
/// Stands for the cluster id and the restore point, which are unknown.
const ORIGIN: &str = "archive";

/// It lacks only the topic id.
pub(super) fn source() -> Source {
    Source { kind: Kind::Restore, cluster_id: ORIGIN.into(), topic_id: Uuid::nil(), point: ORIGIN.into() }
}

#[derive(Default)]
pub(super) struct Salvaged {
    pub topics: Vec<Topic>,
    /// The archive ids, by topic name.
    pub archives: BTreeMap<Arc<str>, Uuid>,
    /// The partitions that are read without a manifest.
    pub objects: BTreeMap<TopicPartition, Vec<Entry>>,
    /// The time of the last upload.
    pub time_ms: i64,
}

struct Root {
    /// `None` if the other fields are derived from footers.
    manifest: Option<ManifestRef>,
    source: objects::Source,
    info: ArchiveInfo,
}

/// The search for a partition's newest manifests, from its highest version down.
#[derive(Default)]
struct Search {
    highest_version: u64,
    /// The unread objects that are small enough, in order.
    candidates: Vec<ObjectId>,
    /// All of one version. Several leaders may have competed for it.
    roots: Vec<Root>,
    is_damaged: bool,
    /// The recorded log start. The first is written after the first manifest.
    log_start: Option<i64>,
}

impl Search {
    /// An object of a version shows that the manifest of the previous version was committed.
    fn has_lost_manifest(&self) -> bool {
        let next_version = self
            .roots
            .first()
            .and_then(|root| root.manifest)
            .map_or(0, |manifest| manifest.id.version.saturating_add(1));
        (self.roots.is_empty() && self.log_start.is_some())
            || next_version < self.highest_version
            || (next_version == self.highest_version && self.is_damaged)
    }
}

enum Phase {
    Listing,
    Searching(StoreQueue),
    /// Reads the footers of partitions without a manifest, for the names of their topics.
    Naming,
    Checking(Box<Check>),
    /// Reads the footers of selected partitions whose manifests fall short.
    Describing(Vec<Checked>),
}

pub(super) struct Salvage {
    phase: Phase,
    inventory: Inventory,
    footers: Footers,
    searches: BTreeMap<Prefix, Search>,
    /// The topics that earlier runs have created. The destination may upload them to the same store.
    copies: BTreeSet<Uuid>,
    found: Salvaged,
}

impl Salvage {
    pub fn start(imports: &[ImportedTopic], options: &Options, calls: &mut Calls) -> Salvage {
        let mut inventory =
            Inventory::new([options.archive.map_or_else(names::all_archives, names::directory)]);
        inventory.advance(calls);
        let copies = imports.iter().filter(|it| it.state.source.point == ORIGIN && options.archive.is_none());
        let (searches, footers, found) = Default::default();
        Salvage {
            phase: Phase::Listing,
            inventory,
            searches,
            footers,
            copies: copies.map(|it| it.id).collect(),
            found,
        }
    }

    /// Returns the selected topics after the last call.
    pub fn reply(
        &mut self,
        now: Time,
        (id, result): (CallId, CallResult),
        options: &Options,
        calls: &mut Calls,
    ) -> Result<Option<Salvaged>, Failure> {
        match &mut self.phase {
            Phase::Listing => self.on_listed(id, result, calls)?,
            Phase::Searching(queue) => on_candidate(queue, &mut self.searches, id, result, calls)?,
            Phase::Checking(check) => check.reply(now, id, result, calls),
            Phase::Naming | Phase::Describing(_) => self.footers.reply(id, result, calls)?,
        }
        if let Phase::Searching(queue) = &mut self.phase
            && queue.is_empty()
        {
            read_next_versions(queue, &mut self.searches, calls);
            if queue.is_empty() {
                let unnamed = self
                    .searches
                    .iter()
                    .filter(|(at, it)| it.roots.is_empty() && at.partition < PARTITIONS_PER_TOPIC_MAX);
                unnamed.for_each(|(prefix, _)| self.footers.read(*prefix, calls));
                self.phase = Phase::Naming;
            }
        }
        if matches!(self.phase, Phase::Naming) && self.footers.is_idle() {
            let mut check = Check::with(self.select(options, calls)?, take(&mut self.inventory));
            check.tick(now, calls);
            self.phase = Phase::Checking(Box::new(check));
        }
        if let Phase::Checking(check) = &mut self.phase
            && let Some(checked) = check.result().transpose()?
        {
            let falls_short = |it: &&Checked| {
                !it.damage.is_empty() || it.manifest.id.version < self.searches[&it.prefix].highest_version
            };
            checked.iter().filter(falls_short).for_each(|it| self.footers.read(it.prefix, calls));
            self.phase = Phase::Describing(checked);
        }
        match &mut self.phase {
            Phase::Describing(checked) if self.footers.is_idle() => {
                let checked = take(checked);
                self.finish(&checked, options, calls).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn on_listed(&mut self, id: CallId, result: CallResult, calls: &mut Calls) -> Result<(), Failure> {
        self.inventory.reply(id, result)?;
        if self.inventory.advance(calls) {
            return Ok(());
        }
        for (prefix, sizes) in &self.inventory.sizes {
            let search = self.searches.entry(*prefix).or_default();
            search.highest_version = sizes.keys().next_back().map_or(0, |id| id.version);
            search.candidates.extend(sizes.iter().filter(|it| *it.1 <= TAIL_BYTES).map(|it| *it.0));
        }
        for (prefix, start) in &self.inventory.starts {
            self.searches.entry(*prefix).or_default().log_start = Some(*start);
        }
        self.footers.sizes.clone_from(&self.inventory.sizes);
        self.phase = Phase::Searching(StoreQueue::default());
        Ok(())
    }

    /// Chooses the newest archive of each selected topic, and returns their manifests.
    fn select(&mut self, options: &Options, calls: &mut Calls) -> Result<Vec<Checked>, Failure> {
        let derive = |(at, it): (&Prefix, &Described)| {
            let info = ArchiveInfo {
                log_start: 0,
                leader_epoch: 0,
                partitions: at.partition + 1,
                written_ms: it.max_timestamp(),
            };
            Some((*at, Root { manifest: None, source: it.source.clone()?, info }))
        };
        let derived: Vec<(Prefix, Root)> = self.footers.described.iter().filter_map(derive).collect();
        let roots = || self.searches.iter().flat_map(|(at, it)| it.roots.iter().map(move |root| (*at, root)));
        let (mut by_name, mut named) = (BTreeMap::<&str, Vec<(Prefix, &Root)>>::new(), BTreeSet::new());
        for (prefix, root) in roots().chain(derived.iter().map(|(at, root)| (*at, root))) {
            named.insert(prefix.archive);
            if options.selection.matches(&root.source.topic) && !self.copies.contains(&root.source.topic_id) {
                by_name.entry(&root.source.topic).or_default().push((prefix, root));
            }
        }
        for (Prefix { archive, .. }, search) in &self.searches {
            if search.has_lost_manifest() && named.insert(*archive) {
                let cause = format!("archive {archive} has no readable manifest");
                if options.selection.is_all() && !options.allow_partial {
                    return Err(Failure::new(cause, "--allow-partial or --topic restores the other topics"));
                }
                calls.warn(format!("{cause}, so its topic is not restored"));
            }
        }
        let unmatched = options.selection.unmatched(by_name.keys().copied());
        if unmatched.is_some() || by_name.is_empty() {
            let of = unmatched.map(|pattern| format!(" of topic `{pattern}`")).unwrap_or_default();
            let fix = "the URL must be the ringlog.remote.url of the cluster that had the topic";
            return Err(Failure::new(format!("the store has no archive{of}"), fix));
        }
        let mut manifests = Vec::new();
        for (name, mut roots) in by_name {
            let all: BTreeSet<Uuid> = roots.iter().map(|(at, _)| at.archive).collect();
            let dated: BTreeSet<Uuid> =
                roots.iter().filter(|(_, root)| root.manifest.is_some()).map(|(at, _)| at.archive).collect();
            if all.len() > 1 && dated != all {
                return Err(Failure::new(
                    format!("topic {name} has the archives {all:?}, and no manifest shows which is newest"),
                    "select one with --archive",
                ));
            }
            let (Prefix { archive, .. }, newest) = *roots
                .iter()
                .max_by_key(|(_, root)| (root.manifest.is_some(), root.info.written_ms))
                .expect("a root names the topic");
            let others = roots.extract_if(.., |(at, _)| at.archive != archive).map(|(at, _)| at.archive);
            for other in others.collect::<BTreeSet<_>>() {
                calls.warn(format!(
                    "topic {name} also has an older archive (select it with --archive {other})"
                ));
            }
            let count = roots.iter().map(|(_, root)| root.info.partitions).fold(0, i32::max);
            if roots.iter().all(|(_, root)| root.manifest.is_none()) {
                calls.warn(format!(
                    "topic {name} has no manifest, and may have had more partitions than {count}"
                ));
            }
            self.found.time_ms = self.found.time_ms.max(newest.info.written_ms);
            self.found.archives.insert(name.into(), archive);
            self.found.topics.push(Topic {
                name: name.to_owned(),
                id: newest.source.topic_id,
                replication_factor: REPLICATION_FACTOR,
                settings: SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
                partitions: vec![Partition::default(); count as usize],
                ..Topic::default()
            });
            manifests.extend(roots.iter().filter_map(|(prefix, Root { manifest, info, .. })| {
                let manifest = (*manifest)?;
                let recorded = self.searches[prefix].log_start.unwrap_or(0);
                let start = info.log_start.max(recorded).clamp(manifest.start, manifest.end);
                Some(Checked::new(*prefix, newest.source.topic_id, manifest, start))
            }));
        }
        Ok(manifests)
    }

    fn finish(
        &mut self,
        checked: &[Checked],
        options: &Options,
        calls: &mut Calls,
    ) -> Result<Salvaged, Failure> {
        let by_prefix: BTreeMap<_, _> =
            checked.chunk_by(|one, other| one.prefix == other.prefix).map(|it| (it[0].prefix, it)).collect();
        for Topic { name, partitions, .. } in &mut self.found.topics {
            let archive = self.found.archives[name.as_str()];
            for (partition, stored) in (0..).zip(partitions) {
                let prefix = Prefix { archive, partition };
                let Some(search) = self.searches.get(&prefix) else { continue };
                let rivals = by_prefix.get(&prefix).into_iter().flat_map(|it| it.iter().map(readable));
                let best = rivals.max_by_key(|(it, problem)| (problem.is_none(), it.start < it.end, it.end));
                let (found, problem) = best.unwrap_or_default();
                let leader_epoch = search.roots.iter().map(|root| root.info.leader_epoch).fold(0, i32::max);
                *stored = Partition { leader_epoch, ..found };
                let lost = || format!("the newest manifest in {prefix} is missing or damaged");
                let mut problem = problem.or_else(|| search.has_lost_manifest().then(lost));
                let start = search
                    .roots
                    .iter()
                    .map(|root| root.info.log_start)
                    .chain(search.log_start)
                    .fold(0, i64::max);
                if let Some((objects, is_whole)) =
                    self.footers.described.get(&prefix).and_then(|it| it.longest(start))
                {
                    let derived = partition_of(&objects, start, leader_epoch);
                    let is_newest = objects.last().is_some_and(|it| it.id.version >= search.highest_version);
                    let is_whole = is_whole
                        && (is_newest || !search.has_lost_manifest())
                        && search.roots.iter().flat_map(|root| root.manifest).all(|it| it.end <= derived.end);
                    let is_longer = derived.end - derived.start > stored.end - stored.start;
                    if is_whole || (is_longer && (problem.is_some() || search.roots.is_empty())) {
                        problem = (!is_whole).then(|| problem.unwrap_or_else(lost));
                        calls.warn(format!("partition {name}-{partition} has no current manifest; its objects end at offset {}", derived.end));
                        *stored = derived;
                        self.found
                            .objects
                            .insert(TopicPartition { topic: name.as_str().into(), partition }, objects);
                    }
                }
                let Some(problem) = problem else { continue };
                let cause = format!("partition {name}-{partition}: {problem}");
                let intact = format!("{} offsets from {}", stored.end - stored.start, stored.start);
                if !options.allow_partial {
                    return Err(Failure::new(cause, &format!("--allow-partial restores {intact}")));
                }
                calls.warn(format!("{cause}; restoring only {intact}"));
            }
        }
        Ok(take(&mut self.found))
    }
}

fn partition_of(objects: &[Entry], log_start: i64, leader_epoch: i32) -> Partition {
    Partition {
        start: objects[0].offsets.start.max(log_start),
        end: objects[objects.len() - 1].offsets.end,
        bytes: objects.iter().map(|it| it.record_bytes).fold(0, u64::saturating_add),
        leader_epoch: objects.iter().map(|it| it.last_epoch).fold(leader_epoch, i32::max),
        ..Partition::default()
    }
}

fn read_next_versions(queue: &mut StoreQueue, searches: &mut BTreeMap<Prefix, Search>, calls: &mut Calls) {
    for (prefix, search) in searches.iter_mut().filter(|(_, search)| search.roots.is_empty()) {
        let version = search.candidates.last().map(|id| id.version);
        while let Some(id) = search.candidates.pop_if(|id| Some(id.version) == version) {
            queue.get(0, prefix.name(id), calls);
        }
    }
}

fn on_candidate(
    queue: &mut StoreQueue,
    searches: &mut BTreeMap<Prefix, Search>,
    id: CallId,
    result: CallResult,
    calls: &mut Calls,
) -> Result<(), Failure> {
    // A stale listing has names that are gone, and those are not decoded.
    is_missing(&result)?;
    let mut rejected = None;
    let read = queue.reply(id, result, calls, &mut |_, name, bytes| {
        let (prefix, id) = names::parse(name).expect("the name was made from a prefix");
        let root = decode_root(prefix, id, bytes).inspect_err(|error| rejected = Some((prefix, *error)))?;
        searches.entry(prefix).or_default().roots.extend(root);
        Ok(())
    });
    match (read, rejected) {
        (Err(failure), Some((_, FormatError::Newer(_)))) => return Err(failure),
        (Err(_), Some((prefix, _))) => searches.entry(prefix).or_default().is_damaged = true,
        _ => {}
    }
    Ok(())
}

fn decode_root(prefix: Prefix, id: ObjectId, bytes: &[u8]) -> Result<Option<Root>, FormatError> {
    let Contents::Root(manifest, Manifest { source, .. }, info) =
        Contents::decode(id, bytes.len() as u64, bytes)?
    else {
        return Ok(None);
    };
    let has_partition = prefix.partition < info.partitions && info.partitions <= PARTITIONS_PER_TOPIC_MAX;
    if !has_partition || manifest.end > MAX_BASE_OFFSET {
        return Err(FormatError::Damaged("its partition is invalid"));
    }
    Ok(Some(Root { manifest: Some(manifest), source, info }))
}

/// The longest range without damage, and the first damage. A copy cannot skip a hole,
/// which may have held an abort marker.
fn readable(checked: &Checked) -> (Partition, Option<String>) {
    let (mut from, mut ranges) = (checked.start, Vec::new());
    let problem = checked.damage.first().map(|damage| damage.message.clone());
    for damage in &checked.damage {
        ranges.push((from, damage.offsets.start));
        from = damage.offsets.end;
    }
    ranges.push((from, checked.manifest.end));
    let (start, end) = ranges.into_iter().max_by_key(|(start, end)| end - start).unwrap_or_default();
    let share = (end - start) as f64 / (checked.manifest.end - checked.start).max(1) as f64;
    let (manifest, bytes) = (Some(checked.manifest), (checked.bytes as f64 * share) as u64);
    (Partition { start, end, manifest, bytes, ..Partition::default() }, problem)
}
