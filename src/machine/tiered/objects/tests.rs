//! Names, objects and manifests.

use std::ops::Range;

use bytes::Bytes;
use ringlog_storage::batch::{BatchBuilder, filler};
use ringlog_storage::compression::Codec;
use ringlog_storage::transactions::AbortedRange;
use uuid::Uuid;

use super::*;

const ID: ObjectId = ObjectId { version: 7, random: 0xab };

fn source() -> Source {
    Source { topic: "t".into(), topic_id: Uuid::from_u128(1), partition: 2 }
}

fn batch(offsets: Range<i64>, value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::None);
    for offset in offsets.clone() {
        builder.push(offset, None, Some(&vec![0; value_bytes]), &[]);
    }
    builder.build(offsets.start, 3).into()
}

fn object(start: i64, batches: &[Bytes], aborted: &[AbortedRange]) -> (Entry, Bytes) {
    let mut writer = ObjectWriter::new(start);
    writer.push(&mut batches.concat().into()).unwrap();
    let (entry, payload) = writer.finish(ID, &source(), aborted).unwrap();
    (entry, payload.0.concat().into())
}

fn read(store: &mut MemoryStore, request: &StoreRequest) -> Bytes {
    let StoreReply::Data(bytes) = store.execute(request).unwrap() else { panic!("not a read") };
    bytes
}

/// Returns the start offsets of the objects, and the number of reads.
fn walk(
    store: &mut MemoryStore,
    manifest: ManifestRef,
    offsets: Range<i64>,
) -> Result<(Vec<i64>, usize), FormatError> {
    let (mut walk, mut starts, mut reads) = (Walk::new(manifest, offsets), Vec::new(), 0);
    loop {
        match walk.step() {
            Step::Object(entry) => starts.push(entry.offsets.start),
            Step::Load(_, request) => {
                assert!(walk.loaded(b"corrupted in transit").is_err());
                walk.loaded(&read(store, &request))?;
                reads += 1;
            }
            Step::Done => return Ok((starts, reads)),
        }
    }
}

#[test]
fn no_name_leaves_the_store_and_an_id_has_one_spelling() {
    for name in
        ["", "/a", "a/", "a//b", "..", "a/../b", "./a", ".uploads/a", "a\\b", "a\0", "%2e", &"a".repeat(256)]
    {
        assert_eq!(ObjectName::new(name), None, "{name}");
    }
    let name = "data/00000000000000000007/00000000000000ab";
    assert_eq!((Some(ID.name()), ObjectId::parse(name)), (ObjectName::new(name), Some(ID)));
    for other in ["data/7/ab", &name.replace("ab", "AB"), &name.replace("/0", "/+"), &format!("{name}/..")] {
        assert!(serde_json::from_value::<ObjectId>(other.into()).is_err(), "{other}");
    }
}

#[test]
fn an_object_may_start_inside_a_batch_and_has_blocks_of_whole_batches() {
    let batches = [batch(0..4, 10), batch(4..5, 10), batch(5..6, BLOCK_BYTES), batch(6..8, 10)];
    let aborted = [AbortedRange { producer_id: 1, first_offset: 4, marker_offset: 99 }];
    let (entry, bytes) = object(2, &batches, &aborted);
    assert_eq!((entry.offsets.clone(), entry.last_epoch, entry.max_timestamp), (2..8, 3, 7));
    let (footer, records) = read_object(&entry, &bytes).unwrap();
    assert!(records == batches.concat() && footer.aborted == aborted && footer.source == source());
    assert!(footer.blocks.into_iter().map(|block| block.offsets).eq([2..5, 5..6, 6..8]));
    assert_eq!(check_batches(&records, &entry.offsets), Ok(()));
}

#[test]
fn a_batch_above_the_object_size_is_alone_and_not_copied() {
    let (mut writer, large) = (ObjectWriter::new(0), batch(0..1, OBJECT_BYTES));
    let mut next = batch(1..2, 1);
    writer.push(&mut large.clone()).unwrap();
    writer.push(&mut next).unwrap();
    assert!(writer.is_full() && next == batch(1..2, 1));
    assert_eq!(writer.finish(ID, &source(), &[]).unwrap().1.0[0].as_ptr(), large.as_ptr());
}

#[test]
fn the_writer_stops_at_a_gap_an_overlap_a_wrong_checksum_or_an_incomplete_batch() {
    let mut corrupt = batch(2..3, 1).to_vec();
    corrupt[62] ^= 1;
    let cases = [
        (batch(3..4, 1), false),
        (batch(1..3, 1), false),
        (corrupt.into(), false),
        (batch(2..3, 9).slice(..65), true),
    ];
    for (second, is_ok) in cases {
        let (mut writer, mut records) =
            (ObjectWriter::new(0), [batch(0..2, 1), second.clone()].concat().into());
        assert_eq!(writer.push(&mut records).is_ok(), is_ok);
        assert_eq!((writer.end_offset(), records), (2, second));
    }
}

#[test]
fn a_filler_that_overlaps_the_end_is_trimmed() {
    let around = |offsets| [batch(0..2, 1), filler(offsets, 3).to_vec().into(), batch(9..10, 1)];
    assert_eq!(object(0, &around(1..9), &[]), object(0, &around(2..9), &[]));
}

#[test]
fn any_changed_byte_a_truncation_and_a_misplaced_object_are_detected() {
    let (entry, bytes) = object(0, &[batch(0..2, 1)], &[]);
    for at in 0..bytes.len() {
        let mut changed = bytes.to_vec();
        changed[at] ^= 2;
        assert!(matches!(read_object(&entry, &changed.into()), Err(FormatError::Damaged(_))), "{at}");
        assert!(read_object(&entry, &bytes.slice(..at)).is_err(), "{at}");
    }
    assert!(read_object(&Entry { id: ObjectId { random: 1, ..ID }, ..entry }, &bytes).is_err());
}

#[test]
fn a_newer_format_is_not_reported_as_damage() {
    let (entry, bytes) = object(0, &[batch(0..2, 1)], &[]);
    let mut footer = bytes[entry.footer().start as usize..bytes.len() - 10].to_vec();
    footer.extend(b"\0\x02RLOB");
    footer.extend(crc32fast::hash(&footer).to_be_bytes());
    assert_eq!(Footer::decode(&entry, &footer), Err(FormatError::Newer(2)));
}

#[test]
fn a_manifest_stays_small_and_a_walk_reads_only_the_pages_of_its_range() {
    let (mut store, mut ids, mut manifest) =
        (MemoryStore::default(), IdSource::new(0), Manifest::new(source()));
    let (template, mut references) = (object(0, &[batch(0..2, 1)], &[]).0, Vec::new());
    for start in (0..1_200).step_by(2) {
        manifest.push(Entry { id: ids.issue(0), offsets: start..start + 2, ..template.clone() });
        let (reference, puts) = manifest.write(&mut ids, 0).unwrap();
        assert!(reference.bytes < 2_048 && puts.iter().all(|put| store.execute(put).is_ok()));
        assert_eq!(Manifest::decode(&reference, &read(&mut store, &reference.get())).as_ref(), Ok(&manifest));
        references.push(reference);
    }
    assert_eq!(walk(&mut store, references[599], 0..1_200).unwrap().0, Vec::from_iter((0..1_200).step_by(2)));
    assert_eq!(walk(&mut store, references[599], 31..34), Ok((vec![30, 32], 4)));
    assert_eq!(walk(&mut store, references[1], 0..4), Ok((vec![0, 2], 1)));
    assert!(walk(&mut store, references[1], 0..5).is_err());
}
