//! The cluster keys. A broker proves with them that it may join or contact the cluster, and encrypts its gossip
//! datagrams with them (membership J10, G3, G4). Each key is also the seed of a CA for TLS between brokers (security
//! S23).
//!
//! A broker sends with the first key of its key ring, and accepts any key of the ring. So a key can be replaced without
//! downtime in three rounds: add the new key everywhere, make it the first everywhere, remove the old one.
//!
//! A broker with `cluster.key.file` also accepts the key that is derived from the cluster id while `peer.tls` is
//! `accept` or `prefer`, and sends with it under `accept`.
//!
//! A broker derives a separate value for each use of a cluster key, with HMAC-SHA256: the key's fingerprint, a key for
//! datagrams, a key for discovery requests, and the private key of the CA that signs the brokers' certificates.

mod backup;
mod datagram;
mod replay;
mod text;

use std::fmt;

use hmac::{Hmac, KeyInit, Mac};
use millrace_mutation::mutation;
use millrace_types::Secret;
use sha2::Sha256;

pub use datagram::{ClusterTag, DatagramError, MAX_DATAGRAM, NONCE_LENGTH, SEAL_LENGTH, nonce_of};
pub use replay::{Freshness, ReplayGuard};
pub use text::{KeyFileError, MAX_KEYS};

/// The length of a key and of a proof, in bytes.
const KEY_LENGTH: usize = 32;

/// The secrets that are derived from one key. Each use has a secret of its own, so that one use reveals nothing
/// about another.
#[derive(Clone, PartialEq, Eq)]
struct Key {
    proofs: [u8; KEY_LENGTH],
    datagrams: [u8; KEY_LENGTH],
    authority: Secret<[u8; KEY_LENGTH]>,
    backups: Secret<[u8; KEY_LENGTH]>,
    /// Identifies the key in logs and datagrams, whatever its position in the file. It is no secret.
    fingerprint: [u8; 4],
}

impl Key {
    fn new(secret: &[u8]) -> Self {
        let derive =
            |purpose: &str| -> [u8; KEY_LENGTH] { mac(secret, purpose.as_bytes()).finalize().into_bytes().into() };
        let [a, b, c, d, ..] = derive("millrace fingerprint 1");
        Self {
            proofs: derive("millrace proof 1"),
            datagrams: derive("millrace datagram 1"),
            authority: Secret::new(derive("millrace authority 1")),
            backups: Secret::new(derive("millrace backup 1")),
            fingerprint: [a, b, c, d],
        }
    }
}

/// HMAC-SHA256 of `message`. The key is padded with zeros to the block size here. HMAC would do the same, so the result
/// is standard.
fn mac(key: &[u8], message: &[u8]) -> Hmac<Sha256> {
    let mut block = hmac::digest::Key::<Hmac<Sha256>>::default();
    block.iter_mut().zip(key).for_each(|(to, from)| *to = *from);
    Hmac::<Sha256>::new(&block).chain_update(message)
}

/// One or more keys. `Debug` and `Display` print only their fingerprints.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyRing {
    first: Key,
    others: Vec<Key>,
}

impl KeyRing {
    /// Parses the text of `cluster.key.file`: one key a line, in hex or base64. `#` starts a comment.
    ///
    /// # Errors
    /// Names the line that is not a key, without its contents.
    pub fn parse(text: &str) -> Result<Self, KeyFileError> {
        let mut keys = text::keys(text)?.into_iter().map(|secret| Key::new(&secret));
        Ok(Self { first: keys.next().ok_or(KeyFileError::Empty)?, others: keys.collect() })
    }

    /// The key ring of a cluster without a key file, derived from the cluster id. It keeps clusters apart, but is no
    /// secret.
    #[must_use]
    pub fn of_cluster(cluster_id: &str) -> Self {
        let secret = mac(b"millrace cluster without a key", cluster_id.as_bytes()).finalize().into_bytes();
        Self { first: Key::new(&secret), others: Vec::new() }
    }

    /// Returns the HMAC of `challenge` under the first key, which proves that this broker has that key.
    #[must_use]
    pub fn prove(&self, challenge: &[u8]) -> [u8; 32] {
        mac(&self.first.proofs, challenge).finalize().into_bytes().into()
    }

    /// Whether `proof` was made for `challenge` with any key of this ring. The comparison takes constant time.
    #[must_use]
    pub fn verify(&self, challenge: &[u8], proof: &[u8; 32]) -> bool {
        self.accepted().iter().any(|key| mac(&key.proofs, challenge).verify_slice(proof).is_ok())
    }

    /// Returns the Ed25519 seed of the CA that signs this broker's certificate.
    #[must_use]
    pub const fn issuing_seed(&self) -> &Secret<[u8; 32]> {
        &self.first.authority
    }

    /// Returns the Ed25519 seeds of the CAs whose certificates this broker accepts.
    pub fn trusted_seeds(&self) -> impl Iterator<Item = &Secret<[u8; 32]>> {
        self.accepted().into_iter().map(|key| &key.authority)
    }

    /// The keys to accept: all keys of the ring, since brokers switch to a new key one by one (membership G4).
    #[mutation(OneKey => vec![&self.first])]
    fn accepted(&self) -> Vec<&Key> {
        std::iter::once(&self.first).chain(&self.others).collect()
    }
}

impl fmt::Display for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{:08x}", u32::from_be_bytes(self.first.fingerprint))?;
        self.others.iter().try_for_each(|key| write!(f, ",{:08x}", u32::from_be_bytes(key.fingerprint)))?;
        f.write_str("]")
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyRing{self}")
    }
}

#[cfg(test)]
mod tests;
