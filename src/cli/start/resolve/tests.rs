//! Tests of merging the sources, with files as Kafka operators have them. Nothing listens.

use super::*;
use crate::start::args::{LogFormat, StartArgs};
use clap::{Args, FromArgMatches};
use ringlog_server::host::name::HostNames;

/// The single-node file that Kafka 4 ships, shortened.
const SINGLE: &str = "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.bootstrap.servers=localhost:9093\n\
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n\
    advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\nlog.dirs=/logs\n";
const VOTERS: &str = "controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093\n";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers=a:9093,b:9093,c:9093\n";
const LISTENERS: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n";

fn command(flags: &str) -> StartCommand {
    let definition = StartCommand::augment_args(clap::Command::new("start"));
    let matches = definition.try_get_matches_from(["start"].into_iter().chain(flags.split_whitespace()));
    StartCommand::from_arg_matches(&matches.unwrap()).unwrap()
}

/// Resolves on a host named `b`. `variables` are `NAME=VALUE` without the prefix.
fn run(file: &str, variables: &str, flags: &str) -> Result<Resolved, Refused> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("server.properties");
    std::fs::write(&path, file).unwrap();
    let variables = variables.split_whitespace().filter_map(|pair| pair.split_once('='));
    let variables = variables.map(|(name, value)| (format!("RINGLOG_{name}").into(), value.into()));
    let variables = variables.chain((!file.is_empty()).then(|| ("RINGLOG_CONFIG".into(), path.into())));
    resolve(command(flags), variables, || Some(HostNames::new("b", "b")))
}

fn args(file: &str, variables: &str, flags: &str) -> StartArgs {
    run(file, variables, flags).unwrap().command.args
}

#[track_caller]
fn assert_refused(file: &str, line: usize, part: &str) {
    let Refused { errors, is_usage } = run(file, "", "").unwrap_err();
    let place = format!("server.properties:{line}: ");
    assert!(matches!(&errors[..], [only] if only.contains(&place) && only.contains(part)), "{errors:?}");
    assert!(!is_usage);
}

#[test]
fn every_flag_has_a_key_and_a_variable() {
    let values = "data-dir=/a,b listen=h:1 advertise=h:2 http=off node-id=7 peer-listen=h:3 peer-advertise=h:4 \
                  voters=7@h:4,8@g:4 join=g:5,g:6 rack=r shards=3 control-core=0 log=warn log-format=json \
                  bootstrap-user-file=u console=127.0.0.1:7 registry=127.0.0.1:8";
    let values = format!("{values} cores={}", host::allowed_cores().unwrap()[0]);
    let spelled = |name: fn(&str) -> String, separator: &str| {
        let pairs = values.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(flag, value)| format!("{}={value}{separator}", name(flag))).collect::<String>()
    };
    let shown = |resolved: Result<Resolved, Refused>| format!("{:?}", resolved.unwrap().command.args);
    let by_flags = shown(run("", "", &(spelled(|flag| format!("--{flag}"), " ") + "--ephemeral")));
    assert_eq!(shown(run(&(spelled(keys::key, "\n") + "ringlog.ephemeral=true"), "", "")), by_flags);
    let variables = spelled(|flag| keys::variable(flag).replace("RINGLOG_", ""), " ") + "EPHEMERAL=1";
    assert_eq!(shown(run("", &variables, "")), by_flags);
    let definition = StartCommand::augment_args(clap::Command::new("start"));
    let without_key: Vec<_> = definition
        .get_arguments()
        .filter_map(|arg| arg.get_long())
        .filter(|long| FLAGS.iter().all(|f| f.0 != *long))
        .collect();
    assert_eq!(without_key, ["upgrade", "config", "set", "kafka-image"]);
    assert_eq!(values.split_whitespace().count() + 1, FLAGS.len());
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let file = "broker.id=5\nnum.partitions=5\nringlog.log.format=json";
    let effective = |variables, flags| {
        let resolved = run(file, variables, flags).unwrap();
        assert_eq!(resolved.command.args.logging.log_format, LogFormat::Json);
        (resolved.command.args.node_id, resolved.settings["num.partitions"].parse::<i32>().unwrap())
    };
    assert_eq!(effective("", ""), (5, 5));
    assert_eq!(effective("NODE_ID=6 NUM_PARTITIONS=6", ""), (6, 6));
    assert_eq!(effective("NODE_ID=6 NUM_PARTITIONS=6", "--set node.id=7 --set num.partitions=7"), (7, 7));
    // A flag counts even with its default value, and what it overrides is not validated.
    assert_eq!(effective("NODE_ID=ringlog-0", "--set node.id=7 --node-id 1"), (1, 5));
    assert_eq!(args("", "LISTEN=h:1 LISTENERS=PLAINTEXT://h:2", "").listen, "h:2");
    assert_eq!(args("log.dirs=/a,\nlog.dir=/b", "", "").data_dir[0].to_str(), Some("/a"));
    assert_eq!(args("log.dirs=/a,/b", "DATA_DIR=/c", "").data_dir[0].to_str(), Some("/c"));
}

#[test]
fn every_source_lists_several_data_directories() {
    for (file, variables, flags) in [
        ("log.dirs=/a, /b", "", ""),
        ("log.dir=/a,/b", "", ""),
        ("log.dirs=/c,/d", "LOG_DIRS=/a,/b", ""),
        ("", "DATA_DIR=/c", "--set log.dirs=/a,/b"),
        ("log.dirs=/c,/d", "", "--data-dir /a --data-dir /b"),
    ] {
        let resolved = run(file, variables, flags).unwrap();
        assert_eq!(resolved.command.args.data_dir[0].to_str(), Some("/a"));
        assert_eq!(resolved.settings["log.dirs"], "/a,/b");
    }
    assert!(!run("log.dirs=/a,/b", "", "--data-dir /a").unwrap().settings.contains_key("log.dirs"));
    assert!(run("", "", "--data-dir /a,/b --data-dir /c").unwrap_err().errors[0].contains("without commas"));
}

#[test]
fn a_single_node_file_forms_its_own_cluster() {
    let unadvertised = SINGLE.replace(",CONTROLLER://localhost:9093", "");
    for file in [SINGLE, &unadvertised] {
        let args = args(file, "", "");
        assert_eq!((&*args.listen, args.advertise.as_deref()), ("0.0.0.0:9092", Some("localhost:9092")));
        assert_eq!(args.peer_listen.as_deref(), Some("0.0.0.0:9093"));
        assert_eq!(args.peer_advertise.as_deref(), Some("localhost:9093"));
        assert!(args.voters.is_empty() && args.join.is_empty());
    }
}

#[test]
fn voters_found_a_cluster_and_brokers_join_it() {
    let voter = args(&format!("process.roles=broker,controller\nnode.id=2\n{VOTERS}{LISTENERS}"), "", "");
    assert_eq!((voter.voters.len(), voter.join.len(), voter.peer_advertise), (3, 0, None));
    for quorum in [VOTERS, &BOOTSTRAP.replace("b:", "d:")] {
        let broker = args(&format!("process.roles=broker\nnode.id=4\n{quorum}{LISTENERS}"), "", "");
        assert_eq!((broker.voters.len(), broker.join.len()), (0, 3));
        assert_eq!(broker.peer_advertise.as_deref(), Some("b:9093"));
    }
}

#[test]
fn files_that_cannot_work_are_refused_with_the_fix() {
    let both = "process.roles=broker,controller\n";
    assert_refused(&format!("{both}{BOOTSTRAP}{LISTENERS}"), 2, "voters=ID@a:9093,ID@b:9093,ID@c:9093");
    assert_refused(&format!("{BOOTSTRAP}{LISTENERS}"), 1, "needs the node ids");
    assert_refused(
        &format!("{both}{VOTERS}{LISTENERS}node.id=4"),
        2,
        "this node, 4, is a controller but not a voter",
    );
    assert_refused(
        &format!("process.roles=broker\nnode.id=4\n{VOTERS}"),
        3,
        "add CONTROLLER://:PORT to listeners",
    );
    assert_refused(
        &format!("process.roles=controller\n{VOTERS}listeners=CONTROLLER://:9093"),
        1,
        "no dedicated",
    );
    assert_refused("process.roles=broker", 1, "needs a cluster to join");
    assert_refused("process.roles=brokr", 1, "one of: broker, controller");
    assert_refused("log.dirs=,", 1, "at least one data directory");
    assert_refused("node.id=1\nbroker.id=2", 2, "differs from node.id=1");
    assert_refused("broker.id=-1", 1, "does not generate node ids");
    assert_refused("log.dirs=", 1, "the value is empty");
    assert_refused("node.id=", 1, "the value is empty");
    assert_refused("config.providers=env\nlog.dirs=${env:DATA}", 2, "set config.providers.env.class");
    assert_refused("node.id=${env:ID}", 1, "names no provider");
    assert_refused("log.dirs=/a\t# data", 1, "no trailing comments");
    assert_refused(
        "advertised.listeners=PLAINTEXT://0.0.0.0:9092",
        1,
        "--advertise is advertised.listeners in a file",
    );
    assert_refused("listeners=PLAINTEXT://h", 1, "HOST:PORT");
    assert_refused("zookeeper.connect=zk1:2181,zk2:2181/kafka", 1, "does not use ZooKeeper");
    assert_refused("retention.ms=7d", 1, "its default for all topics is log.retention.ms");
    assert_refused("listener=PLAINTEXT://:1", 1, "the nearest one is listeners");
    assert_refused("ringlog.cores=4095", 1, "core 4095 does not exist");
    assert_refused("\ngroup.min.session.timeout.ms=1h", 2, "group.max.session.timeout.ms");
    assert_refused("\nringlog.raft.heartbeat.ms=40", 2, "10 heartbeats");
}

#[test]
fn timeouts_are_adjusted_with_a_warning() {
    let (heartbeat, session) = ("broker.heartbeat.interval.ms", "broker.session.timeout.ms");
    assert_eq!(run(&format!("{heartbeat}=2000\n{session}=9000"), "", "").unwrap().notices, []);
    for (other, name, given, used) in
        [(format!("{session}=4500"), heartbeat, "2000", 1500), (String::new(), session, "500", 800)]
    {
        let resolved = run(&format!("{other}\n{name}={given}"), "", "").unwrap();
        assert_eq!(resolved.notices, [Notice::Adjusted { setting: name.into(), given: given.into(), used }]);
        assert_eq!(resolved.settings[name], used.to_string());
    }
}

#[test]
fn a_custom_assignor_is_ignored_with_a_warning() {
    for (setting, builtin) in [
        ("group.consumer.assignors", "range"),
        ("group.share.assignors", "simple"),
        ("group.streams.assignors", "sticky"),
    ] {
        let warning = Notice::CustomAssignor { setting: setting.into(), class: "com.example.Own".into() };
        assert_eq!(run(&format!("{setting}=com.example.Own,{builtin}"), "", "").unwrap().notices[0], warning);
    }
}

#[test]
fn an_invalid_group_setting_gets_its_default_with_a_warning() {
    let name = "group.share.delivery.count.limit";
    let Resolved { settings, notices, .. } = run(&format!("{name}=20"), "", "").unwrap();
    assert!(matches!(&notices[..], [Notice::Defaulted(why)] if why.contains(name)), "{notices:?}");
    assert!(!settings.contains_key(name));
}

#[test]
fn a_kraft_file_without_a_quorum_starts_with_a_warning() {
    let notices = |file: &str| run(file, "", "").unwrap().notices;
    assert!(notices(&format!("process.roles=broker,controller\n{LISTENERS}")).contains(&Notice::NoQuorum));
    assert!(!notices(SINGLE).contains(&Notice::NoQuorum));
}

#[test]
fn an_ignored_setting_is_also_ignored_for_one_listener() {
    let name = "listener.name.removed.ssl.protocol";
    assert_eq!(run(&format!("{name}=0"), "", "").unwrap().notices, [Notice::Ignored(vec![name.to_owned()])]);
}

#[test]
fn a_flag_does_not_hide_a_listener_with_tls() {
    let refused = run("listeners=SSL://:9093", "", "--listen h:1").unwrap_err();
    assert!(refused.errors[0].contains("write SSL://HOST:PORT there"), "{refused:?}");
    assert_eq!(args("listeners=SSL://:9093", "", "--listen PLAINTEXT://h:1").listen, "h:1");
}

#[test]
fn listeners_repeat_and_pair_by_name() {
    let map = "listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT\n";
    for (file, variables, flags) in [
        ("", "", "--listen in://:1 --listen OUT://h:2 --listen h:3 --advertise out://x:4"),
        ("", "LISTEN=IN://:1,OUT://h:2,h:3 ADVERTISE=OUT://x:4", ""),
        ("listeners=IN://:1, OUT://h:2,PLAINTEXT://h:3,\nadvertised.listeners=OUT://x:4", "", ""),
    ] {
        let settings = run(&format!("{map}{file}"), variables, flags).unwrap().settings;
        assert_eq!(settings["listeners"], "IN://0.0.0.0:1,OUT://h:2,PLAINTEXT://h:3");
        assert_eq!(settings["advertised.listeners"], "IN://b:1,OUT://x:4");
    }
    let only = run(&format!("{map}listeners=IN://:1"), "ADVERTISE=x:4", "").unwrap();
    assert_eq!(only.settings["advertised.listeners"], "IN://x:4");
    assert_refused("advertised.listeners=SSL://x:4", 1, "there is no listener SSL");
    assert_refused(
        &format!("{map}advertised.listeners=OUT://0.0.0.0:2\nlisteners=IN://h:1,OUT://0.0.0.0:2"),
        2,
        "cannot connect to 0.0.0.0",
    );
    assert_refused("\nlisteners=SSL://h:1", 2, "has no certificate");
}

#[test]
fn the_file_of_a_secured_kafka_is_accepted() {
    let file = r#"
listeners=BROKER://:9092,CONTROLLER://:9093
listener.security.protocol.map=BROKER:SASL_SSL,CONTROLLER:SSL
inter.broker.listener.name=BROKER
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
listener.name.BROKER.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username="admin" password="a #b" \
    user_admin="a #b";
listener.name.broker.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
ssl.keystore.type=PEM
ssl.keystore.location=broker.pem
ssl.keystore.password=${file:/secrets:store}
ssl.endpoint.identification.algorithm=
listener.name.controller.ssl.keystore.location=node.pem
listener.name.controller.ssl.truststore.location=nodes.pem
listener.name.controller.ssl.client.auth=required
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin
"#;
    let settings = run(file, "", "--bootstrap-user-file users").unwrap().settings;
    let config = SecurityConfig::resolve(&settings, true).unwrap();
    assert_eq!(config.listeners[0].sasl.as_ref().unwrap().plain_users["admin"].expose(), "a #b");
    assert!(config.secures_peers(true));
    assert_eq!(config.bootstrap_user_file, Some("users".into()));
}

#[test]
fn a_zookeeper_era_file_starts_with_warnings() {
    let file = "broker.id=0\nzookeeper.connect=localhost:2181/kafka\nadvertised.listeners=PLAINTEXT://k:9092";
    let resolved = run(file, "", "").unwrap();
    assert_eq!(resolved.command.args.node_id, 0);
    let expected = [
        Notice::NoZooKeeper,
        Notice::LoopbackOnly { advertised: "k:9092".to_owned() },
        Notice::Ignored(vec!["zookeeper.connect".to_owned()]),
    ];
    assert_eq!(resolved.notices, expected);
    assert_eq!(args(&format!("zookeeper.connect=zk:2181\n{VOTERS}{LISTENERS}"), "", "").voters.len(), 3);
}

#[test]
fn an_address_without_a_host_listens_everywhere_and_advertises_the_host_name() {
    let named = args("", "", "--listen :9092 --http :9640");
    assert_eq!((&*named.listen, &*named.http), ("0.0.0.0:9092", "0.0.0.0:9640"));
    assert_eq!(named.advertise.as_deref(), Some("b:9092"));
    assert_eq!(args("", "ADVERTISE=x:1", "--listen :9092").advertise.as_deref(), Some("x:1"));
    let nameless = resolve(command("--listen :9092"), [], || None).unwrap();
    assert_eq!(nameless.command.args.advertise.as_deref(), Some("localhost:9092"));
    assert_eq!(nameless.notices, [Notice::NoHostName { flag: "--advertise" }]);
}

#[test]
fn every_wildcard_advertises_the_canonical_name_unless_the_principal_has_the_short_one() {
    let advertised = |flags: &str, jaas: Option<String>| {
        let variables = jaas.map(|jaas| ("RINGLOG_SASL_JAAS_CONFIG".into(), jaas.into()));
        let args =
            resolve(command(flags), variables, || Some(HostNames::new("b", "b.test"))).unwrap().command.args;
        [args.advertise, args.peer_advertise].map(Option::unwrap_or_default)
    };
    for host in ["", "0.0.0.0", "[::]"] {
        let flags = format!("--listen {host}:1 --peer-listen {host}:2");
        assert_eq!(advertised(&flags, None), ["b.test:1", "b.test:2"]);
    }
    for host in ["b", "b.test"] {
        let module = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab=k";
        let jaas = format!("{module} principal=\"kafka/{host}@TEST\";");
        let flags = "--listen SASL_PLAINTEXT://:1 --set sasl.enabled.mechanisms=GSSAPI";
        assert_eq!(advertised(flags, Some(jaas))[0], format!("{host}:1"));
    }
}

#[test]
fn an_unknown_key_is_ignored_unless_it_asks_for_security_or_is_a_near_miss() {
    let ignored = "cluster.id acks group.id fetch.min.bytes max.message.bytes port.9092.tcp.addr KAFKA_HEAP_OPTS \
                   cruise.control.metrics.reporter.ssl.keystore.location listener.name.ssl.connections.max.idle.ms";
    for name in ignored.split(' ') {
        let notices = run(&format!("{name}=\"${{x}}\" # y"), "", "").unwrap().notices;
        assert!(matches!(&notices[..], [Notice::Stray(why)] if why.contains(name)), "{notices:?}");
        assert!(run("", "", &format!("--set {name}=1")).unwrap_err().is_usage);
    }
    for name in [
        "ssl.crl.location",
        "opa.authorizer.url",
        "user_bob",
        "listener.name.a.super.users",
        "listener.name.ssl.cipher.suites",
    ] {
        assert_refused(&format!("{name}=x"), 1, "security setting");
    }
    for (name, meant) in [
        ("auto.create.topic.enabled", "auto.create.topics.enable"),
        ("KAFKA_CFG_LOG_DIRS", "log.dirs"),
        ("log.retention.days", "log.retention."),
        ("data.dir", "ringlog.data.dir"),
    ] {
        assert_refused(&format!("{name}=1"), 1, &format!("the nearest one is {meant}"));
    }
    for line in ["ringlog.anything=1", "MY_LISTENER://:9093", "2@b:9093", "services:", "export A=1"] {
        assert_refused(line, 1, "Unknown broker config name");
    }
}
