//! The value of `sasl.jaas.config`: `MODULE FLAG NAME=VALUE ... ;`. Errors never quote it, since it holds passwords.

use crate::security::Secret;
use std::collections::BTreeMap;
use std::str::Chars;

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];
const FORM: &str = "write MODULE required NAME=\"VALUE\" ...;";

/// One login module with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jaas {
    /// The Java class name.
    pub module: String,
    pub options: BTreeMap<String, Secret>,
}

enum Token {
    Text(String),
    Equals,
    End,
}

/// Parses a value.
///
/// # Errors
/// What is wrong, and the fix.
pub fn parse(text: &str) -> Result<Jaas, String> {
    let tokens = tokens(text)?;
    let [Token::Text(module), Token::Text(flag), rest @ ..] = &tokens[..] else {
        return Err(format!("the login module or its flag is missing: {FORM}"));
    };
    if !FLAGS.iter().any(|known| known.eq_ignore_ascii_case(flag)) {
        return Err(format!("the word after the login module is not a control flag: {FORM}"));
    }
    let (mut options, mut rest) = (BTreeMap::new(), rest);
    while let [Token::Text(name), Token::Equals, Token::Text(value), after @ ..] = rest {
        options.insert(name.clone(), Secret::new(value));
        rest = after;
    }
    match rest {
        [Token::End] => Ok(Jaas { module: module.clone(), options }),
        [] => {
            Err("it does not end with `;`: add one, and end every line but the last with a backslash".into())
        }
        [Token::End, ..] => Err("text follows the `;`: keep one login module".into()),
        _ => Err(format!("an option is not NAME=VALUE: {FORM}")),
    }
}

fn tokens(text: &str) -> Result<Vec<Token>, String> {
    let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
    while let Some(first) = rest.chars().next() {
        let mut after = rest[first.len_utf8()..].chars();
        match first {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::End),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut after, first)?)),
            '/' => {
                let end = if rest.starts_with("/*") { "*/" } else { "\n" };
                after = after.as_str().split_once(end).map_or("", |(_, after)| after).chars();
            }
            // Taken as part of a word, they would silently become part of a password.
            '“' | '”' | '„' | '‘' | '’' => {
                return Err("it has typographic quotes: replace them with \"".into());
            }
            _ => {
                let length = rest.find(|c: char| c.is_whitespace() || "=;\"'/".contains(c));
                let (word, behind) = rest.split_at(length.unwrap_or(rest.len()));
                tokens.push(Token::Text(word.to_owned()));
                after = behind.chars();
            }
        }
        rest = after.as_str().trim_start();
    }
    Ok(tokens)
}

/// Reads up to the closing quote, with Java's escapes.
fn quoted(chars: &mut Chars<'_>, quote: char) -> Result<String, String> {
    let mut text = String::new();
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.extend(escaped(chars)),
            _ if c == quote => return Ok(text),
            _ => text.push(c),
        }
    }
    Err("a quote is not closed: write a quote inside a value as \\\\\"".into())
}

fn escaped(chars: &mut Chars<'_>) -> Option<char> {
    let first = chars.next()?;
    let Some(mut code) = first.to_digit(8) else {
        let control = "abtnvfr".find(first).map(|index| char::from(7 + index as u8));
        return Some(control.unwrap_or(first));
    };
    for _ in 0..if code < 4 { 2 } else { 1 } {
        let Some(digit) = chars.clone().next().and_then(|c| c.to_digit(8)) else { break };
        code = code * 8 + digit;
        chars.next();
    }
    char::from_u32(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_java_syntax() {
        let jaas =
            parse("a.B REQUIRED /* c */ u=\"x; =y\" // d\n v = 'q\\'\\t\\101\\\\' \"w z\"=né ;").unwrap();
        assert_eq!(jaas.module, "a.B");
        let options: Vec<_> = jaas.options.iter().map(|(name, value)| (&**name, value.expose())).collect();
        assert_eq!(options, [("u", "x; =y"), ("v", "q'\tA\\"), ("w z", "né")]);
    }

    #[test]
    fn errors_name_the_fix_and_no_value() {
        for (text, fix) in [
            ("hunter2", "flag is missing"),
            ("M hunter2;", "not a control flag"),
            ("M required p=hunter2", "end with `;`"),
            ("M required p=\"hunter2;", "not closed"),
            ("M required p hunter2;", "not NAME=VALUE"),
            ("M required p=“hunter2”;", "typographic"),
            ("M required; N required p=hunter2;", "one login module"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(fix) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
