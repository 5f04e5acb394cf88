//! Reads certificates and private keys in the PEM format (RFC 7468).
//!
//! Kafka's users often have their keys in other formats. This module recognises those, and its errors contain the
//! command that converts them. No error contains any part of a file, because the file may hold a key.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_types::Secret;
use millrace_types::shell;
use pkcs5::EncryptionScheme;
use pkcs5::der::asn1::AnyRef;
use pkcs5::der::{self, Decode};
use rustls::pki_types::pem::{Error, PemObject};
pub use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::secret_file::read_at_most;

/// The size limit of a file. A bundle of all public certificate authorities has about 250 KB.
pub(crate) const FILE_BYTES_MAX: u64 = 4 << 20;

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
    Pkcs7 { is_der: bool },
    DerCertificate,
    DerKey,
    EncryptedKey { has_certificates: bool },
    WrongPassword,
    Malformed,
    NoCertificate,
    NoKey,
}

/// Returns the name of a file beside `input` that does not exist yet, so that a suggested command overwrites nothing.
fn new_file(input: &Path, stem: &str, extension: &str) -> String {
    let numbers = std::iter::once(String::new()).chain((2..100).map(|number| format!("-{number}")));
    let mut paths = numbers.map(|number| input.with_file_name(format!("{stem}{number}.{extension}")));
    shell::word(&paths.find(|path| path != input && !path.exists()).unwrap_or_default().display().to_string())
}

/// Returns the command that converts a PKCS#12 store, or else one of Java, to a PEM file with the name `stem`.
#[doc(hidden)]
#[must_use]
pub fn store_conversion(path: &Path, stem: &str, is_pkcs12: bool) -> String {
    let file = shell::word(&path.display().to_string());
    let p12 = new_file(path, stem, "p12");
    let pem = new_file(path, stem, "pem");
    if is_pkcs12 {
        format!("`openssl pkcs12 -in {file} -nodes -out {pem}` (add -legacy if OpenSSL calls its cipher unsupported)")
    } else {
        format!(
            "`keytool -importkeystore -srckeystore {file} -destkeystore {p12} -deststoretype PKCS12 \
             && openssl pkcs12 -in {p12} -nodes -out {pem}`"
        )
    }
}

impl PemError {
    /// Makes the message name `path` as the source of the bytes.
    #[must_use]
    pub fn in_file(self, path: &Path) -> Self {
        Self { file: Some(path.to_owned()), ..self }
    }

    fn text(&self) -> String {
        let subject = self.file.as_ref().map_or_else(|| "the PEM text".to_owned(), |path| path.display().to_string());
        let path = self.file.as_deref().unwrap_or_else(|| Path::new("FILE"));
        let file = shell::word(&path.display().to_string());
        let out = |stem| new_file(path, stem, "pem");
        let convert = |what: &str, command: String| {
            format!("{subject} is {what}; convert it to PEM with {command}, and use the result in its place")
        };
        match &self.problem {
            Problem::Unreadable(reason) => format!("cannot read {subject}: {reason}"),
            Problem::TooLarge => format!("{subject} is larger than {} MiB", FILE_BYTES_MAX >> 20),
            Problem::Jks => convert("a Java key store (JKS)", store_conversion(path, "store", false)),
            Problem::Pkcs12 => convert("a PKCS#12 store", store_conversion(path, "store", true)),
            Problem::Pkcs7 { is_der } => {
                let form = if *is_der { "DER" } else { "PEM" };
                let out = out("certificate");
                convert("a PKCS#7 bundle", format!("`openssl pkcs7 -inform {form} -in {file} -print_certs -out {out}`"))
            }
            Problem::DerCertificate => convert(
                "a DER certificate",
                format!("`openssl x509 -inform DER -in {file} -out {}`", out("certificate")),
            ),
            Problem::DerKey => {
                convert("a DER key", format!("`openssl pkey -inform DER -in {file} -out {}`", out("key")))
            }
            Problem::EncryptedKey { has_certificates } => {
                let out = out("key");
                let copy = format!(" && sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' {file} >> {out}");
                format!(
                    "{subject} has an encrypted private key; decrypt it with `openssl pkey -in {file} -out {out}{}`, \
                     and use the result in its place",
                    if *has_certificates { copy.as_str() } else { "" }
                )
            }
            Problem::WrongPassword => format!("cannot decrypt the key in {subject}: check `ssl.key.password`"),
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
/// The file cannot be read, is larger than 4 MiB, or has a binary format.
pub fn read(path: &Path) -> Result<Secret<Vec<u8>>, PemError> {
    let failed = |problem: Problem| PemError::from(problem).in_file(path);
    let bytes = read_at_most(path, FILE_BYTES_MAX).map_err(|error| failed(Problem::Unreadable(error.to_string())))?;
    let bytes = bytes.ok_or_else(|| failed(Problem::TooLarge))?;
    match (binary_format(bytes.expose()), bytes.expose().as_slice()) {
        (Some(problem), _) => Err(failed(problem)),
        // PowerShell redirects output as UTF-16. PEM is ASCII, so every second byte is zero.
        (None, [0xff, 0xfe, rest @ ..] | [0xfe, 0xff, rest @ ..]) => {
            let mut narrow = Vec::with_capacity(rest.len());
            narrow.extend(rest.iter().filter(|byte| **byte != 0));
            Ok(narrow.into())
        }
        (None, _) => Ok(bytes),
    }
}

/// Returns all certificates of `pem` in their order, and skips other sections.
///
/// # Errors
/// There is no certificate, or a section is malformed.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(normalize(pem, b"CERTIFICATE")?.expose()).collect();
    match found {
        Ok(found) if found.is_empty() && find(pem, b"-----BEGIN PKCS7").is_some() => {
            Err(Problem::Pkcs7 { is_der: false }.into())
        }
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
    PrivateKeyDer::from_pem_slice(normalize(pem, b"PRIVATE KEY")?.expose()).map_err(|error| match error {
        Error::NoItemsFound => Problem::NoKey.into(),
        _ => Problem::Malformed.into(),
    })
}

/// Like [`private_key`], but decrypts PKCS#8 with AES. A key with an older cipher gets the command that converts it.
pub(crate) fn private_key_with(pem: &[u8], password: &Secret) -> Result<PrivateKeyDer<'static>, PemError> {
    if password.expose().is_empty() {
        return private_key(pem);
    }
    let Some((scheme, encrypted)) = encrypted_parts(pem) else {
        return private_key(pem);
    };
    // A wrong password sometimes leaves valid padding.
    let key = scheme.decrypt(password.expose(), &encrypted).ok().filter(|key| AnyRef::from_der(key).is_ok());
    Ok(PrivateKeyDer::Pkcs8(key.ok_or(Problem::WrongPassword)?.into()))
}

/// Returns the two fields of an `EncryptedPrivateKeyInfo` (RFC 5958), if its cipher is supported.
fn encrypted_parts(pem: &[u8]) -> Option<(EncryptionScheme, Vec<u8>)> {
    let section = normalize(pem, b"ENCRYPTED PRIVATE KEY").ok()?;
    let bytes = STANDARD.decode(section.expose().split(|byte| *byte == b'\n').nth(1)?).ok()?;
    let parts: der::Result<(EncryptionScheme, Vec<u8>)> = AnyRef::from_der(&bytes)
        .ok()?
        .sequence(|fields| Ok((EncryptionScheme::decode(fields)?, AnyRef::decode(fields)?.value().to_vec())));
    parts.ok().filter(|(scheme, _)| matches!(scheme, EncryptionScheme::Pbes2(_)))
}

/// Returns the sections whose label ends with `wanted`, each with its markers and its content on three lines.
///
/// A properties file joins continued lines, so PEM text from such a file has no line breaks left. In a variable of the
/// environment, they often stand as `\n`.
fn normalize(pem: &[u8], wanted: &[u8]) -> Result<Secret<Vec<u8>>, PemError> {
    const DASHES: &[u8] = b"-----";
    if let Some(problem) = binary_format(pem) {
        return Err(problem.into());
    }
    let mut out = Vec::with_capacity(pem.len() * 2);
    let mut rest = pem;
    while let Some(start) = find(rest, b"-----BEGIN ") {
        let section = &rest[start + DASHES.len()..];
        let parts = find(section, DASHES).and_then(|label_end| {
            let label = &section[..label_end];
            let after = &section[label_end + DASHES.len()..];
            let (body, end) = after.split_at(find(after, b"-----END ")?);
            Some((label, body, end.split_at(find(&end[DASHES.len()..], DASHES)? + 2 * DASHES.len())))
        });
        let Some((label, body, (end, after))) = parts else {
            drop(Secret::new(out));
            return Err(Problem::Malformed.into());
        };
        if label.ends_with(wanted) {
            out.extend([DASHES, label, DASHES, b"\n"].into_iter().flatten());
            for (at, part) in body.split(|byte| *byte == b'\\').enumerate() {
                let part = part.get(usize::from(at > 0 && matches!(part, [b'n' | b'r', ..]))..).unwrap_or_default();
                out.extend(part.iter().filter(|byte| !byte.is_ascii_whitespace()));
            }
            out.extend([b"\n", end, b"\n"].into_iter().flatten());
        }
        rest = after;
    }
    Ok(out.into())
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

fn encrypted_key(pem: &[u8]) -> Option<Problem> {
    let markers: [&[u8]; 2] = [b"-----BEGIN ENCRYPTED PRIVATE KEY-----", b"Proc-Type: 4,ENCRYPTED"];
    let has_certificates = find(pem, b"-----BEGIN CERTIFICATE-----").is_some();
    markers.iter().any(|marker| find(pem, marker).is_some()).then_some(Problem::EncryptedKey { has_certificates })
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
    // PKCS#12 starts with its version 3, a key with a lower version, and PKCS#7 with an object identifier. An
    // encrypted key starts with a sequence that has such an identifier first, and a certificate with another one.
    Some(match content {
        [2, 1, 3, ..] => Problem::Pkcs12,
        [2, 1, ..] | [0x30, 0..0x80, 6, ..] => Problem::DerKey,
        [6, ..] => Problem::Pkcs7 { is_der: true },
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
        for text in [
            text.replace('\n', "\r\n"),
            text.replace('\n', " "),
            text.replace('\n', ""),
            text.replace('\n', r"\r\n"),
            with_bom,
            text,
        ] {
            assert_eq!(certificates(text.as_bytes()).unwrap(), [pair.cert.der().clone(), pair.cert.der().clone()]);
            assert_eq!(private_key(text.as_bytes()).unwrap().secret_der(), pair.signing_key.serialize_der());
        }
    }

    #[test]
    fn a_file_in_utf_16_is_read() {
        let pair = pair();
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("\u{feff}{}", pair.cert.pem());
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            std::fs::write(&file, text.encode_utf16().flat_map(bytes).collect::<Vec<_>>()).unwrap();
            assert_eq!(certificates(read(file.path()).unwrap().expose()).unwrap(), [pair.cert.der().clone()]);
        }
    }

    #[test]
    fn a_command_keeps_a_path_in_one_word() {
        let error = PemError { file: Some("it's a.p12".into()), problem: Problem::Pkcs12 }.to_string();
        assert!(error.contains(r"-in 'it'\''s a.p12' -nodes"), "{error}");
    }

    #[test]
    fn a_file_of_another_format_gets_its_conversion_command() {
        let pair = pair();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("store");
        for (bytes, expected) in [
            (vec![0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2], "keytool -importkeystore -srckeystore"),
            (vec![0x30, 0x82, 9, 9, 2, 1, 3, 0x30], "openssl pkcs12 -in"),
            (pair.cert.der().to_vec(), "openssl x509 -inform DER"),
            (pair.signing_key.serialize_der(), "openssl pkey -inform DER"),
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
