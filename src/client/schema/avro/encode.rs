//! JSON to Avro: the inverse of decoding. A missing field gets its default.

use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, RecordField, RecordSchema, Schema, UuidSchema};
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};

use super::union::{Shape, branch_name, is_preferred};
use super::{Avro, DEFAULT, MICROS, MILLIS, NANOS};
use crate::schema::input::{Effort, Fit, Json, Mismatch, Node};
use crate::schema::json::{BYTES_MAX, DECIMAL_BYTES_MAX, DECIMAL_SCALE_MAX, TYPE};
use crate::schema::put_zigzag;

pub(in crate::schema) fn encode(avro: &Avro, json: &Json) -> Fit<Vec<u8>> {
    // Confluent's serializers omit the length of top-level bytes.
    if matches!(avro.root, Schema::Bytes) {
        return json.bytes();
    }
    let mut writer = Writer { avro, out: Vec::new(), effort: Effort::default(), is_default: false };
    let result = writer.value(&avro.root, json);
    writer.effort.spend(0).and(result).map(|()| writer.out)
}

struct Writer<'a> {
    avro: &'a Avro,
    out: Vec<u8>,
    effort: Effort,
    /// A default spells bytes as Latin-1 text, and selects the first branch that fits.
    is_default: bool,
}

impl Writer<'_> {
    fn value(&mut self, schema: &Schema, json: &Json) -> Fit {
        if self.out.len() > BYTES_MAX {
            return Err(format!("the record would be larger than {} MiB", BYTES_MAX >> 20).into());
        }
        self.effort.enter(json)?;
        let result = match self.avro.resolve(schema) {
            Schema::Union(union) => self.union(union.variants(), json),
            Schema::Record(record) => self.record(record, json),
            Schema::Array(array) => self.array(&array.items, json),
            Schema::Map(map) => self.map(&map.types, json),
            other => scalar(other, json, self.is_default, &mut self.out),
        };
        self.effort.leave();
        result
    }

    fn record(&mut self, record: &RecordSchema, json: &Json) -> Fit {
        for (name, value) in json.object()? {
            let is_tag = name == TYPE && value.unquoted() == record.name.as_ref();
            if !is_tag && !record.lookup.contains_key(name) {
                return Err(Mismatch::unknown(name));
            }
        }
        record.fields.iter().try_for_each(|field| match json.get(&field.name) {
            Some(value) => self.value(&field.schema, value).map_err(|it| it.at(&field.name)),
            None => self.default(field),
        })
    }

    /// A field without a default may be omitted if it can be null.
    fn default(&mut self, field: &RecordField) -> Fit {
        let text = field.custom_attributes.get(DEFAULT).and_then(|it| it.as_str()).unwrap_or("null");
        self.effort.spend(text.len() / 8)?;
        let json = Json::parse(text)?;
        let was_default = std::mem::replace(&mut self.is_default, true);
        let result = self.value(&field.schema, &json);
        self.is_default = was_default;
        result.map_err(|_| Mismatch::missing(&field.name))
    }

    fn array(&mut self, schema: &Schema, json: &Json) -> Fit {
        let items = json.array()?;
        put_zigzag(items.len() as i64, &mut self.out);
        for (index, item) in items.iter().enumerate() {
            self.value(schema, item).map_err(|it| it.at(index))?;
        }
        self.out.extend((!items.is_empty()).then_some(0));
        Ok(())
    }

    fn map(&mut self, schema: &Schema, json: &Json) -> Fit {
        let members = json.object()?;
        put_zigzag(members.len() as i64, &mut self.out);
        for (name, value) in members {
            put_bytes(name.as_bytes(), &mut self.out);
            self.value(schema, value).map_err(|it| it.at(name))?;
        }
        self.out.extend((!members.is_empty()).then_some(0));
        Ok(())
    }

    fn union(&mut self, branches: &[Schema], json: &Json) -> Fit {
        self.effort.spend(branches.len())?;
        let avro = self.avro;
        let branches: Vec<_> = branches.iter().map(|it| avro.resolve(it)).enumerate().collect();
        let Node::Object(members) = &json.node else { return self.unnamed_branch(branches, json) };
        let named = |name: &str| branches.iter().copied().find(|(_, it)| branch_name(it) == name);
        match members.get(TYPE).and_then(|name| named(name.unquoted())) {
            Some(branch @ (_, Schema::Record(_))) => return self.branch(branch, json),
            Some(branch) if members.len() == 2 => return json.member("value", |it| self.branch(branch, it)),
            _ => {}
        }
        // Avro's own JSON encoding is `{"string": "a"}`.
        let only = members.keys().next().filter(|_| members.len() == 1);
        let wrapped = only.and_then(|name| Some((name, named(name)?)));
        self.unnamed_branch(branches, json).or_else(|mismatch| {
            let (name, branch) = wrapped.ok_or(mismatch)?;
            json.member(name, |it| self.branch(branch, it))
        })
    }

    /// Writes nothing if it fails.
    fn unnamed_branch(&mut self, mut branches: Vec<(usize, &Schema)>, json: &Json) -> Fit {
        let (shape, start) = (Shape::of_json(json), self.out.len());
        if !self.is_default {
            branches.sort_by_key(|(_, it)| (Shape::of_schema(it) != shape, !is_preferred(it)));
        }
        let (mut record, mut mismatches) = (None, Vec::new());
        for &(index, schema) in &branches {
            match (self.branch((index, schema), json), record) {
                (Err(mismatch), _) if Shape::of_schema(schema) == shape => mismatches.push(mismatch),
                (Err(_), _) => {}
                (Ok(()), Some(first)) => {
                    self.out.truncate(start);
                    let second = branch_name(schema);
                    return Err(format!(
                        r#"both {first} and {second} fit; add "{TYPE}": "{second}" to choose"#
                    )
                    .into());
                }
                (Ok(()), None) if matches!(schema, Schema::Record(_)) && !self.is_default => {
                    record = Some(branch_name(schema));
                }
                (Ok(()), None) => return Ok(()),
            }
        }
        let names = || branches.iter().map(|(_, it)| branch_name(it)).collect::<Vec<_>>().join(" or ");
        let closest = mismatches.into_iter().reduce(Mismatch::deeper);
        record.map(drop).ok_or_else(|| closest.unwrap_or_else(|| json.expected(names())))
    }

    fn branch(&mut self, (index, schema): (usize, &Schema), json: &Json) -> Fit {
        let start = self.out.len();
        put_zigzag(index as i64, &mut self.out);
        self.value(schema, json).inspect_err(|_| self.out.truncate(start))
    }
}

fn scalar(schema: &Schema, json: &Json, is_default: bool, out: &mut Vec<u8>) -> Fit {
    let bytes = || if is_default { latin_1(json) } else { binary(schema, json) };
    match schema {
        Schema::Null if json.text == "null" => {}
        Schema::Null => return Err(json.expected("null")),
        Schema::Boolean => out.push(json.boolean()?.into()),
        Schema::Float => out.extend(json.float::<f32>()?.to_le_bytes()),
        Schema::Double => out.extend(json.float::<f64>()?.to_le_bytes()),
        Schema::Uuid(UuidSchema::String)
            if !is_default && json.unquoted().parse::<uuid::fmt::Hyphenated>().is_err() =>
        {
            return Err(json.expected("a UUID"));
        }
        Schema::String | Schema::Uuid(UuidSchema::String) => put_bytes(json.string()?.as_bytes(), out),
        Schema::Enum(values) => {
            let index = json.string().ok().and_then(|name| values.symbols.iter().position(|it| it == name));
            let some = || values.symbols[..values.symbols.len().min(100)].join(", ");
            put_zigzag(index.ok_or_else(|| json.expected(format_args!("one of {}", some())))? as i64, out);
        }
        Schema::Fixed(fixed)
        | Schema::Duration(fixed)
        | Schema::Uuid(UuidSchema::Fixed(fixed))
        | Schema::Decimal(DecimalSchema { inner: InnerDecimalSchema::Fixed(fixed), .. }) => {
            let bytes = Some(bytes()?).filter(|bytes| bytes.len() == fixed.size);
            out.extend(bytes.ok_or_else(|| json.expected(format_args!("{} bytes", fixed.size)))?);
        }
        Schema::Bytes | Schema::Uuid(_) | Schema::Decimal(_) | Schema::BigDecimal => {
            put_bytes(&bytes()?, out)
        }
        Schema::Ref { name } => return Err(format!("the type {name} is not defined").into()),
        _ => put_zigzag(integer(schema, json)?, out),
    }
    Ok(())
}

fn latin_1(json: &Json) -> Fit<Vec<u8>> {
    json.string()?.chars().map(|it| u8::try_from(it).map_err(|_| json.expected("bytes"))).collect()
}

/// The contents of a type that is based on `bytes` or `fixed`.
fn binary(schema: &Schema, json: &Json) -> Fit<Vec<u8>> {
    let mut bytes = Vec::new();
    match schema {
        Schema::Decimal(decimal) => return unscaled(decimal, json),
        Schema::BigDecimal => {
            let (digits, scale) = json.decimal()?.into_bigint_and_exponent();
            put_bytes(&digits.to_signed_bytes_be(), &mut bytes);
            put_zigzag(scale, &mut bytes);
        }
        Schema::Uuid(UuidSchema::Fixed(_)) => {
            bytes.extend(
                uuid::Uuid::try_parse(json.string()?).map_err(|_| json.expected("a UUID"))?.as_bytes(),
            );
        }
        Schema::Duration(_) => {
            let count =
                |it: &Json| it.text.parse::<u32>().map_err(|_| it.expected("an unsigned 32-bit integer"));
            for unit in ["months", "days", "milliseconds"] {
                bytes.extend(json.member(unit, count)?.to_le_bytes());
            }
        }
        _ => return json.bytes(),
    }
    Ok(bytes)
}

/// Never rounds.
fn unscaled(DecimalSchema { precision, scale, inner }: &DecimalSchema, json: &Json) -> Fit<Vec<u8>> {
    let number = json.decimal()?;
    let scaled = (*scale as u64 <= DECIMAL_SCALE_MAX).then(|| number.with_scale(*scale as i64));
    let scaled = scaled.filter(|it| *it == number && it.digits() <= usize::from(*precision) as u64);
    let unfit = || json.expected(format_args!("at most {precision} digits, {scale} of them after the point"));
    let bytes = scaled.ok_or_else(unfit)?.into_bigint_and_exponent().0.to_signed_bytes_be();
    let InnerDecimalSchema::Fixed(fixed) = inner else { return Ok(bytes) };
    let sign = if bytes[0] < 0x80 { 0 } else { 0xff };
    Ok([vec![sign; fixed.size.min(DECIMAL_BYTES_MAX).saturating_sub(bytes.len())], bytes].concat())
}

/// A plain integer, or a date or time as its number or in ISO 8601.
fn integer(schema: &Schema, json: &Json) -> Fit<i64> {
    let (text, epoch) = (json.unquoted(), DateTime::UNIX_EPOCH.naive_utc());
    let (time, example) = match schema {
        Schema::Int => (None, "a 32-bit integer"),
        Schema::Long => (None, "a 64-bit integer"),
        Schema::Date => (text.parse::<NaiveDate>().ok().map(NaiveDateTime::from), "a date like 2026-01-31"),
        Schema::TimeMillis | Schema::TimeMicros => {
            (text.parse::<NaiveTime>().ok().map(|it| epoch.date().and_time(it)), "a time like 12:00:00.000")
        }
        Schema::TimestampMillis | Schema::TimestampMicros | Schema::TimestampNanos => (
            text.parse::<DateTime<chrono::Utc>>().ok().map(|it| it.naive_utc()),
            "a time like 2026-01-31T12:00:00.000Z",
        ),
        _ => (text.parse().ok(), "a time like 2026-01-31T12:00:00.000"),
    };
    let unit_ns = i128::from(match schema {
        Schema::Date => 86_400 * NANOS,
        Schema::TimeMillis | Schema::TimestampMillis | Schema::LocalTimestampMillis => NANOS / MILLIS,
        Schema::TimeMicros | Schema::TimestampMicros | Schema::LocalTimestampMicros => NANOS / MICROS,
        _ => 1,
    });
    let units = time.map(|time| time - epoch).and_then(|since| {
        let ns = i128::from(since.num_seconds()) * i128::from(NANOS) + i128::from(since.subsec_nanos());
        i64::try_from(ns / unit_ns).ok().filter(|_| ns % unit_ns == 0)
    });
    let fits = |number: &i64| branch_name(schema) == "long" || i32::try_from(*number).is_ok();
    json.text.parse().ok().or(units).filter(fits).ok_or_else(|| json.expected(example))
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_zigzag(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}
