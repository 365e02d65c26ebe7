//! Carries out the effects of the shard's share manager.

use super::input;
use crate::clock::monotonic_ms;
use crate::logging;
use crate::runtime::blocking::{Lane, blocking_in_set};
use crate::runtime::task::begin_later;
use crate::shard::host::RequestToken;
use crate::shard::memory::Held;
use crate::shard::storage_io::hold_unless_hung;
use crate::shard::{Shard, controller, coordinators, fetch, file_reads, handlers, queries};
use ringlog_api::partitions::About;
use ringlog_machine::base::budget::Class;
use ringlog_machine::cluster::metadata::{Command, NewTopic, Reply};
use ringlog_machine::coordinators::share::{DeadLetterJob, PartitionId, Poll, ShareEffect, ShareRead};
use ringlog_machine::data_plane::replica::PROPOSAL_TIMEOUT_MS;
use std::rc::Rc;
use std::sync::atomic::AtomicU64;

pub(in crate::shard) fn carry_out(shard: &Rc<Shard>, effect: ShareEffect<RequestToken>) {
    match effect {
        ShareEffect::Acknowledged(token, results) => {
            let RequestToken::Share(token) = token else { unreachable!("`acknowledge` has made the token") };
            let _ = token.send(results);
        }
        ShareEffect::Wake(Poll { shard: home, number }) if home == shard.id => {
            fetch::wake(shard, number, None)
        }
        ShareEffect::Wake(Poll { shard: home, number }) => {
            shard.send(home, move |home| fetch::wake(home, number, None));
        }
        ShareEffect::Read(id, read) => begin_later(fill_buffer(Rc::clone(shard), id, *read)),
        ShareEffect::ReleaseBuffer(id) => drop(shard.requests.shares.buffers.borrow_mut().remove(&id)),
        ShareEffect::Search { id, key, timestamp, end } => {
            let shard = Rc::clone(shard);
            begin_later(async move {
                let query = About { key, leader_epoch: -1, question: timestamp };
                let found = queries::list_offset(&shard, query, false).await.ok();
                let offset = found.map(|found| if found.offset < 0 { end } else { found.offset });
                shard.pulse().beat();
                input(&shard, |shares, now, replicas| shares.on_search(now, replicas, id, offset));
            });
        }
        ShareEffect::CopyDeadLetters(id, read, job) => {
            begin_later(copy_dead_letters(Rc::clone(shard), id, *read, job))
        }
        ShareEffect::CreateTopic(topic) => begin_later(create_topic(Rc::clone(shard), *topic)),
        ShareEffect::DeadLettersFailed { group, topic, reason } => {
            static DUE_MS: AtomicU64 = AtomicU64::new(0);
            if handlers::is_due(&DUE_MS, monotonic_ms()) {
                logging::warn!(
                    group = &*group,
                    topic = &*topic,
                    reason,
                    "cannot write dead letters; retrying"
                );
            }
        }
        ShareEffect::LimitReached { limit, group } => coordinators::log_limit(limit, &group),
    }
}

/// Completes a read, and returns its memory.
async fn complete(shard: &Rc<Shard>, ShareRead { key, offset, consumer, read }: &mut ShareRead) -> Held {
    let mut held = shard.memory.wait_for(Class::Responses, read.memory.max(1)).await;
    file_reads::fill(shard, consumer, read, || true).await;
    if !file_reads::load_aborted(shard, *key, *offset, read).await {
        read.records.clear();
    }
    held.shrink(read.memory);
    held
}

async fn fill_buffer(shard: Rc<Shard>, id: PartitionId, mut read: ShareRead) {
    let held = complete(&shard, &mut read).await;
    shard.requests.shares.buffers.borrow_mut().insert(id, held);
    shard.pulse().beat();
    input(&shard, |shares, now, replicas| shares.on_read(now, replicas, id, read));
}

async fn copy_dead_letters(shard: Rc<Shard>, id: PartitionId, mut read: ShareRead, job: DeadLetterJob) {
    // This memory comes first, so that a job that waits for it blocks no fetch.
    let held = shard.memory.wait_for(Class::Opened, DeadLetterJob::MEMORY_BYTES).await;
    let volume = file_reads::volume_of(&shard, &read.key);
    let copy = async {
        let _records = complete(&shard, &mut read).await;
        blocking_in_set(0, Lane::General, move || job.run(&read.read.records)).await
    };
    let batch = match volume {
        Some(volume) => hold_unless_hung(&shard, volume, held, copy).await,
        None => copy.await,
    };
    shard.pulse().beat();
    input(&shard, |shares, now, replicas| shares.on_dead_letters(now, replicas, id, batch));
}

async fn create_topic(shard: Rc<Shard>, topic: NewTopic) {
    let (creating, name) = (&shard.requests.shares.creating, topic.name.clone());
    if !creating.borrow_mut().insert(name.clone()) {
        return;
    }
    let command = Command::CreateTopics { topics: vec![topic], validate_only: false };
    if let Ok(Reply::Created(created)) = controller::submit(&shard, command, PROPOSAL_TIMEOUT_MS).await {
        handlers::log_not_created(&Ok(created));
    }
    creating.borrow_mut().remove(&name);
}
