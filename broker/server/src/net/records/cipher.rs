//! Encrypts or decrypts the TLS records of one direction in place (RFC 8446 section 5, RFC 5288, RFC 7905).

use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use rustls::ConnectionTrafficSecrets;

use super::{ALERT, APPLICATION_DATA, HEADER_LEN, MAX_CONTENT, RecordError};

/// The length of the authentication tag at the end of a record.
const TAG: usize = 16;

/// The protocol version in the header of every record, even in TLS 1.3.
const VERSION: [u8; 2] = [3, 3];

/// The bytes that one AES-GCM key may encrypt: 2^24 full records (RFC 8446 section 5.5).
const GCM_LIMIT: u64 = 1 << 38;

/// The format of a record, which depends on the version and the cipher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// The type of the content is encrypted, and follows the content.
    Tls13,
    /// The last 8 bytes of the nonce precede the content.
    Tls12Gcm,
    Tls12ChaCha,
}

/// The key and the sequence number of one direction.
pub(super) struct Cipher {
    key: LessSafeKey,
    iv: [u8; 12],
    sequence: u64,
    layout: Layout,
    /// The bytes that the key may still encrypt. Each record is charged two AES blocks more than its content.
    pub(super) budget: u64,
}

impl Cipher {
    pub(super) fn new(extracted: (u64, ConnectionTrafficSecrets), is_13: bool) -> Result<Self, RecordError> {
        let (sequence, secrets) = extracted;
        let (algorithm, key, iv, layout, budget) = match &secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (&AES_128_GCM, key, iv, Layout::Tls12Gcm, GCM_LIMIT),
            ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (&AES_256_GCM, key, iv, Layout::Tls12Gcm, GCM_LIMIT),
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => {
                (&CHACHA20_POLY1305, key, iv, Layout::Tls12ChaCha, u64::MAX)
            }
            _ => return Err(RecordError::Keys),
        };
        Ok(Self {
            key: LessSafeKey::new(UnboundKey::new(algorithm, key.as_ref()).map_err(|_| RecordError::Keys)?),
            iv: iv.as_ref().try_into().map_err(|_| RecordError::Keys)?,
            sequence,
            layout: if is_13 { Layout::Tls13 } else { layout },
            budget,
        })
    }

    pub(super) fn is_13(&self) -> bool {
        self.layout == Layout::Tls13
    }

    /// Returns the sequence number of the next record and its nonce. No nonce is returned twice.
    fn next(&mut self) -> Result<(u64, [u8; 12]), RecordError> {
        let sequence = self.sequence;
        let mut nonce = self.iv;
        self.sequence = sequence.checked_add(1).ok_or(RecordError::Exhausted)?;
        nonce[4..].iter_mut().zip(sequence.to_be_bytes()).for_each(|(byte, counted)| *byte ^= counted);
        Ok((sequence, nonce))
    }

    /// Appends a record of type `kind` to `out`. `fill` appends the content, at most [`MAX_CONTENT`] bytes.
    ///
    /// After an error, `out` may contain clear text and must not be sent.
    pub(super) fn seal(
        &mut self,
        kind: u8,
        out: &mut Vec<u8>,
        fill: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), RecordError> {
        let (sequence, nonce) = self.next()?;
        let start = out.len();
        out.extend_from_slice(&[0; HEADER_LEN]);
        if self.layout == Layout::Tls12Gcm {
            out.extend_from_slice(&nonce[4..]);
        }
        let content = out.len();
        fill(out);
        let length = out.len() - content;
        self.budget = self.budget.saturating_sub(length as u64 + 32);
        if self.is_13() {
            out.push(kind);
        }
        let header = header(if self.is_13() { APPLICATION_DATA } else { kind }, out.len() - start - HEADER_LEN + TAG)?;
        out[start..start + HEADER_LEN].copy_from_slice(&header);
        let older = tls12_aad(sequence, kind, length)?;
        let aad = Aad::from(if self.is_13() { &header[..] } else { &older[..] });
        let tag = self.key.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), aad, &mut out[content..]);
        out.extend_from_slice(tag.map_err(|_| RecordError::Keys)?.as_ref());
        Ok(())
    }

    /// Decrypts the record that fills `buffer` from `start` to its end. Returns the type and the length of the content.
    ///
    /// The cipher writes the content to the front of `buffer` as it decrypts. So the contents of consecutive records
    /// are joined without a copy.
    pub(super) fn open(&mut self, buffer: &mut [u8], start: usize) -> Result<(u8, usize), RecordError> {
        let (sequence, mut nonce) = self.next()?;
        let record = buffer.get(start..).and_then(<[u8]>::split_first_chunk::<HEADER_LEN>);
        let (&header, rest) = record.ok_or(RecordError::Corrupt)?;
        // TLS 1.3 authenticates the version in the header and ignores its value. TLS 1.2 authenticates `VERSION`.
        let kinds = if self.is_13() { APPLICATION_DATA..=APPLICATION_DATA } else { ALERT..=APPLICATION_DATA };
        if !kinds.contains(&header[0]) {
            return Err(RecordError::Unexpected);
        } else if !self.is_13() && header[1..3] != VERSION {
            return Err(RecordError::Corrupt);
        }
        let mut content = start + HEADER_LEN;
        if self.layout == Layout::Tls12Gcm {
            nonce[4..].copy_from_slice(rest.first_chunk::<8>().ok_or(RecordError::Corrupt)?);
            content += 8;
        }
        let length = buffer.len().checked_sub(content + TAG).ok_or(RecordError::Corrupt)?;
        if length > MAX_CONTENT + usize::from(self.is_13()) {
            return Err(RecordError::TooLarge);
        }
        let older = tls12_aad(sequence, header[0], length)?;
        let aad = Aad::from(if self.is_13() { &header[..] } else { &older[..] });
        let plain = self.key.open_within(Nonce::assume_unique_for_key(nonce), aad, buffer, content..);
        let plain = plain.map_err(|_| RecordError::Corrupt)?;
        if !self.is_13() {
            return Ok((header[0], length));
        }
        // In TLS 1.3, the type follows the content, and zeros may pad the record after it.
        let length = plain.iter().rposition(|byte| *byte != 0);
        length.map(|length| (plain[length], length)).ok_or(RecordError::Unexpected)
    }
}

fn header(kind: u8, length: usize) -> Result<[u8; HEADER_LEN], RecordError> {
    let [high, low] = u16::try_from(length).map_err(|_| RecordError::TooLarge)?.to_be_bytes();
    Ok([kind, VERSION[0], VERSION[1], high, low])
}

/// Returns the additional data that TLS 1.2 authenticates with a content of `length` bytes.
fn tls12_aad(sequence: u64, kind: u8, length: usize) -> Result<[u8; 8 + HEADER_LEN], RecordError> {
    let mut aad = [0; 8 + HEADER_LEN];
    aad[..8].copy_from_slice(&sequence.to_be_bytes());
    aad[8..].copy_from_slice(&header(kind, length)?);
    Ok(aad)
}
