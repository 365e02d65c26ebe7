//! Clients that change metadata without end, and the book of what they were told.
//!
//! Each topic belongs to one client, which changes it one step at a time: what an attempt came to that nobody answered
//! is asked again until it is known. An unanswered attempt may still take effect later, when a broker that stood
//! still goes on, so the book keeps apart what must be and what may be. No name is used twice.

use bytes::Bytes;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    CreatePartitionsRequest, DeleteTopicsRequest, IncrementalAlterConfigsRequest, InitProducerIdRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::PATIENCE;
use ringlog_tests::client::{decode, frame, read_frame};
use ringlog_tests::requests::{create_topic, topic};
use ringlog_tests::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use uuid::Uuid;

/// What a request gives the broker, ms.
const TIMEOUT_MS: i32 = 1_000;
/// How long a client waits for an answer: longer than a broker that runs takes to say that time is over.
const ANSWER: Duration = Duration::from_millis(2_500);
/// Between two attempts at the same change.
const AGAIN: Duration = Duration::from_millis(10);
/// Topics that a client has at the same time.
const TOPICS_MAX: usize = 12;
const PARTITIONS_MAX: i32 = 8;
const CLIENTS: usize = 4;

/// Kafka's error codes that a change may meet.
const UNKNOWN_TOPIC: i16 = 3;
const TOPIC_EXISTS: i16 = 36;
const INVALID_PARTITIONS: i16 = 37;
/// Nobody knows whether it happens: REQUEST_TIMED_OUT, BROKER_NOT_AVAILABLE, and of a producer id
/// COORDINATOR_LOAD_IN_PROGRESS.
const UNSURE: [i16; 3] = [7, 8, 14];
/// It does not happen, and may another time: no broker that could hold a replica is known to live
/// (INVALID_REPLICATION_FACTOR), or too many changes wait for the controller (THROTTLING_QUOTA_EXCEEDED).
const NOT_NOW: [i16; 2] = [38, 89];

/// A topic, as its client knows it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topic {
    /// Which one was acknowledged; none where only its name was found.
    pub id: Option<Uuid>,
    pub partitions: i32,
    /// The setting that was acknowledged last.
    pub retention: Option<i64>,
    /// Settings that nobody answered for.
    pub maybe: BTreeSet<i64>,
    /// An attempt to create it was not answered, so it may be created late: it is never deleted.
    pub is_doubtful: bool,
}

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Book {
    /// What must be there.
    pub topics: BTreeMap<String, Topic>,
    /// What must not be there: deleted, or refused at once.
    pub gone: BTreeSet<String>,
    /// What is against the rules whatever comes.
    pub wrong: Vec<String>,
    pub producer_ids: BTreeSet<i64>,
    pub acknowledged: u64,
    pub refused: u64,
    pub unknown: u64,
    pub fault_ms: Option<u64>,
    /// When the first change was acknowledged that was begun after the fault.
    pub first_after_ms: Option<u64>,
    pub last_ms: Option<u64>,
    /// The longest time between two acknowledgements since the fault.
    pub gap_ms: u64,
    /// Changes begun after the fault that were acknowledged.
    pub after: u64,
}

/// The book, and whether to go on.
#[derive(Default)]
struct Shared {
    book: Mutex<Book>,
    is_over: AtomicBool,
    /// Nobody wants to know any more what comes of anything.
    is_given_up: AtomicBool,
}

/// Clients at work.
pub(crate) struct Work {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<Client>>,
    resting: Vec<Client>,
}

struct Client {
    shared: Arc<Shared>,
    number: usize,
    addresses: Vec<SocketAddr>,
    at: usize,
    stream: Option<TcpStream>,
    rng: Rng,
    count: u64,
    mine: Vec<String>,
}

/// What an attempt came to.
enum Attempt<A> {
    Answered(i16, A),
    Unanswered,
}

impl Book {
    fn note_acknowledged(&mut self, begun_ms: u64) {
        let now_ms = monotonic_ms();
        self.acknowledged += 1;
        if let Some(last_ms) = self.last_ms.replace(now_ms) {
            self.gap_ms = self.gap_ms.max(now_ms - last_ms);
        }
        if self.fault_ms.is_some_and(|fault_ms| begun_ms >= fault_ms) {
            self.after += 1;
            self.first_after_ms.get_or_insert(now_ms);
        }
    }

    /// Clients begin: what was before does not count as silence.
    pub(crate) fn begin(&mut self) {
        (self.last_ms, self.gap_ms) = (None, 0);
    }

    /// A fault is there.
    pub(crate) fn fault(&mut self) {
        (self.fault_ms, self.first_after_ms, self.after) = (Some(monotonic_ms()), None, 0);
    }

    /// Time from the fault to the first of them, ms.
    pub(crate) fn outage_ms(&self) -> Option<u64> {
        Some(self.first_after_ms? - self.fault_ms?)
    }
}

impl Work {
    /// Clients that do nothing yet.
    pub(crate) fn new(addresses: &[String], rng: &mut Rng) -> Work {
        let shared = Arc::new(Shared::default());
        let addresses: Vec<SocketAddr> = addresses.iter().map(|a| a.parse().expect("an address")).collect();
        let client = |number| Client {
            shared: Arc::clone(&shared),
            number,
            addresses: addresses.clone(),
            at: number % addresses.len(),
            stream: None,
            rng: Rng::new(rng.next_u64()),
            count: 0,
            mine: Vec::new(),
        };
        let resting = (0..CLIENTS).map(client).collect();
        Work { shared, clients: Vec::new(), resting }
    }

    pub(crate) fn book(&self) -> MutexGuard<'_, Book> {
        self.shared.book.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has them work.
    pub(crate) fn go(&mut self) {
        self.shared.is_over.store(false, Ordering::Relaxed);
        let start = |client: Client| std::thread::spawn(move || client.work());
        self.clients.extend(self.resting.drain(..).map(start));
    }

    /// Has them finish what they are at, and waits for that.
    pub(crate) fn rest(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.resting =
            self.clients.drain(..).map(|client| client.join().expect("no client panics")).collect();
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.shared.is_given_up.store(true, Ordering::Relaxed);
        // Another cluster may get the addresses next: what is asked there is its own clients' business.
        self.clients.drain(..).for_each(|client| drop(client.join()));
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

impl Client {
    fn work(mut self) -> Client {
        while !self.shared.is_over.load(Ordering::Relaxed) {
            if self.rng.below(20) == 0 {
                self.move_on();
            }
            let (what, has) = (self.rng.below(100), !self.mine.is_empty());
            match what {
                _ if self.mine.len() >= TOPICS_MAX => self.delete(),
                0..20 if has => self.delete(),
                20..40 if has => self.grow(),
                40..60 if has => self.alter(),
                60..70 => self.producer_id(),
                _ => self.create(),
            }
        }
        self
    }

    fn book<T>(&self, change: impl FnOnce(&mut Book) -> T) -> T {
        change(&mut self.shared.book.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// To another broker.
    fn move_on(&mut self) {
        self.stream = None;
        self.at = self.rng.below(self.addresses.len());
    }

    fn exchange(&mut self, frame: &[u8]) -> io::Result<Bytes> {
        if self.stream.is_none() {
            let stream = TcpStream::connect_timeout(&self.addresses[self.at], ANSWER)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(ANSWER))?;
            self.stream = Some(stream);
        }
        let stream = self.stream.as_mut().expect("it was connected");
        stream.write_all(frame)?;
        read_frame(stream)
    }

    /// One attempt; `told` finds the error code and what else counts.
    fn attempt<R: Request, A>(
        &mut self,
        request: &R,
        version: i16,
        told: impl FnOnce(&R::Response) -> (i16, A),
    ) -> Attempt<A> {
        let begun_ms = monotonic_ms();
        let Ok(answer) = self.exchange(&frame(request, version, 1)) else {
            self.move_on();
            self.book(|book| book.unknown += 1);
            return Attempt::Unanswered;
        };
        let (code, more) = told(&decode::<R>(answer, version).1);
        if UNSURE.contains(&code) {
            self.move_on();
            self.book(|book| book.unknown += 1);
            return Attempt::Unanswered;
        }
        self.book(|book| if code == 0 { book.note_acknowledged(begun_ms) } else { book.refused += 1 });
        Attempt::Answered(code, more)
    }

    /// Attempts it until `settle` has learned from an answer what it came to; it is told whether an earlier attempt
    /// was not answered. Where it never does, the book says so.
    fn until_known<A>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Client) -> Attempt<A>,
        mut settle: impl FnMut(&mut Client, i16, A, bool) -> bool,
    ) {
        let (mut doubtful, deadline_ms) = (false, monotonic_ms() + PATIENCE.as_secs() * 1000);
        while monotonic_ms() < deadline_ms && !self.shared.is_given_up.load(Ordering::Relaxed) {
            match attempt(self) {
                Attempt::Unanswered => doubtful = true,
                Attempt::Answered(code, more) => {
                    if settle(self, code, more, doubtful) {
                        return;
                    }
                    if !NOT_NOW.contains(&code) {
                        return self
                            .book(|book| book.wrong.push(format!("{what}: answered with error {code}")));
                    }
                }
            }
            std::thread::sleep(AGAIN);
        }
        self.book(|book| book.wrong.push(format!("{what}: it does not become known what came of it")));
    }

    fn create(&mut self) {
        self.count += 1;
        let name = format!("t-{}-{}", self.number, self.count);
        let partitions = 1 + i32::try_from(self.rng.below(5)).expect("it is below 5");
        let request = create_topic(&name, partitions, &[]).with_timeout_ms(TIMEOUT_MS);
        let attempt = |client: &mut Client| {
            client.attempt(&request, 7, |r| (r.topics[0].error_code, r.topics[0].topic_id))
        };
        self.until_known(&format!("creating {name}"), attempt, |client, code, id, is_doubtful| {
            let id = match code {
                0 => Some(id),
                TOPIC_EXISTS if is_doubtful => None,
                code if NOT_NOW.contains(&code) && !is_doubtful => {
                    client.book(|book| book.gone.insert(name.clone()));
                    return true;
                }
                _ => return false,
            };
            let made = Topic { id, partitions, is_doubtful, ..Topic::default() };
            client.book(|book| book.topics.insert(name.clone(), made));
            client.mine.push(name.clone());
            true
        });
    }

    fn any(&mut self) -> (String, Topic) {
        let name = self.mine[self.rng.below(self.mine.len())].clone();
        let known = self.book(|book| book.topics[&name].clone());
        (name, known)
    }

    fn delete(&mut self) {
        let (name, known) = self.any();
        if known.is_doubtful {
            // It stays, and is not this client's business any more.
            return self.mine.retain(|mine| *mine != name);
        }
        let request =
            DeleteTopicsRequest::default().with_topic_names(vec![topic(&name)]).with_timeout_ms(TIMEOUT_MS);
        let attempt = |client: &mut Client| client.attempt(&request, 5, |r| (r.responses[0].error_code, ()));
        self.until_known(&format!("deleting {name}"), attempt, |client, code, (), is_doubtful| {
            let is_done = code == 0 || is_doubtful && code == UNKNOWN_TOPIC;
            if is_done {
                client.mine.retain(|mine| *mine != name);
                client.book(|book| {
                    book.topics.remove(&name);
                    book.gone.insert(name.clone());
                });
            }
            is_done
        });
    }

    fn grow(&mut self) {
        let (name, known) = self.any();
        let count = known.partitions + 1;
        if count > PARTITIONS_MAX {
            return;
        }
        let grown = CreatePartitionsTopic::default().with_name(topic(&name)).with_count(count);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![grown.with_assignments(None)])
            .with_timeout_ms(TIMEOUT_MS);
        let attempt = |client: &mut Client| client.attempt(&request, 3, |r| (r.results[0].error_code, ()));
        self.until_known(&format!("growing {name} to {count}"), attempt, |client, code, (), is_doubtful| {
            let is_done = code == 0 || is_doubtful && code == INVALID_PARTITIONS;
            if is_done {
                client.book(|book| {
                    book.topics.get_mut(&name).expect("it is this client's").partitions = count;
                });
            }
            is_done
        });
    }

    fn alter(&mut self) {
        let (name, _) = self.any();
        self.count += 1;
        let value = 1_000_000_000 + i64::try_from(self.count).expect("changes are few");
        let config = AlterableConfig::default().with_name(text("retention.ms"));
        let config = config.with_value(Some(text(&value.to_string())));
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(&name))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let attempt = |client: &mut Client| {
            let attempt = client.attempt(&request, 1, |r| (r.responses[0].error_code, ()));
            if matches!(attempt, Attempt::Unanswered) {
                client.book(|book| book.topics.get_mut(&name).expect("it is there").maybe.insert(value));
            }
            attempt
        };
        self.until_known(&format!("setting {name}"), attempt, |client, code, (), _| {
            if code == 0 {
                client.book(|book| {
                    book.topics.get_mut(&name).expect("it is there").retention = Some(value);
                });
            }
            code == 0
        });
    }

    fn producer_id(&mut self) {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(60_000)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        let attempt = |client: &mut Client| client.attempt(&request, 4, |r| (r.error_code, r.producer_id.0));
        self.until_known("a producer id", attempt, |client, code, id, _| {
            if code == 0 {
                client.book(|book| {
                    if !book.producer_ids.insert(id) {
                        book.wrong.push(format!("producer id {id} was given twice"));
                    }
                });
            }
            code == 0
        });
    }
}
