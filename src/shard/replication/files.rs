//! Files of this shard's logs, read for followers.

use super::frame;
use crate::machine::partition::{Head, is_whole_at};
use crate::runtime::blocking::blocking;
use crate::runtime::perturb::{Step, pause};
use crate::shard::Shard;
use bytes::Bytes;
use ringlog_storage::disk::is_damage;
use ringlog_storage::reader::Reading;
use ringlog_storage::store::{ColdRead, PartitionIx};
use std::rc::Rc;

impl Shard {
    /// Whether what was read of a file is to be trusted: what was cut or deleted meanwhile may have been read as it was, or not
    /// at all.
    fn is_current(&self, ix: PartitionIx, read: &ColdRead, offset: i64) -> bool {
        let store = self.store.borrow();
        let is_there = self.partitions.borrow().at(ix).is_some();
        is_there && store.is_current(ix, read) && offset >= store.start_offset(ix)
    }

    /// Reads records from a segment's file for a follower.
    pub(in crate::shard) async fn send_file(
        self: Rc<Self>,
        to: u64,
        head: Head,
        ix: PartitionIx,
        read: ColdRead,
        (offset, limit, max_bytes): (i64, i64, usize),
    ) {
        let reading = Reading::new(read.clone(), offset, limit, max_bytes);
        // Its turn is over before the next file is asked for below, or that would be read before what consumers wait for.
        let found = self
            .read_in_turn(reading, &self.copies_beside_commits, || true)
            .await
            .expect("it is wanted to the end");
        let is_current = self.is_current(ix, &read, offset);
        if let Some(error) = found.as_ref().err().filter(|error| is_current && is_damage(error)) {
            // The follower asks again and again. What is lost is said once.
            tracing::debug!(offset, %error, "cannot read records for a follower");
            self.replicate(|machine, store, out| machine.file_lost(to, head, (ix, offset), store, out));
            return self.pump();
        }
        let found = found.ok().filter(|_| is_current);
        let sent = found.as_ref().map(|(records, end)| (*end, records.len() as u64));
        // Also where the partition is gone: the next file is read when this one is done with.
        self.replicate(|machine, store, _| machine.file_read(to, head, sent, store));
        if let Some((records, _)) = found {
            let bytes = records.len();
            self.counters.replicated_bytes.add(bytes as u64);
            self.say(to, [frame::records(head, bytes), Bytes::from_owner(records)]);
        }
        self.pump();
    }

    /// Looks at the batch at this offset, of this leader epoch, which a follower got damaged. The partition has lost it where it
    /// is damaged in its file, too.
    pub(super) async fn check_file(
        self: &Rc<Self>,
        ix: PartitionIx,
        read: ColdRead,
        (offset, epoch): (i64, Option<i32>),
    ) {
        let permit = self.cold_reads.acquire_permit(1).await;
        let _permit = permit.expect("the semaphore lives as long as its shard");
        let (disk, segments, planned) = (self.node.disk.clone(), self.node.segments.clone(), read.clone());
        let check = move || {
            let found = segments.read_copy(&*disk, &planned, offset, i64::MAX, 1);
            found.map_or_else(|error| is_damage(&error), |found| !is_whole_at(&found, offset, epoch))
        };
        let is_damaged = blocking(check).await;
        pause(Step::Read).await;
        if is_damaged && self.is_current(ix, &read, offset) {
            self.replicate(|machine, _, out| machine.note_lost(ix, offset, out));
            self.pump();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::wall_ms;
    use crate::machine::partition::Mark;
    use crate::runtime::perturb::Perturbation;
    use crate::runtime::task::begin_later;
    use crate::shard::tests::lab::Lab;
    use crate::shard::tests::leadership::replicate;
    use ringlog_storage::store::ReadPlan;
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
            let all = shard.partitions.borrow().all();
            let ix = all.iter().find(|one| &*one.topic == name).expect("the topic is there").ix;
            let plan = shard.store.borrow().read(ix, offset, i64::MAX, 1);
            let ReadPlan::Cold(read) = plan else { panic!("what a start finds is in files") };
            let (shard, looked) = (Rc::clone(shard), look(Rc::clone(shard), ix, read));
            begin_later(async move {
                looked.await;
                let is_lost = shard.replicas.borrow().machine.lost().any(|(lost, _)| lost == ix);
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
                    let epoch = shard.store.borrow().epochs(ix).epoch_at(offset);
                    shard.check_file(ix, read, (offset, epoch)).await;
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
            // Other damage the consumer finds.
            let error = if matches!(name, "epoch" | "value") { 0 } else { STORAGE_ERROR };
            let offsets = [records, 2 * records, 3 * records - 1];
            let errors = offsets.map(|offset| client.fetch(name, 0, offset).error_code);
            assert_eq!(errors, [0, error, error], "{name}");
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
                shard.send_file(0, head, ix, read, (offset, 3, 1))
            });
            assert_eq!(is_lost, lost, "offset {offset}");
        }
    }
}
