//! Classifies a bucket's errors. The library's messages quote URLs and response bodies, which can contain tokens, so
//! only an error's code or innermost cause is shown.

use std::error::Error;
use std::fmt;

use object_store::client::{HttpError, HttpErrorKind};
use ringlog_machine::tiered::objects::StoreError;
use ringlog_machine::tiered::objects::StoreErrorKind::{
    self, AlreadyExists, Denied, Frozen, Full, Invalid, NotFound, Unavailable,
};

const CODE_BYTES_MAX: usize = 64;

/// How servers refuse to replace or delete a protected object. S3 and MinIO have no code for it, only a message.
const PROTECTIONS: [&str; 7] = [
    "RetentionPolicyNotMet",
    "ObjectUnderActiveHold",
    "BlobImmutableDueTo",
    "ObjectLocked",
    "blob is immutable",
    "protected by object lock",
    "WORM protected",
];
const PROTECTED: &str = "a retention policy or a hold protects the object: try again after it has ended";

/// Parts of the codes that AWS's SDKs retry as throttling, whatever their status. KMS throttles a bucket with a 400.
const THROTTLING: [&str; 6] = [
    "Throttl",
    "SlowDown",
    "TooManyRequests",
    "RequestLimitExceeded",
    "BandwidthLimitExceeded",
    "PriorRequestNotComplete",
];

fn names_protection(text: &str) -> bool {
    PROTECTIONS.iter().any(|it| text.contains(it))
}

/// A response with an error status.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) status: u16,
    /// Whether the cause is a retention policy or a hold.
    pub(super) is_protected: bool,
    /// The error code, or empty.
    code: String,
    /// The bucket's region, or empty.
    region: String,
}

impl Refusal {
    pub(super) fn parse(status: u16, region: Option<&str>, body: &str) -> Refusal {
        let bounded =
            |text: Option<&str>| text.filter(|it| it.len() <= CODE_BYTES_MAX).unwrap_or("").to_owned();
        Refusal {
            status,
            is_protected: matches!(status, 400 | 403 | 409) && names_protection(body),
            code: bounded(element(body, "<Code>")),
            region: bounded(region.or(element(body, "<Region>"))),
        }
    }

    /// The response that caused an error.
    pub(super) fn of(error: &object_store::Error) -> Option<&Refusal> {
        causes(error).find_map(|cause| cause.downcast_ref())
    }

    pub(super) fn is_throttling(&self) -> bool {
        THROTTLING.iter().any(|it| self.code.contains(it))
    }

    fn classify(&self) -> (StoreErrorKind, String) {
        let (kind, fix) = match (self.status, self.code.as_str()) {
            _ if self.is_protected => (Denied, PROTECTED),
            _ if self.is_throttling() => (Unavailable, "try again later"),
            // Any other 404 is about the bucket, or comes from a proxy.
            (404, "NoSuchKey" | "BlobNotFound") => (NotFound, "the object does not exist"),
            (_, "NoSuchBucket") => (Invalid, "the bucket does not exist: create it, or check the URL"),
            (_, "ContainerNotFound") => {
                (Invalid, "the container does not exist: create it, or check the URL")
            }
            (304 | 412, _) | (409, "BlobAlreadyExists") => (AlreadyExists, "the object already exists"),
            (301, _) | (_, "AuthorizationHeaderMalformed") if !self.region.is_empty() => {
                return (Invalid, format!("use --region {}", self.region));
            }
            (_, "RequestTimeTooSkewed") => (Denied, "correct this host's clock"),
            (_, "ExpiredToken") => (Denied, "renew the credentials"),
            (_, "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated") => {
                (Frozen, "restore the object from its archival storage class")
            }
            (status, code) if status == 507 || code.ends_with("QuotaExceeded") => {
                (Full, "the store is full: free some space and run the command again")
            }
            (401 | 403, _) | (_, "InvalidToken") => (Denied, "check the credentials and their permissions"),
            (501, _) => (Invalid, "use a server that supports conditional writes and upload checksums"),
            // Any other 409 reports a concurrent write, which may still fail. It does not prove that the name is taken.
            (408 | 409 | 429 | 500.., _)
            | (_, "RequestTimeout" | "BadDigest" | "Md5Mismatch" | "IncompleteBody") => {
                (Unavailable, "try again later")
            }
            _ => (Invalid, "check the URL, --endpoint and --region"),
        };
        (kind, fix.to_owned())
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("HTTP {} {}", self.status, self.code).trim_end())
    }
}

impl Error for Refusal {}

/// The text after the first opening `tag`, unless it is empty.
pub(super) fn element<'a>(xml: &'a str, tag: &str) -> Option<&'a str> {
    Some(xml.split_once(tag)?.1.split_once('<')?.0).filter(|text| !text.is_empty())
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |&cause| cause.source())
}

pub(super) fn root_cause(error: &object_store::Error) -> String {
    causes(error).last().map(ToString::to_string).unwrap_or_default()
}

/// The error of an attempt to do `action`.
pub(super) fn explain(action: &str, error: &object_store::Error) -> StoreError {
    let cause = root_cause(error);
    let transport = causes(error).find_map(|cause| cause.downcast_ref()).map(HttpError::kind);
    let (kind, fix) = match Refusal::of(error) {
        Some(refusal) => refusal.classify(),
        None if cause.contains("certificate") => (Invalid, "check --endpoint and --store-ca-file".into()),
        None if cause.contains("InvalidContentType") => {
            (Invalid, "the server does not use TLS: start --endpoint with http://".into())
        }
        // A bulk delete reports its failures in a successful response.
        None if names_protection(&cause) => (Denied, PROTECTED.into()),
        None if cause.contains("AccessDenied") || cause.ends_with("(code: 403)") => {
            (Denied, "check the permissions of the credentials".into())
        }
        None if transport == Some(HttpErrorKind::InvalidRequest) => (Invalid, "check --endpoint".into()),
        None => (Unavailable, "check --endpoint and the network".into()),
    };
    StoreError::new(kind, format!("cannot {action}: {cause} ({fix})"))
}
