//! Servers that misbehave, played by a script on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::thread::JoinHandle;

use ringlog_machine::tiered::objects::StoreErrorKind::{
    AlreadyExists, Denied, Frozen, Full, Invalid, NotFound, Unavailable,
};
use ringlog_machine::tiered::objects::{StoreReply, StoreRequest};
use tempfile::NamedTempFile;

use super::*;
use crate::objects::tests::{get, list, name, options, put};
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
    std::fs::write(file, s3_key(id)).unwrap();
}

fn s3_key(id: &str) -> String {
    format!("aws_access_key_id={id}\naws_secret_access_key=dummy")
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
    let batch = if code.starts_with("--b") { "content-type: multipart/mixed; boundary=b\r\n" } else { "" };
    let head =
        format!("HTTP/1.1 {status} X\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: {}", body.len());
    stream.get_mut().write_all(format!("{head}\r\n{batch}\r\n{body}").as_bytes()).unwrap();
    request
}

/// Opens a store whose server sends an empty listing, and then these statuses and error codes.
fn open(access: Access, responses: &[(u16, &'static str)]) -> Script {
    open_at("s3://b/p", &s3_key("first"), access, [&[OK], responses].concat())
}

fn open_azure(responses: &[(u16, &'static str)]) -> Script {
    let key = "AZURE_STORAGE_ACCOUNT=a\nAZURE_STORAGE_SAS_TOKEN=sv=1&sig=secret";
    open_at("az://b/p", key, Access::Read, [&[blobs(&[], "")], responses].concat())
}

/// A page of Azure's listing.
fn blobs(names: &[&str], marker: &str) -> (u16, &'static str) {
    let properties = "<Properties><Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
        <Content-Length>1</Content-Length><Content-Type/></Properties>";
    let blobs: String =
        names.iter().flat_map(|name| ["<Blob><Name>", name, "</Name>", properties, "</Blob>"]).collect();
    let page = format!("<Blobs>{blobs}</Blobs><NextMarker>{marker}</NextMarker>");
    (200, format!("<EnumerationResults>{page}</EnumerationResults>").leak())
}

fn open_at(url: &str, key: &str, access: Access, responses: Vec<(u16, &'static str)>) -> Script {
    let (listener, credentials) = (TcpListener::bind("127.0.0.1:0").unwrap(), NamedTempFile::new().unwrap());
    std::fs::write(&credentials, key).unwrap();
    let options = options(&format!("http://{}", listener.local_addr().unwrap()), credentials.path());
    let server = std::thread::spawn(move || {
        responses.into_iter().map(|it| respond(listener.accept().unwrap().0, it)).collect()
    });
    Script { store: Store::open(&Location::parse(url).unwrap(), &options, access), credentials, server }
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
fn a_backup_only_creates_objects_and_accepts_an_existing_one_if_it_is_equal() {
    for taken in [EXISTS, (409, "ObjectLockedByBucketPolicy")] {
        let probes = [taken, (400, "BadDigest"), taken, taken];
        let puts = [taken, (200, "x"), taken, (200, "y"), taken, (404, "NoSuchKey")];
        let script = open(Access::Create, &[&probes[..], &puts[..]].concat());
        let store = script.store.unwrap();
        store.check_conditional_writes().unwrap();
        assert_eq!([(); 3].map(|()| store.execute(&put("a", b"x")).is_ok()), [true, false, false]);
        for request in script.server.join().unwrap().iter().filter(|it| it.starts_with("PUT")) {
            assert!(request.contains("if-none-match: *") && request.contains("crc64nvme"), "{request}");
        }
    }
}

#[test]
fn a_server_that_refuses_the_condition_can_be_opened() {
    let refused = (501, "NotImplemented");
    let store = open(Access::Write, &[refused, OK, (400, "BadDigest"), refused, OK, OK]).store.unwrap();
    store.execute(&put("a", b"x")).unwrap();
}

#[test]
fn uploads_carry_the_checksum_that_the_server_verifies() {
    const CRC: &str = "x-amz-checksum-crc64nvme: rosUhgp5mIg=";
    const MD5: &str = "content-md5: JfnnlDI7RTiF9RgfG2JNCw==";
    for (probe, header) in
        [(&[OK, (400, "BadDigest")][..], CRC), (&[OK, OK], MD5), (&[(400, "InvalidRequest"); 2], MD5)]
    {
        let script = open(Access::Write, &[probe, &[OK, OK]].concat());
        script.store.unwrap().execute(&put("a", b"123456789")).unwrap();
        let requests = script.server.join().unwrap();
        assert_eq!(requests[2].ends_with('0'), probe[0] == OK, "the second probe is corrupted");
        let upload = requests.last().unwrap();
        assert!(upload.contains(header) && upload.contains(CRC) != upload.contains(MD5), "{upload}");
    }
}

#[test]
fn a_throttled_probe_says_nothing_about_checksums() {
    let throttled = (400, "ThrottlingException");
    for probes in [&[throttled][..], &[OK, throttled]] {
        assert!(open(Access::Write, probes).store.is_err_and(|error| error.message.contains(throttled.1)));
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
        ((400, "ThrottlingException"), Unavailable, "later"),
        ((400, "KMS.ThrottlingException"), Unavailable, "later"),
        ((403, "RequestLimitExceeded"), Unavailable, "later"),
        (EXISTS, AlreadyExists, "exists"),
        ((403, "RetentionPolicyNotMet"), Denied, "retention policy"),
        ((409, "BlobImmutableDueToLegalHold"), Denied, "a hold"),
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

#[test]
fn google_gets_a_token_a_checksum_and_its_own_condition() {
    let pem = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem();
    let key = |id| {
        serde_json::json!({"private_key": pem, "private_key_id": id, "client_email": "a@b.test"}).to_string()
    };
    let deletions = [(404, "NoSuchKey"), (404, "NoSuchBucket"), (404, ""), (403, "AccessDenied")];
    let responses = [[OK, OK, EXISTS, EXISTS], deletions].concat();
    let script = open_at("gs://b/p", &key("first"), Access::Write, responses);
    let store = script.store.unwrap();
    let create = StoreRequest::PutIfAbsent { name: name("a"), payload: b"123456789".to_vec().into() };
    assert_eq!(store.execute(&create).unwrap_err().kind, AlreadyExists);
    std::fs::write(&script.credentials, key("second")).unwrap();
    let delete = |_| store.execute(&StoreRequest::Delete { names: vec![name("a")] }).err().map(|it| it.kind);
    assert_eq!(deletions.map(delete), [None, Some(Invalid), Some(Invalid), Some(Denied)]);

    let requests = script.server.join().unwrap();
    for part in ["PUT /b/p%2Fa ", "x-goog-if-generation-match: 0", "content-md5: JfnnlDI7RTiF9RgfG2JNCw=="] {
        assert!(requests[3].contains(part), "{}", requests[3]);
    }
    // The first part of a token names its key.
    let key_of = |index: usize| requests[index].split_once("Bearer ").unwrap().1.split('.').next();
    assert!(key_of(0) == key_of(3) && key_of(3) != key_of(4));
}

#[test]
fn only_a_missing_blob_means_absence_and_no_error_quotes_the_token() {
    let cases = [
        ((404, "BlobNotFound"), NotFound),
        ((404, "ContainerNotFound"), Invalid),
        ((404, "ResourceNotFound"), Invalid),
        ((403, "AuthorizationPermissionMismatch"), Denied),
        ((409, "BlobArchived"), Frozen),
        ((409, "BlobAlreadyExists"), AlreadyExists),
        ((409, "ContainerBeingDeleted"), Unavailable),
        // Not valid HTTP.
        ((0, ""), Unavailable),
    ];
    let store = open_azure(&cases.map(|case| case.0)).store.unwrap();
    for (_, kind) in cases {
        let error = store.execute(&get("a", None)).unwrap_err();
        assert!(error.kind == kind && !error.message.contains("secret"), "{error:?}");
    }
}

#[test]
fn an_azure_listing_survives_an_ignored_offset_empty_pages_and_foreign_names() {
    let pages = [
        blobs(&["p/d//README", "p/d/a", "p/d/b"], "1"),
        blobs(&[], "2"),
        blobs(&["p/d/c"], ""),
        (200, "<Error><Blobs/></Error>"),
    ];
    let store = open_azure(&pages).store.unwrap();
    assert_eq!(list(&|request| store.execute(request), "d", Some("d/b"), 3), ["d/c 1"]);
    let request = StoreRequest::List { directory: name("d"), after: None, limit: 3 };
    assert_eq!(store.execute(&request).unwrap_err().kind, Unavailable);
}

#[test]
fn an_azure_batch_fails_without_the_container_or_the_permission() {
    let batch = |status| {
        let part = format!("Content-ID: 0\r\n\r\nHTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
        (200, &*format!("--b\r\n{part}\r\n--b--\r\n").leak())
    };
    let responses = [batch(404), blobs(&[], ""), batch(404), (404, "ContainerNotFound"), batch(403)];
    let store = open_azure(&responses).store.unwrap();
    for expected in [None, Some(Invalid), Some(Denied)] {
        let result = store.execute(&StoreRequest::Delete { names: vec![name("a")] });
        assert_eq!(result.as_ref().err().map(|error| error.kind), expected, "{result:?}");
    }
}
