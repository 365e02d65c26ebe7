//! Patches of a segment in a real directory.

use super::mutant::{self, Mutant};
use super::{Patch, PatchStatus};
use crate::batch::{BatchBuilder, CRC_START, filler};
use crate::compression::Codec;
use crate::disk::faulty::{Broken, FaultyDisk};
use crate::disk::{BLOCK, read_file};
use crate::epochs::Epochs;
use crate::read_plan::{ColdRead, SegmentLocation};
use crate::reader::Segments;
use crate::volume_ix::VolumeIx;

fn batch(offset: i64, epoch: i32, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(1, None, Some(value), &[]);
    builder.build(offset, epoch)
}

fn log(batches: i64, value: &[u8]) -> Vec<Vec<u8>> {
    (0..batches).map(|offset| batch(offset, 3, value)).collect()
}

/// Patches a file that should hold `intact`. Returns the patched segment, if there is one. An empty `donor` means that
/// there is no other replica.
fn patched(intact: &[Vec<u8>], file: &[u8], broken: &[Broken], donor: &[Vec<u8>]) -> Option<Vec<u8>> {
    patched_from(0, intact, file, broken, donor)
}

fn patched_from(
    first: i64,
    intact: &[Vec<u8>],
    file: &[u8],
    broken: &[Broken],
    donor: &[Vec<u8>],
) -> Option<Vec<u8>> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("0.log"), file).unwrap();
    let (disk, mut epochs, bytes) = (FaultyDisk::new(directory.path()), Epochs::new(), intact.concat().len());
    disk.broken(broken);
    epochs.assign(3, 0);
    let segment = ColdRead {
        location: SegmentLocation::local(VolumeIx::FIRST, "0.log".to_owned(), "0.idx".to_owned()),
        base: 0,
        end: intact.len() as i64,
        bytes: bytes as u64,
        sealed: true,
        direct: true,
        unindexed: 0,
        start: None,
        cuts: 0,
        epochs,
    };
    let (mut patch, mut asked) = (Patch::new(segment, false, first, "repair/copy".to_owned()), None);
    loop {
        match *patch.status() {
            PatchStatus::Running => patch.step(&Segments::new(1), &disk),
            PatchStatus::NeedsBatch(offset) if asked.replace(offset) == Some(offset) => patch.finish(),
            PatchStatus::NeedsBatch(_) if donor.is_empty() => patch.relabel(),
            PatchStatus::NeedsBatch(offset) => {
                patch.donate(donor.get(offset as usize..).unwrap_or_default().concat())
            }
            PatchStatus::Patched => return Some(read_file(&disk, "repair/copy").unwrap()[..bytes].to_vec()),
            PatchStatus::Unchanged | PatchStatus::Failed(_) => return None,
        }
    }
}

fn flipped(log: &[Vec<u8>], positions: &[usize]) -> Vec<u8> {
    let mut file = log.concat();
    positions.iter().for_each(|at| file[*at] ^= 1 << (at % 8));
    file
}

#[test]
fn any_damaged_byte_is_replaced_and_a_single_replica_corrects_only_an_epoch() {
    let log = log(3, b"value");
    assert_eq!(patched(&log, &log.concat(), &[], &log), None);
    for at in 0..log.concat().len() {
        assert_eq!(patched(&log, &flipped(&log, &[at]), &[], &log), Some(log.concat()), "byte {at}");
        let is_epoch = (12..16).contains(&(at % log[0].len()));
        assert_eq!(
            patched(&log, &flipped(&log, &[at]), &[], &[]),
            is_epoch.then(|| log.concat()),
            "byte {at}"
        );
    }
}

#[test]
fn a_truncated_batch_that_was_not_overwritten_is_replaced_and_never_relabeled() {
    let log = log(3, b"value");
    let file = [log[0].clone(), batch(1, 2, b"stale"), log[2].clone()].concat();
    assert_eq!(patched(&log, &file, &[], &log), Some(log.concat()));
    assert_eq!(patched(&log, &file, &[], &log[..1]), None);
}

#[test]
fn a_patch_does_not_start_where_a_wrong_length_ends() {
    let log = log(4, b"value");
    let file = flipped(&log, &[log[0].len() + 11]);
    assert_eq!(patched_from(2, &log, &file, &[], &log), Some(log.concat()));
}

#[test]
fn a_short_file_and_a_bad_sector_under_zeros_are_replaced() {
    let log = log(3, &vec![0; 1_500_000]);
    let sector = Broken::sector("0.log", 500 * BLOCK as u64..501 * BLOCK as u64);
    assert!(patched(&log, &log.concat(), &[sector], &log) == Some(log.concat()));
    assert!(patched(&log, &log[0][..100], &[], &log) == Some(log.concat()));
}

#[test]
fn a_batch_without_a_donor_does_not_hold_up_an_earlier_one() {
    let log = log(4, b"value");
    let [first, third] = [1, 3].map(|batches| batches * log[0].len() - 2);
    assert_eq!(patched(&log, &flipped(&log, &[first, third]), &[], &log[..1]), Some(flipped(&log, &[third])));
}

#[test]
fn a_batch_of_another_history_or_another_compaction_is_refused() {
    let full = log(3, b"value");
    let with = |middle: Vec<u8>| vec![full[0].clone(), middle, full[2].clone()];
    let (diverged, compacted, at) =
        (with(batch(1, 4, b"other")), with(filler(1..2, 3).to_vec()), full[0].len() + 30);
    for (local, donor) in [(&full, &diverged), (&full, &compacted), (&compacted, &full)] {
        assert_eq!(patched(local, &flipped(local, &[at]), &[], donor), None);
    }
    assert_eq!(patched(&compacted, &flipped(&compacted, &[at]), &[], &compacted), Some(compacted.concat()));

    // An empty batch of the same size, which keeps the state of a producer.
    let mut other = compacted.clone();
    other[1][50] ^= 1;
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &other[1][CRC_START..]) as u32;
    other[1][CRC_START - 4..CRC_START].copy_from_slice(&crc.to_be_bytes());
    for (bug, result) in [(None, None), (Some(Mutant::AnyBatchFits), Some(compacted.concat()))] {
        mutant::set(bug);
        assert_eq!(patched(&other, &flipped(&other, &[at]), &[], &compacted), result);
    }
}

#[test]
fn a_block_that_cannot_be_read_now_is_not_swapped_for_zeros() {
    let log = log(4, &[7; 3 * BLOCK]);
    let (file, sector) =
        (flipped(&log, &[100]), [Broken::sector("0.log", 10 * BLOCK as u64..11 * BLOCK as u64)]);
    assert!(patched(&log, &file, &sector, &log[..1]).is_none());
    assert!(patched(&log, &file, &sector, &log) == Some(log.concat()));
}
