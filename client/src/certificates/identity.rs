//! Joins a private key and its certificates into the identity that one end of a connection shows.

use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use p521::pkcs8::EncodePrivateKey;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{CertifiedKey, Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

use super::parse;

/// The reason why a private key and certificates make no identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PairError {
    /// The key has another algorithm or size, or is corrupt.
    #[error(
        "the private key is not supported: issue a certificate for a key of RSA (not RSA-PSS) with 2048, 3072 or 4096 \
         bits, of the named curve P-256, P-384 or P-521, or of Ed25519"
    )]
    UnsupportedKey,
    /// A certificate is not X.509.
    #[error("a certificate is malformed")]
    Malformed,
    /// No certificate has the public half of the key.
    #[error("the private key does not belong to any of the certificates")]
    Mismatch,
}

/// Returns the identity of `key`, whose certificate may stand anywhere in `chain`.
///
/// # Errors
/// The key cannot be used, or has no certificate in `chain`.
pub fn pair(mut chain: Vec<CertificateDer<'static>>, key: &PrivateKeyDer<'_>) -> Result<CertifiedKey, PairError> {
    let key = signing_key(key).ok_or(PairError::UnsupportedKey)?;
    let certified: Option<Vec<_>> = chain.iter().map(|one| Some(parse(one)?.public_key().raw.to_vec())).collect();
    let certified = certified.ok_or(PairError::Malformed)?;
    let own = key.public_key().and_then(|public| certified.iter().position(|one| *one == *public));
    // TLS needs the own certificate first, but some tools export the issuers first.
    chain[..=own.ok_or(PairError::Mismatch)?].rotate_right(1);
    Ok(CertifiedKey::new(chain, key))
}

fn signing_key(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    let der = key.secret_der();
    let completed = || {
        // Java writes an elliptic key without its public half, which ring demands. Encoding the key again adds it.
        let p256 = p256::SecretKey::from_der(der).ok().map(|key| key.to_pkcs8_der());
        let whole = p256.or_else(|| Some(p384::SecretKey::from_der(der).ok()?.to_pkcs8_der()))?.ok()?;
        any_supported_type(&PrivateKeyDer::Pkcs8(whole.as_bytes().into())).ok()
    };
    let p521 = || Some(Arc::new(P521(p521::SecretKey::from_der(der).ok()?.into())) as Arc<dyn SigningKey>);
    any_supported_type(key).ok().or_else(completed).or_else(p521)
}

/// A private key of the curve P-521, which ring lacks.
#[derive(Debug, Clone)]
struct P521(p521::ecdsa::SigningKey);

impl SigningKey for P521 {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false).as_bytes()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521 {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::Signature =
            self.0.try_sign(message).map_err(|_| Error::General("the key cannot sign".to_owned()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
