//! Random requests about transactions.

use super::*;

pub fn add_partitions_to_txn(g: &mut Gen, _v: i16) -> AddPartitionsToTxnRequest {
    build!(g, _v, AddPartitionsToTxnRequest, {
        with_v3_and_below_transactional_id => g.str();
        with_v3_and_below_producer_id => g.i64().into();
        with_v3_and_below_producer_epoch => g.i16();
        with_v3_and_below_topics => g.vec(|g| build!(g, _v, add_partitions_to_txn_request::AddPartitionsToTxnTopic, {
            with_name => g.str();
            with_partitions => g.vec(Gen::i32);
            with_unknown_tagged_fields => g.tags();
        }));
        with_unknown_tagged_fields => g.tags();
    })
}

pub fn add_offsets_to_txn(g: &mut Gen, _v: i16) -> AddOffsetsToTxnRequest {
    build!(g, _v, AddOffsetsToTxnRequest, {
        with_transactional_id => g.str();
        with_producer_id => g.i64().into();
        with_producer_epoch => g.i16();
        with_group_id => g.str();
        with_unknown_tagged_fields => g.tags();
    })
}

pub fn end_txn(g: &mut Gen, _v: i16) -> EndTxnRequest {
    build!(g, _v, EndTxnRequest, {
        with_transactional_id => g.str();
        with_producer_id => g.i64().into();
        with_producer_epoch => g.i16();
        with_committed => g.bool();
        with_unknown_tagged_fields => g.tags();
    })
}

pub fn write_txn_markers(g: &mut Gen) -> WriteTxnMarkersRequest {
    let markers = g.vec(|g| {
        write_txn_markers_request::WritableTxnMarker::default()
            .with_producer_id(g.i64().into())
            .with_producer_epoch(g.i16())
            .with_transaction_result(g.bool())
            .with_topics(g.vec(|g| {
                write_txn_markers_request::WritableTxnMarkerTopic::default()
                    .with_name(g.str())
                    .with_partition_indexes(g.vec(Gen::i32))
            }))
            .with_coordinator_epoch(g.i32())
            .with_transaction_version(g.i8())
    });
    WriteTxnMarkersRequest::default().with_markers(markers)
}

pub fn txn_offset_commit(g: &mut Gen, v: i16) -> TxnOffsetCommitRequest {
    let partition = |g: &mut Gen| {
        txn_offset_commit_request::TxnOffsetCommitRequestPartition::default()
            .with_partition_index(g.i32())
            .with_committed_offset(g.i64())
            .with_committed_leader_epoch(g.i32())
            .with_committed_metadata(g.opt(Gen::str))
    };
    TxnOffsetCommitRequest::default()
        .with_transactional_id(g.str())
        .with_group_id(g.str())
        .with_producer_id(g.i64().into())
        .with_producer_epoch(g.i16())
        .with_generation_id_or_member_epoch(if v >= 3 { g.i32() } else { -1 })
        .with_member_id(if v >= 3 { g.str() } else { Default::default() })
        .with_group_instance_id(if v >= 3 { g.opt(Gen::str) } else { None })
        .with_topics(g.vec(|g| {
            txn_offset_commit_request::TxnOffsetCommitRequestTopic::default()
                .with_name(g.str())
                .with_topic_id(g.uuid())
                .with_partitions(g.vec(partition))
        }))
}

pub fn describe_transactions(g: &mut Gen, _v: i16) -> DescribeTransactionsRequest {
    build!(g, _v, DescribeTransactionsRequest, {
        with_transactional_ids => g.vec(Gen::str);
        with_unknown_tagged_fields => g.tags();
    })
}

pub fn list_transactions(g: &mut Gen, v: i16) -> ListTransactionsRequest {
    build!(g, v, ListTransactionsRequest, {
        with_state_filters => { let mut all = g.vec(Gen::str); all.truncate(100); all };
        with_producer_id_filters => g.vec(|g| g.i64().into());
        with_duration_filter if v >= 1 => g.i64();
        with_transactional_id_pattern if v >= 2 => g.opt(Gen::str);
        with_unknown_tagged_fields => g.tags();
    })
}
