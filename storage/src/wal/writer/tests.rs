//! Tests of the WAL's writer.

use super::*;
use crate::batch::BatchBuilder;
use crate::compression::Codec;
use crate::wal::scan::{Found, decide, find_commits};
use proptest::prelude::*;
use uuid::Uuid;

fn usage(use_id: u64, sequence: u64) -> FileUse {
    FileUse { generation: 1, use_id, sequence, file_bytes: 1 << 20, first_lsn: 1, shard: 0 }
}

fn writer(in_flight: usize) -> WalWriter<Vec<u8>> {
    let settings = WalSettings { file_bytes: 1 << 20, max_bytes: 4 << 20, commits_in_flight: in_flight };
    WalWriter::new(settings, usage(100, 1))
}

fn key() -> PartitionKey {
    PartitionKey { topic: Uuid::from_u128(1), partition: 0 }
}

fn append(wal: &mut WalWriter<Vec<u8>>, len: usize) -> Lsn {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(0, None, Some(&vec![1; len]), &[]);
    let batch = builder.build(0, 0);
    wal.append_frame(&key(), &Frame::Append { segment: 0, position: 0, batch: (&batch, &[]) }, 0)
}

#[test]
fn durable_moves_in_lsn_order_whatever_order_commits_complete_in() {
    let mut wal = writer(4);
    let commits: Vec<_> = (0..3)
        .map(|_| {
            append(&mut wal, 10);
            wal.submit().unwrap().commit
        })
        .collect();
    assert_eq!(wal.written(commits[2]), None);
    assert_eq!(wal.written(commits[1]), None);
    assert_eq!(wal.written(commits[0]), Some(3));
    assert_eq!(wal.backlog_bytes(), 0);
}

#[test]
fn beyond_the_commits_in_flight_the_filling_commit_grows() {
    let mut wal = writer(1);
    append(&mut wal, 10);
    let first = wal.submit().unwrap();
    append(&mut wal, 10);
    append(&mut wal, 10);
    assert!(wal.submit().is_none());
    wal.written(first.commit);
    let second = wal.submit().unwrap();
    assert_eq!(second.position, first.position + BLOCK as u64);
    assert_eq!(wal.written(second.commit), Some(3));
}

#[test]
fn a_few_small_commits_do_not_split_the_next_large_one() {
    let mut wal = writer(4);
    let mut commits_for = |batches: usize| {
        (0..batches).for_each(|_| _ = append(&mut wal, 4_000));
        std::iter::from_fn(|| wal.submit().map(|submission| wal.written(submission.commit))).count()
    };
    assert!(commits_for(14) > 1, "the buffers start small");
    assert_eq!([14, 1, 1, 1, 14, 1, 14].map(&mut commits_for), [1; 7]);
    (0..2 * SMALL_COMMITS_TO_SHRINK).for_each(|_| assert_eq!(commits_for(1), 1));
    assert_eq!(wal.capacity, COMMIT_BYTES_MIN);
}

#[test]
fn an_idle_log_states_its_durable_lsn_once() {
    let mut wal = writer(4);
    append(&mut wal, 10);
    let commit = wal.submit().unwrap().commit;
    wal.state_durable();
    assert!(wal.submit().is_none(), "not idle");
    wal.written(commit);
    assert!(wal.has_unstated());
    wal.state_durable();
    let statement = wal.submit().unwrap();
    assert_eq!(wal.written(statement.commit), None);
    assert!(!wal.has_unstated());
    wal.state_durable();
    assert!(wal.submit().is_none());
}

/// Prepares a whole file.
fn prepare(wal: &mut WalWriter<Vec<u8>>, request: FileRequest) {
    let mut next = Some(request);
    while let Some(part) = next {
        wal.file_ready(&part);
        next = if part.is_last() { None } else { wal.wants_file(0, false) };
    }
}

#[test]
fn debt_rises_as_the_room_runs_out_and_ends_with_the_new_file() {
    let mut wal = writer(4);
    let (mut request, mut debts) = (None, Vec::new());
    while !wal.is_out_of_room() {
        append(&mut wal, 30_000);
        while let Some(submission) = wal.submit() {
            wal.written(submission.commit);
        }
        request = request.or_else(|| wal.wants_file(7, false));
        debts.push(wal.preparation_debt());
        wal.check();
    }
    assert_eq!((debts[debts.len() / 2], debts.last()), (Debt::NONE, Some(&Debt::FULL)));
    debts.dedup();
    assert!(debts.is_sorted() && debts.len() > 5, "{debts:?}");
    prepare(&mut wal, request.unwrap());
    assert_eq!(wal.preparation_debt(), Debt::NONE);
}

#[test]
fn a_new_file_is_filled_without_waiting_for_commits() {
    const FILE: u64 = 8 << 20;
    let settings = WalSettings { file_bytes: FILE, max_bytes: 4 * FILE, commits_in_flight: 4 };
    let mut wal = WalWriter::new(settings, FileUse { file_bytes: FILE / 2, ..usage(100, 1) });
    append(&mut wal, 10);
    wal.submit().unwrap();
    let mut filled = 0;
    while let Some(part) = wal.wants_file(7, false) {
        let (from, to) = part.zeros.unwrap();
        assert_eq!((from, wal.preparation_debt()), (filled, Debt::NONE));
        filled = to;
        wal.file_ready(&part);
    }
    assert_eq!(filled, FILE);
}

#[test]
fn a_new_file_is_not_filled_beside_large_commits() {
    const FILE: u64 = 16 << 20;
    let settings = WalSettings { file_bytes: FILE, max_bytes: 4 * FILE, commits_in_flight: 4 };
    let mut wal = WalWriter::new(settings, FileUse { file_bytes: FILE, ..usage(100, 1) });
    let write = |wal: &mut WalWriter<Vec<u8>>, times| {
        for _ in 0..times {
            append(wal, 100_000);
            while let Some(submission) = wal.submit() {
                wal.written(submission.commit);
            }
        }
    };
    write(&mut wal, 1);
    let first = wal.wants_file(7, false).expect("none is ready behind the current one");
    write(&mut wal, 2);
    wal.file_ready(&first);
    let size = |part: FileRequest| part.zeros.map(|(from, to)| to - from);
    let late = wal.wants_file(7, false).expect("it is due");
    assert_eq!([first, late].map(size), [1 << 20, 4096].map(Some));
    assert!(late.is_last());
}

#[test]
fn a_drive_that_is_short_of_time_gets_no_zeros_for_small_commits() {
    const FILE: u64 = 8 << 20;
    let settings = WalSettings { file_bytes: FILE, max_bytes: 8 * FILE, commits_in_flight: 4 };
    let mut wal = WalWriter::new(settings, FileUse { file_bytes: FILE, ..usage(100, 1) });
    wal.skip_zeros(true);
    let mut zeros = 0;
    for _ in 0..3_000 {
        append(&mut wal, 10);
        let submission = wal.submit().unwrap();
        wal.written(submission.commit);
        if let Some(part) = wal.wants_file(7, false) {
            zeros += part.zeros.map_or(0, |(from, to)| to - from);
            wal.file_ready(&part);
        }
    }
    assert!(wal.used_bytes() > FILE && zeros < FILE / 2, "{zeros}");
}

#[test]
fn small_commits_after_a_burst_move_to_a_filled_file() {
    const FILE: u64 = 8 << 20;
    let settings = WalSettings { file_bytes: FILE, max_bytes: 8 * FILE, commits_in_flight: 4 };
    let mut wal = WalWriter::new(settings, FileUse { file_bytes: FILE, ..usage(100, 1) });
    let mut zeros = [0; 8];
    let [after_burst, at_end] = [(20, 500_000), (400, 10)].map(|(commits, bytes)| {
        let mut file = 0;
        for _ in 0..commits {
            append(&mut wal, bytes);
            let submission = wal.submit().unwrap();
            wal.written(submission.commit);
            file = submission.file as usize;
            if let Some(part) = wal.wants_file(7, false) {
                zeros[part.file as usize] += part.zeros.map_or(0, |(from, to)| to - from);
                wal.file_ready(&part);
            }
        }
        zeros[file]
    });
    assert!(after_burst < FILE / 2 && at_end == FILE, "{zeros:?}");
    wal.recycle(wal.durable());
    assert!(wal.surplus_file().is_some(), "a file with unwritten blocks is not used again");
}

#[test]
fn a_full_log_stalls_until_a_checkpoint_frees_a_file() {
    let mut wal = writer(4);
    let mut use_id = 200;
    let mut stalled = false;
    for _ in 0..200 {
        append(&mut wal, 100_000);
        while let Some(submission) = wal.submit() {
            wal.written(submission.commit);
        }
        use_id += 1;
        if let Some(request) = wal.wants_file(use_id, false) {
            prepare(&mut wal, request);
        }
        wal.check();
        if wal.is_out_of_room() {
            stalled = true;
            let covered = wal.durable();
            wal.recycle(covered);
            let request = wal.wants_file(use_id + 1000, false).expect("a free file is used again");
            assert_eq!(request.zeros, None);
            prepare(&mut wal, request);
            assert!(wal.submit().is_some());
            break;
        }
    }
    assert!(stalled, "4 MiB of files are not endless");
}

/// Appends and writes until the log stalls, preparing each file that it wants.
fn fill(wal: &mut WalWriter<Vec<u8>>, beyond_limit: usize) {
    let mut beyond = 0;
    for use_id in 1000.. {
        append(wal, 100_000);
        while let Some(submission) = wal.submit() {
            wal.written(submission.commit);
        }
        let request = wal.wants_file(use_id, false).or_else(|| {
            beyond += usize::from(wal.is_out_of_room());
            wal.wants_file(use_id, wal.is_out_of_room() && beyond <= beyond_limit)
        });
        match request {
            Some(request) => prepare(wal, request),
            None if wal.is_out_of_room() => break,
            None => {}
        }
        wal.check();
    }
}

#[test]
fn files_beyond_the_limit_are_given_back_and_their_numbers_used_again() {
    let mut wal = writer(4);
    fill(&mut wal, 3);
    assert!(wal.disk_bytes() > 6 << 20, "a checkpoint needed room beyond the 4 MiB");
    assert_eq!(wal.surplus_file(), None, "all of it is needed");
    wal.recycle(wal.durable());
    let before = wal.disk_bytes();
    let file = wal.surplus_file().expect("more than 4 MiB");
    assert_eq!(wal.surplus_file(), None, "one at a time");
    assert_eq!(wal.disk_bytes(), before, "it is on the disk until it is removed");
    wal.file_removed(file);
    let mut gone = vec![file];
    while let Some(file) = wal.surplus_file() {
        wal.file_removed(file);
        gone.push(file);
        wal.check();
    }
    assert!(wal.disk_bytes() <= 4 << 20 && wal.disk_bytes() > 3 << 20, "{gone:?}: no more than need be");
    // A later burst takes the lowest of the numbers first, and makes the file anew.
    let lowest = *gone.iter().min().expect("some went");
    fill(&mut wal, 0);
    let request = wal.wants_file(7, true).expect("beyond the limit");
    assert_eq!((request.file, request.zeros.is_some()), (lowest, true));
    wal.file_failed(&request);
    wal.check();
    let again = wal.wants_file(8, true).expect("what failed is asked for again");
    assert_eq!((again.file, again.zeros.is_some()), (lowest, true));
}

#[test]
fn files_double_up_to_their_size_and_those_too_small_to_be_used_again_are_given_back() {
    let settings = WalSettings { file_bytes: 1 << 20, max_bytes: 4 << 20, commits_in_flight: 4 };
    let mut wal = WalWriter::new(settings, FileUse { file_bytes: 256 << 10, ..usage(100, 1) });
    let mut sizes = Vec::new();
    while wal.disk_bytes() < 2 << 20 {
        append(&mut wal, 100_000);
        while let Some(submission) = wal.submit() {
            wal.written(submission.commit);
        }
        if let Some(request) = wal.wants_file(wal.next_lsn(), false) {
            sizes.push(request.usage.file_bytes >> 10);
            prepare(&mut wal, request);
        }
    }
    sizes.dedup();
    assert_eq!(sizes, [512, 1024]);
    wal.recycle(wal.durable());
    for small in [1, 0] {
        assert_eq!(wal.surplus_file(), Some(small));
        wal.file_removed(small);
    }
    assert_eq!(wal.surplus_file(), None);
}

#[test]
fn a_frame_larger_than_a_file_gets_a_file_of_its_size() {
    let mut wal = writer(4);
    append(&mut wal, 3 << 20);
    assert!(wal.submit().is_none());
    let request = wal.wants_file(7, false).expect("a larger file");
    assert!(request.usage.file_bytes > 3 << 20);
    prepare(&mut wal, request);
    assert!(wal.submit().is_some());
}

/// Recovery takes the order of the sequences for the order of use.
#[test]
fn files_are_used_in_the_order_of_their_sequences_also_where_one_was_too_small() {
    let settings = WalSettings { file_bytes: 1 << 20, max_bytes: 8 << 20, commits_in_flight: 4 };
    let mut wal = WalWriter::new(settings, FileUse { file_bytes: 256 << 10, ..usage(100, 1) });
    let (mut sequences, mut small) = (Vec::new(), None);
    for use_id in 200..220 {
        // The second one is larger than the file that is ready by then.
        append(&mut wal, if use_id == 201 { 700_000 } else { 100_000 });
        while let Some(submission) = wal.submit() {
            sequences.push(wal.files.usage(submission.file).sequence);
            wal.written(submission.commit);
        }
        if let Some(request) = wal.wants_file(use_id, false) {
            small.get_or_insert(request);
            prepare(&mut wal, request);
        }
        wal.check();
    }
    assert_eq!(small.map(|request| request.usage.file_bytes), Some(512 << 10));
    assert!(sequences.is_sorted() && sequences[1] == 3, "{sequences:?}");
    assert!(sequences.last() > Some(&3), "the file of the large commit is full: {sequences:?}");
}

proptest! {
    /// What is written reads back through the scan, frame for frame.
    #[test]
    fn recovery_finds_what_was_written(lens in proptest::collection::vec(0usize..9000, 1..60), together in 1usize..5) {
        let mut wal = writer(4);
        let mut disk = vec![0u8; 1 << 20];
        let mut count = 0u64;
        for chunk in lens.chunks(together) {
            for len in chunk {
                append(&mut wal, *len);
                count += 1;
            }
            while let Some(s) = wal.submit() {
                disk[s.position as usize..][..s.buffer.len()].copy_from_slice(&s.buffer);
                wal.written(s.commit);
            }
        }
        prop_assert_eq!(wal.durable(), count);
        let found = find_commits(&disk, &usage(100, 1)).into_iter().map(|info| Found { file: 0, info }).collect();
        let verdict = decide(found, 0, 0).unwrap();
        prop_assert_eq!(verdict.end, count);
    }
}
