//! Reads certificates and private keys in the PEM format (RFC 7468).
//!
//! Kafka's users often have their keys in other formats. This module recognises those, and its errors contain the
//! command that converts them. No error contains any part of a file, because the file may hold a key.

use std::io::Read;
use std::path::{Path, PathBuf};

use millrace_types::Secret;
use rustls::pki_types::pem::{Error, PemObject};
pub use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The size limit of a file. A bundle of all public certificate authorities has about 250 KB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The reason why a file or text has no usable certificate or key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub struct PemError {
    file: Option<PathBuf>,
    problem: Problem,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Problem {
    Unreadable(String),
    TooLarge,
    Jks,
    Pkcs12,
    DerCertificate,
    DerKey,
    EncryptedKey,
    Malformed,
    NoCertificate,
    NoKey,
}

/// Returns `text` as one word of a shell, for a command that an error message suggests.
#[doc(hidden)]
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "/._-@=".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

impl PemError {
    /// Makes the message name `path` as the source of the bytes.
    #[must_use]
    pub fn in_file(self, path: &Path) -> Self {
        Self { file: Some(path.to_owned()), ..self }
    }

    fn text(&self) -> String {
        let path = self.file.as_ref().map(|path| path.display().to_string());
        let subject = path.as_deref().unwrap_or("the PEM text");
        let file = shell_word(path.as_deref().unwrap_or("FILE"));
        let convert = |what: &str, command: String| format!("{subject} is {what}; convert it to PEM with `{command}`");
        match &self.problem {
            Problem::Unreadable(reason) => format!("cannot read {subject}: {reason}"),
            Problem::TooLarge => format!("{subject} is larger than {} MiB", FILE_BYTES_MAX >> 20),
            Problem::Jks => convert(
                "a Java key store (JKS)",
                format!(
                    "keytool -importkeystore -srckeystore {file} -destkeystore store.p12 -deststoretype PKCS12 \
                     && openssl pkcs12 -in store.p12 -nodes -out store.pem"
                ),
            ),
            Problem::Pkcs12 => convert("a PKCS#12 store", format!("openssl pkcs12 -in {file} -nodes -out store.pem")),
            Problem::DerCertificate => {
                convert("a DER certificate", format!("openssl x509 -inform DER -in {file} -out certificate.pem"))
            }
            Problem::DerKey => convert("a DER key", format!("openssl pkey -inform DER -in {file} -out key.pem")),
            Problem::EncryptedKey => format!(
                "{subject} has an encrypted private key; decrypt it with `openssl pkey -in {file} -out key.pem`"
            ),
            Problem::Malformed => format!("{subject} has an incomplete or corrupt PEM section"),
            Problem::NoCertificate => format!("{subject} has no certificate (-----BEGIN CERTIFICATE-----)"),
            Problem::NoKey => format!("{subject} has no private key (-----BEGIN PRIVATE KEY-----)"),
        }
    }
}

impl From<Problem> for PemError {
    fn from(problem: Problem) -> Self {
        Self { file: None, problem }
    }
}

/// Reads a file of certificates, keys or both.
///
/// # Errors
/// The file cannot be read, is larger than 4 MiB, has a binary format, or contains an encrypted key.
pub fn read(path: &Path) -> Result<Secret<Vec<u8>>, PemError> {
    let failed = |problem: Problem| PemError::from(problem).in_file(path);
    let bytes = read_at_most(path, FILE_BYTES_MAX).map_err(|error| failed(Problem::Unreadable(error.to_string())))?;
    let bytes = bytes.ok_or_else(|| failed(Problem::TooLarge))?;
    match binary_format(bytes.expose()).or_else(|| encrypted_key(bytes.expose())) {
        Some(problem) => Err(failed(problem)),
        None => Ok(bytes),
    }
}

/// Returns the contents of a file, or `None` if it has more than `limit` bytes.
pub(crate) fn read_at_most(path: &Path, limit: u64) -> std::io::Result<Option<Secret<Vec<u8>>>> {
    let file = std::fs::File::open(path)?;
    // A buffer that grows would leave copies of a key in freed memory.
    let mut bytes = Vec::with_capacity(usize::try_from(file.metadata()?.len().min(limit) + 1).unwrap_or(0));
    let read = file.take(limit + 1).read_to_end(&mut bytes);
    let bytes = Secret::new(bytes);
    Ok((read? as u64 <= limit).then_some(bytes))
}

/// Returns all certificates of `pem` in their order, and skips other sections.
///
/// # Errors
/// There is no certificate, or a section is malformed.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(normalize(pem)?.expose()).collect();
    match found {
        Ok(found) if found.is_empty() => Err(Problem::NoCertificate.into()),
        Ok(found) => Ok(found),
        Err(_) => Err(Problem::Malformed.into()),
    }
}

/// Returns the first private key of `pem`, which may be in the format PKCS#8, PKCS#1 or SEC1.
///
/// # Errors
/// There is no key, the key is encrypted, or a section is malformed.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    if let Some(problem) = encrypted_key(pem) {
        return Err(problem.into());
    }
    PrivateKeyDer::from_pem_slice(normalize(pem)?.expose()).map_err(|error| match error {
        Error::NoItemsFound => Problem::NoKey.into(),
        _ => Problem::Malformed.into(),
    })
}

/// Puts each `-----BEGIN` and `-----END` marker on a line of its own, and removes other white space between them.
///
/// A properties file joins continued lines, so PEM text from such a file has no line breaks left.
fn normalize(pem: &[u8]) -> Result<Secret<Vec<u8>>, PemError> {
    const DASHES: &[u8] = b"-----";
    if let Some(problem) = binary_format(pem) {
        return Err(problem.into());
    }
    let mut out = Vec::with_capacity(pem.len() * 2);
    let mut rest = pem;
    while let Some(start) = find(rest, b"-----BEGIN ") {
        let section = &rest[start + DASHES.len()..];
        let parts = find(section, DASHES).and_then(|label_end| {
            let (label, after) = (&section[..label_end], &section[label_end + DASHES.len()..]);
            let (body, end) = after.split_at(find(after, b"-----END ")?);
            Some((label, body, end.split_at(find(&end[DASHES.len()..], DASHES)? + 2 * DASHES.len())))
        });
        let Some((label, body, (end, after))) = parts else {
            drop(Secret::new(out));
            return Err(Problem::Malformed.into());
        };
        out.extend([DASHES, label, DASHES, b"\n"].into_iter().flatten());
        out.extend(body.iter().filter(|byte| !byte.is_ascii_whitespace()));
        out.extend([b"\n", end, b"\n"].into_iter().flatten());
        rest = after;
    }
    Ok(out.into())
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

fn encrypted_key(pem: &[u8]) -> Option<Problem> {
    let markers: [&[u8]; 2] = [b"-----BEGIN ENCRYPTED PRIVATE KEY-----", b"Proc-Type: 4,ENCRYPTED"];
    markers.iter().any(|marker| find(pem, marker).is_some()).then_some(Problem::EncryptedKey)
}

/// Recognises the binary formats of certificates and keys by their first bytes.
fn binary_format(bytes: &[u8]) -> Option<Problem> {
    let content = match bytes {
        [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => return Some(Problem::Jks),
        // An ASN.1 sequence starts with 0x30 and its length. From 0x80 on, that byte counts the bytes of the length.
        [0x30, length @ 0x80..=0x84, rest @ ..] => rest.get(usize::from(length - 0x80)..)?,
        [0x30, 0..0x80, rest @ ..] if rest.starts_with(&[2, 1]) => rest,
        _ => return None,
    };
    // PKCS#12 starts with its version 3, a key with a lower version, and a certificate with another sequence.
    Some(match content {
        [2, 1, 3, ..] => Problem::Pkcs12,
        [2, 1, ..] => Problem::DerKey,
        _ => Problem::DerCertificate,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair() -> rcgen::CertifiedKey<rcgen::KeyPair> {
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap()
    }

    #[test]
    fn every_layout_of_pem_text_is_read() {
        let pair = pair();
        let text =
            format!("Bag Attributes\n{}{}{}", pair.cert.pem(), pair.signing_key.serialize_pem(), pair.cert.pem());
        let with_bom = format!("\u{feff}{}", text.trim_start_matches("Bag Attributes\n"));
        for text in [text.replace('\n', "\r\n"), text.replace('\n', " "), text.replace('\n', ""), with_bom, text] {
            assert_eq!(certificates(text.as_bytes()).unwrap(), [pair.cert.der().clone(), pair.cert.der().clone()]);
            assert_eq!(private_key(text.as_bytes()).unwrap().secret_der(), pair.signing_key.serialize_der());
        }
    }

    #[test]
    fn a_command_keeps_a_path_in_one_word() {
        let error = PemError { file: Some("it's a.p12".into()), problem: Problem::Pkcs12 }.to_string();
        assert!(error.contains(r"-in 'it'\''s a.p12' -nodes"), "{error}");
    }

    #[test]
    fn a_file_of_another_format_gets_its_conversion_command() {
        let (pair, folder) = (pair(), tempfile::tempdir().unwrap());
        let path = folder.path().join("store");
        for (bytes, expected) in [
            (vec![0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2], "keytool -importkeystore -srckeystore"),
            (vec![0x30, 0x82, 9, 9, 2, 1, 3, 0x30], "openssl pkcs12 -in"),
            (pair.cert.der().to_vec(), "openssl x509 -inform DER"),
            (pair.signing_key.serialize_der(), "openssl pkey -inform DER"),
            (b"-----BEGIN ENCRYPTED PRIVATE KEY-----\n".to_vec(), "decrypt it with `openssl pkey -in"),
            (vec![b' '; (4 << 20) + 1], "larger than 4 MiB"),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let error = read(&path).unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains(path.to_str().unwrap()), "{error}");
        }
        assert!(read(&folder.path().join("absent")).unwrap_err().to_string().starts_with("cannot read"));
    }

    #[test]
    fn a_truncated_key_is_an_error() {
        let key = pair().signing_key.serialize_pem();
        for end in 0..key.trim_end().len() {
            assert!(private_key(&key.as_bytes()[..end]).is_err(), "{end}");
        }
        assert_eq!(certificates(key.as_bytes()), Err(Problem::NoCertificate.into()));
    }
}
