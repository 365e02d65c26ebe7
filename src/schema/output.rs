//! JSON text with a bounded size and depth. It keeps the order of fields and every digit of a decimal.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use serde::Serialize;

use crate::DEPTH_MAX;

/// The member that names a union's branch or a message's type.
pub(crate) const TYPE: &str = "@type";

pub(crate) const BYTES_MAX: usize = 64 << 20;
/// A few bytes can encode billions of nulls, so the limit also depends on the payload's size.
const BYTES_BASE: usize = 1 << 20;
const BYTES_PER_PAYLOAD_BYTE: usize = 1 << 10;
/// Printing a decimal takes quadratic time.
pub(crate) const DECIMAL_BYTES_MAX: usize = 1 << 10;
pub(crate) const DECIMAL_SCALE_MAX: u64 = 1 << 14;

pub(crate) struct Writer {
    text: Vec<u8>,
    bytes_max: usize,
    depth: usize,
}

impl Writer {
    pub(crate) fn for_payload(payload: &[u8]) -> Writer {
        let bytes_max = (BYTES_BASE + payload.len() * BYTES_PER_PAYLOAD_BYTE).min(BYTES_MAX);
        Writer { text: Vec::new(), bytes_max, depth: 0 }
    }

    pub(crate) fn finish(self) -> String {
        String::from_utf8(self.text).expect("only strings were written")
    }

    /// Starts an object or an array.
    pub(crate) fn open(&mut self, bracket: &str) -> Result<(), String> {
        self.depth += 1;
        check_depth(self.depth)?;
        self.raw(bracket)
    }

    pub(crate) fn close(&mut self, bracket: &str) -> Result<(), String> {
        self.depth -= 1;
        self.text.extend_from_slice(bracket.as_bytes());
        self.check_size(0)
    }

    pub(crate) fn key(&mut self, name: &str) -> Result<(), String> {
        self.string(name)?;
        self.text.push(b':');
        Ok(())
    }

    pub(crate) fn string(&mut self, text: &str) -> Result<(), String> {
        self.check_size(text.len())?;
        self.value(&text)
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.check_size(bytes.len())?;
        self.string(&STANDARD.encode(bytes))
    }

    pub(crate) fn float(&mut self, number: impl Serialize + Into<f64> + Copy) -> Result<(), String> {
        match number.into() {
            f64::INFINITY => self.string("Infinity"),
            f64::NEG_INFINITY => self.string("-Infinity"),
            other if other.is_nan() => self.string("NaN"),
            _ => self.value(&number),
        }
    }

    /// `unscaled` is a big-endian integer in two's complement.
    pub(crate) fn decimal(&mut self, unscaled: &[u8], scale: i64) -> Result<(), String> {
        if unscaled.len() > DECIMAL_BYTES_MAX || scale.unsigned_abs() > DECIMAL_SCALE_MAX {
            return Err(format!(
                "a decimal exceeds {DECIMAL_BYTES_MAX} bytes or a scale of {DECIMAL_SCALE_MAX}"
            ));
        }
        let text = BigDecimal::new(BigInt::from_signed_bytes_be(unscaled), scale.max(0)).to_plain_string();
        if scale < 0 { self.raw(&format!("{text}e{}", -scale)) } else { self.raw(&text) }
    }

    pub(crate) fn value(&mut self, value: &impl Serialize) -> Result<(), String> {
        self.separate();
        serde_json::to_writer(&mut self.text, value).map_err(|error| error.to_string())?;
        self.check_size(0)
    }

    pub(crate) fn raw(&mut self, json: &str) -> Result<(), String> {
        self.separate();
        self.text.extend_from_slice(json.as_bytes());
        self.check_size(0)
    }

    fn separate(&mut self) {
        if !matches!(self.text.last(), None | Some(b'{' | b'[' | b':')) {
            self.text.push(b',');
        }
    }

    fn check_size(&self, more: usize) -> Result<(), String> {
        if self.text.len() + more > self.bytes_max {
            return Err(format!("the JSON would be larger than {} MiB", self.bytes_max >> 20));
        }
        Ok(())
    }
}

pub(crate) fn check_depth(depth: usize) -> Result<(), String> {
    if depth > DEPTH_MAX { Err(format!("the data is nested more than {DEPTH_MAX} deep")) } else { Ok(()) }
}
