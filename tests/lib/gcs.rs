//! An emulator of the part of Google Cloud Storage's XML API that Ringlog uses, on loopback. The published emulators lack
//! its plain uploads, conditions or listings. It verifies neither tokens nor checksums.

use crate::broker::folder;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tempfile::TempDir;

const BUCKET: &str = "test";
/// A server may return fewer keys than requested. So few make every client follow the continuation token.
const PAGE_KEYS_MAX: usize = 2;

type Objects = BTreeMap<String, Vec<u8>>;
type Fields = BTreeMap<String, String>;

#[derive(Default)]
struct Bucket {
    objects: Objects,
    is_strict: bool,
    /// The path of the previous request, if that was a write.
    last_written: Option<String>,
    /// The paths that were throttled. `None` throttles none.
    throttled: Option<BTreeSet<String>>,
}

/// A server with one empty bucket. It stops when the value is dropped.
pub struct Gcs {
    address: SocketAddr,
    bucket: Arc<Mutex<Bucket>>,
    directory: TempDir,
}

impl Gcs {
    /// Starts a server.
    #[must_use]
    pub fn start() -> Gcs {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let server = Gcs { address, bucket: Arc::default(), directory: folder() };
        let pem =
            rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).expect("RSA is supported").serialize_pem();
        let key =
            serde_json::json!({"private_key": pem, "private_key_id": "dummy", "client_email": "a@b.test"});
        std::fs::write(server.key_file(), key.to_string()).expect("the directory is writable");
        let bucket = Arc::downgrade(&server.bucket);
        std::thread::spawn(move || {
            while let (Ok((socket, _)), Some(bucket)) = (listener.accept(), bucket.upgrade()) {
                std::thread::spawn(move || serve(&socket, &bucket));
            }
        });
        server
    }

    /// Starts a server with a retention policy. It also throttles the second of two consecutive writes to a name, and
    /// responds with an error after it has created an object in `data/`.
    #[must_use]
    pub fn strict() -> Gcs {
        let server = Gcs::start();
        server.bucket.lock().expect("no request has panicked").is_strict = true;
        server
    }

    /// Starts a server that refuses the first request for each path as S3 does when KMS throttles it.
    #[must_use]
    pub fn throttling() -> Gcs {
        let server = Gcs::start();
        server.bucket.lock().expect("no request has panicked").throttled = Some(BTreeSet::new());
        server
    }

    /// The URL of a prefix in the bucket.
    #[must_use]
    pub fn url(&self, prefix: &str) -> String {
        format!("gs://{BUCKET}/{prefix}")
    }

    /// The server's URL.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The key of a dummy service account.
    #[must_use]
    pub fn key_file(&self) -> PathBuf {
        self.directory.path().join("key.json")
    }
}

impl Drop for Gcs {
    fn drop(&mut self) {
        self.bucket = Arc::default();
        let _ = TcpStream::connect(self.address);
    }
}

struct Request {
    method: String,
    path: String,
    query: Fields,
    headers: Fields,
    body: Vec<u8>,
}

/// The status, further header lines, and the body.
type Response = (u16, String, Vec<u8>);

/// Serves one request, and closes the connection.
fn serve(mut socket: &TcpStream, bucket: &Mutex<Bucket>) -> Option<()> {
    let request = read_request(&mut BufReader::new(socket))?;
    let (status, headers, body) = bucket.lock().ok()?.respond(request);
    let head = format!(
        "HTTP/1.1 {status} -\r\nConnection: close\r\nETag: \"0\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
         Content-Length: {}\r\n{headers}\r\n",
        body.len()
    );
    socket.write_all(&[head.into_bytes(), body].concat()).ok()
}

fn read_request(reader: &mut BufReader<&TcpStream>) -> Option<Request> {
    let head: Vec<_> = reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut words = head.first()?.split(' ');
    let (method, target) = (words.next()?.to_owned(), words.next()?);
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query = query.split('&').filter_map(|pair| pair.split_once('='));
    let query = query.map(|(name, value)| (name.to_owned(), decode(&value.replace('+', " ")))).collect();
    let headers = head.iter().filter_map(|line| line.split_once(": "));
    let headers: Fields = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    let mut body = vec![0; headers.get("content-length").map_or(Ok(0), |len| len.parse()).ok()?];
    reader.read_exact(&mut body).ok()?;
    Some(Request { method, path: decode(path), query, headers, body })
}

fn decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8().expect("names are UTF-8").into_owned()
}

fn error(status: u16, code: &str) -> Response {
    (status, String::new(), format!("<Error><Code>{code}</Code></Error>").into())
}

impl Bucket {
    fn respond(&mut self, request: Request) -> Response {
        if self.throttled.as_mut().is_some_and(|paths| paths.insert(request.path.clone())) {
            return error(400, "ThrottlingException");
        }
        let previous = self.last_written.take();
        if !self.is_strict || request.method == "GET" {
            return respond(request, &mut self.objects);
        }
        let path = request.path.clone();
        if previous.as_ref() == Some(&path) {
            return error(429, "SlowDown");
        }
        self.last_written = Some(path.clone());
        let exists = path[1..].split_once('/').is_some_and(|(_, key)| self.objects.contains_key(key));
        if exists && !request.headers.contains_key("x-goog-if-generation-match") {
            return error(403, "RetentionPolicyNotMet");
        }
        match respond(request, &mut self.objects) {
            (200, ..) if path.contains("/data/") => error(503, "ServiceUnavailable"),
            response => response,
        }
    }
}

fn respond(Request { method, path, query, headers, body }: Request, objects: &mut Objects) -> Response {
    let (bucket, key) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
    let must_be_new = headers.get("x-goog-if-generation-match").is_some_and(|generation| generation == "0");
    match (method.as_str(), objects.get(key)) {
        _ if !headers.contains_key("authorization") => error(403, "AccessDenied"),
        _ if bucket != BUCKET => error(404, "NoSuchBucket"),
        ("GET", _) if key.is_empty() => list(&query, objects),
        ("PUT", Some(_)) if must_be_new => error(412, "PreconditionFailed"),
        ("PUT", _) => {
            objects.insert(key.to_owned(), body);
            (200, String::new(), Vec::new())
        }
        ("GET" | "DELETE", None) => error(404, "NoSuchKey"),
        ("GET", Some(bytes)) => match headers.get("range") {
            Some(range) => read_range(range, bytes).unwrap_or_else(|| error(416, "InvalidRange")),
            None => (200, String::new(), bytes.clone()),
        },
        ("DELETE", Some(_)) => {
            objects.remove(key);
            (204, String::new(), Vec::new())
        }
        _ => error(405, "MethodNotAllowed"),
    }
}

fn read_range(range: &str, bytes: &[u8]) -> Option<Response> {
    let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
    let (first, last): (usize, _) =
        (first.parse().ok()?, bytes.len().checked_sub(1)?.min(last.parse().ok()?));
    let header = format!("Content-Range: bytes {first}-{last}/{}\r\n", bytes.len());
    (first <= last).then(|| (206, header, bytes[first..=last].to_vec()))
}

fn list(query: &Fields, objects: &Objects) -> Response {
    let get = |name| query.get(name).map_or("", String::as_str);
    let after = get("continuation-token").max(get("start-after"));
    let mut found = objects.iter().filter(|(key, _)| key.starts_with(get("prefix")) && key.as_str() > after);
    let (mut xml, mut last) = (String::new(), after);
    for (key, bytes) in found.by_ref().take(PAGE_KEYS_MAX.min(get("max-keys").parse().unwrap_or(usize::MAX)))
    {
        let size = bytes.len();
        xml += &format!(
            "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        );
        last = key;
    }
    if found.next().is_some() {
        xml +=
            &format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{last}</NextContinuationToken>");
    }
    (200, String::new(), format!("<ListBucketResult>{xml}</ListBucketResult>").into())
}
