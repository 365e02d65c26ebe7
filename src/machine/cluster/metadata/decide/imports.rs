//! AlterImports, and the report of a backup.

#[cfg(test)]
mod tests;

use super::settings::invalid_request;
use super::{Context, create, delete, partitions, repeated, settings};
use crate::base::error::ErrorCode;
use crate::base::topics::is_internal;
use crate::cluster::metadata::command::{
    AlterOp, ApiError, ConfigResource, GivenSettings, MorePartitions, NewTopic, SettingChange, TopicRef,
};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::{Partition, Record, Topic, TransferRecord};
use crate::data_plane::import::request::{
    CHECKPOINTS_MAX, Change, Changed, ImportState, MARKS_MAX, Phase, Progress, Run, Source, TEXT_BYTES_MAX,
    TOPICS_MAX,
};
use uuid::Uuid;

/// The highest leader epoch of a source. It leaves as many for the destination's elections.
const SOURCE_EPOCH_MAX: i32 = 1 << 30;
/// The most marks of all sources together: enough to replace the most ACLs and roles that a cluster holds.
const STORED_MARKS_MAX: usize = 250_000;

type Results = Vec<Result<Run, ApiError>>;

pub(super) fn alter(
    image: &Image,
    context: &mut Context<'_>,
    change: &Change,
    records: &mut Vec<Record>,
) -> Changed {
    image.check_import_change_level(change)?;
    check_limits(change)?;
    let results: Results = match change {
        Change::Create { topics, .. } => create(image, context, topics, records)?,
        Change::BeginRun(ids) => ids.iter().map(|id| next_run(image, *id, Phase::Copying, records)).collect(),
        Change::Stop(ids) => ids.iter().map(|id| next_run(image, *id, Phase::Stopped, records)).collect(),
        Change::AddPartitions(topics) => add_partitions(image, context, topics, records),
        Change::Configure(topics) => configure(image, context, topics, records),
        Change::Save(topics) => {
            topics.iter().map(|(run, progress)| save(image, *run, progress, records)).collect()
        }
        Change::Seal(runs) => runs.iter().map(|run| seal(image, *run, records)).collect(),
        Change::Open(topics) => {
            topics.iter().map(|(run, epoch)| open(image, *run, *epoch, records)).collect()
        }
        Change::Delete(runs) => delegate(
            image,
            runs.iter().map(|run| (*run, ())),
            |topic, ()| Some(TopicRef { name: None, id: Some(topic.id) }),
            |topics| {
                delete::delete_topics(image, context, topics, records)
                    .into_iter()
                    .map(|it| it.result)
                    .collect()
            },
        ),
        Change::MarkAccess { cluster_id, marks, exists } => {
            mark_access(image, cluster_id, marks, *exists, records).map(|()| Vec::new())?
        }
    };
    if is_atomic(change)
        && let Some(Err(error)) = results.iter().find(|result| result.is_err())
    {
        records.clear();
        return Err(error.clone());
    }
    Ok(results)
}

fn is_atomic(change: &Change) -> bool {
    matches!(change, Change::Seal(_) | Change::Open(_))
}

fn check_limits(change: &Change) -> Result<(), ApiError> {
    let ids = change.topic_ids();
    if !repeated(ids.iter()).is_empty() {
        return Err(invalid_request("Duplicate topic id."));
    }
    let (topics, checkpoints, text_bytes) = match change {
        Change::Create { topics, .. } => {
            let texts = topics.iter().flat_map(|(_, source)| [&source.cluster_id, &source.point]);
            (topics.len(), 0, texts.map(String::len).max())
        }
        Change::Save(topics) => {
            let texts = topics.iter().flat_map(|(_, progress)| &progress.halted);
            let checkpoints = topics.iter().map(|(_, progress)| progress.checkpoints.len()).sum();
            (topics.len(), checkpoints, texts.map(String::len).max())
        }
        Change::MarkAccess { cluster_id, .. } => (0, 0, Some(cluster_id.len())),
        _ => (ids.len(), 0, None),
    };
    let limit = if topics > TOPICS_MAX && !is_atomic(change) {
        format!("{TOPICS_MAX} topics")
    } else if checkpoints > CHECKPOINTS_MAX {
        format!("{CHECKPOINTS_MAX} checkpoints")
    } else if matches!(change, Change::MarkAccess { marks, .. } if marks.len() > MARKS_MAX) {
        format!("{MARKS_MAX} marks")
    } else if text_bytes > Some(TEXT_BYTES_MAX) {
        format!("{TEXT_BYTES_MAX} bytes in each text")
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, format!("A change of imports has at most {limit}.")))
}

fn store(topic: Uuid, state: ImportState, records: &mut Vec<Record>) -> Run {
    let run = state.run;
    records.push(Record::Transfer(TransferRecord::Import { topic, state }));
    Run { topic, run }
}

fn create(
    image: &Image,
    context: &mut Context<'_>,
    topics: &[(NewTopic, Source)],
    records: &mut Vec<Record>,
) -> Changed {
    // A coordinator would replay the records as its own state.
    if let Some((topic, _)) = topics.iter().find(|(topic, _)| is_internal(&topic.name)) {
        let message = format!("The internal topic {} cannot be imported.", topic.name);
        return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
    }
    let (topics, sources): (Vec<_>, Vec<_>) = topics.iter().cloned().unzip();
    let created = create::create_topics(image, context, &topics, records).into_iter().zip(sources);
    let results = created.map(|((_, created), source)| {
        Ok(store(created?.id, ImportState { source, run: 1, phase: Phase::Copying, halted: None }, records))
    });
    Ok(results.collect())
}

fn next_run(image: &Image, topic: Uuid, phase: Phase, records: &mut Vec<Record>) -> Result<Run, ApiError> {
    let state = image.import_or_error(topic)?;
    if phase == Phase::Stopped && state.phase >= Phase::Stopped {
        return Ok(Run { topic, run: state.run });
    }
    state.check(state.run, ..Phase::Sealed)?;
    let run =
        state.run.checked_add(1).ok_or_else(|| invalid_request("The import has used all run numbers."))?;
    Ok(store(topic, ImportState { run, phase, ..state.clone() }, records))
}

/// Decides with an ordinary command. `plan` returns that command's item for a topic, unless nothing needs to change.
fn delegate<T, I>(
    image: &Image,
    topics: impl Iterator<Item = (Run, T)>,
    plan: impl Fn(&Topic, T) -> Option<I>,
    decide: impl FnOnce(&[I]) -> Vec<Result<(), ApiError>>,
) -> Results {
    let (mut results, mut items, mut positions) = (Results::new(), Vec::new(), Vec::new());
    for (run, argument) in topics {
        let checked = image.import_or_error(run.topic).and_then(|state| state.check(run.run, ..Phase::Open));
        if let Some(item) =
            image.topic(run.topic).filter(|_| checked.is_ok()).and_then(|topic| plan(topic, argument))
        {
            items.push(item);
            positions.push(results.len());
        }
        results.push(checked.map(|()| run));
    }
    for (at, result) in positions.into_iter().zip(decide(&items)) {
        if let Err(error) = result {
            results[at] = Err(error);
        }
    }
    results
}

fn add_partitions(
    image: &Image,
    context: &Context<'_>,
    topics: &[(Run, i32)],
    records: &mut Vec<Record>,
) -> Results {
    let plan = |topic: &Topic, count: i32| {
        (count > topic.partitions.len() as i32).then(|| MorePartitions {
            name: topic.name.to_string(),
            count,
            assignments: None,
        })
    };
    delegate(image, topics.iter().copied(), plan, |more| {
        partitions::create_partitions(image, context, more, records)
            .into_iter()
            .map(|(_, result)| result)
            .collect()
    })
}

fn configure(
    image: &Image,
    context: &Context<'_>,
    topics: &[(Run, GivenSettings)],
    records: &mut Vec<Record>,
) -> Results {
    let plan = |topic: &Topic, given: GivenSettings| {
        let changes = given.into_iter().map(|(name, value)| {
            let op = if value.is_some() { AlterOp::Set } else { AlterOp::Delete };
            SettingChange { name, op, value }
        });
        Some((ConfigResource::Topic(topic.name.to_string()), changes.collect::<Vec<_>>()))
    };
    delegate(image, topics.iter().cloned(), plan, |changes| {
        settings::change(image, context, changes, records).into_iter().map(|(_, result)| result).collect()
    })
}

fn save(image: &Image, run: Run, progress: &Progress, records: &mut Vec<Record>) -> Result<Run, ApiError> {
    let (topic, Progress { checkpoints, halted }) = (run.topic, progress.clone());
    let state = image.import_or_error(topic)?;
    state.check(run.run, ..Phase::Open)?;
    if let Some((index, _)) = checkpoints.iter().find(|(index, _)| image.partition(topic, *index).is_none()) {
        return Err(invalid_request(format!("The topic has no partition {index}.")));
    }
    if halted.is_some() && halted != state.halted {
        store(topic, ImportState { halted, ..state.clone() }, records);
    }
    if !checkpoints.is_empty() {
        records.push(Record::Transfer(TransferRecord::Checkpoints { topic, checkpoints }));
    }
    Ok(run)
}

fn mark_access(
    image: &Image,
    cluster_id: &str,
    marks: &[Uuid],
    exists: bool,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let all = &image.transfers.access_marks;
    let is_stored = |mark: &Uuid| all.get(cluster_id).is_some_and(|stored| stored.contains(mark));
    let marks: Vec<Uuid> = marks.iter().copied().filter(|mark| is_stored(mark) != exists).collect();
    if exists && all.values().map(|it| it.len()).sum::<usize>() + marks.len() > STORED_MARKS_MAX {
        let message = format!("A cluster remembers at most {STORED_MARKS_MAX} copied ACLs and roles.");
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
    }
    if !marks.is_empty() {
        let cluster_id = cluster_id.to_owned();
        records.push(Record::Transfer(TransferRecord::AccessMarks { cluster_id, marks, exists }));
    }
    Ok(())
}

fn seal(image: &Image, run: Run, records: &mut Vec<Record>) -> Result<Run, ApiError> {
    let state = image.import_or_error(run.topic)?;
    state.check(run.run, Phase::Stopped..)?;
    if state.phase == Phase::Stopped {
        store(run.topic, ImportState { phase: Phase::Sealed, ..state.clone() }, records);
    }
    Ok(run)
}

/// A client that remembers a leader epoch of the source takes metadata with a lower one for stale.
fn open(image: &Image, run: Run, source_epoch: i32, records: &mut Vec<Record>) -> Result<Run, ApiError> {
    let (topic, state) = (run.topic, image.import_or_error(run.topic)?);
    state.check(run.run, Phase::Sealed..)?;
    if state.phase == Phase::Open {
        return Ok(run);
    }
    if source_epoch > SOURCE_EPOCH_MAX {
        let message =
            format!("The source's leader epoch {source_epoch} exceeds the limit of {SOURCE_EPOCH_MAX}.");
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
    }
    let Topic { name, partitions, .. } = &**image.topic(topic).expect("an import has a topic");
    for (index, before) in (0..).zip(partitions) {
        // A new epoch would end the claim of a replaced directory to lead it.
        if before.leader.is_none() {
            return Err(ApiError::new(
                ErrorCode::LEADER_NOT_AVAILABLE,
                format!("Partition {name}-{index} has no leader."),
            ));
        }
        let partition = Partition {
            leader_epoch: before.leader_epoch.max(source_epoch) + 1,
            partition_epoch: before.partition_epoch + 1,
            ..Partition::clone(before)
        };
        records.push(Record::Partition { topic, index, partition });
    }
    Ok(store(topic, ImportState { phase: Phase::Open, ..state.clone() }, records))
}
