//! A producer that is sure of its records: it writes numbers to a partition, one after the other and each until it is
//! acknowledged by all replicas that are in sync, whoever leads it and whatever fails meanwhile.

use crate::broker::eventually;
use crate::client::{decode, frame, read_frame};
use crate::requests::{batch, produce, produced, topic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{InitProducerIdRequest, MetadataRequest, ProduceRequest};
use kafka_protocol::protocol::Request;
use ringlog_platform::clock::{monotonic_ms, wall_ms};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// How long an answer is waited for, before the leader is looked for again. That costs a broker that is only slow
/// little, and is all that a client adds to the time that a broker takes which does not answer at all.
const ANSWER: Duration = Duration::from_millis(250);
const CONNECT: Duration = Duration::from_millis(300);
/// Between two attempts.
const AGAIN: Duration = Duration::from_millis(5);
/// What a request gives the broker, ms.
const TIMEOUT_MS: i32 = 1_000;
/// Errors after which a client tries again: not led here, in time, not by enough replicas, a disk without room.
const PASSING: [i16; 7] = [3, 5, 6, 7, 19, 20, 56];

/// See the module's documentation.
pub struct Writer {
    addresses: Vec<SocketAddr>,
    at: usize,
    name: String,
    partition: i32,
    /// Bytes of a value at least.
    padded: usize,
    leader: Option<TcpStream>,
    producer: Option<(i64, i16)>,
    /// The number that is written next: so many were acknowledged.
    pub next: i32,
    /// When the last one was acknowledged, and the longest time from one to the next, ms.
    pub last_ms: Option<u64>,
    /// See `last_ms`.
    pub gap_ms: u64,
}

/// The bytes of a number's record.
#[must_use]
pub fn value(number: i32) -> Vec<u8> {
    let size = 10 + usize::try_from(number).expect("numbers are counted up") * 37 % 900;
    format!("{number:>size$}").into_bytes()
}

fn ask<R: Request>(stream: &mut TcpStream, request: &R, version: i16) -> io::Result<R::Response> {
    stream.write_all(&frame(request, version, 1))?;
    Ok(decode::<R>(read_frame(stream)?, version).1)
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, CONNECT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(ANSWER))?;
    Ok(stream)
}

impl Writer {
    /// To a partition of a cluster that is reached at these addresses.
    ///
    /// # Panics
    /// When one is no address.
    #[must_use]
    pub fn new(addresses: &[String], name: &str, partition: i32) -> Writer {
        Writer {
            addresses: addresses.iter().map(|address| address.parse().expect("an address")).collect(),
            at: 0,
            name: name.to_owned(),
            partition,
            padded: 0,
            leader: None,
            producer: None,
            next: 0,
            last_ms: None,
            gap_ms: 0,
        }
    }

    /// The same with zeros behind each value, up to so many bytes.
    #[must_use]
    pub fn padding_to(self, padded: usize) -> Writer {
        Writer { padded, ..self }
    }

    /// Writes the next number, however long that takes, unless it is told to give up.
    ///
    /// # Panics
    /// When the broker says what no passing fault explains.
    pub fn write(&mut self, give_up: impl Fn() -> bool) -> bool {
        while !give_up() {
            match self.attempt() {
                Ok(0) => {
                    let now_ms = monotonic_ms();
                    let last_ms = self.last_ms.replace(now_ms).unwrap_or(now_ms);
                    self.gap_ms = self.gap_ms.max(now_ms - last_ms);
                    self.next += 1;
                    return true;
                }
                Ok(error) if PASSING.contains(&error) => self.leader = None,
                Ok(error) => panic!("{}-{}: number {}: error {error}", self.name, self.partition, self.next),
                Err(_) => self.leader = None,
            }
            thread::sleep(AGAIN);
        }
        false
    }

    /// Checks that the values of its partition are its own, once each and in order. The last one may be unacknowledged.
    ///
    /// # Errors
    /// The first record that differs, or the wrong count.
    pub fn check(&self, values: &[Vec<u8>]) -> Result<(), String> {
        let (partition, least) = (self.partition, self.next as usize);
        if let Some((at, found)) = (0..).zip(values).find(|(at, found)| **found != self.value(*at)) {
            return Err(format!("record {at} of partition {partition} is {found:?}"));
        }
        if !(least..=least + 1).contains(&values.len()) {
            return Err(format!(
                "partition {partition} has {} records of {least} acknowledged",
                values.len()
            ));
        }
        Ok(())
    }

    fn value(&self, number: i32) -> Vec<u8> {
        let mut value = value(number);
        value.resize(value.len().max(self.padded), 0);
        value
    }

    fn attempt(&mut self) -> io::Result<i16> {
        if self.producer.is_none() {
            let mut stream = self.any()?;
            let request = InitProducerIdRequest::default().with_transactional_id(None);
            let given = ask(&mut stream, &request, 4)?;
            if given.error_code != 0 {
                return Ok(7);
            }
            self.producer = Some((given.producer_id.0, given.producer_epoch));
        }
        if self.leader.is_none() {
            self.leader = self.find_leader()?;
        }
        let value = self.value(self.next);
        let (Some(stream), Some((id, epoch))) = (&mut self.leader, self.producer) else { return Ok(5) };
        let records = batch(&[&value], wall_ms(), Some((id, epoch, self.next)));
        let request: ProduceRequest = produce(-1, &[(&self.name, self.partition, records)]);
        let answer = ask(stream, &request.with_timeout_ms(TIMEOUT_MS), 9)?;
        Ok(produced(&answer)[0].0)
    }

    fn any(&mut self) -> io::Result<TcpStream> {
        self.at += 1;
        connect(self.addresses[self.at % self.addresses.len()])
    }

    fn find_leader(&mut self) -> io::Result<Option<TcpStream>> {
        let mut stream = self.any()?;
        let wanted = vec![MetadataRequestTopic::default().with_name(Some(topic(&self.name)))];
        let request =
            MetadataRequest::default().with_topics(Some(wanted)).with_allow_auto_topic_creation(false);
        let found = ask(&mut stream, &request, 12)?;
        let partitions = found.topics.iter().flat_map(|topic| &topic.partitions);
        let leader = partitions.filter(|p| p.partition_index == self.partition).map(|p| p.leader_id).next();
        let Some(broker) = found.brokers.iter().find(|broker| Some(broker.node_id) == leader) else {
            return Ok(None);
        };
        let address = format!("{}:{}", &*broker.host, broker.port).parse().map_err(io::Error::other)?;
        connect(address).map(Some)
    }
}

/// Writers that each write on a thread of their own, until they are stopped or dropped.
pub struct Writers {
    is_over: Arc<AtomicBool>,
    threads: Vec<(Arc<Progress>, JoinHandle<Writer>)>,
}

/// The fields of a running [`Writer`] with these names.
struct Progress {
    next: AtomicI32,
    gap_ms: AtomicU64,
}

impl Writers {
    /// Each writer sleeps for `pause` after every acknowledgement.
    pub fn start(writers: impl IntoIterator<Item = Writer>, pause: Duration) -> Writers {
        let is_over = Arc::new(AtomicBool::new(false));
        let start = |mut writer: Writer| {
            let progress = Arc::new(Progress { next: writer.next.into(), gap_ms: 0.into() });
            let (is_over, shared) = (Arc::clone(&is_over), Arc::clone(&progress));
            let write = move || {
                (writer.last_ms, writer.gap_ms) = (None, 0);
                while writer.write(|| is_over.load(SeqCst)) {
                    shared.gap_ms.fetch_max(std::mem::take(&mut writer.gap_ms), SeqCst);
                    shared.next.store(writer.next, SeqCst);
                    thread::sleep(pause);
                }
                writer.gap_ms = shared.gap_ms.load(SeqCst);
                writer
            };
            (progress, thread::spawn(write))
        };
        let threads = writers.into_iter().map(start).collect();
        Writers { is_over, threads }
    }

    /// Each writer's acknowledged records.
    #[must_use]
    pub fn counts(&self) -> Vec<i32> {
        self.threads.iter().map(|(progress, _)| progress.next.load(SeqCst)).collect()
    }

    /// Waits until each writer has this many more acknowledgements.
    ///
    /// # Panics
    /// If one does not get them.
    #[track_caller]
    pub fn await_progress(&self, records: i32) {
        let before = self.counts();
        eventually("every partition acknowledges records", || {
            assert!(!self.threads.iter().any(|(_, thread)| thread.is_finished()), "a writer has failed");
            self.counts().iter().zip(&before).all(|(now, before)| *now >= before + records)
        });
    }

    /// Each writer's longest time between two acknowledgements since the last call.
    #[must_use]
    pub fn take_gaps_ms(&self) -> Vec<u64> {
        self.threads.iter().map(|(progress, _)| progress.gap_ms.swap(0, SeqCst)).collect()
    }

    /// Ends the writers, and returns them.
    ///
    /// # Panics
    /// If one has failed.
    #[must_use]
    pub fn stop(mut self) -> Vec<Writer> {
        self.is_over.store(true, SeqCst);
        self.threads.drain(..).map(|(_, thread)| thread.join().expect("a writer has failed")).collect()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.is_over.store(true, SeqCst);
        self.threads.drain(..).for_each(|(_, thread)| drop(thread.join()));
    }
}
