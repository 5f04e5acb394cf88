//! Parses a key file. No error message quotes a line of the file, since a mistyped key is still nearly the secret.

use super::KEY_LENGTH;

/// The most keys in a file. A rotation needs two.
pub const MAX_KEYS: usize = 16;

/// The reason why a key file cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// The file has only comments and empty lines.
    #[error("it has no key: write one with `openssl rand -hex 32`")]
    Empty,
    /// A line is neither hex nor base64.
    #[error("line {line} is neither hex nor base64: write one key a line, as `openssl rand -hex 32` prints it")]
    Encoding {
        /// The line, counted from 1.
        line: usize,
    },
    /// A line has too few or too many bytes.
    #[error("the key in line {line} has {bytes} bytes instead of {KEY_LENGTH}: make one with `openssl rand -hex 32`")]
    Length {
        /// The line, counted from 1.
        line: usize,
        /// The length of the decoded key.
        bytes: usize,
    },
    /// The file has more than [`MAX_KEYS`] keys.
    #[error("line {line} is one key too many: a file has at most {MAX_KEYS}")]
    TooMany {
        /// The line, counted from 1.
        line: usize,
    },
}

/// The keys of a file, in their order.
pub(super) fn keys(text: &str) -> Result<Vec<[u8; KEY_LENGTH]>, KeyFileError> {
    let mut keys = Vec::new();
    for (line, text) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        let word = text.split('#').next().unwrap_or_default().trim();
        if word.is_empty() {
            continue;
        }
        if keys.len() == MAX_KEYS {
            return Err(KeyFileError::TooMany { line });
        }
        keys.push(key(word, line)?);
    }
    Ok(keys)
}

fn key(word: &str, line: usize) -> Result<[u8; KEY_LENGTH], KeyFileError> {
    // Hex digits are valid base64 too. Read them as hex: otherwise a truncated hex key could decode as a valid,
    // different base64 key.
    let hex: Option<Vec<u32>> = word.chars().map(|digit| digit.to_digit(16)).collect();
    let bytes = match hex {
        Some(digits) if digits.len() % 2 == 1 => return Err(KeyFileError::Encoding { line }),
        Some(digits) => pack(&digits, 4),
        None => {
            let digits: Option<Vec<u32>> = word.trim_end_matches('=').chars().map(base64_digit).collect();
            pack(&digits.ok_or(KeyFileError::Encoding { line })?, 6)
        }
    };
    bytes.try_into().map_err(|bytes: Vec<u8>| KeyFileError::Length { line, bytes: bytes.len() })
}

/// The value of a base64 digit, in the standard or the URL-safe alphabet.
fn base64_digit(digit: char) -> Option<u32> {
    let after = |first: char| u32::from(digit) - u32::from(first);
    match digit {
        'A'..='Z' => Some(after('A')),
        'a'..='z' => Some(26 + after('a')),
        '0'..='9' => Some(52 + after('0')),
        '+' | '-' => Some(62),
        '/' | '_' => Some(63),
        _ => None,
    }
}

/// Joins digits of `width` bits into bytes, and drops the bits that are left over.
fn pack(digits: &[u32], width: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut pending = 0_u32;
    let mut bits = 0;
    for digit in digits {
        pending = (pending << width) | digit;
        bits += width;
        if bits >= 8 {
            bits -= 8;
            let [.., byte] = (pending >> bits).to_be_bytes();
            bytes.push(byte);
        }
    }
    bytes
}
