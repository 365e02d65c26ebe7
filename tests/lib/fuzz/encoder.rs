//! The input of `ringlog produce`: JSON lines, and documents that are validated and encoded with a schema.

use super::schema::TYPES;
use ringlog_client::kafka::TopicPartition;
use ringlog_client::record_json::{from_json, to_json};
use ringlog_client::schema::Part;
use ringlog_schema::{decode_with_schema, encode_with_schema};

/// A larger document can reach the decoder's limit on depth.
const ROUND_TRIP_BRACKETS_MAX: usize = 20;

/// An index of [`TYPES`], a schema, and a document that fits.
const SAMPLES: [(u8, &str, &str); 10] = [
    (
        0,
        r#"{"type":"record","name":"a.R","fields":[{"name":"next","type":["null","R"]},{"name":"b","type":"bytes","default":"ÿ"},
{"name":"m","default":{},"type":{"type":"map","values":{"type":"enum","name":"E","symbols":["A","B"]}}}]}"#,
        r#"{"next":{"a.R":{"next":{"@type":"a.R"}}},"b":"AAE=","m":{"k":"B"}}"#,
    ),
    (
        0,
        r#"{"type":"array","items":["boolean","float",{"type":"long","logicalType":"timestamp-micros"},
{"type":"int","logicalType":"date"},{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4,"scale":1}]}"#,
        r#"[true,1.5,"NaN","2026-01-31T12:00:00.5Z","2026-01-31",{"F":-12.5},{"@type":"long","value":7}]"#,
    ),
    (
        0,
        r#"{"type":"array","items":[{"type":"string","logicalType":"uuid"},{"type":"int","logicalType":"time-millis"},
{"type":"bytes","logicalType":"big-decimal"},{"type":"fixed","name":"D","size":12,"logicalType":"duration"}]}"#,
        r#"["00000000-0000-0000-0000-000000000001","12:00:00.250",1.25e-3,{"months":1,"days":2,"milliseconds":3}]"#,
    ),
    (
        1,
        "syntax='proto3';import 'confluent/type/decimal.proto';
message M{map<bool,M> m=1;repeated sint64 n=2;oneof o{google.protobuf.Any a=3;
google.protobuf.Timestamp t=4;}confluent.type.Decimal d=5;}",
        r#"{"m":{"true":{"t":"2026-01-31T12:00:00Z"}},"n":[-1,"2"],"a":{"@type":"/M","d":1.50}}"#,
    ),
    (
        1,
        "message M{repeated group G=1{required E e=1;}extensions 2;}enum E{A=1;}extend M{optional float x=2;}",
        r#"{"g":[{"e":"A"},{"e":1}],"[x]":0.5}"#,
    ),
    (1, "message M{message N{optional bytes b_c=1;}map<int32,N> m=1;}", r#"{"@type":"M.N","bC":"AAE="}"#),
    (
        2,
        r##"{"$id":"s","$defs":{"a b":{"$anchor":"n","type":["integer"],"minimum":1,"exclusiveMaximum":9,"multipleOf":0.5}},
"properties":{"a":{"$ref":"#/$defs/a%20b"},"b":{"$ref":"#n"}},"additionalProperties":{"$ref":"#"},"required":["a"]}"##,
        r#"{"a":2.0,"b":3,"c":{"a":1e0}}"#,
    ),
    (
        2,
        r#"{"prefixItems":[{"const":{"a":[1]}}],"items":{"oneOf":[{"enum":[null,2]},{"type":"string","pattern":"^a+","maxLength":3}]},
"uniqueItems":true,"contains":{"type":"null"},"maxContains":1,"minItems":1}"#,
        r#"[{"a":[1.0]},null,2,"a\u00fc"]"#,
    ),
    (
        2,
        r#"{"patternProperties":{"^x":{"not":false}},"propertyNames":{"minLength":1},"dependencies":{"x":["y"],"y":{}}}"#,
        r#"{"x":1,"y":2}"#,
    ),
    (2, r#"{"if":{"maximum":1},"then":{"allOf":[true]},"else":{"anyOf":[{"exclusiveMinimum":2}]}}"#, "2.5"),
];

const LINES: [&str; 2] = [
    r#"{"partition":1,"timestamp_ms":2,"key_base64":"AAAAAAH/","value":{"a":1},"value_schema":{"id":3,"message":"M"}}"#,
    r#"{"key":7,"key_schema":{"guid":"00000000-0000-0000-0000-000000000001"},"value":"v",
"headers":[["n",null],["__value_schema_id",{"base64":"AQAAAAAAAAAAAAAAAAAAAAAA"}]]}"#,
];

/// The input is a JSON line. Or it is a byte that selects a sample, a schema, a zero byte and a document. An empty schema
/// stands for that of the sample.
pub(super) fn run(input: &[u8]) -> bool {
    let Some((selector, rest)) = input.split_first() else { return false };
    let rest = String::from_utf8_lossy(rest);
    let Some((schema, json)) = rest.split_once('\0') else { return run_line(input) };
    let (index, sample, _) = SAMPLES[usize::from(*selector) % SAMPLES.len()];
    let (schema_type, schema) = (TYPES[usize::from(index)], if schema.is_empty() { sample } else { schema });
    let encode = |json: &str| encode_with_schema(schema_type, schema, json);
    let decode = |payload: Vec<u8>| decode_with_schema(schema_type, schema, &payload);
    let Ok(payload) = encode(json) else { return false };
    // The JSON of a Protobuf message does not name its type.
    let is_default_type = schema_type != "PROTOBUF" || payload[0] == 0;
    let decoded = decode(payload);
    // Other schemas can have ambiguous message indexes or invalid defaults.
    if schema == sample
        && is_default_type
        && !decoded.as_ref().is_err_and(|error| error.contains("a decimal exceeds"))
        && json.matches(['{', '[']).count() <= ROUND_TRIP_BRACKETS_MAX
    {
        let decoded = decoded.expect("`consume` reads what `produce` writes");
        assert_eq!(encode(&decoded).and_then(decode), Ok(decoded));
    }
    true
}

fn run_line(input: &[u8]) -> bool {
    let Ok(line) = from_json(input) else { return false };
    std::hint::black_box(Part::BOTH.map(|part| part.has_schema_id(&line.record)));
    let printed = to_json(&TopicPartition::new("t", 0), &line.record).to_string();
    assert_eq!(from_json(printed.as_bytes()).map(|it| it.record), Ok(line.record));
    true
}

pub(super) fn seeds() -> impl Iterator<Item = Vec<u8>> {
    let documents = SAMPLES.into_iter().zip(0..).flat_map(|((_, schema, json), selector)| {
        [schema, ""].map(|schema| super::seed(&[selector], format!("{schema}\0{json}").as_bytes()))
    });
    documents.chain(LINES.map(Vec::from))
}
