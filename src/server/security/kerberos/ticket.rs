//! Finds the key version in a client's first token. It is outside of the ticket's encrypted part, and only selects the key.

/// The DER tags from the AP-REQ down to the key version (RFC 4120, sections 5.5.1, 5.3 and 5.2.9).
const PATH: [u8; 9] = [
    0x6e, 0x30, 0xa3, // AP-REQ, its field `ticket`
    0x61, 0x30, 0xa3, // Ticket, its field `enc-part`
    0x30, 0xa1, 0x02, // EncryptedData, its field `kvno`
];
/// The token's frame, and the mechanism's identifier in it (RFC 2743, section 3.1).
const FRAME: u8 = 0x60;
const MECHANISM: u8 = 0x06;
/// Precedes the AP-REQ (RFC 4121, section 4.1).
const TOKEN_ID: [u8; 2] = [1, 0];

/// The token with key version 0, for which the library uses the principal's newest key of the ticket's encryption type.
pub fn with_any_key_version(token: &[u8]) -> Option<Vec<u8>> {
    let mut token = token.to_vec();
    let (MECHANISM, _, rest) = split(find(&mut token, FRAME)?)? else { return None };
    let (id, request) = rest.split_first_chunk_mut()?;
    if *id != TOKEN_ID {
        return None;
    }
    PATH.into_iter().try_fold(request, find)?.fill(0);
    Some(token)
}

/// The contents of the first element with this tag.
fn find(mut elements: &mut [u8], wanted: u8) -> Option<&mut [u8]> {
    loop {
        let (tag, contents, rest) = split(elements)?;
        if tag == wanted {
            return Some(contents);
        }
        elements = rest;
    }
}

/// The tag and the contents of the first element, and the bytes after it.
fn split(elements: &mut [u8]) -> Option<(u8, &mut [u8], &mut [u8])> {
    let (&mut [tag, first], mut rest) = elements.split_first_chunk_mut()?;
    let mut length = usize::from(first);
    if first >= 0x80 {
        let (digits, after) = rest.split_at_mut_checked(length - 0x80)?;
        length =
            digits.iter().try_fold(0usize, |sum, digit| Some(sum.checked_mul(256)? + usize::from(*digit)))?;
        rest = after;
    }
    let (contents, rest) = rest.split_at_mut_checked(length)?;
    Some((tag, contents, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A token in which other fields surround each one on the path.
    fn token(version: &[u8]) -> Vec<u8> {
        let element = |tag: u8, contents: &[u8]| {
            [&[tag, 0x82][..], &(contents.len() as u16).to_be_bytes(), contents].concat()
        };
        let wrap =
            |inner: Vec<u8>, tag: &u8| [&[0xa0, 1, 7][..], &element(*tag, &inner), &[0xa4, 1, 7]].concat();
        let request = PATH.iter().rev().fold(version.to_vec(), wrap);
        element(FRAME, &[&[MECHANISM, 1, 7][..], &TOKEN_ID, &request].concat())
    }

    #[test]
    fn only_the_key_version_changes() {
        assert_eq!(with_any_key_version(&token(&[1, 44])), Some(token(&[0, 0])));
    }

    #[test]
    fn a_malformed_token_is_refused() {
        let whole = token(&[3]);
        assert!((0..whole.len()).all(|length| with_any_key_version(&whole[..length]).is_none()));
        assert_eq!(with_any_key_version(&[&[FRAME, 0x89][..], &[0xff; 9]].concat()), None);
    }
}
