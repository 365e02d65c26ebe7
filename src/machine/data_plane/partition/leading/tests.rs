//! What a leader does with what its followers ask, and with their connections.

use super::super::{LOOK_MS, Role, fixture};
use super::*;
use crate::cluster::metadata::Partition as PartitionRecord;
use ringlog_storage::batch;

#[test]
fn partitions_are_sent_in_turn_from_files_and_from_memory() {
    let (mut replication, mut store, partitions) = fixture::broker(3, 4_096);
    let (replicas, isr, leader) = (vec![1, 2], vec![1], Some(1));
    let record = PartitionRecord { replicas, isr, leader, leader_epoch: 1, ..PartitionRecord::default() };
    let mut out = Actions::new();
    for ix in &partitions {
        let role = Role::Leader { record: &record, min_isr: 1 };
        assert!(replication.assign(*ix, role, &mut store, &mut out));
    }
    // The follower lacks everything of two of them, and of the last one only what is still to come.
    let fetch = |(partition, offset): (i32, i64)| {
        let (slot, key) = (partition as u64, fixture::key(partition));
        FetchFrom { slot, key, leader_epoch: 1, offset, last_epoch: -1, durable_end: offset }
    };
    let ask = Ask::Fetch([(0, 0), (1, 0), (2, 250)].map(fetch).to_vec());
    let find = |key: &PartitionKey| Some(partitions[key.partition as usize]);
    replication.accepted(1, 2, 20);
    replication.take_asked((0, 1), ask, find, &store, &mut out).unwrap();
    let mut read = Vec::new();
    for _ in 0..4 {
        store.append(partitions[2], &batch::stored(&fixture::batch(0, 10)).unwrap(), 1, 1);
        replication.note_append(partitions[2], &store, &mut out);
        out.clear();
        replication.flush(&store, &mut out);
        let is_sent = |action: &Action| matches!(action, Action::Records { head, .. } if head.slot == 2);
        assert!(out.iter().any(is_sent), "what is in memory does not wait");
        let file = out.iter().find_map(|action| match action {
            Action::ReadFile { head, offset, .. } => Some((*head, *offset)),
            _ => None,
        });
        let (head, offset) = file.unwrap();
        read.push(head.slot);
        replication.file_read(1, head, Some((offset + 10, 1_000)), &store);
    }
    assert_eq!(read, [0, 1, 0, 1]);
}

#[test]
fn a_follower_whose_connection_has_ended_is_asked_out_unless_it_asks_on_another_one() {
    for is_back in [false, true] {
        let (mut replication, mut store, partitions) = fixture::broker(1, 4_096);
        let (ix, mut out) = (partitions[0], Actions::new());
        let (replicas, isr, leader) = (vec![1, 2], vec![1, 2], Some(1));
        let record = PartitionRecord { replicas, isr, leader, leader_epoch: 1, ..PartitionRecord::default() };
        assert!(replication.assign(ix, Role::Leader { record: &record, min_isr: 1 }, &mut store, &mut out));
        let mut connect = |replication: &mut Replication, slot: u64| {
            let (key, offset) = (fixture::key(0), 240);
            let fetch = FetchFrom { slot, key, leader_epoch: 1, offset, last_epoch: -1, durable_end: offset };
            replication.accepted(slot, 2, 20);
            replication
                .take_asked((0, slot), Ask::Fetch(vec![fetch]), |_| Some(ix), &store, &mut out)
                .unwrap();
        };
        connect(&mut replication, 1);
        replication.ended(0, 1);
        if is_back {
            connect(&mut replication, 2);
        }
        for look in 0..5 {
            replication.look(look * LOOK_MS, |id| Some(10 * i64::from(id)), &mut store, &mut out);
        }
        assert_eq!(out.iter().any(|action| matches!(action, Action::ChangeIsr(_))), !is_back);
    }
}

/// A producer may wait for that, and write nothing more.
#[test]
fn the_watermark_moves_on_once_it_has_waited_for_a_follower_in_vain() {
    let (mut replication, mut store, partitions) = fixture::broker(1, 4_096);
    let (ix, mut out) = (partitions[0], Actions::new());
    let (replicas, isr, leader) = (vec![1, 2], vec![1], Some(1));
    let record = PartitionRecord { replicas, isr, leader, leader_epoch: 1, ..PartitionRecord::default() };
    let role = Role::Leader { record: &record, min_isr: 1 };
    assert!(replication.assign(ix, role, &mut store, &mut out));
    // It has everything, gets one more record, and no other.
    let (key, offset) = (fixture::key(0), 250);
    let fetch = FetchFrom { slot: 0, key, leader_epoch: 1, offset, last_epoch: -1, durable_end: offset };
    replication.accepted(1, 2, 20);
    replication.take_asked((0, 1), Ask::Fetch(vec![fetch]), |_| Some(ix), &store, &mut out).unwrap();
    let told = Ask::Ends { taken: 0, ends: vec![DurableEnd { slot: 0, end: 251 }] };
    for (look, before, after) in [(1, 251, 251), (2, 252, 252), (3, 252, 253)] {
        store.append(ix, &batch::stored(&fixture::batch(0, 10)).unwrap(), 1, 1);
        replication.note_append(ix, &store, &mut out);
        replication.flush(&store, &mut out);
        while let Some(submission) = store.next_commit() {
            store.commit_written(submission.commit);
        }
        while let Some(event) = store.next_event() {
            replication.note_event(event, (&mut store, 1), &mut out);
        }
        assert_eq!(replication.high_watermark(ix, &store), before);
        out.clear();
        replication.look(look * LOOK_MS, |id| Some(10 * i64::from(id)), &mut store, &mut out);
        assert_eq!(replication.high_watermark(ix, &store), after);
        let is_told = out.iter().any(|action| matches!(action, Action::Watermark(_)));
        assert_eq!(is_told, before < after, "whoever waits hears of it");
        let soon_ms = look * LOOK_MS + 1;
        replication.take_asked((soon_ms, 1), told.clone(), |_| Some(ix), &store, &mut out).unwrap();
    }
}
