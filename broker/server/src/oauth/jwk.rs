//! Public keys in the form of a JWKS (RFC 7517), and the signature algorithms that tokens may use (RFC 7518, RFC 8037).

use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use p521::ecdsa::signature::Verifier;
use p521::ecdsa::{Signature, VerifyingKey};
use ring::signature::{self as rs, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

use crate::config::text;

/// The most keys that are taken from one JWKS.
const MAX_KEYS: usize = 256;

/// The shortest RSA modulus, in bytes.
const MIN_MODULUS: usize = 256;

/// A signature algorithm that a token may use.
#[derive(Clone, Copy)]
pub(super) struct Algorithm {
    name: &'static str,
    method: Method,
}

#[derive(Clone, Copy)]
enum Method {
    Rsa(&'static RsaParameters),
    /// An algorithm on the elliptic curve with this name.
    Curve(&'static str, &'static dyn VerificationAlgorithm),
    /// ECDSA on the curve P-521, which ring lacks.
    P521,
}

impl Algorithm {
    /// Returns the algorithm with this name, if it is allowed.
    ///
    /// All allowed algorithms are asymmetric. With HS256, anybody could sign a token with the public key as the secret.
    pub(super) fn named(name: &str) -> Option<Self> {
        let allowed = [
            ("RS256", Method::Rsa(&rs::RSA_PKCS1_2048_8192_SHA256)),
            ("RS384", Method::Rsa(&rs::RSA_PKCS1_2048_8192_SHA384)),
            ("RS512", Method::Rsa(&rs::RSA_PKCS1_2048_8192_SHA512)),
            ("PS256", Method::Rsa(&rs::RSA_PSS_2048_8192_SHA256)),
            ("PS384", Method::Rsa(&rs::RSA_PSS_2048_8192_SHA384)),
            ("PS512", Method::Rsa(&rs::RSA_PSS_2048_8192_SHA512)),
            ("ES256", Method::Curve("P-256", &rs::ECDSA_P256_SHA256_FIXED)),
            ("ES384", Method::Curve("P-384", &rs::ECDSA_P384_SHA384_FIXED)),
            ("ES512", Method::P521),
            ("EdDSA", Method::Curve("Ed25519", &rs::ED25519)),
            ("Ed25519", Method::Curve("Ed25519", &rs::ED25519)),
        ];
        allowed.into_iter().find(|(known, _)| *known == name).map(|(name, method)| Self { name, method })
    }
}

/// A public key that signs tokens.
#[derive(Debug, Clone)]
pub(super) struct Key {
    /// The field `kid`; empty if the key has none.
    pub(super) id: String,
    /// The only algorithm of this key, if the JWKS names one.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Debug, Clone)]
enum Material {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Curve { name: &'static str, point: Vec<u8> },
}

/// Returns the usable keys of a JWKS. Issuers also publish keys for encryption and of other kinds, which are skipped.
pub(super) fn keys_of(jwks: &[u8]) -> Result<Vec<Key>, &'static str> {
    let set: Value =
        text::decode(jwks, |_| true).ok().and_then(|text| text.parse().ok()).ok_or("the content is not JSON")?;
    let listed = set["keys"].as_array().ok_or("the content is not a JWKS, since it has no list `keys`")?;
    Ok(listed.iter().filter_map(Key::read).take(MAX_KEYS).collect())
}

impl Key {
    fn read(jwk: &Value) -> Option<Self> {
        // Some issuers write an empty text or list for a field without a value.
        let text = |field: &str| jwk[field].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let uses = jwk["key_ops"].as_array().filter(|uses| !uses.is_empty());
        let may_verify = uses.is_none_or(|uses| uses.iter().any(|one| one == "verify"));
        if !may_verify || text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let has_numbers = text("n").or_else(|| text("x")).is_some();
        let material = if has_numbers { Material::of_numbers(jwk) } else { Material::of_certificate(&jwk["x5c"][0]) }?;
        Some(Self { id: text("kid").unwrap_or_default(), algorithm: text("alg"), material })
    }

    /// Whether this key may sign with `algorithm`.
    pub(super) fn fits(&self, algorithm: Algorithm) -> bool {
        let is_of_kind = match (&self.material, algorithm.method) {
            (Material::Rsa { .. }, Method::Rsa(_)) => true,
            (Material::Curve { name, .. }, Method::Curve(curve, _)) => *name == curve,
            (Material::Curve { name, .. }, Method::P521) => *name == "P-521",
            _ => false,
        };
        is_of_kind && self.algorithm.as_ref().is_none_or(|only| only == algorithm.name)
    }

    /// Whether this key, which [fits](Self::fits) `algorithm`, has signed `message`.
    pub(super) fn has_signed(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match (&self.material, algorithm.method) {
            (Material::Rsa { modulus, exponent }, Method::Rsa(parameters)) => {
                RsaPublicKeyComponents { n: modulus, e: exponent }.verify(parameters, message, signature).is_ok()
            }
            (Material::Curve { point, .. }, Method::Curve(_, method)) => {
                UnparsedPublicKey::new(method, point).verify(message, signature).is_ok()
            }
            (Material::Curve { point, .. }, Method::P521) => VerifyingKey::from_sec1_bytes(point)
                .and_then(|key| key.verify(message, &Signature::from_slice(signature)?))
                .is_ok(),
            _ => false,
        }
    }
}

impl Material {
    fn of_numbers(jwk: &Value) -> Option<Self> {
        let curve = |name, width: usize| {
            // Issuers that write a coordinate as a number give it a byte more or less than the curve's width.
            let coordinate = |field: &str| {
                let number = significant(&bytes(&jwk[field])?);
                Some([vec![0; width.checked_sub(number.len())?], number].concat())
            };
            // The byte 4 marks a point with both coordinates (SEC 1).
            Some(Self::Curve { name, point: [vec![4], coordinate("x")?, coordinate("y")?].concat() })
        };
        match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => Self::rsa(&bytes(&jwk["n"])?, &bytes(&jwk["e"])?),
            ("EC", Some("P-256")) => curve("P-256", 32),
            ("EC", Some("P-384")) => curve("P-384", 48),
            ("EC", Some("P-521")) => curve("P-521", 66),
            ("OKP", Some("Ed25519")) => Some(Self::Curve { name: "Ed25519", point: bytes(&jwk["x"])? }),
            _ => None,
        }
    }

    /// Takes the key out of the first certificate of `x5c`. Its issuer and dates do not count, since the configuration
    /// trusts the JWKS itself.
    fn of_certificate(encoded: &Value) -> Option<Self> {
        let der = bytes(encoded)?;
        let (_, certificate) = X509Certificate::from_der(&der).ok()?;
        let curve = |name, point: &[u8]| Some(Self::Curve { name, point: point.to_vec() });
        match certificate.public_key().parsed().ok()? {
            PublicKey::RSA(key) => Self::rsa(key.modulus, key.exponent),
            PublicKey::EC(point) if point.data().len() == 65 => curve("P-256", point.data()),
            PublicKey::EC(point) if point.data().len() == 97 => curve("P-384", point.data()),
            PublicKey::EC(point) if point.data().len() == 133 => curve("P-521", point.data()),
            _ => None,
        }
    }

    fn rsa(modulus: &[u8], exponent: &[u8]) -> Option<Self> {
        let modulus = significant(modulus);
        let exponent = significant(exponent);
        (modulus.len() >= MIN_MODULUS).then_some(Self::Rsa { modulus, exponent })
    }
}

/// Decodes base64 in either alphabet, with or without padding and line breaks.
fn bytes(encoded: &Value) -> Option<Vec<u8>> {
    let text = encoded.as_str()?.replace(['=', ' ', '\r', '\n'], "").replace('+', "-").replace('/', "_");
    GeneralPurpose::new(&base64::alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true)).decode(text).ok()
}

/// Removes leading zero bytes, which some issuers write and ring refuses.
fn significant(number: &[u8]) -> Vec<u8> {
    number.iter().copied().skip_while(|byte| *byte == 0).collect()
}
