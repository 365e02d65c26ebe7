//! Reads segment files for followers.

use crate::logging;
use crate::shard::Shard;
use crate::shard::file_reads::{self, Reader};
use ringlog_machine::data_plane::partition::is_whole_at;
use ringlog_machine::data_plane::replica::{FileCheck, FileRead};
use ringlog_storage::disk::is_damage;
use ringlog_storage::reader::Reading;
use std::rc::Rc;

pub(in crate::shard) async fn read(shard: Rc<Shard>, read: FileRead) {
    // The follower's window bounds the memory of a copy.
    let reading = Reading::planned(read.read.clone(), read.offset, read.limit, read.max_bytes);
    let reading = if shard.peers.takes_pipes(read.to) { reading.piped() } else { reading };
    let result =
        file_reads::read(&shard, reading, Reader::Follower, || true).await.expect("it is always wanted");
    if let Some(error) = result.as_ref().err().filter(|error| is_damage(error)) {
        // The follower retries again and again, and the machine reports corruption once.
        logging::debug!(offset = read.offset, %error, "cannot read records for a follower");
    }
    shard.pulse().beat();
    shard.input().replicas.on_file_read(shard.timing.read_time(), &read, result);
}

/// Checks whether a batch that a follower received corrupt is corrupt in its file too.
pub(super) async fn check(shard: Rc<Shard>, check: FileCheck) {
    let (segment, offset, epoch) = (check.read.clone(), check.offset, check.epoch);
    let is_corrupt = file_reads::read_once(&shard, segment.location.volume(), move |segments, disk| {
        let batch = segments.copy_records(disk, &segment, offset, i64::MAX, 1);
        batch.map_or_else(|error| is_damage(&error), |batch| !is_whole_at(&batch, offset, epoch))
    });
    if is_corrupt.await {
        shard.input().replicas.damage().on_corrupt_file(&check);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::wall_ms;
    use crate::runtime::perturb::Perturbation;
    use crate::runtime::task::begin_later;
    use crate::shard::tests::lab::Lab;
    use crate::shard::tests::leadership::replicate;
    use ringlog_machine::data_plane::partition::{Head, Mark};
    use ringlog_storage::read_plan::{ColdRead, ReadPlan};
    use ringlog_storage::store::PartitionIx;
    use ringlog_tests::broker::{PATIENCE, folder};
    use ringlog_tests::files::{files, flip, partition_folder};
    use ringlog_tests::requests::batch;
    use std::path::Path;
    use std::sync::mpsc;

    /// Topics whose logs are files of three batches, with so many records in each. Of the last one a byte is damaged: of its
    /// base offset, of its epoch, of its last offset, or of a value. With 50 records in each the base offset is 68 then, and not
    /// 100: the batch seems to hold some of its own offsets.
    const TOPICS: [(&str, i64, u64); 5] =
        [("place", 1, 7), ("low", 50, 7), ("epoch", 1, 15), ("end", 1, 23), ("value", 1, 2_000)];

    /// A broker that leads them alone.
    fn lab(data: &Path) -> Lab {
        let lab = Lab::over(data, 1, &[], Perturbation::default());
        let (mut client, mut damaged) = (lab.client(), Vec::new());
        for (name, records, byte) in TOPICS {
            client.create_topic(name, 1, &[]);
            let value = vec![7; 5_000 / records as usize];
            let batch = batch(&vec![&value[..]; records as usize], wall_ms(), None);
            for offset in [0, records, 2 * records] {
                assert_eq!(client.produce(name, 0, batch.clone()), (0, offset));
            }
            damaged.push((partition_folder(data, client.topic_id(name), 0), 2 * batch.len() as u64 + byte));
        }
        drop((client, lab));
        for (folder, byte) in damaged {
            flip(&files(&folder, "log")[0], byte);
        }
        Lab::over(data, 1, &[], Perturbation::default())
    }

    /// The same with another replica.
    fn replicated(data: &Path) -> Lab {
        let lab = lab(data);
        for (name, ..) in TOPICS {
            replicate(&lab, name, &[0, 7]);
        }
        lab
    }

    /// Whether records of a topic are lost once its shard has looked at the file that holds an offset.
    fn is_lost_after<F: Future<Output = ()> + 'static>(
        lab: &Lab,
        (name, offset): (&'static str, i64),
        look: impl FnOnce(Rc<Shard>, PartitionIx, ColdRead) -> F + Send + 'static,
    ) -> bool {
        let (tell, told) = mpsc::channel();
        lab.on(0, move |shard| {
            let all = shard.partitions();
            let ix = all.iter().find(|one| &*one.topic == name).expect("the topic is there").ix;
            let plan = shard.store().plan_read(ix, offset, i64::MAX, 1);
            let ReadPlan::Cold(read) = plan else { panic!("what a start finds is in files") };
            let (shard, looked) = (Rc::clone(shard), look(Rc::clone(shard), ix, read));
            begin_later(async move {
                looked.await;
                let is_lost = shard.replicas().replication().is_corrupt(ix);
                let _ = tell.send(is_lost);
            });
        });
        told.recv_timeout(PATIENCE).expect("the file is read")
    }

    #[test]
    fn records_are_lost_where_their_file_is_damaged() {
        let data = folder();
        let lab = replicated(data.path());
        for (name, records, _) in TOPICS {
            for (offset, lost) in [(0, false), (records, false), (2 * records, true)] {
                let is_lost = is_lost_after(&lab, (name, offset), move |shard, ix, read| async move {
                    let epoch = shard.store().epochs(ix).epoch_at(offset);
                    check(shard, FileCheck { ix, read, offset, epoch }).await;
                });
                assert_eq!(is_lost, lost, "{name}, offset {offset}");
            }
        }
    }

    /// It would ask for them again and again, and get nothing, or others.
    #[test]
    fn a_consumer_is_told_where_a_batch_is_not_the_one_that_belongs_there() {
        const STORAGE_ERROR: i16 = 56;
        let data = folder();
        let lab = lab(data.path());
        let mut client = lab.client();
        for (name, records, _) in TOPICS {
            let mut error_at = |offset| client.fetch(name, 0, offset).error_code;
            assert_eq!([error_at(records), error_at(2 * records)], [0, STORAGE_ERROR], "{name}");
            // The broker corrects a wrong epoch by itself.
            assert!(name == "epoch" || error_at(3 * records - 1) == STORAGE_ERROR, "{name}");
        }
    }

    /// It would be read again and again, and nothing sent.
    #[test]
    fn a_batch_is_lost_that_seems_to_end_beyond_the_log() {
        let data = folder();
        let lab = replicated(data.path());
        for (offset, lost) in [(1, false), (2, true)] {
            let is_lost = is_lost_after(&lab, ("end", offset), move |shard, ix, read| {
                let head = Head { slot: 0, mark: Mark { high_watermark: 0, log_start: 0 } };
                super::read(shard, FileRead { to: 0, head, ix, read, offset, limit: 3, max_bytes: 1 })
            });
            assert_eq!(is_lost, lost, "offset {offset}");
        }
    }
}
