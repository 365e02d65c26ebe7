//! The responses about transactions.

use super::*;
use ringlog_storage::transactions::Producer;

pub(super) fn try_all(tried: &mut Tried) {
    let image = Fixture::new().image;
    let topic = m::add_partitions_to_txn_request::AddPartitionsToTxnTopic::default().with_partitions(vec![0]);
    let add = m::AddPartitionsToTxnRequest::default().with_v3_and_below_topics(vec![topic]);
    let topic =
        m::write_txn_markers_request::WritableTxnMarkerTopic::default().with_partition_indexes(vec![0]);
    let marker = m::write_txn_markers_request::WritableTxnMarker::default().with_topics(vec![topic]);
    let markers = m::WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let list = m::ListTransactionsRequest::default().with_state_filters(vec![text("unknown")]);
    for result in [Ok(Producer { id: 7, epoch: 3 }), Err(ErrorCode::PRODUCER_FENCED)] {
        tried.every_version(ApiId::InitProducerId, |v| init_producer_id::respond(v, result));
        tried.every_version(ApiId::AddPartitionsToTxn, |v| {
            add_partitions_to_txn::reply(v, &add, &image, result)
        });
        tried.every_version(ApiId::AddOffsetsToTxn, |v| add_offsets_to_txn::reply(v, result));
        tried.every_version(ApiId::EndTxn, |v| end_txn::reply(v, result));
        tried.every_version(ApiId::WriteTxnMarkers, |_| {
            write_txn_markers::reply(&markers, std::iter::once(result.map(drop)))
        });
        tried.every_version(ApiId::ListTransactions, |_| {
            list_transactions::reply(&list, result.map(|_| vec![Default::default()]))
        });
    }
    tried.every_version(ApiId::TxnOffsetCommit, |v| {
        let mut outline = partitions::Outline::default();
        outline.topic("orders");
        outline.partition(0, Some(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
        txn_offset_commit::reply(v, outline, &[Uuid::max()], None)
    });
    tried.every_version(ApiId::DescribeTransactions, |_| {
        let state = describe_transactions::state(&text("t").into(), Err(error().code), Access::UNRESTRICTED);
        m::DescribeTransactionsResponse::default().with_transaction_states(vec![state])
    });
}
