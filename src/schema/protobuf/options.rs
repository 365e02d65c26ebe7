//! Options as a sorted tree, so that `(a).b = 1, (a).c = 2` and `(a) = { c: 2 b: 1 }` print alike. It needs no
//! definitions, and limits the depth, which the library's parser of option values does not.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::iter::Peekable;

use prost_reflect::prost_types::UninterpretedOption;

use super::tokens::{Tokens, is_word};

const DEPTH_MAX: usize = 32;
const MALFORMED: &str = "an option has a malformed value";

/// Values by field name. The name of an extension is in square brackets, as in Protobuf's text format.
pub(super) type Fields = BTreeMap<String, Vec<Node>>;

pub(super) enum Node {
    /// A literal, as it is written in source.
    Scalar(String),
    Message(Fields),
}

/// `qualify` returns the full name of an extension.
pub(super) fn read(
    options: &[UninterpretedOption],
    mut qualify: impl FnMut(&str) -> Result<String, String>,
) -> Result<Fields, String> {
    let mut root = Fields::new();
    for option in options {
        check_depth(option.name.len())?;
        let mut fields = &mut root;
        for (at, part) in option.name.iter().enumerate() {
            let name = if part.is_extension {
                format!("[{}]", qualify(&part.name_part)?)
            } else {
                part.name_part.clone()
            };
            let values = fields.entry(name).or_default();
            if at + 1 == option.name.len() {
                values.push(value(option)?);
                break;
            }
            if values.is_empty() {
                values.push(Node::Message(Fields::new()));
            }
            let Some(Node::Message(inner)) = values.last_mut() else { return Err(MALFORMED.to_owned()) };
            fields = inner;
        }
    }
    Ok(root)
}

fn value(option: &UninterpretedOption) -> Result<Node, String> {
    if let Some(text) = &option.aggregate_value {
        return message(&mut Tokens(text).peekable(), None, option.name.len());
    }
    let literal = option
        .identifier_value
        .clone()
        .or(option.positive_int_value.map(|number| number.to_string()))
        .or(option.negative_int_value.map(|number| number.to_string()))
        .or(option.double_value.map(float));
    Ok(Node::Scalar(literal.unwrap_or_else(|| quote(option.string_value()))))
}

fn message(tokens: &mut Peekable<Tokens>, end: Option<&str>, depth: usize) -> Result<Node, String> {
    let mut fields = Fields::new();
    loop {
        let name = match tokens.next() {
            token if token == end => return Ok(Node::Message(fields)),
            Some("," | ";") => continue,
            Some("[") => {
                let name: String = tokens.take_while(|token| *token != "]").collect();
                name.split(['.', '/']).all(is_identifier).then(|| format!("[{name}]")).ok_or(MALFORMED)?
            }
            Some(name) if is_identifier(name) => name.to_owned(),
            _ => return Err(MALFORMED.to_owned()),
        };
        tokens.next_if_eq(&":");
        let mut values = Vec::new();
        if tokens.next_if_eq(&"[").is_none() {
            values.push(item(tokens, depth + 1)?);
        } else {
            while tokens.next_if_eq(&"]").is_none() {
                values.push(item(tokens, depth + 1)?);
                tokens.next_if_eq(&",");
            }
        }
        if !values.is_empty() {
            fields.entry(name).or_default().append(&mut values);
        }
    }
}

fn item(tokens: &mut Peekable<Tokens>, depth: usize) -> Result<Node, String> {
    check_depth(depth)?;
    let sign = tokens.next_if_eq(&"-").unwrap_or_default();
    let literal = match tokens.next().ok_or(MALFORMED)? {
        "{" => return message(tokens, Some("}"), depth),
        "<" => return message(tokens, Some(">"), depth),
        first if first.starts_with('"') => {
            let mut bytes = unquote(first).ok_or(MALFORMED)?;
            while let Some(next) = tokens.next_if(|token| token.starts_with('"')) {
                bytes.extend(unquote(next).ok_or(MALFORMED)?);
            }
            quote(&bytes)
        }
        word if word.contains('.') => float(format!("{sign}{word}").parse::<f64>().map_err(|_| MALFORMED)?),
        word if word.bytes().all(is_word) => format!("{sign}{word}"),
        _ => return Err(MALFORMED.to_owned()),
    };
    Ok(Node::Scalar(literal))
}

impl Node {
    fn map_key(&self) -> Option<&str> {
        let Node::Message(fields) = self else { return None };
        let [Node::Scalar(key)] = &fields.get("key")?[..] else { return None };
        fields.keys().all(|name| name == "key" || name == "value").then_some(key)
    }
}

impl Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = match self {
            Node::Scalar(literal) => return f.write_str(literal),
            Node::Message(fields) => fields,
        };
        f.write_str("{")?;
        for (at, (name, values)) in fields.iter().enumerate() {
            let mut values: Vec<_> = values.iter().collect();
            // The entries of a map have no order.
            if values.iter().all(|value| value.map_key().is_some()) {
                values.sort_by_key(|value| value.map_key());
            }
            let list = values.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let (open, close) = if values.len() == 1 { ("", "") } else { ("[", "]") };
            write!(f, "{} {name}: {open}{list}{close}", if at == 0 { "" } else { "," })?;
        }
        f.write_str(" }")
    }
}

pub(super) fn check_depth(depth: usize) -> Result<(), String> {
    if depth > DEPTH_MAX { Err(format!("an option is nested more than {DEPTH_MAX} deep")) } else { Ok(()) }
}

fn is_identifier(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') && text.bytes().all(is_word)
}

pub(super) fn float(number: impl fmt::Debug + Into<f64>) -> String {
    match format!("{number:?}").as_str() {
        // The parser refuses `-inf` as the value of an option, and reads `-0` as an integer.
        "-inf" => "-1e999".to_owned(),
        "-0.0" => "-0.0".to_owned(),
        text => text.trim_end_matches(".0").to_lowercase(),
    }
}

/// Valid UTF-8 is not escaped: Java's parser of schemas reads each escaped byte as a character.
pub(super) fn quote(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' | '\n' | '\r' | '\t' => out.extend(character.escape_default()),
                _ if character.is_ascii_control() => out += &format!("\\{:03o}", u32::from(character)),
                _ => out.push(character),
            }
        }
        out.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    out + "\""
}

/// Reads a string of an aggregate value, which the parser has rewritten with Rust's ASCII escapes.
fn unquote(token: &str) -> Option<Vec<u8>> {
    let (mut input, mut out) = (token.strip_prefix('"')?.strip_suffix('"')?.bytes(), Vec::new());
    while let Some(byte) = input.next() {
        out.push(match byte {
            b'\\' => match input.next()? {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'x' => u8::from_str_radix(str::from_utf8(&[input.next()?, input.next()?]).ok()?, 16).ok()?,
                other => other,
            },
            other => other,
        });
    }
    Some(out)
}
