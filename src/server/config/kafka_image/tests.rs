//! Tests of the translation, in a temporary root directory.

use super::*;
use crate::config::source::report;

const OWN: &str = "log.dirs=/var/lib/ringlog\nadvertised.listeners=PLAINTEXT://localhost:9092";
const JAAS: (&str, &str) = ("KAFKA_OPTS", "-Dx=y -Djava.security.auth.login.config==file:/jaas");
const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

struct Translated {
    entries: Entries,
    problems: Vec<String>,
    warnings: String,
}

impl Translated {
    fn get(&self, key: &str) -> &str {
        self.entries.get(key).map_or("", |entry| &entry.value)
    }
}

fn translate(variables: &[(&str, &str)], files: &[(&str, &str)]) -> Translated {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(&path[1..]);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let mut variables = variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
    let (mut entries, mut problems) = (Entries::default(), Vec::new());
    entries.extend(properties::read("own", OWN, &mut problems));
    let warnings = read(root.path(), &mut variables, &mut entries, &mut problems);
    Translated { entries, problems: report(problems), warnings: format!("{warnings:?}") }
}

#[test]
fn variables_have_kafkas_names_and_escapes() {
    let variables = [
        ("KAFKA_A__B___C_D", "x\\ty\\\r\nz\nw\\"),
        ("KAFKA_SSL_KEY_PASSWORD", "\"a\\b #"),
        ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "password\r"),
        ("KAFKA_SSL_KEYSTORE_PASSWORD", "overridden"),
        ("KAFKA_SSL_TRUSTSTORE_FILENAME", ""),
        ("KAFKA_HEAP_OPTS", "-Xmx1g"),
        ("KAFKA_SSL_SERVICE_HOST", "192.0.2.1"),
    ];
    let result = translate(&variables, &[("/etc/kafka/secrets/password", "\u{feff}p\\q\r\n")]);
    assert_eq!(result.problems, [""; 0]);
    let values = ["a_b-c.d", "ssl.key.password", "ssl.keystore.password"].map(|key| result.get(key));
    assert_eq!(values, ["x\tyz\nw", "\"a\\b #", "p\\q"]);
    assert_eq!(result.entries.iter().count(), values.len() + OWN.lines().count());
}

#[test]
fn an_unread_mount_is_refused_if_it_asks_for_security() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join(&MOUNTED[1..]);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    let secured = "listeners=SASL_SSL://:9093";
    for (mounted, read, count) in [(secured, OWN, 1), (secured, secured, 0), ("num.partitions=3", OWN, 0)] {
        std::fs::write(&path, mounted).unwrap();
        let (mut entries, mut problems) = (Entries::default(), Vec::new());
        entries.extend(properties::read("own", read, &mut problems));
        refuse_unread_mount(root.path(), &entries, &mut problems);
        assert_eq!(problems.len(), count, "{mounted} beside {read}");
    }
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();
    let mut problems = Vec::new();
    refuse_unread_mount(root.path(), &Entries::default(), &mut problems);
    assert!(report(problems)[0].contains("cannot read"));
}

#[test]
fn problems_name_the_variable_or_the_line() {
    let variables = [("KAFKA_BROKER_RACK", "'a'"), ("KAFKA_SSL_KEYSTORE_FILENAME", "absent"), JAAS];
    let files = [(MOUNTED, "\n\nlog.dirs=C:\\users"), ("/jaas", "KafkaServer {\n a.B required;\n};")];
    let problems = translate(&variables, &files).problems;
    let places: Vec<&str> = problems.iter().filter_map(|it| it.split(": ").next()).collect();
    assert_eq!(
        places,
        ["/jaas:2", &format!("{MOUNTED}:3"), "KAFKA_BROKER_RACK", "KAFKA_SSL_KEYSTORE_FILENAME"]
    );
}

#[test]
fn oauthbearer_needs_an_expected_issuer() {
    let variables = [
        ("KAFKA_LISTENERS", "SASL_PLAINTEXT://:9092"),
        ("KAFKA_SASL_ENABLED_MECHANISMS", "OAUTHBEARER"),
        ("KAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL", "file:/jwks"),
        ("KAFKA_SASL_OAUTHBEARER_EXPECTED_AUDIENCE", "broker"),
    ];
    let entries = translate(&variables, &[]).entries;
    let settings = entries.iter().map(|it| (it.name.clone(), it.value.clone())).collect();
    let errors =
        ringlog_machine::cluster::config::security::SecurityConfig::resolve(&settings, false).unwrap_err();
    assert!(errors[0].reason.ends_with("set sasl.oauthbearer.expected.issuer"), "{errors:?}");
}

#[test]
fn a_listeners_jaas_section_overrides_the_shared_one() {
    let module = ringlog_machine::cluster::config::security::kerberos::LOGIN_MODULE;
    let text = format!(
        "KafkaServer {{ {module} required n=1; {PLAIN} required n=2; {PLAIN} required; }};\n\
         b.KafkaServer {{ {module} required n=3; }};\nClient {{ a.B required; }};"
    );
    let mounted =
        "listeners A://:1,\\\n B://:2,PLAINTEXT://:3\nlistener.security.protocol.map:a:SASL_SSL,B:SASL_SSL";
    let result = translate(&[JAAS], &[("/jaas", &text), (MOUNTED, mounted)]);
    assert_eq!(result.problems, [""; 0]);
    for (prefix, end) in [("listener.name.a.gssapi.", "1 ;"), ("", "2 ;"), ("listener.name.b.gssapi.", "3 ;")]
    {
        assert!(result.get(&format!("{prefix}sasl.jaas.config")).ends_with(end), "{prefix}");
    }
    assert_eq!(result.get("listener.name.plaintext.gssapi.sasl.jaas.config"), "");
    assert_eq!(result.get("ringlog.sasl.allow.plaintext"), "");
    assert!(result.warnings.contains("/jaas:1: ignoring a second entry"), "{}", result.warnings);
    let misnamed = translate(&[JAAS], &[("/jaas", &text.replace("Server", "server")), (MOUNTED, mounted)]);
    assert!(misnamed.warnings.contains("/jaas has no entry"), "{}", misnamed.warnings);
}

#[test]
fn only_a_secured_single_node_moves_its_peer_listener() {
    let mounted = "node.id=1\ncontroller.quorum.voters=1@a:2\nadvertised.listeners=SSL://[::1]:1,CONTROLLER://a:2\n\
                   inter.broker.listener.name=SSL";
    let moved = translate(&[], &[(MOUNTED, mounted)]);
    assert_eq!([moved.get(LISTENERS), moved.get("ringlog.peer.listen")], ["SSL://:1", "127.0.0.1:2"]);
    for variable in [
        ("RINGLOG_PEER_TLS", "off"),
        ("KAFKA_NODE_ID", "2"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@a:2,2@b:2"),
        ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "CONTROLLER:SSL"),
    ] {
        let result = translate(&[variable], &[(MOUNTED, mounted)]);
        assert_eq!(result.get(LISTENERS), "SSL://:1,CONTROLLER://:2", "{variable:?}");
    }
    for (host, peer_listener) in [("localhost", "127.0.0.1:2"), ("", "")] {
        let list = format!("SSL://:1,CONTROLLER://:2,PLAINTEXT://{host}:3");
        let variables = [("KAFKA_INTER_BROKER_LISTENER_NAME", "PLAINTEXT"), ("KAFKA_LISTENERS", &*list)];
        assert_eq!(translate(&variables, &[(MOUNTED, mounted)]).get("ringlog.peer.listen"), peer_listener);
    }
}

#[test]
fn a_volume_at_a_default_of_kafka_is_used_unless_the_data_is_elsewhere() {
    let (own, first, second) = ("/var/lib/ringlog", "/tmp/kafka-logs", "/tmp/kraft-combined-logs");
    for (mounts, data, expected) in [
        (vec![("/tmp", "ext4"), (first, "tmpfs")], "/none", own),
        (vec![(second, "xfs")], "/none", second),
        (vec![(first, "ext4"), (second, "ext4")], "/none", first),
        (vec![(first, "ext4"), (second, "ext4")], second, second),
        (vec![(first, "ext4")], own, own),
    ] {
        let lines: Vec<_> =
            mounts.iter().map(|(at, kind)| format!("2 1 8:1 / {at} rw - {kind} x rw\n")).collect();
        let files = [("/proc/self/mountinfo", &*lines.concat()), (&format!("{data}/VERSION"), "")];
        let result = translate(&[], &files);
        assert_eq!(result.get("log.dirs"), expected, "{mounts:?}");
        assert_eq!(result.warnings.contains("is not used"), data == own);
        assert_eq!(translate(&[("KAFKA_LOG_DIRS", "")], &files).get("log.dirs"), expected);
        assert_eq!(translate(&[("KAFKA_LOG_DIRS", "/d")], &files).get("log.dirs"), "/d");
    }
}
