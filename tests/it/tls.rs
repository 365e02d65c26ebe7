//! TLS on client listeners and the HTTP port.

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{AlterConfigsRequest, ApiVersionsRequest, FetchRequest, MetadataRequest};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::client::{Client, frame};
use ringlog_tests::files::{contents, files, partition_folder};
use ringlog_tests::requests::{Resource, fetch, produce, record};
use ringlog_tests::tls::{Ca, Identity, connect, params};
use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const INVALID_CONFIG: i16 = 40;
const INVALID_REQUEST: i16 = 42;
const STORAGE_ERROR: i16 = 56;

fn start(data: &Path, server: &Identity) -> Start {
    Start::new(data)
        .shards(1)
        .args(&["--listen", "SSL://127.0.0.1:0"])
        .set("ringlog.tls.cert.file", server.certificate.display())
        .set("ringlog.tls.key.file", server.key.display())
}

#[test]
fn a_librarys_warning_is_logged_only_if_the_filter_names_the_library() {
    let ca = Ca::new();
    for (filter, is_logged) in [("debug", false), ("info,rustls=warn", true)] {
        let data = folder();
        let mut broker = start(data.path(), &ca.server()).args(&["--log", filter]).ready();
        let mut stream = ringlog_tests::registry::connect(&broker.address).unwrap();
        // A TLS record with ServerHelloDone, where a ClientHello is expected.
        stream.write_all(&[22, 3, 3, 0, 4, 14, 0, 0, 0]).unwrap();
        let _ = std::io::copy(&mut stream, &mut std::io::sink());
        broker.signal("TERM");
        broker.wait();
        assert_eq!(broker.stderr().contains("while expecting"), is_logged, "{filter}: {}", broker.stderr());
    }
}

pub(crate) fn is_served(client: std::io::Result<Client>) -> bool {
    let request = frame(&ApiVersionsRequest::default(), 0, 1);
    client.is_ok_and(|mut client| client.send_raw(&request).is_ok() && client.read_frame().is_ok())
}

#[test]
fn records_of_all_sizes_reach_a_consumer_that_reads_late() {
    let (data, ca) = (folder(), Ca::new());
    let broker = start(data.path(), &ca.server()).ready();
    let mut client = connect(&broker.address, &ca, None).unwrap();
    client.create_topic("t", 1, &[]);
    let sizes = [1, 16_300, 16_384, 70_000, 262_144, 900_000];
    let sent = sizes.map(|size| record(&(0..size).map(|at| (at % 251) as u8).collect::<Vec<_>>()));
    for (offset, batch) in (0..).zip(&sent) {
        assert_eq!(client.produce("t", 0, batch.clone()), (0, offset));
    }
    // The responses exceed the socket buffers, so writes are partial.
    let request = fetch(0, 0, &[("t", 0, 5)]);
    let ids: Vec<i32> = (0..20).map(|_| client.send(&request, 12)).collect();
    for id in ids {
        let mut response = client.receive::<FetchRequest>(12, id);
        // The broker sets the offset and the leader epoch in the first 16 bytes.
        assert!(response.responses.remove(0).partitions.remove(0).records.unwrap()[16..] == sent[5][16..]);
    }
    for (offset, batch) in (0..).zip(&sent) {
        assert!(client.fetch("t", 0, offset).records.unwrap()[16..batch.len()] == batch[16..]);
    }
}

#[test]
fn only_a_tls_listener_advertises_its_host_name() {
    let (data, ca) = (folder(), Ca::new());
    let broker = start(data.path(), &ca.server())
        .args(&["--listen", "NAMED://localhost:0", "--listen", "PLAINTEXT://localhost:0"])
        .set("listener.security.protocol.map", "NAMED:SSL")
        .ready();
    let host = |mut client: Client| client.call(&MetadataRequest::default(), 12).brokers[0].host.to_string();
    assert_eq!(host(connect(&broker.listener("NAMED"), &ca, None).unwrap()), "localhost");
    assert_eq!(host(connect(&broker.listener("SSL"), &ca, None).unwrap()), "127.0.0.1");
    assert_ne!(host(Client::connect(&broker.listener("PLAINTEXT"))), "localhost");
}

#[test]
fn requests_that_are_already_decrypted_are_handled() {
    let (data, ca) = (folder(), Ca::new());
    let broker = start(data.path(), &ca.server()).ready();
    let mut client = connect(&broker.address, &ca, None).unwrap();
    client.create_topic("t", 1, &[]);
    // A large frame is read to its exact end, which lies in the record that also holds the small ones.
    let large = produce(1, &[("t", 0, record(&[7; 300_000]))]);
    let small = (1..=200).map(|id| frame(&ApiVersionsRequest::default(), 0, id));
    client.send_raw(&[frame(&large, 9, 0)].into_iter().chain(small).flatten().collect::<Vec<_>>()).unwrap();
    for id in 0..=200_i32 {
        assert_eq!(client.read_frame().unwrap()[..4], id.to_be_bytes());
    }
}

/// A file that shrank under a mapping would raise SIGBUS, as a bad sector would.
#[test]
fn an_unreadable_segment_is_an_error_and_not_sigbus() {
    let (data, ca) = (folder(), Ca::new());
    let server = ca.server();
    let broker = start(data.path(), &server).ready();
    let mut client = connect(&broker.address, &ca, None).unwrap();
    client.create_topic("t", 1, &[("segment.bytes", "1048576")]);
    let batch = record(&[7; 900_000]);
    (0..3).for_each(|offset| assert_eq!(client.produce("t", 0, batch.clone()), (0, offset)));
    let segments = partition_folder(data.path(), client.topic_id("t"), 0);
    broker.stop();

    let mut broker = start(data.path(), &server).set("ringlog.cache.backlog.bytes", 0).ready();
    let mut client = connect(&broker.address, &ca, None).unwrap();
    assert!(client.fetch("t", 0, 0).records.unwrap()[16..] == batch[16..]);
    // One of these responses waits for the socket while the file shrinks.
    let mut slow = connect(&broker.address, &ca, None).unwrap();
    (0..40).for_each(|_| _ = slow.send(&fetch(0, 0, &[("t", 0, 0)]), 12));
    slow.read_frame().unwrap();
    fs::File::options().write(true).open(&files(&segments, "log")[0]).unwrap().set_len(100_000).unwrap();
    (1..40).for_each(|_| drop(slow.read_frame().unwrap()));
    assert_eq!(client.fetch("t", 0, 0).error_code, STORAGE_ERROR);
    assert_eq!(client.fetch("t", 0, 1).error_code, 0);
    assert!(broker.runs());
}

#[test]
fn a_client_certificate_must_be_valid_and_names_the_principal() {
    let (data, ca) = (folder(), Ca::new());
    let broker = start(data.path(), &ca.server())
        .set("ssl.client.auth", "required")
        .set("ringlog.tls.ca.file", ca.path().display())
        .set("ssl.principal.mapping.rules", "RULE:^CN=app-(.*)$/$1/L")
        .set("ringlog.acl.mode", "enforce")
        .set("super.users", "User:admin")
        .ready();
    let client = |identity: Option<&Identity>| connect(&broker.address, &ca, identity);
    client(Some(&ca.client("app-Admin"))).unwrap().create_topic("t", 1, &[]);
    assert_eq!(client(Some(&ca.client("app-guest"))).unwrap().produce("t", 0, record(b"x")).0, 29);

    let (mut expired, other) = (params("app-admin"), Ca::new());
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    for identity in
        [None, Some(ca.issue(&expired)), Some(other.client("app-admin")), Some(ca.client("admin"))]
    {
        assert!(!is_served(client(identity.as_ref())), "{identity:?}");
    }
    let mut plaintext = broker.client();
    plaintext.send(&ApiVersionsRequest::default(), 0);
    let mut alert = [0; 3];
    plaintext.read_exact(&mut alert).unwrap();
    assert_eq!(alert, [21, 3, 3]);
}

#[test]
fn changed_files_are_reloaded_unless_they_are_invalid() {
    let (data, old, new) = (folder(), Ca::new(), Ca::new());
    let server = old.server();
    let broker = start(data.path(), &server).set("ringlog.tls.reload.interval.ms", 100).ready();
    let mut established = connect(&broker.address, &old, None).unwrap();
    let mut renewed = params("broker");
    renewed.not_after = rcgen::date_time_ymd(2100, 1, 1);
    let renewed = new.issue(&renewed);

    fs::rename(&renewed.certificate, &server.certificate).unwrap();
    broker.wait_stderr("does not belong to any certificate", 1);
    assert!(is_served(connect(&broker.address, &old, None)));
    assert_eq!(broker.metric("ringlog_tls_reload_failures_total"), 1.0);

    fs::rename(&renewed.key, &server.key).unwrap();
    broker.wait_stderr("reloaded TLS certificates", 1);
    assert!(is_served(connect(&broker.address, &new, None)));
    assert!(!is_served(connect(&broker.address, &old, None)));
    assert_eq!(broker.metric("ringlog_tls_certificate_expiry_seconds"), 4_102_444_800.0);
    established.ping();
}

#[test]
fn setting_the_unchanged_path_of_a_store_reloads_it() {
    const KEYSTORE: &str = "listener.name.ssl.ssl.keystore.location";
    const TRUSTSTORE: &str = "listener.name.ssl.ssl.truststore.location";
    let (data, stores, old, new) = (folder(), folder(), Ca::new(), Ca::new());
    let [keys, trust] = ["keys", "trust"].map(|name| stores.path().join(name).display().to_string());
    let write_keys = |server: Identity| {
        fs::write(&keys, [server.key, server.certificate].map(|path| fs::read(path).unwrap()).concat())
            .unwrap();
    };
    write_keys(old.server());
    fs::copy(old.path(), &trust).unwrap();
    let broker = Start::new(data.path())
        .args(&["--listen", "127.0.0.1:0", "--listen", "SSL://127.0.0.1:0"])
        .set("ssl.keystore.location", &keys)
        .set("ssl.truststore.location", &trust)
        .set("ssl.client.auth", "required")
        .set("ringlog.tls.reload.interval.ms", i32::MAX)
        .ready();
    let serves = |server: &Ca, client: &Ca| {
        is_served(connect(&broker.listener("SSL"), server, Some(&client.client("a"))))
    };
    let set = |name: &str, path: &str| broker.client().alter(Resource::Broker, "1", &[(name, Some(path))]);
    let replace = |validate_only: bool| {
        let config =
            AlterableConfig::default().with_name(TRUSTSTORE.into()).with_value(Some(trust.clone().into()));
        let resource = AlterConfigsResource::default()
            .with_resource_type(Resource::Broker as i8)
            .with_resource_name("1".into())
            .with_configs(vec![config]);
        let request =
            AlterConfigsRequest::default().with_resources(vec![resource]).with_validate_only(validate_only);
        broker.client().call(&request, 2).responses[0].error_code
    };

    write_keys(new.server());
    assert!(serves(&old, &old));
    assert_eq!(set(KEYSTORE, &keys), 0);
    assert!(serves(&new, &old) && !serves(&old, &old));

    fs::copy(new.path(), &trust).unwrap();
    assert_eq!(replace(true), 0);
    assert!(!serves(&new, &new));
    assert_eq!(replace(false), 0);
    assert!(serves(&new, &new) && !serves(&new, &old));

    fs::write(&trust, "damaged").unwrap();
    assert_eq!([replace(true), set(TRUSTSTORE, &trust)], [INVALID_CONFIG; 2]);
    assert_eq!(set(KEYSTORE, &trust), INVALID_REQUEST);
    assert!(serves(&new, &new));
}

#[test]
fn a_bad_file_stops_the_start_with_one_line() {
    let (data, ca) = (folder(), Ca::new());
    let (good, store) = (ca.server(), ca.path().with_file_name("store.jks"));
    fs::write(&store, [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2]).unwrap();
    let mut expired = params("broker");
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let (expired, other_key, missing) = (ca.issue(&expired), ca.server().key, store.with_extension("pem"));
    for (certificate, key, named, fix) in [
        (&missing, &good.key, &missing, "check the path"),
        (&good.certificate, &other_key, &other_key, "use the matching key"),
        (&expired.certificate, &expired.key, &expired.certificate, "renew it"),
        (&store, &store, &store, "JKS store is truncated"),
    ] {
        let identity = Identity { certificate: certificate.clone(), key: key.clone() };
        let (code, errors) = start(data.path(), &identity).refused();
        let lines: Vec<&str> = errors.lines().filter(|line| line.starts_with("ringlog: ")).collect();
        assert!(code == Some(1) && lines.len() == 1, "{code:?}: {errors}");
        assert!(lines[0].contains(named.to_str().unwrap()) && lines[0].contains(fix), "{errors}");
    }
}

/// The response to a GET over TLS, or what arrived before an error.
fn https_get(broker: &Broker, ca: &Ca, identity: Option<&Identity>, path: &str) -> String {
    let mut response = String::new();
    let _ = connect(&broker.http, ca, identity).and_then(|mut client| {
        write!(client, "GET {path} HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n", "y".repeat(5_000))?;
        client.read_to_string(&mut response)
    });
    response
}

#[test]
fn the_http_port_requires_tls_and_a_client_certificate() {
    let (data, ca) = (folder(), Ca::new());
    let (server, client) = (ca.server(), ca.client("prometheus"));
    let broker = Start::new(data.path())
        .shards(1)
        .set("ringlog.http.tls.cert.file", server.certificate.display())
        .set("ringlog.http.tls.key.file", server.key.display())
        .set("ringlog.http.tls.ca.file", ca.path().display())
        .set("ringlog.http.tls.client.auth", "required")
        .ready();
    let mut plaintext = Client::connect(&broker.http);
    plaintext.send_raw(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    assert!(plaintext.is_closed());
    broker.wait_stderr("received plaintext on a port that requires TLS", 1);
    assert_eq!(https_get(&broker, &ca, None, "/metrics"), "");
    // A slow machine can miss the deadline for the request.
    eventually("the metrics arrive", || {
        https_get(&broker, &ca, Some(&client), "/metrics").ends_with("# EOF\n")
    });
}

#[test]
fn init_adds_to_its_directory_and_overwrites_nothing() {
    let directory = folder();
    let (root, dir) = (directory.path(), directory.path().to_str().unwrap());
    let _ = run(&["tls", "init", "--dir", dir, "--node", "1=a.example", "--node", "2=b.example"]).done();
    let before = contents(root);
    let _ = run(&[
        "tls",
        "init",
        "--dir",
        dir,
        "--node",
        "2=b.example",
        "--node",
        "3=c.example",
        "--client",
        "carol",
    ])
    .done();
    let after = contents(root);
    assert!(before.iter().all(|(path, bytes)| after[path] == *bytes));
    let text = |name: &str| fs::read_to_string(root.join(name)).unwrap();
    assert!(
        text("node-2/server.properties").contains("\nringlog.voters=1@a.example:9093,2@b.example:9093\n")
    );
    assert!(text("node-3/server.properties").contains("\nringlog.join=a.example:9093,b.example:9093\n"));
    assert!(text("admin.properties").starts_with("bootstrap.servers=a.example:9092,b.example:9092\n"));
    for secret in
        ["ca.key", "users", "admin.properties", "client-carol.pem", "node-3/peer.key", "node-3/users"]
    {
        assert_eq!(fs::metadata(root.join(secret)).unwrap().permissions().mode() & 0o077, 0, "{secret}");
    }

    fs::remove_file(root.join("node-1/server.pem")).unwrap();
    let key = text("node-1/server.key");
    let _ = run(&["tls", "init", "--dir", dir, "--node", "1=a.example"]).done();
    assert!(text("node-1/server.key") == key && text("node-1/server.pem").contains("BEGIN CERTIFICATE"));
    fs::remove_file(root.join("ca.key")).unwrap();
    assert!(run(&["tls", "init", "--dir", dir, "--client", "dave"]).failed().contains("ca.pem has no key"));
}

#[test]
fn init_reports_missing_files_and_changed_names() {
    let directory = folder();
    let root = directory.path();
    let init = |options: &[&str]| run(&[&["tls", "init", "--dir", root.to_str().unwrap()], options].concat());
    let options = ["--node", "1=a.example,*.a.example,::1", "--client", "carol"];
    let _ = init(&options).done();
    assert!(init(&options).done().out.contains("All files exist already"));
    for (file, option) in [("node-1/server.pem", "--node 1="), ("client-carol.pem", "--client carol")] {
        fs::remove_file(root.join(file)).unwrap();
        let ran = init(&[]);
        assert!(ran.failed().contains(&format!("{file} is missing")) && ran.failed().contains(option));
        assert!(init(&options).done().out.contains(file));
    }
    for node in ["1=b.example", "1=a.example,b.example"] {
        assert!(init(&["--node", node]).failed().contains("server.pem is not valid for b.example"));
    }
    let moved = init(&["--node", "1=a.example:9192"]).done();
    assert!(moved.out.is_empty() && moved.err.contains("does not advertise a.example:9192"));
    assert!(moved.err.contains("has node 1 at a.example:9093"));
    fs::remove_file(root.join("ca.pem")).unwrap();
    assert!(init(&options).done().err.contains("does not trust the existing certificates"));
}
