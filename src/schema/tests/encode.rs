//! Round trips and refusals. `tests/clients/test_schemas.py` compares the bytes with those of Confluent's serializers.

use crate::{Format, Notation, Schema};

/// Encodes the text and decodes it again.
fn round_trip(schema_type: &str, schema: &str, text: &str) -> Result<String, String> {
    let id = r##"{"$ref":"#/$defs/a%20b","$defs":{"a b":{"type":"integer"}}}"##;
    let references = Vec::from_iter((schema_type == "JSON").then(|| ("id.json".into(), id.into())));
    let schema = Schema::parse_stored(Format::from_name(schema_type).unwrap(), schema, &references).unwrap();
    let (indexes, payload) = schema.encode(text, None)?;
    Ok(schema.decode(&[indexes, payload].concat(), Notation::Text).unwrap().0)
}

/// A line is a text that must survive, `TEXT -> DECODED`, or `TEXT !! PART OF THE ERROR`.
#[track_caller]
fn check(schema_type: &str, schema: &str, cases: &str) {
    for case in cases.lines().map(str::trim) {
        if let Some((text, cause)) = case.split_once(" !! ") {
            let result = round_trip(schema_type, schema, text);
            assert!(result.as_ref().is_err_and(|it| it.contains(cause)), "{schema}: {case}: {result:?}");
        } else {
            let (text, decoded) = case.split_once(" -> ").unwrap_or((case, case));
            assert_eq!(round_trip(schema_type, schema, text).as_deref(), Ok(decoded), "{schema}");
        }
    }
}

#[test]
fn avro_scalars_are_exact_or_refused() {
    for (base, logical, cases) in [
        ("int", "none", "-2147483648\n2147483648 !! 32-bit\n1.5 !! found 1.5\n\"1\" !! 32-bit"),
        ("float", "none", "0.1\n\"-Infinity\"\n1e39 !! 32-bit"),
        ("string", "none", "\"a\"\na b -> \"a b\"\n42 -> \"42\""),
        ("bytes", "none", "\"/w==\"\n\"?\" !! base64"),
        ("fixed", "none", "\"AAAAAAAAAAAAAAAA\"\n\"AA==\" !! 12 bytes"),
        ("string", "uuid", "\"00000000-0000-0000-0000-00000000000a\"\n\"a\" !! a UUID"),
        ("int", "date", "\"1969-12-31\"\n1 -> \"1970-01-02\"\n\"2026-02-30\" !! a date"),
        ("int", "time-millis", "\"01:00:00.001\"\n\"01:00:00.0001\" !! a time"),
        ("long", "timestamp-micros", "\"1969-12-31T23:59:59.999999Z\"\n\"+10000-01-01T00:00:00Z\""),
        (
            "long",
            "timestamp-millis",
            "9223372036854775807\n2026-01-01T01:00:00+01:00 -> \"2026-01-01T00:00:00Z\"",
        ),
        ("long", "local-timestamp-nanos", "\"1970-01-01T00:00:00.000000001\""),
        ("bytes", "decimal", "184467440737095516.16\n1.280 -> 1.28\n0.001 !! 2 of them\n1e23 !! 25 digits"),
        ("fixed", "decimal", "-0.05\n0.00\n1e999999999 !! a decimal"),
        ("bytes", "big-decimal", "1.500\n7e2\n\".-5\" !! a decimal"),
        ("fixed", "duration", "{\"months\":1,\"days\":2,\"milliseconds\":3}\n{} !! /months"),
    ] {
        let attributes = r#""name":"F","size":12,"precision":25,"scale":2"#;
        check("AVRO", &format!(r#"{{"type":"{base}","logicalType":"{logical}",{attributes}}}"#), cases);
    }
}

#[test]
fn the_branches_of_a_union_stay_apart() {
    let record =
        |name| format!(r#"{{"type":"record","name":"{name}","fields":[{{"name":"id","type":"int"}}]}}"#);
    let scalars =
        r#""null","int","long","float","double","bytes",{"type":"enum","name":"E","symbols":["A"]},"string""#;
    let cases = r#"[null,7,7.0,"A","NaN",{"@type":"a.Paid","id":1},{"@type":"a.Refunded","id":1}]
        [{"@type":"int","value":7},{"@type":"float","value":7.0},{"@type":"double","value":"NaN"}]
        [{"@type":"E","value":"A"},{"@type":"bytes","value":"AAAA"},"AAAA"]
        [{"string":"x"},{"a.Paid":{"id":1}}] -> ["x",{"@type":"a.Paid","id":1}]
        [{"id":1}] !! /0: both a.Paid and a.Refunded fit
        [{"id":"x"}] !! /0/id: expected a 32-bit integer
        [true] !! /0: expected long or"#;
    let (paid, refunded) = (record("a.Paid"), record("a.Refunded"));
    check("AVRO", &format!(r#"{{"type":"array","items":[{scalars},{paid},{refunded}]}}"#), cases);
    check("AVRO", &format!(r#"["null",{paid},"int","float"]"#), "{\"id\":1}\n1\n1.0");
    let with_date = r#"[{"type":"int","logicalType":"date"},{"type":"bytes","logicalType":"big-decimal"}]"#;
    check("AVRO", with_date, r#"{"@type":"bytes","value":20}"#);
    let with_map = format!(r#"[{paid},{{"type":"map","values":"int"}}]"#);
    check("AVRO", &with_map, "{}\n{\"id\":1}\n{\"@type\":\"a.Paid\",\"id\":1}");
}

#[test]
fn avro_fields_have_defaults_and_mistakes_are_named() {
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"id","type":"long"},{"name":"next","type":["null","R"]},
        {"name":"m","type":{"type":"map","values":"bytes"},"default":{"k":"\u00ff"}}]}"#;
    let cases = r#"{"id":1} -> {"id":1,"next":null,"m":{"k":"/w=="}}
        {"id":1,"next":{}} !! /next/id: this field is required
        {"di":1} !! /di: the schema has no such field
        {"id":1,"m":{"a/b":1}} !! /m/a~1b: expected a base64 string, found 1
        hello !! invalid JSON"#;
    check("AVRO", schema, cases);
}

#[test]
fn protobuf_accepts_what_decoding_prints() {
    let schema = "package p; import 'confluent/type/decimal.proto'; enum E { A = 1; }
        message M { optional uint64 big_id = 1; optional E e = 2; oneof o { bytes a = 3; float b = 4; }
            optional google.protobuf.Any any = 5; optional google.protobuf.Timestamp at = 6;
            optional confluent.type.Decimal price = 7; optional google.protobuf.Value v = 8; extensions 9; }
        extend M { optional int32 x = 9; }
        message N { map<bool, M> m = 1; repeated Inner list = 2; message Inner { required sint32 id = 1; } }";
    let cases = r#"{"big_id":18446744073709551615,"e":"A","b":"NaN","at":"2026-01-02T12:00:00Z","price":-1.250,"v":null}
        {"e":7,"any":{"@type":"x/p.M","any":{"@type":"x/Other","value":"YWJj"}},"[p.x]":3}
        {"any":{"@type":"x/google.protobuf.Duration","value":"1s"},"at":{"seconds":999999999999,"nanos":0}}
        {"bigId":"7","e":null} -> {"big_id":7}
        {"@type":"N","m":{"true":{}},"list":[{"id":-1}]} -> {"m":{"true":{}},"list":[{"id":-1}]}
        {"@type":"p.N.Inner","id":1} -> {"id":1}
        {"@type":"N","list":[{}]} !! /list/0/id: this field is required
        {"@type":"O"} !! no message O
        {"a":"","b":1} !! /b: it is in a oneof with a
        {"big_id":-1} !! /big_id: expected an unsigned 64-bit
        {"e":"B"} !! /e: expected one of A
        {"at":"noon"} !! /at: expected a google.protobuf.Timestamp
        {"c":1} !! /c: the schema has no such field"#;
    check("PROTOBUF", schema, cases);
}

#[test]
fn json_is_validated() {
    // A schema, a valid document, an invalid one, and a part of its error.
    let table = r##"{} | 1.10 | {"a": | invalid JSON
        {"type":["integer","null"]} | 1.0 | 1.5 | not of types
        {"enum":[{"a":[1]}]} | {"a":[1.0]} | {"a":[]} | one of
        {"const":null} | null | 0 | null was expected
        {"maximum":9007199254740992} | 9007199254740992 | 9007199254740993 | greater than the maximum
        {"minimum":1,"exclusiveMinimum":true} | 2 | 1 | minimum of 1
        {"exclusiveMaximum":1} | 0.9 | 1 | maximum of 1
        {"multipleOf":0.01} | 19.99 | 0.001 | a multiple
        {"maxLength":1} | "é" | "ab" | longer than 1
        {"pattern":"^[\\w-]\\d$"} | "-1" | "é1" | does not match
        {"items":[{}],"additionalItems":false} | [1] | [1,2] | /1:
        {"prefixItems":[{}],"items":{"type":"null"}} | [1,null] | [1,2] | /1:
        {"contains":{"const":1}} | [0,1] | [0] | valid under the given schema
        {"uniqueItems":true} | [1,"1",[1]] | [{"a":1},{"a":1.0}] | non-unique
        {"properties":{"a":{"required":["b"]}}} | {} | {"a":{}} | /a/b: this field is required
        {"patternProperties":{"^x":{}},"additionalProperties":false} | {"x1":1} | {"y":1} | /y:
        {"propertyNames":{"minLength":2}} | {"ab":1} | {"a":1} | /a:
        {"dependencies":{"a":["b"]}} | {"b":1} | {"a":1} | /b:
        {"anyOf":[{"type":"null"},{"required":["a"]}]} | null | {} | /a:
        {"oneOf":[{"minimum":1},{"minimum":2}]} | 1 | 2 | more than one
        {"allOf":[{"not":{"const":1}}]} | 2 | 1 | exclude
        {"if":{"required":["a"]},"else":{"required":["b"]}} | {"a":1} | {} | /b:
        {"items":{"$ref":"./id.json"}} | [1] | ["1"] | /0:
        {"items":{"$ref":"#n"},"$defs":{"x":{"$anchor":"n","type":"null"}}} | [null] | [1] | /0:
        {"allOf":[{"properties":{"a":{}}}],"unevaluatedProperties":false} | {"a":1} | {"b":1} | /b:
        {"pattern":"^(?!x)\\p{L}+$"} | "é" | "x" | does not match
        {"patternProperties":{"\\p{javaLowerCase}":false},"maxProperties":1} | {"A":1} | {"A":1,"B":1} | more than 1
        {"properties":{"a":{"type":"string","required":true}},"required":["a","a"]} | {"a":""} | {} | /a:
        {"pattern":"^[\\w-.]+$","maxItems":-1} | "a-b" | "a b" | does not match
        {"items":{"$ref":"other.json"}} | [] | [1] | not among its references"##;
    for row in table.lines() {
        let [schema, valid, invalid, cause] = row.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{row}")
        };
        check("JSON", schema, &format!("{valid}\n{invalid} !! {cause}"));
    }
}

#[test]
fn recursion_is_bounded() {
    check("JSON", r##"{"not":{"$ref":"#"}}"##, "1 !! circular");
    let record = |field| format!(r#"{{"type":"record","name":"R","fields":[{{"name":"r",{field}}}]}}"#);
    check("AVRO", &record(r#""type":"R","default":{}"#), "{} !! too complex");
    let nested = |depth, end| format!("{}{end}{}", r#"{"r":"#.repeat(depth), "}".repeat(depth));
    let cases = format!("{}\n{} !! nested more than 100", nested(100, "null"), nested(2_000, "null"));
    check("AVRO", &record(r#""type":["null","R"]"#), &cases);
    check("JSON", r##"{"properties":{"r":{"anyOf":[{"$ref":"#"}]}}}"##, &cases);
    check("PROTOBUF", "message M { optional M r = 1; }", &nested(98, "{}"));
}

#[test]
fn long_and_shared_chains_of_references_are_bounded() {
    let chain = |length: usize, keyword: &str, width: usize| {
        let link = |next| serde_json::json!({keyword: vec![serde_json::json!({"$ref": format!("#/list/{next}")}); width]});
        let list: Vec<_> = (1..=length).map(link).chain([serde_json::json!({"type": "null"})]).collect();
        serde_json::json!({"$ref": "#/list/0", "list": list}).to_string()
    };
    check("JSON", &chain(250, "allOf", 1), "null\n1 !! not of type");
    let tree = r##"{"oneOf":[{"type":"array","items":{"$ref":"#"}},{"type":"array","minItems":2,"items":{"$ref":"#"}}]}"##;
    let nested = |leaf| format!("{}{leaf}{}", "[".repeat(60), "]".repeat(60));
    check("JSON", tree, &format!("{}\n{} !! /0/0/0", nested(""), nested("1")));
    let after_diamond = chain(100, "allOf", 2).replacen(
        r##""$ref":"#/list/0""##,
        r##""allOf":[{"$ref":"#/list/0"},false]"##,
        1,
    );
    check("JSON", &after_diamond, "null !! the value");
    let wide = serde_json::json!({"items": {"anyOf": vec![serde_json::json!({"const": 1}); 20_000]}});
    check("JSON", &wide.to_string(), &format!("{:?} !! too complex", [1; 20_000]));
    check("JSON", &chain(20_000, "allOf", 1), "null !! too complex");
    for keyword in ["allOf", "anyOf"] {
        check("JSON", &chain(100, keyword, 2), "null\n1 !! the value");
    }
    check(
        "JSON",
        r#"{"pattern":"^(?=a)(a|aa)+\\1$"}"#,
        &format!(r#""{}!" !! "#, "a".repeat(100)).replace("!! ", "!! a"),
    );
}
