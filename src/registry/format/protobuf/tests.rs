//! Protobuf: compatibility, validation, limits, and the conversions between source and descriptors.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{FileDescriptorProto, FileDescriptorSet};
use prost_reflect::{DescriptorPool, DynamicMessage};
use ringlog_client::schema::decode_with_schema;

use crate::format::Format::Protobuf;
use crate::format::tests::{assert_refused, first_path, parse, run_cases, with_references};
use crate::format::{exercise_schemas, identity};

const PROTO3: &str = r#"syntax = "proto3"; package shop.v1;
    import "google/protobuf/timestamp.proto"; import "google/protobuf/descriptor.proto";
    option java_package = "com.shop"; option optimize_for = CODE_SIZE;
    message Order {
      option (rule) = { tags: ["b", "Müller \"\n"] inner < ratio: -0.1 > limits { key: "k" value: 1 } };
      message Item { State state = 1 [deprecated = true, json_name = "s"]; }
      google.protobuf.Timestamp created_at = 7;
      oneof payment { string card = 4; Item voucher = 2; }
      optional bytes note = 3;
      map<string, Item> line_items = 1;
      reserved 10 to max, 8; reserved "old";
    }
    message Rule { option (rule).inner.ratio = 2; option (rule).state = PAID;
      repeated string tags = 1; Rule inner = 2; float ratio = 3; map<string, int64> limits = 4; State state = 5; }
    enum State { option allow_alias = true; NEW = 0; PAID = 2; DONE = 2; LOST = -1 [deprecated = true]; }
    extend google.protobuf.MessageOptions { Rule rule = 5000; }
    service Shop { rpc Watch(Order) returns (stream Order.Item) { option deprecated = true; } }"#;

const PROTO2: &str = r#"message M {
      required string a = 1 [default = "\"ü"]; optional bytes b = 2 [default = "\0\xff\""];
      optional double c = 3 [default = 1e30]; optional float d = 4 [default = -inf];
      optional E e = 5 [default = B]; repeated int32 f = 6 [packed = true];
      message First {} repeated group Second = 9 { optional M m = 1; } message Third {}
      oneof o { group Fourth = 8 {} } extensions 100 to max; extend M { optional bool x = 100; }
      extensions 50 to 50 [verification = UNVERIFIED];
    } enum E { A = 2; B = 1; reserved 5 to max; }"#;

/// The descriptor that generated code would post, from the library's own compiler.
fn descriptor(text: &str) -> (DescriptorPool, String) {
    let file = protox::file::File::from_source("default", text).unwrap();
    let file = vec![FileDescriptorProto { source_code_info: None, ..file.into() }];
    let mut pool = DescriptorPool::global();
    pool.add_file_descriptor_set(FileDescriptorSet { file }).unwrap();
    let encoded = STANDARD.encode(pool.get_file_by_name("default").unwrap().encode_to_vec());
    (pool, encoded)
}

#[test]
fn compatibility_follows_the_specification() {
    run_cases(Protobuf, include_str!("cases.txt"), |text| {
        let text = text.strip_prefix('2').map_or(format!("syntax = 'proto3'; {text}"), str::to_owned);
        text.replace('<', "message M {").replace('>', "}").replace('(', "<").replace(')', ">")
    });
}

#[test]
fn source_and_descriptor_are_the_same_schema() {
    for text in [PROTO3, PROTO2] {
        let (pool, posted) = descriptor(text);
        let kind = pool.get_message_by_name("google.protobuf.FileDescriptorProto").unwrap();
        let decode = |text: &str| {
            DynamicMessage::decode(kind.clone(), &STANDARD.decode(text).unwrap()[..])
                .unwrap()
                .to_text_format()
        };
        for schema in [parse(Protobuf, text), parse(Protobuf, &posted)] {
            assert_eq!(identity(Protobuf, schema.text()), identity(Protobuf, text));
            assert_eq!(identity(Protobuf, &schema.normalized()), identity(Protobuf, text));
            assert_eq!(decode(&schema.serialized().unwrap()), decode(&posted));
        }
    }
    for (text, from, to) in [(PROTO3, "-0.1", "0.1"), (PROTO3, "com.", "org."), (PROTO2, "1e30", "1e31")] {
        assert_ne!(identity(Protobuf, text), identity(Protobuf, &text.replace(from, to)));
    }
}

#[test]
fn every_form_keeps_the_message_indexes() {
    let text = "syntax = 'proto3'; message Z { map<bool, bool> m = 1; message Y { bool y = 1; } message X {} } message A {}";
    let posted = descriptor(text).1;
    for (posted, index) in [(text, 0), (&posted, 1)] {
        let schema = parse(Protobuf, posted);
        let again = parse(Protobuf, &schema.serialized().unwrap());
        for form in [schema.text(), &schema.normalized(), again.text()] {
            assert_eq!(
                decode_with_schema("PROTOBUF", form, &[4, 0, index * 2, 8, 1]).unwrap(),
                r#"{"y":true}"#
            );
        }
    }
    assert_ne!(identity(Protobuf, text), identity(Protobuf, parse(Protobuf, &posted).text()));
}

#[test]
fn a_map_stays_after_the_nested_messages() {
    let text = "syntax = 'proto3'; message Z { message Y { bool y = 1; } message X { bool x = 1; } map<bool, bool> m = 1; }";
    let schema = parse(Protobuf, &descriptor(text).1);
    for form in [schema.text(), &schema.normalized()] {
        assert_eq!(decode_with_schema("PROTOBUF", form, &[4, 0, 2, 8, 1]).unwrap(), r#"{"x":true}"#);
    }
}

#[test]
fn confluents_layout_and_options_are_understood() {
    let written =
        "syntax = 'proto3'; package p; import 'confluent/meta.proto'; import 'google/type/date.proto';
        message M { map<string, google.type.Date> m = 1 [(confluent.field_meta).tags = 'PII']; }";
    let stored =
        "syntax = 'proto3'; package p; import 'google/type/date.proto'; import 'confluent/meta.proto';
        message M { repeated .p.M.MEntry m = 1 [json_name = 'm', (confluent.field_meta) = { tags: ['PII'] }];
        message MEntry { option map_entry = true; string key = 1; .google.type.Date value = 2; } }";
    let converted = parse(Protobuf, &parse(Protobuf, stored).serialized().unwrap());
    assert!(converted.text().contains(r#"(confluent.field_meta) = { tags: "PII" }"#));
    for text in [stored, converted.text()] {
        assert_eq!(identity(Protobuf, text), identity(Protobuf, written));
    }
}

#[test]
fn references_supply_types_and_options() {
    let text = "package p; import 'i.proto'; message M { optional Item item = 1 [(unit) = 'kg']; }";
    let item = "package p; import 'google/protobuf/descriptor.proto'; message Item { optional bool a = 1; }
        extend google.protobuf.FieldOptions { optional string unit = 5000; }";
    let old = with_references(Protobuf, text, &[("i.proto", item)]);
    let new =
        with_references(Protobuf, &old.serialized().unwrap(), &[("i.proto", &item.replace("bool", "bytes"))]);
    assert_eq!(identity(Protobuf, new.text()), identity(Protobuf, text));
    assert_eq!(
        new.incompatibilities(&old),
        ["/Item/a: field 1 is bytes in the reader and bool in the writer"]
    );
}

#[test]
fn well_known_files_can_be_registered() {
    let newer =
        parse(Protobuf, "package google.protobuf; message Empty { optional E e = 1; } enum E { A = 0; }");
    let file =
        FileDescriptorProto::decode(&STANDARD.decode(newer.serialized().unwrap()).unwrap()[..]).unwrap();
    assert_eq!(file.message_type[0].field[0].r#type().as_str_name(), "TYPE_ENUM");
    for name in ["google/protobuf/timestamp.proto", "google/protobuf/descriptor.proto"] {
        let file = DescriptorPool::global().get_file_by_name(name).unwrap();
        let schema = parse(Protobuf, &STANDARD.encode(file.encode_to_vec()));
        let order = with_references(Protobuf, PROTO3, &[(name, schema.text())]);
        assert_eq!(first_path(&order, &parse(Protobuf, PROTO3)), "ok");
    }
}

#[test]
fn invalid_schemas_are_refused() {
    for (text, cause) in [
        ("message M {\n optional int32 a }", "schema:2:"),
        ("abcd", "neither .proto source nor"),
        ("edition = '2023';", "editions are not supported"),
        ("import 'other.proto';", "the import other.proto is not found"),
        ("message M { optional N n = 1; }", "'N' is not defined"),
        ("message M { optional google.protobuf.Any a = 1; }", "needs an import of google/protobuf/any.proto"),
        ("message M { reserved 1 to 3; optional bool a = 3; }", "M: a has the reserved number 3"),
        ("message M { reserved 'a'; optional bool a = 3; }", "the name a is reserved"),
        ("enum E { A = 0; B = 0; }", "allow_alias"),
        ("syntax = 'proto3'; enum E { A = 1; }", "must be 0"),
    ] {
        assert_refused(Protobuf, text, cause);
    }
}

#[test]
fn nesting_and_expansion_are_limited() {
    let nested = |messages: usize, values: usize| {
        let option = format!("option (r) = {{ {} {} }};", "r <".repeat(values), ">".repeat(values));
        "message R { optional R r = 1; } extend google.protobuf.MessageOptions { optional R r = 5000; }"
            .to_owned()
            + &"message M {".repeat(messages)
            + &option
            + &"}".repeat(messages)
    };
    assert!(exercise_schemas("PROTOBUF", &nested(31, 31), ""));
    assert_refused(Protobuf, &nested(32, 1), "nest");
    assert_refused(Protobuf, &nested(1, 10_000), "nested more than 32");
    assert_refused(Protobuf, &format!("option {}a = 1;", "(r).".repeat(5_000)), "nested more than 32");
    assert_refused(Protobuf, &format!("extend {}a {{}}", "a . ".repeat(600)), "longer than 1024");
    let ranges = format!("message M {{ extensions {}1 [a = '{}']; }}", "1,".repeat(2000), "x".repeat(2000));
    assert_refused(Protobuf, &ranges, "options of extension ranges");
    assert!(decode_with_schema("PROTOBUF", &ranges, &[0]).unwrap_err().contains("extension ranges"));
    assert_refused(Protobuf, &"/* /* */".repeat(100), "a comment contains `/*`");
}

#[test]
fn long_strings_and_comments_fit_the_stack() {
    assert_refused(Protobuf, r"option go_package = '\é';", "escape");
    let long = "😀a".repeat(4_000);
    assert!(exercise_schemas("PROTOBUF", &format!("/*{long}*/ option go_package = '{long}'; //{long}"), ""));
}

#[test]
fn a_deep_descriptor_fits_the_stack() {
    for depth in [99, 5_000] {
        // `nested_type` within `message_type`.
        let bytes = std::iter::repeat_n(3, depth).chain([4]).fold(Vec::new(), |inner, number| {
            let mut outer = b"\x0a\x01M".to_vec();
            prost_reflect::prost::encoding::bytes::encode(number, &inner, &mut outer);
            outer
        });
        assert_refused(Protobuf, &STANDARD.encode(bytes), if depth == 99 { "nest" } else { "recursion" });
    }
}
