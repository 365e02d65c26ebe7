//! An S3 server on loopback: SeaweedFS, which `tests/setup s3` installs.
//!
//! With `RINGLOG_TEST_S3_PORT`, tests use the server at that loopback port instead. It needs an empty bucket `test` and
//! must accept the dummy key below.

use crate::broker::{eventually, folder};
use crate::{ports, runner};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// The id of the only access key.
pub const KEY_ID: &str = "dummy";
/// Its secret.
pub const SECRET_KEY: &str = "dummy-secret";
const BUCKET: &str = "test";
/// Each service has an HTTP port at this offset, and a gRPC port after it.
const SERVICES: [(&str, u16); 4] = [("s3", 0), ("filer", 2), ("master", 4), ("volume", 6)];
const FLAGS: &str = "-logtostderr server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
    -master.peers=none -master.volumeSizeLimitMB=1024 -volume.max=100 -volume.minFreeSpace=0 -filer.localSocket=filer.sock \
    -s3 -s3.ip.bind=127.0.0.1 -s3.port.iceberg=0 -s3.config=s3.json -s3.localSocket=s3.sock";
/// Kills the server when standard input closes, which also happens if the test is killed.
pub(crate) const SUPERVISOR: &str = r#""$@" > log 2>&1 & echo $! > pid; read -r _; kill -9 $!; wait"#;

/// A server with one empty bucket. It stops when the value is dropped.
pub struct S3 {
    supervisor: Option<Child>,
    port: u16,
    endpoint: String,
    directory: TempDir,
}

impl S3 {
    /// Starts a server. If it is not installed, this marks the test as skipped and returns `None`.
    ///
    /// # Panics
    /// If it does not become ready.
    #[must_use]
    pub fn start() -> Option<S3> {
        if let Ok(port) = std::env::var("RINGLOG_TEST_S3_PORT") {
            return Some(S3::at(port.parse().expect("RINGLOG_TEST_S3_PORT is a port")));
        }
        S3::start_own()
    }

    /// Like [`start`](Self::start), but never another server, so that the test can pause and kill it.
    ///
    /// # Panics
    /// If it does not become ready.
    #[must_use]
    pub fn start_own() -> Option<S3> {
        if weed().is_none() {
            runner::skip("SeaweedFS is missing: run tests/setup s3");
            return None;
        }
        let mut server = S3::at(ports::reserve(&[0, 1, 2, 3, 4, 5, 6, 7]));
        server.launch();
        let [_, filer, master, _] = SERVICES.map(|(_, offset)| server.port + offset);
        eventually("the bucket is created", || succeeds(filer, &format!("POST /buckets/{BUCKET}/")));
        eventually("the bucket has a volume", || {
            succeeds(master, &format!("GET /dir/assign?collection={BUCKET}"))
        });
        Some(server)
    }

    /// Starts the process on the server's data, as after [`kill`](Self::kill).
    ///
    /// # Panics
    /// If it does not listen.
    pub fn launch(&mut self) {
        self.supervisor = Some(self.spawn(&weed().expect("it is installed")));
        eventually("the S3 server listens", || succeeds(self.port, "GET /healthz"));
    }

    /// Ends the process with SIGKILL.
    pub fn kill(&mut self) {
        // This closes its standard input first.
        let _ = self.supervisor.as_mut().map(Child::wait);
    }

    /// Sends a signal, by its name.
    ///
    /// # Panics
    /// If the process is gone.
    pub fn signal(&self, name: &str) {
        let pid = std::fs::read_to_string(self.directory.path().join("pid")).expect("the server was started");
        let sent = Command::new("kill").args([&format!("-{name}"), pid.trim()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "kill -{name} failed");
    }

    /// The settings with which a broker reaches the server.
    #[must_use]
    pub fn settings(&self) -> Vec<String> {
        vec![
            format!("ringlog.remote.endpoint={}", self.endpoint),
            format!("ringlog.remote.credentials=file:{}", self.credentials().display()),
        ]
    }

    /// The URL of a prefix in the bucket.
    #[must_use]
    pub fn url(&self, prefix: &str) -> String {
        format!("s3://{BUCKET}/{prefix}")
    }

    /// The server's URL.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// A credentials file with the key.
    #[must_use]
    pub fn credentials(&self) -> PathBuf {
        self.directory.path().join("credentials")
    }

    /// The flags with which a command reaches the server.
    #[must_use]
    pub fn flags(&self) -> Vec<String> {
        let credentials = format!("file:{}", self.credentials().display());
        vec!["--endpoint".into(), self.endpoint.clone(), "--credentials".into(), credentials]
    }

    fn at(port: u16) -> S3 {
        let server =
            S3 { supervisor: None, port, endpoint: format!("http://127.0.0.1:{port}"), directory: folder() };
        let key = format!("aws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET_KEY}\n");
        std::fs::write(server.credentials(), key).expect("the directory is writable");
        server
    }

    fn spawn(&self, weed: &Path) -> Child {
        let users = serde_json::json!({"identities": [{
            "name": "test",
            "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET_KEY}],
            "actions": ["Admin", "Read", "Write", "List"],
        }]});
        std::fs::write(self.directory.path().join("s3.json"), users.to_string())
            .expect("the directory is writable");
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SUPERVISOR, "sh"]).arg(weed).args(FLAGS.split_whitespace());
        for (service, offset) in SERVICES {
            let port = self.port + offset;
            command.args([format!("-{service}.port={port}"), format!("-{service}.port.grpc={}", port + 1)]);
        }
        command.env_clear().env("AWS_EC2_METADATA_DISABLED", "true").current_dir(self.directory.path());
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the shell starts")
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        if self.supervisor.is_none() {
            return;
        }
        self.kill();
        for (service, offset) in SERVICES {
            // SeaweedFS has no flag for these paths.
            let _ = std::fs::remove_file(format!(
                "/tmp/seaweedfs-{service}-grpc-{}.sock",
                self.port + offset + 1
            ));
        }
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
            log.lines().filter(|line| !line.starts_with('I')).for_each(|line| eprintln!("SeaweedFS: {line}"));
        }
    }
}

fn weed() -> Option<PathBuf> {
    cache().map(|cache| cache.join("weed")).filter(|weed| weed.exists())
}

/// Where `tests/setup` installs.
pub(crate) fn cache() -> Option<PathBuf> {
    let path = |name| std::env::var_os(name).map(PathBuf::from);
    let caches = path("XDG_CACHE_HOME").or_else(|| Some(path("HOME")?.join(".cache")));
    path("RINGLOG_TEST_CACHE").or_else(|| Some(caches?.join("ringlog-tests")))
}

pub(crate) fn succeeds(port: u16, request: &str) -> bool {
    // The server may keep the connection open, so only the first digit of the status is read.
    let mut response = [0; 10];
    let sent = TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        stream.write_all(
            format!("{request} HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Length: 0\r\n\r\n").as_bytes(),
        )?;
        stream.read_exact(&mut response)
    });
    sent.is_ok() && response.ends_with(b" 2")
}
