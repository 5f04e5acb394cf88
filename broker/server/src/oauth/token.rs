//! Reads a JSON Web Token (RFC 7519): a header, the claims and a signature, each in base64 and separated by dots.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace_node::login::{Claims, TokenError};
use millrace_types::Timestamp;
use ring::digest::{SHA256, digest};
use serde_json::Value;

use super::jwk::{Algorithm, Key};

const MALFORMED: TokenError = TokenError::Invalid("the token is not a signed JSON Web Token");

pub(super) const WRONG_SIGNATURE: TokenError = TokenError::Invalid("the signature of the token is wrong");

/// The longest id of a key. The broker remembers unknown ids, so this bounds its memory.
const MAX_KEY_ID: usize = 512;

/// The most keys that are tried for one token. Anybody can send a token without `kid`, so this bounds the work.
const MAX_TRIED_KEYS: usize = 16;

/// A token whose signature has not been checked yet.
pub(super) struct Token<'a> {
    algorithm: Algorithm,
    key_id: String,
    /// The header and the claims, as they were signed.
    signed: &'a str,
    payload: &'a str,
    signature: Vec<u8>,
}

impl<'a> Token<'a> {
    /// Reads the header. Keys and URLs in it (`jwk`, `jku`, `x5u`) are ignored, since a forger chooses them.
    pub(super) fn read(token: &'a str) -> Result<Self, TokenError> {
        let (signed, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
        let (header, payload) = signed.split_once('.').ok_or(MALFORMED)?;
        let header = object(header)?;
        let algorithm = header["alg"].as_str().and_then(Algorithm::named);
        let algorithm = algorithm.ok_or(TokenError::Invalid("the algorithm of the token is not allowed"))?;
        if header.get("crit").is_some() {
            return Err(TokenError::Invalid("the token requires an extension that the broker does not know"));
        }
        let key_id = Some(header["kid"].as_str().unwrap_or_default()).filter(|id| id.len() <= MAX_KEY_ID);
        let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| MALFORMED)?;
        Ok(Self { algorithm, key_id: key_id.ok_or(MALFORMED)?.to_owned(), signed, payload, signature })
    }

    /// Returns the id of the key that has signed the token, by its own account; empty if it names none.
    pub(super) fn key_id(&self) -> &str {
        &self.key_id
    }

    /// Returns a short text that differs between tokens.
    pub(super) fn fingerprint(&self) -> String {
        URL_SAFE_NO_PAD.encode(digest(&SHA256, &self.signature))
    }

    /// Returns all claims, which count only after [`Self::claims`] has succeeded.
    pub(super) fn payload(&self) -> Result<Value, TokenError> {
        object(self.payload)
    }

    /// Returns the claims, if one of `keys` has signed them.
    pub(super) fn claims(&self, keys: &[Key], subject_claim: &str) -> Result<Claims, TokenError> {
        let mut fitting = keys.iter().filter(|key| key.fits(self.algorithm)).take(MAX_TRIED_KEYS);
        if !fitting.any(|key| key.has_signed(self.algorithm, self.signed.as_bytes(), &self.signature)) {
            return Err(WRONG_SIGNATURE);
        }
        let claims = self.payload()?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let audiences = match &claims["aud"] {
            Value::Array(several) => several.iter().filter_map(text).collect(),
            // The access tokens of Amazon Cognito name only the client.
            Value::Null => text(&claims["client_id"]).into_iter().collect(),
            one => text(one).into_iter().collect(),
        };
        Ok(Claims {
            subject: text(&claims[subject_claim]),
            groups: Vec::new(),
            issuer: text(&claims["iss"]),
            audiences,
            expires: claims.get("exp").map(time).transpose()?,
            not_before: claims.get("nbf").map(time).transpose()?,
        })
    }
}

fn object(encoded: &str) -> Result<Value, TokenError> {
    let json = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| MALFORMED)?;
    serde_json::from_slice(&json).ok().filter(Value::is_object).ok_or(MALFORMED)
}

/// Converts seconds since the Unix epoch, which may have a fraction.
#[allow(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn time(seconds: &Value) -> Result<Timestamp, TokenError> {
    let seconds = seconds.as_f64().ok_or(TokenError::Invalid("a time in the token is not a number"))?;
    Ok((seconds * 1_000.0) as Timestamp)
}
