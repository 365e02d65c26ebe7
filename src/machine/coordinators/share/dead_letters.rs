//! Dead letters (KIP-1191): a record that is committed as Archiving is appended to the group's dead-letter topic, and
//! archived once that append is committed. A partition has one batch in flight, and retries for as long as the group
//! names a topic. A lost response or a new leader causes duplicates.

mod job;

pub use job::{DeadLetterBatch, DeadLetterJob};

use super::ShareEffect;
use super::context::{Context, RETRY_MS};
use super::mutant::{self, Mutant};
use super::partition::{Failed, SharePartition};
use crate::base::backoff::Backoff;
use crate::base::error::ErrorCode;
use crate::cluster::config::groups::{DEAD_LETTERS_ENABLE, DeadLetterConfig, DeadLetterProblem};
use crate::cluster::metadata::NewTopic;
use crate::data_plane::call::share::{DeadLetter, ShareCall};
use crate::data_plane::call::{Address, Call};
use crate::data_plane::replica::Host;
use ringlog_storage::PartitionKey;
use std::sync::Arc;

/// The most dead letters in one batch.
const LETTERS_MAX: usize = 500;
/// The most bytes of one batch, even if the topic allows more.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// How much of the source partition is read for one batch.
const READ_BYTES: usize = 256 << 10;
/// An append without a response has failed after this time. The target's leader gives up a second earlier.
const APPEND_TIMEOUT_MS: u64 = 6_000;
/// The pause between attempts doubles up to this.
const BACKOFF_MS_MAX: u64 = 1_000;

/// Which records an attempt covers, and where it sends them.
#[derive(Clone, Copy)]
struct Attempt {
    revision: u64,
    target: PartitionKey,
}

#[derive(Clone, Copy, Default)]
enum Step {
    #[default]
    Idle,
    Copying(Attempt),
    Appending {
        revision: u64,
        ticket: u64,
        end: i64,
        count: u64,
        deadline_ms: u64,
    },
    Paused {
        until_ms: u64,
    },
}

#[derive(Default)]
pub(super) struct DeadLetters {
    step: Step,
    backoff: Backoff<RETRY_MS, BACKOFF_MS_MAX>,
    /// A committed revision that is known to have no failed records.
    clean_revision: Option<u64>,
}

impl DeadLetters {
    /// Starts the next attempt if one is due. Returns the next deadline, or `None` if there is nothing to do.
    pub fn advance<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        records: &mut SharePartition,
        committed: u64,
    ) -> Option<u64> {
        match self.step {
            Step::Appending { revision, end, .. } if mutant::on(Mutant::ArchivesEarly) => {
                records.archive_failed(revision, end);
                self.step = Step::Idle;
            }
            Step::Appending { deadline_ms, .. } if cx.now.ms() >= deadline_ms => {
                self.fail(cx, "the topic's leader did not respond");
            }
            Step::Paused { until_ms } if cx.now.ms() >= until_ms => self.step = Step::Idle,
            _ => {}
        }
        if matches!(self.step, Step::Idle) && self.clean_revision != Some(committed) {
            let failed: Vec<Failed> = records.failed(committed).take(LETTERS_MAX).collect();
            match &cx.config.dead_letters {
                _ if failed.is_empty() => self.clean_revision = Some(committed),
                None => records.archive_failed(committed, i64::MAX),
                Some(config) => self.begin(cx, config, failed, committed),
            }
        }
        match self.step {
            Step::Idle => None,
            Step::Copying(_) => Some(u64::MAX),
            Step::Appending { deadline_ms: due_ms, .. } | Step::Paused { until_ms: due_ms } => Some(due_ms),
        }
    }

    fn begin<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        config: &DeadLetterConfig,
        mut failed: Vec<Failed>,
        revision: u64,
    ) {
        let (image, key) = (Arc::clone(cx.replicas.image()), cx.identity.key);
        let topic = match config.target(&image, cx.replicas.config()) {
            Ok(topic) => topic,
            Err(problem) => return self.on_problem(cx, config, problem),
        };
        let partition =
            key.partition % i32::try_from(topic.partitions.len()).expect("partitions of a topic are bounded");
        let attempt = Attempt { revision, target: PartitionKey { topic: topic.id, partition } };
        let first = failed[0].offset;
        let is_deleted = first < cx.readable.start;
        failed.retain(|record| !is_deleted || record.offset < cx.readable.start);
        let job = DeadLetterJob {
            group: Arc::clone(&cx.identity.group),
            topic: image.topic(key.topic).expect("a led partition is in the image").name.to_string(),
            partition: key.partition,
            failed,
            timestamp: cx.now.wall_ms,
            max_bytes: cx.replicas.view().max_message_bytes(topic).min(BATCH_BYTES_MAX),
        };
        if config.copies_records && !is_deleted {
            let read = Box::new(cx.plan_read(first, READ_BYTES, false));
            if read.read.is_loading() {
                self.step = Step::Paused { until_ms: cx.now.ms() + RETRY_MS };
                return;
            }
            cx.common.push(ShareEffect::CopyDeadLetters(cx.identity.id, read, job));
            self.step = Step::Copying(attempt);
        } else {
            self.send(cx, attempt, job.without_records());
        }
    }

    fn on_problem<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        config: &DeadLetterConfig,
        problem: DeadLetterProblem,
    ) {
        if problem == DeadLetterProblem::Missing && cx.replicas.config().delivery.creates_dead_letter_topics {
            cx.common.push(ShareEffect::CreateTopic(Box::new(NewTopic {
                name: config.topic.to_string(),
                partitions: -1,
                replication_factor: -1,
                assignments: Vec::new(),
                settings: vec![(DEAD_LETTERS_ENABLE.to_owned(), Some("true".to_owned()))],
            })));
            if !self.backoff.has_reached_longest() {
                return self.pause(cx.now.ms());
            }
        }
        self.fail(cx, problem.reason());
    }

    pub fn on_copied<H: Host>(&mut self, cx: &mut Context<'_, H>, batch: Option<DeadLetterBatch>) {
        if let Step::Copying(attempt) = self.step {
            self.send(cx, attempt, batch);
        }
    }

    fn send<H: Host>(&mut self, cx: &mut Context<'_, H>, attempt: Attempt, batch: Option<DeadLetterBatch>) {
        let Attempt { revision, target } = attempt;
        let Some(DeadLetterBatch { bytes, end, count }) = batch else {
            return self.fail(cx, "the original records cannot be read");
        };
        let Some(to) = Address::of_leader(cx.replicas.image(), &target) else {
            return self.fail(cx, "the topic's partition has no leader");
        };
        let ticket = cx.common.number_above(0);
        let letter = DeadLetter {
            from: cx.replicas.view().address(),
            group: Arc::clone(&cx.identity.group),
            source: cx.identity.key,
            leader_epoch: cx.identity.leader_epoch,
            ticket,
            target,
        };
        cx.replicas.send_call(to, Call::Share(ShareCall::DeadLetter(letter, bytes)));
        self.step =
            Step::Appending { revision, ticket, end, count, deadline_ms: cx.now.ms() + APPEND_TIMEOUT_MS };
    }

    pub fn on_appended<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        records: &mut SharePartition,
        letter: &DeadLetter,
        result: Result<(), ErrorCode>,
    ) {
        let Step::Appending { revision, ticket, end, count, .. } = self.step else { return };
        if (letter.ticket, letter.leader_epoch) != (ticket, cx.identity.leader_epoch) {
            return;
        }
        if let Err(error) = result
            && !mutant::on(Mutant::ArchivesEarly)
        {
            return self.fail(cx, error.message());
        }
        records.archive_failed(revision, end);
        cx.common.stats.dead_letters += count;
        self.step = Step::Idle;
        self.backoff.reset();
    }

    fn fail<H: Host>(&mut self, cx: &mut Context<'_, H>, reason: &'static str) {
        cx.common.stats.dead_letter_failures += 1;
        if let Some(config) = &cx.config.dead_letters {
            let (group, topic) = (Arc::clone(&cx.identity.group), Arc::clone(&config.topic));
            cx.common.push(ShareEffect::DeadLettersFailed { group, topic, reason });
        }
        self.pause(cx.now.ms());
    }

    fn pause(&mut self, now_ms: u64) {
        self.step = Step::Paused { until_ms: now_ms + self.backoff.next_exact() };
    }
}
