//! Delivers the records of one ShareFetch response.
//!
//! ```text
//! acquired --print--> in the pipe --read--> accepted
//!     |                    |
//!     +--------------------+--> renewed while the reader lives, released when it or the command ends
//! ```
//! A write to a pipe never blocks, so a slow reader costs neither the locks nor the membership.

use std::collections::BTreeSet;

use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use uuid::Uuid;

use super::Consumer;
use super::acknowledge::{Locks, RELEASE, RENEW};
use super::session::Session;
use crate::consume::DRAIN_MS;
use crate::consume::fetch::malformed;
use crate::consume::stdout::ATOMIC_BYTES;
use crate::failure::Failure;
use crate::kafka::TopicPartition;
use crate::kafka::error::ClientError;
use crate::kafka::records::Batches;
use crate::output::{reader_is_gone, warn};
use ringlog_platform::clock::monotonic_ms;

/// How often records are accepted and locks renewed. The shortest lock lasts 1 s.
const RENEW_MS: u16 = 250;

/// A partition's part of the response, with its topic id.
pub(super) type Acquired = (Uuid, TopicPartition, PartitionData);

/// Returns once no record is held any more, with the error of a failed acknowledgement.
pub(super) fn run(
    consumer: &mut Consumer<'_>,
    session: &mut Session,
    acquired: &[Acquired],
) -> Result<Option<ClientError>, Failure> {
    let locks = acquired.iter().map(|(_, _, data)| Locks::new(&data.acquired_records)).collect();
    let renew_due_ms = monotonic_ms() + u64::from(RENEW_MS);
    let mut delivery = Delivery { consumer, session, acquired, locks, renew_due_ms, error: None };
    let printed = (0..acquired.len()).try_for_each(|index| delivery.print(index));
    let drained = delivery.drain();
    delivery.accept();
    // The session's end would release them too, but perhaps only after the next member has started.
    let _ = delivery.send(false, |locks| locks.rest(RELEASE));
    match printed.and(drained) {
        // Each release uses up a delivery attempt, so a reader that crashes at its start must not look like success.
        Err(Failure::StdoutClosed) if delivery.consumer.printer.stdout().delivered() == 0 => {
            Err(Failure::failed(
                "the reader of standard output has ended without reading; the records were released",
            ))
        }
        result => result.map(|()| delivery.error),
    }
}

struct Delivery<'a, 'b> {
    consumer: &'a mut Consumer<'b>,
    session: &'a mut Session,
    acquired: &'a [Acquired],
    /// In the order of `acquired`.
    locks: Vec<Locks>,
    renew_due_ms: u64,
    error: Option<ClientError>,
}

impl Delivery<'_, '_> {
    /// Prints one partition's records, until `--count` or Ctrl-C.
    fn print(&mut self, index: usize) -> Result<(), Failure> {
        let ((_, at, data), peer) = (&self.acquired[index], self.session.peer.clone());
        let invalid = |what: String| malformed(&peer, at, &what);
        // The leader does not acquire aborted records for a group with `read_committed`.
        let batches =
            Batches::parse(&data.records.clone().unwrap_or_default(), BTreeSet::new()).map_err(invalid)?;
        for record in batches.records(0) {
            let record = record.map_err(invalid)?;
            if !self.locks[index].holds(record.offset) {
                continue;
            }
            if self.consumer.printer.full() || !self.await_room(true)? {
                return Ok(());
            }
            let line = self.consumer.printer.render(at, &record)?.to_vec();
            self.locks[index].add_printed(record.offset, self.consumer.printer.bytes);
            // One write keeps a line whole in a file to which several members append.
            let piece_bytes =
                if self.consumer.printer.stdout().is_pipe() { ATOMIC_BYTES } else { usize::MAX };
            for (number, piece) in line.chunks(piece_bytes).enumerate() {
                // Ctrl-C must not leave half a record in the pipe.
                if number > 0 {
                    self.await_room(false)?;
                }
                self.consumer.printer.write(piece)?;
            }
        }
        self.locks[index].end_records();
        Ok(())
    }

    /// Returns false if `may_stop` and Ctrl-C ended the wait.
    fn await_room(&mut self, may_stop: bool) -> Result<bool, Failure> {
        while !(may_stop && self.consumer.stop.asked()) {
            self.renew_if_due()?;
            if self.consumer.printer.stdout().has_room(RENEW_MS) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Waits until the reader has emptied the pipe. After Ctrl-C, it has only [`DRAIN_MS`] for that.
    fn drain(&mut self) -> Result<(), Failure> {
        let mut deadline_ms = None;
        while !self.consumer.printer.stdout().drain(RENEW_MS) {
            let (now_ms, is_closed) = (monotonic_ms(), reader_is_gone());
            if self.consumer.stop.asked()
                && (is_closed || now_ms >= *deadline_ms.get_or_insert(now_ms + u64::from(DRAIN_MS)))
            {
                break;
            }
            if is_closed {
                return Err(Failure::StdoutClosed);
            }
            self.renew_if_due()?;
        }
        Ok(())
    }

    fn renew_if_due(&mut self) -> Result<(), Failure> {
        if monotonic_ms() < self.renew_due_ms {
            return Ok(());
        }
        self.accept();
        // A group can forbid renewals, and would then refuse the acceptances in the same request. If a lock expires, the
        // record's acceptance reports it.
        if self.session.can_renew(self.consumer.client) {
            let _ = self.send(true, |locks| locks.rest(RENEW));
        }
        self.renew_due_ms = monotonic_ms() + u64::from(RENEW_MS);
        self.consumer.heartbeat_if_due()
    }

    fn accept(&mut self) {
        let delivered = self.consumer.printer.stdout().delivered();
        if let Err(error) = self.send(false, |locks| locks.accept(delivered))
            && self.error.is_none()
        {
            warn(format_args!("printed records may be delivered again: {error}"));
            self.error = Some(error);
        }
    }

    /// Sends the acknowledgements of all partitions, if there are any.
    fn send(
        &mut self,
        is_renewal: bool,
        mut batches_of: impl FnMut(&mut Locks) -> Vec<AcknowledgementBatch>,
    ) -> Result<(), ClientError> {
        let mut topics: Vec<AcknowledgeTopic> = Vec::new();
        for ((id, at, _), locks) in self.acquired.iter().zip(&mut self.locks) {
            let partition = AcknowledgePartition::default()
                .with_partition_index(at.partition)
                .with_acknowledgement_batches(batches_of(locks));
            match topics.last_mut() {
                _ if partition.acknowledgement_batches.is_empty() => {}
                Some(topic) if topic.topic_id == *id => topic.partitions.push(partition),
                _ => topics
                    .push(AcknowledgeTopic::default().with_topic_id(*id).with_partitions(vec![partition])),
            }
        }
        if topics.is_empty() {
            return Ok(());
        }
        self.session.acknowledge(self.consumer.client, &self.consumer.member, topics, is_renewal)
    }
}
