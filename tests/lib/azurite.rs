//! Azurite, Microsoft's emulator of Azure Blob Storage, on loopback. `tests/setup azurite` installs it.

use crate::broker::{eventually, folder};
use crate::ports;
use crate::s3::{SECRET_KEY, SUPERVISOR, cache, succeeds};
use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

const ACCOUNT: &str = "dummy";
const CONTAINER: &str = "test";
const SAS_VERSION: &str = "2019-12-12";
const SAS_EXPIRY: &str = "2999-01-01T00:00:00Z";
const FLAGS: &str = "--disableTelemetry --inMemoryPersistence --blobHost 127.0.0.1 --blobPort";

/// A server with one empty container. It stops when the value is dropped.
pub struct Azurite {
    supervisor: Child,
    port: u16,
    directory: TempDir,
}

impl Azurite {
    /// Starts a server.
    ///
    /// # Panics
    /// If it is not installed, or does not become ready.
    #[must_use]
    pub fn start() -> Azurite {
        let program = cache().map(|cache| cache.join("azurite/node_modules/.bin/azurite-blob"));
        let program = program.filter(|path| path.exists()).expect("tests/setup azurite has run");
        let (port, directory, key) = (ports::reserve(&[0]), folder(), BASE64_STANDARD.encode(SECRET_KEY));
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SUPERVISOR, "sh"]).arg(program).args(FLAGS.split(' ')).arg(port.to_string());
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{key}")).current_dir(directory.path());
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let server = Azurite { supervisor: command.spawn().expect("the shell starts"), port, directory };
        let token = container_token();
        for (path, name, value) in
            [(server.key_file(), "KEY", &key), (server.token_file(), "SAS_TOKEN", &token)]
        {
            std::fs::write(path, format!("AZURE_STORAGE_ACCOUNT={ACCOUNT}\nAZURE_STORAGE_{name}={value}\n"))
                .expect("the directory is writable");
        }
        let create = format!("PUT /{ACCOUNT}/{CONTAINER}?restype=container&{}", account_token());
        eventually("the container is created", || succeeds(port, &create));
        server
    }

    /// The URL of a prefix in the container.
    #[must_use]
    pub fn url(&self, prefix: &str) -> String {
        format!("az://{CONTAINER}/{prefix}")
    }

    /// The account's URL.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}/{ACCOUNT}", self.port)
    }

    /// A credentials file with the account key.
    #[must_use]
    pub fn key_file(&self) -> PathBuf {
        self.directory.path().join("key")
    }

    /// A credentials file with a SAS token.
    #[must_use]
    pub fn token_file(&self) -> PathBuf {
        self.directory.path().join("token")
    }
}

impl Drop for Azurite {
    fn drop(&mut self) {
        // This closes its standard input first.
        let _ = self.supervisor.wait();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
            log.lines().for_each(|line| eprintln!("Azurite: {line}"));
        }
    }
}

/// Permits creating a container. Azurite cannot authorize a container's batch with this kind of token.
fn account_token() -> String {
    sas_token("ss=b&srt=c&sp=cw", &format!("{ACCOUNT}\ncw\nb\nc\n\n{SAS_EXPIRY}\n\n\n{SAS_VERSION}\n"))
}

fn container_token() -> String {
    let signed =
        format!("rwdl\n\n{SAS_EXPIRY}\n/blob/{ACCOUNT}/{CONTAINER}\n\n\n\n{SAS_VERSION}\nc\n\n\n\n\n\n");
    sas_token("sr=c&sp=rwdl", &signed)
}

fn sas_token(scope: &str, signed: &str) -> String {
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET_KEY.as_bytes()), signed.as_bytes());
    let signature = BASE64_STANDARD.encode(signature).replace('+', "%2B").replace('=', "%3D");
    format!("sv={SAS_VERSION}&{scope}&se={SAS_EXPIRY}&sig={signature}")
}
