//! The escapes of JSON strings. Python writes `ü` as `\u00fc`, Go writes `&` as `\u0026`, and PHP writes `/` as `\/`.

use memchr::{memchr, memchr_iter};

/// Every character that [`unescape`] can add to any part of `bytes`.
pub(super) fn characters(bytes: &[u8]) -> impl Iterator<Item = char> {
    memchr_iter(b'\\', bytes).filter_map(|at| Some(parse(&bytes[at..])?.0))
}

/// Replaces the escapes after the first quote. The rest need not be JSON: it can be a log line, or have a schema id.
pub(super) fn unescape(bytes: &[u8]) -> Vec<u8> {
    let (before, mut rest) = bytes.split_at(memchr(b'"', bytes).unwrap_or(bytes.len()));
    let mut text = Vec::with_capacity(bytes.len());
    text.extend_from_slice(before);
    while let Some(at) = memchr(b'\\', rest) {
        let (character, length) = parse(&rest[at..]).unwrap_or(('\\', 1));
        text.extend_from_slice(&rest[..at]);
        text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[at + length..];
    }
    text.extend_from_slice(rest);
    text
}

/// The character and the length of an escape. `bytes` starts with its backslash.
fn parse(bytes: &[u8]) -> Option<(char, usize)> {
    let character = match *bytes.get(1)? {
        byte @ (b'"' | b'\\' | b'/') => byte.into(),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => {
            let character = char::decode_utf16(bytes.as_chunks::<6>().0.iter().map_while(|it| code_unit(it)))
                .next()?
                .ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
    };
    Some((character, 2))
}

fn code_unit(escape: &[u8]) -> Option<u16> {
    let add = |unit: u16, digit: &u8| Some((unit << 4) | char::from(*digit).to_digit(16)? as u16);
    escape.strip_prefix(br"\u")?.iter().try_fold(0, add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_escapes_are_replaced_once_and_others_stay() {
        let json = r#""\u00fC\ud83d\ude00\/\"\\u0041\b\f\n\r\t""#;
        let text: String = serde_json::from_str(json).unwrap();
        assert_eq!(unescape(json.as_bytes()), format!("\"{text}\"").as_bytes());
        for same in [r"C:\new", r#""\ud83d \ude00 \u+123 \x \u00"#, r#""\"#] {
            assert_eq!(unescape(same.as_bytes()), same.as_bytes());
        }
    }
}
