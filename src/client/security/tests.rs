//! Flags and properties, up to the resolved settings.

use super::*;
use crate::connect::parse;
use crate::kafka::profile::Login;
use crate::kafka::token::TokenSource;

/// Resolves `flags` together with a properties file.
fn resolve(properties: &str, flags: &str) -> Result<ClientSettings, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), properties).unwrap();
    let args: SecurityArgs = parse(&format!("--command-config {} {flags}", file.path().display()));
    args.resolve().map_err(|failure| failure.to_string())
}

fn credentials(settings: &ClientSettings) -> (&str, &str, &str) {
    let login = settings.profile.login.as_ref().unwrap();
    let (Login::Plain { user, password } | Login::Scram { user, password, .. }) = login else {
        panic!("{login:?}")
    };
    (login.mechanism().name(), user, password.expose())
}

#[test]
fn java_and_librdkafka_names_give_the_same_login() {
    let java = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n\
        username=\"alice\" \\\n password=\"p #=w\";";
    let librdkafka = "security.protocol=sasl_plaintext\nsasl.mechanisms=SCRAM-SHA-512\nsasl.username=alice\nsasl.password=p #=w";
    for text in [java, librdkafka] {
        let settings = resolve(text, "").unwrap();
        assert_eq!(credentials(&settings), ("SCRAM-SHA-512", "alice", "p #=w"));
        assert!(settings.profile.tls.is_none());
        assert!(!format!("{settings:?}").contains("p #=w"));
    }
}

#[test]
fn flags_override_single_properties_which_override_the_file() {
    let text = "bootstrap.servers=SASL_SSL://a:1, b\nclient.id=file\nsecurity.protocol=SASL_PLAINTEXT\n\
        sasl.mechanism=GSSAPI\nsasl.username=alice\nsasl.password=pw";
    let settings =
        resolve(text, "-X client.id=flag -X sasl.mechanism=SCRAM-SHA-512 --sasl-mechanism plain").unwrap();
    assert_eq!(settings.bootstrap, ["a:1", "b:9092"]);
    assert_eq!(settings.profile.client_id, "flag");
    assert_eq!(credentials(&settings), ("PLAIN", "alice", "pw"));
}

#[test]
fn leftover_kerberos_properties_do_not_change_a_password_login() {
    let text = "security.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka\nsasl.username=a\nsasl.password=pw";
    assert_eq!(credentials(&resolve(text, "").unwrap()), ("SCRAM-SHA-256", "a", "pw"));
}

#[test]
fn a_secret_is_sent_unencrypted_only_on_request() {
    let error = resolve("sasl.password=pw", "--sasl-user alice --sasl-mechanism PLAIN").unwrap_err();
    assert!(error.contains("add --tls"), "{error}");
    assert!(resolve("", "--sasl-token-file t").unwrap_err().contains("add --tls"));
    assert!(resolve("security.protocol=SASL_PLAINTEXT", "--sasl-token-file t").is_ok());
}

#[test]
fn a_token_endpoint_is_a_file_or_a_server_with_client_credentials() {
    let text = |rest: &str| {
        format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={rest}"
        )
    };
    let settings = resolve(&text("file:///run/token"), "").unwrap();
    let Some(Login::OAuthBearer(TokenSource::File(path))) = &settings.profile.login else {
        panic!("{settings:?}")
    };
    assert_eq!(path.to_str(), Some("/run/token"));
    assert!(resolve(&text("http://127.0.0.1:1/token"), "").unwrap_err().contains("client.secret"));
}

#[test]
fn a_wrong_property_is_named() {
    for (text, expected) in [
        ("security_protocl=SSL", "write security.protocol"),
        ("security.protocol=TLS", "security.protocol is `TLS`"),
        ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=NTLM", "sasl.mechanism: `NTLM` is not supported"),
        ("security.protocol=SASL_PLAINTEXT", "needs a user name"),
        ("security.protocol=SASL_PLAINTEXT\nsasl.jaas.config=Module", "sasl.jaas.config: "),
        ("security.protocol=SSL\nssl.key.location=k.pem", "the client key has no certificate"),
        ("security.protocol=SSL\nssl.endpoint.identification.algorithm=false", "use https, or none"),
        ("security.protocol=SSL\nssl.ca.location=/nonexistent/ca.pem", "/nonexistent/ca.pem"),
        ("bootstrap.servers=9092", "bootstrap.servers: `9092` is not a host"),
    ] {
        let error = resolve(text, "").unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_backslash_in_librdkafkas_credentials_needs_no_escape() {
    for (written, password) in [(r"a\tb\\", r"a\tb\\"), (r"a\\b\=\u00fc", r"a\b=ü"), ("${a:b}", "${a:b}")] {
        let text =
            format!("security.protocol=sasl_plaintext\nsasl.password={written}\nsasl.username=CORP\\user");
        assert_eq!(credentials(&resolve(&text, "").unwrap()), ("SCRAM-SHA-256", r"CORP\user", password));
    }
}
