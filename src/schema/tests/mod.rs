//! What the formats share: limits, and the runner of the tables in `cases.txt`.

mod decode;
mod encode;

use super::*;

impl Schema {
    pub(crate) fn incompatibilities(&self, writer: &Schema) -> Vec<String> {
        self.compare(writer, &mut 0)
    }
}

pub(crate) fn resolved(schema: &Schema) -> String {
    schema.resolved_identity(Indexes::Any).unwrap()
}

pub(crate) fn parse(format: Format, text: &str) -> Schema {
    Schema::parse(format, text, &[]).unwrap_or_else(|error| panic!("{error}: {text:.300}"))
}

pub(crate) fn with_references(format: Format, text: &str, references: &[(&str, &str)]) -> Schema {
    let references: Vec<_> =
        references.iter().map(|(name, text)| (name.to_string(), text.to_string())).collect();
    Schema::parse(format, text, &references).unwrap()
}

pub(crate) fn assert_refused(format: Format, text: &str, cause: &str) {
    let error = Schema::parse(format, text, &[]).err().unwrap_or_default();
    assert!(error.contains(cause), "{error:?} for {text:.300}");
}

/// The path of the first reason, or `ok`.
pub(crate) fn first_path(reader: &Schema, writer: &Schema) -> String {
    reader.incompatibilities(writer).first().map_or("ok", |it| it.split_once(": ").unwrap().0).to_owned()
}

/// A row is `old | new | backward | forward`, where a result is that of [`first_path`].
pub(crate) fn run_cases(format: Format, table: &str, expand: fn(&str) -> String) {
    let mut wrong = Vec::new();
    for row in table.lines().filter(|row| !row.is_empty() && !row.starts_with('#')) {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let [old, new] = [0, 1].map(|at| parse(format, &expand(cells[at])));
        if [first_path(&new, &old), first_path(&old, &new)] != cells[2..] {
            wrong.push(format!("{row}\n{:?} {:?}", new.incompatibilities(&old), old.incompatibilities(&new)));
        }
        assert!(exercise_schemas(format.name(), new.text(), ""));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn sizes_and_references_are_limited() {
    for format in [Format::Avro, Format::Protobuf, Format::Json] {
        assert_refused(format, " ", "empty");
        assert_refused(format, &"x".repeat(SCHEMA_BYTES_MAX + 1), "larger than 1048576");
        let error = |count, bytes| {
            Schema::parse(format, "{}", &vec![("r".to_owned(), " ".repeat(bytes)); count]).unwrap_err()
        };
        assert!(error(REFERENCES_MAX + 1, 1).contains("more than 250"));
        assert!(error(4, SCHEMA_BYTES_MAX).contains("with its references is larger"));
    }
}

#[test]
fn the_deepest_json_fits_the_stack() {
    for (format, leaf) in [(Format::Avro, "\"int\""), (Format::Json, "false")] {
        let nested = |depth| r#"{"type":"array","items":"#.repeat(depth) + leaf + &"}".repeat(depth);
        assert!(exercise_schemas(format.name(), &nested(DEPTH_MAX), ""));
        assert_refused(format, &nested(DEPTH_MAX + 1), "nested more than 100");
        assert_eq!(identity(format, &nested(10_000)), nested(10_000));
    }
}

#[test]
fn different_formats_are_incompatible() {
    let [avro, json] = [Format::Avro, Format::Json].map(|format| parse(format, r#"{"type":"string"}"#));
    assert_eq!(first_path(&avro, &json), "/");
}
