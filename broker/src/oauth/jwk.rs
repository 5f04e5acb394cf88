//! Public keys in the form of a JWKS (RFC 7517), and the signature algorithms that tokens may use (RFC 7518, RFC 8037).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self as rs, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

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
            ("EdDSA", Method::Curve("Ed25519", &rs::ED25519)),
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
    Curve { name: String, point: Vec<u8> },
}

/// Returns the usable keys of a JWKS. Issuers also publish keys for encryption and of other kinds, which are skipped.
pub(super) fn keys_of(jwks: &[u8]) -> Result<Vec<Key>, &'static str> {
    let set: Value = serde_json::from_slice(jwks).map_err(|_| "the content is not JSON")?;
    let listed = set["keys"].as_array().ok_or("the content is not a JWKS, since it has no list `keys`")?;
    Ok(listed.iter().filter_map(Key::read).take(MAX_KEYS).collect())
}

impl Key {
    fn read(jwk: &Value) -> Option<Self> {
        let may_verify = jwk["key_ops"].as_array().is_none_or(|uses| uses.iter().any(|one| one == "verify"));
        if !may_verify || jwk["use"].as_str().is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let bytes = |field: &str| URL_SAFE_NO_PAD.decode(jwk[field].as_str()?.trim_end_matches('=')).ok();
        // Some issuers write a leading zero byte, which ring refuses.
        let number = |field: &str| Some(bytes(field)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let material = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => {
                Material::Rsa { modulus: number("n").filter(|n| n.len() >= MIN_MODULUS)?, exponent: number("e")? }
            }
            // The byte 4 marks a point with both coordinates (SEC 1).
            ("EC", Some(name @ ("P-256" | "P-384"))) => {
                Material::Curve { name: name.to_owned(), point: [vec![4], bytes("x")?, bytes("y")?].concat() }
            }
            ("OKP", Some(name @ "Ed25519")) => Material::Curve { name: name.to_owned(), point: bytes("x")? },
            _ => return None,
        };
        let text = |field: &str| jwk[field].as_str().map(str::to_owned);
        Some(Self { id: text("kid").unwrap_or_default(), algorithm: text("alg"), material })
    }

    /// Whether this key has signed `message` with `algorithm`.
    pub(super) fn has_signed(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        if self.algorithm.as_ref().is_some_and(|only| only != algorithm.name) {
            return false;
        }
        match (&self.material, algorithm.method) {
            (Material::Rsa { modulus, exponent }, Method::Rsa(parameters)) => {
                RsaPublicKeyComponents { n: modulus, e: exponent }.verify(parameters, message, signature).is_ok()
            }
            (Material::Curve { name, point }, Method::Curve(curve, method)) if name == curve => {
                UnparsedPublicKey::new(method, point).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
}
