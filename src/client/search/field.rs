//! The syntax of `--field`: a JSON pointer, an operator and a value.

use ringlog_machine::search::{Decimal, FieldCondition, Operator};

/// Each comes before its prefixes.
const OPERATORS: [(&str, Operator); 8] = [
    ("==", Operator::Equal),
    ("=", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<>", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

/// Refuses what is probably meant as another syntax, since it would find nothing.
pub(super) fn parse(text: &str) -> Result<FieldCondition, String> {
    let invalid = |advice: &str| format!("`{text}` is not POINTER=VALUE; {advice}");
    let usage = || invalid("write /customer/id=7, with =, !=, <, <=, > or >=, and quote it in a shell");
    let (pointer, operator, value) = split(text.trim()).ok_or_else(usage)?;
    let is_ordering = !matches!(operator, Operator::Equal | Operator::NotEqual);
    if pointer.ends_with('~') || (is_ordering && value.is_empty()) {
        return Err(usage());
    }
    if serde_json::from_str::<String>(value).is_err() {
        let lowercase = value.to_lowercase();
        if ["&& /", "&&/", "|| /", "||/", " and /", " or /"].iter().any(|it| lowercase.contains(it)) {
            return Err(invalid("give each condition separately, or put the value in double quotes"));
        }
        let is_reversed =
            value.strip_prefix(['<', '>', '=']).is_some_and(|it| Decimal::parse(it.trim()).is_some());
        if is_reversed || (is_ordering && value.contains(['<', '>', '='])) {
            return Err(invalid(
                r#"use one operator, and put a name or value with <, > or = in quotes: /"a>b"="<1""#,
            ));
        }
    }
    Ok(FieldCondition { pointer, operator, value: value.to_owned() })
}

/// Splits at the first operator outside a quoted name.
fn split(mut rest: &str) -> Option<(String, Operator, &str)> {
    let (mut pointer, mut without_spaces) = (String::new(), 0);
    loop {
        if let Some((symbol, operator)) = OPERATORS.iter().find(|(symbol, _)| rest.starts_with(symbol)) {
            pointer.truncate(without_spaces);
            return Some((pointer, *operator, rest[symbol.len()..].trim_start()));
        }
        let next = rest.chars().next()?;
        if next == '"' && pointer.ends_with('/') {
            let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
            pointer += &strings.next()?.ok()?.replace('~', "~0").replace('/', "~1");
            rest = &rest[strings.byte_offset()..];
        } else {
            pointer.push(next);
            rest = &rest[next.len_utf8()..];
        }
        if !next.is_whitespace() {
            without_spaces = pointer.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Operator::*;

    #[test]
    fn operators_and_spaces_are_not_part_of_a_name() {
        for (text, pointer, operator, value) in [
            ("/total>=90", "/total", GreaterOrEqual, "90"),
            ("/id!=8", "/id", NotEqual, "8"),
            (" /id\u{a0}= 7\t", "/id", Equal, "7"),
            ("/first name == a b", "/first name", Equal, "a b"),
            ("/a!<-1", "/a!", Less, "-1"),
            ("/a=<b>x=y", "/a", Equal, "<b>x=y"),
            ("/a=", "/a", Equal, ""),
            (r#"/"a>b/ " > "=""#, "/a>b~1 ", Greater, r#""=""#),
        ] {
            assert_eq!(
                parse(text),
                Ok(FieldCondition { pointer: pointer.into(), operator, value: value.into() })
            );
        }
        for text in ["/total", "/a>", "/a=>5", "/a===5", "/a~=x", "/a>b=1", "/a=1 AND /b=2", "/\"a=1"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
