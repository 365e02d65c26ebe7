//! JKS stores, the keys and tokens of OAuth, Kerberos rules, and the URLs, credentials files and responses of object stores.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ringlog_server::objects::Location;
use ringlog_server::security::kerberos::map_principal;
use ringlog_server::security::oauth::verify_es512;

const TEXTS: [&str; 12] = [
    "s3://bucket/a/b",
    "gs://bucket",
    "az://container/a/",
    "file:///a/./b",
    "AZURE_STORAGE_ACCOUNT=a1\nAZURE_STORAGE_KEY=AAAA",
    "AZURE_STORAGE_ACCOUNT=a1\nAZURE_STORAGE_SAS_TOKEN='?sv=1&sig=a%2B'",
    "<IsTruncated>true<NextContinuationToken>t<Contents><Key>a/b</Key></Contents></ListBucketResult>",
    "<Blob><Name>a</Name></Blob><Blob><Name>&#x1;</Name></Blob></EnumerationResults>",
    r#"{"kty":"EC","crv":"P-521","kid":"k","x":"AAE=","y":"+/8"} {"alg":"ES512","kid":"k"} .e30.AAAA"#,
    r#"{"kty":"RSA","use":"sig","n":"AP//","e":"AQAB"} {"alg":"ES512"} .e30.AAAA"#,
    "jörg/h@B.TEST\nRULE:[1:$1]U,RULE:[2:$1/$2@$0](.*@\\QB.\\E\\p{Upper}+)s/(?<a>\\w*)\\W?/${a}\\$$1/g/L,DEFAULT",
    super::metrics::SEED,
];

/// The input is the file or text.
pub(super) fn run(input: &[u8]) -> bool {
    let is_valid = |text| {
        ringlog::parse_s3_text(text)
            | location(text)
            | token(text)
            | kerberos_rules(text)
            | super::metrics::run(text)
    };
    ringlog::parse_jks(input) || str::from_utf8(input).is_ok_and(is_valid)
}

fn location(url: &str) -> bool {
    let Ok(location) = Location::parse(url) else { return false };
    assert_eq!(Location::parse(&location.to_string()), Ok(location));
    true
}

/// The first line is a principal, and the rest are the rules.
fn kerberos_rules(text: &str) -> bool {
    let Some((principal, rules)) = text.split_once('\n') else { return false };
    let Ok(name) = map_principal(rules, "A.TEST", principal) else { return false };
    assert!(name.is_none_or(|name| !name.contains(['/', '@'])));
    true
}

/// A key, a token's header before Base64, and the rest of the token, with spaces between them.
fn token(text: &str) -> bool {
    let [key, header, rest] = text.splitn(3, ' ').collect::<Vec<_>>()[..] else { return false };
    let is_signed = verify_es512(
        &serde_json::from_str(key).unwrap_or_default(),
        &(URL_SAFE_NO_PAD.encode(header) + rest),
    );
    assert_ne!(is_signed, Some(true), "no seed has a valid signature");
    is_signed.is_some()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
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
    [jks.concat(), credentials.into()].into_iter().chain(TEXTS.map(Vec::from)).collect()
}
