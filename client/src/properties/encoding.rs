//! Decodes a file of settings from the encodings of Java, and of common editors and shells.

use std::io::{Error, ErrorKind};

/// Decodes UTF-8, or UTF-16 with a byte order mark, and drops that mark. Invalid UTF-8 is decoded as ISO-8859-1, the
/// encoding of Java's properties files, and accepted if `latin` returns true for the decoded text.
///
/// # Errors
/// The bytes have none of these encodings.
pub fn decode(bytes: &[u8], latin: impl Fn(&str) -> bool) -> Result<String, Error> {
    let invalid = |text: String| Error::new(ErrorKind::InvalidData, text);
    match bytes {
        [0xff, 0xfe, rest @ ..] => {
            utf16(rest, u16::from_le_bytes).ok_or_else(|| invalid("it is not valid UTF-16".into()))
        }
        [0xfe, 0xff, rest @ ..] => {
            utf16(rest, u16::from_be_bytes).ok_or_else(|| invalid("it is not valid UTF-16".into()))
        }
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => match std::str::from_utf8(rest) {
            Ok(text) => Ok(text.to_owned()),
            Err(error) => {
                let text: String = rest.iter().copied().map(char::from).collect();
                if latin(&text) {
                    return Ok(text);
                }
                let line = rest.iter().take(error.valid_up_to()).filter(|byte| **byte == b'\n').count() + 1;
                Err(invalid(format!("line {line} is not UTF-8: save the file in that encoding")))
            }
        },
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    if rest.is_empty() { String::from_utf16(&units).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encodings_of_editors_are_read() {
        let utf16: Vec<u8> = "\u{feff}ä=1".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let swapped: Vec<u8> = "\u{feff}ä=1".encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in ["ä=1".as_bytes(), "\u{feff}ä=1".as_bytes(), &utf16, &swapped, b"\xe4=1"] {
            assert_eq!(decode(bytes, |_| true).expect("readable"), "ä=1", "{bytes:?}");
        }
        let error = decode(b"a=1\nb=\xe4", |_| false).expect_err("no UTF-8").to_string();
        assert!(error.contains("line 2 is not UTF-8"), "{error}");
    }
}
