//! The URL of a store.

use std::fmt;
use std::path::PathBuf;

const EXPECTED: &str = "use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH";

/// Where a store is. Paths and prefixes are literal, as in the AWS command line: `%20` is not decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// An absolute path.
    Directory(PathBuf),
    /// The prefix is empty or ends with a slash.
    Bucket { cloud: Cloud, bucket: String, prefix: String },
}

/// The protocol of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    S3,
    Google,
    Azure,
}

impl Cloud {
    pub(super) fn scheme(self) -> &'static str {
        match self {
            Cloud::S3 => "s3",
            Cloud::Google => "gs",
            Cloud::Azure => "az",
        }
    }
}

impl Location {
    /// Errors do not quote the URL, which may contain a password or a signature.
    pub fn parse(url: &str) -> Result<Location, String> {
        let (scheme, rest) =
            if url.starts_with('/') { ("file", url) } else { url.split_once("://").unwrap_or(("", url)) };
        match scheme.to_ascii_lowercase().as_str() {
            "file" if rest.starts_with('/') => {
                Ok(Location::Directory(PathBuf::from(rest).components().collect()))
            }
            "file" => Err("a file URL needs an absolute path (use three slashes: file:///PATH)".into()),
            "s3" => parse_bucket(Cloud::S3, rest),
            "gs" => parse_bucket(Cloud::Google, rest),
            "az" => parse_bucket(Cloud::Azure, rest),
            "http" | "https" => {
                Err(format!("the URL names a server ({EXPECTED}, and pass the server as --endpoint)"))
            }
            _ => Err(format!("the URL has no supported scheme ({EXPECTED})")),
        }
    }
}

fn parse_bucket(cloud: Cloud, rest: &str) -> Result<Location, String> {
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.contains([':', '@']) || rest.contains('?') {
        return Err(
            "the URL can have only a bucket and a prefix (use --endpoint, --region and --credentials)".into(),
        );
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    if !bucket.starts_with(char::is_alphanumeric) || !bucket.bytes().all(is_allowed) {
        return Err(format!("the URL has no valid bucket name ({EXPECTED})"));
    }
    let segments = || prefix.split('/').filter(|segment| !segment.is_empty());
    if segments().any(|segment| matches!(segment, "." | "..") || segment.contains(char::is_control)) {
        return Err("the prefix of the URL cannot contain `.`, `..` or control characters".into());
    }
    Ok(Location::Bucket {
        cloud,
        bucket: bucket.to_owned(),
        prefix: segments().flat_map(|segment| [segment, "/"]).collect(),
    })
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(path) => write!(f, "file://{}", path.display()),
            Location::Bucket { cloud, bucket, prefix } => {
                f.write_str(format!("{}://{bucket}/{prefix}", cloud.scheme()).trim_end_matches('/'))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_location_are_normalized() {
        for (url, normal) in [
            ("file:///a b//c/", "file:///a b/c"),
            ("/mnt/backup", "file:///mnt/backup"),
            ("S3://bucket/", "s3://bucket"),
            ("gs://bucket/a/", "gs://bucket/a"),
            ("AZ://container//a", "az://container/a"),
            ("s3://bucket//a/b/", "s3://bucket/a/b"),
        ] {
            assert_eq!(Location::parse(url).unwrap().to_string(), normal);
        }
    }

    #[test]
    fn errors_name_the_fix_and_no_secret() {
        for (url, fix) in [
            ("backup", "file:///PATH"),
            ("ftp://bucket", "gs://BUCKET"),
            ("az://container/a?sig=secret", "--credentials"),
            ("file://backup", "three slashes"),
            ("https://host/bucket?X-Amz-Signature=secret", "--endpoint"),
            ("s3://key:secret/secret@bucket", "--credentials"),
            ("s3://bucket/a?secret", "--credentials"),
            ("s3:///a", "bucket name"),
            ("s3://../a", "bucket name"),
            ("s3://bucket/a/../b", "`..`"),
        ] {
            let error = Location::parse(url).unwrap_err();
            assert!(error.contains(fix) && !error.contains("secret"), "{url}: {error}");
        }
    }
}
