//! Appends that cannot be written at once, and the requests behind them.
//!
//! An append blocks while its batch is validated off the shard, or while the store is not ready for it. It stays at the
//! head of its partition's queue, so that later requests cannot overtake it.

use super::append::AppendRequest;
use super::import::{Import, Slices};
use super::producer_budget::ProducerBudget;
use super::retention::Deletion;
use super::transactions::{Fence, Write};
use super::validation::InlineValidation;
use super::{Host, Map, PartitionTable};
use bytes::Bytes;
use ringlog_storage::batch::{Checked, Refusal};
use ringlog_storage::store::PartitionIx;
use std::collections::VecDeque;

pub(super) enum Queued<H: Host> {
    Append(AppendRequest<H>, Bytes, Validity),
    Deletion(Deletion<H>),
    Import(Import<H>),
}

impl<H: Host> Queued<H> {
    /// Whether no validation has begun.
    fn is_untouched(&self) -> bool {
        matches!(self, Queued::Append(_, _, Validity::Unknown) | Queued::Deletion(_) | Queued::Import(_))
    }
}

/// How far the validation of a queued batch has come.
pub(super) enum Validity {
    Unknown,
    /// The validation with this id is running.
    Pending(u64),
    Known(Result<Checked<'static>, Refusal>),
}

pub(super) struct AppendQueues<H: Host> {
    queues: Map<PartitionIx, VecDeque<Queued<H>>>,
    last_validation: u64,
    pub validation: InlineValidation,
    pub imports: Slices,
    /// Transactional writes wait here for their verification before they are queued.
    pub fence: Fence<Write<H>>,
    /// Admits the first batch of each idempotent producer.
    pub producers: ProducerBudget,
}

impl<H: Host> Default for AppendQueues<H> {
    fn default() -> AppendQueues<H> {
        AppendQueues {
            queues: Map::default(),
            last_validation: 0,
            validation: InlineValidation::default(),
            imports: Slices::default(),
            fence: Fence::default(),
            producers: ProducerBudget::default(),
        }
    }
}

impl<H: Host> AppendQueues<H> {
    pub fn len(&self, ix: PartitionIx) -> usize {
        self.queues.get(&ix).map_or(0, VecDeque::len)
    }

    pub fn push_back(&mut self, ix: PartitionIx, queued: Queued<H>) {
        let queue = self.queues.entry(ix).or_default();
        assert!(!queue.is_empty(), "a request queues only behind a blocked one");
        assert!(queued.is_untouched(), "only the head is validated");
        queue.push_back(queued);
    }

    pub fn push_front(&mut self, ix: PartitionIx, queued: Queued<H>) {
        let queue = self.queues.entry(ix).or_default();
        assert!(queue.front().is_none_or(Queued::is_untouched), "nothing overtakes a blocked append");
        queue.push_front(queued);
    }

    /// Takes the head of a queue, unless it is being validated.
    pub fn pop_ready(&mut self, ix: PartitionIx) -> Option<Queued<H>> {
        let is_ready = |head: &mut Queued<H>| !matches!(head, Queued::Append(_, _, Validity::Pending(_)));
        self.queues.get_mut(&ix)?.pop_front_if(is_ready)
    }

    pub fn take_all(&mut self, ix: PartitionIx) -> VecDeque<Queued<H>> {
        self.queues.remove(&ix).unwrap_or_default()
    }

    pub fn next_validation_id(&mut self) -> u64 {
        self.last_validation += 1;
        self.last_validation
    }

    /// Stores the result of a validation. It is dropped if its append has failed in the meantime: the head may be
    /// another batch by now.
    pub fn set_validity(&mut self, ix: PartitionIx, id: u64, result: Result<Checked<'static>, Refusal>) {
        if let Some(Queued::Append(_, _, validity)) = self.queues.get_mut(&ix).and_then(VecDeque::front_mut)
            && matches!(validity, Validity::Pending(pending) if *pending == id)
        {
            *validity = Validity::Known(result);
        }
    }

    pub fn check(&self, table: &PartitionTable) {
        for (ix, queue) in self.queues.iter().filter(|(_, queue)| !queue.is_empty()) {
            assert!(table.leader(*ix).is_ok(), "only a leader queues requests");
            assert!(queue.iter().skip(1).all(Queued::is_untouched), "only the head is validated");
        }
    }
}
