//! `user`, `acl` and `quota`, and the TLS and SASL options of commands.

use crate::cli::{column, done};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::{Ran, Running, measured, run};
use ringlog_tests::sasl::Issuer;
use serde_json::{Value, json};
use tempfile::TempDir;

/// A broker with the certificates of `tls init`, and a listener for each protocol. The first is plaintext.
pub(crate) struct Secured {
    pub broker: Broker,
    pub dir: TempDir,
}

impl Secured {
    pub fn start(settings: &[(&str, &str)]) -> Secured {
        let dir = folder();
        let path = |name: &str| dir.path().join(name).display().to_string();
        let _ =
            run(&["tls", "init", "--dir", &path("tls"), "--node", "1=127.0.0.1", "--client", "carol"]).done();
        let mut start = Start::new(&dir.path().join("data"))
            .set("group.initial.rebalance.delay.ms", 0)
            .set("ringlog.tls.cert.file", path("tls/node-1/server.pem"))
            .set("ringlog.tls.key.file", path("tls/node-1/server.key"))
            .set("ringlog.tls.ca.file", path("tls/ca.pem"))
            .set("ringlog.http.tls.cert.file", path("tls/node-1/server.pem"))
            .set("ringlog.http.tls.key.file", path("tls/node-1/server.key"))
            .set("listener.name.ssl.ssl.client.auth", "required")
            .set("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN");
        for name in ["PLAINTEXT", "SSL", "SASL_SSL"] {
            start = start.args(&["--listen", &format!("{name}://127.0.0.1:0")]);
        }
        let broker = settings.iter().fold(start, |start, (name, value)| start.set(name, value)).ready();
        await_level(&broker);
        std::fs::write(path("password"), "pass word\r\n").unwrap();
        let secured = Secured { broker, dir };
        done(secured.run("PLAINTEXT", "user create alice --password-file DIR/password"));
        secured
    }

    /// Starts a command against a listener. `DIR` in it stands for the test's directory.
    pub fn begin(&self, listener: &str, line: &str) -> Running {
        let address = if listener == "PLAINTEXT" {
            self.broker.address.clone()
        } else {
            self.broker.listener(listener)
        };
        let line = line.replace("DIR", self.dir.path().to_str().unwrap());
        Running::start(&line.split_whitespace().chain(["-b", &address]).collect::<Vec<_>>())
    }

    pub fn run(&self, listener: &str, line: &str) -> Ran {
        self.begin(listener, line).end()
    }
}

pub(crate) const ALICE: &str = "--tls-ca DIR/tls/ca.pem --sasl-user alice --sasl-password-file DIR/password";

/// A new cluster raises its metadata level shortly after it is ready.
pub(crate) fn await_level(broker: &Broker) {
    eventually("the metadata level is the highest", || {
        let features = document(broker, "cluster features");
        let mut features = features["features"].as_array().unwrap().iter();
        features.any(|it| it["feature"] == "ringlog.metadata.level" && it["level"] == it["supported_max"])
    });
}

fn command(broker: &Broker, line: &str) -> Ran {
    broker.cli(&line.split_whitespace().collect::<Vec<_>>())
}

#[track_caller]
fn document(broker: &Broker, line: &str) -> Value {
    done(command(broker, &format!("{line} --json"))).json()
}

#[track_caller]
fn assert_fails(ran: &Ran, expected: &str) {
    assert!(ran.failed().contains(expected), "{expected:?} is missing in: {}", ran.err);
}

#[test]
fn users_are_created_changed_and_deleted() {
    let secured = Secured::start(&[]);
    let broker = &secured.broker;
    let log_in = |mechanism: &str| {
        secured.run("SASL_SSL", &format!("topic list {ALICE} --sasl-mechanism {mechanism}"))
    };
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"] {
        done(log_in(mechanism));
    }
    assert_fails(&command(broker, "user create alice --generate"), "already exists");
    assert_eq!(document(broker, "user create alice --generate --if-not-exists")["unchanged"], true);
    done(
        broker.cli_fed(
            &["user", "create", "bob", "--mechanism", "scram-sha-512", "--iterations", "5000"],
            "pw\n",
        ),
    );
    let users = document(broker, "user list")["users"].take();
    assert_eq!(column(&users, "user"), ["alice", "bob"]);
    assert_eq!(users[1]["credentials"], json!([{ "mechanism": "SCRAM-SHA-512", "iterations": 5000 }]));

    let changed = document(broker, "user set-password alice --generate");
    let refused = log_in("SCRAM-SHA-512");
    assert_fails(&refused, "the login of user `alice` was refused");
    assert!(!refused.err.contains("pass word"));
    std::fs::write(secured.dir.path().join("password"), changed["password"].as_str().unwrap()).unwrap();
    done(log_in("SCRAM-SHA-512"));

    assert_fails(&command(broker, "user delete alice nobody"), "user `nobody` does not exist");
    assert_eq!(document(broker, "user delete alice nobody --if-exists")["deleted"], json!(["alice"]));
    assert_eq!(column(&document(broker, "user list")["users"], "user"), ["bob"]);
}

#[test]
fn a_mismatch_with_the_listener_is_named() {
    let secured = Secured::start(&[("sasl.enabled.mechanisms", "SCRAM-SHA-512")]);
    for (listener, options, expected) in [
        ("SASL_SSL", "", "the listener uses TLS"),
        ("PLAINTEXT", "--tls-ca DIR/tls/ca.pem", "if the listener is plaintext"),
        ("SASL_SSL", "--tls-ca DIR/tls/client-carol.pem", "not signed by a trusted CA"),
        ("SASL_SSL", "--tls-ca DIR/tls/ca.pem", "requires a SASL login with SCRAM-SHA-512"),
        ("SASL_SSL", ALICE, "offers SCRAM-SHA-512, not SCRAM-SHA-256"),
        ("PLAINTEXT", "--sasl-user alice --sasl-password-file DIR/password", "does not use SASL"),
        ("SSL", "--tls-ca DIR/tls/ca.pem", "requires a client certificate"),
    ] {
        assert_fails(&secured.run(listener, &format!("topic list {options}")), expected);
    }
    done(secured.run("SSL", "topic list --tls-ca DIR/tls/ca.pem --tls-cert DIR/tls/client-carol.pem"));
}

#[test]
fn a_properties_file_serves_streaming_commands_and_the_http_port() {
    let secured = Secured::start(&[("connections.max.reauth.ms", "1000")]);
    let file = secured.dir.path().join("client.properties");
    let properties = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nssl.ca.location={}\nsasl.username=alice\nsasl.password=pass word\n",
        secured.broker.listener("SASL_SSL"),
        secured.dir.path().join("tls/ca.pem").display()
    );
    std::fs::write(&file, properties).unwrap();
    let start =
        |args: &[&str]| Running::start(&[args, &["--command-config", file.to_str().unwrap()]].concat());
    done(start(&["topic", "create", "t"]).end());
    let consumer = start(&["consume", "t", "--group", "g", "--count", "2"]);
    let mut producer = start(&["produce", "t"]);
    producer.write("first\n");
    consumer.wait_out("first");
    // The second record spans many TLS records, and is sent after the first sessions have ended.
    std::thread::sleep(std::time::Duration::from_millis(1100));
    let large = "x".repeat(600_000);
    producer.write(&format!("{large}\n"));
    let _ = producer.end().done();
    assert!(consumer.end().done().out == format!("first\n{large}\n"));

    let url = format!("https://{}", secured.broker.http);
    // The HTTP port drops a client that is slow to start, as any is on a busy machine.
    eventually("latency reads the HTTPS port", || {
        start(&["latency", "--since-start", "--http", &url]).end().out.contains("Produce")
    });
}

#[test]
fn bench_runs_over_tls_and_sasl() {
    let secured = Secured::start(&[]);
    for load in ["produce", "e2e", "consume"] {
        let ran = measured(|seconds| {
            let timing = format!(" --rate 2MB/s --warmup 0s --duration {seconds}s");
            let timing = if load == "consume" { "" } else { &timing };
            secured.run("SASL_SSL", &format!("bench {load}{timing} --json {ALICE}"))
        });
        let report = done(ran).json();
        assert!(report["records"].as_u64() > Some(0) && report["errors"] == 0, "{load}: {report}");
    }
}

#[test]
fn acls_grant_and_revoke_access() {
    let secured = Secured::start(&[("super.users", "User:ANONYMOUS")]);
    let broker = &secured.broker;
    let produce = || {
        let mut producer = secured.begin("SASL_SSL", &format!("produce orders {ALICE}"));
        producer.write("record\n");
        producer.end()
    };
    assert_eq!(done(command(broker, "acl mode")).out, "off\n");
    assert_fails(&command(broker, "acl list"), "ringlog acl mode");
    done(command(broker, "acl mode enforce"));
    assert_eq!(document(broker, "acl mode")["mode"], "enforce");
    done(command(broker, "topic create orders"));
    assert_fails(&produce(), "ringlog acl add");

    let role = "--user alice --producer --topic ord --prefixed";
    assert_eq!(
        column(&document(broker, &format!("acl add {role}"))["acls"], "operation"),
        ["write", "create", "describe"]
    );
    let _ = produce().done();
    done(command(
        broker,
        "acl add --user alice --deny --operation DescribeConfigs --cluster --host 10.0.0.1",
    ));
    let denial = json!([{
        "principal": "User:alice", "permission": "deny", "operation": "describe-configs", "resource": "cluster",
        "name": "kafka-cluster", "pattern": "literal", "host": "10.0.0.1",
    }]);
    let count = |line: &str| document(broker, line)["acls"].as_array().unwrap().len();
    assert_eq!([count("acl list --topic orders"), count("acl list --topic orders --effective")], [0, 3]);
    assert!(command(broker, "acl remove --user alice").misused().contains("--all"));
    assert_eq!([count("acl remove --user alice --all --dry-run"), count("acl list")], [4, 4]);

    assert_eq!(count(&format!("acl remove {role}")), 3);
    assert_fails(&produce(), "AUTHORIZATION_FAILED");
    assert_eq!(document(broker, "acl remove --user alice --all")["acls"], denial);
    assert_eq!(count("acl list"), 0);
}

#[test]
fn quotas_are_set_listed_and_unset() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    await_level(&broker);
    let set = done(command(
        &broker,
        "quota set --user alice --default-client-id producer_byte_rate=1MB request_percentage=50",
    ));
    assert!(
        set.out.starts_with("set producer_byte_rate=1000000 for user=alice, client-id=<default>\n"),
        "{}",
        set.out
    );
    done(command(&broker, "quota set --client-id loader consumer_byte_rate=2KiB"));
    done(command(&broker, "quota unset --user alice --default-client-id request_percentage"));
    let of_alice = json!([{ "entity": { "user": "alice", "client-id": null }, "values": { "producer_byte_rate": 1e6 } }]);
    assert_eq!(document(&broker, "quota list --user alice")["quotas"], of_alice);
    assert!(done(command(&broker, "quota list")).out.contains("client-id=loader"));
    done(command(&broker, "quota unset --client-id loader"));
    assert_eq!(document(&broker, "quota list")["quotas"], of_alice);
    assert!(command(&broker, "quota set producer_byte_rate=1").misused().contains("--user"));
}

#[test]
fn a_token_file_logs_in_with_oauthbearer() {
    let (data, dir, issuer) = (folder(), folder(), Issuer::new("key"));
    let broker = issuer
        .trusted_by(Start::new(data.path()).args(&["--listen", "SASL_PLAINTEXT://127.0.0.1:0"]))
        .ready();
    let file = dir.path().join("token");
    let log_in = |token: String| {
        std::fs::write(&file, token + "\n").unwrap();
        broker.cli(&[
            "topic",
            "list",
            "-X",
            "security.protocol=SASL_PLAINTEXT",
            "--sasl-token-file",
            file.to_str().unwrap(),
        ])
    };
    done(log_in(issuer.token("alice", 600)));
    assert_fails(&log_in(issuer.token("alice", -600)), "the token was refused");
}
