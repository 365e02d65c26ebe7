//! Payloads and schemas that serializers rarely or never write. `tests/clients/test_schemas.py` has the usual ones.

use base64::prelude::*;
use prost_reflect::prost::encoding::encode_varint;

use crate::decode_with_schema;

fn avro(schema: &str, payload: &[u8]) -> Result<String, String> {
    decode_with_schema("AVRO", schema, payload)
}

/// Decodes the first message of a proto3 file.
fn protobuf(definitions: &str, message: &[u8]) -> Result<String, String> {
    decode_with_schema("PROTOBUF", &format!("syntax = 'proto3'; {definitions}"), &[&[0], message].concat())
}

fn long(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_varint(((number << 1) ^ (number >> 63)) as u64, &mut bytes);
    bytes
}

/// A length-delimited Protobuf field.
fn field(number: u8, contents: &[u8]) -> Vec<u8> {
    let mut bytes = vec![(number << 3) | 2];
    encode_varint(contents.len() as u64, &mut bytes);
    [&bytes, contents].concat()
}

#[track_caller]
fn assert_refused(result: Result<String, String>, cause: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(cause), "{error}");
}

#[test]
fn avro_logical_types_are_readable_and_exact() {
    for (base, logical, payload, json) in [
        ("int", "date", long(-1), r#""1969-12-31""#),
        ("int", "time-millis", long(3_600_001), r#""01:00:00.001""#),
        ("long", "time-micros", long(-1), "-1"),
        ("long", "timestamp-micros", long(-1), r#""1969-12-31T23:59:59.999999Z""#),
        ("long", "timestamp-millis", long(i64::MAX), "9223372036854775807"),
        ("long", "local-timestamp-nanos", long(1), r#""1970-01-01T00:00:00.000000001""#),
        ("long", "unknown", long(i64::MIN), "-9223372036854775808"),
        ("string", "uuid", vec![0], r#""""#),
        ("bytes", "decimal", vec![2, 0xfb], "-0.05"),
        ("bytes", "decimal", vec![18, 1, 0, 0, 0, 0, 0, 0, 0, 0], "184467440737095516.16"),
        ("bytes", "big-decimal", vec![6, 2, 0, 3], "0e2"),
        ("fixed", "decimal", vec![0; 12], "0.00"),
        ("fixed", "duration", [1, 0, 0, 0].repeat(3), r#"{"months":1,"days":1,"milliseconds":1}"#),
    ] {
        let attributes = r#""name":"F","size":12,"precision":25,"scale":2"#;
        let schema = format!(r#"{{"type":"{base}","logicalType":"{logical}",{attributes}}}"#);
        assert_eq!(avro(&schema, &payload).as_deref(), Ok(json), "{logical}");
    }
}

#[test]
fn avro_blocks_may_carry_their_size() {
    assert_eq!(avro(r#"{"type":"array","items":"int"}"#, &[3, 4, 2, 4, 2, 6, 0]).unwrap(), "[1,2,3]");
}

#[test]
fn an_invalid_avro_default_is_ignored() {
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"double","default":null}]}"#;
    assert_eq!(avro(schema, &f64::NAN.to_le_bytes()).unwrap(), r#"{"a":"NaN"}"#);
}

#[test]
fn avro_names_may_have_hyphens_and_any_letters() {
    let schema = r#"{"type":"record","name":"R","namespace":"my-db.2026","fields":[
        {"name":"größe","type":{"type":"enum","name":"E","symbols":["X-L"]}},{"name":"b","type":"my-db.2026.E"}]}"#;
    assert_eq!(avro(schema, &[0, 0]).unwrap(), r#"{"größe":"X-L","b":"X-L"}"#);
}

#[test]
fn a_protobuf_schema_may_be_a_descriptor() {
    let decode = |syntax: &[u8]| {
        let int32 = [&field(1, b"id")[..], &[24, 1, 40, 5]].concat();
        let file = [field(4, &[field(1, b"M"), field(2, &int32)].concat()), field(12, syntax)].concat();
        decode_with_schema("PROTOBUF", &BASE64_STANDARD.encode(file), &[0, 8, 7])
    };
    assert_eq!(decode(b"proto3").unwrap(), r#"{"id":7}"#);
    assert_refused(decode(b"proto4"), "unsupported syntax");
}

#[test]
fn avro_that_does_not_fit_its_schema_is_refused() {
    assert_refused(avro(r#""string""#, &long(i64::MAX)), "truncated");
    assert_refused(avro(r#""string""#, &long(-1)), "negative");
    assert_refused(avro(r#""int""#, &[2, 2]), "trailing bytes");
    assert_refused(avro(r#"["null","int"]"#, &[4]), "union index");
}

#[test]
fn avro_is_bounded() {
    assert_refused(avro(r#"{"type":"array","items":"null"}"#, &long(i64::MAX)), "larger than 1 MiB");
    let list = r#"{"type":"record","name":"R","fields":[{"name":"next","type":["R","null"]}]}"#;
    assert_refused(avro(list, &[0; 10_000]), "nested more than 100");
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":9999999999,"scale":9999999999}"#;
    assert_refused(avro(decimal, &[2, 1]), "a decimal exceeds");
    let nested = |depth| r#"{"type":"array","items":"#.repeat(depth) + r#""int""# + &"}".repeat(depth);
    assert_eq!(avro(&nested(127), &[0]).unwrap(), "[]");
    assert_refused(avro(&nested(10_000), &[0]), "nested more than 127");
}

#[test]
fn message_indexes_may_count_or_skip_generated_map_entries() {
    let decode = |map: &str, index: u8, payload: &[u8]| {
        let text = format!(
            "syntax = 'proto3'; message M {{ {map} message A {{ int32 a = 1; }} message B {{ int32 b = 2; }} }}"
        );
        decode_with_schema("PROTOBUF", &text, &[&[4, 0, 2 * index], payload].concat())
    };
    let map = "map<int32, bool> m = 1;";
    for entries in [0, 1] {
        assert_eq!(decode(map, entries, &[8, 7]).unwrap(), r#"{"a":7}"#);
        assert_eq!(decode(map, entries + 1, &[16, 7]).unwrap(), r#"{"b":7}"#);
    }
    assert_refused(decode(map, 1, &[]), "can mean M.A or M.B");
    assert_refused(decode(map, 3, &[]), "out of range");
    let written = "message E { option map_entry = true; int32 key = 1; bool value = 2; }";
    assert_eq!(decode(written, 1, &[]).unwrap(), r#"{"a":0}"#);
}

#[test]
fn a_declared_map_entry_is_a_map_only_if_it_has_that_shape() {
    let decode = |fields| {
        let text =
            format!("message M {{ repeated E m = 1; message E {{ option map_entry = true; {fields} }} }}");
        protobuf(&text, &field(1, &[16, 5])).unwrap()
    };
    assert_eq!(decode("int32 key = 1; int32 value = 2;"), r#"{"m":{"0":5}}"#);
    assert_eq!(decode("bytes key = 1; int32 value = 2;"), r#"{"m":[{"key":"","value":5}]}"#);
    assert_eq!(decode(""), r#"{"m":[{}]}"#);
}

#[test]
fn kafka_connect_schemas_need_no_references() {
    let text = "import 'confluent/type/decimal.proto';
        message Row { confluent.type.Decimal price = 1 [(confluent.field_meta) = { doc: 'net' }]; }";
    assert_eq!(protobuf(text, &field(1, &[10, 1, 125, 24, 2])).unwrap(), r#"{"price":1.25}"#);
}

#[test]
fn proto2_groups_extensions_and_aliases_are_decoded() {
    let text = "message M { optional group G = 1 { optional E e = 1; } extensions 2; } extend M { optional int32 x = 2; }
        enum E { option allow_alias = true; A = 1; B = 1; C = 2; }";
    let json = decode_with_schema("PROTOBUF", text, &[0, 11, 8, 2, 12, 16, 3]);
    assert_eq!(json.unwrap(), r#"{"g":{"e":"C"},"[x]":3}"#);
}

#[test]
fn any_is_unpacked_if_its_type_is_known() {
    let text = "message M { google.protobuf.Any a = 1; }";
    let wrap = |url: &[u8], inner: &[u8]| field(1, &[field(1, url), field(2, inner)].concat());
    let json = protobuf(text, &wrap(b"x/M", &wrap(b"x/Other", b"abc")));
    assert_eq!(json.unwrap(), r#"{"a":{"@type":"x/M","a":{"@type":"x/Other","value":"YWJj"}}}"#);
    let deep = (0..2_000).fold(Vec::new(), |inner, _| wrap(b"x/M", &inner));
    assert_refused(protobuf(text, &deep), "nested more than 100");
}

#[test]
fn protobuf_is_bounded() {
    let text = "message M { M next = 1; repeated M list = 2; }";
    let nested = |depth| (0..depth).fold(Vec::new(), |inner, _| field(1, &inner));
    assert!(protobuf(text, &nested(98)).is_ok());
    assert_refused(protobuf(text, &nested(2_000)), "nested more than 100");
    assert_refused(protobuf(text, &[27; 10_000]), "nested more than 100");
    assert_refused(protobuf(text, &field(2, &[]).repeat(400_000)), "more than 256 MiB");
    assert_refused(protobuf(&format!("package {};", "p".repeat(2_000)), &[]), "a name is longer");
    let wide = format!("package {}; {}", "p".repeat(1_000), "message M {}".repeat(9_000));
    assert_refused(protobuf(&wide, &[]), "qualified names exceed");
    assert_refused(protobuf("message M { map<int32, M> m = 1; }", &[8, 2, 18, 0]), "wrong wire type");
    let option =
        format!("option (o) = {{ {} {} }}; message M {{}}", "a {".repeat(10_000), "}".repeat(10_000));
    assert_eq!(protobuf(&option, &[]).unwrap(), "{}");
}

#[test]
fn json_becomes_one_line_and_keeps_its_numbers() {
    let json = decode_with_schema("JSON", "{}", b"{\n \"a \\\" \\\\\": [1.10, 36893488147419103232]\r\n}");
    assert_eq!(json.unwrap(), r#"{"a \" \\":[1.10,36893488147419103232]}"#);
    assert_refused(decode_with_schema("JSON", "{}", b"{"), "not JSON");
}
