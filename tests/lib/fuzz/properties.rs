//! Properties files: encodings, Java's syntax, and the values with a syntax of their own, such as listeners and JAAS.

use ringlog_server::config::check_properties;

/// The value of a sensitive setting that is added to every input.
const SECRET: &str = "Zq8secretXw3";

const TLS: &str = "listeners=INSIDE://127.0.0.1:9092,OUTSIDE://[::1]:9093\n\
    advertised.listeners=INSIDE://a.example:9092,OUTSIDE://b.example:9093\n\
    listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:SSL\n\
    listener.name.outside.ssl.keystore.type=PEM\nlistener.name.outside.ssl.keystore.location=server.pem\n\
    ssl.truststore.type=PEM\nssl.truststore.location=ca.pem\nssl.client.auth=required\n\
    ssl.principal.mapping.rules=RULE:^CN=(.*?),OU=.*$/$1/L,RULE:(?<all>.*)/${all}/,DEFAULT\n";
const SASL: &str = "listeners=SASL_SSL://127.0.0.1:9093\nringlog.tls.cert.file=a.pem\nringlog.tls.key.file=a.key\n\
    sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER\nconnections.max.reauth.ms=60000\n\
    listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
    required user_alice=\"one\" user_bob='t\\\\\"wo';\n\
    sasl.oauthbearer.jwks.endpoint.url=file:///jwks.json\nsasl.oauthbearer.expected.issuer=issuer\n\
    sasl.oauthbearer.expected.audience=a,b\nringlog.acl.mode=log\nsuper.users=User:admin;User:CN=a,O=b\n\
    ringlog.oauth.groups.claim.name=$.access.roles\n";
const KERBEROS: &str = "listeners=SASL_PLAINTEXT://127.0.0.1:9093\nsasl.enabled.mechanisms=GSSAPI\n\
    sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
    keyTab=\"FILE:/a.keytab\" principal=\"kafka/a@A.TEST\";\n";
const NUMBERS: &str = "num.partitions=3\nlog.retention.hours=1\nlog.segment.bytes=64MiB\n";
const POLICY: &str = "ringlog.topic.policy.name.pattern=[a-z]+(-v[0-9]{1,3})?\nringlog.topic.policy.protected.topics=a,b-*\n\
    max.connections.per.ip.overrides=a.example:1,[::1]:2\n";

/// The input is the file.
pub(super) fn run(input: &[u8]) -> bool {
    let result = check_properties(input);
    // The empty line ends a value that the input continues with a backslash.
    let with_secret = [input, b"\n\nssl.keystore.key=", SECRET.as_bytes(), b"\n"].concat();
    // The fuzzer learns the operands of comparisons, so the input itself may contain the secret.
    let may_be_quoted = result.as_ref().is_err_and(|problems| problems.concat().contains(SECRET));
    for problem in check_properties(&with_secret).err().unwrap_or_default() {
        assert!(!problem.contains(['\n', '\r']), "a problem is one line: {problem}");
        assert!(may_be_quoted || !problem.contains(SECRET), "a problem shows a secret: {problem}");
    }
    result.is_ok()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let plain = "# A comment\nnum.partitions = 3\nlog.retention.ms:3600000\n! Another\n\
        log.segment.bytes 64MiB\nlog.cleanup.policy=\\\n  delete\ncompression.type=\\u007astd\r\n";
    let utf16: Vec<u8> = "\u{feff}num.partitions=3\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    vec![
        plain.into(),
        TLS.into(),
        SASL.into(),
        KERBEROS.into(),
        utf16,
        b"# caf\xe9\nnum.partitions=3".to_vec(),
    ]
}

/// The file, key and value of each sample setting.
fn settings() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> + Clone {
    [TLS, SASL, NUMBERS, KERBEROS, POLICY].into_iter().flat_map(|file| {
        file.lines().filter_map(|line| line.split_once('=')).map(move |(key, value)| (file, key, value))
    })
}

/// The first byte chooses a setting of a valid file, and the rest replaces its value. Mutations of a whole file mostly
/// produce unknown keys, and suggesting a name for one takes milliseconds.
pub(super) fn run_value(input: &[u8]) -> bool {
    let Some((choice, value)) = input.split_first() else { return false };
    if value.contains(&b'\n') || value.contains(&b'\r') {
        return false;
    }
    let (file, key, _) = settings().cycle().nth(usize::from(*choice)).expect("there are settings");
    let prefix = format!("{key}=");
    let others: String = file.split_inclusive('\n').filter(|line| !line.starts_with(&prefix)).collect();
    run(&[others.as_bytes(), prefix.as_bytes(), value].concat())
}

pub(super) fn value_seeds() -> Vec<Vec<u8>> {
    settings().zip(0..).map(|((_, _, value), choice)| super::seed(&[choice], value.as_bytes())).collect()
}
