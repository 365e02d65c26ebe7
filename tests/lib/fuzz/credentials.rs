//! JKS stores, and the URLs, credentials files and error responses of S3.

/// The input is the file or text.
pub(super) fn run(input: &[u8]) -> bool {
    ringlog::parse_jks(input) || str::from_utf8(input).is_ok_and(ringlog::parse_s3_text)
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    // One key, which is a DER sequence of two values, and one certificate.
    let jks = [
        &b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01\0\0\0\x01\0\x01a"[..],
        &[0; 8],
        b"\0\0\0\x2f\x30\x2d\x05\0\x04\x29",
        &[1; 41],
        b"\0\0\0\x01\0\x05X.509\0\0\0\x01c",
        &[0; 20],
    ];
    let credentials = "[default]\naws_access_key_id = a # <Code>c</Code>\nexport AWS_SECRET_ACCESS_KEY='b'\n";
    vec![jks.concat(), credentials.into(), "s3://bucket/a/b".into()]
}
