//! The kinds of background work. Each has a topic of its own on the first broker.
//!
//! Progress is read from the file system where possible: a request or a scrape would delay the producers.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use ringlog_tests::client::Client;
use ringlog_tests::requests::Resource;

use super::PARTITIONS;
use crate::compaction::dirty_log::{DirtyLog, Shape};
use crate::compaction::set;
use crate::generator::{Load, Topic, without_errors};
use crate::moves::{connect, partitions, reassign};
use crate::process::wait_until;
use crate::run::Setup;
use crate::scale::SEGMENT_BYTES_MIN;
use crate::server::Server;
use crate::transfers::backup::Store;
use crate::{Outcome, disk, search};

const DELETED_BYTES: f64 = 2e9;
const OTHER_BYTES: f64 = 1e9;
const SEGMENTS_PER_PARTITION: i32 = 2;
const RECORD_BYTES: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Retention,
    TopicDeletion,
    Compaction,
    SealedBacklog,
    ActiveBacklog,
    Copy,
    Backup,
    Search,
}

impl Kind {
    /// The work of the row `all`.
    pub const COMBINED: [Kind; 6] = [
        Kind::Retention,
        Kind::TopicDeletion,
        Kind::Compaction,
        Kind::SealedBacklog,
        Kind::ActiveBacklog,
        Kind::Copy,
    ];

    /// Whether the work ends with the deletion of its segments.
    pub fn deletes(self) -> bool {
        matches!(self, Kind::Retention | Kind::TopicDeletion | Kind::Compaction)
    }

    pub fn reads(self) -> bool {
        !matches!(self, Kind::Retention | Kind::TopicDeletion)
    }
}

pub struct Work {
    pub kind: Kind,
    pub bytes: f64,
    topic: String,
    /// The segments that the work has yet to delete.
    pub doomed: Vec<PathBuf>,
    consumer: Option<Load>,
    store: Option<Store>,
}

impl Work {
    /// Writes the topic.
    pub fn prepare(kind: Kind, server: &Server, setup: &Setup) -> Outcome<Work> {
        let dir = server.dir.join("node0/topics");
        let list = || -> BTreeSet<PathBuf> {
            fs::read_dir(&dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
        };
        let earlier = list();
        let mut bytes = setup.scale.sized(if kind.reads() { OTHER_BYTES } else { DELETED_BYTES });
        let topic = write(kind, server, bytes)?;
        let mut segments = Vec::new();
        wait_until("the topic has segment files", || {
            segments = list().difference(&earlier).flat_map(|topic| disk::segments(topic)).collect();
            // Only a sealed segment has an index file.
            segments.retain(|path| {
                matches!(kind, Kind::TopicDeletion | Kind::ActiveBacklog)
                    || path.with_extension("idx").exists()
            });
            Ok(!segments.is_empty())
        })?;
        disk::evict(&segments);
        if kind == Kind::Retention {
            bytes = segments.iter().flat_map(fs::metadata).map(|file| file.len() as f64).sum();
        }
        let doomed = if kind.deletes() { segments } else { Vec::new() };
        let store = (kind == Kind::Backup).then(Store::sink).transpose()?;
        Ok(Work { kind, bytes, topic, doomed, consumer: None, store })
    }

    pub fn start(&mut self, server: &Server) -> Outcome<()> {
        match self.kind {
            Kind::Retention => set(server, Resource::Topic, &self.topic, "retention.bytes", "1"),
            Kind::Compaction => set(server, Resource::Topic, &self.topic, "min.cleanable.dirty.ratio", "0"),
            Kind::TopicDeletion => match connect(server).delete_topic(&self.topic) {
                0 => Ok(()),
                code => Err(format!("DeleteTopics failed with error {code}").into()),
            },
            Kind::SealedBacklog | Kind::ActiveBacklog => {
                let topic = Topic::existing(server, &self.topic);
                self.consumer = Some(topic.spawn_yielding("consume --passes 1 --connections 1")?);
                Ok(())
            }
            Kind::Backup => {
                let store = self.store.as_ref().expect("`prepare` has made it");
                let command = store.command("backup create", &Topic::existing(server, &self.topic));
                self.consumer = Some(Load::spawn_yielding(server, &command)?);
                Ok(())
            }
            Kind::Search => {
                let command = search::scan_command(&Topic::existing(server, &self.topic));
                self.consumer = Some(Load::spawn_yielding(server, &command)?);
                Ok(())
            }
            Kind::Copy => reassign(&mut connect(server), &self.topic, PARTITIONS, &[1, 2]),
        }
    }

    /// Whether the work is done, apart from emptying the trash.
    pub fn poll(&mut self, client: &mut Client) -> Outcome<bool> {
        if self.kind == Kind::Copy {
            return Ok(partitions(client, &self.topic).iter().all(|found| found.isr_nodes.len() == 2));
        }
        if self.consumer.as_mut().map_or(Ok(false), Load::is_running)? {
            return Ok(false);
        }
        if let Some(consumer) = self.consumer.take() {
            let report = consumer.finish()?;
            if matches!(self.kind, Kind::SealedBacklog | Kind::ActiveBacklog) {
                without_errors(report)?;
            }
        }
        self.doomed.retain(|path| path.exists());
        Ok(self.doomed.is_empty())
    }
}

/// Returns the topic's name.
fn write(kind: Kind, server: &Server, bytes: f64) -> Outcome<String> {
    if kind == Kind::Compaction {
        let records = bytes as usize / RECORD_BYTES;
        return Ok(
            DirtyLog::write(server, Shape { keys: records / 4, records, value_bytes: RECORD_BYTES })?.name
        );
    }
    // The last segment rolls just before the end, so that nearly all bytes are sealed.
    let sealed = (0.995 * bytes / f64::from(PARTITIONS * SEGMENTS_PER_PARTITION)) as u64;
    let segment_bytes = if kind == Kind::ActiveBacklog { 1 << 30 } else { sealed.max(SEGMENT_BYTES_MIN) };
    let topic = Topic::new(server, "work");
    topic.create_on_first_broker(PARTITIONS, &[("segment.bytes", &segment_bytes.to_string())])?;
    topic.fill(PARTITIONS, bytes)?;
    server.settle()?;
    Ok(topic.name)
}
