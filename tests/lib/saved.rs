//! Text files as editors save them.

/// The text in UTF-16, with a byte order mark.
#[must_use]
pub fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(to_bytes).collect()
}

/// A text with LF line ends in every encoding and with every line end that Ringlog reads.
#[must_use]
pub fn forms(text: &str) -> Vec<Vec<u8>> {
    let encoded = |text: String| {
        let (little, big) = (utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes));
        [format!("\u{feff}{text}").into_bytes(), text.into_bytes(), little, big]
    };
    ["\n", "\r\n", "\r"].into_iter().flat_map(|end| encoded(text.replace('\n', end))).collect()
}

/// The text with the Latin-1 byte of `ü`, which is malformed in UTF-8, in place of each `¤`.
#[must_use]
pub fn damaged(text: &str) -> Vec<u8> {
    text.split('¤').map(str::as_bytes).collect::<Vec<_>>().join(&0xfc)
}
