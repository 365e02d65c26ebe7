//! Schemas from a registry, and the payloads that are decoded with them.

use ringlog_schema::decode_with_schema;

/// As the first byte: the rest is an input of `encoder`.
const ENCODER: u8 = 3;

pub(super) const TYPES: [&str; 3] = ["AVRO", "PROTOBUF", "JSON"];

/// The input is a byte that selects the type, the schema, a zero byte, and the payload.
pub(super) fn run(input: &[u8]) -> bool {
    let Some((selector, rest)) = input.split_first() else { return false };
    if *selector == ENCODER {
        return super::encoder::run(rest);
    }
    let Some(end) = rest.iter().position(|byte| *byte == 0) else { return false };
    let (schema_type, text) =
        (TYPES[usize::from(*selector) % TYPES.len()], String::from_utf8_lossy(&rest[..end]));
    let Ok(json) = decode_with_schema(schema_type, &text, &rest[end + 1..]) else { return false };
    assert_eq!(decode_with_schema("JSON", "", json.as_bytes()), Ok(json), "the result is compact JSON");
    true
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let record = r#"{"type":"record","name":"a.R","fields":[{"name":"next","type":["null","R"]},
        {"name":"m","type":{"type":"map","values":{"type":"enum","name":"E","symbols":["A","B"]}}}]}"#;
    let logical = r#"{"type":"array","items":["float",{"type":"long","logicalType":"timestamp-micros"},
        {"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4,"scale":1}]}"#;
    let proto3 = "syntax='proto3';message M{map<string,M> m=1;repeated sint64 n=2;
        oneof o{google.protobuf.Any a=3;google.protobuf.Timestamp t=4;}}";
    let proto2 =
        "message M{repeated group G=1{optional E e=1;}extensions 2;}enum E{A=1;}extend M{optional bool x=2;}";
    let seeds: [(u8, &str, &[u8]); 6] = [
        (0, record, b"\x02\0\0\x02\x02k\x02\0"),
        (0, logical, b"\x06\0abcd\x02\xff\x7f\x04\xff\x01\0"),
        (0, r#""string""#, b"\x20sixteen letters."),
        (1, proto3, b"\0\x0a\x09\x0a\x01k\x12\x04\x22\x02\x08\x01\x12\x02\x01\x02\x1a\x04\x0a\x02/M"),
        (1, proto2, b"\x02\0\x0b\x08\x01\x0c\x10\x01"),
        (2, "{}", br#"{"a": [1.50, "some \" text"]}"#),
    ];
    let decoded =
        seeds.map(|(selector, schema, payload)| [&[selector], schema.as_bytes(), &[0], payload].concat());
    decoded.into_iter().chain(super::encoder::seeds().map(|input| super::seed(&[ENCODER], &input))).collect()
}
