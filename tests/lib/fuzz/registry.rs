//! Schemas that are posted to the registry: parsing, normalization, descriptors and the compatibility check. Also its
//! requests and the records of its topic.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_registry::api::fuzz::exercise_history;
use ringlog_schema::exercise_schemas;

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

/// Descriptors of edition 2023, in Base64: one that becomes proto3, and one that needs proto2.
const EDITIONS: [&str; 2] = [
    "IioKAU0SDgoBYRgBIAEoBUIDqgEAEhAKAWIYAiABKAVCBaoBAggBGgMKAUJCBZIDAggCYghlZGl0aW9uc3DoBw==",
    "IkIKAU0SEAoBYRgBIAEoBUIFqgECCAMSFgoBYhgCIAEoCzIELk0uQkIFqgECKAISDgoBYxgDIAMoBUIDqgEAGgMKAUJCA5IDAGIIZWRpdGlvbnNw6Ac=",
];

/// As the first byte: records and requests.
const HISTORY: u8 = 4;

/// A space stands for a tab.
const HISTORIES: [&str; 4] = [
    r#"{"keytype":"SCHEMA","subject":"a","version":1} {"id":1,"schema":"\"int\"","deleted":false,"ts":1}
{"keytype":"CONFIG","subject":null} {"compatibilityLevel":"BACKWARD_TRANSITIVE"}
/subjects/a/versions?normalize=true {"schema":"\"long\"","metadata":{"properties":{"confluent:version":"2"}}}
{"keytype":"DELETE_SUBJECT","subject":"a"} {"version":1}
{"keytype":"CLEAR_SUBJECT","subject":"a"} {}"#,
    r#"{"keytype":"NOOP","subject":"__highest_id"} {"id":7}
/subjects/a/versions {"schemaType":"JSON","schema":"{}","ruleSet":{"domainRules":[{"name":"r"}]}}
/subjects/b/versions {"schemaType":"JSON","schema":"{\"$ref\":\"n\"}","references":[{"name":"n","subject":"a","version":-1}]}
/subjects/b/versions/latest
/subjects/b?permanent=true"#,
    r#"/contexts/.c/mode/a%2Fb?force=true&offset=0&limit=-1 {"mode":"IMPORT"}
/subjects/:.c:a%2Fb/versions {"schema":"\"int\"","id":9,"version":3,"guid":"00000000-0000-0000-0000-000000000001"}
{"keytype":"MODE","subject":":.c:a/b"}"#,
    r#"/config/a {"compatibility":"FULL","normalize":true,"compatibilityGroup":"k","defaultMetadata":{"sensitive":["k"]}}
/subjects/a/versions {"schema":"\"int\"","version":-1}
/subjects/a/versions {"metadata":{"properties":{"k":"v"}}}"#,
];

/// The first byte selects one of the types, a Protobuf descriptor, or [`HISTORY`].
pub(super) fn run(input: &[u8]) -> bool {
    let Some((selector, bytes)) = input.split_first() else { return false };
    if *selector == HISTORY {
        return exercise_history(&String::from_utf8_lossy(bytes));
    }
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
    let histories = HISTORIES.map(|lines| seed(&[HISTORY], lines.replace(' ', "\t").as_bytes()));
    texts
        .chain([&descriptor[..]])
        .zip(0..)
        .map(|(bytes, selector)| seed(&[selector], bytes))
        .chain(EDITIONS.map(|text| seed(&[3], &STANDARD.decode(text).expect("it is Base64"))))
        .chain(histories)
        .collect()
}
