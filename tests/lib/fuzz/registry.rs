//! Schemas that are posted to the registry: parsing, normalization, descriptors and the compatibility check.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_registry::exercise_schemas;

use super::seed;

/// Larger schemas can reach the limits of a check, and are then not compatible with themselves.
const INPUT_BYTES_MAX: usize = 4096;

/// A schema of each type. Inputs are compared with it.
const SCHEMAS: [(&str, &str); 3] = [
    (
        "AVRO",
        r#"{"type":"record","name":"shop.R","aliases":["Earlier"],"doc":"An order of the shop","fields":[
{"name":"next","type":["null","R"],"default":null},{"name":"states","default":{"key":"A"},
"type":{"type":"map","values":{"type":"enum","name":"State","symbols":["A","B"],"default":"A"}}}]}"#,
    ),
    (
        "JSON",
        r##"{"properties":{"next":{"oneOf":[{"$ref":"#"},{"enum":[1.5,"text"]}]},"list":{"items":[{"not":
{"maximum":3}}]}},"patternProperties":{"^x+":{"type":["null","string"]}},"required":["next"]}"##,
    ),
    (
        "PROTOBUF",
        "package p;message M{map<bool,M> m=1[(confluent.field_meta)={tags:['a']}];reserved 9;
oneof o{group G=2{}E e=3[default=A];}}enum E{A=1;}",
    ),
];

/// The first byte selects one of the types, or a Protobuf descriptor.
pub(super) fn run(input: &[u8]) -> bool {
    let Some((selector, bytes)) = input.split_first() else { return false };
    let ((schema_type, other), text) = match SCHEMAS.get(usize::from(selector % 4)) {
        Some(schema) => (*schema, String::from_utf8_lossy(bytes).into_owned()),
        None => (SCHEMAS[2], STANDARD.encode(bytes)),
    };
    bytes.len() <= INPUT_BYTES_MAX && exercise_schemas(schema_type, &text, other)
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    // message M { string a = 1 [(confluent.field_meta).doc = "d"]; }
    let descriptor = b"\x22\x16\x0a\x01M\x12\x11\x0a\x01a\x18\x01\x20\x01\x28\x09\x42\x06\x82\x44\x03\x0a\x01d\x62\x06proto3";
    let texts = SCHEMAS.iter().map(|(_, text)| text.as_bytes());
    texts.chain([&descriptor[..]]).zip(0..).map(|(bytes, selector)| seed(&[selector], bytes)).collect()
}
