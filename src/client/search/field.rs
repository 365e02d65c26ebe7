//! The syntax of `--field`: a JSON pointer, an operator and a value.

use ringlog_machine::data_plane::search::{Decimal, FieldCondition, Operator};

/// The digits of a recent time in seconds since 1970.
const EPOCH_DIGITS_MIN: i64 = 10;
/// The same in milliseconds. In a test for equality, any other number is probably an id.
const EPOCH_MS_DIGITS: i64 = 13;

/// Each comes before its prefixes.
const OPERATORS: [(&str, Operator); 7] = [
    ("=", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<>", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

pub fn parse(text: &str) -> Result<FieldCondition, String> {
    let (pointer, operator, value) = match (split(text.trim_start()), text.split_once('=')) {
        // In `/a>b=1`, the name is `a>b`.
        (Some((_, Operator::Less | Operator::Greater, rest)), Some((name, value))) if !is_quoted(rest) => {
            (name.to_owned(), Operator::Equal, value)
        }
        (Some(parts), _) if !is_ordering(parts.1) || !parts.2.is_empty() => parts,
        _ => {
            let advice = "write /customer/id=7, with =, !=, <, <=, > or >=, and quote it in a shell";
            return Err(format!("`{text}` is not POINTER=VALUE; {advice}"));
        }
    };
    Ok(FieldCondition { pointer, operator, value: value.to_owned() })
}

/// Explains a condition that has found nothing, if it was probably meant differently.
pub fn doubt(FieldCondition { pointer, operator, value }: &FieldCondition) -> Option<String> {
    let lowercase = value.to_lowercase();
    let has_syntax = value.starts_with(['<', '>', '=', '~'])
        || value.trim() != value
        || ["&&", "||", " and /", " or /"].iter().any(|it| lowercase.contains(it));
    if pointer.contains(['<', '>', '[']) || pointer.ends_with('~') || (has_syntax && !is_quoted(value)) {
        return Some(format!(
            "the field {pointer:?} and the value {value:?} were taken literally; \
             a condition has a pointer like /items/0/id, and one of =, !=, <, <=, > and >="
        ));
    }
    let is_time = chrono::NaiveDate::parse_and_remainder(value.trim_matches('"'), "%F").is_ok();
    let digits = Decimal::parse(value).map_or(0, |it| it.exponent);
    let is_epoch = digits == EPOCH_MS_DIGITS || (is_ordering(*operator) && digits >= EPOCH_DIGITS_MIN);
    match (is_time, is_epoch) {
        (true, _) => {
            Some(format!("{value} was compared only with strings; if {pointer} is a number, give a number"))
        }
        (_, true) => Some(format!(
            "{value} was compared only with numbers; if {pointer} is shown as a time, give one like 2026-01-31T12:00:00Z"
        )),
        _ => None,
    }
}

fn is_ordering(operator: Operator) -> bool {
    !matches!(operator, Operator::Equal | Operator::NotEqual)
}

fn is_quoted(value: &str) -> bool {
    serde_json::from_str::<String>(value).is_ok()
}

/// Splits at the first operator outside a quoted name.
fn split(mut rest: &str) -> Option<(String, Operator, &str)> {
    let (mut pointer, mut without_spaces) = (String::new(), 0);
    loop {
        if let Some((symbol, operator)) = OPERATORS.iter().find(|(symbol, _)| rest.starts_with(symbol)) {
            // Everything after `name=` is the value.
            if *operator == Operator::Equal && pointer.len() == without_spaces {
                return Some((pointer, *operator, &rest[1..]));
            }
            let value = rest.strip_prefix("==").unwrap_or(&rest[symbol.len()..]);
            pointer.truncate(without_spaces);
            return Some((pointer, *operator, value.trim()));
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
        assert!(["/total", "/a>", "/\"a=1"].iter().all(|text| parse(text).is_err()));
    }

    #[test]
    fn a_doubtful_condition_is_literal_and_is_explained() {
        for text in ["/age=<18", "/a==A1", "/a~=x", "/a>b=1", "/a= x", "/cmd=cd x && /bin/y", "/a[0]=1"] {
            let field = parse(text).unwrap();
            assert_eq!((format!("{}={}", field.pointer, field.value), field.operator), (text.into(), Equal));
            assert!(doubt(&field).is_some(), "{text}");
        }
        let doubt = |text| doubt(&parse(text).unwrap());
        assert!(doubt("/at>=2026-01-31T12:00:00Z").unwrap().contains("only with strings"));
        assert!(doubt("/at<1769860800000").unwrap().contains("only with numbers"));
        assert!(doubt("/at=1769860800000").unwrap().contains("only with numbers"));
        assert_eq!(["/a = 7", "/a>=90", r#"/a="<18""#].map(doubt), [None, None, None]);
    }
}
