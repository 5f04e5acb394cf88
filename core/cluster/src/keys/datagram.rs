//! Seals and opens the datagrams of gossip with XChaCha20-Poly1305 (membership G3).
//!
//! ```text
//! format (1) | key number (1) | cluster tag (8) | nonce (24) | encrypted payload | authentication tag (16)
//! ```
//!
//! The authentication tag also covers the first three fields, which are not encrypted.

use std::fmt;

use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};
use sha2::{Digest, Sha256};

use super::{Key, KeyRing};

/// The format of the datagrams that this release sends.
const FORMAT: u8 = 1;

/// The length of format, key number and cluster tag.
const HEAD_LENGTH: usize = 10;

/// The length of a nonce. [`super::ReplayGuard`] chooses its content.
pub const NONCE_LENGTH: usize = 24;

/// The bytes that sealing adds to a payload.
pub const SEAL_LENGTH: usize = HEAD_LENGTH + NONCE_LENGTH + 16;

/// The longest datagram. With the headers of IPv6 and UDP it has 1,280 bytes, which no network fragments.
pub const MAX_DATAGRAM: usize = 1_232;

/// A hash of the cluster id. It lets the receiver distinguish a datagram of another cluster from a datagram with a
/// wrong key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterTag([u8; 8]);

impl ClusterTag {
    /// The tag of the cluster `cluster_id`.
    #[must_use]
    pub fn of(cluster_id: &str) -> Self {
        let hash = Sha256::new().chain_update("millrace cluster tag 1").chain_update(cluster_id).finalize();
        let [a, b, c, d, e, f, g, h, ..]: [u8; 32] = hash.into();
        Self([a, b, c, d, e, f, g, h])
    }
}

impl fmt::Display for ClusterTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// The reason why a datagram is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DatagramError {
    /// It is too short or too long, or has an unknown format.
    #[error("it is no gossip of this release")]
    Format,
    /// It has the tag of another cluster.
    #[error("it is of another cluster")]
    Cluster,
    /// No key of the ring opens it. It may also have been changed on its way.
    #[error("no key of this broker opens it")]
    Key,
}

/// Returns the nonce of a datagram. It is authentic if [`KeyRing::open`] accepts the datagram.
#[must_use]
pub fn nonce_of(datagram: &[u8]) -> Option<[u8; NONCE_LENGTH]> {
    datagram.get(HEAD_LENGTH..)?.first_chunk().copied()
}

impl Key {
    const fn number(&self) -> u8 {
        self.fingerprint[0]
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new(&self.datagrams.into())
    }
}

impl KeyRing {
    /// Seals `payload` with the first key. The caller must never use a `nonce` twice. Returns `None` if the datagram
    /// would be longer than [`MAX_DATAGRAM`].
    #[must_use]
    pub fn seal(&self, cluster: ClusterTag, nonce: [u8; NONCE_LENGTH], payload: &[u8]) -> Option<Vec<u8>> {
        if payload.len() > MAX_DATAGRAM - SEAL_LENGTH {
            return None;
        }
        let head = [[FORMAT, self.first.number()].as_slice(), &cluster.0].concat();
        let sealed = self.first.cipher().encrypt(&nonce.into(), Payload { msg: payload, aad: &head }).ok()?;
        Some([head.as_slice(), &nonce, &sealed].concat())
    }

    /// Returns the payload of a datagram that was sealed for `cluster` with any key of the ring.
    ///
    /// # Errors
    /// The datagram is malformed, of another cluster, or not authentic.
    pub fn open(&self, cluster: ClusterTag, datagram: &[u8]) -> Result<Vec<u8>, DatagramError> {
        let (head, rest) = datagram.split_first_chunk::<HEAD_LENGTH>().ok_or(DatagramError::Format)?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_LENGTH>().ok_or(DatagramError::Format)?;
        let [format, number, tag @ ..] = *head;
        if format != FORMAT || !(SEAL_LENGTH..=MAX_DATAGRAM).contains(&datagram.len()) {
            return Err(DatagramError::Format);
        }
        if tag != cluster.0 {
            return Err(DatagramError::Cluster);
        }
        // Two keys may have the same number, so each of them is tried.
        let mut keys = self.accepted().into_iter().filter(|key| key.number() == number);
        let open = |key: &Key| key.cipher().decrypt(&(*nonce).into(), Payload { msg: sealed, aad: head }).ok();
        keys.find_map(open).ok_or(DatagramError::Key)
    }
}
