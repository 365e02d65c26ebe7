//! Checks a listing before `object_store` decodes it. The library takes any XML for an empty listing, ignores
//! `IsTruncated`, and fails on a key that is not a valid path.

use object_store::path::Path;

use super::errors::element;

/// Returns the listing without the keys that cannot be Ringlog's.
pub(super) fn checked(mut body: &str) -> Result<String, &'static str> {
    // S3 can send an error, or break off, after the status 200.
    if !body.contains("</ListBucketResult>") {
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
    while let Some((before, rest)) = body.split_once("<Contents>")
        && let Some((entry, rest)) = rest.split_once("</Contents>")
    {
        kept.push_str(before);
        if element(entry, "<Key>").is_none_or(is_path) {
            kept.extend(["<Contents>", entry, "</Contents>"]);
        }
        body = rest;
    }
    Ok(kept + body)
}
