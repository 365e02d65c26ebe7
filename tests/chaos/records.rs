//! Records that are written all the while to partitions of three replicas, and read back once all is healed.

use crate::check::{connect, view};
use crate::work::{Book, Topic};
use kafka_protocol::messages::{CreateTopicsRequest, FetchRequest, MetadataRequest};
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::{PATIENCE, eventually};
use ringlog_tests::client::{Client, decode, frame, read_frame};
use ringlog_tests::requests::{PREFERRED, batches, create_topic, fetch, fetched};
use ringlog_tests::writer::{Writer, Writers};
use std::io::{self, Write};
use std::time::Duration;

pub(crate) const TOPIC: &str = "records";
/// Each of three brokers is the preferred leader of one.
const PARTITIONS: i32 = 3;
const REPLICAS: i16 = 3;
/// Between two records: the changes of the metadata are to have their part of the machine.
const PAUSE: Duration = Duration::from_millis(3);

/// See the module's documentation.
pub(crate) struct Records {
    addresses: Vec<String>,
    writing: Option<Writers>,
    resting: Vec<Writer>,
}

/// Creates a topic of three replicas.
pub(crate) fn create(addresses: &[String], name: &str, partitions: i32, book: &mut Book) {
    let mut request: CreateTopicsRequest = create_topic(name, partitions, &[]);
    request.topics[0].replication_factor = REPLICAS;
    eventually("there is a topic for records", || {
        let created = || -> io::Result<i16> {
            let mut stream = connect(&addresses[0])?;
            stream.write_all(&frame(&request, 6, 1))?;
            let answer = decode::<CreateTopicsRequest>(read_frame(&mut stream)?, 6).1;
            Ok(answer.topics[0].error_code)
        };
        // It may have been created by an attempt that nobody answered.
        matches!(created(), Ok(0 | 36))
    });
    book.topics.insert(name.to_owned(), Topic { partitions, ..Topic::default() });
}

impl Records {
    /// Creates the topic.
    pub(crate) fn new(addresses: &[String], book: &mut Book) -> Records {
        Records::padded(addresses, book, 0)
    }

    /// The same with values of at least this size.
    pub(crate) fn padded(addresses: &[String], book: &mut Book, padded: usize) -> Records {
        create(addresses, TOPIC, PARTITIONS, book);
        let writer = |partition| Writer::new(addresses, TOPIC, partition).padding_to(padded);
        Records {
            addresses: addresses.to_vec(),
            writing: None,
            resting: (0..PARTITIONS).map(writer).collect(),
        }
    }

    /// Has the preferred replicas lead, where they can. Gives who leads each partition then.
    pub(crate) fn spread(&self) -> Vec<i32> {
        let mut client = Client::connect(&self.addresses[0]);
        client.elect(TOPIC, 0..PARTITIONS, PREFERRED);
        let leaders = view(&mut client.stream).expect("all is healed").leaders;
        leaders.into_iter().filter(|((topic, _), _)| topic == TOPIC).map(|(_, leader)| leader).collect()
    }

    /// Begins to write.
    pub(crate) fn go(&mut self) {
        self.writing.get_or_insert_with(|| Writers::start(self.resting.drain(..), PAUSE));
    }

    /// Writes some records to every partition, however long that takes within the tests' patience.
    pub(crate) fn write_everywhere(&mut self) {
        let deadline_ms = monotonic_ms() + PATIENCE.as_millis() as u64;
        for (partition, writer) in self.resting.iter_mut().enumerate() {
            let is_written = (0..20).all(|_| writer.write(|| monotonic_ms() > deadline_ms));
            assert!(is_written, "partition {partition} acknowledges nothing");
        }
    }

    /// Ends it. Gives each partition's longest time without an acknowledgement, ms, and how many there were in all.
    pub(crate) fn rest(&mut self) -> (Vec<u64>, i32) {
        self.resting.extend(self.writing.take().into_iter().flat_map(Writers::stop));
        let gaps_ms = self.resting.iter().map(|writer| writer.gap_ms).collect();
        (gaps_ms, self.resting.iter().map(|writer| writer.next).sum())
    }

    /// What is lost, doubled, altered or out of order.
    pub(crate) fn faults(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (partition, writer) in (0..).zip(&self.resting) {
            let mut values = Vec::new();
            eventually("a partition can be read", || {
                values = self.read(partition).unwrap_or_default();
                values.len() >= usize::try_from(writer.next).expect("it is counted up")
            });
            found.extend(writer.check(&values).err());
        }
        found
    }

    /// All values of a partition, from its leader.
    fn read(&self, partition: i32) -> io::Result<Vec<Vec<u8>>> {
        let mut stream = connect(&self.addresses[0])?;
        stream.write_all(&frame(&MetadataRequest::default().with_topics(None), 12, 1))?;
        let known = decode::<MetadataRequest>(read_frame(&mut stream)?, 12).1;
        let topic =
            known.topics.iter().find(|topic| topic.name.as_ref().is_some_and(|name| &*name.0 == TOPIC));
        let mut partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
        let leader = partitions.find(|p| p.partition_index == partition).map(|p| p.leader_id);
        let broker = known.brokers.iter().find(|broker| Some(broker.node_id) == leader);
        let broker = broker.ok_or_else(|| io::Error::other("no leader"))?;
        let mut stream = connect(&format!("{}:{}", &*broker.host, broker.port))?;
        let mut values = Vec::new();
        loop {
            let from = i64::try_from(values.len()).map_err(io::Error::other)?;
            let request: FetchRequest = fetch(0, 0, &[(TOPIC, partition, from)]);
            stream.write_all(&frame(&request, 11, 1))?;
            let answer = decode::<FetchRequest>(read_frame(&mut stream)?, 11).1;
            let data = fetched(&answer).next().map(|(_, data)| data.clone());
            let data =
                data.filter(|data| data.error_code == 0).ok_or_else(|| io::Error::other("an error"))?;
            let found = batches(data.records.unwrap_or_default());
            if found.is_empty() {
                return Ok(values);
            }
            for batch in found {
                let records =
                    ringlog_storage::batch::records_of(&batch.bytes, 1 << 20).map_err(io::Error::other)?;
                for record in records.iter() {
                    let record = record.map_err(io::Error::other)?;
                    values.push(record.value.unwrap_or_default().to_vec());
                }
            }
        }
    }
}
