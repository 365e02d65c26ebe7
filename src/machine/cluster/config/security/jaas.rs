//! The value of `sasl.jaas.config`, `MODULE FLAG NAME=VALUE ... ;`, and files of such entries. Errors never quote them,
//! since they hold passwords.

use crate::cluster::security::Secret;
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

/// One login module in a JAAS file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileEntry {
    pub section: String,
    /// The Java class name.
    pub module: String,
    /// The entry as a value of `sasl.jaas.config`.
    pub value: Secret,
    pub line: usize,
}

/// The line of a mistake, and its cause and fix.
type Mistake = (usize, String);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Value,
    /// Braces are tokens, and a quote ends in its line.
    File,
}

#[derive(PartialEq, Eq)]
enum Token {
    Text(String),
    Equals,
    End,
    Open,
    Close,
}

/// The line and the source text of a token.
type Place<'a> = (usize, &'a str);

/// Parses a value.
///
/// # Errors
/// What is wrong, and the fix.
pub fn parse(text: &str) -> Result<Jaas, String> {
    let (tokens, _) = tokens(text, Syntax::Value).map_err(|(_, reason)| reason)?;
    match login_module(&tokens)? {
        (jaas, [Token::End]) => Ok(jaas),
        (_, []) => {
            Err("it does not end with `;`: add one, and end every line but the last with a backslash".into())
        }
        (_, [Token::End, ..]) => Err("text follows the `;`: keep one login module".into()),
        _ => Err(format!("an option is not NAME=VALUE: {FORM}")),
    }
}

/// Parses a JAAS file, `SECTION { ENTRY ... }; ...`, whose lines end with LF. U+FFFD stands for a malformed byte,
/// which only a comment may have.
///
/// # Errors
/// The line of the first mistake, what is wrong, and the fix.
pub fn parse_file(text: &str) -> Result<Vec<FileEntry>, (usize, String)> {
    let (tokens, places) = tokens(text, Syntax::File)?;
    let index = |rest: &[Token]| tokens.len() - rest.len();
    let line = |rest: &[Token]| places[index(rest).min(tokens.len() - 1)].0;
    let (mut entries, mut rest) = (Vec::new(), &tokens[..]);
    while !rest.is_empty() {
        let [Token::Text(section), Token::Open, body @ ..] = rest else {
            return Err((
                line(rest),
                "expected a section: write NAME { ... }; and start comments with //".into(),
            ));
        };
        rest = body;
        while rest.first() != Some(&Token::Close) {
            if rest.is_empty() {
                return Err((line(rest), "the last section is not closed: add };".into()));
            }
            let (jaas, after) = login_module(rest).map_err(|reason| (line(rest), reason))?;
            let after = match after {
                [Token::End, after @ ..] => after,
                [] | [Token::Close, ..] => {
                    return Err((
                        places[index(after) - 1].0,
                        "the entry does not end with `;`: add one".into(),
                    ));
                }
                _ => return Err((line(after), format!("an option is not NAME=VALUE: {FORM}"))),
            };
            let words: Vec<&str> = places[index(rest)..index(after)].iter().map(|(_, word)| *word).collect();
            let value = Secret::new(words.join(" "));
            entries.push(FileEntry {
                section: section.clone(),
                module: jaas.module,
                value,
                line: line(rest),
            });
            rest = after;
        }
        rest = rest[1..].strip_prefix(&[Token::End]).unwrap_or(&rest[1..]);
    }
    Ok(entries)
}

/// The login module at the start, and the tokens after its last option.
fn login_module(tokens: &[Token]) -> Result<(Jaas, &[Token]), String> {
    let [Token::Text(module), Token::Text(flag), rest @ ..] = tokens else {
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
    Ok((Jaas { module: module.clone(), options }, rest))
}

fn tokens(text: &str, syntax: Syntax) -> Result<(Vec<Token>, Vec<Place<'_>>), Mistake> {
    let is_file = syntax == Syntax::File;
    let ends_word = |c: char| c.is_whitespace() || "=;\"'/".contains(c) || (is_file && "{}".contains(c));
    let (mut tokens, mut places, mut rest, mut line) = (Vec::new(), Vec::new(), text, 1);
    while let Some(first) = rest.chars().next() {
        let mut after = rest[first.len_utf8()..].chars();
        let token = match first {
            '=' => Some(Token::Equals),
            ';' => Some(Token::End),
            '{' if is_file => Some(Token::Open),
            '}' if is_file => Some(Token::Close),
            '"' | '\'' => Some(Token::Text(quoted(&mut after, first, syntax).map_err(|why| (line, why))?)),
            '/' => {
                let end = if rest.starts_with("/*") { "*/" } else { "\n" };
                let behind = after.as_str().split_once(end).map(|(_, behind)| behind);
                if is_file && behind.is_none() && end == "*/" {
                    return Err((line, "a comment is not closed: add */".into()));
                }
                after = behind.unwrap_or_default().chars();
                None
            }
            // Taken as part of a word, they would silently become part of a password.
            '“' | '”' | '„' | '‘' | '’' => {
                return Err((line, "it has typographic quotes: replace them with \"".into()));
            }
            _ if first.is_whitespace() => None,
            _ => {
                let (word, behind) = rest.split_at(rest.find(ends_word).unwrap_or(rest.len()));
                after = behind.chars();
                Some(Token::Text(word.to_owned()))
            }
        };
        let source = &rest[..rest.len() - after.as_str().len()];
        if let Some(token) = token {
            if is_file && source.contains(char::REPLACEMENT_CHARACTER) {
                return Err((line, "invalid UTF-8; save the file as UTF-8".into()));
            }
            tokens.push(token);
            places.push((line, source));
        }
        line += source.matches('\n').count();
        rest = after.as_str();
    }
    Ok((tokens, places))
}

/// Reads up to the closing quote, with Java's escapes.
fn quoted(chars: &mut Chars<'_>, quote: char, syntax: Syntax) -> Result<String, String> {
    let mut text = String::new();
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.extend(escaped(chars)),
            '\n' if syntax == Syntax::File => break,
            _ if c == quote => return Ok(text),
            _ => text.push(c),
        }
    }
    let escape = if syntax == Syntax::File { "\\" } else { "\\\\" };
    Err(format!("a quote is not closed: write a quote inside a value as {escape}\""))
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

    #[test]
    fn a_file_has_sections_of_values() {
        let text = "// A { M required; };\nA{M required u=\"};\" /* ${x}\n*/ v=w;N optional;}\nb.B {\n M required;\n};";
        let entries = parse_file(text).unwrap();
        let found: Vec<_> = entries.iter().map(|it| (&*it.section, it.value.expose(), it.line)).collect();
        let first = "M required u = \"};\" v = w ;";
        assert_eq!(found, [("A", first, 2), ("A", "N optional ;", 3), ("b.B", "M required ;", 5)]);
        assert_eq!(parse(first).unwrap().options["u"].expose(), "};");
        assert_eq!(parse_file("// nothing"), Ok(Vec::new()));
    }

    #[test]
    fn errors_in_a_file_name_the_line() {
        for (text, line, fix) in [
            ("\n# hunter2\nA { M required; };", 2, "expected a section"),
            ("A {\nM required\np=hunter2\n};", 3, "end with `;`"),
            ("A {\nM required\np=\"hunter2\nq=\"x\";\n};", 3, "not closed"),
            ("A {\nM required\np hunter2;\n};", 3, "not NAME=VALUE"),
            ("A {\nM required u=x;\np=hunter2;\n};", 3, "flag is missing"),
            ("A {\nM required;\n", 2, "add };"),
            ("\n/* A { M required; };", 2, "add */"),
        ] {
            let (found, error) = parse_file(text).unwrap_err();
            assert!(
                found == line && error.contains(fix) && !error.contains("hunter2"),
                "{text}: {found}: {error}"
            );
        }
    }

    #[test]
    fn only_a_comment_of_a_file_may_have_a_malformed_byte() {
        let file = |password| format!("S {{ // \u{fffd}\n M required /* \u{fffd} */\n p=\"{password}\"; }};");
        assert_eq!(parse_file(&file("a")).unwrap().len(), 1);
        assert_eq!(parse_file(&file("a\u{fffd}")), Err((3, "invalid UTF-8; save the file as UTF-8".into())));
    }
}
