//! Floods of idle, stalled, slow and failing connections, against a broker that the test starts on loopback.
//!
//! `RINGLOG_FLOODS_FULL=1` runs the full size, which needs 17,000 open files. The default is a fiftieth of it.

use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::requests::{FETCH, fetch, record};
use ringlog_tests::sasl::{PASSWORD_MECHANISMS, login, with_users};
use ringlog_tests::tls::{Ca, connect};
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
