//! Producer ids: the controller gives each shard blocks of them.

use super::{Call, transactions};
use crate::logging;
use crate::runtime::signal::Signal;
use crate::runtime::task;
use crate::shard::{Shard, audit, controller};
use kafka_protocol::messages::*;
use ringlog_api::access::Authorized;
use ringlog_api::init_producer_id;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{Command, Reply};
use ringlog_machine::data_plane::replica::PROPOSAL_TIMEOUT_MS;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// How long a request waits for a new block, ms. The client retries.
const BLOCK_MS: i32 = 1_000;

/// The shard's block of producer ids.
#[derive(Default)]
pub(in crate::shard) struct ProducerIds {
    /// The next id, and the end of the block.
    block: Cell<(i64, i64)>,
    /// The requests that wait for a new block. Empty unless one has been proposed.
    waiting: RefCell<Vec<Rc<Signal>>>,
}

pub(super) async fn init_producer_id(
    call: &Call,
    request: Authorized<InitProducerIdRequest>,
) -> InitProducerIdResponse {
    if let Some(id) = &request.transactional_id {
        let result = transactions::coordinate(call, init_producer_id::plan_transactional(id, &request)).await;
        result.iter().for_each(|producer| audit::producer_id(call, producer.id, Some(id)));
        return init_producer_id::respond(call.version, result);
    }
    let producer_id = match init_producer_id::plan(&request) {
        Ok(()) => producer_id(&call.shard).await,
        Err(error) => Err(error),
    };
    producer_id.iter().for_each(|id| audit::producer_id(call, *id, None));
    init_producer_id::reply(producer_id)
}

/// The next producer id, of a block that is durably this shard's.
///
/// # Errors
/// COORDINATOR_LOAD_IN_PROGRESS, whatever the cause, as in Kafka: many clients do not retry after other errors.
pub(super) async fn producer_id(shard: &Rc<Shard>) -> Result<i64, ErrorCode> {
    if let Some(id) = next_producer_id(shard) {
        return Ok(id);
    }
    // A timeout does not matter if the shard has ids by now.
    let _ = shard.timers.within(BLOCK_MS, new_producer_ids(shard)).await;
    next_producer_id(shard).ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
}

fn next_producer_id(shard: &Shard) -> Option<i64> {
    let (next, end) = shard.requests.producer_ids.block.get();
    if next == end {
        return None;
    }
    shard.requests.producer_ids.block.set((next + 1, end));
    Some(next)
}

/// Waits for the result of allocating a new block. Concurrent requests share one allocation.
async fn new_producer_ids(shard: &Rc<Shard>) {
    let signal = Rc::new(Signal::default());
    let is_proposed = !shard.requests.producer_ids.waiting.borrow().is_empty();
    shard.requests.producer_ids.waiting.borrow_mut().push(Rc::clone(&signal));
    if !is_proposed {
        // The task outlives the requests that time out, so that their retries find the block.
        task::spawn(allocate_producer_ids(Rc::clone(shard)));
    }
    signal.wait().await;
}

async fn allocate_producer_ids(shard: Rc<Shard>) {
    match controller::submit(&shard, Command::AllocateProducerIds, PROPOSAL_TIMEOUT_MS).await {
        Ok(Reply::ProducerIds(Ok((first, count)))) => {
            shard.requests.producer_ids.block.set((first, first + count))
        }
        refused => logging::debug!(error = ?refused, "cannot allocate producer ids"),
    }
    shard.requests.producer_ids.waiting.take().iter().for_each(|signal| signal.set());
}

#[cfg(test)]
mod tests {
    use crate::runtime::perturb::{Perturbation, Step};
    use crate::shard::tests::lab::Lab;
    use kafka_protocol::messages::InitProducerIdRequest;
    use ringlog_machine::base::error::ErrorCode;

    #[test]
    fn a_producer_that_gets_no_id_in_time_asks_again_and_no_block_is_lost() {
        let lab = Lab::start(1, &[], Perturbation::default());
        let mut client = lab.client();
        lab.perturbation.hold(Step::Proposal);
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        for _ in 0..2 {
            assert_eq!(client.call(&request, 4).error_code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0);
        }
        lab.perturbation.let_go(Step::Proposal);
        assert_eq!([(); 2].map(|()| client.producer_id().0), [0, 1], "both are of the first block");
    }
}
