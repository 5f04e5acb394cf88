//! Reads Java's older keystore format, JKS. It needs no other cryptography than SHA-1.
//!
//! ```text
//! file  = magic, version 2, count, entries, SHA-1(password, a fixed phrase, all bytes before)
//! entry = 1, alias, date, encrypted key, count, certificates | 2, alias, date, certificate
//! ```

use millrace_types::Secret;
use ring::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use x509_parser::der_parser::der::parse_der;

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

/// A private key with its chain, or one trusted certificate.
pub(super) struct Entry<'a> {
    pub(super) encrypted_key: Option<&'a [u8]>,
    pub(super) certificates: Vec<&'a [u8]>,
}

/// Returns `None` if the file is malformed.
pub(super) fn entries(file: &[u8]) -> Option<Vec<Entry<'_>>> {
    let mut rest = file.strip_prefix(&MAGIC)?.strip_prefix(&[0_u8, 0, 0, 2])?;
    (0..number(&mut rest, 4)?).map(|_| entry(&mut rest)).collect()
}

fn entry<'a>(rest: &mut &'a [u8]) -> Option<Entry<'a>> {
    let tag = number(rest, 4)?;
    let _alias = field(rest, 2)?;
    let _date = rest.split_off(..8)?;
    let (encrypted_key, count) = match tag {
        1 => (Some(field(rest, 4)?), number(rest, 4)?),
        2 => (None, 1),
        _ => return None,
    };
    let mut certificates = Vec::new();
    for _ in 0..count {
        let _format = field(rest, 2)?;
        certificates.push(field(rest, 4)?);
    }
    Some(Entry { encrypted_key, certificates })
}

fn number(rest: &mut &[u8], width: usize) -> Option<usize> {
    Some(rest.split_off(..width)?.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)))
}

/// Reads a length of `width` bytes, and then that many bytes.
fn field<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = number(rest, width)?;
    rest.split_off(..length)
}

/// Whether the file is intact and has this password.
pub(super) fn has_password(file: &[u8], password: &str) -> bool {
    file.split_last_chunk::<SHA1_OUTPUT_LEN>()
        .is_some_and(|(body, sum)| hash(password, &["Mighty Aphrodite".as_bytes(), body]).as_ref() == sum.as_slice())
}

/// Returns a key as PKCS#8, or `None` if the password is wrong. The key stream is a chain of hashes of a salt.
pub(super) fn decrypt(encrypted_key: &[u8], password: &str) -> Option<Secret<Vec<u8>>> {
    let (_, info) = parse_der(encrypted_key).ok()?;
    let (salt, rest) = info.as_sequence().ok()?.get(1)?.as_slice().ok()?.split_at_checked(SHA1_OUTPUT_LEN)?;
    let (body, sum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let mut key = Vec::<u8>::with_capacity(body.len());
    let mut block = hash(password, &[salt]);
    for chunk in body.chunks(SHA1_OUTPUT_LEN) {
        key.extend(chunk.iter().zip(block.as_ref()).map(|(byte, mask)| byte ^ mask));
        block = hash(password, &[block.as_ref()]);
    }
    let key = Secret::new(key);
    (hash(password, &[key.expose().as_slice()]).as_ref() == sum.as_slice()).then_some(key)
}

fn hash(password: &str, parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for unit in password.encode_utf16() {
        context.update(&unit.to_be_bytes());
    }
    for part in parts {
        context.update(part);
    }
    context.finish()
}
