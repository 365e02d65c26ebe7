//! Protected topics: a request that would make one keep less is refused.
//!
//! | Refused | By |
//! |---|---|
//! | deletion, DeleteRecords, unclean elections, fewer replicas | every protected topic |
//! | shorter retention, more compaction, the end of tiering | every protected topic |
//! | new partitions, `async` | `_schemas` |
//!
//! Values in effect are compared, so it does not matter whether a request sets one, removes one, or changes a default.

use super::Shape;
use crate::cluster::config::policy::{PolicyConfig, Protection, UNPROTECTED_TOPICS};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::Topic;

/// An unopened copy of a restore or mirror is exempt: it follows its source, which still has the records.
pub(crate) fn protection_of<'a>(
    image: &Image,
    config: &'a PolicyConfig,
    topic: &Topic,
) -> Option<Protection<'a>> {
    config.protection(&topic.name).filter(|_| !image.is_importing(topic.id))
}

/// What a request can cost a topic.
#[derive(Clone, Copy)]
pub(super) enum Loss<'a> {
    Deletion,
    UncleanElection,
    /// From one shape to another.
    Change(&'a Shape, &'a Shape),
}

impl Loss<'_> {
    /// The message of the refusal, unless the topic keeps as much as before.
    pub fn refusal(self, name: &str, protection: Protection<'_>) -> Option<String> {
        let what = match self {
            Loss::Deletion => "be deleted".to_owned(),
            Loss::UncleanElection => "have an unclean election".to_owned(),
            Loss::Change(before, after) => first_loss(before, after, protection == Protection::Registry)?,
        };
        Some(format!(
            "Topic '{name}' cannot {what}, because {protection}. To lift its protection, first add it to the cluster \
             setting {UNPROTECTED_TOPICS}."
        ))
    }
}

fn first_loss(before: &Shape, after: &Shape, is_registry: bool) -> Option<String> {
    let retention = |shape: &Shape| shape.keeping.retention.unwrap_or([u64::MAX; 2]);
    let mut amounts = vec![
        ("retention.ms", retention(before)[0], retention(after)[0]),
        ("retention.bytes", retention(before)[1], retention(after)[1]),
        ("replication factor", before.factor as u64, after.factor as u64),
    ];
    if let Some((from, to)) = before.keeping.compaction.zip(after.keeping.compaction) {
        amounts.extend([("min.compaction.lag.ms", from[0], to[0]), ("delete.retention.ms", from[1], to[1])]);
    }
    if let Some((label, from, to)) = amounts.into_iter().find(|(_, from, to)| to < from) {
        let from = if from == u64::MAX { "unlimited".to_owned() } else { from.to_string() };
        return Some(format!("have its {label} lowered from {from} to {to}"));
    }
    let gains = |has: fn(&Shape) -> bool| !has(before) && has(after);
    let changes = [
        // A registry needs only the last record of each key, and refuses a topic that is not compacted.
        ("become compacted", !is_registry && gains(|it| it.keeping.compaction.is_some())),
        ("lose its archived records", gains(|it| !it.keeping.is_tiered)),
        ("allow unclean elections", gains(|it| it.risks.is_unclean)),
        ("get ringlog.durability=async", is_registry && gains(|it| it.risks.is_async)),
        // Its records would have no order, and partitions cannot be removed again.
        ("get more partitions", is_registry && after.partitions > before.partitions),
    ];
    changes.into_iter().find(|(_, is_loss)| *is_loss).map(|(what, _)| what.to_owned())
}
