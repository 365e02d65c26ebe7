//! Avro to JSON. `apache-avro` parses the schema. The payload is converted here in one pass, because the library's
//! values lose the scale of decimals and the order of maps, and its limits are global.

mod encode;
mod names;
mod union;

use std::collections::HashMap;

use apache_avro::schema::{InnerDecimalSchema, Name, RecordSchema, Schema, UnionSchema, UuidSchema};
use chrono::{DateTime, NaiveTime, SecondsFormat};
use serde_json::{Value, json};

use super::json::{TYPE, Writer};
use super::{Notation, Source, check_name_length, take, unsigned, zigzag};
pub(super) use encode::encode;
use union::{Shapes, branch_name};

/// The attributes that affect decoding. The parser would refuse an invalid default, which registries accept.
const ATTRIBUTES: [&str; 11] = [
    "type",
    "name",
    "namespace",
    "fields",
    "symbols",
    "items",
    "values",
    "size",
    "logicalType",
    "precision",
    "scale",
];

/// The attribute that carries a default past the parser, as JSON text.
const DEFAULT: &str = "default_json";

/// The limit for the sum of the depths of all JSON values. The parser copies a type for each record around it.
const COMPLEXITY_MAX: usize = 2_000_000;

const MILLIS: i64 = 1_000;
const MICROS: i64 = 1_000_000;
const NANOS: i64 = 1_000_000_000;

#[derive(Debug)]
pub struct Avro {
    root: Schema,
    /// The definitions of all named types. Elsewhere they appear only as references.
    named: HashMap<Name, Schema>,
}

impl Avro {
    /// The definition of a reference, if it has one.
    fn resolve<'a>(&'a self, schema: &'a Schema) -> &'a Schema {
        if let Schema::Ref { name } = schema { self.named.get(name).unwrap_or(schema) } else { schema }
    }
}

pub fn compile(source: &Source) -> Result<Avro, String> {
    names::accept_all();
    // As fields of one record, the schemas are parsed in order and can use any earlier type.
    let (mut fields, mut complexity) = (Vec::new(), 0);
    for text in source.references.iter().map(|(_, text)| text).chain([&source.text]) {
        let mut schema: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        strip(&mut schema, 1, &mut complexity)?;
        fields.push(json!({ "name": format!("f{}", fields.len()), "type": schema }));
    }
    let all = Schema::parse(json!({ "type": "record", "name": "__schemas", "fields": fields }));
    let mut avro = Avro { root: Schema::Null, named: HashMap::new() };
    if let Schema::Record(all) = all.map_err(|error| error.to_string())? {
        for field in all.fields {
            avro.root = field.schema;
            extract_named(&mut avro.root, &mut avro.named)?;
        }
    }
    Ok(avro)
}

fn strip(schema: &mut Value, depth: usize, complexity: &mut usize) -> Result<(), String> {
    *complexity += depth;
    if *complexity > COMPLEXITY_MAX {
        return Err(format!("its size times its depth exceeds {COMPLEXITY_MAX}"));
    }
    let strip_child = |child: &mut Value| strip(child, depth + 1, complexity);
    match schema {
        Value::Object(attributes) => {
            // An error is a record, but the parser does not know it.
            if attributes.contains_key("fields") && attributes.get("type").is_some_and(|it| it == "error") {
                attributes["type"] = "record".into();
            }
            let default = attributes.get("default").map(Value::to_string);
            attributes.retain(|name, value| ATTRIBUTES.contains(&name.as_str()) && !value.is_null());
            attributes.values_mut().try_for_each(strip_child)?;
            attributes.extend(default.map(|text| (DEFAULT.to_owned(), text.into())));
            Ok(())
        }
        Value::Array(items) => items.iter_mut().try_for_each(strip_child),
        Value::String(name) => check_name_length(name.len()),
        _ => Ok(()),
    }
}

/// Moves the definitions of named types to `named`, and leaves references.
fn extract_named(schema: &mut Schema, named: &mut HashMap<Name, Schema>) -> Result<(), String> {
    match schema {
        Schema::Ref { .. } => return Ok(()),
        Schema::Array(array) => extract_named(&mut array.items, named)?,
        Schema::Map(map) => extract_named(&mut map.types, named)?,
        Schema::Record(record) => {
            record.fields.iter_mut().try_for_each(|field| extract_named(&mut field.schema, named))?;
        }
        Schema::Union(union) => {
            let mut variants = union.variants().to_vec();
            variants.iter_mut().try_for_each(|variant| extract_named(variant, named))?;
            *union = UnionSchema::new(variants).map_err(|error| error.to_string())?;
        }
        _ => {}
    }
    if let Some(name) = schema.name().cloned() {
        named.insert(name.clone(), std::mem::replace(schema, Schema::Ref { name }));
    }
    Ok(())
}

pub(super) fn decode(avro: &Avro, payload: &[u8], notation: Notation) -> Result<String, String> {
    let mut reader =
        Reader { avro, notation, unions: HashMap::new(), input: payload, out: Writer::for_payload(payload) };
    match &avro.root {
        // Confluent's serializers omit the length of top-level bytes.
        Schema::Bytes => reader.out.bytes(std::mem::take(&mut reader.input))?,
        root => reader.value(root)?,
    }
    if reader.input.is_empty() {
        Ok(reader.out.finish())
    } else {
        Err("the data has trailing bytes".to_owned())
    }
}

/// Every value writes something and every recursive type opens an object, so the writer bounds time and stack.
struct Reader<'a> {
    avro: &'a Avro,
    notation: Notation,
    /// By address. Counting for each value would take quadratic time.
    unions: HashMap<*const UnionSchema, Shapes>,
    input: &'a [u8],
    out: Writer,
}

impl Reader<'_> {
    fn value(&mut self, schema: &Schema) -> Result<(), String> {
        match self.avro.resolve(schema) {
            Schema::Ref { name } => Err(format!("the type {name} is not defined")),
            Schema::Union(union) => self.union(union),
            Schema::Record(record) => {
                self.out.open("{")?;
                self.fields(record)?;
                self.out.close("}")
            }
            Schema::Array(array) => self.blocks(&array.items, false),
            Schema::Map(map) => self.blocks(&map.types, true),
            other => scalar(other, self.notation, &mut self.input, &mut self.out),
        }
    }

    fn fields(&mut self, record: &RecordSchema) -> Result<(), String> {
        record.fields.iter().try_for_each(|it| self.out.key(&it.name).and_then(|()| self.value(&it.schema)))
    }

    fn union(&mut self, union: &UnionSchema) -> Result<(), String> {
        let (avro, branches) = (self.avro, union.variants());
        let branch =
            avro.resolve(branches.get(unsigned(&mut self.input)?).ok_or("a union index is out of range")?);
        let count = || Shapes::count(branches.iter().map(|it| avro.resolve(it)));
        if matches!(branches, [Schema::Null, _] | [_, Schema::Null])
            || !self.unions.entry(union).or_insert_with(count).is_ambiguous(branch, self.input)
        {
            return self.value(branch);
        }
        self.out.open("{")?;
        self.out.key(TYPE)?;
        self.out.string(branch_name(branch))?;
        match branch {
            Schema::Record(record) => self.fields(record)?,
            _ => self.out.key("value").and_then(|()| self.value(branch))?,
        }
        self.out.close("}")
    }

    fn blocks(&mut self, items: &Schema, is_map: bool) -> Result<(), String> {
        self.out.open(if is_map { "{" } else { "[" })?;
        loop {
            let count = zigzag(&mut self.input)?;
            if count == 0 {
                return self.out.close(if is_map { "}" } else { "]" });
            }
            if count < 0 {
                let _block_bytes = zigzag(&mut self.input)?;
            }
            for _ in 0..count.unsigned_abs() {
                if is_map {
                    self.out.key(string(&mut self.input)?)?;
                }
                self.value(items)?;
            }
        }
    }
}

fn scalar(schema: &Schema, notation: Notation, input: &mut &[u8], out: &mut Writer) -> Result<(), String> {
    match schema {
        Schema::Null => out.raw("null"),
        Schema::Boolean => match array(input)? {
            [byte @ (0 | 1)] => out.value(&(byte == 1)),
            _ => Err("a boolean is neither 0 nor 1".to_owned()),
        },
        Schema::Float => out.float(f32::from_le_bytes(array(input)?)),
        Schema::Double => out.float(f64::from_le_bytes(array(input)?)),
        Schema::String | Schema::Uuid(UuidSchema::String) => out.string(string(input)?),
        Schema::Bytes | Schema::Uuid(UuidSchema::Bytes) => out.bytes(bytes(input)?),
        Schema::Uuid(UuidSchema::Fixed(_)) => out.string(&uuid::Uuid::from_bytes(array(input)?).to_string()),
        Schema::Fixed(fixed) => out.bytes(take(input, fixed.size)?),
        Schema::Enum(values) => {
            out.string(values.symbols.get(unsigned(input)?).ok_or("an enum index is out of range")?)
        }
        Schema::Decimal(decimal) => {
            let unscaled = match &decimal.inner {
                InnerDecimalSchema::Bytes => bytes(input)?,
                InnerDecimalSchema::Fixed(fixed) => take(input, fixed.size)?,
            };
            out.decimal(unscaled, decimal.scale.try_into().unwrap_or(i64::MAX))
        }
        Schema::BigDecimal => {
            let inner = &mut bytes(input)?;
            out.decimal(bytes(inner)?, zigzag(inner)?)
        }
        Schema::Duration(_) => {
            let [months, days, ms] = [array(input)?, array(input)?, array(input)?].map(u32::from_le_bytes);
            out.raw(&format!(r#"{{"months":{months},"days":{days},"milliseconds":{ms}}}"#))
        }
        _ if notation == Notation::Number => out.value(&zigzag(input)?),
        _ => {
            let number = zigzag(input)?;
            match iso_8601(schema, number) {
                Some(text) => out.string(&text),
                None => out.value(&number),
            }
        }
    }
}

/// Returns `None` for a plain integer, and for a date or time that is out of range.
fn iso_8601(schema: &Schema, number: i64) -> Option<String> {
    let nanos = |per_second: i64| (number.rem_euclid(per_second) * (NANOS / per_second)) as u32;
    let instant =
        |per_second: i64| DateTime::from_timestamp(number.div_euclid(per_second), nanos(per_second));
    let utc = |per_second| Some(instant(per_second)?.to_rfc3339_opts(SecondsFormat::AutoSi, true));
    let local = |per_second| Some(utc(per_second)?.trim_end_matches('Z').to_owned());
    let time = |per_second: i64| {
        let seconds = number.div_euclid(per_second).try_into().ok()?;
        Some(NaiveTime::from_num_seconds_from_midnight_opt(seconds, nanos(per_second))?.to_string())
    };
    match schema {
        Schema::Date => {
            Some(DateTime::from_timestamp(number.checked_mul(86_400)?, 0)?.date_naive().to_string())
        }
        Schema::TimeMillis => time(MILLIS),
        Schema::TimeMicros => time(MICROS),
        Schema::TimestampMillis => utc(MILLIS),
        Schema::TimestampMicros => utc(MICROS),
        Schema::TimestampNanos => utc(NANOS),
        Schema::LocalTimestampMillis => local(MILLIS),
        Schema::LocalTimestampMicros => local(MICROS),
        Schema::LocalTimestampNanos => local(NANOS),
        _ => None,
    }
}

fn array<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], String> {
    take(input, N).map(|bytes| bytes.try_into().expect("N bytes were taken"))
}

fn bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], String> {
    let length = unsigned(input)?;
    take(input, length)
}

fn string<'a>(input: &mut &'a [u8]) -> Result<&'a str, String> {
    str::from_utf8(bytes(input)?).map_err(|_| "a string is not UTF-8".to_owned())
}
