//! JSON to Avro: the inverse of decoding. A missing field gets its default.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};

use super::union::{Shape, is_preferred};
use super::{Avro, Field, Indexed, Kind, Logical, NANOS, Type};
use crate::input::{Effort, Fit, Json, Mismatch, Node};
use crate::output::{BYTES_MAX, DECIMAL_BYTES_MAX, DECIMAL_SCALE_MAX, TYPE};
use crate::wire::put_zigzag;

pub(crate) fn encode(avro: &Avro, json: &Json) -> Fit<Vec<u8>> {
    let root = &avro.types[avro.root];
    // Confluent's serializers omit the length of top-level bytes.
    if matches!(root, Type { kind: Kind::Bytes, logical: None, .. }) {
        return json.bytes();
    }
    let mut writer =
        Writer { types: &avro.types, out: Vec::new(), effort: Effort::default(), is_default: false };
    let result = writer.value(root, json);
    writer.effort.spend(0).and(result).map(|()| writer.out)
}

struct Writer<'a> {
    types: &'a [Type],
    out: Vec<u8>,
    effort: Effort,
    /// A default spells bytes as Latin-1 text, and selects the first branch that fits.
    is_default: bool,
}

impl Writer<'_> {
    fn value(&mut self, schema: &Type, json: &Json) -> Fit {
        if self.out.len() > BYTES_MAX {
            return Err(format!("the record would be larger than {} MiB", BYTES_MAX >> 20).into());
        }
        self.effort.enter(json)?;
        let result = match &schema.kind {
            Kind::Union(branches) => self.union(branches, json),
            Kind::Record(fields) => self.record(&schema.name, fields, json),
            Kind::Array(items) => self.array(&self.types[*items], json),
            Kind::Map(values) => self.map(&self.types[*values], json),
            _ => scalar(schema, json, self.is_default, &mut self.out),
        };
        self.effort.leave();
        result
    }

    fn record(&mut self, record: &str, fields: &Indexed<Field>, json: &Json) -> Fit {
        for (name, value) in json.object()? {
            let is_tag = name == TYPE && value.unquoted() == record;
            if !is_tag && fields.get(name).is_none() {
                return Err(Mismatch::unknown(name));
            }
        }
        fields.list.iter().try_for_each(|field| match json.get(&field.name) {
            Some(value) => self.value(&self.types[field.type_index], value).map_err(|it| it.at(&field.name)),
            None => self.default(field),
        })
    }

    /// A field without a default may be omitted if it can be null.
    fn default(&mut self, field: &Field) -> Fit {
        let text = field.attributes.get("default").map_or("null", String::as_str);
        self.effort.spend(text.len() / 8)?;
        let json = Json::parse(text)?;
        let was_default = std::mem::replace(&mut self.is_default, true);
        let result = self.value(&self.types[field.type_index], &json);
        self.is_default = was_default;
        result.map_err(|_| Mismatch::missing(&field.name))
    }

    fn array(&mut self, schema: &Type, json: &Json) -> Fit {
        let items = json.array()?;
        put_zigzag(items.len() as i64, &mut self.out);
        for (index, item) in items.iter().enumerate() {
            self.value(schema, item).map_err(|it| it.at(index))?;
        }
        self.out.extend((!items.is_empty()).then_some(0));
        Ok(())
    }

    fn map(&mut self, schema: &Type, json: &Json) -> Fit {
        let members = json.object()?;
        put_zigzag(members.len() as i64, &mut self.out);
        for (name, value) in members {
            put_bytes(name.as_bytes(), &mut self.out);
            self.value(schema, value).map_err(|it| it.at(name))?;
        }
        self.out.extend((!members.is_empty()).then_some(0));
        Ok(())
    }

    fn union(&mut self, branches: &[usize], json: &Json) -> Fit {
        self.effort.spend(branches.len())?;
        let types = self.types;
        let branches: Vec<_> = branches.iter().map(|it| &types[*it]).enumerate().collect();
        let Node::Object(members) = &json.node else { return self.unnamed_branch(branches, json) };
        let named = |name: &str| branches.iter().copied().find(|(_, it)| it.name == name);
        match members.get(TYPE).and_then(|name| named(name.unquoted())) {
            Some(branch @ (_, Type { kind: Kind::Record(_), .. })) => return self.branch(branch, json),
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
    fn unnamed_branch(&mut self, mut branches: Vec<(usize, &Type)>, json: &Json) -> Fit {
        let (shape, start) = (Shape::of_json(json), self.out.len());
        if !self.is_default {
            branches.sort_by_key(|(_, it)| (Shape::of_type(it) != shape, !is_preferred(it)));
        }
        let (mut record, mut mismatches) = (None, Vec::new());
        for &(index, schema) in &branches {
            match (self.branch((index, schema), json), record) {
                (Err(mismatch), _) if Shape::of_type(schema) == shape => mismatches.push(mismatch),
                (Err(_), _) => {}
                (Ok(()), Some(first)) => {
                    self.out.truncate(start);
                    let second = &schema.name;
                    return Err(format!(
                        r#"both {first} and {second} fit; add "{TYPE}": "{second}" to choose"#
                    )
                    .into());
                }
                (Ok(()), None) if matches!(schema.kind, Kind::Record(_)) && !self.is_default => {
                    record = Some(&schema.name);
                }
                (Ok(()), None) => return Ok(()),
            }
        }
        let names = || branches.iter().map(|(_, it)| it.name.as_str()).collect::<Vec<_>>().join(" or ");
        let closest = mismatches.into_iter().reduce(Mismatch::deeper);
        record.map(drop).ok_or_else(|| closest.unwrap_or_else(|| json.expected(names())))
    }

    fn branch(&mut self, (index, schema): (usize, &Type), json: &Json) -> Fit {
        let start = self.out.len();
        put_zigzag(index as i64, &mut self.out);
        self.value(schema, json).inspect_err(|_| self.out.truncate(start))
    }
}

fn scalar(schema: &Type, json: &Json, is_default: bool, out: &mut Vec<u8>) -> Fit {
    let bytes = || if is_default { latin_1(json) } else { binary(schema, json) };
    match &schema.kind {
        Kind::Null if json.text == "null" => {}
        Kind::Boolean => out.push(json.boolean()?.into()),
        Kind::Int | Kind::Long => put_zigzag(integer(schema, json)?, out),
        Kind::Float => out.extend(json.float::<f32>()?.to_le_bytes()),
        Kind::Double => out.extend(json.float::<f64>()?.to_le_bytes()),
        Kind::String
            if schema.logical.is_some()
                && !is_default
                && json.unquoted().parse::<uuid::fmt::Hyphenated>().is_err() =>
        {
            return Err(json.expected("a UUID"));
        }
        Kind::String => put_bytes(json.string()?.as_bytes(), out),
        Kind::Enum(Indexed { list, positions }, _) => {
            let index = json.string().ok().and_then(|name| positions.get(name).copied());
            let some = || list[..list.len().min(100)].join(", ");
            put_zigzag(index.ok_or_else(|| json.expected(format_args!("one of {}", some())))? as i64, out);
        }
        Kind::Fixed(size) => {
            let bytes = Some(bytes()?).filter(|bytes| bytes.len() == *size);
            out.extend(bytes.ok_or_else(|| json.expected(format_args!("{size} bytes")))?);
        }
        Kind::Bytes => put_bytes(&bytes()?, out),
        _ => return Err(json.expected(&schema.name)),
    }
    Ok(())
}

fn latin_1(json: &Json) -> Fit<Vec<u8>> {
    json.string()?.chars().map(|it| u8::try_from(it).map_err(|_| json.expected("bytes"))).collect()
}

/// The contents of a type that is based on `bytes` or `fixed`.
fn binary(schema: &Type, json: &Json) -> Fit<Vec<u8>> {
    let mut bytes = Vec::new();
    match schema.logical {
        Some(Logical::Decimal { precision, scale }) => return unscaled(&schema.kind, precision, scale, json),
        Some(Logical::BigDecimal) => {
            let (digits, scale) = json.decimal()?.into_bigint_and_exponent();
            put_bytes(&digits.to_signed_bytes_be(), &mut bytes);
            put_zigzag(scale, &mut bytes);
        }
        Some(Logical::Uuid) => {
            bytes.extend(
                uuid::Uuid::try_parse(json.string()?).map_err(|_| json.expected("a UUID"))?.as_bytes(),
            );
        }
        Some(Logical::Duration) => {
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
fn unscaled(kind: &Kind, precision: u64, scale: u64, json: &Json) -> Fit<Vec<u8>> {
    let number = json.decimal()?;
    let scaled = (scale <= DECIMAL_SCALE_MAX).then(|| number.with_scale(scale as i64));
    let scaled = scaled.filter(|it| *it == number && it.digits() <= precision);
    let unfit = || json.expected(format_args!("at most {precision} digits, {scale} of them after the point"));
    let bytes = scaled.ok_or_else(unfit)?.into_bigint_and_exponent().0.to_signed_bytes_be();
    let Kind::Fixed(size) = *kind else { return Ok(bytes) };
    let sign = if bytes[0] < 0x80 { 0 } else { 0xff };
    Ok([vec![sign; size.min(DECIMAL_BYTES_MAX).saturating_sub(bytes.len())], bytes].concat())
}

/// A plain integer, or a date or time as its number or in ISO 8601.
fn integer(schema: &Type, json: &Json) -> Fit<i64> {
    let (text, epoch) = (json.unquoted(), DateTime::UNIX_EPOCH.naive_utc());
    let is_long = matches!(schema.kind, Kind::Long);
    let (time, example) = match schema.logical {
        None => (None, if is_long { "a 64-bit integer" } else { "a 32-bit integer" }),
        Some(Logical::Date) => {
            (text.parse::<NaiveDate>().ok().map(NaiveDateTime::from), "a date like 2026-01-31")
        }
        Some(Logical::Time(_)) => {
            (text.parse::<NaiveTime>().ok().map(|it| epoch.date().and_time(it)), "a time like 12:00:00.000")
        }
        Some(Logical::Timestamp(_)) => (
            text.parse::<DateTime<chrono::Utc>>().ok().map(|it| it.naive_utc()),
            "a time like 2026-01-31T12:00:00.000Z",
        ),
        _ => (text.parse().ok(), "a time like 2026-01-31T12:00:00.000"),
    };
    let unit_ns = i128::from(match schema.logical {
        Some(Logical::Time(units) | Logical::Timestamp(units) | Logical::LocalTimestamp(units)) => {
            NANOS / units
        }
        _ => 86_400 * NANOS,
    });
    let units = time.map(|time| time - epoch).and_then(|since| {
        let ns = i128::from(since.num_seconds()) * i128::from(NANOS) + i128::from(since.subsec_nanos());
        i64::try_from(ns / unit_ns).ok().filter(|_| ns % unit_ns == 0)
    });
    let fits = |number: &i64| is_long || i32::try_from(*number).is_ok();
    json.text.parse().ok().or(units).filter(fits).ok_or_else(|| json.expected(example))
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_zigzag(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}
