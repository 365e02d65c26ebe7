//! Follows the cluster: where brokers are, and which of them are wanted.

use super::Shell;
use crate::control::peers::accept::{self, Accepted};
use crate::control::peers::{Situation, resolver};
use crate::logging;
use ringlog_machine::control_plane::peer::admit::Refusal;
use ringlog_machine::control_plane::peer::discovery::{self, Discovery, Line, Place};
use ringlog_machine::control_plane::peer::line::Level;
use ringlog_machine::control_plane::peer::plan;
use ringlog_machine::control_plane::peer::table::Peer;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

impl Shell {
    /// Gives discovery an input, and does what it asks for.
    pub(in crate::control::peers) fn discover(
        self: &Rc<Self>,
        input: impl FnOnce(&mut Discovery, u64, &mut Vec<discovery::Action>),
    ) {
        let mut out = Vec::new();
        input(&mut self.discovery.borrow_mut(), self.now_ms(), &mut out);
        let mut changed = false;
        for action in out {
            match action {
                discovery::Action::Resolve { lookup, name } => resolver::look_up(self, lookup, name),
                discovery::Action::Changed => changed = true,
                discovery::Action::Log(line) => log_lookup(&line),
            }
        }
        if changed {
            self.replan();
        }
        self.rearm();
    }

    /// Follows the situation: where brokers are, then which of them are wanted.
    pub(super) fn follow(self: &Rc<Self>) {
        let situation = self.situation.borrow();
        let places = plan::places(self.own.get().node_id, &situation.image, &self.listed, &situation.others);
        drop(situation);
        self.discover(|discovery, now, out| discovery.set_places(now, places, out));
        self.replan();
    }

    /// The metadata or the group's members have changed.
    pub(in crate::control::peers) fn set_situation(self: &Rc<Self>, situation: Situation) {
        let before = self.situation.replace(situation);
        self.follow();
        let image = Arc::clone(&self.situation.borrow().image);
        let newcomers = plan::newcomers(self.own.get().node_id, &before.image, &image);
        if !newcomers.is_empty() {
            self.act(|table, now, out| {
                newcomers.iter().for_each(|id| table.contact(now, *id, out));
            });
            self.judge_again();
        }
    }

    /// Brokers have registered, or this one has got a cluster: who has no place there is told so.
    pub(in crate::control::peers) fn judge_again(&self) {
        let accepted: Vec<Rc<Accepted>> = self.accepted.borrow().values().cloned().collect();
        for accepted in accepted {
            let Some(hello) = accepted.hello.get() else { continue };
            let refused = accept::judge(self, &hello, None).answer.err();
            if let Some(
                refusal @ (Refusal::StaleIncarnation | Refusal::DuplicateNodeId | Refusal::WrongCluster),
            ) = refused
            {
                accept::refuse(self, &accepted.wire, refusal);
            }
        }
    }

    /// Tells the table who is wanted.
    pub(in crate::control::peers) fn replan(self: &Rc<Self>) {
        let now = self.now_ms();
        let alone = self.table.borrow().is_alone(now);
        self.alone.set(alone);
        let plan = {
            let situation = self.situation.borrow();
            let others = situation.others.iter().filter_map(Place::node).collect();
            let mut snapshots = situation.snapshots.clone();
            snapshots.extend(self.bulk.wanted());
            let situation = plan::Situation {
                me: self.own.get().node_id,
                image: &situation.image,
                voters: &situation.voters,
                others: &others,
                leaders: &BTreeSet::new(),
                snapshots: &snapshots,
                alone,
            };
            plan::plan(&situation, &self.discovery.borrow())
        };
        self.act(|table, now, out| table.set_plan(now, &plan, out));
        self.keep_books(&plan.iter().map(|wanted| wanted.peer).collect());
    }

    /// Forgets the counters of those who are neither wanted nor there.
    fn keep_books(&self, wanted: &BTreeSet<Peer>) {
        self.books.borrow_mut().retain(|(peer, _), book| wanted.contains(peer) || Rc::strong_count(book) > 1);
    }
}

fn log_lookup(line: &Line) {
    let (host, addresses) = match line {
        Line::Unresolved { name } => (name, None),
        Line::Resolved { name, addresses } | Line::TooMany { name, addresses } => (name, Some(*addresses)),
    };
    match line.level() {
        Level::Warn => logging::warn!(host, addresses, "{line}"),
        Level::Info => logging::info!(host, addresses, "{line}"),
        Level::Debug => logging::debug!(host, addresses, "{line}"),
    }
}
