//! Resolves subscription patterns in jobs, with the rights of a member that uses the pattern.
//!
//! A heartbeat with a pattern that is new to its group waits for the job. So an invalid pattern never enters a group, and
//! a stored pattern always has its topics.

use super::context::{Cx, Shared};
use super::coordinator::Computed;
use super::group::Group;
use super::subscriptions::{Names, Resolution, encoded_bytes, names};
use super::{GroupError, GroupReply, Heartbeat, Rights, limit, target};
use crate::base::error::ErrorCode;
use crate::base::pattern::{Pattern, PatternError};
use crate::cluster::metadata::Image;
use crate::coordinators::coordinator::{Output, Work};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The minimum time between two resolutions of a pattern. Each one reads all topic names.
const REFRESH_INTERVAL_MS: u64 = 1_000;

/// A group and one of its patterns.
type PatternKey = (Arc<str>, Arc<str>);
/// Heartbeats with their tokens.
type Waiting = Vec<(u64, Heartbeat)>;

/// The result of a job.
pub(super) struct Matches {
    pattern: Arc<str>,
    version: u64,
    topics: Result<Names, PatternError>,
}

/// The running jobs.
#[derive(Default)]
pub(super) struct Resolver(BTreeMap<PatternKey, Waiting>);

impl Resolver {
    /// Holds a heartbeat back until its pattern is resolved.
    pub fn defer(&mut self, cx: &mut Cx, token: u64, pattern: Arc<str>, heartbeat: Heartbeat) {
        if let Err(error) = Pattern::check(&pattern) {
            let error = refusal(cx.shared, &heartbeat.group, error);
            return cx.shared.reply(token, GroupReply::Heartbeat(Err(error)));
        }
        match self.start(cx, (heartbeat.group.as_str().into(), pattern), heartbeat.rights.as_ref()) {
            Some(waiting) if waiting.len() < limit::HEARTBEATS_PER_RESOLUTION_MAX => {
                waiting.push((token, heartbeat))
            }
            _ => {
                cx.shared.report(limit::RESOLUTIONS, &heartbeat.group);
                cx.shared
                    .reply(token, GroupReply::Heartbeat(Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into())));
            }
        }
    }

    /// Resolves the pattern of a heartbeat's member again, if topics or ACLs have changed.
    pub fn refresh(&mut self, group: &Group, cx: &mut Cx, heartbeat: &Heartbeat) {
        if let Some(member) = group.members.get(&*heartbeat.member_id)
            && let Some(pattern) = &member.profile.pattern
            && let Some(resolution) = group.subscriptions.resolution(pattern)
            && resolution.version != cx.shared.patterns_version
            && resolution.resolved_ms + REFRESH_INTERVAL_MS <= cx.now.ms()
            && cx.can_write()
        {
            self.start(cx, (Arc::clone(&group.id), Arc::clone(pattern)), heartbeat.rights.as_ref());
        }
    }

    /// Starts a job unless it is running. `None` if there are too many.
    fn start(&mut self, cx: &mut Cx, key: PatternKey, rights: Option<&Rights>) -> Option<&mut Waiting> {
        if !self.0.contains_key(&key) && self.0.len() < limit::RESOLUTIONS_MAX {
            let ((group, pattern), rights) = (key.clone(), rights.cloned());
            let (image, version) = (Arc::clone(&cx.env.image), cx.shared.patterns_version);
            cx.shared.journal.push(Output::Job(Work::new(move || {
                let topics = resolve(&pattern, &image, rights.as_ref());
                Computed::Matches(group, Matches { pattern, version, topics })
            })));
            self.0.insert(key.clone(), Vec::new());
        }
        self.0.get_mut(&key)
    }

    /// Updates the group if it uses the pattern. Returns the heartbeats that can now be handled.
    pub fn finish(
        &mut self,
        id: &Arc<str>,
        group: Option<&mut Group>,
        cx: &mut Cx,
        matches: Matches,
    ) -> Option<(Resolution, Waiting)> {
        let Matches { pattern, version, topics } = matches;
        let waiting = self.0.remove(&(Arc::clone(id), Arc::clone(&pattern)))?;
        let topics = topics.map_err(|error| refusal(cx.shared, id, error));
        let resolved_ms = cx.now.ms();
        if let Some(group) = group
            && let Some(old) = group.subscriptions.resolution(&pattern).map(|old| Arc::clone(&old.topics))
        {
            // A pattern that has outgrown its limit keeps its topics.
            let topics = Arc::clone(topics.as_ref().unwrap_or(&old));
            if topics == old {
                group.subscriptions.resolve(&pattern, Resolution { topics, version, resolved_ms });
            } else if cx.can_write() && (topics.len() <= old.len() || cx.check_memory(id, true).is_ok()) {
                group.set_pattern(cx, pattern, Resolution { topics, version, resolved_ms });
                group.raise_epoch(cx);
                target::refresh(group, cx);
                cx.shared.flush();
            }
        }
        match topics {
            Ok(topics) => Some((Resolution { topics, version, resolved_ms }, waiting)),
            Err(error) => {
                fail(cx.shared, waiting, &error);
                None
            }
        }
    }

    pub fn fail_all(self, shared: &mut Shared, error: ErrorCode) {
        self.0.into_values().for_each(|waiting| fail(shared, waiting, &error.into()));
    }
}

fn fail(shared: &mut Shared, waiting: Waiting, error: &GroupError) {
    waiting.into_iter().for_each(|(token, _)| shared.reply(token, GroupReply::Heartbeat(Err(error.clone()))));
}

fn refusal(shared: &mut Shared, group: &str, error: PatternError) -> GroupError {
    if let PatternError::Limit(limit) = error {
        shared.report(limit, group);
    }
    GroupError::new(ErrorCode::INVALID_REGULAR_EXPRESSION, error.to_string())
}

fn resolve(pattern: &str, image: &Image, rights: Option<&Rights>) -> Result<Names, PatternError> {
    let pattern = Pattern::compile(pattern)?;
    let matching = image.topics().map(|topic| &*topic.name).filter(|name| pattern.matches(name));
    let allowed = matching.filter(|name| rights.is_none_or(|rights| rights.may_describe(image, name)));
    let topics = names(allowed.map(str::to_owned).collect());
    if encoded_bytes(&topics) > limit::SUBSCRIPTION_BYTES_MAX {
        return Err(PatternError::Limit(limit::SUBSCRIPTION_BYTES));
    }
    Ok(topics)
}
