//! The TOML file of a broker, the properties of a client, config providers, and PEM files.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_client::security::properties::Properties;
use ringlog_platform::providers::Providers;
use ringlog_platform::text::{decode_settings, is_malformed};
use ringlog_platform::tls::store::parse_pem;
use ringlog_server::config::source::report;
use ringlog_server::config::toml_file;
use std::collections::BTreeMap;

/// No error may show it. The fuzzer learns the operands of comparisons, so a target skips input that has it.
const SECRET: &str = "Zq8secretXw3";

type Values = BTreeMap<String, String>;

/// A name or a value with the escapes that TOML and Java have in common.
fn escaped(text: &str) -> String {
    let escape = |c: char| u16::try_from(c).map_or(c.to_string(), |unit| format!("\\u{unit:04x}"));
    text.chars().map(escape).collect()
}

/// Checks that a malformed byte reaches no value, that no error shows a secret, and that the values can be written back.
fn check_file(
    input: &[u8],
    read: fn(&str) -> Result<Values, Vec<String>>,
    line: fn(&str, &str) -> String,
) -> bool {
    let Some(text) = decode_settings(input).ok().filter(|text| !text.contains(SECRET)) else { return false };
    for problem in read(&(line("ssl.key.password", SECRET) + &text)).err().unwrap_or_default() {
        assert!(!problem.contains(['\n', '\r']), "a problem is one line: {problem}");
        assert!(!problem.contains(SECRET) || text.contains('\\'), "a problem shows a secret: {problem}");
    }
    let Ok(values) = read(&text) else { return false };
    let is_clean = values.iter().all(|(name, value)| !is_malformed(name) && !is_malformed(value));
    assert!(is_clean || text.contains('\\'), "only an escape makes a replacement character");
    let written: String = values.iter().map(|(name, value)| line(&escaped(name), &escaped(value))).collect();
    assert_eq!(read(&written), Ok(values));
    true
}

/// The input is the file.
pub(super) fn run_toml(input: &[u8]) -> bool {
    let read = |text: &str| {
        let mut problems = Vec::new();
        let values = toml_file::read("f", text, &mut problems).into_iter().map(|it| (it.name, it.value));
        if problems.is_empty() { Ok(values.collect()) } else { Err(report(problems)) }
    };
    check_file(input, read, |name, value| format!("\"{name}\" = \"{value}\"\n"))
}

pub(super) fn toml_seeds() -> Vec<Vec<u8>> {
    vec![
        b"# caf\xe9\nnum.partitions = 0x1_0 # \xfc\n\"max.connections.per.ip\" = 1e3\r\n".to_vec(),
        "\u{feff}[log]\ndirs = ['/a', \"/\\u00fc\", 1, true]\nretention = { ms = \"7d\" }\n".into(),
        b"[ssl.keystore]\nkey = \"\"\"\n-----BEGIN \\\n  KEY\"\"\"\npassword = 'a#b'".to_vec(),
    ]
}

/// The input is the file.
pub(super) fn run_client(input: &[u8]) -> bool {
    let read = |text: &str| {
        let mut properties = Properties::parse(text).map_err(|error| vec![error])?;
        let names: Vec<String> = properties.names().into_iter().map(str::to_owned).collect();
        let pair = |name: String| (name.clone(), properties.take(&[&name]).unwrap_or_default());
        Ok(names.into_iter().map(pair).collect())
    };
    // The space is trimmed. Without it, a line with an empty value may not look like a property.
    check_file(input, read, |name, value| format!("{name}={value}\\ \n"))
}

pub(super) fn client_seeds() -> Vec<Vec<u8>> {
    vec![
        b"# caf\xe9 C:\\users\nbootstrap.servers = a:1,\\\r\n  b:2\n! \xfc\nacks all\n".to_vec(),
        "\u{feff}sasl.username=DOMAIN\\ann\nsasl.password=\\u00fc\\=\\\\\nssl.key.password: 'é'".into(),
        b"sasl.jaas.config=a.B required \\\n username=\"a\" password=\"${env:P}\";\\".to_vec(),
    ]
}

/// The first line is a value, in which `@` stands for the allowed directory. The rest is the file `p` in it.
pub(super) fn run_providers(input: &[u8]) -> bool {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let (Some(Ok(value)), Some(file)) = (parts.next().map(str::from_utf8), parts.next()) else {
        return false;
    };
    let root = tempfile::tempdir().expect("there is a temporary directory");
    let allowed = format!("{}/in", root.path().display());
    std::fs::create_dir(&allowed).expect("it is writable");
    std::fs::write(root.path().join("in/p"), file).expect("it is writable");
    // Unlike a constant, the fuzzer cannot learn it.
    let secret = uuid::Uuid::new_v4().to_string();
    std::fs::write(root.path().join("p"), format!("k={secret}")).expect("it is writable");
    let declarations = [
        ("config.providers", "e,f,d"),
        ("config.providers.e.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
        ("config.providers.e.param.allowlist.pattern", "A"),
        ("config.providers.f.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
        ("config.providers.f.param.allowed.paths", &allowed),
        ("config.providers.d.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
        ("config.providers.d.param.allowed.paths", &allowed),
    ];
    let variables = [("A", "${e:B}"), ("B", &secret)].map(|(name, value)| (name.into(), value.into()));
    let result = Providers::new(declarations.into_iter(), variables).expand(&value.replace('@', &allowed));
    let shown = result.as_ref().map_or_else(|error| error, |expanded| &expanded.value);
    assert!(!shown.contains(&secret), "a provider has read what it may not: {shown}");
    result.is_ok()
}

pub(super) fn provider_seeds() -> Vec<Vec<u8>> {
    vec![
        b"<${e:A}|${other:B}>${\n".to_vec(),
        b"${f:@/p:k} ${f:@/./p:j}\n# \xfc\nk=1\r\nj : \\u00fc\\\n 2".to_vec(),
        b"${d:@:../in/p}\n\xff\xfea\0\r\0\n\0".to_vec(),
    ]
}

/// The input is the file.
pub(super) fn run_pem(input: &[u8]) -> bool {
    // An encrypted key states how many rounds its decryption takes.
    if decode_settings(input).map_or(true, |text| text.contains("ENCRYPTED PRIVATE")) {
        return false;
    }
    let Ok(certificates) = parse_pem(input) else { return false };
    let sections = certificates.iter().map(|der| {
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der))
    });
    let written = [b"\xfc\0", sections.collect::<String>().as_bytes(), b"\xfc"].concat();
    assert_eq!(parse_pem(&written).as_ref(), Ok(&certificates));
    !certificates.is_empty()
}

pub(super) fn pem_seeds() -> Vec<Vec<u8>> {
    let section =
        |label: &str| format!("-----BEGIN {label}-----\r\nAAEC AwQF\r\nBg==\r\n-----END {label}-----\n");
    let labels = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY", "EC PARAMETERS", "TRUSTED CERTIFICATE"];
    let file = |label| {
        [b"friendlyName: Z\xfcrich\n", (section(label) + &section("CERTIFICATE")).as_bytes()].concat()
    };
    labels.map(file).into()
}
