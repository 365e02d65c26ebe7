//! The settings of the store. Errors do not quote values, which may contain secrets.

use ringlog_machine::cluster::config::RemoteConfig;
use ringlog_machine::tiered::objects::StoreError;
use ringlog_platform::objects::{Addressing, BucketOptions, Checksum, Credentials, Location};

/// The stores' messages are written for commands. These are the phrases that differ for a broker.
const PHRASES: [(&str, &str); 8] = [
    ("--endpoint", "ringlog.remote.endpoint"),
    ("--region", "ringlog.remote.region"),
    ("--credentials", "ringlog.remote.credentials"),
    ("--store-ca-file", "ringlog.remote.ca.file"),
    ("check the URL", "check ringlog.remote.url"),
    (" and run the command again", ""),
    ("run the command as the directory's owner", "let the broker's user write to the directory"),
    ("make the file system writable", "make the file system writable; systemd needs ReadWritePaths="),
];

pub fn parse(config: &RemoteConfig) -> Result<Option<(Location, BucketOptions)>, String> {
    if !config.is_enabled {
        return Ok(None);
    }
    let text = |value: &Option<String>| value.clone().filter(|value| !value.is_empty());
    let url = text(&config.url).ok_or(
        "remote.log.storage.system.enable=true needs ringlog.remote.url, such as s3://BUCKET/PREFIX or file:///PATH",
    )?;
    let location = Location::parse(&url).map_err(|cause| format!("ringlog.remote.url: {}", reword(cause)))?;
    let options = BucketOptions {
        endpoint: text(&config.endpoint),
        region: text(&config.region).or_else(|| text(&std::env::var("AWS_REGION").ok())),
        credentials: Credentials::parse(&config.credentials)
            .map_err(|cause| format!("ringlog.remote.credentials: {cause}"))?,
        ca_file: text(&config.ca_file).map(Into::into),
        addressing: match config.addressing.as_str() {
            "path" => Some(Addressing::Path),
            "virtual" => Some(Addressing::Virtual),
            _ => None,
        },
        checksum: match config.checksum.as_str() {
            "crc64" => Some(Checksum::Crc64),
            "md5" => Some(Checksum::Md5),
            _ => None,
        },
    };
    Ok(Some((location, options)))
}

/// Makes an error name settings instead of flags.
pub fn for_broker(error: StoreError) -> StoreError {
    StoreError::new(error.kind, reword(error.message))
}

fn reword(message: String) -> String {
    PHRASES.iter().fold(message, |message, (command, broker)| message.replace(command, broker))
}
