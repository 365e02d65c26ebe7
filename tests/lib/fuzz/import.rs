//! The body of Import, and the batches that a log gets from it.

use bytes::{Buf, Bytes};
use ringlog_machine::data_plane::import::batches::{Step, next_step};
use ringlog_machine::data_plane::import::codec;
use ringlog_machine::data_plane::import::request::{Action, Append, ImportPartition, ImportRequest};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, BatchBuilder, IMPORTED_PRODUCER_BIT};
use ringlog_storage::compression::Codec;
use ringlog_storage::transactions::{Outcome, Producer, Transactions, marker_batch};

/// A gap may take many thousands of fillers.
const STEPS_MAX: usize = 64;

pub(super) fn run(input: &[u8]) -> bool {
    if let Some(response) = codec::decode_response(input) {
        assert_eq!(codec::encode_response(&response), input);
    }
    let Some(request) = codec::decode_request(Bytes::copy_from_slice(input)) else {
        return super::export::run(input);
    };
    assert_eq!(codec::encode_request(&request).concat(), input);
    request.partitions.into_iter().all(|partition| match partition.action {
        Action::Append(append) => apply(Append { records: with_checksums(&append.records), ..append }),
        Action::Probe | Action::Abort => true,
    })
}

fn with_checksums(records: &[u8]) -> Bytes {
    let mut records = records.to_vec();
    let mut rest = &mut records[..];
    while let Some(batch) = batch::peek(rest).ok().and_then(|info| rest.split_off_mut(..info.size)) {
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &batch[21..]) as u32;
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    records.into()
}

fn apply(mut append: Append) -> bool {
    let (mut end, mut transactions) = (0, Transactions::default());
    for _ in 0..STEPS_MAX {
        let store = |batch: &batch::Checked<'_>, transactions: &mut Transactions, at: i64| {
            let (info, stored) = (batch.info, [&batch.header(at, 0)[..], batch.body()].concat());
            assert!(info.base_offset == at && batch::crc_is_right(&stored));
            assert!(!(0..IMPORTED_PRODUCER_BIT).contains(&info.producer_id));
            transactions.on_scanned(&info, &stored, at);
            info.last_offset() + 1
        };
        let taken_bytes;
        (end, taken_bytes) = match next_step(&append, end, &transactions) {
            Err(_) => return false,
            Ok(Step::Done) => break,
            Ok(Step::Skip(bytes)) => (end, bytes),
            Ok(Step::Insert(batch)) => (store(&batch, &mut transactions, end), 0),
            Ok(Step::Copy(batch)) => (store(&batch, &mut transactions, end), batch.info.size),
        };
        append.records.advance(taken_bytes);
    }
    true
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut builder = BatchBuilder::new(Codec::None).producer(7, 0, 0).transactional(true, false);
    builder.push(1, Some(b"key"), Some(b"value"), &[]);
    let mut marker = marker_batch(Producer { id: 7, epoch: 0 }, Outcome::Abort, 0, 1);
    marker[..8].copy_from_slice(&9i64.to_be_bytes());
    let records = [&builder.build(3, 1)[..], &batch::filler(2..6, 1), &marker].concat().into();
    let append = Append { expected_end: 0, log_start: 3, end_offset: 1 << 33, records };
    let key = PartitionKey { topic: uuid::Uuid::from_u128(2), partition: 0 };
    let partitions = [Action::Probe, Action::Append(append), Action::Abort].map(|action| ImportPartition {
        key,
        run: 1,
        action,
    });
    let request = codec::encode_request(&ImportRequest { timeout_ms: 1, partitions: partitions.into() });
    [vec![request.concat()], super::export::seeds()].concat()
}
