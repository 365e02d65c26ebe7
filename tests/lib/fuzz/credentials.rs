//! JKS stores, JAAS files, the keys, tokens and groups of OAuth, Kerberos rules and tickets, role changes, and the URLs,
//! credentials files and responses of object stores.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ringlog_client::kafka::token::unverified_claims;
use ringlog_machine::cluster::config::security::jaas;
use ringlog_machine::cluster::security::role::{RoleChange, Roles};
use ringlog_platform::objects::Location;
use ringlog_server::security::kerberos::{map_principal, with_any_key_version};
use ringlog_server::security::oauth::{groups, verify_es512};

const TEXTS: [&str; 15] = [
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
    "// a\nKafkaServer { a.B required c=\"d\\\"\" e=f; /* g */ h.I required; };\nClient { };",
    r#"a.b.c {"a":{"b.c":["eng","ops"]},"_claim_names":{"a":"src1"}}"#,
    r#"[{"create":{"role":"ops","members":["User:a:b","Group:eng"]}},{"delete":{"role":"a"}}]"#,
    super::metrics::SEED,
];

/// The input is the file or text.
pub(super) fn run(input: &[u8]) -> bool {
    let is_valid = |text| {
        ringlog_platform::objects::parse_s3_text(text)
            | location(text)
            | token(text)
            | kerberos_rules(text)
            | jaas::parse_file(text).is_ok_and(|entries| !entries.is_empty())
            | groups_claim(text)
            | role_changes(text)
            | super::metrics::run(text)
    };
    ringlog_platform::tls::parse_jks(input) || ticket(input) || str::from_utf8(input).is_ok_and(is_valid)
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

fn ticket(token: &[u8]) -> bool {
    let Some(changed) = with_any_key_version(token) else { return false };
    assert_eq!(with_any_key_version(&changed).as_ref(), Some(&changed));
    true
}

/// The path of a claim, a space, and the claims before Base64.
fn groups_claim(text: &str) -> bool {
    let Some((path, claims)) = text.split_once(' ') else { return false };
    let token = format!("e30.{}.", URL_SAFE_NO_PAD.encode(claims));
    unverified_claims(&token).is_some_and(|claims| groups::read(&claims, path, false).is_ok())
}

/// The body of AlterRoles. A member that passes the check must be one that a role can store.
fn role_changes(text: &str) -> bool {
    let Ok(changes) = serde_json::from_str::<Vec<RoleChange>>(text) else { return false };
    let is_valid = |change: &RoleChange| {
        let ((_, role, members), mut roles) = (change.parts(), Roles::default());
        if change.check().is_err() {
            return false;
        }
        roles.set(role, None, true);
        members.iter().for_each(|member| roles.set(role, Some(member.as_str()), true));
        assert_eq!(roles.to_members()[role], members.iter().cloned().collect());
        true
    };
    changes.iter().all(is_valid)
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
    // Only the DER elements around the key version.
    let element = |contents: Vec<u8>, tag: u8| [vec![tag, 0x81, contents.len() as u8], contents].concat();
    let request = [0x02, 0xa1, 0x30, 0xa3, 0x30, 0x61, 0xa3, 0x30, 0x6e].into_iter().fold(vec![3], element);
    let ticket = element(super::seed(b"\x06\x01\x07\x01\0", &request), 0x60);
    [jks.concat(), credentials.into(), ticket].into_iter().chain(TEXTS.map(Vec::from)).collect()
}
