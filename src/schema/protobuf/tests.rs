//! Protobuf: compatibility, validation, limits, and the conversions between source and descriptors.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{FileDescriptorProto, FileDescriptorSet};
use prost_reflect::{DescriptorPool, DynamicMessage};

use crate::Format::Protobuf;
use crate::tests::{assert_refused, first_path, parse, resolved, run_cases, with_references};
use crate::{Indexes, Schema, decode_with_schema, encode_with_schema, exercise_schemas, identity};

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
        ("enum E { A = 0; } enum F { A = 0; }", "the name A is used twice"),
        ("syntax = 'proto3'; message M { bool a_b = 1; bool aB = 2; }", "the same JSON name"),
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

#[test]
fn similar_names_are_accepted_and_stored_schemas_have_no_naming_rules() {
    let similar = "syntax = 'proto3'; message M { string user_name = 1; string username = 2; int32 id = 3; int32 _id = 4; }";
    assert!(exercise_schemas("PROTOBUF", similar, ""));
    let stored =
        "syntax = 'proto3'; message M { E a_b = 1; F aB = 2; } enum E { A = 0; } enum F { B = 0; A = 1; }";
    assert!(Schema::parse_stored(Protobuf, stored, &[]).unwrap().serialized().is_some());
    for (text, json, payload) in [
        (similar, r#"{"user_name":"","username":"a","id":0,"_id":7}"#, &[0, 18, 1, b'a', 32, 7][..]),
        (stored, r#"{"a_b":"A","aB":"A"}"#, &[0, 16, 1]),
    ] {
        assert_eq!(encode_with_schema("PROTOBUF", text, json).unwrap(), payload);
        assert_eq!(decode_with_schema("PROTOBUF", text, payload).unwrap(), json);
    }
}

#[test]
fn the_descriptor_of_an_edition_becomes_source_with_the_same_encoding() {
    let nested = |number: u32, contents: &[u8]| {
        let mut bytes = Vec::new();
        prost_reflect::prost::encoding::bytes::encode(number, &contents.to_vec(), &mut bytes);
        bytes
    };
    // A field is its label, its type and its encoded features.
    let edition = |file_features: &[u8], fields: &[(u8, u8, &[u8])]| {
        let fields = fields.iter().zip(1..).flat_map(|((label, kind, features), number)| {
            let type_name = if *kind == 11 { nested(6, b".M.B") } else { Vec::new() };
            let head = [nested(1, &[b'a' + number - 1]), vec![24, number, 32, *label, 40, *kind], type_name];
            nested(2, &[head.concat(), nested(8, &nested(21, features))].concat())
        });
        let message = [nested(1, b"M"), fields.collect(), nested(3, &nested(1, b"B"))].concat();
        let options = nested(8, &nested(50, file_features));
        STANDARD.encode([nested(4, &message), options, nested(12, b"editions"), vec![112, 232, 7]].concat())
    };
    for (posted, source) in [
        (
            edition(&[], &[(1, 5, &[]), (1, 5, &[8, 2]), (3, 5, &[]), (3, 5, &[24, 2])]),
            "syntax = 'proto3'; <optional int32 a = 1; int32 b = 2; repeated int32 c = 3; repeated int32 d = 4 [packed = false]; message B {}>",
        ),
        (
            edition(&[8, 2], &[(1, 5, &[]), (1, 5, &[8, 1])]),
            "syntax = 'proto3'; <int32 a = 1; optional int32 b = 2; message B {}>",
        ),
        (
            edition(&[], &[(1, 5, &[8, 3]), (1, 11, &[40, 2]), (3, 5, &[])]),
            "<required int32 a = 1; optional group B = 2 {} repeated int32 c = 3 [packed = true];>",
        ),
    ] {
        let source = source.replace('<', "message M {").replace('>', "}");
        assert_eq!(parse(Protobuf, &posted).normalized(), parse(Protobuf, &source).normalized());
    }
    assert_refused(Protobuf, &edition(&[40, 2], &[(1, 11, &[])]), "DELIMITED field a");
}

#[test]
fn a_generated_class_has_the_resolved_identity_of_its_source() {
    let order = |kind: &str, money: &str| {
        let text = format!("package a.b; import 'm.proto'; message M {{ optional {kind} m = 1; }}");
        resolved(&with_references(
            Protobuf,
            &text,
            &[("m.proto", &format!("package a; {money} message Money {{}}"))],
        ))
    };
    let (x, y) = ("option java_package = 'x';", "option go_package = 'y';");
    assert_eq!(order("Money", &format!("{x}{y}")), order(".a.Money", &format!("{y}{x}")));
    assert_ne!(order("Money", x), order("Money", y));

    let text = "syntax = 'proto3'; message Z { map<bool, bool> m = 1; message Y {} }";
    let [source, class] = [text, &descriptor(text).1].map(|it| parse(Protobuf, it));
    assert_eq!(resolved(&source), resolved(&class));
    assert_ne!(source.resolved_identity(Indexes::Equal), class.resolved_identity(Indexes::Equal));
}

#[test]
fn a_narrower_integer_is_a_warning() {
    let [wide, narrow] =
        ["int64", "int32"].map(|it| parse(Protobuf, &format!("message M {{ optional {it} a = 1; }}")));
    assert!(narrow.warnings(&wide)[0].starts_with("/M/a: the type changes from int64 to int32"));
    assert_eq!(wide.warnings(&narrow), [""; 0]);
}
