//! Carries the effects of a shard's share partitions.

use crate::cluster::broker::{Shard, Volume};
use crate::cluster::world::{Request, ShardEvent, ShardId, World};
use ringlog_machine::coordinators::share::{ShareEffect, ShareRead};

/// Reads the files of a planned read. Returns `None` if they are gone.
fn read_files(shard: &Shard, ShareRead { key, consumer, read, .. }: &mut ShareRead) -> Option<()> {
    if let Some(file) = read.from_file.take() {
        shard.current_key(shard.replica(key)?.ix, &file.segment, file.offset)?;
        shard.read_file(read, &file, consumer);
    }
    let Some(lookup) = &mut read.aborted else { return Some(()) };
    let Volume { disk, .. } = &shard.volumes[lookup.volume().index()];
    lookup.load(disk).ok()
}

impl World {
    pub(in crate::cluster::world) fn carry_out_share(&mut self, id: ShardId, effect: ShareEffect<u64>) {
        match effect {
            ShareEffect::Acknowledged(token, results) => match self.end(id, token) {
                Request::Acknowledge(request) => self.on_acks_answered(&request, &results),
                request => unreachable!("{request:?} is not an acknowledgement"),
            },
            ShareEffect::Wake(poll) => self.on_share_wake(poll),
            ShareEffect::Read(..) | ShareEffect::Search { .. } | ShareEffect::CopyDeadLetters(..) => {
                self.after_read(id, ShardEvent::ShareWork(Box::new(effect)));
            }
            ShareEffect::ReleaseBuffer(_) => {}
            ShareEffect::CreateTopic(topic) => panic!("{topic:?} is created although that is disabled"),
            ShareEffect::DeadLettersFailed { .. } => self.counts.note("dead letters retried"),
            ShareEffect::LimitReached { limit, .. } => {
                assert!(limit.contains("max.record.locks"), "{limit} is reached")
            }
        }
    }

    /// Completes an effect that blocks. Now and then it fails.
    pub(in crate::cluster::world) fn do_share_work(&mut self, id: ShardId, work: ShareEffect<u64>) {
        let (now, fails) = (self.time(id.at), !self.is_calm && self.rng.percent(5));
        let shard = self.shard_mut(id);
        let complete = |mut read: Box<ShareRead>| {
            if fails || read_files(shard, &mut read).is_none() {
                read.read.records.clear();
            }
            *read
        };
        match work {
            ShareEffect::Read(partition, read) => {
                let read = complete(read);
                shard.machine.with_shares(|shares, replicas| shares.on_read(now, replicas, partition, read));
                self.counts.note("files read for share groups");
            }
            ShareEffect::CopyDeadLetters(partition, read, job) => {
                let batch = job.run(&complete(read).read.records);
                shard
                    .machine
                    .with_shares(|shares, replicas| shares.on_dead_letters(now, replicas, partition, batch));
            }
            ShareEffect::Search { id: partition, key, timestamp, end } => {
                let offset =
                    shard.replica(&key).filter(|it| it.partition.is_leader && !fails).map(|replica| {
                        let found =
                            replica.records().into_iter().find(|record| record.timestamp >= timestamp);
                        found.map_or(end, |record| record.offset.min(end))
                    });
                shard
                    .machine
                    .with_shares(|shares, replicas| shares.on_search(now, replicas, partition, offset));
            }
            _ => unreachable!("no other effect blocks"),
        }
    }
}
