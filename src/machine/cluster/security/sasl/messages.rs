//! The messages of PLAIN (RFC 4616), OAUTHBEARER (RFC 7628) and GSSAPI (RFC 4752).

use crate::cluster::security::scram;

/// The authorization id, which may be empty, the user name and the password.
pub(super) fn parse_plain(message: &[u8]) -> Option<(&str, &str, &str)> {
    let (id, rest) = str::from_utf8(message).ok()?.split_once('\0')?;
    let (user, password) = rest.split_once('\0')?;
    (!user.is_empty() && !password.is_empty() && !password.contains('\0')).then_some((id, user, password))
}

/// The authorization id, which may be empty, and the token. Extensions (KIP-342) are ignored.
pub(super) fn parse_bearer(message: &[u8]) -> Option<(String, &str)> {
    let (id, rest) = scram::split_gs2_header(str::from_utf8(message).ok()?)?;
    let pairs = rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?;
    let (scheme, token) = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some((id, token.trim_ascii()))
}

/// GSSAPI's offer or choice of no security layer: a bit mask of layers, and a buffer size of three bytes.
pub const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

/// Whether an offer or a choice includes "no security layer". As in Kafka, the authorization id after a choice is
/// ignored: kafka-python sends the broker's name there.
pub fn allows_no_security_layer(message: &[u8]) -> bool {
    matches!(message, [layers, _, _, _, ..] if layers & NO_SECURITY_LAYER[0] != 0)
}

/// Runs every SASL parser on `data`, for fuzzing. Returns whether any accepted it.
///
/// # Panics
/// If a parser returns fields that do not add up to the message.
pub fn parse_messages(data: &[u8]) -> bool {
    let (plain, last) = (parse_plain(data), scram::parse_client_final(data));
    assert!(plain.is_none_or(|(id, user, password)| [id, user, password].join("\0").as_bytes() == data));
    assert!(last.as_ref().is_none_or(|(signed, ..)| data.starts_with(format!("{signed},p=").as_bytes())));
    let accepted = [
        plain.is_some(),
        last.is_some(),
        allows_no_security_layer(data),
        parse_bearer(data).is_some(),
        scram::ClientFirst::parse(data).is_some(),
        scram::parse_server_first(data).is_some(),
        scram::parse_server_final(data).is_some(),
    ];
    accepted.contains(&true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_has_exactly_three_fields() {
        assert_eq!(parse_plain(b"\0alice\0secret"), Some(("", "alice", "secret")));
        for bad in [&b""[..], b"alice\0secret", b"\0\0secret", b"\0alice\0", b"\0a\0b\0c", b"\0a\0\xff"] {
            assert_eq!(parse_plain(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn a_bearer_token_is_found_among_extensions() {
        let message = b"n,a=x=2Cy,\x01host=h\x01auth=bearer  a.b.c\x01trace=1\x01\x01";
        assert_eq!(parse_bearer(message), Some(("x,y".to_owned(), "a.b.c")));
        for bad in ["", "n,,\x01\x01", "n,,\x01auth=Basic a\x01\x01", "n,,\x01auth=Bearer a\x01"] {
            assert_eq!(parse_bearer(bad.as_bytes()), None, "{bad:?}");
        }
    }
}
