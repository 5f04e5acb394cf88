//! Expands backslash escapes such as `\n` in flag values, since shells pass them through literally.

/// Replaces the sequences `\n`, `\r`, `\t`, `\0` and `\xHH` by their bytes. Before any other character, the backslash
/// is removed.
pub(super) fn unescape(text: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.extend_from_slice(rest.get(..at).unwrap_or_default().as_bytes());
        rest = rest.get(at + 1..).unwrap_or_default();
        let hex = rest.strip_prefix('x').and_then(|digits| u8::from_str_radix(digits.get(..2)?, 16).ok());
        let (byte, length) = match (hex, rest.as_bytes().first()) {
            (Some(byte), _) => (byte, 3),
            (None, Some(b'n')) => (b'\n', 1),
            (None, Some(b'r')) => (b'\r', 1),
            (None, Some(b't')) => (b'\t', 1),
            (None, Some(b'0')) => (0, 1),
            (None, Some(b'\\')) | (None, None) => (b'\\', rest.len().min(1)),
            // Unknown escape sequence: drop the backslash and keep the character after it.
            (None, Some(_)) => continue,
        };
        out.push(byte);
        rest = rest.get(length..).unwrap_or_default();
    }
    out.extend_from_slice(rest.as_bytes());
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_are_replaced_by_bytes() {
        for (text, bytes) in [
            (r"a\tb\n", &b"a\tb\n"[..]),
            (r"\x1f\xFF\r\0", b"\x1f\xff\r\0"),
            (r"\\t\", b"\\t\\"),
            (r"\|\é\xzz", "|éxzz".as_bytes()),
            ("::", b"::"),
            ("", b""),
        ] {
            assert_eq!(unescape(text), bytes, "{text}");
        }
    }
}
