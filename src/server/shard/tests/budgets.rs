//! Each class of memory filled: what needs it waits, all else goes on, and what waited goes on when there is room.

use super::held::is_unanswered;
use super::lab::{Lab, wait};
use super::leadership::{ME, OTHER, replicate};
use crate::clock::{monotonic_ms, wall_ms};
use crate::runtime::perturb::{Perturbation, Step};
use crate::shard::Shard;
use crate::shard::connection::SHARES;
use crate::shard::decompress::{OPENED_BYTES_MAX, STREAMING};
use crate::shard::file_reads::COLD_READS_MAX;
use crate::shard::memory::Held;
use bytes::Bytes;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{
    ApiVersionsRequest, CreateTopicsRequest, DescribeConfigsRequest, DescribeLogDirsRequest, FetchRequest,
    ProduceRequest,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::budget::Class;
use ringlog_machine::base::connection::CloseReason;
use ringlog_machine::data_plane::replica::Until;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::client::{Client, frame};
use ringlog_tests::requests::{
    FETCH, LONG_MS, PRODUCE, Resource, create_topic, fetch, fetched, produce, produced, record,
};
use socket2::SockRef;
use std::cell::RefCell;
use std::io::Read;
use std::rc::Rc;

const MESSAGE_TOO_LARGE: i16 = 10;
const INVALID_CONFIG: i16 = 40;
const CREATE: i16 = 6;

fn lab() -> Lab {
    let small = ["produce", "response", "request"].map(|class| format!("ringlog.budget.{class}.bytes"));
    let settings: Vec<(&str, &str)> = small.iter().map(|name| (name.as_str(), "1048576")).collect();
    Lab::start(1, &settings, Perturbation::default())
}

fn in_line(lab: &Lab, class: Class) -> usize {
    lab.on(0, move |shard| shard.memory.budget().waiting(class))
}

#[test]
fn produce_that_fills_its_memory_holds_up_produce_alone() {
    let lab = lab();
    let (mut first, mut second, mut other) = (lab.client(), lab.client(), lab.client());
    other.create_topic("t", 1, &[]);
    assert_eq!(other.produce("t", 0, record(b"there")), (0, 0));
    lab.perturbation.hold(Step::Commit);
    let large = produce(-1, &[("t", 0, record(&[1; 700_000]))]);
    let held = first.send(&large, PRODUCE);
    wait("the memory is held", || lab.used(Class::Produce) > 700_000);
    let waits = second.send(&large, PRODUCE);
    wait("one waits", || in_line(&lab, Class::Produce) == 1);
    other.ping();
    assert_eq!(other.list_offset("t", 0, -1), (0, -1, 1));
    assert_eq!(other.fetch("t", 0, 0).high_watermark, 1);
    lab.perturbation.let_go(Step::Commit);
    assert_eq!(produced(&first.receive::<ProduceRequest>(PRODUCE, held)), [(0, 1)]);
    assert_eq!(produced(&second.receive::<ProduceRequest>(PRODUCE, waits)), [(0, 2)]);
    wait("all of it is back", || lab.used(Class::Produce) == 0);
}

/// Two shards with little memory for produce, two clients on each, and appends to `stuck` wait for a follower that is not there:
/// nobody says that it is not in sync.
fn stuck() -> (Lab, [Client; 4]) {
    let settings = [("ringlog.budget.produce.bytes", "1048576"), ("replica.lag.time.max.ms", "600000")];
    let lab = Lab::start(2, &settings, Perturbation::default());
    let mut clients = [(); 4].map(|()| lab.client());
    ["stuck", "free"].into_iter().for_each(|name| clients[0].create_topic(name, 1, &[]));
    replicate(&lab, "stuck", &[ME, OTHER]);
    (lab, clients)
}

/// Appends that wait for followers.
fn uncommitted(lab: &Lab) -> usize {
    let count = |shard: &Rc<Shard>| shard.waiting(Until::HighWatermark);
    lab.on_all(count).into_iter().sum()
}

#[test]
fn produce_that_waits_for_followers_holds_up_no_other() {
    let (lab, mut clients) = stuck();
    let (waiting, others) = clients.split_at_mut(2);
    let large = record(&[1; 700_000]);
    let request = produce(-1, &[("stuck", 0, large.clone())]);
    let ids: Vec<i32> = waiting.iter_mut().map(|client| client.send(&request, PRODUCE)).collect();
    wait("both are appended", || uncommitted(&lab) == 2);
    for (client, offset) in others.iter_mut().zip(0..) {
        assert_eq!(client.produce("free", 0, large.clone()), (0, offset));
    }
    assert!(waiting.iter().all(is_unanswered), "the follower has nothing");
    replicate(&lab, "stuck", &[ME]);
    let receive = |(client, id): (&mut Client, i32)| client.receive::<ProduceRequest>(PRODUCE, id);
    let mut answers: Vec<_> = waiting.iter_mut().zip(ids).map(receive).flat_map(|a| produced(&a)).collect();
    answers.sort_unstable();
    assert_eq!(answers, [(0, 0), (0, 1)]);
    wait("all of it is back", || lab.used(Class::Produce) == 0);
}

#[test]
fn produce_that_has_timed_out_waits_for_no_follower() {
    const TIMED_OUT: i16 = 7;
    let (lab, mut clients) = stuck();
    let request = produce(-1, &[("stuck", 0, record(b"x"))]).with_timeout_ms(1);
    for client in &mut clients {
        assert_eq!(produced(&client.call(&request, PRODUCE)), [(TIMED_OUT, -1)]);
    }
    wait("none does", || uncommitted(&lab) == 0);
    wait("all of it is back", || lab.used(Class::Produce) == 0);
    replicate(&lab, "stuck", &[ME]);
    assert_eq!(clients[0].list_offset("stuck", 0, -1), (0, -1, 4), "what was appended stays");
}

#[test]
fn requests_that_fill_their_memory_hold_up_neither_produce_nor_fetches_under_way() {
    let lab = lab();
    let (mut first, mut second, mut producer, mut consumer) =
        (lab.client(), lab.client(), lab.client(), lab.client());
    producer.create_topic("t", 1, &[]);
    let poll = consumer.send(&fetch(LONG_MS, 1, &[("t", 0, 0)]), FETCH);
    wait("a fetch waits", || lab.on(0, |shard| shard.requests.fetches.polls.borrow().len()) == 1);
    lab.perturbation.hold(Step::Proposal);
    // Nothing has such options; the answer says so once it is let go.
    let names: Vec<String> = (0..40).map(|n| format!("option-{n}")).collect();
    let value = "x".repeat(20_000);
    let configs: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), value.as_str())).collect();
    let large = create_topic("other", 1, &configs);
    let held = first.send(&large, CREATE);
    wait("the memory is held", || lab.used(Class::Requests) > 800_000);
    let waits = second.send(&large, CREATE);
    wait("one waits", || in_line(&lab, Class::Requests) == 1);
    // Nobody has sent anything behind a long poll.
    let gives_way = lab.on(0, |shard| {
        shard.clients.connections.borrow().values().any(|conn| shard.memory.is_held_up_by(conn))
    });
    assert!(!gives_way, "an ordinary consumer is answered when there are records");
    assert_eq!(producer.produce("t", 0, record(b"meanwhile")), (0, 0));
    let answer = consumer.receive::<FetchRequest>(FETCH, poll);
    assert_eq!(fetched(&answer).next().map(|(_, data)| data.high_watermark), Some(1));
    let behind = producer.send(&ApiVersionsRequest::default(), 0);
    wait("two wait", || in_line(&lab, Class::Requests) == 2);
    lab.perturbation.let_go(Step::Proposal);
    for (client, id) in [(&mut first, held), (&mut second, waits)] {
        let answer = client.receive::<CreateTopicsRequest>(CREATE, id);
        assert_eq!(answer.topics[0].error_code, INVALID_CONFIG);
    }
    assert_eq!(producer.receive::<ApiVersionsRequest>(0, behind).error_code, 0);
    wait("all of it is back", || lab.used(Class::Requests) == 0);
}

/// Whether a connection of the one shard is not read because of what it holds.
fn one_has_enough(lab: &Lab) -> bool {
    lab.on(0, |shard| shard.clients.connections.borrow().values().any(|conn| !conn.can_read()))
}

/// Nobody but the client says for how long its first request waits, and how large those behind it are.
#[test]
fn requests_of_one_connection_leave_memory_to_the_others() {
    const BEHIND: usize = 100;
    let lab = lab();
    let (mut greedy, mut other) = (lab.client(), lab.client());
    other.create_topic("t", 1, &[]);
    let large = fetch(0, 1, &[("t", 0, 0)]).with_rack_id(StrBytes::from_string("x".repeat(30_000)));
    let mut sender = Client::over(greedy.stream.try_clone().expect("a second handle"));
    let first = sender.send(&fetch(LONG_MS, 1, &[("t", 0, 0)]), FETCH);
    // More than the class has, and maybe more than the kernel takes.
    let sending = std::thread::spawn(move || (0..BEHIND).for_each(|_| _ = sender.send(&large, FETCH)));
    wait("no more is read", || one_has_enough(&lab));
    assert!(lab.used(Class::Requests) < 1 << 18);
    other.ping();
    assert_eq!(other.produce("t", 0, record(b"go")), (0, 0));
    for id in (first..).take(1 + BEHIND) {
        let answer = greedy.receive::<FetchRequest>(FETCH, id);
        assert_eq!(fetched(&answer).next().map(|(_, data)| data.high_watermark), Some(1));
    }
    sending.join().expect("all are sent");
    wait("all of it is back", || lab.used(Class::Requests) == 0);
}

/// A large one would hold its memory for as long as the first one waits.
#[test]
fn a_large_request_is_not_read_behind_one_that_waits() {
    let lab = lab();
    let (mut greedy, mut other) = (lab.client(), lab.client());
    other.create_topic("t", 1, &[]);
    let waits = frame(&fetch(LONG_MS, 1, &[("t", 0, 0)]), FETCH, 1);
    let large = frame(&fetch(0, 1, &[("t", 0, 0); 2000]), FETCH, 2);
    assert!(large.len() > (1 << 20) / SHARES);
    greedy.send_raw(&[waits, large].concat()).expect("the broker reads");
    wait("a fetch waits", || lab.on(0, |shard| shard.requests.fetches.polls.borrow().len()) == 1);
    other.ping();
    assert_eq!(lab.used(Class::Requests), 0);
    assert_eq!(other.produce("t", 0, record(b"go")), (0, 0));
    for id in [1, 2] {
        let answer = greedy.receive::<FetchRequest>(FETCH, id);
        assert_eq!(fetched(&answer).next().map(|(_, data)| data.high_watermark), Some(1));
    }
}

/// They would hold their memory for as long as their client has all the polls before them wait.
#[test]
fn requests_behind_long_polls_give_way_to_others() {
    // One a second would take longer than any test waits.
    const POLLS: usize = 200;
    let lab = lab();
    let (mut greedy, mut other) = (lab.client(), lab.client());
    other.create_topic("t", 1, &[]);
    let poll = fetch(LONG_MS, 1, &[("t", 0, 0)]);
    (0..POLLS).for_each(|_| _ = greedy.send(&poll, FETCH));
    let in_flight = |shard: &Rc<Shard>| {
        let connections = shard.clients.connections.borrow();
        connections.values().map(|conn| conn.machine.borrow().in_flight()).sum::<usize>()
    };
    wait("all of them are taken", || lab.on(0, in_flight) == POLLS);
    // Somebody needs the whole class, and the other client stands behind that.
    assert!(lab.on(0, |shard| shard.memory.acquire(Class::Requests, 1 << 20).is_err()));
    other.ping();
}

/// Behind a long poll answers gather, more than a connection may hold, before the rest of the request is sent.
#[test]
fn a_request_that_has_its_memory_is_taken_whatever_was_answered_since() {
    const DESCRIBE: i16 = 2;
    const LAST: i32 = 100;
    let lab = lab();
    let (mut greedy, mut other) = (lab.client(), lab.client());
    other.create_topic("t", 50, &[]);
    let large = frame(&produce(-1, &[("t", 0, record(&[1; 300_000]))]), PRODUCE, LAST);
    let (head, rest) = large.split_at(100);
    // All of it comes at once: nothing is answered before the last request begins.
    let mut sent = frame(&fetch(LONG_MS, 1, &[("t", 1, 0)]), FETCH, 1);
    let describe = DescribeLogDirsRequest::default().with_topics(None);
    (2..LAST).for_each(|id| sent.extend(frame(&describe, DESCRIBE, id)));
    sent.extend(head);
    greedy.send_raw(&sent).expect("the broker reads");
    wait("it has enough", || one_has_enough(&lab));
    assert_eq!(lab.used(Class::Produce), large.len());
    greedy.send_raw(rest).expect("the broker reads");
    wait("the memory is back", || lab.used(Class::Produce) == 0);
    assert_eq!(other.produce("t", 1, record(b"go")), (0, 0));
    assert_eq!(fetched(&greedy.receive::<FetchRequest>(FETCH, 1)).count(), 1);
    (2..LAST).for_each(|id| _ = greedy.receive::<DescribeLogDirsRequest>(DESCRIBE, id));
    assert_eq!(produced(&greedy.receive::<ProduceRequest>(PRODUCE, LAST)), [(0, 0)]);
}

/// Bytes of answers that clients of the one shard have not taken.
fn unsent(lab: &Lab) -> usize {
    lab.on(0, |shard| {
        let connections = shard.clients.connections.borrow();
        connections.values().map(|conn| conn.machine.borrow().unsent_bytes()).sum()
    })
}

#[test]
fn answers_that_a_client_does_not_read_are_few() {
    const REQUESTS: usize = 1000;
    const UNSENT_BYTES_MAX: usize = 2 << 20;
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut deaf = lab.client();
    let broker = DescribeConfigsResource::default()
        .with_resource_type(Resource::Broker as i8)
        .with_resource_name(StrBytes::from_static_str("0"))
        .with_configuration_keys(None);
    let request =
        DescribeConfigsRequest::default().with_resources(vec![broker]).with_include_documentation(true);
    let ids: Vec<i32> = (0..REQUESTS).map(|_| deaf.send(&request, 4)).collect();
    wait("no more is read", || one_has_enough(&lab));
    let unsent = unsent(&lab);
    assert!(unsent < UNSENT_BYTES_MAX, "{unsent} bytes");
    for id in ids {
        assert_eq!(deaf.receive::<DescribeConfigsRequest>(4, id).results[0].error_code, 0);
    }
}

/// A batch of few bytes that decompresses to `bytes`.
fn bomb(bytes: usize) -> Bytes {
    let mut batch = BatchBuilder::new(Codec::Zstd);
    batch.push(wall_ms(), None, Some(&vec![0; bytes]), &[]);
    let batch = batch.build(0, -1);
    assert!(batch.len() < 100_000, "{} bytes are few", batch.len());
    Bytes::from(batch)
}

#[test]
fn batches_that_decompress_to_much_are_opened_few_at_a_time() {
    // The window, and the default of max.message.bytes.
    const MOST: usize = STREAMING.window_bytes + 1_048_588;
    const BATCHES: usize = 5;
    let lab = lab();
    let mut clients: Vec<Client> = (0..BATCHES).map(|_| lab.client()).collect();
    clients[0].create_topic("t", BATCHES as i32, &[("compression.type", "lz4")]);
    let bomb = bomb(2 << 20);
    lab.perturbation.hold(Step::Check);
    let send = |(client, partition): (&mut Client, i32)| {
        client.send(&produce(-1, &[("t", partition, bomb.clone())]), PRODUCE)
    };
    let ids: Vec<i32> = clients.iter_mut().zip(0..).map(send).collect();
    // First with what nearly all batches stay within, all at once.
    wait("all are being opened", || lab.perturbation.standing(Step::Check) == BATCHES);
    assert_eq!(lab.used(Class::Opened), BATCHES << 20);
    lab.perturbation.pass(Step::Check);
    for in_line_then in [BATCHES - 2, BATCHES - 4] {
        wait("as many are open as there is room for", || {
            // Looked at last: those that were let go have gone by then.
            lab.used(Class::Opened) == 2 * MOST
                && in_line(&lab, Class::Opened) == in_line_then
                && lab.perturbation.standing(Step::Check) == 2
        });
        lab.perturbation.pass(Step::Check);
    }
    lab.perturbation.let_go(Step::Check);
    for (client, id) in clients.iter_mut().zip(ids) {
        assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, id)), [(0, 0)]);
    }
    wait("all of it is back", || lab.used(Class::Opened) == 0);
}

#[test]
fn searches_stream_large_batches_two_at_a_time() {
    const SEARCHES: usize = 3;
    let lab = lab();
    let mut clients: Vec<Client> = (0..SEARCHES).map(|_| lab.client()).collect();
    clients[0].create_topic("t", 1, &[]);
    assert_eq!(clients[0].produce("t", 0, bomb(17 << 20)), (0, 0));
    lab.perturbation.hold(Step::Read);
    let searches: Vec<_> = clients
        .into_iter()
        .map(|mut client| std::thread::spawn(move || client.list_offset("t", 0, 1)))
        .collect();
    wait("all are searching", || lab.perturbation.standing(Step::Read) == SEARCHES);
    assert_eq!(lab.used(Class::Opened), SEARCHES * (16 << 20));
    lab.perturbation.pass(Step::Read);
    for (running, waiting) in [(2, 1), (1, 0)] {
        wait("as many search as there is memory for", || {
            lab.used(Class::Opened) == running * STREAMING.window_bytes
                && in_line(&lab, Class::Opened) == waiting
                && lab.perturbation.standing(Step::Read) == running
        });
        lab.perturbation.pass(Step::Read);
    }
    for search in searches {
        let (error, _, offset) = search.join().expect("it is answered");
        assert_eq!((error, offset), (0, 0));
    }
    wait("all of it is back", || lab.used(Class::Opened) == 0);
}

#[test]
fn a_batch_that_is_stored_too_large_is_opened_once() {
    let lab = lab();
    let mut client = lab.client();
    client.create_topic("t", 1, &[("compression.type", "uncompressed"), ("max.message.bytes", "100000")]);
    lab.perturbation.hold(Step::Check);
    // Within what is charged first, and far above what the topic stores.
    let id = client.send(&produce(-1, &[("t", 0, bomb(500_000))]), PRODUCE);
    wait("it is opened", || lab.perturbation.standing(Step::Check) == 1);
    lab.perturbation.pass(Step::Check);
    let answer = client.receive::<ProduceRequest>(PRODUCE, id);
    assert_eq!(produced(&answer), [(MESSAGE_TOO_LARGE, -1)]);
    lab.perturbation.let_go(Step::Check);
}

#[test]
fn searches_that_wait_for_memory_hold_up_no_consumer() {
    const BATCHES: i64 = 40;
    let lab = Lab::start(1, &[("ringlog.memory.bytes", "16777216")], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    // More than stays in memory.
    for offset in 0..BATCHES {
        assert_eq!(client.produce("t", 0, record(&vec![1; 900_000])), (0, offset));
    }
    lab.on(0, |shard| HELD.set(shard.memory.acquire(Class::Opened, OPENED_BYTES_MAX).ok()));
    let search = |mut client: Client| std::thread::spawn(move || client.list_offset("t", 0, 1));
    let searches: Vec<_> = (0..COLD_READS_MAX).map(|_| search(lab.client())).collect();
    wait("they wait for memory", || in_line(&lab, Class::Opened) == COLD_READS_MAX);
    assert!(client.fetch("t", 0, 0).records.is_some_and(|records| records.len() > 900_000));
    assert_eq!(in_line(&lab, Class::Opened), COLD_READS_MAX);
    lab.on(0, |_| HELD.set(None));
    for search in searches {
        let (error, _, offset) = search.join().expect("it is answered");
        assert_eq!((error, offset), (0, 0));
    }
    wait("all of it is back", || lab.used(Class::Opened) == 0);
}

thread_local! {
    /// Memory that the test holds on the shard's thread.
    static HELD: RefCell<Option<Held>> = const { RefCell::new(None) };
}

#[test]
fn responses_that_fill_their_memory_hold_up_fetches_alone() {
    let lab = lab();
    let (mut consumer, mut other) = (lab.client(), lab.client());
    other.create_topic("t", 1, &[]);
    assert_eq!(other.produce("t", 0, record(&[1; 1000])), (0, 0));
    lab.on(0, |shard| HELD.set(shard.memory.acquire(Class::Responses, 1 << 20).ok()));
    let poll = consumer.send(&fetch(0, 1, &[("t", 0, 0)]), FETCH);
    wait("a response waits for memory", || in_line(&lab, Class::Responses) == 1);
    other.ping();
    assert_eq!(other.produce("t", 0, record(b"meanwhile")), (0, 1));
    assert_eq!(other.list_offset("t", 0, -1), (0, -1, 2));
    // Nothing to return needs no memory.
    assert_eq!(other.fetch("t", 0, 2).error_code, 0);
    lab.on(0, |_| drop(HELD.take()));
    let answer = consumer.receive::<FetchRequest>(FETCH, poll);
    assert_eq!(fetched(&answer).next().map(|(_, data)| data.high_watermark), Some(2));
    wait("all of it is back", || lab.used(Class::Responses) == 0);
}

#[test]
fn a_response_shrinks_before_it_waits_and_holds_up_no_small_ones() {
    // With more to read than the class holds.
    const PARTITIONS: i32 = 8;
    let lab = lab();
    let (mut consumer, mut other) = (lab.client(), lab.client());
    let parts = fill_topic(&mut other, PARTITIONS, &record(&[1; 200_000]));
    other.create_topic("small", 1, &[]);
    assert_eq!(other.produce("small", 0, record(b"small")), (0, 0));
    let hold = |bytes| {
        lab.on(0, |_| drop(HELD.take()));
        wait("all of it is back", || lab.used(Class::Responses) == 0);
        lab.on(0, move |shard| HELD.set(shard.memory.acquire(Class::Responses, bytes).ok()));
    };
    let batches_in = |response| {
        fetched(&response).filter(|(_, data)| data.records.as_ref().is_some_and(|r| !r.is_empty())).count()
    };
    assert_eq!(
        batches_in(consumer.call(&fetch(0, 1, &parts), FETCH)),
        2,
        "as many as half of the class holds"
    );
    hold(700_000);
    assert_eq!(batches_in(consumer.call(&fetch(0, 1, &parts), FETCH)), 1);

    hold(900_000);
    let large = consumer.send(&fetch(0, 1, &parts), FETCH);
    wait("one batch waits for memory", || in_line(&lab, Class::Responses) == 1);
    assert!(other.fetch("small", 0, 0).records.is_some_and(|records| !records.is_empty()));
    assert_eq!(in_line(&lab, Class::Responses), 1);
    lab.on(0, |_| drop(HELD.take()));
    assert_eq!(batches_in(consumer.receive::<FetchRequest>(FETCH, large)), 1);
    wait("all of it is back", || lab.used(Class::Responses) == 0);
}

/// Makes a topic `t` with a batch in each partition. Gives what a fetch of all of them asks for.
fn fill_topic(client: &mut Client, partitions: i32, batch: &Bytes) -> Vec<(&'static str, i32, i64)> {
    client.create_topic("t", partitions, &[]);
    for partition in 0..partitions {
        assert_eq!(client.produce("t", partition, batch.clone()), (0, 0));
    }
    (0..partitions).map(|partition| ("t", partition, 0)).collect()
}

#[test]
fn what_a_client_has_taken_of_an_answer_holds_no_memory() {
    // Half of it is more than the kernel takes: a buffer whose size is set does not grow.
    const PARTITIONS: i32 = 40;
    const CHUNK_BYTES_MAX: usize = 1 << 20;
    let lab = Lab::start(1, &[], Perturbation::default());
    let (mut slow, mut other) = (lab.client(), lab.client());
    SockRef::from(&slow.stream).set_recv_buffer_size(1 << 20).expect("a socket option");
    let batch = record(&[1; 900_000]);
    let parts = fill_topic(&mut other, PARTITIONS, &batch);
    slow.send(&fetch(0, 1, &parts), FETCH);
    let half = PARTITIONS as usize / 2 * batch.len();
    slow.stream.read_exact(&mut vec![0; half]).expect("it is sent");
    wait("half of it is back", || lab.used(Class::Responses) <= half + CHUNK_BYTES_MAX);
}

/// Closes the connections that are to be closed in a minute if somebody wants a byte of responses then. Says why.
fn close_slow(lab: &Lab) -> Vec<CloseReason> {
    let later = monotonic_ms() + 60_000;
    lab.on(0, move |shard| {
        let connections: Vec<_> = shard.clients.connections.borrow().values().cloned().collect();
        crate::shard::clients::close_slow_readers(shard, later, 1);
        connections.iter().filter_map(|conn| conn.machine.borrow().closed()).collect()
    })
}

#[test]
fn a_client_that_does_not_take_its_answers_holds_memory_for_one_and_not_for_long() {
    const PARTITIONS: i32 = 8;
    // Together more than the kernel takes.
    const ANSWERS: usize = 6;
    let lab = Lab::start(1, &[("ringlog.client.write.timeout.ms", "1000000")], Perturbation::default());
    let (mut deaf, mut other) = (lab.client(), lab.client());
    let batch = record(&[1; 900_000]);
    let parts = fill_topic(&mut other, PARTITIONS, &batch);
    (0..ANSWERS).for_each(|_| _ = deaf.send(&fetch(0, 1, &parts), FETCH));
    wait("an answer is not taken", || unsent(&lab) > 0);
    // What could be read behind it has been.
    (0..10).for_each(|_| other.ping());
    assert!(lab.used(Class::Responses) <= PARTITIONS as usize * batch.len());
    wait("it is closed", || close_slow(&lab) == [CloseReason::ReadingSlowly]);
    wait("all of it is back", || lab.used(Class::Responses) == 0);
    other.ping();
}
