//! A minimal S3 server on loopback. A real one would take the brokers' cores and disk, which a remote store does not.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use ringlog_platform::clock::monotonic_ns;
use tempfile::NamedTempFile;

use crate::process::seconds_since;

/// The time before each response.
const LATENCY: Duration = Duration::from_millis(30);
/// Larger objects hold records.
const METADATA_BYTES_MAX: usize = 1 << 20;
const RAW_CONNECTIONS: usize = 10;
const RAW_RANGE_BYTES: usize = 4 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// What the server does with large objects.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Records {
    #[default]
    Keep,
    /// Saves the page faults of storing them.
    Discard,
}

#[derive(Default)]
struct Bucket {
    records: Records,
    objects: Mutex<BTreeMap<String, Bytes>>,
    downloaded: AtomicU64,
    is_down: AtomicBool,
}

/// Dropping it frees its objects.
pub struct ObjectServer {
    bucket: Arc<Bucket>,
    address: SocketAddr,
    credentials: NamedTempFile,
}

impl ObjectServer {
    pub fn start(records: Records) -> io::Result<ObjectServer> {
        let (listener, mut credentials) = (TcpListener::bind("127.0.0.1:0")?, NamedTempFile::new()?);
        credentials.write_all(b"aws_access_key_id = dummy\naws_secret_access_key = dummy\n")?;
        let bucket = Arc::new(Bucket { records, ..Bucket::default() });
        let (address, weak) = (listener.local_addr()?, Arc::downgrade(&bucket));
        thread::spawn(move || {
            while let (Ok((stream, _)), Some(bucket)) = (listener.accept(), weak.upgrade()) {
                thread::spawn(move || bucket.serve(&stream));
            }
        });
        Ok(ObjectServer { bucket, address, credentials })
    }

    /// The settings of a broker that uses it.
    pub fn settings(&self) -> [String; 5] {
        [
            "remote.log.storage.system.enable=true".to_owned(),
            "ringlog.remote.url=s3://bench".to_owned(),
            format!("ringlog.remote.endpoint=http://{}", self.address),
            format!("ringlog.remote.credentials=file:{}", self.credentials.path().display()),
            "ringlog.remote.checksum=crc64".to_owned(),
        ]
    }

    /// The URL and the flags of a command that uses it.
    pub fn arguments(&self) -> [String; 4] {
        [
            "s3://bench".to_owned(),
            format!("--endpoint=http://{}", self.address),
            format!("--credentials=file:{}", self.credentials.path().display()),
            "--upload-checksum=crc64".to_owned(),
        ]
    }

    /// While it is down, every request fails with status 503.
    pub fn set_down(&self, is_down: bool) {
        self.bucket.is_down.store(is_down, Relaxed);
    }

    /// The bytes of objects that it has sent since the last call.
    pub fn take_downloaded(&self) -> f64 {
        self.bucket.downloaded.swap(0, Relaxed) as f64
    }

    /// Downloads the large objects with parallel ranged GETs, and returns the MB/s.
    pub fn raw_mb_per_s(&self) -> io::Result<f64> {
        let mut requests = Vec::new();
        for (key, data) in self.bucket.objects().iter().filter(|(_, data)| data.len() > METADATA_BYTES_MAX) {
            requests.extend((0..data.len()).step_by(RAW_RANGE_BYTES).map(|start| {
                format!(
                    "GET /bench/{key} HTTP/1.1\r\nrange: bytes={start}-{}\r\n\r\n",
                    start + RAW_RANGE_BYTES - 1
                )
            }));
        }
        self.take_downloaded();
        let (next, began_ns) = (AtomicUsize::new(0), monotonic_ns());
        let download = || -> io::Result<()> {
            let mut reader = BufReader::with_capacity(BUFFER_BYTES, TcpStream::connect(self.address)?);
            while let Some(request) = requests.get(next.fetch_add(1, Relaxed)) {
                reader.get_mut().write_all(request.as_bytes())?;
                Message::read(&mut reader, Records::Discard)?;
            }
            Ok(())
        };
        thread::scope(|scope| {
            let threads = [(); RAW_CONNECTIONS].map(|()| scope.spawn(download));
            threads.into_iter().try_for_each(|thread| thread.join().expect("it does not panic"))
        })?;
        Ok(self.take_downloaded() / 1e6 / seconds_since(began_ns))
    }
}

/// An HTTP request or response.
struct Message {
    head: String,
    body: Vec<u8>,
}

impl Message {
    fn read(reader: &mut impl BufRead, records: Records) -> io::Result<Message> {
        let mut message = Message { head: String::new(), body: Vec::new() };
        while !message.head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut message.head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let bytes = message.header("content-length: ").and_then(|text| text.parse().ok()).unwrap_or(0);
        if records == Records::Discard && bytes > METADATA_BYTES_MAX {
            io::copy(&mut reader.take(bytes as u64), &mut io::sink())?;
        } else {
            message.body = vec![0; bytes];
            reader.read_exact(&mut message.body)?;
        }
        Ok(message)
    }

    fn header(&self, prefix: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(prefix))
    }
}

/// The status, further headers, and the body.
type Response = (u16, String, Bytes);

fn failure(status: u16, code: &str) -> Response {
    (status, String::new(), format!("<Error><Code>{code}</Code></Error>").into())
}

impl Bucket {
    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.objects.lock().expect("no thread has panicked")
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, stream);
        loop {
            let (status, headers, body) = self.respond(Message::read(&mut reader, self.records)?);
            thread::sleep(LATENCY);
            let bytes = body.len();
            let head =
                format!("HTTP/1.1 {status} -\r\netag: \"0\"\r\ncontent-length: {bytes}\r\n{headers}\r\n");
            stream.write_all(head.as_bytes())?;
            stream.write_all(&body)?;
        }
    }

    fn respond(&self, request: Message) -> Response {
        let mut words = request.head.split(' ');
        let (method, target) = (words.next(), words.next().unwrap_or_default().replace("%2F", "/"));
        let key = target.trim_start_matches("/bench").trim_start_matches('/');
        let body = match (method, key.strip_prefix('?')) {
            _ if self.is_down.load(Relaxed) => return failure(503, "ServiceUnavailable"),
            (Some("GET"), None) => return self.get(key, request.header("range: bytes=")),
            (Some("GET"), Some(query)) => self.list(query),
            (Some("POST"), _) => self.delete(&String::from_utf8_lossy(&request.body)),
            (Some("PUT"), _) => {
                let mut objects = self.objects();
                if request.header("if-none-match:").is_some() && objects.contains_key(key) {
                    return failure(412, "PreconditionFailed");
                }
                objects.insert(key.to_owned(), request.body.into());
                String::new()
            }
            _ => return failure(501, "NotImplemented"),
        };
        (200, String::new(), body.into())
    }

    fn get(&self, key: &str, range: Option<&str>) -> Response {
        let Some(data) = self.objects().get(key).cloned() else { return failure(404, "NoSuchKey") };
        let bounds = range.and_then(|text| text.split_once('-'));
        let response = match bounds.map(|(first, last)| (first.parse::<usize>(), last.parse::<usize>())) {
            None => (200, String::new(), data),
            Some((Ok(first), Ok(last))) if first < data.len() => {
                let last = last.min(data.len() - 1);
                (
                    206,
                    format!("content-range: bytes {first}-{last}/{}\r\n", data.len()),
                    data.slice(first..=last),
                )
            }
            Some(_) => return failure(416, "InvalidRange"),
        };
        self.downloaded.fetch_add(response.2.len() as u64, Relaxed);
        response
    }

    fn list(&self, query: &str) -> String {
        let parameter =
            |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default();
        let (prefix, after, objects) = (parameter("prefix="), parameter("start-after="), self.objects());
        let contents: String = (objects.range(prefix.to_owned()..))
            .take_while(|(key, _)| key.starts_with(prefix))
            .filter(|(key, _)| key.as_str() > after)
            .take(parameter("max-keys=").parse().unwrap_or(usize::MAX))
            .map(|(key, data)| {
                let modified = "<LastModified>2000-01-01T00:00:00Z</LastModified>";
                format!("<Contents><Key>{key}</Key><Size>{}</Size>{modified}</Contents>", data.len())
            })
            .collect();
        format!("<ListBucketResult>{contents}</ListBucketResult>")
    }

    fn delete(&self, body: &str) -> String {
        let mut deleted = String::new();
        for (key, _) in body.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
            self.objects().remove(key);
            deleted += &format!("<Deleted><Key>{key}</Key></Deleted>");
        }
        format!("<DeleteResult>{deleted}</DeleteResult>")
    }
}
