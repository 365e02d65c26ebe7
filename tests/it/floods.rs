//! Floods of idle, stalled, slow and failing connections, against a broker that the test starts on loopback.
//!
//! `RINGLOG_FLOODS_FULL=1` runs the full size, which needs 17,000 open files. The default is a fiftieth of it.

use kafka_protocol::messages::{ApiVersionsRequest, SaslAuthenticateRequest};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::{Client, frame};
use ringlog_tests::requests::{FETCH, fetch, record};
use ringlog_tests::sasl::{
    Issuer, PASSWORD_MECHANISMS, authenticate, exchange, handshake, login, with_users,
};
use ringlog_tests::tls::{Ca, connect};
use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const TOTAL_BYTES: u64 = 384 << 20;
/// Logins of this user cost no key stretching.
const JAAS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required user_crowd=\"crowd\";";

struct Size {
    /// Authenticated connections that send nothing. Half as many more never start their handshake.
    idle: usize,
    /// Connections of each slow kind.
    slow: usize,
    wrong_passwords: usize,
    unauthenticated_max: usize,
}

fn size() -> Size {
    match std::env::var_os("RINGLOG_FLOODS_FULL") {
        Some(_) => Size { idle: 10_000, slow: 500, wrong_passwords: 1_000, unauthenticated_max: 1_024 },
        None => Size { idle: 200, slow: 10, wrong_passwords: 20, unauthenticated_max: 64 },
    }
}

/// Ends the flood's threads, also when the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn send_a_byte_a_second(mut clients: Vec<Client>, stop: &AtomicBool) {
    for tick in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        if tick % 10 == 0 {
            // The broker may close any of them.
            clients.retain_mut(|client| client.send_raw(&[0]).is_ok());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_client_logs_in_and_produces_during_floods_within_the_memory_total() {
    let (size, data, files, ca) = (size(), folder(), folder(), Ca::new());
    let server = ca.server();
    let broker = with_users(Start::new(data.path()), files.path(), &[("alice", "secret")])
        .args(&["--listen", "SASL_SSL://127.0.0.1:0"])
        .set("ringlog.tls.cert.file", server.certificate.display())
        .set("ringlog.tls.key.file", server.key.display())
        .set("listener.name.sasl_ssl.plain.sasl.jaas.config", JAAS)
        .set("ringlog.sasl.plain.jaas.only", false)
        .set("ringlog.memory.total.bytes", TOTAL_BYTES)
        .set("ringlog.login.connections.max", size.unauthenticated_max)
        .set("connection.failed.authentication.delay.ms", 10)
        .ready();
    let open = || connect(&broker.address, &ca, None).unwrap();
    let log_in = |mechanism, user, password| {
        let mut client = open();
        login(&mut client, mechanism, user, password).unwrap();
        client
    };
    let crowd = |count| (0..count).map(|_| log_in("PLAIN", "crowd", "crowd"));
    let mut first = log_in("PLAIN", "alice", "secret");
    first.create_topic("t", 1, &[]);
    assert_eq!(first.produce("t", 0, record(&[1; 900_000])), (0, 0));

    let mut idle: Vec<Client> = crowd(size.idle).collect();
    let mut not_reading: Vec<Client> = crowd(size.slow).collect();
    for client in &mut not_reading {
        (0..8).for_each(|_| _ = client.send(&fetch(0, 1, &[("t", 0, 0)]), FETCH));
    }
    let mut slow: Vec<Client> = crowd(size.slow).collect();
    // The start of a Produce request of 1 MiB.
    slow.iter_mut().for_each(|client| client.send_raw(&[0, 16, 0, 0, 0, 0]).unwrap());
    for _ in 0..size.slow {
        let mut client = open();
        // The start of the largest frame that is allowed before the login.
        client.send_raw(&[0, 1, 0, 0]).unwrap();
        slow.push(client);
    }

    let (stop, refused) = (&AtomicBool::new(false), &AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(stop);
        scope.spawn(move || send_a_byte_a_second(slow, stop));
        for mechanism in PASSWORD_MECHANISMS {
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    drop(open());
                    assert_eq!(login(&mut open(), mechanism, "alice", "wrong").unwrap_err().0, 58);
                    refused.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let _silent: Vec<_> =
            (0..size.idle / 2).map(|_| TcpStream::connect(&broker.address).unwrap()).collect();
        for (offset, mechanism) in (1..).zip(PASSWORD_MECHANISMS) {
            assert_eq!(log_in(mechanism, "alice", "secret").produce("t", 0, record(b"x")), (0, offset));
        }
        eventually("the wrong passwords are refused", || {
            refused.load(Ordering::Relaxed) >= size.wrong_passwords
        });
        assert_eq!(first.produce("t", 0, record(b"x")), (0, 4));
    });

    idle.iter_mut().step_by(100).for_each(Client::ping);
    assert!(broker.metric("ringlog_unauthenticated_evictions_total") > 0.0);
    let (peak, log_lines) =
        (broker.resident_bytes_max(), broker.stderr().matches("authentication failed").count());
    println!("peak resident memory: {} of {} MiB", peak >> 20, TOTAL_BYTES >> 20);
    assert!(peak <= TOTAL_BYTES, "{} MiB were resident", peak >> 20);
    assert!((1..size.wrong_passwords).contains(&log_lines), "{log_lines} failures were logged");
    eventually("no login is left", || broker.metric("ringlog_unauthenticated_connections") == 0.0);
}

/// A broker with one SASL_SSL listener, and room for `places` logins.
fn with_places(start: Start, ca: &Ca, places: usize) -> Start {
    let server = ca.server();
    start
        .args(&["--listen", "SASL_SSL://127.0.0.1:0"])
        .set("ringlog.tls.cert.file", server.certificate.display())
        .set("ringlog.tls.key.file", server.key.display())
        .set("ringlog.memory.total.bytes", TOTAL_BYTES)
        .set("ringlog.login.connections.max", places)
        .set("ringlog.login.timeout.ms", 600_000)
}

fn evictions(broker: &Broker) -> f64 {
    broker.metric("ringlog_unauthenticated_evictions_total")
}

#[test]
fn ten_times_as_many_slow_logins_as_places_all_complete() {
    const PLACES: usize = 8;
    /// A login waits for three of these, so it lasts longer than a silent connection may.
    const ROUND_TRIP: Duration = Duration::from_millis(400);
    let (data, files, ca) = (folder(), folder(), Ca::new());
    let start = with_users(Start::new(data.path()), files.path(), &[("alice", "secret")]);
    let broker = with_places(start, &ca, PLACES).ready();
    let open = || connect(&broker.address, &ca, None).unwrap();
    let mut producer = open();
    login(&mut producer, "PLAIN", "alice", "secret").unwrap();
    producer.create_topic("t", 1, &[]);

    let log_in_slowly = || {
        let mut client = open();
        std::thread::sleep(ROUND_TRIP);
        handshake(&mut client, "SCRAM-SHA-256", 1).unwrap();
        let send = |message: &str| {
            std::thread::sleep(ROUND_TRIP);
            Ok(authenticate(&mut client, message)?.auth_bytes)
        };
        exchange("SCRAM-SHA-256", "alice", "secret", send).unwrap();
        client.ping();
    };
    std::thread::scope(|scope| {
        let storm: Vec<_> = (0..10 * PLACES).map(|_| scope.spawn(log_in_slowly)).collect();
        for (offset, client) in (0..).zip(storm) {
            assert_eq!(producer.produce("t", 0, record(b"x")), (0, offset));
            assert!(broker.metric("ringlog_unauthenticated_connections") <= PLACES as f64);
            client.join().unwrap();
        }
    });
    assert_eq!(evictions(&broker), 0.0);
    assert!(broker.resident_bytes_max() <= TOTAL_BYTES);
    broker.stop();
}

/// A token of this size takes the same path as a Kerberos ticket, and needs no KDC.
#[test]
fn hundreds_of_logins_with_large_tokens_are_in_progress_at_once() {
    let (data, ca, issuer) = (folder(), Ca::new(), Issuer::new("key"));
    let broker = with_places(issuer.trusted_by(Start::new(data.path())), &ca, 1_024).shards(1).ready();
    let mut claims = Issuer::claims("alice", 3_600);
    claims["groups"] = "g".repeat(10_000).into();
    let message = format!("n,,\x01auth=Bearer {}\x01\x01", issuer.sign(&claims));
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let bytes = frame(&request, 2, 7);
    let (first, rest) = bytes.split_at(9_000);
    let begin = |_| {
        let mut client = connect(&broker.address, &ca, None).unwrap();
        handshake(&mut client, "OAUTHBEARER", 1).unwrap();
        client.send_raw(first).unwrap();
        client
    };
    for mut client in (0..200).map(begin).collect::<Vec<_>>() {
        client.send_raw(rest).unwrap();
        assert_eq!(client.receive::<SaslAuthenticateRequest>(2, 7).error_code, 0);
    }
    assert_eq!(evictions(&broker), 0.0);
    broker.stop();
}

#[test]
fn connections_that_complete_no_step_keep_no_client_out() {
    let (data, files, ca) = (folder(), folder(), Ca::new());
    let start = with_users(Start::new(data.path()), files.path(), &[("alice", "secret")]);
    let broker = with_places(start, &ca, 1).set("connection.failed.authentication.delay.ms", 600_000).ready();
    let open = || connect(&broker.address, &ca, None).unwrap();
    // Each takes the only place from the one before.
    let mut trickling = TcpStream::connect(&broker.address).unwrap();
    // The headers of a TLS record of 16 KiB, and of a ClientHello that fills it.
    trickling.write_all(&[22, 3, 1, 64, 0, 1, 0, 63, 252]).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while trickling.write_all(&[0]).is_ok() {
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        let mut stalled = open();
        stalled.call(&ApiVersionsRequest::default(), 0);
        let mut refused = open();
        handshake(&mut refused, "PLAIN", 1).unwrap();
        refused.send(&SaslAuthenticateRequest::default().with_auth_bytes("\0alice\0wrong".into()), 2);
        login(&mut open(), "PLAIN", "alice", "secret").unwrap();
        assert!(stalled.is_closed() && refused.is_closed());
    });
    assert_eq!(evictions(&broker), 3.0);
    broker.stop();
}
