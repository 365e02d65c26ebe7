//! Servers that misbehave, played by a script on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::thread::JoinHandle;

use ringlog_machine::objects::StoreErrorKind::{AlreadyExists, Denied, Full, Invalid, NotFound, Unavailable};
use ringlog_machine::objects::{StoreReply, StoreRequest};
use tempfile::NamedTempFile;

use super::*;
use crate::objects::tests::{get, options, put};
use crate::objects::{Location, Store};

const OK: (u16, &str) = (200, "");
const EXISTS: (u16, &str) = (412, "PreconditionFailed");

struct Script {
    store: Result<Store, StoreError>,
    credentials: NamedTempFile,
    /// Returns the requests.
    server: JoinHandle<Vec<String>>,
}

fn write_key(file: &NamedTempFile, id: &str) {
    std::fs::write(file, format!("aws_access_key_id={id}\naws_secret_access_key=dummy")).unwrap();
}

fn respond(stream: impl Read + Write, (status, code): (u16, &str)) -> String {
    let (mut stream, mut request) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut request).unwrap() > 2 {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
    let body = match status {
        200 if !code.is_empty() => code.to_owned(),
        200 => "<ListBucketResult></ListBucketResult>".to_owned(),
        _ => format!("<Error><Code>{code}</Code><Region>eu-west-1</Region><Token-0>secret</Token-0></Error>"),
    };
    let head =
        format!("HTTP/1.1 {status} X\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: {}", body.len());
    stream.get_mut().write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    request
}

/// Opens a store whose server sends an empty listing, and then these statuses and error codes.
fn open(access: Access, responses: &[(u16, &'static str)]) -> Script {
    let (listener, credentials) = (TcpListener::bind("127.0.0.1:0").unwrap(), NamedTempFile::new().unwrap());
    write_key(&credentials, "first");
    let options = options(&format!("http://{}", listener.local_addr().unwrap()), credentials.path());
    let responses = [&[OK], responses].concat();
    let server = std::thread::spawn(move || {
        responses.into_iter().map(|it| respond(listener.accept().unwrap().0, it)).collect()
    });
    Script {
        store: Store::open(&Location::parse("s3://b/p").unwrap(), &options, access),
        credentials,
        server,
    }
}

#[test]
fn a_server_that_ignores_the_condition_gets_only_unconditional_writes() {
    let store = open(Access::Write, &[OK; 6]).store.unwrap();
    store.execute(&put("a", b"x")).unwrap();
    let conditional =
        StoreRequest::PutIfAbsent { name: ObjectName::new("b").unwrap(), payload: vec![0].into() };
    assert!(store.execute(&conditional).is_err_and(|error| error.message.contains("ignores If-None-Match")));
}

#[test]
fn uploads_carry_the_checksum_that_the_server_verifies() {
    const CRC: &str = "x-amz-checksum-crc64nvme: rosUhgp5mIg=";
    const MD5: &str = "content-md5: JfnnlDI7RTiF9RgfG2JNCw==";
    for (probe, header) in
        [(&[OK, (400, "BadDigest")][..], CRC), (&[OK, OK], MD5), (&[(400, "InvalidRequest")], MD5)]
    {
        let script = open(Access::Write, &[probe, &[OK, OK]].concat());
        script.store.unwrap().execute(&put("a", b"123456789")).unwrap();
        let requests = script.server.join().unwrap();
        assert_eq!(requests[2].ends_with('0'), probe.len() == 2, "the second probe is corrupted");
        let upload = requests.last().unwrap();
        assert!(upload.contains(header) && upload.contains(CRC) != upload.contains(MD5), "{upload}");
    }
}

#[test]
fn only_no_such_key_means_absence_and_no_error_quotes_the_response() {
    let cases = [
        ((404, "NoSuchKey"), NotFound, "s3://b/p/a"),
        ((404, "NoSuchBucket"), Invalid, "create it"),
        ((404, ""), Invalid, "--endpoint"),
        ((403, "SignatureDoesNotMatch"), Denied, "credentials"),
        ((400, "ExpiredToken"), Denied, "renew"),
        ((301, "PermanentRedirect"), Invalid, "--region eu-west-1"),
        ((403, "QuotaExceeded"), Full, "full"),
        ((409, "ConditionalRequestConflict"), Unavailable, "409"),
        ((503, "SlowDown"), Unavailable, "SlowDown"),
        (EXISTS, AlreadyExists, "exists"),
    ];
    let store = open(Access::Read, &cases.map(|case| case.0)).store.unwrap();
    for (_, kind, text) in cases {
        let error = store.execute(&get("a", None)).unwrap_err();
        assert!(
            error.kind == kind && error.message.contains(text) && !error.message.contains("secret"),
            "{error:?}"
        );
    }
}

#[test]
fn a_rotated_key_is_used_and_a_half_written_file_is_not() {
    let script = open(Access::Read, &[OK, OK]);
    for id in ["", "second"] {
        write_key(&script.credentials, id);
        script.store.as_ref().unwrap().execute(&put("a", b"x")).unwrap();
    }
    let requests = script.server.join().unwrap();
    assert!(requests[1].contains("Credential=first/") && requests[2].contains("Credential=second/"));
}

#[test]
fn a_self_signed_server_certificate_can_be_trusted() {
    // `openssl req -x509` marks its certificates as CAs.
    let (key, mut params) =
        (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::new(["127.0.0.1".into()]).unwrap());
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).unwrap();
    let config =
        rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key.into());
    let connection = rustls::ServerConnection::new(config.unwrap().into()).unwrap();
    let (listener, [credentials, trusted]) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), [(); 2].map(|()| NamedTempFile::new().unwrap()));
    write_key(&credentials, "first");
    std::fs::write(&trusted, certificate.pem()).unwrap();
    let mut options = options(&format!("https://{}", listener.local_addr().unwrap()), credentials.path());
    options.ca_file = Some(trusted.path().into());
    let server = std::thread::spawn(move || {
        respond(rustls::StreamOwned::new(connection, listener.accept().unwrap().0), OK)
    });
    Store::open(&Location::parse("s3://b/p").unwrap(), &options, Access::Read).unwrap();
    assert!(server.join().unwrap().contains("list-type=2"));
}

#[test]
fn a_listing_skips_foreign_keys_and_is_never_silently_incomplete() {
    let entry = |key| {
        format!(
            "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let entries = ["p/d//README", "p/d/&#x9;", "p/d/../a", "p/d/a", "p/d/b/"].map(entry).concat();
    let incomplete = [
        "<Error><Code>InternalError</Code></Error>",
        "<html></html>",
        "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
    ];
    let list = |body| {
        let request = StoreRequest::List { directory: ObjectName::new("d").unwrap(), after: None, limit: 9 };
        open(Access::Read, &[(200, body)]).store.unwrap().execute(&request)
    };
    let listed = list(&*format!("<ListBucketResult>{entries}</ListBucketResult>").leak());
    assert!(matches!(&listed, Ok(StoreReply::Listed(found)) if found.len() == 1), "{listed:?}");
    assert_eq!(incomplete.map(|body| list(body).unwrap_err().kind), [Unavailable; 3]);
}

#[test]
fn missing_options_come_from_variables_and_then_from_the_profile() {
    let config = NamedTempFile::new().unwrap();
    std::fs::write(
        &config,
        "[default]\nregion = a\n[profile backup]\ns3 =\n  use_dualstack_endpoint = true\nregion = b\n",
    )
    .unwrap();
    let resolve = |more: &[(&str, &str)]| {
        let all =
            [more, &[("HOME", "/missing"), ("AWS_CONFIG_FILE", config.path().to_str().unwrap())]].concat();
        let unset = BucketOptions {
            endpoint: None,
            region: None,
            credentials: Credentials::Env,
            ..options("", config.path())
        };
        unset.or_from(&|name| all.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
    };
    assert_eq!((resolve(&[]).region, resolve(&[]).credentials), (Some("a".into()), Credentials::Env));
    let found = resolve(&[("AWS_PROFILE", "backup")]);
    assert_eq!(
        (found.region, found.credentials),
        (Some("b".into()), Credentials::File("/missing/.aws/credentials".into()))
    );
    let found = resolve(&[("AWS_REGION", "c"), ("AWS_ENDPOINT_URL", "any"), ("AWS_ENDPOINT_URL_S3", "s3")]);
    assert_eq!((found.region, found.endpoint), (Some("c".into()), Some("s3".into())));
}
