//! Reads the state of both clusters, in stages. A transient error starts the survey over, with fresh metadata.

use super::fanout::Fanout;
use super::view::{Offsets, TopicSettings, View};
use super::{is_transient, refused, unexpected_reply};
use crate::contract::kafka::{
    ConfigEntry, GroupOffset, ListOffsets, Metadata, PerPartition, Position, Resource, TopicPartition,
};
use crate::contract::{
    Call, CallError, CallId, CallResult, Calls, Cluster, Failure, Reply, Request, RetryTimer, Selection,
};
use crate::sink::Group;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::import::request::{DescribeImports, Described, Kind, Phase};
use std::collections::{BTreeMap, BTreeSet};

const RESOURCES_MAX: usize = 200;
const PARTITIONS_MAX: usize = 2_000;

/// A stage begins when the previous one has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Topics(Cluster),
    /// After `Topics`, so that a new mirror is not taken for an ordinary topic.
    Mirrors {
        with_checkpoints: bool,
    },
    /// Counts those of the destination.
    Brokers,
    Settings(Cluster),
    /// The destination comes first, so that it is ahead only after a truncation.
    Offsets(Cluster),
    Groups,
    Members,
    /// Reads the offsets of the groups without members again, which includes the last member's final commit.
    StableOffsets,
    GroupSettings,
    Quotas,
    /// ACLs and roles. With `only_if_copied`, they are read only if `Mirrors` has found marks.
    Access {
        cluster: Cluster,
        only_if_copied: bool,
    },
}

/// The stages that compare ACLs and roles. They follow `Topics`, so that no topic is newer than the ACLs.
pub(super) fn access_stages(only_if_copied: bool) -> [Stage; 2] {
    [Cluster::Destination, Cluster::Source].map(|cluster| Stage::Access { cluster, only_if_copied })
}

/// The stages for the state and the lag of each topic.
pub(super) const STATUS: [Stage; 5] = [
    Stage::Topics(Cluster::Source),
    Stage::Topics(Cluster::Destination),
    Stage::Mirrors { with_checkpoints: true },
    Stage::Offsets(Cluster::Destination),
    Stage::Offsets(Cluster::Source),
];

/// What a call is about, beyond its stage.
enum Tag {
    Stage,
    Names(Vec<String>),
    Offsets(Position, Vec<(TopicPartition, i32)>),
    Group { name: String, is_share: bool },
}

pub(super) struct Survey {
    selection: Selection,
    stages: Vec<Stage>,
    /// Whether a topic or group that cannot be read only adds a warning.
    is_lenient: bool,
    current: usize,
    fanout: Fanout<Tag>,
    backoff: RetryTimer,
    view: View,
}

impl Survey {
    /// Begins at `due_ms`. The first stage is [`Stage::Topics`].
    pub fn start(selection: &Selection, stages: Vec<Stage>, due_ms: u64, calls: &mut Calls) -> Box<Survey> {
        let (selection, fanout, backoff) = (selection.clone(), Fanout::default(), RetryTimer::default());
        let view = View::default();
        let mut survey =
            Box::new(Survey { selection, stages, is_lenient: false, current: 0, fanout, backoff, view });
        survey.restart(due_ms, calls);
        survey
    }

    pub fn lenient(mut self: Box<Survey>, is_lenient: bool) -> Box<Survey> {
        self.is_lenient = is_lenient;
        self
    }

    pub fn owns(&self, id: CallId) -> bool {
        self.fanout.owns(id)
    }

    /// Returns the outcome after the last call. Ignores the calls of others.
    pub fn reply(
        &mut self,
        now: Time,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<Option<View>, Failure> {
        let Some(tag) = self.fanout.complete(id) else { return Ok(None) };
        if self.current == 0 {
            self.view.wall_ms = now.wall_ms;
        }
        let mut outcome =
            result.and_then(|reply| self.accept(&tag, reply)).or_else(|error| self.tolerate(tag, error));
        while outcome.is_ok() && self.fanout.is_idle() {
            self.current += 1;
            if self.current == self.stages.len() {
                return Ok(Some(std::mem::take(&mut self.view)));
            }
            outcome = self.begin_stage();
        }
        match outcome {
            Ok(()) => self.fanout.send_with(|call| calls.send(call)),
            Err(error) => {
                let due_ms =
                    self.backoff.fail(now, calls.retry_timeout_ms()).filter(|_| is_transient(&error));
                self.restart(due_ms.ok_or_else(|| self.failure(&error))?, calls);
            }
        }
        Ok(None)
    }

    fn restart(&mut self, due_ms: u64, calls: &mut Calls) {
        (self.current, self.fanout, self.view) = (0, Fanout::default(), View::default());
        self.begin_stage().expect("the first stage needs no leaders");
        self.fanout.send_with(|call| calls.send_at(due_ms, call));
    }

    fn failure(&self, error: &CallError) -> Failure {
        let (cluster, what) = match self.stages[self.current] {
            Stage::Topics(cluster) => (cluster, "topics"),
            Stage::Mirrors { .. } => (Cluster::Destination, "imports"),
            Stage::Brokers => (Cluster::Destination, "brokers"),
            Stage::Settings(cluster) => (cluster, "topic settings"),
            Stage::Offsets(cluster) => (cluster, "offsets"),
            Stage::Groups | Stage::Members | Stage::StableOffsets => (Cluster::Source, "groups"),
            Stage::GroupSettings => (Cluster::Source, "group settings"),
            Stage::Quotas => (Cluster::Source, "quotas"),
            Stage::Access { cluster, .. } => (cluster, "ACLs and roles"),
        };
        let side = if cluster == Cluster::Source { "source" } else { "destination" };
        let failure = Failure::of_call(&format!("read the {what} of the {side}"), error);
        match error.code() {
            Some(code) if code.name().ends_with("AUTHORIZATION_FAILED") => {
                Failure::new(failure, "docs/operating/migrating.md lists the required permissions")
            }
            _ => failure,
        }
    }

    fn tolerate(&mut self, tag: Tag, error: CallError) -> Result<(), CallError> {
        match (self.stages[self.current], tag, error.code()) {
            (_, Tag::Group { name, .. }, Some(ErrorCode::UNSTABLE_OFFSET_COMMIT)) => {
                self.view.active_groups.insert(name);
            }
            (_, Tag::Group { .. }, Some(ErrorCode::GROUP_ID_NOT_FOUND)) => {}
            // An old broker's refusal can be malformed, because it does not know the resource type.
            (
                Stage::GroupSettings,
                _,
                None | Some(ErrorCode::INVALID_REQUEST | ErrorCode::UNSUPPORTED_VERSION),
            ) if !error.is_retriable() => {
                self.view.lacks_group_settings = true;
            }
            (Stage::Settings(_) | Stage::Groups | Stage::GroupSettings | Stage::Quotas, ..)
                if self.is_lenient =>
            {
                self.view.warnings.push(self.failure(&error).0);
            }
            (Stage::Access { .. }, ..) if self.is_lenient && !error.is_retriable() => {
                self.view.warnings.push(self.failure(&error).0);
            }
            _ => return Err(error),
        }
        Ok(())
    }

    fn begin_stage(&mut self) -> Result<(), CallError> {
        let (view, fanout) = (&self.view, &mut self.fanout);
        match self.stages[self.current] {
            Stage::Topics(cluster) => {
                fanout.push(Tag::Stage, Call::Cluster(cluster, Request::Metadata { topics: None }))
            }
            Stage::Mirrors { with_checkpoints } => {
                let compares_access = self.stages.iter().any(|it| matches!(it, Stage::Access { .. }));
                let marks_of = view.cluster_id.clone().filter(|_| compares_access);
                let request = DescribeImports { with_checkpoints, marks_of, ..DescribeImports::default() };
                fanout.push(Tag::Stage, Call::destination(Request::DescribeImports(request)));
            }
            Stage::Brokers => fanout.push(Tag::Stage, Call::destination(Request::CountBrokers)),
            Stage::Settings(cluster) => {
                let topics = view.topics.iter().filter(|(_, topic)| match cluster {
                    Cluster::Source => topic.source.is_some(),
                    Cluster::Destination => topic.mirror.is_some() && !topic.is_sealed(),
                });
                let names: Vec<_> = topics.map(|(name, _)| name.to_string()).collect();
                self.describe_settings(cluster, &names, Resource::Topic);
            }
            Stage::GroupSettings => {
                fanout.push(Tag::Stage, Call::source(Request::ListConfiguredGroups));
                let without_offsets =
                    view.listed_groups.iter().filter(|(_, has_offsets)| !**has_offsets).map(|(name, _)| name);
                let names: Vec<_> = view.groups.keys().chain(without_offsets).cloned().collect();
                self.describe_settings(Cluster::Source, &names, Resource::Group);
            }
            Stage::Offsets(cluster) => self.list_offsets(cluster)?,
            Stage::Groups => {
                for &node in &view.source_brokers {
                    fanout.push(Tag::Stage, Call::source(Request::ListGroups { node }));
                }
            }
            Stage::Members => {
                for Group { name, is_share, .. } in view.groups.values() {
                    let tag = Tag::Group { name: name.clone(), is_share: *is_share };
                    fanout.push(tag, Call::source(Request::CountMembers { group: name.clone() }));
                }
            }
            Stage::StableOffsets if view.hides_groups => {
                return Err(refused_for(ErrorCode::LEADER_NOT_AVAILABLE, &OFFSETS_TOPIC));
            }
            Stage::StableOffsets => {
                for group in view.groups.values().filter(|it| !view.active_groups.contains(&it.name)) {
                    fetch_offsets(fanout, group.name.clone(), group.is_share, true);
                }
            }
            Stage::Quotas => fanout.push(Tag::Stage, Call::source(Request::DescribeQuotas)),
            Stage::Access { cluster, only_if_copied } => {
                if !only_if_copied || view.access_marks.as_ref().is_some_and(|marks| !marks.is_empty()) {
                    fanout.push(Tag::Stage, Call::Cluster(cluster, Request::DescribeAccess));
                }
            }
        }
        Ok(())
    }

    fn describe_settings(&mut self, cluster: Cluster, names: &[String], resource: fn(String) -> Resource) {
        for names in names.chunks(RESOURCES_MAX) {
            let request = Request::DescribeConfigs(names.iter().cloned().map(resource).collect());
            self.fanout.push(Tag::Names(names.to_vec()), Call::Cluster(cluster, request));
        }
    }

    fn list_offsets(&mut self, cluster: Cluster) -> Result<(), CallError> {
        let mut by_leader = BTreeMap::<i32, Vec<_>>::new();
        for (name, topic) in &mut self.view.topics {
            let mirrored = topic.mirror.as_ref().map_or(0, |mirror| mirror.partitions as usize);
            let original = topic.original().map(|source| source.partitions.len().max(mirrored).max(1));
            topic.offsets.resize(original.unwrap_or(mirrored), Offsets::default());
            let (metadata, count) = match cluster {
                Cluster::Source => (&topic.source, original.unwrap_or(0)),
                Cluster::Destination if topic.is_sealed() => {
                    // The log continues with markers and new records.
                    for index in 0..mirrored {
                        topic.offsets[index].copied =
                            topic.checkpoint(index as i32).map_or(0, |it| it.offset.max(0));
                    }
                    continue;
                }
                Cluster::Destination => (&topic.destination, mirrored),
            };
            for index in 0..count {
                let at = TopicPartition { topic: name.clone(), partition: index as i32 };
                let partition = metadata.as_ref().and_then(|it| it.partitions.get(index));
                let leader = partition.and_then(|it| Some((it.leader?, it.leader_epoch)));
                let (node, epoch) =
                    leader.ok_or_else(|| refused_for(ErrorCode::LEADER_NOT_AVAILABLE, &at))?;
                by_leader.entry(node).or_default().push((at, epoch));
            }
        }
        let positions: &[Position] = match cluster {
            Cluster::Source => &[Position::LogStart, Position::HighWatermark, Position::LastStable],
            Cluster::Destination => &[Position::HighWatermark],
        };
        for &position in positions {
            for (&node, partitions) in &by_leader {
                for partitions in partitions.chunks(PARTITIONS_MAX).map(<[_]>::to_vec) {
                    let tag = Tag::Offsets(position, partitions.clone());
                    let request = ListOffsets { position, partitions };
                    self.fanout.push(tag, Call::Cluster(cluster, Request::ListOffsets { node, request }));
                }
            }
        }
        Ok(())
    }

    fn accept(&mut self, tag: &Tag, reply: Reply) -> Result<(), CallError> {
        let view = &mut self.view;
        let skipped = |entry| format!("not copied, because Ringlog does not support it: {entry}");
        match (self.stages[self.current], tag, reply) {
            (Stage::Topics(cluster), _, Reply::Metadata(metadata)) => self.on_topics(cluster, metadata)?,
            (Stage::Mirrors { with_checkpoints }, _, Reply::Imports(page)) => {
                self.on_mirrors(page, with_checkpoints)
            }
            (_, _, Reply::Brokers(count)) => view.destination.brokers = count,
            (stage, Tag::Names(names), Reply::Configs(results)) => {
                for (name, result) in names.iter().zip(results) {
                    match result {
                        Ok(entries) => self.on_settings(stage, name, entries),
                        Err(error) => self.tolerate(Tag::Stage, refused_for(error.code, name))?,
                    }
                }
            }
            (Stage::Offsets(cluster), Tag::Offsets(position, partitions), Reply::Offsets(results)) => {
                self.on_offsets(cluster, *position, partitions, results)?;
            }
            (Stage::GroupSettings, _, Reply::Groups(groups)) => {
                let names = groups.into_iter().map(|group| group.name);
                let names: Vec<_> = names.filter(|name| !view.listed_groups.contains_key(name)).collect();
                self.describe_settings(Cluster::Source, &names, Resource::Group);
            }
            (_, _, Reply::Groups(groups)) => {
                for group in groups {
                    fetch_offsets(&mut self.fanout, group.name, group.protocol_type == "share", false);
                }
            }
            (_, Tag::Group { name, is_share }, Reply::GroupOffsets(mut offsets)) => {
                if *is_share {
                    add_unread_partitions(view, &mut offsets);
                }
                view.listed_groups.insert(name.clone(), offsets.iter().any(|it| it.offset >= 0));
                offsets.retain(|it| {
                    it.offset >= 0 && view.topics.get(&it.at.topic).is_some_and(|it| !it.is_open())
                });
                offsets.sort_by(|one, other| one.at.cmp(&other.at));
                if !offsets.is_empty() {
                    view.groups
                        .insert(name.clone(), Group { name: name.clone(), is_share: *is_share, offsets });
                }
            }
            (_, Tag::Group { name, .. }, Reply::Members(count)) => {
                view.active_groups.extend((count > 0).then(|| name.clone()))
            }
            (Stage::Access { cluster: Cluster::Source, .. }, _, Reply::Access(mut access)) => {
                view.warnings.extend(access.unsupported.drain(..).map(skipped));
                view.source_access = Some(*access);
            }
            (_, _, Reply::Access(access)) => view.destination_access = Some(*access),
            (_, _, Reply::Quotas { quotas, unsupported }) => {
                view.quotas = Some(quotas);
                view.warnings.extend(unsupported.into_iter().map(skipped));
            }
            _ => return Err(unexpected_reply()),
        }
        Ok(())
    }

    fn on_topics(&mut self, cluster: Cluster, metadata: Metadata) -> Result<(), CallError> {
        // A broker that has just started knows neither brokers nor topics.
        if metadata.brokers.is_empty() {
            return Err(refused(ErrorCode::LEADER_NOT_AVAILABLE));
        }
        let view = &mut self.view;
        if cluster == Cluster::Source
            && let Some(offsets) = metadata.topics.iter().find(|it| it.name == OFFSETS_TOPIC)
        {
            view.hides_groups = offsets
                .partitions
                .iter()
                .any(|it| it.leader.is_none_or(|node| !metadata.brokers.contains(&node)));
        }
        for found in
            metadata.topics.into_iter().filter(|it| !it.is_internal && self.selection.matches(&it.name))
        {
            let topic = view.topics.entry(found.name.as_str().into()).or_default();
            let side = if cluster == Cluster::Source { &mut topic.source } else { &mut topic.destination };
            *side = Some(found);
        }
        if cluster == Cluster::Source {
            (view.cluster_id, view.source_brokers) = (Some(metadata.cluster_id), metadata.brokers);
        }
        Ok(())
    }

    fn on_mirrors(&mut self, page: Described, with_checkpoints: bool) {
        self.view.destination.can_tier = page.can_tier;
        self.view.access_marks = self.view.access_marks.take().or(page.access_marks);
        for mirror in page.topics {
            let source = &mirror.state.source;
            let is_ours = self.view.cluster_id.as_ref().is_none_or(|id| *id == source.cluster_id);
            self.view.has_cutover |=
                source.kind == Kind::Mirror && is_ours && mirror.state.phase == Phase::Open;
            if source.kind == Kind::Mirror && is_ours && self.selection.matches(&mirror.name) {
                let topic = self.view.topics.entry(mirror.name.as_str().into()).or_default();
                topic.mirror = Some(mirror);
            }
        }
        if page.next.is_some() {
            let request =
                DescribeImports { after: page.next, with_checkpoints, ..DescribeImports::default() };
            self.fanout.push(Tag::Stage, Call::destination(Request::DescribeImports(request)));
        } else {
            self.view.topics.retain(|_, topic| topic.source.is_some() || topic.mirror.is_some());
        }
    }

    fn on_settings(&mut self, stage: Stage, name: &str, entries: Vec<ConfigEntry>) {
        let (mut own, mut inherited) = (Settings::new(), Settings::new());
        for entry in entries {
            if entry.is_own {
                own.insert(entry.name, entry.value);
            } else if stage == Stage::Settings(Cluster::Source) {
                inherited.insert(entry.name, entry.value);
            }
        }
        match (stage, self.view.topics.get_mut(name)) {
            (Stage::Settings(Cluster::Source), Some(topic)) => {
                topic.source_settings = Some(TopicSettings { own, inherited })
            }
            (Stage::Settings(_), Some(topic)) => topic.destination_settings = Some(own),
            _ => drop(self.view.group_settings.insert(name.to_owned(), own)),
        }
    }

    fn on_offsets(
        &mut self,
        cluster: Cluster,
        position: Position,
        partitions: &[(TopicPartition, i32)],
        results: PerPartition<i64>,
    ) -> Result<(), CallError> {
        for ((at, _), result) in partitions.iter().zip(results) {
            let topic = self.view.topics.get_mut(&at.topic).expect("the request came from this view");
            let offsets = &mut topic.offsets[at.partition as usize];
            let field = match (cluster, position) {
                (Cluster::Destination, _) => &mut offsets.copied,
                (_, Position::LogStart) => &mut offsets.start,
                (_, Position::LastStable) => &mut offsets.stable,
                (_, Position::HighWatermark) => &mut offsets.end,
            };
            let known =
                result.and_then(|it| if it < 0 { Err(ErrorCode::OFFSET_NOT_AVAILABLE) } else { Ok(it) });
            *field = known.map_err(|code| refused_for(code, at))?;
        }
        Ok(())
    }
}

fn fetch_offsets(fanout: &mut Fanout<Tag>, name: String, is_share: bool, require_stable: bool) {
    let request = Request::FetchOffsets { group: name.clone(), is_share, require_stable };
    fanout.push(Tag::Group { name, is_share }, Call::source(request));
}

/// A share group reads the partitions that were added to a topic from their start. The source has no state for them until a
/// member returns, and in the destination all partitions are equally old.
fn add_unread_partitions(view: &View, offsets: &mut Vec<GroupOffset>) {
    let known: BTreeSet<TopicPartition> = offsets.iter().map(|it| it.at.clone()).collect();
    for topic in known.iter().map(|at| &at.topic).collect::<BTreeSet<_>>() {
        let count =
            view.topics.get(topic).and_then(|it| it.source.as_ref()).map_or(0, |it| it.partitions.len());
        let all = (0..count as i32).map(|partition| TopicPartition { topic: topic.clone(), partition });
        offsets.extend(all.filter(|at| !known.contains(at)).map(GroupOffset::from_start));
    }
}

fn refused_for(code: ErrorCode, name: &dyn std::fmt::Display) -> CallError {
    CallError::Refused(ApiError::new(code, name.to_string()))
}
