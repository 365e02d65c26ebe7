//! Chooses a high watermark for every partition, such that a transaction has all its commit markers below them or none.

use super::copies::{Copies, failure, send_to_leaders};
use crate::backup::mutant::{self, Mutant};
use crate::contract::{CallId, CallResult, Calls, Failure, Reply};
use ringlog_machine::base::topics::TRANSACTION_TOPIC;
use ringlog_machine::data_plane::export::{Action, Alter, HoldStamp, Request, Response};
use std::collections::BTreeMap;
use std::fmt::Display;

/// A step starts when all responses of the previous one have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Lease,
    Hold,
    /// First, so that no group offset exceeds its partition's watermark.
    OffsetWatermarks,
    OtherWatermarks,
    Release,
}

#[derive(Debug)]
pub(super) struct Cut {
    step: Step,
    /// The copies or coordinators of each call.
    pending: BTreeMap<CallId, Vec<usize>>,
    hold_id: u64,
    stamps: BTreeMap<usize, HoldStamp>,
}

impl Cut {
    pub fn new(lease_calls: BTreeMap<CallId, Vec<usize>>, hold_id: u64) -> Cut {
        Cut { step: Step::Lease, pending: lease_calls, hold_id, stamps: BTreeMap::new() }
    }

    /// Returns true at the end. The cut is valid if `copies` has no problem, and the metadata confirm it.
    pub fn advance(&mut self, copies: &mut Copies, calls: &mut Calls) -> bool {
        let offline = copies.coordinators.iter().position(|leader| leader.node.is_none());
        if let Some(coordinator) = offline.filter(|_| !copies.is_partial) {
            fail(copies, coordinator, "it is offline");
        }
        while self.pending.is_empty() {
            self.step = match (self.step, copies.problem.is_some()) {
                (Step::Release, _) | (Step::Lease, true) => return true,
                (Step::OtherWatermarks, _) | (_, true) => Step::Release,
                (Step::Lease, false) => Step::Hold,
                (Step::Hold, false) => Step::OffsetWatermarks,
                (Step::OffsetWatermarks, false) => Step::OtherWatermarks,
            };
            if !matches!(self.step, Step::Hold | Step::Release) {
                let of_offsets = (self.step == Step::OffsetWatermarks) != mutant::on(Mutant::CutsOffsetsLast);
                let selected = copies.select(|copy| copies.holds_offsets(copy) == of_offsets);
                self.pending = copies.send(Action::Cut, &selected, calls);
            } else if !copies.is_partial && !mutant::on(Mutant::SkipsHolds) {
                let leaders = copies.coordinators.iter().map(|leader| leader.node).zip(0..);
                self.pending =
                    send_to_leaders(leaders, calls, &|coordinators| self.hold_request(coordinators));
            }
        }
        false
    }

    pub fn reply(&mut self, id: CallId, result: CallResult, copies: &mut Copies) -> Result<(), Failure> {
        let Some(items) = self.pending.remove(&id) else { return Ok(()) };
        if matches!(self.step, Step::Hold | Step::Release) {
            return self.on_holds(&items, result, copies);
        }
        for (copy, exported) in copies.receive(&items, result)? {
            if self.step == Step::Lease {
                copies.list[copy].follow(&exported.log);
            } else if let Err(reason) = copies.list[copy].cut(exported.log) {
                copies.fail(copy, reason);
            }
        }
        Ok(())
    }

    fn hold_request(&self, coordinators: &[usize]) -> Request {
        let (id, coordinators) = (self.hold_id, coordinators.iter().map(|&index| index as i32).collect());
        Request::Alter(match self.step {
            Step::Hold => Alter::Hold { id, coordinators },
            _ => Alter::Release { id, coordinators },
        })
    }

    fn on_holds(
        &mut self,
        coordinators: &[usize],
        result: CallResult,
        copies: &mut Copies,
    ) -> Result<(), Failure> {
        let stamps = match result {
            _ if mutant::on(Mutant::IgnoresBrokenHold) => return Ok(()),
            Ok(Reply::Export(Response::Holds(stamps))) if stamps.len() == coordinators.len() => stamps,
            Err(error) if error.is_retriable() => {
                fail(copies, coordinators[0], error);
                return Ok(());
            }
            other => return Err(failure("hold the transaction coordinators", other)),
        };
        for (&coordinator, stamp) in coordinators.iter().zip(stamps) {
            match stamp {
                Ok(stamp) if *self.stamps.entry(coordinator).or_insert(stamp) == stamp => {}
                Ok(_) => fail(copies, coordinator, "the hold was interrupted"),
                Err(code) => fail(copies, coordinator, code.name()),
            }
        }
        Ok(())
    }
}

fn fail(copies: &mut Copies, coordinator: usize, reason: impl Display) {
    copies.problem.get_or_insert_with(|| {
        format!("cannot hold the commits of {TRANSACTION_TOPIC}-{coordinator}: {reason}")
    });
}
