//! Checks a listing before `object_store` decodes it. The library takes any XML for an empty listing, ignores
//! `IsTruncated`, and fails on a key that is not a valid path.

use object_store::path::Path;

use super::errors::element;

/// The query parameter that requests a listing, and the tags of the response.
pub(super) struct Format {
    parameter: &'static str,
    end: &'static str,
    entry: [&'static str; 2],
    key: &'static str,
}

/// That of S3 and Google, and that of Azure.
pub(super) const FORMATS: &[Format] = &[
    Format {
        parameter: "list-type=2",
        end: "</ListBucketResult>",
        entry: ["<Contents>", "</Contents>"],
        key: "<Key>",
    },
    Format {
        parameter: "comp=list",
        end: "</EnumerationResults>",
        entry: ["<Blob>", "</Blob>"],
        key: "<Name>",
    },
];

impl Format {
    /// `None` unless the query requests a listing.
    pub(super) fn of(query: &str) -> Option<&'static Format> {
        FORMATS.iter().find(|format| query.contains(format.parameter))
    }
}

/// Returns the listing without the keys that cannot be Ringlog's.
pub(super) fn checked(format: &Format, mut body: &str) -> Result<String, &'static str> {
    // S3 can send an error, or break off, after the status 200.
    if !body.contains(format.end) {
        return Err("the response is not a complete listing");
    }
    let is_truncated =
        element(body, "<IsTruncated>").is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    if is_truncated && element(body, "<NextContinuationToken>").is_none() {
        return Err("the listing is truncated, and the server does not support ListObjectsV2");
    }
    // Control characters arrive as references.
    let is_path = |key: &str| !key.contains("&#x") && Path::parse(key).is_ok_and(|path| path.as_ref() == key);
    let mut kept = String::with_capacity(body.len());
    let [open, close] = format.entry;
    while let Some((before, rest)) = body.split_once(open)
        && let Some((entry, rest)) = rest.split_once(close)
    {
        kept.push_str(before);
        if element(entry, format.key).is_none_or(is_path) {
            kept.extend([open, entry, close]);
        }
        body = rest;
    }
    Ok(kept + body)
}
