//! Avro to JSON, in one pass.

use std::collections::HashMap;

use chrono::{DateTime, NaiveTime, SecondsFormat};

use super::union::Shapes;
use super::{Avro, Field, Kind, Logical, NANOS, Type};
use crate::Notation;
use crate::output::{TYPE, Writer};
use crate::wire::{take, unsigned, zigzag};

pub(crate) fn decode(avro: &Avro, payload: &[u8], notation: Notation) -> Result<String, String> {
    let mut reader =
        Reader { avro, notation, unions: HashMap::new(), input: payload, out: Writer::for_payload(payload) };
    match &avro.types[avro.root] {
        // Confluent's serializers omit the length of top-level bytes.
        Type { kind: Kind::Bytes, logical: None, .. } => {
            reader.out.bytes(std::mem::take(&mut reader.input))?
        }
        _ => reader.value(avro.root)?,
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
    /// By index. Counting for each value would take quadratic time.
    unions: HashMap<usize, Shapes>,
    input: &'a [u8],
    out: Writer,
}

impl Reader<'_> {
    fn value(&mut self, index: usize) -> Result<(), String> {
        match &self.avro.types[index].kind {
            Kind::Union(branches) => self.union(index, branches),
            Kind::Record(fields) => {
                self.out.open("{")?;
                self.fields(&fields.list)?;
                self.out.close("}")
            }
            Kind::Array(items) => self.blocks(*items, false),
            Kind::Map(values) => self.blocks(*values, true),
            _ => scalar(&self.avro.types[index], self.notation, &mut self.input, &mut self.out),
        }
    }

    fn fields(&mut self, fields: &[Field]) -> Result<(), String> {
        fields.iter().try_for_each(|it| self.out.key(&it.name).and_then(|()| self.value(it.type_index)))
    }

    fn union(&mut self, union: usize, branches: &[usize]) -> Result<(), String> {
        let types = &self.avro.types;
        let index = *branches.get(unsigned(&mut self.input)?).ok_or("a union index is out of range")?;
        let (branch, count) = (&types[index], || Shapes::count(branches.iter().map(|it| &types[*it])));
        if matches!(branch.kind, Kind::Union(_)) {
            return Err("a union contains a union".to_owned());
        }
        // The type 0 is null.
        if matches!(branches, [0, _] | [_, 0])
            || !self.unions.entry(union).or_insert_with(count).is_ambiguous(branch, self.input)
        {
            return self.value(index);
        }
        self.out.open("{")?;
        self.out.key(TYPE)?;
        self.out.string(&branch.name)?;
        match &branch.kind {
            Kind::Record(fields) => self.fields(&fields.list)?,
            _ => self.out.key("value").and_then(|()| self.value(index))?,
        }
        self.out.close("}")
    }

    fn blocks(&mut self, items: usize, is_map: bool) -> Result<(), String> {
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

fn scalar(scalar: &Type, notation: Notation, input: &mut &[u8], out: &mut Writer) -> Result<(), String> {
    match (&scalar.kind, scalar.logical) {
        (Kind::Null, _) => out.raw("null"),
        (Kind::Boolean, _) => match array(input)? {
            [byte @ (0 | 1)] => out.value(&(byte == 1)),
            _ => Err("a boolean is neither 0 nor 1".to_owned()),
        },
        (Kind::Float, _) => out.float(f32::from_le_bytes(array(input)?)),
        (Kind::Double, _) => out.float(f64::from_le_bytes(array(input)?)),
        (Kind::String, _) => out.string(string(input)?),
        (Kind::Enum(symbols, _), _) => {
            out.string(symbols.list.get(unsigned(input)?).ok_or("an enum index is out of range")?)
        }
        (Kind::Fixed(size), logical) => binary(take(input, *size)?, logical, out),
        (Kind::Bytes, logical) => binary(bytes(input)?, logical, out),
        (_, logical) => {
            let number = zigzag(input)?;
            match logical.filter(|_| notation == Notation::Text).and_then(|it| iso_8601(it, number)) {
                Some(text) => out.string(&text),
                None => out.value(&number),
            }
        }
    }
}

/// The contents of a type that is based on `bytes` or `fixed`.
fn binary(mut contents: &[u8], logical: Option<Logical>, out: &mut Writer) -> Result<(), String> {
    let input = &mut contents;
    match logical {
        Some(Logical::Uuid) => out.string(&uuid::Uuid::from_bytes(array(input)?).to_string()),
        Some(Logical::Decimal { scale, .. }) => out.decimal(input, scale.try_into().unwrap_or(i64::MAX)),
        Some(Logical::BigDecimal) => out.decimal(bytes(input)?, zigzag(input)?),
        Some(Logical::Duration) => {
            let [months, days, ms] = [array(input)?, array(input)?, array(input)?].map(u32::from_le_bytes);
            out.raw(&format!(r#"{{"months":{months},"days":{days},"milliseconds":{ms}}}"#))
        }
        _ => out.bytes(input),
    }
}

/// Returns `None` for a date or time that is out of range.
fn iso_8601(logical: Logical, number: i64) -> Option<String> {
    let nanos = |per_second: i64| (number.rem_euclid(per_second) * (NANOS / per_second)) as u32;
    let utc = |per_second: i64| {
        let instant = DateTime::from_timestamp(number.div_euclid(per_second), nanos(per_second))?;
        Some(instant.to_rfc3339_opts(SecondsFormat::AutoSi, true))
    };
    match logical {
        Logical::Date => {
            Some(DateTime::from_timestamp(number.checked_mul(86_400)?, 0)?.date_naive().to_string())
        }
        Logical::Time(per_second) => {
            let seconds = number.div_euclid(per_second).try_into().ok()?;
            Some(NaiveTime::from_num_seconds_from_midnight_opt(seconds, nanos(per_second))?.to_string())
        }
        Logical::Timestamp(per_second) => utc(per_second),
        Logical::LocalTimestamp(per_second) => Some(utc(per_second)?.trim_end_matches('Z').to_owned()),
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
