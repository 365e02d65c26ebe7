//! The URL of a store.

use std::fmt;
use std::path::PathBuf;

const EXPECTED: &str = "use s3://BUCKET/PREFIX or file:///PATH";

/// Where a store is. Paths and prefixes are literal, as in the AWS command line: `%20` is not decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// An absolute path.
    Directory(PathBuf),
    /// The prefix is empty or ends with a slash.
    S3 { bucket: String, prefix: String },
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
            "s3" => parse_s3(rest),
            "http" | "https" => {
                Err(format!("the URL names a server ({EXPECTED}, and pass the server as --endpoint)"))
            }
            _ => Err(format!("the URL has no supported scheme ({EXPECTED})")),
        }
    }
}

fn parse_s3(rest: &str) -> Result<Location, String> {
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.contains([':', '@']) || rest.contains('?') {
        return Err(
            "an S3 URL has only a bucket and a prefix (use --endpoint, --region and --credentials)".into()
        );
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    if !bucket.starts_with(char::is_alphanumeric) || !bucket.bytes().all(is_allowed) {
        return Err(format!("the URL has no valid bucket name ({EXPECTED})"));
    }
    let segments = || prefix.split('/').filter(|segment| !segment.is_empty());
    if segments().any(|segment| matches!(segment, "." | "..") || segment.contains(char::is_control)) {
        return Err("the prefix of an S3 URL cannot contain `.`, `..` or control characters".into());
    }
    Ok(Location::S3 {
        bucket: bucket.to_owned(),
        prefix: segments().flat_map(|segment| [segment, "/"]).collect(),
    })
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(path) => write!(f, "file://{}", path.display()),
            Location::S3 { bucket, prefix } => {
                f.write_str(format!("s3://{bucket}/{prefix}").trim_end_matches('/'))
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
            ("s3://bucket//a/b/", "s3://bucket/a/b"),
        ] {
            assert_eq!(Location::parse(url).unwrap().to_string(), normal);
        }
    }

    #[test]
    fn errors_name_the_fix_and_no_secret() {
        for (url, fix) in [
            ("backup", "file:///PATH"),
            ("gs://bucket", "s3://BUCKET"),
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
