//! Integers of variable length: signed in records, unsigned in messages with compact lengths (KIP-482).

use bytes::BufMut;
use thiserror::Error;

/// The reason why a field of a record cannot be read, with the name of the field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum FieldError {
    /// The bytes end inside the field.
    #[error("truncated: {0}")]
    Truncated(&'static str),
    /// The field has an impossible value.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

/// Takes a signed (zigzag) integer from the start of `bytes`.
///
/// # Errors
/// The integer is incomplete, or does not fit 64 bits.
#[inline(always)]
#[allow(clippy::inline_always, reason = "a call returns its result through memory, several times for each record")]
pub(crate) fn take_varint(bytes: &mut &[u8]) -> Result<i64, FieldError> {
    // Most lengths and deltas of a record take one or two bytes.
    match **bytes {
        [byte, ref rest @ ..] if byte < 0x80 => {
            *bytes = rest;
            Ok(unzigzag(u64::from(byte)))
        }
        [low, high, ref rest @ ..] if high < 0x80 => {
            *bytes = rest;
            Ok(unzigzag(u64::from(low & 0x7f) | (u64::from(high) << 7)))
        }
        _ => take_long_varint(bytes),
    }
}

fn take_long_varint(bytes: &mut &[u8]) -> Result<i64, FieldError> {
    let mut value = 0;
    for (at, &byte) in bytes.iter().take(10).enumerate() {
        // The first nine bytes hold 63 bits, so the tenth may add only one more.
        if at == 9 && byte > 1 {
            break;
        }
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            *bytes = bytes.get(at + 1..).unwrap_or_default();
            return Ok(unzigzag(value));
        }
    }
    Err(if bytes.len() < 10 { FieldError::Truncated("varint") } else { FieldError::Invalid("varint") })
}

/// Takes a length from the start of `bytes`. Returns `None` for -1, which means null.
///
/// # Errors
/// The length is malformed, is below -1, or exceeds the number of remaining bytes.
#[inline(always)]
#[allow(clippy::inline_always, reason = "a call returns its result through memory, several times for each record")]
pub(crate) fn take_length(bytes: &mut &[u8], name: &'static str) -> Result<Option<usize>, FieldError> {
    match take_varint(bytes)? {
        -1 => Ok(None),
        value => match usize::try_from(value) {
            Ok(length) if length <= bytes.len() => Ok(Some(length)),
            Ok(_) => Err(FieldError::Truncated(name)),
            Err(_) => Err(FieldError::Invalid(name)),
        },
    }
}

/// Takes an unsigned integer from the start of `bytes`. Returns `None` if it is incomplete or does not fit 32 bits.
pub fn take_unsigned(bytes: &mut &[u8]) -> Option<u32> {
    let mut value = 0;
    for shift in (0..35).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        let bits = u32::from(byte & 0x7f);
        if shift == 28 && bits > 0x0f {
            return None;
        }
        value |= bits << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Appends `value` as an unsigned integer.
pub fn put_unsigned(out: &mut impl BufMut, value: u32) {
    let mut rest = value;
    while rest >= 0x80 {
        out.put_u8((rest & 0x7f) as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

/// Appends `value` as a signed integer.
pub(crate) fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = zigzag(value);
    while rest >= 0x80 {
        out.push((rest & 0x7f) as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Returns the encoded size of `value` as a signed integer.
pub(crate) fn varint_size(value: i64) -> usize {
    let bits = u64::BITS - (zigzag(value) | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

const fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

const fn unzigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn known_encodings() {
        for (value, bytes) in [
            (0, &[0_u8][..]),
            (-1, &[1]),
            (1, &[2]),
            (63, &[0x7e]),
            (-64, &[0x7f]),
            (64, &[0x80, 1]),
            (i64::MIN, &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]),
        ] {
            let mut out = Vec::new();
            put_varint(&mut out, value);
            assert_eq!(out, bytes, "{value}");
        }
    }

    #[test]
    fn incomplete_and_too_long_integers_are_refused() {
        assert_eq!(take_varint(&mut &[][..]), Err(FieldError::Truncated("varint")));
        assert_eq!(take_varint(&mut &[0x80, 0x80][..]), Err(FieldError::Truncated("varint")));
        assert_eq!(take_varint(&mut &[0x80; 11][..]), Err(FieldError::Invalid("varint")));
        let beyond_64_bits = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2];
        assert_eq!(take_varint(&mut &beyond_64_bits[..]), Err(FieldError::Invalid("varint")));
    }

    #[test]
    fn a_length_is_null_or_within_the_bytes_that_follow() {
        assert_eq!(take_length(&mut &[1][..], "key"), Ok(None));
        assert_eq!(take_length(&mut &[2, 7][..], "key"), Ok(Some(1)));
        assert_eq!(take_length(&mut &[4, 7][..], "key"), Err(FieldError::Truncated("key")));
        assert_eq!(take_length(&mut &[3, 7][..], "key"), Err(FieldError::Invalid("key")));
    }

    #[test]
    fn unsigned_integers_have_32_bits() {
        for value in [0, 1, 0x7f, 0x80, 0x3fff, 0x4000, u32::MAX] {
            let mut out = Vec::new();
            put_unsigned(&mut out, value);
            assert_eq!(take_unsigned(&mut &out[..]), Some(value));
        }
        assert_eq!(take_unsigned(&mut &[0x80][..]), None);
        assert_eq!(take_unsigned(&mut &[0xff, 0xff, 0xff, 0xff, 0x1f][..]), None);
        assert_eq!(take_unsigned(&mut &[0xff; 6][..]), None);
    }

    proptest! {
        #[test]
        fn a_written_integer_is_read_back(value: i64, tail: Vec<u8>) {
            let mut out = Vec::new();
            put_varint(&mut out, value);
            prop_assert_eq!(out.len(), varint_size(value));
            out.extend_from_slice(&tail);
            let mut rest = out.as_slice();
            prop_assert_eq!(take_varint(&mut rest), Ok(value));
            prop_assert_eq!(rest, tail.as_slice());
        }
    }
}
