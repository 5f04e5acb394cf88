//! The arithmetic of SCRAM (RFC 5802, section 3), which client and broker both need.
//!
//! ```text
//! salted password = PBKDF2(password, salt, iterations)
//! client key      = HMAC(salted password, "Client Key")      stored key = H(client key)
//! server key      = HMAC(salted password, "Server Key")
//! client proof    = client key XOR HMAC(stored key, messages)
//! ```

use hmac::{Hmac, KeyInit, Mac};
use millrace_types::{ScramMechanism, Secret};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;

/// The two keys that a broker stores for a password. Neither is enough to log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keys {
    /// Checks the proof of a client.
    pub stored_key: Secret<Vec<u8>>,
    /// Signs the last message of the broker.
    pub server_key: Secret<Vec<u8>>,
}

impl Keys {
    /// Derives the keys from the result of [`salted_password`].
    #[must_use]
    pub fn of(mechanism: ScramMechanism, salted_password: &[u8]) -> Self {
        let stored_key = hash(mechanism, client_key(mechanism, salted_password).expose());
        Self { stored_key: stored_key.into(), server_key: hmac(mechanism, salted_password, b"Server Key").into() }
    }
}

/// Stretches a password, which takes about a millisecond. As in Kafka, the password is not normalized first.
#[must_use]
pub fn salted_password(mechanism: ScramMechanism, password: &[u8], salt: &[u8], iterations: u32) -> Secret<Vec<u8>> {
    let mut salted = vec![0; mechanism.key_len()];
    match mechanism {
        ScramMechanism::Sha256 => pbkdf2::pbkdf2_hmac::<Sha256>(password, salt, iterations, &mut salted),
        ScramMechanism::Sha512 => pbkdf2::pbkdf2_hmac::<Sha512>(password, salt, iterations, &mut salted),
    }
    salted.into()
}

/// Returns the proof that a client sends. `messages` is the `AuthMessage` of the RFC.
#[must_use]
pub fn client_proof(mechanism: ScramMechanism, salted_password: &[u8], messages: &[u8]) -> Vec<u8> {
    let key = client_key(mechanism, salted_password);
    xor(key.expose(), &hmac(mechanism, &hash(mechanism, key.expose()), messages))
}

/// Whether `proof` shows that the client knows the password behind `stored_key`.
#[must_use]
pub fn is_valid_proof(mechanism: ScramMechanism, stored_key: &[u8], messages: &[u8], proof: &[u8]) -> bool {
    let key = Secret::new(xor(proof, &hmac(mechanism, stored_key, messages)));
    proof.len() == mechanism.key_len() && are_equal(&hash(mechanism, key.expose()), stored_key)
}

/// Compares two values in a time that depends only on their lengths.
#[must_use]
pub fn are_equal(one: &[u8], other: &[u8]) -> bool {
    one.ct_eq(other).into()
}

/// Returns the HMAC of `data` with the mechanism's hash function.
#[must_use]
pub fn hmac(mechanism: ScramMechanism, key: &[u8], data: &[u8]) -> Vec<u8> {
    fn with<M: Mac + KeyInit>(key: &[u8], data: &[u8]) -> Vec<u8> {
        #[expect(clippy::expect_used, reason = "HMAC takes a key of any length")]
        let mac = M::new_from_slice(key).expect("any length");
        mac.chain_update(data).finalize().into_bytes().to_vec()
    }
    match mechanism {
        ScramMechanism::Sha256 => with::<Hmac<Sha256>>(key, data),
        ScramMechanism::Sha512 => with::<Hmac<Sha512>>(key, data),
    }
}

fn client_key(mechanism: ScramMechanism, salted_password: &[u8]) -> Secret<Vec<u8>> {
    hmac(mechanism, salted_password, b"Client Key").into()
}

fn hash(mechanism: ScramMechanism, data: &[u8]) -> Vec<u8> {
    match mechanism {
        ScramMechanism::Sha256 => Sha256::digest(data).to_vec(),
        ScramMechanism::Sha512 => Sha512::digest(data).to_vec(),
    }
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(a, b)| a ^ b).collect()
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn the_example_of_rfc_7677_is_reproduced() {
        let mechanism = ScramMechanism::Sha256;
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let salt = "W22ZaJ0SNY7soEsUEjb6gQ==";
        let messages = format!("n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s={salt},i=4096,c=biws,r={nonce}").into_bytes();
        let salted = salted_password(mechanism, b"pencil", &STANDARD.decode(salt).expect("base64"), 4_096);
        let mut proof = client_proof(mechanism, salted.expose(), &messages);
        assert_eq!(STANDARD.encode(&proof), "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let keys = Keys::of(mechanism, salted.expose());
        let signature = hmac(mechanism, keys.server_key.expose(), &messages);
        assert_eq!(STANDARD.encode(signature), "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        let is_valid =
            |messages: &[u8], proof: &[u8]| is_valid_proof(mechanism, keys.stored_key.expose(), messages, proof);
        assert!(is_valid(&messages, &proof) && !is_valid(b"others", &proof));
        proof.push(0);
        assert!(!is_valid(&messages, &proof), "a longer proof is not cut to size");
    }
}
