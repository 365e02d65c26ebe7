//! Configuration from properties files, TOML, the environment and flags.

use crate::transactions::producer::Producer;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ringlog_tests::broker::{Start, binary, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::client::Client;
use ringlog_tests::files::contents;
use ringlog_tests::ports::free_address;
use ringlog_tests::requests::{Resource, record};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// A broker without the flags that [`Start`] adds, since those would override the file. It is killed when dropped.
struct Configured {
    child: Child,
    output: PathBuf,
}

impl Configured {
    /// Runs `ringlog start` in `directory`, on the file `server.properties` there.
    fn start(directory: &Path, properties: &str, variables: &[(&str, &str)]) -> Configured {
        std::fs::write(directory.join("server.properties"), properties).unwrap();
        let output = directory.join("output");
        let file = File::create(&output).unwrap();
        let child = Command::new(binary())
            .args(["start", "--config", "server.properties"])
            .current_dir(directory)
            .envs([("RINGLOG_HTTP", "off"), ("RINGLOG_SHARDS", "1")])
            .envs(variables.iter().copied())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn()
            .unwrap();
        Configured { child, output }
    }

    /// Waits for the first line of output that contains `part`.
    fn line(&mut self, part: &str) -> String {
        let mut found = None;
        eventually(part, || {
            let output = std::fs::read_to_string(&self.output).unwrap();
            assert!(self.child.try_wait().unwrap().is_none(), "the broker exited: {output}");
            let mut lines = output.split_inclusive('\n');
            found = lines.find(|line| line.contains(part) && line.ends_with('\n')).map(str::to_owned);
            found.is_some()
        });
        found.unwrap()
    }
}

impl Drop for Configured {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn free_addresses<const N: usize>() -> [String; N] {
    std::array::from_fn(|_| free_address())
}

/// The values that DescribeConfigs reports for broker 1.
pub(crate) fn described<const N: usize>(address: &str, names: [&str; N]) -> [String; N] {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(Resource::Broker as i8)
        .with_resource_name("1".into())
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let all = Client::connect(address).call(&request, 4).results.remove(0).configs;
    names.map(|name| {
        all.iter().find(|entry| &*entry.name == name).unwrap().value.as_ref().unwrap().to_string()
    })
}

fn assert_serves(address: &str) {
    let mut client = Client::connect(address);
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, record(b"one")), (0, 0));
    assert_eq!(client.read_all("t", 0, 0).len(), 1);
}

/// The errors for a file, without the prefix `ringlog: DIRECTORY/`.
fn errors(name: &str, text: &str) -> Vec<String> {
    let directory = folder();
    let (file, data) = (directory.path().join(name), directory.path().join("data"));
    std::fs::write(&file, text).unwrap();
    let (code, errors) = Start::new(&data).args(&["--config", file.to_str().unwrap()]).refused();
    assert_eq!(code, Some(1), "{errors}");
    assert!(!data.exists(), "a refused start creates nothing");
    let prefix = format!("ringlog: {}/", directory.path().display());
    errors.lines().map(|line| line.strip_prefix(&prefix).expect(&errors).to_owned()).collect()
}

#[track_caller]
fn assert_lines(errors: &[String], expected: &[(&str, &str)]) {
    assert_eq!(errors.len(), expected.len(), "{errors:#?}");
    for (error, (place, part)) in errors.iter().zip(expected) {
        assert!(error.starts_with(place) && error.contains(part), "expected {place} and {part} in {error}");
    }
}

#[test]
fn kafkas_single_node_file_starts_a_broker() {
    let (directory, [client, peer]) = (folder(), free_addresses());
    let [named_client, named_peer] =
        [&client, &peer].map(|address| address.replace("127.0.0.1", "localhost"));
    let properties = format!(
        "process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers={named_peer}
listeners=PLAINTEXT://{client},CONTROLLER://{peer}
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://{named_client},CONTROLLER://{named_peer}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL
num.network.threads=3
socket.send.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=./kraft-combined-logs
offsets.topic.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=24
"
    );
    let mut broker = Configured::start(directory.path(), &properties, &[]);
    assert!(broker.line("ringlog ready").starts_with(&format!("ringlog ready: {client} node 1,")));
    let ignored = broker.line("ignoring Kafka settings");
    let expected = "settings=num.network.threads,socket.send.buffer.bytes\n";
    assert!(ignored.ends_with(expected), "{ignored}");
    assert_serves(&client);
    let values = described(&client, ["advertised.listeners", "log.retention.hours"]);
    assert_eq!(values, [format!("PLAINTEXT://{named_client}"), "24".to_owned()]);
    assert!(directory.path().join("kraft-combined-logs/VERSION").exists());
}

#[test]
fn kraft_files_form_a_cluster_that_a_broker_joins() {
    let (clients, peers) = (free_addresses::<4>(), free_addresses::<4>());
    let directories = [(); 4].map(|()| folder());
    let voters = format!("1@{},2@{},3@{}", peers[0], peers[1], peers[2]);
    let start = |index: usize| {
        let properties = format!(
            "process.roles={}\nnode.id={}\ncontroller.quorum.voters={voters}\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://{},CONTROLLER://{}\nlog.dirs=data\nringlog.raft.profile=dev\n",
            if index < 3 { "broker,controller" } else { "broker" },
            index + 1,
            clients[index],
            peers[index]
        );
        Configured::start(directories[index].path(), &properties, &[])
    };
    let mut brokers = [0, 1, 2, 3].map(start);
    for broker in &mut brokers {
        broker.line("ringlog ready");
    }
    let _ = run(&["topic", "create", "t", "--replication-factor", "4", "--bootstrap", &clients[3]]).done();
    let status = run(&["cluster", "status", "--json", "--bootstrap", &clients[3]]).json();
    let members = status["members"].as_array().unwrap();
    assert_eq!(members.iter().filter(|member| member["role"] != "learner").count(), 3, "{status}");
}

#[test]
fn the_environment_overrides_the_file_and_foreign_variables_do_no_harm() {
    let (directory, [client]) = (folder(), free_addresses());
    let variables = [
        ("RINGLOG_DATA_DIR", "from-environment"),
        ("RINGLOG_LISTEN", &client),
        ("RINGLOG_ADVERTISE", &client),
        ("RINGLOG_LOG_RETENTION_MS", "2d"),
        ("RINGLOG_MEMORY_BYTES", "32MiB"),
        ("RINGLOG_NUM_PARTITION", "9"),
        ("RINGLOG_PORT", "tcp://10.0.0.1:9092"),
        ("RINGLOG_SERVICE_HOST", "10.0.0.1"),
        ("RINGLOG_BOOTSTRAP", "127.0.0.1:1"),
    ];
    let properties =
        "log.dirs=from-file\nlisteners=PLAINTEXT://127.0.0.1:0\nlog.retention.ms=1\nnum.partitions=2\n";
    let mut broker = Configured::start(directory.path(), properties, &variables);
    assert!(
        broker.line("ringlog ready").contains("1 shards, 0 partitions, http off, data from-environment,")
    );
    let warning = broker.line("ignoring unknown environment variable");
    assert!(warning.contains("variable=RINGLOG_NUM_PARTITION nearest=RINGLOG_NUM_PARTITIONS"), "{warning}");
    let values = described(&client, ["log.retention.ms", "ringlog.memory.bytes", "num.partitions"]);
    assert_eq!(values, ["172800000", "33554432", "2"]);
}

#[test]
fn a_windows_file_and_set_take_units_but_the_admin_api_does_not() {
    let directory = folder();
    let file = directory.path().join("broker.txt");
    let text = "\u{feff}log.segment.bytes=512MiB\r\n# Zürich\r\ncompression.type=zstd\r\n";
    std::fs::write(&file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
    let start = Start::new(&directory.path().join("data")).args(&["--config", file.to_str().unwrap()]);
    let broker = start.set("log.retention.hours", "7d").ready();
    let values = described(&broker.address, ["log.segment.bytes", "compression.type", "log.retention.hours"]);
    assert_eq!(values, ["536870912", "zstd", "168"]);
    const INVALID_CONFIG: i16 = 40;
    assert_eq!(
        broker.client().alter(Resource::Broker, "", &[("log.retention.ms", Some("7d"))]),
        INVALID_CONFIG
    );
    broker.stop();
}

#[test]
fn all_mistakes_are_reported_at_once() {
    let toml = "num.partition = 4\nlog.retention.hours = 0\ncompression.type = zstd\n";
    let expected = [
        ("unquoted.toml:1: ", "the nearest one is num.partitions"),
        ("unquoted.toml:2: ", "at least 1"),
        ("unquoted.toml:3: ", "write compression.type = \"zstd\""),
    ];
    assert_lines(&errors("unquoted.toml", toml), &expected);
    let properties = "# comment\n\nnode.id=one\nlog.segment.bytes=1day\nlog.retenton.ms=1\n";
    let expected = [
        ("server.properties:3: ", "node.id: `one` is not a whole number"),
        ("server.properties:4: ", "a size such as"),
        ("server.properties:5: ", "the nearest one is log.retention.ms"),
    ];
    assert_lines(&errors("server.properties", properties), &expected);
}

#[test]
fn security_settings_are_refused_without_showing_secrets() {
    let properties = "listeners=SASL_SSL://127.0.0.1:0\nssl.keystore.password=hunter2\n\
                      authorizer.class.name=com.example.Authorizer\nsasl.enabled.mechanisms=PLAIN\n\
                      listener.name.sasl_ssl.plain.sasl.jaas.config=M required user_a=hunter2\n\
                      principal.builder.class=com.example.Builder\n";
    let found = errors("server.properties", properties);
    assert!(found[0].contains("would replace the secured listener SASL_SSL"), "{found:?}");

    let directory = folder();
    let (file, data) = (directory.path().join("server.properties"), directory.path().join("data"));
    std::fs::write(&file, properties).unwrap();
    let start =
        Start::new(&data).args(&["--config", file.to_str().unwrap(), "--listen", "SASL_SSL://127.0.0.1:0"]);
    let (_, errors) = start.refused();
    for expected in
        ["has no certificate", ":3: authorizer.class.name", ":5: listener.name", ":6: principal.builder"]
    {
        assert!(errors.contains(expected), "{expected}: {errors}");
    }
    assert!(!errors.contains("hunter2"), "{errors}");

    let mut start = Start::new(&data).args(&["--listen", "SSL://127.0.0.1:0", "--log", "warn"]);
    start.command().env("RINGLOG_LISTENER_NAME_SSL_SSL_KEYSTORE_LOCATION", "missing.pem");
    crate::startup::refused(start, "missing.pem");
    assert!(!data.exists(), "a refused start creates nothing");
}

#[test]
fn a_kafka_log_directory_is_refused_untouched() {
    let (kafka, data) = (folder(), folder());
    std::fs::write(kafka.path().join("meta.properties"), "version=1\nnode.id=1\n").unwrap();
    let before = contents(kafka.path());
    crate::startup::refused(Start::new(kafka.path()), "docs/operating/migrating.md");
    let as_metadata = Start::new(data.path()).set("metadata.log.dir", kafka.path().display());
    crate::startup::refused(as_metadata, "Set metadata.log.dir to an empty directory");
    assert_eq!(contents(kafka.path()), before);

    // Release 0.1.0 could start in such a directory.
    Start::new(data.path()).ready().stop();
    std::fs::write(data.path().join("meta.properties"), "version=1\n").unwrap();
    Start::new(data.path()).ready().stop();
}

#[test]
fn tmpfs_needs_the_ephemeral_flag() {
    let directory = tempfile::tempdir_in("/dev/shm").unwrap();
    let data = directory.path().join("data");
    crate::startup::refused(Start::new(&data), "--ephemeral");
    let start = Start::new(&data).shards(1).args(&["--ephemeral"]);
    let broker = start.set("metadata.log.dir", directory.path().join("metadata").display()).ready();
    broker.wait_stderr("nothing is durable", 1);
    assert_serves(&broker.address);
    broker.stop();
}

/// Starts a single KRaft node with more properties, and returns it with its client address.
fn kraft_node(directory: &Path, more: &str, variables: &[(&str, &str)]) -> (Configured, String) {
    let properties = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\nlog.dirs=./data\n{more}"
    );
    let mut broker = Configured::start(directory, &properties, variables);
    let address = broker.line("ringlog ready").split(' ').nth(2).unwrap().to_owned();
    (broker, address)
}

#[test]
fn kafkas_heartbeat_interval_alone_lengthens_the_session() {
    let directory = folder();
    let (mut broker, address) = kraft_node(directory.path(), "broker.heartbeat.interval.ms=2000", &[]);
    assert_eq!(
        described(&address, ["broker.heartbeat.interval.ms", "broker.session.timeout.ms"]),
        ["2000", "6000"]
    );
    broker.line("lengthens the session timeout");
    assert_serves(&address);
}

#[test]
fn keys_of_other_programs_cause_a_warning() {
    let directory = folder();
    let strays =
        "cluster.id=AAAAAAAAAAAAAAAAAAAAAg\nconfig.storage.replication.factor=1\nmax.request.size=20000000";
    let (mut broker, address) = kraft_node(directory.path(), strays, &[]);
    for place in [":6: cluster.id", ":7: config.storage.replication.factor", ":8: max.request.size"] {
        assert!(broker.line(place).contains("WARN"));
    }
    assert_serves(&address);
}

#[test]
fn config_providers_fill_in_the_file_but_not_values_from_clients() {
    let directory = folder();
    std::fs::write(directory.path().join("values"), "hours=12\n").unwrap();
    std::fs::write(directory.path().join("partitions"), "5\n").unwrap();
    let properties = "config.providers=env,file,dir
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
broker.rack=zone-${env:RACK}
log.retention.hours=${file:values:hours}
num.partitions=${dir:.:partitions}";
    let (_broker, address) = kraft_node(directory.path(), properties, &[("RACK", "a")]);
    let reporters = [("metric.reporters", Some("${env:RACK}"))];
    assert_eq!(Client::connect(&address).alter(Resource::Broker, "", &reporters), 0);
    let values =
        described(&address, ["broker.rack", "log.retention.hours", "num.partitions", "metric.reporters"]);
    assert_eq!(values, ["zone-a", "12", "5", "${env:RACK}"]);
}

#[test]
fn a_variable_for_a_listener_with_port_in_its_name_applies() {
    let data = folder();
    let mut start = Start::new(data.path())
        .args(&["--listen", "NODE_PORT://127.0.0.1:0"])
        .set("listener.security.protocol.map", "NODE_PORT:SSL")
        .set("ssl.keystore.location", "broker.pem");
    start.command().env("RINGLOG_LISTENER_NAME_NODE_PORT_SSL_CLIENT_AUTH", "required");
    crate::startup::refused(start, "listener.name.node_port.ssl.client.auth: client certificates need a CA");
}

#[test]
fn an_unread_variable_that_asks_for_security_stops_the_start() {
    let data = folder();
    for (variable, value, fix) in [
        ("KAFKA_LISTENERS", "SASL_PLAINTEXT://127.0.0.1:0", "rename it to RINGLOG_LISTENERS"),
        ("KAFKA_SASL_JAAS_CONFIG", "hunter2", "rename it to RINGLOG_SASL_JAAS_CONFIG"),
        ("KAFKA_OPTS", "-Djava.security.auth.login.config=hunter2", "into sasl.jaas.config"),
        ("RINGLOG_ACLS_MODE", "enforce", "rename it to RINGLOG_ACL_MODE"),
    ] {
        let mut start = Start::new(data.path());
        start.command().env(variable, value);
        let (code, errors) = start.refused();
        assert!(errors.starts_with(&format!("ringlog: {variable}: ")) && errors.contains(fix), "{errors}");
        assert!(code == Some(1) && !errors.contains("hunter2"), "{errors}");
    }
}

#[test]
fn security_settings_without_effect_are_reported_at_the_start() {
    let directory = folder();
    let (broker, address) = kraft_node(directory.path(), "", &[]);
    assert_eq!(
        Client::connect(&address).alter(Resource::Broker, "", &[("ringlog.acl.mode", Some("off"))]),
        0
    );
    drop(broker);
    let properties = "ringlog.acl.mode=enforce\nlistener.name.plaintext.ssl.client.auth=required";
    let (mut broker, _) = kraft_node(directory.path(), properties, &[("KAFKA_SASL_PASSWORD", "hunter2")]);
    for part in ["off overrides enforce", "named PLAINTEXT uses TLS", "KAFKA_SASL_PASSWORD"] {
        let line = broker.line(part);
        assert!(line.contains("a security setting has no effect") && !line.contains("hunter2"), "{line}");
    }
}

#[test]
fn a_client_file_may_have_providers_and_keys_of_other_programs() {
    let directory = folder();
    std::fs::write(directory.path().join("users"), "alice=hunter2-hunter2\n").unwrap();
    let secured = "listeners=SASL_PLAINTEXT://127.0.0.1:0\nringlog.bootstrap.user.file=users";
    let (_broker, address) = kraft_node(directory.path(), secured, &[]);
    let properties = format!(
        r#"bootstrap.servers={address} {address}
config.providers=file
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
security.protocol=SASL_PLAINTEXT
sasl.jaas.config=M required username=alice password="${{file:{}/users:alice}}" serviceName=kafka;
value.converter.schemaName="${{file:none:name}}"
"#,
        directory.path().display()
    );
    let file = directory.path().join("client.properties");
    std::fs::write(&file, [b"# Z\xfcrich\n", properties.as_bytes()].concat()).unwrap();
    let warning = run(&["topic", "list", "--command-config", file.to_str().unwrap()]).done().err;
    assert!(warning.contains(": value.converter.schemaName, serviceName in sasl.jaas.config\n"), "{warning}");
}

#[test]
fn consume_takes_the_isolation_level_from_the_client_file() {
    let directory = folder();
    let (_broker, address) = kraft_node(directory.path(), "transaction.state.log.num.partitions=1", &[]);
    let mut client = Client::connect(&address);
    client.create_topic("t", 1, &[]);
    let mut producer = Producer::init(&mut client, "x");
    for (value, commits) in [("aborted", false), ("committed", true)] {
        producer.write(&mut client, 0, value);
        producer.end(&mut client, commits);
    }
    let file = directory.path().join("client.properties");
    let first = |properties: &str, flags: &[&str]| {
        std::fs::write(&file, properties).unwrap();
        run(&[&["consume", "t", "--count", "1", "-b", &address, "-F", file.to_str().unwrap()], flags]
            .concat())
    };
    let level = "isolation.level=read_committed";
    let committed = first(level, &[]).done();
    assert_eq!((&*committed.out, &*committed.err), ("committed\n", ""));
    assert_eq!(first(level, &["--isolation", "read_uncommitted"]).done().out, "aborted\n");
    for wrong in ["isolation.level=committed", "isolation-level=read_committed"] {
        let refused = first(wrong, &[]);
        assert!(refused.out.is_empty() && refused.err.contains("isolation.level"), "{}", refused.err);
    }
}
