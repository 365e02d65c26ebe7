//! The flags that select an object store.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use ringlog_api::describe_archive::StoreInfo;
use ringlog_client::failure::Failure;
use ringlog_client::output::warn;
use ringlog_machine::tiered::objects::StoreError;
use ringlog_platform::objects::{
    Access, Addressing, BucketOptions, Checksum, Credentials, Location, Store, retrying,
};

/// The pauses between the attempts at each request that opens a store. They are short, because a wrong endpoint looks
/// like an outage.
const RETRY_PAUSES_MS: [u64; 5] = [100, 900, 2_000, 3_000, 4_000];
const SILENT_MS_MAX: u64 = 1_000;
const HEADING: &str = "Object store";

// `open` parses the values that may hold a secret, because clap would quote them in its errors.
#[derive(Args, Debug)]
pub(crate) struct StoreArgs {
    /// The backup: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `file:///PATH`
    url: String,
    #[command(flatten)]
    bucket: BucketArgs,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct BucketArgs {
    /// The server, unless it is the cloud's own (default for S3: AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL)
    #[arg(long, value_name = "URL",  help_heading = HEADING)]
    endpoint: Option<String>,
    /// The S3 bucket's region (default: AWS_DEFAULT_REGION, the profile's region, or us-east-1)
    #[arg(long, env = "AWS_REGION", help_heading = HEADING)]
    region: Option<String>,
    /// `env` for the cloud's variables, `file:PATH` for a credentials file, or `role` for the role of the instance or pod
    ///
    /// S3 uses AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Google uses GOOGLE_APPLICATION_CREDENTIALS. Azure uses
    /// AZURE_STORAGE_ACCOUNT, and AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN.
    #[arg(long, value_name = "SOURCE", default_value = "env", help_heading = HEADING)]
    credentials: String,
    /// A PEM file with further CAs to trust for the server (default for S3: AWS_CA_BUNDLE)
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    store_ca_file: Option<PathBuf>,
    /// Whether the S3 bucket is part of the path or of the host name (default: path with --endpoint)
    #[arg(long, value_name = "STYLE", value_parser = ["path", "virtual"], help_heading = HEADING)]
    addressing: Option<String>,
    /// The checksum of uploads to S3 (default: crc64 if the server verifies it, or else the slower md5)
    #[arg(long, value_name = "NAME", value_parser = ["crc64", "md5"], help_heading = HEADING)]
    upload_checksum: Option<String>,
}

impl StoreArgs {
    /// Opens the store, and checks that it is usable.
    pub(crate) fn open(&self, access: Access) -> Result<Store, Failure> {
        self.bucket.open(&self.url, access)
    }
}

impl BucketArgs {
    /// Fills the missing flags with a broker's settings.
    pub(crate) fn or_as_in(self, broker: &StoreInfo) -> BucketArgs {
        let StoreInfo { endpoint, region, addressing, .. } = broker.clone();
        let is_set = broker.url.starts_with("s3:")
            && ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]
                .iter()
                .any(|name| std::env::var(name).is_ok_and(|value| !value.trim().is_empty()));
        BucketArgs {
            endpoint: self.endpoint.or(endpoint.filter(|_| !is_set)),
            region: self.region.or(region),
            addressing: self.addressing.or(Some(addressing).filter(|it| it != "auto")),
            ..self
        }
    }

    pub(crate) fn open(&self, url: &str, access: Access) -> Result<Store, Failure> {
        let (location, options) = (Location::parse(url).map_err(Failure::usage)?, self.options()?);
        let failed = |error: StoreError| Failure::failed(error.message);
        let store = Store::open_retrying(&location, &options, access, &pause).map_err(failed)?;
        // Before a backup uploads what it could never commit.
        if access == Access::Create {
            retrying(&pause, || store.check_conditional_writes()).map_err(failed)?;
        }
        Ok(store)
    }

    fn options(&self) -> Result<BucketOptions, Failure> {
        Ok(BucketOptions {
            endpoint: self.endpoint.clone(),
            region: self.region.clone().filter(|region| !region.is_empty()),
            credentials: Credentials::parse(&self.credentials).map_err(Failure::usage)?,
            ca_file: self.store_ca_file.clone(),
            addressing: self
                .addressing
                .as_ref()
                .map(|it| if it == "path" { Addressing::Path } else { Addressing::Virtual }),
            checksum: self
                .upload_checksum
                .as_ref()
                .map(|it| if it == "md5" { Checksum::Md5 } else { Checksum::Crc64 }),
        })
    }
}

/// Waits before a retry. Returns false if none is left.
fn pause(error: &StoreError, retries: usize) -> bool {
    let Some(&ms) = RETRY_PAUSES_MS.get(retries) else { return false };
    if ms > SILENT_MS_MAX {
        warn(format!("{}; retrying", error.message));
    }
    std::thread::sleep(Duration::from_millis(ms));
    true
}
