//! The classic APIs for groups of any type.
//!
//! The classic coordinator stores all committed offsets, and sees a consumer group as a group without members. A request
//! for a consumer or share group is validated here first. A request for several groups is forwarded, and its reply amended.

use super::context::{Cx, Shared, Timer};
use super::groups::Groups;
use super::{FetchingMember, GroupType, classic, describe, downgrade, fencing};
use crate::base::error::ErrorCode;
use crate::coordinators::coordinator::Output;
use crate::coordinators::group::{
    Action, CommitRequest, Coordinator, FetchRequest, FetchedGroup, GroupDescription, ListedGroup, Reply,
    Request, describe_unknown,
};
use crate::coordinators::share::state::ShareStates;
use ringlog_storage::transactions::Producer;
use ringlog_storage::transactions::mutant::{self, Mutant};
use std::collections::BTreeMap;

/// What consumer and share groups add to a reply of the classic coordinator.
enum Amendment {
    /// The errors of fenced members, by the position of their group.
    Fetch(Vec<(usize, ErrorCode)>),
    List(Vec<ListedGroup>),
    /// Whether a group that is not classic is an error.
    Describe(bool),
    /// Each group of the request, with its result unless it is classic. A refused group was not forwarded.
    Delete(Vec<(String, Option<ErrorCode>)>),
}

pub(super) struct Bridge {
    pub classic: Coordinator,
    /// By token, with the append that the amended reply waits for.
    amendments: BTreeMap<u64, (Amendment, u64)>,
}

impl Bridge {
    pub fn new(classic: Coordinator) -> Bridge {
        Bridge { classic, amendments: BTreeMap::new() }
    }

    pub fn handle(
        &mut self,
        groups: &mut Groups,
        shares: &mut ShareStates,
        cx: &mut Cx,
        token: u64,
        request: Request,
    ) {
        match request {
            Request::Commit(commit) => return self.commit(groups, cx, token, commit, None),
            Request::Fetch(fetch) => return self.fetch(cx, token, fetch, false),
            Request::Delete(ids) => return self.delete(groups, shares, cx, token, ids),
            Request::OffsetDelete(ref delete) => {
                if let Some(group) = groups.with_offsets(&delete.group) {
                    let is_subscribed = |topic: &str| group.consumes(topic);
                    return self.classic.delete_unused_offsets(cx.now.into(), token, delete, &is_subscribed);
                }
            }
            Request::List(ref list) => {
                let listed = groups.by_id.values().filter_map(|group| describe::listed(group, list));
                self.amendments.insert(token, (Amendment::List(listed.collect()), 0));
            }
            Request::Describe(ref describe) => {
                self.amendments.insert(token, (Amendment::Describe(describe.not_found_is_error), 0));
            }
            Request::Join(_) | Request::Sync(_) | Request::Heartbeat(_) | Request::Leave(_) => {
                if let Some((append, reply)) = self.serve_member(groups, cx, &request) {
                    return reply_in_time(cx, append, token, reply);
                }
            }
        }
        self.classic.handle(cx.now.into(), token, request);
    }

    /// The reply to a classic member with the append that it waits for, unless the classic coordinator replies.
    fn serve_member(&mut self, groups: &mut Groups, cx: &mut Cx, request: &Request) -> Option<(u64, Reply)> {
        use GroupType::Consumer;
        let (id, result) = match request {
            Request::Join(join) => {
                let group = groups.by_id.get_mut(&*join.group)?;
                self.classic.validate(request).ok()?;
                let is_vacant = group.group_type == GroupType::Streams && group.members.is_empty();
                let result = if group.group_type != Consumer && !is_vacant {
                    Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)
                } else if !group.members.is_empty() {
                    classic::join(group, cx, join).map(Reply::Join)
                } else if !join.member_id.is_empty() {
                    Err(ErrorCode::UNKNOWN_MEMBER_ID)
                } else if let Err(error) = cx.check_writable(&join.group) {
                    Err(error)
                } else {
                    // An empty consumer or streams group becomes a classic one.
                    groups.delete(cx, &join.group);
                    cx.shared.batch.extend(self.classic.adopt_offsets(cx.now.into(), &join.group));
                    return None;
                };
                (&join.group, result)
            }
            Request::Sync(sync) => {
                (&sync.group, classic::sync(groups.get(Consumer, &sync.group)?, cx, sync).map(Reply::Sync))
            }
            Request::Leave(leave) => (
                &leave.group,
                classic::leave(groups.get_mut(Consumer, &leave.group)?, cx, leave).map(Reply::Leave),
            ),
            Request::Heartbeat(heartbeat) => {
                let result = classic::heartbeat(groups.get_mut(Consumer, &heartbeat.group)?, cx, heartbeat);
                (&heartbeat.group, result.map(|()| Reply::Heartbeat(ErrorCode::NONE)))
            }
            _ => return None,
        };
        let mut reply = result.unwrap_or_else(|error| request.refuse(error));
        downgrade::after_request(groups, &mut self.classic, cx, request, &mut reply);
        // The reply to a heartbeat grants nothing, so it need not wait.
        Some((if matches!(reply, Reply::Heartbeat(_)) { 0 } else { groups.last_append(id) }, reply))
    }

    pub fn commit(
        &mut self,
        groups: &Groups,
        cx: &mut Cx,
        token: u64,
        mut commit: CommitRequest,
        producer: Option<Producer>,
    ) {
        if let Some(group) = groups.by_id.get(&*commit.group) {
            if let Err(error) = fencing::check_commit(group, &commit, producer.is_some(), &cx.env.image) {
                return cx.shared.reply_after(group.last_append, token, Reply::Commit(commit.refuse(error)));
            }
            // The classic coordinator accepts this for a group without members.
            commit.generation = -1;
        }
        self.classic.handle_for(cx.now.into(), token, Request::Commit(commit), producer);
    }

    /// Validates the members that a fetch names. The caller then passes it to `fetch`.
    pub fn fence_fetch(
        &mut self,
        groups: &Groups,
        token: u64,
        fetch: &FetchRequest,
        members: &[Option<FetchingMember>],
    ) {
        let (mut errors, mut append) = (Vec::new(), 0);
        for (at, (fetched, member)) in fetch.groups.iter().zip(members).enumerate() {
            if let Some((group, member)) = groups.with_offsets(&fetched.group).zip(member.as_ref())
                && let Err(error) = fencing::check_fetch(group, member)
            {
                errors.push((at, error));
                append = group.last_append.max(append);
            }
        }
        self.amendments.insert(token, (Amendment::Fetch(errors), append));
    }

    pub fn fetch(&mut self, cx: &Cx, token: u64, mut fetch: FetchRequest, is_stable: bool) {
        // Return the committed offsets instead of waiting for commits that cannot complete.
        fetch.require_stable &= !cx.env.is_under_min_isr;
        if is_stable && !mutant::on(Mutant::PendingOffsetsIgnored) {
            self.classic.fetch_stable(cx.now.into(), token, fetch);
        } else {
            self.classic.handle(cx.now.into(), token, Request::Fetch(fetch));
        }
    }

    fn delete(
        &mut self,
        groups: &mut Groups,
        shares: &mut ShareStates,
        cx: &mut Cx,
        token: u64,
        ids: Vec<String>,
    ) {
        let (mut results, mut forwarded, mut append) = (Vec::new(), Vec::new(), 0);
        for id in ids {
            let result = groups.by_id.get(&*id).map(|group| match group.members.is_empty() {
                true => cx.check_writable(&id).err().unwrap_or(ErrorCode::NONE),
                false => ErrorCode::NON_EMPTY_GROUP,
            });
            if result == Some(ErrorCode::NONE) {
                shares.delete_group(cx.now, &id, &mut cx.shared.batch);
                groups.delete(cx, &id);
                cx.shared.flush();
            }
            if result.is_none_or(|code| !code.is_error()) {
                append = groups.last_append(&id).max(append);
                forwarded.push(id.clone());
            }
            results.push((id, result));
        }
        self.amendments.insert(token, (Amendment::Delete(results), append));
        self.classic.handle(cx.now.into(), token, Request::Delete(forwarded));
    }

    /// Moves the classic coordinator's outputs into the journal, so that the log has the order of the decisions.
    pub fn drain(&mut self, groups: &Groups, shared: &mut Shared) {
        shared.flush();
        if let Some((limit, group)) = self.classic.take_reached_limit() {
            shared.report(limit, &group);
        }
        while let Some(action) = self.classic.next_action() {
            match action {
                Action::Append { id, records } => shared.journal.push(match self.classic.producer_of(id) {
                    Some(producer) => Output::AppendInTransaction(id.0, records, producer),
                    None => Output::Append(id.0, records),
                }),
                Action::Reply { token, reply } => match self.amendments.remove(&token) {
                    Some((amendment, append)) => {
                        shared.reply_after(append, token, amendment.apply(groups, reply))
                    }
                    None => shared.reply(token, reply),
                },
            }
        }
    }
}

fn reply_in_time(cx: &mut Cx, append: u64, token: u64, reply: Reply) {
    cx.shared.reply_after(append, token, reply);
    let timer = Timer::Append(append);
    if cx.shared.journal.is_in_flight(append) && !cx.shared.timers.is_armed(&timer) {
        cx.shared.timers.set(timer, cx.now.ms() + cx.env.config.offsets_commit_timeout_ms);
    }
}

impl Amendment {
    fn apply(self, groups: &Groups, mut reply: Reply) -> Reply {
        let is_classic = |id: &str| !groups.by_id.contains_key(id);
        match (self, &mut reply) {
            (Amendment::Fetch(errors), Reply::Fetch(fetch)) => {
                for (at, error) in errors {
                    fetch.groups[at] = FetchedGroup::refused(&fetch.groups[at].group, error);
                }
            }
            (Amendment::List(listed), Reply::List(list)) => {
                list.groups.retain(|group| is_classic(&group.group));
                list.groups.extend(listed);
                list.groups.sort_by(|left, right| left.group.cmp(&right.group));
            }
            (Amendment::Describe(is_error), Reply::Describe(described)) => {
                for group in described.iter_mut().filter(|group| !is_classic(&group.group)) {
                    let error_message =
                        is_error.then(|| format!("Group {:.255} is not a classic group.", group.group));
                    *group = GroupDescription { error_message, ..describe_unknown(&group.group, is_error) };
                }
            }
            (Amendment::Delete(results), Reply::Delete(deleted)) => {
                let mut forwarded = std::mem::take(deleted).into_iter().map(|(_, code)| code);
                for (id, own) in results {
                    let code = own.filter(|code| code.is_error()).or_else(|| forwarded.next());
                    let code = code.expect("each forwarded group has a result");
                    let had_no_offsets = own.is_some() && code == ErrorCode::GROUP_ID_NOT_FOUND;
                    deleted.push((id, if had_no_offsets { ErrorCode::NONE } else { code }));
                }
            }
            _ => unreachable!("a reply has the kind of its request"),
        }
        reply
    }
}
