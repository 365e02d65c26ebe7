//! The creation of a streams group's repartition and changelog topics, with the rights of the member whose heartbeat
//! finds them missing. A failure does not fail the heartbeat: the member logs it as a status.

use crate::Outcomes;
use crate::access::Access;
use crate::metadata::AUTO_CREATE;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::NewTopic;
use ringlog_machine::coordinators::membership::streams::{InternalTopic, Status, StatusCode};
use std::collections::BTreeMap;

/// The least time between two attempts for one group.
const RETRY_MS: u64 = 1_000;
/// The groups that attempt a creation on one shard in that time. Others retry with a later heartbeat.
const ATTEMPTS_MAX: usize = 256;

/// A shard's recent attempts, by group. Without them, every heartbeat of every member would send the controller the same
/// command, and be charged for it by the mutation quota.
#[derive(Debug, Default)]
pub struct Attempts(BTreeMap<String, Attempt>);

#[derive(Debug)]
struct Attempt {
    began_ms: u64,
    failure: Option<String>,
}

impl Attempts {
    /// Returns whether the caller should create the group's topics now.
    pub fn begin(&mut self, now_ms: u64, group: &str) -> bool {
        self.0.retain(|_, attempt| now_ms < attempt.began_ms + RETRY_MS);
        let is_due = self.0.len() < ATTEMPTS_MAX && !self.0.contains_key(group);
        if is_due {
            self.0.insert(group.to_owned(), Attempt { began_ms: now_ms, failure: None });
        }
        is_due
    }

    pub fn finish<T>(&mut self, group: &str, created: &Outcomes<String, T>) {
        let Some(attempt) = self.0.get_mut(group) else { return };
        attempt.failure = match created {
            Err(code) => Some(format!("cannot create them: {code}")),
            Ok(topics) => topics.iter().find_map(|(name, result)| {
                let error = result.as_ref().err().filter(|it| it.code != ErrorCode::TOPIC_ALREADY_EXISTS)?;
                Some(format!("cannot create {name}: {}", error.message))
            }),
        };
    }

    /// Why the group's last attempt has failed.
    pub fn failure(&self, group: &str) -> Option<String> {
        self.0.get(group)?.failure.clone()
    }
}

/// Why the client may not create the topics. As in Kafka, one forbidden topic prevents all.
pub fn denial(topics: &[InternalTopic], access: Access<'_>) -> Option<String> {
    let topic = topics.iter().find(|topic| access.require(AUTO_CREATE, &topic.name).is_err())?;
    Some(format!("not authorized to create {}: allow Create on the topic or the cluster", topic.name))
}

pub fn new_topic(topic: &InternalTopic) -> NewTopic {
    NewTopic {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        assignments: Vec::new(),
        settings: topic.configs.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect(),
    }
}

/// Adds a failure to the status that lists the missing topics.
pub fn explain(statuses: &mut [Status], failure: &str) {
    for status in statuses.iter_mut().filter(|it| it.code == StatusCode::MissingInternalTopics) {
        status.detail = format!("{}; {failure}", status.detail.trim_end_matches('.'));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_members_of_a_group_share_an_attempt_and_its_failure() {
        let mut attempts = Attempts::default();
        assert_eq!(["a", "a", "b"].map(|group| attempts.begin(0, group)), [true, false, true]);
        attempts.finish::<()>("a", &Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
        assert_eq!(["a", "b"].map(|group| attempts.failure(group).is_some()), [true, false]);
        assert_eq!([RETRY_MS - 1, RETRY_MS].map(|now_ms| attempts.begin(now_ms, "a")), [false, true]);
    }
}
