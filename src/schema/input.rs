//! The JSON that a user wants encoded. Numbers stay text, so that decimals keep every digit.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bigdecimal::BigDecimal;
use serde_json::value::RawValue;

use crate::json_text::parse;
use crate::output::{DECIMAL_SCALE_MAX, check_depth};

const VALUES_MAX: usize = 1 << 20;
/// Alternatives in a recursive schema can take exponential time, and defaults can form a cycle.
const STEPS_MAX: usize = 8 * VALUES_MAX;
const RECURSION_MAX: usize = 320;
const QUOTED_CHARS_MAX: usize = 40;

pub(crate) struct Json<'a> {
    pub text: &'a str,
    pub node: Node<'a>,
}

pub(crate) enum Node<'a> {
    Null,
    Bool(bool),
    Number,
    String(String),
    Array(Vec<Json<'a>>),
    Object(Members<'a>),
}

pub(crate) type Members<'a> = BTreeMap<String, Json<'a>>;

impl<'a> Json<'a> {
    pub fn parse(text: &'a str) -> Result<Json<'a>, String> {
        Json::build(parse(text)?, 0, &mut 0)
    }

    fn build(raw: &'a RawValue, depth: usize, values: &mut usize) -> Result<Json<'a>, String> {
        check_depth(depth)?;
        *values += 1;
        if *values > VALUES_MAX {
            return Err(format!("the JSON has more than {VALUES_MAX} values"));
        }
        let (text, mut child) = (raw.get(), |raw| Json::build(raw, depth + 1, values));
        let node = match text.as_bytes()[0] {
            b'n' => Node::Null,
            b't' | b'f' => Node::Bool(text == "true"),
            b'"' => Node::String(parse(text)?),
            b'[' => Node::Array(parse::<Vec<_>>(text)?.into_iter().map(child).collect::<Result<_, _>>()?),
            b'{' => {
                let members = parse::<BTreeMap<String, _>>(text)?.into_iter();
                Node::Object(
                    members.map(|(name, raw)| Ok((name, child(raw)?))).collect::<Result<_, String>>()?,
                )
            }
            _ => Node::Number,
        };
        Ok(Json { text, node })
    }

    /// Both include this value.
    pub fn depth_and_values(&self) -> (usize, usize) {
        let add = |(depth, values): (usize, usize), child: &Json| {
            let inner = child.depth_and_values();
            (depth.max(1 + inner.0), values + inner.1)
        };
        match &self.node {
            Node::Array(items) => items.iter().fold((1, 1), add),
            Node::Object(members) => members.values().fold((1, 1), add),
            _ => (1, 1),
        }
    }

    pub fn expected(&self, what: impl fmt::Display) -> Mismatch {
        let found = match self.node {
            Node::Array(_) => "an array",
            Node::Object(_) => "an object",
            _ => self.text,
        };
        let more = if found.chars().nth(QUOTED_CHARS_MAX).is_some() { "..." } else { "" };
        format!("expected {what}, found {found:.QUOTED_CHARS_MAX$}{more}").into()
    }

    pub fn get(&self, name: &str) -> Option<&Json<'a>> {
        if let Node::Object(members) = &self.node { members.get(name) } else { None }
    }

    /// Converts a member that must exist.
    pub fn member<T>(&self, name: &str, convert: impl FnOnce(&Json<'a>) -> Fit<T>) -> Fit<T> {
        convert(self.object()?.get(name).ok_or_else(|| Mismatch::missing(name))?).map_err(|it| it.at(name))
    }

    pub fn object(&self) -> Fit<&Members<'a>> {
        if let Node::Object(members) = &self.node { Ok(members) } else { Err(self.expected("an object")) }
    }

    pub fn array(&self) -> Fit<&[Json<'a>]> {
        if let Node::Array(items) = &self.node { Ok(items) } else { Err(self.expected("an array")) }
    }

    pub fn string(&self) -> Fit<&str> {
        if let Node::String(text) = &self.node { Ok(text) } else { Err(self.expected("a string")) }
    }

    /// The text of a scalar, without quotes.
    pub fn unquoted(&self) -> &str {
        if let Node::String(text) = &self.node { text } else { self.text }
    }

    pub fn boolean(&self) -> Fit<bool> {
        if let Node::Bool(value) = self.node { Ok(value) } else { Err(self.expected("true or false")) }
    }

    pub fn bytes(&self) -> Fit<Vec<u8>> {
        self.string()
            .ok()
            .and_then(|it| STANDARD.decode(it).ok())
            .ok_or_else(|| self.expected("a base64 string"))
    }

    pub fn float<T: FromStr + Into<f64> + Copy>(&self) -> Fit<T> {
        let number = match self.unquoted() {
            name @ ("NaN" | "Infinity" | "-Infinity") => name.parse().ok(),
            _ => self.text.parse().ok().filter(|number: &T| (*number).into().is_finite()),
        };
        number
            .ok_or_else(|| self.expected(format_args!("a {}-bit floating-point number", 8 * size_of::<T>())))
    }

    pub fn decimal(&self) -> Fit<BigDecimal> {
        decimal(self.unquoted()).ok_or_else(|| self.expected("a decimal number"))
    }
}

/// Refuses a number on which arithmetic would be slow.
fn decimal(text: &str) -> Option<BigDecimal> {
    // The library is more lenient: it reads `.-5` as -0.05.
    let mantissa = text.strip_prefix(['-', '+']).unwrap_or(text).split(['e', 'E']).next()?;
    mantissa.bytes().all(|it| it.is_ascii_digit() || it == b'.').then_some(())?;
    let number: BigDecimal = (text.len() as u64 <= 2 * DECIMAL_SCALE_MAX).then(|| text.parse().ok())??;
    (number.fractional_digit_count().unsigned_abs() <= DECIMAL_SCALE_MAX).then_some(number)
}

pub(crate) type Fit<T = ()> = Result<T, Mismatch>;

/// Why a document does not fit a schema.
#[derive(Debug)]
pub(crate) struct Mismatch {
    /// The innermost step comes first.
    path: Vec<String>,
    cause: String,
}

impl Mismatch {
    pub fn missing(field: &str) -> Mismatch {
        Mismatch::from("this field is required".to_owned()).at(field)
    }

    pub fn unknown(field: &str) -> Mismatch {
        Mismatch::from("the schema has no such field".to_owned()).at(field)
    }

    /// The same mismatch, as seen from the enclosing object or array.
    pub fn at(mut self, step: impl fmt::Display) -> Mismatch {
        self.path.push(format!("{step:.200}"));
        self
    }

    /// Of two failed alternatives, the one that got further is probably the intended one.
    pub fn deeper(self, other: Mismatch) -> Mismatch {
        if other.path.len() > self.path.len() { other } else { self }
    }
}

impl From<String> for Mismatch {
    fn from(cause: String) -> Mismatch {
        Mismatch { path: Vec::new(), cause }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path
            .iter()
            .rev()
            .try_for_each(|step| write!(f, "/{}", step.replace('~', "~0").replace('/', "~1")))?;
        write!(f, "{}{:.300}", if self.path.is_empty() { "" } else { ": " }, self.cause)
    }
}

/// Bounds the time and the stack for one document. Once it is exceeded, every further step fails.
#[derive(Default)]
pub(crate) struct Effort {
    steps: usize,
    depth: usize,
}

impl Effort {
    pub fn spend(&mut self, steps: usize) -> Fit {
        self.steps += steps;
        if self.steps > STEPS_MAX || self.depth > RECURSION_MAX {
            self.steps = STEPS_MAX + 1;
            return Err("the schema is too complex for this document".to_owned().into());
        }
        Ok(())
    }

    pub fn enter(&mut self, json: &Json) -> Fit {
        self.depth += 1;
        self.spend(match &json.node {
            Node::Array(items) => 1 + items.len() / 4,
            Node::Object(members) => 1 + members.len() / 4,
            _ => 1 + json.text.len() / 64,
        })
    }

    pub fn leave(&mut self) {
        self.depth -= 1;
    }
}
