//! The shell of the [key index](ringlog_machine::data_plane::replica::KeyIndex): sessions, deletions, and extensions for `always`.

use super::storage_io::thread_set;
use super::{Shard, search};
use crate::device::with_class;
use crate::logging;
use crate::runtime::blocking::{Lane, blocking_in_set};
use crate::runtime::task;
use ringlog_machine::data_plane::key_index::Session;
use ringlog_machine::data_plane::replica::IndexEvent;
use ringlog_storage::PartitionKey;
use ringlog_storage::background::Class;
use std::cell::Cell;
use std::io::ErrorKind;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

const EXTENSION_INTERVAL_MS: u64 = 10_000;
/// The partitions that are visited before other tasks get a turn.
const PARTITIONS_PER_TURN: usize = 128;

pub(super) fn begin(shard: &Shard, key: &PartitionKey, offsets: Range<i64>) -> Option<Session> {
    shard.input().replicas.key_index().begin(key, offsets, shard.random_uuid().into_bytes())
}

pub(super) fn end(shard: &Shard, session: Session) {
    let directory = shard.shared.data_dirs[session.scope.volume].path.display();
    let events = shard.input().replicas.key_index().end(session);
    for event in events {
        match event {
            IndexEvent::Damaged(file, error) => {
                logging::warn!(%directory, file, %error, "dropped a damaged key index file and scanned its range");
            }
            IndexEvent::Unwritten(file, error) => {
                logging::warn!(%directory, file, %error, "cannot write a key index file");
            }
            IndexEvent::Full(limit) => {
                logging::warn!(
                    limit,
                    "reached the limit of key index files per shard; new records are scanned"
                );
            }
        }
    }
}

/// Directly follows the first image.
pub(super) fn restore(shard: &Shard) {
    for (volume, dir) in shard.shared.data_dirs.iter() {
        shard.input().replicas.key_index().restore(volume, &dir.index_list.loaded);
    }
}

/// Hands the valid files over, once the logs are written out.
pub(super) fn stop(shard: &Shard) {
    for (volume, dir) in shard.shared.data_dirs.iter() {
        dir.index_list.collect(shard.input().replicas.key_index().list(volume));
    }
}

/// The periodic tasks. They are separate because an extension can take minutes, which a full disk cannot wait for.
#[derive(Default)]
pub(super) struct Tasks {
    is_maintaining: Rc<Cell<bool>>,
    is_extending: Rc<Cell<bool>>,
    next_extension_ms: u64,
}

impl Tasks {
    /// Called once a second.
    pub fn start_due(&mut self, shard: &Rc<Shard>, now_ms: u64) {
        if !shard.replicas().view().has_key_index() || shard.clients.is_stopping.get() {
            return;
        }
        start_unless_running(&self.is_maintaining, maintain(Rc::clone(shard)));
        if now_ms >= self.next_extension_ms {
            self.next_extension_ms = now_ms + EXTENSION_INTERVAL_MS;
            start_unless_running(&self.is_extending, extend(Rc::clone(shard)));
        }
    }
}

fn start_unless_running(is_running: &Rc<Cell<bool>>, work: impl Future<Output = ()> + 'static) {
    if !is_running.replace(true) {
        let is_running = Rc::clone(is_running);
        task::begin_later(async move {
            work.await;
            is_running.set(false);
        });
    }
}

/// A walk over the indexed partitions, which may change meanwhile.
#[derive(Default)]
struct Walk {
    last: Option<PartitionKey>,
    count: usize,
}

impl Walk {
    async fn next(&mut self, shard: &Shard) -> Option<PartitionKey> {
        self.count += 1;
        if self.count.is_multiple_of(PARTITIONS_PER_TURN) {
            shard.timers.sleep(1).await;
        }
        self.last = shard.replicas().view().next_indexed(self.last);
        self.last.filter(|_| !shard.clients.is_stopping.get())
    }
}

async fn maintain(shard: Rc<Shard>) {
    let mut walk = Walk::default();
    while let Some(key) = walk.next(&shard).await {
        shard.input().replicas.key_index().maintain(&key);
    }
    let obsolete = shard.input().replicas.key_index().take_obsolete();
    // The next start deletes what a stop leaves.
    for (volume, key, file) in obsolete.into_iter().take_while(|_| !shard.clients.is_stopping.get()) {
        let disk = Arc::clone(&shard.shared.data_dirs[volume].disk);
        let remove = move || with_class(Class::Deletion, || disk.remove_file(&file.path(&key)));
        if let Err(error) = blocking_in_set(thread_set(&shard, volume), Lane::Read, remove).await
            && error.kind() != ErrorKind::NotFound
        {
            logging::warn!(file = file.path(&key), %error, "cannot delete a key index file");
        }
    }
}

async fn extend(shard: Rc<Shard>) {
    let mut walk = Walk::default();
    while let Some(key) = walk.next(&shard).await {
        let offsets = shard.input().replicas.key_index().take_extension(&key);
        if let Some(offsets) = offsets {
            search::extend_index(&shard, key, offsets).await;
        }
    }
}
