//! Seals the credentials in a backup with XChaCha20-Poly1305 (rule B18): `nonce (24) | encrypted payload | tag (16)`.

use chacha20poly1305::aead::Aead;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};

use super::{Key, KeyRing, NONCE_LENGTH};

fn cipher(key: &Key) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(key.backups.expose().into())
}

impl KeyRing {
    /// Encrypts `payload` with the first key. `nonce` must be random.
    #[must_use]
    pub fn seal_backup(&self, nonce: [u8; NONCE_LENGTH], payload: &[u8]) -> Option<Vec<u8>> {
        Some([&nonce[..], &cipher(&self.first).encrypt(&nonce.into(), payload).ok()?].concat())
    }

    /// Decrypts `sealed`, if any key of the ring has sealed it.
    #[must_use]
    pub fn open_backup(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_LENGTH>()?;
        self.accepted().into_iter().find_map(|key| cipher(key).decrypt(nonce.into(), rest).ok())
    }
}
