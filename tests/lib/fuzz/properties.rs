//! Properties files: encodings, Java's syntax, and the values with a syntax of their own, such as listeners and JAAS.
//! Also what they refer to: JKS stores, and the URLs, credentials files and error responses of S3.

use ringlog::config::check_properties;

/// The value of a sensitive setting that is added to every input.
const SECRET: &str = "Zq8secretXw3";

/// The input is the file.
pub(super) fn run(input: &[u8]) -> bool {
    if ringlog::parse_jks(input) || str::from_utf8(input).is_ok_and(ringlog::parse_s3_text) {
        return true;
    }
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
    let tls = "listeners=INSIDE://127.0.0.1:9092,OUTSIDE://[::1]:9093\n\
        advertised.listeners=INSIDE://a.example:9092,OUTSIDE://b.example:9093\n\
        listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:SSL\n\
        listener.name.outside.ssl.keystore.type=PEM\nlistener.name.outside.ssl.keystore.location=server.pem\n\
        ssl.truststore.type=PEM\nssl.truststore.location=ca.pem\nssl.client.auth=required\n\
        ssl.principal.mapping.rules=RULE:^CN=(.*?),OU=.*$/$1/L,DEFAULT\n";
    let sasl = "listeners=SASL_SSL://127.0.0.1:9093\nringlog.tls.cert.file=a.pem\nringlog.tls.key.file=a.key\n\
        sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER\nconnections.max.reauth.ms=60000\n\
        listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
        required user_alice=\"one\" user_bob='t\\\\\"wo';\n\
        sasl.oauthbearer.jwks.endpoint.url=file:///jwks.json\nsasl.oauthbearer.expected.issuer=issuer\n\
        sasl.oauthbearer.expected.audience=a,b\nringlog.acl.mode=log\nsuper.users=User:admin;User:CN=a,O=b\n";
    let utf16: Vec<u8> = "\u{feff}num.partitions=3\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    // One key, which is a DER sequence of two values, and one certificate.
    let jks = [
        &b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01\0\0\0\x01\0\x01a"[..],
        &[0; 8],
        b"\0\0\0\x2f\x30\x2d\x05\0\x04\x29",
        &[1; 41],
        b"\0\0\0\x01\0\x05X.509\0\0\0\x01c",
        &[0; 20],
    ];
    let credentials = "[default]\naws_access_key_id = a # <Code>c</Code>\nexport AWS_SECRET_ACCESS_KEY='b'\n";
    vec![
        plain.into(),
        tls.into(),
        sasl.into(),
        utf16,
        jks.concat(),
        credentials.into(),
        "s3://bucket/a/b".into(),
        b"# caf\xe9\nnum.partitions=3".to_vec(),
    ]
}
