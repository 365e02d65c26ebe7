//! How long records have waited for a consumer group, from the high watermarks that earlier scrapes have seen.
//!
//! A record is at least as old as the first scrape that saw it. So an age is a lower bound, and does not depend on the
//! producers' timestamps. This module does no I/O and reads no clock.

use super::consumer_lag::{Commits, ConsumedTopic};
use super::readings::STEP_MS;
use std::collections::HashMap;
use uuid::Uuid;

/// The most marks of one partition. Beyond it, they are thinned out.
const MARKS_MAX: usize = 32;
/// How long marks outlive the last group that used them, whose coordinator may move back. After a longer absence, the
/// periodic readings show that the lag is new to this broker.
const UNUSED_MS_MAX: u64 = 3 * STEP_MS;

/// When a high watermark was first seen.
#[derive(Clone, Copy, Debug)]
struct Mark {
    seen_ms: u64,
    high_watermark: i64,
}

/// The past high watermarks of the partitions in which a group lags.
#[derive(Debug, Default)]
pub(crate) struct LagAges {
    now_ms: u64,
    /// By topic and partition: when a group last used them, and the marks in ascending order.
    marks: HashMap<(Uuid, i32), (u64, Vec<Mark>)>,
}

/// The committed offsets, each plus one. A transaction marker can follow the last commit for ever, and is no backlog.
fn positions(commits: &Commits) -> impl Iterator<Item = ((Uuid, i32), i64)> {
    let valid = commits.offsets.iter().filter(|(_, offset)| *offset >= 0);
    valid.map(|(index, offset)| ((commits.topic, *index), offset.saturating_add(1)))
}

impl LagAges {
    /// Adds the high watermarks of a scrape, and drops those that every group has reached.
    pub(crate) fn update<'a>(
        &mut self,
        now_ms: u64,
        commits: impl Iterator<Item = &'a Commits>,
        topics: &HashMap<Uuid, ConsumedTopic>,
    ) {
        let mut slowest: HashMap<(Uuid, i32), i64> = HashMap::new();
        for (key, position) in commits.flat_map(positions) {
            slowest.entry(key).and_modify(|it| *it = position.min(*it)).or_insert(position);
        }
        let mut before = std::mem::take(&mut self.marks);
        self.now_ms = now_ms;
        for (key, position) in slowest {
            let (_, mut marks) = before.remove(&key).unwrap_or_default();
            if let Some(range) = topics.get(&key.0).and_then(|topic| topic.range(key.1)) {
                add(&mut marks, Mark { seen_ms: now_ms, high_watermark: range.high_watermark });
            }
            marks.retain(|mark| mark.high_watermark > position);
            if !marks.is_empty() {
                self.marks.insert(key, (now_ms, marks));
            }
        }
        self.marks.extend(before.into_iter().filter(|(_, (used_ms, _))| now_ms - used_ms < UNUSED_MS_MAX));
    }

    /// The age of the oldest record after the commits, at the last update. Partitions without a commit do not count: a
    /// consumer that starts at the end may never commit in an idle one.
    pub(crate) fn age_ms(&self, commits: &Commits) -> u64 {
        let first_seen = positions(commits).filter_map(|(key, position)| {
            Some(self.marks.get(&key)?.1.iter().find(|mark| mark.high_watermark > position)?.seen_ms)
        });
        first_seen.min().map_or(0, |seen_ms| self.now_ms - seen_ms)
    }
}

fn add(marks: &mut Vec<Mark>, new: Mark) {
    // An unclean election can truncate the log.
    marks.retain(|mark| mark.high_watermark <= new.high_watermark);
    if marks.last().is_none_or(|last| last.high_watermark < new.high_watermark) {
        marks.push(new);
    }
    if marks.len() > MARKS_MAX {
        // The records of a dropped mark get the time of the next one. Drop where that changes an age by the least share.
        let error = |at: usize| {
            let (earlier_ms, later_ms) = (marks[at - 1].seen_ms, marks[at + 1].seen_ms);
            (later_ms - earlier_ms) * 1_000 / (new.seen_ms - earlier_ms).max(1)
        };
        let dropped = (1..MARKS_MAX).min_by_key(|at| error(*at)).expect("there are inner marks");
        marks.remove(dropped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::consumer_lag::OffsetRange;

    /// A scrape of one topic, whose groups have these offsets by partition. Returns each group's age in seconds.
    fn scrape(ages: &mut LagAges, second: i64, ends: &[Option<i64>], groups: &[&[i64]]) -> Vec<u64> {
        let range = |high_watermark| OffsetRange { log_start: 0, high_watermark };
        let topic = ConsumedTopic::new("t".into(), ends.iter().map(|end| end.map(range)).collect());
        let commits = |offsets: &&[i64]| Commits {
            group: "g".into(),
            topic: Uuid::nil(),
            offsets: (0..).zip(offsets.iter().copied()).collect(),
            is_share: false,
        };
        let commits: Vec<Commits> = groups.iter().map(commits).collect();
        ages.update(second as u64 * 1_000, commits.iter(), &HashMap::from([(Uuid::nil(), topic)]));
        commits.iter().map(|it| ages.age_ms(it) / 1_000).collect()
    }

    #[test]
    fn an_age_is_never_too_high_and_close_to_the_truth() {
        const RATE: i64 = 5_000;
        for step in [1, 7, 60] {
            let mut ages = LagAges::default();
            for second in (0..20_000).step_by(step as usize) {
                let (periodic, delayed) = (second / 5 * 5 * RATE, (second - 600).max(0) * RATE);
                let found =
                    scrape(&mut ages, second, &[Some(second * RATE)], &[&[periodic], &[delayed], &[0]]);
                assert!(found[0] < 5, "a consumer that commits every 5 s: {found:?} at {second}");
                assert!(found[1] <= 600 && (found[1] >= 300 || second < 600), "{found:?} at {second}");
                assert_eq!(found[2] as i64, (second - step).max(0), "a stopped consumer");
                assert!(ages.marks.values().all(|(_, marks)| marks.len() <= MARKS_MAX));
            }
        }
    }

    #[test]
    fn one_stuck_partition_counts_but_not_a_marker_or_a_missing_commit() {
        let (mut ages, ends) = (LagAges::default(), [Some(100), Some(100)]);
        let groups: [&[i64]; 4] = [&[100, 50], &[100, 99], &[100, -1], &[100]];
        assert_eq!(scrape(&mut ages, 10, &ends, &groups), [0; 4]);
        assert_eq!(scrape(&mut ages, 100, &ends, &groups), [90, 0, 0, 0]);
    }

    #[test]
    fn an_age_continues_if_the_group_returns_soon() {
        let (mut ages, ends) = (LagAges::default(), [Some(100)]);
        scrape(&mut ages, 0, &ends, &[&[0]]);
        scrape(&mut ages, 100, &ends, &[]);
        assert_eq!(scrape(&mut ages, 110, &ends, &[&[0]]), [110]);
        scrape(&mut ages, 300, &ends, &[]);
        assert!(ages.marks.is_empty());
    }

    #[test]
    fn marks_outlive_a_missing_leader_but_not_a_truncation_or_the_lag() {
        let mut ages = LagAges::default();
        for (second, end, offset, age) in [
            (0, Some(100), 0, 0),
            (10, None, 0, 10),
            (20, Some(100), 0, 20),
            (30, Some(50), 0, 0),
            (40, Some(50), 50, 0),
        ] {
            assert_eq!(scrape(&mut ages, second, &[end], &[&[offset]]), [age], "at {second}");
        }
        assert!(ages.marks.is_empty());
    }
}
