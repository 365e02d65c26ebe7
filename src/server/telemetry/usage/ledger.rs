//! The usage of one period, by connection, topic and API, in bounded memory.
//!
//! A full ledger *folds* its lightest rows: they lose their finest name, and merge with the rows that then have the same key.
//! Connections go first, then client ids, topics and users. So no amount is lost, and a heavy row keeps all its names.

use super::amounts::{REQUEST_BYTES, Usage};
use foldhash::fast::RandomState;
use ringlog_machine::base::latency::Trace;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;
use uuid::Uuid;

/// The most rows of a ledger.
pub(super) const ROWS_MAX: usize = 8_192;
/// The most partitions that a ledger counts: all of a topic's, for each user and API that use it.
const PARTITIONS_MAX: usize = 1 << 17;
/// The bytes that are kept of a name that a client chooses. The protocol allows 32 KiB.
const NAME_BYTES_MAX: usize = 255;
/// The index of Produce in the table of APIs.
pub(crate) const PRODUCE_SLOT: u8 = 0;
/// The value of a name that a row has lost.
pub(super) const FOLDED: u64 = 0;

/// The sender of a connection's requests.
#[derive(Debug)]
pub(crate) struct Client {
    pub user: Box<str>,
    pub id: Box<str>,
    pub address: SocketAddr,
    /// The name and version of its library, or empty.
    pub software: Box<str>,
    /// Of the user, the id and the address.
    hashes: [u64; 3],
}

impl Client {
    pub fn new(user: &str, id: &str, address: SocketAddr, software: &str) -> Client {
        fn hash(name: impl Hash) -> u64 {
            let mut hasher = DefaultHasher::new();
            name.hash(&mut hasher);
            hasher.finish().max(FOLDED + 1)
        }
        let [id, software] = [id, software].map(|name| &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
        let hashes = [hash(user), hash(id), hash(address)];
        Client { user: user.into(), id: id.into(), address, software: software.into(), hashes }
    }

    #[inline]
    fn key(&self, subject: Subject) -> Key {
        let [user, client, connection] = self.hashes;
        Key { user, client, connection, subject }
    }
}

/// What a request is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Subject {
    /// Nil if it has none.
    pub topic: Uuid,
    /// The index of its API in the table.
    pub slot: u8,
}

impl Subject {
    pub fn is_produce(self) -> bool {
        self.slot == PRODUCE_SLOT
    }
}

/// Names are hashes, so that a lookup touches no string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub user: u64,
    pub client: u64,
    pub connection: u64,
    /// A folded topic is [`Uuid::max`].
    pub subject: Subject,
}

impl Key {
    /// How many times the key can be folded.
    fn detail(&self) -> usize {
        let names = [self.user, self.client, self.connection].iter().filter(|it| **it != FOLDED).count();
        names + usize::from(!self.subject.topic.is_max())
    }

    fn fold(&mut self) {
        match self.detail() {
            4 => self.connection = FOLDED,
            3 => self.client = FOLDED,
            2 => self.subject.topic = Uuid::max(),
            _ => self.user = FOLDED,
        }
    }

    /// The key under which its partitions are counted.
    #[inline]
    pub fn of_user(self) -> Key {
        Key { client: FOLDED, connection: FOLDED, ..self }
    }
}

#[derive(Debug)]
pub(super) struct Entry<T> {
    pub key: Key,
    /// Has the names that the key has not lost.
    pub client: Arc<Client>,
    pub value: T,
}

impl<T> Entry<T> {
    /// `None` stands for any user.
    pub fn is_of(&self, user: Option<&str>) -> bool {
        user.is_none_or(|user| self.key.user != FOLDED && *self.client.user == *user)
    }
}

#[derive(Debug, Default)]
struct Table<T> {
    entries: Vec<Entry<T>>,
    index: hashbrown::HashMap<Key, usize, RandomState>,
    /// The entry that was used last. Consecutive requests mostly have the same.
    last: usize,
}

impl<T: Default> Table<T> {
    #[inline]
    fn find(&mut self, key: &Key) -> Option<usize> {
        if self.entries.get(self.last).is_none_or(|entry| entry.key != *key) {
            self.last = *self.index.get(key)?;
        }
        Some(self.last)
    }

    fn push(&mut self, entry: Entry<T>) -> usize {
        self.last = self.entries.len();
        self.index.insert(entry.key, self.last);
        self.entries.push(entry);
        self.last
    }
}

/// What one user has sent to a partition, or received from it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    /// The requests or responses that had records.
    pub requests: u64,
    pub records: u64,
    pub bytes: u64,
}

impl Traffic {
    #[inline]
    fn add(&mut self, other: &Traffic) {
        self.requests += other.requests;
        self.records += other.records;
        self.bytes += other.bytes;
    }

    pub(super) fn weight(&self) -> f64 {
        REQUEST_BYTES * self.requests as f64 + self.bytes as f64
    }
}

/// What else is known about a [`Traffic`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    In { acks: i16, codec_id: u8 },
    Out { file_bytes: u64, crosses_racks: bool },
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    rows: Table<Usage>,
    /// By [user](Key::of_user), and then by partition index.
    partitions: Table<Vec<Traffic>>,
    partition_count: usize,
}

impl Ledger {
    /// Whether one more row would make it fold.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.rows.entries.len() >= ROWS_MAX
    }

    pub(super) fn rows(&self) -> &[Entry<Usage>] {
        &self.rows.entries
    }

    pub(super) fn partitions(&self) -> &[Entry<Vec<Traffic>>] {
        &self.partitions.entries
    }

    #[inline]
    fn row(&mut self, key: Key, client: &Arc<Client>) -> &mut Usage {
        let at = self.rows.find(&key).unwrap_or_else(|| self.add_row(key, client));
        &mut self.rows.entries[at].value
    }

    #[cold]
    fn add_row(&mut self, key: Key, client: &Arc<Client>) -> usize {
        if self.is_full() {
            self.fold_to(ROWS_MAX / 2);
        }
        // Folding can have made the row.
        let entry = || Entry { key, client: Arc::clone(client), value: Usage::default() };
        self.rows.find(&key).unwrap_or_else(|| self.rows.push(entry()))
    }

    /// A user's traffic by partition. It is empty if the ledger has no room for `count` more.
    #[inline]
    fn traffic(&mut self, key: Key, client: &Arc<Client>, count: usize) -> &mut [Traffic] {
        let found = self.partitions.find(&key);
        let missing = count.saturating_sub(found.map_or(0, |at| self.partitions.entries[at].value.len()));
        let has_room = self.partition_count + missing <= PARTITIONS_MAX;
        if !has_room || (found.is_none() && self.partitions.entries.len() >= ROWS_MAX) {
            return &mut [];
        }
        let entry = || Entry { key, client: Arc::clone(client), value: Vec::new() };
        let at = found.unwrap_or_else(|| self.partitions.push(entry()));
        let traffic = &mut self.partitions.entries[at].value;
        if missing > 0 {
            traffic.resize(count, Traffic::default());
            self.partition_count += missing;
        }
        traffic
    }

    /// Counts records of one of a topic's `count` partitions.
    #[inline]
    pub fn count_traffic(
        &mut self,
        client: &Arc<Client>,
        subject: Subject,
        (partition, count): (usize, usize),
        (direction, traffic): (Direction, Traffic),
    ) {
        let key = client.key(subject);
        if let Some(sum) = self.traffic(key.of_user(), client, count).get_mut(partition) {
            sum.add(&traffic);
        }
        let usage = self.row(key, client);
        let (amounts, records, bytes) = (&mut usage.amounts, traffic.records as f64, traffic.bytes as f64);
        match direction {
            Direction::In { acks, codec_id } => {
                amounts.produce_batches += 1.0;
                amounts.produce_records += records;
                amounts.produce_bytes += bytes;
                amounts.drive_bytes += bytes;
                usage.acks |= 1 << (acks + 1);
                usage.codecs |= 1 << codec_id;
            }
            Direction::Out { file_bytes, crosses_racks } => {
                amounts.fetch_records += records;
                amounts.fetch_bytes += bytes;
                amounts.drive_bytes += file_bytes as f64;
                amounts.cross_rack_bytes += if crosses_racks { bytes } else { 0.0 };
            }
        }
    }

    /// Counts requests that have their responses, and the same trace.
    #[inline]
    pub fn count_requests(
        &mut self,
        client: &Arc<Client>,
        subject: Subject,
        (trace, has_error): (&Trace, bool),
        count: u64,
    ) {
        let (usage, requests) = (self.row(client.key(subject), client), count as f64);
        usage.amounts.requests += requests;
        usage.amounts.errors += if has_error { requests } else { 0.0 };
        if subject.is_produce() {
            usage.amounts.produce_requests += requests;
            usage.amounts.drive_bytes += if has_error { 0.0 } else { REQUEST_BYTES * requests };
        }
        usage.record_latency(trace, count);
    }

    #[inline]
    pub fn count_shard_time(&mut self, client: &Arc<Client>, subject: Subject, ns: u64) {
        self.row(client.key(subject), client).amounts.shard_seconds += ns as f64 * 1e-9;
    }

    pub fn count_throttle(&mut self, client: &Arc<Client>, subject: Subject, ms: u64) {
        self.row(client.key(subject), client).amounts.throttled_seconds += ms as f64 * 1e-3;
    }

    /// Adds the rows of another ledger, or those of one user.
    pub(super) fn add(&mut self, other: &Ledger, user: Option<&str>) {
        for Entry { key, client, value } in other.rows().iter().filter(|row| row.is_of(user)) {
            self.row(*key, client).add(value);
        }
        for Entry { key, client, value } in other.partitions().iter().filter(|row| row.is_of(user)) {
            self.traffic(*key, client, value.len()).iter_mut().zip(value).for_each(|(sum, it)| sum.add(it));
        }
    }

    /// Folds the lighter half of the rows with the commonest detail, until few enough are left.
    pub(super) fn fold_to(&mut self, rows_max: usize) {
        assert!(rows_max > usize::from(u8::MAX), "each API needs a row");
        while self.rows.entries.len() > rows_max {
            let entries = std::mem::take(&mut self.rows).entries;
            let mut counts = [0; 5];
            entries.iter().for_each(|entry| counts[entry.key.detail()] += 1);
            let detail = (1..counts.len()).max_by_key(|detail| counts[*detail]);
            let (mut folded, kept): (Vec<_>, Vec<_>) =
                entries.into_iter().partition(|entry| Some(entry.key.detail()) == detail);
            let middle = folded.len() / 2;
            folded.select_nth_unstable_by(middle, |a, b| {
                b.value.amounts.weight().total_cmp(&a.value.amounts.weight())
            });
            folded[middle..].iter_mut().for_each(|entry| entry.key.fold());
            for entry in kept.into_iter().chain(folded) {
                match self.rows.find(&entry.key) {
                    Some(at) => self.rows.entries[at].value.add(&entry.value),
                    None => _ = self.rows.push(entry),
                }
            }
        }
    }
}
