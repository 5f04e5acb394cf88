//! OAUTHBEARER (RFC 7628): the client's message, and the claims that its token must have (security S8).
//!
//! The host checks the token's signature, since it fetches the issuer's keys from a file or a URL.
//!
//! The broker checks an OAuth token's signature with the keys that the token's `kid` (key id) names, and tries at
//! most 16. For a token without `kid`, it tries any of the issuer's keys. For a token whose `kid` no key has, it tries
//! the keys without an id. The algorithms are RS256 to RS512, PS256 to PS512, ES256 to ES512, and Ed25519. The
//! connection core then checks `exp`, `nbf`, the issuer and the audience.
//!
//! Each listener reads the issuer's public keys, its JWKS, at the start and after each refresh interval. Tokens with
//! unknown keys cause a further read at most every 5 s. A failed read keeps the old keys, and is repeated after 5 s. A
//! JWKS without a usable key withdraws the old keys, since that is how an issuer revokes its last one.
//!
//! The JWKS parser accepts a byte order mark, either alphabet of base64, padding, and extra or missing leading zeros.
//! If a key lacks its numeric parameters, it is taken from the certificate in `x5c`. Keys for encryption and of unknown
//! kinds are skipped.
//!
//! The check of a token never waits for a read of the JWKS, since it would block a shared worker thread. If the token's
//! key is unknown, the broker closes the connection without an error, so that the client retries. Once a read that
//! began later has not found the key either, the broker refuses the token with an error. To know which read came later,
//! it remembers up to 256 unknown key ids with the moment at which it first saw each. A token without `kid` is
//! remembered by a hash of its signature.
//!
//! If the keys in the JWKS have no ids, a token signed by a new key cannot be told from a forgery. The broker refuses
//! such a token at once, and also reads the JWKS again.
//!
//! With `connections.max.reauth.ms`, the Java client, librdkafka since 2.2 and Millrace's Rust client log in again by
//! themselves. Older clients are disconnected.

use std::fmt;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{Principal, Secret, Timestamp};

use super::credentials::may_log_in;
use super::decision::{Evidence, Identity, LoginDecision, LoginJob, Refusal};
use super::gs2;
use super::settings::TokenRules;

/// The answer to every token that is refused. The client acknowledges it with one byte, and then gets the error code.
pub(super) const INVALID_TOKEN: &[u8] = br#"{"status":"invalid_token"}"#;

/// Checks the signatures of tokens. The host supplies it.
pub trait TokenVerifier: fmt::Debug + Send + Sync {
    /// Returns the claims of `token` if one of the keys of `listener` has signed it. Runs on a worker thread that all
    /// logins share, so it must not wait for the network.
    ///
    /// # Errors
    /// When the token is not authentic, or its key is not available.
    fn verify(&self, listener: &str, token: &str) -> Result<Claims, TokenError>;
}

/// The claims of a token whose signature is valid. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims {
    /// The user: the claim that `sasl.oauthbearer.sub.claim.name` names.
    pub subject: Option<String>,
    /// The user's groups: the claim that `sasl.oauthbearer.groups.claim.name` names.
    pub groups: Vec<String>,
    /// The claim `iss`.
    pub issuer: Option<String>,
    /// The claim `aud`.
    pub audiences: Vec<String>,
    /// The claim `exp`.
    pub expires: Option<Timestamp>,
    /// The claim `nbf`.
    pub not_before: Option<Timestamp>,
}

/// The reason why a token's claims cannot be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenError {
    /// The token is malformed or forged. The text is the cause, for the audit log.
    Invalid(&'static str),
    /// The token names a key that the broker does not have, but may have after its next read of the issuer's keys.
    KeyUnavailable,
}

/// Everything that the check of a token needs, apart from the token.
pub(super) struct TokenCheck {
    pub(super) verifier: Arc<dyn TokenVerifier>,
    pub(super) listener: Arc<str>,
    pub(super) rules: TokenRules,
    pub(super) now: Timestamp,
}

impl TokenCheck {
    /// Reads the client's message, and returns the job that checks its token. Extensions (KIP-342) are ignored.
    pub(super) fn begin(self, message: &[u8]) -> Result<LoginJob, Refusal> {
        let malformed = Refusal::new("the OAUTHBEARER message is malformed");
        let Some(opening) = gs2::open(message) else { return Err(malformed) };
        let token: Secret = token_of(opening.rest).ok_or(malformed)?.into();
        let authorization = opening.authorization;
        Ok(LoginJob::new(move || match self.verifier.verify(&self.listener, token.expose()) {
            Ok(claims) => self
                .judge(&claims, &authorization)
                .map(Box::new)
                .map_or_else(LoginDecision::Refused, LoginDecision::Accepted),
            Err(TokenError::Invalid(reason)) => LoginDecision::Refused(Refusal::new(reason)),
            Err(TokenError::KeyUnavailable) => {
                LoginDecision::Undecided("the key of the token has not been fetched yet")
            }
        }))
    }

    fn judge(&self, claims: &Claims, authorization: &str) -> Result<Identity, Refusal> {
        let user = claims.subject.as_deref().unwrap_or_default();
        let require = |holds: bool, reason| if holds { Ok(()) } else { Err(Refusal::of(user, reason)) };
        let expires = claims.expires.ok_or_else(|| Refusal::of(user, "the token has no expiry"))?;
        require(self.is_of_issuer(claims), "the token is from another issuer")?;
        require(self.is_for_audience(claims), "the token is for another audience")?;
        require(self.is_unexpired(expires), "the token has expired")?;
        require(self.has_begun(claims), "the token is not valid yet")?;
        require(may_log_in(user), "the token names no user, or the user ANONYMOUS")?;
        require(gs2::acts_as_itself(authorization, user), gs2::OTHER_AUTHORIZATION)?;
        // A token that is accepted only because of the tolerated skew would otherwise begin a session that is over.
        let ends = if expires > self.now { expires } else { expires.saturating_add(self.rules.skew_ms) };
        Ok(Identity { principal: Principal::user(user).with_groups(&claims.groups), evidence: Evidence::Token(ends) })
    }

    /// An identity provider may sign the tokens of all its tenants with the same keys. Only the issuer tells them apart.
    #[mutation(AnyTokenIssuer => true)]
    fn is_of_issuer(&self, claims: &Claims) -> bool {
        claims.issuer.is_some() && claims.issuer == self.rules.issuer
    }

    /// Without this check, any other service that receives a user's token could log in to the broker as that user.
    #[mutation(AnyTokenAudience => true)]
    fn is_for_audience(&self, claims: &Claims) -> bool {
        claims.audiences.iter().any(|audience| self.rules.audiences.contains(audience))
    }

    #[mutation(AcceptExpiredToken => true)]
    fn is_unexpired(&self, expires: Timestamp) -> bool {
        self.now < expires.saturating_add(self.rules.skew_ms)
    }

    #[mutation(AcceptEarlyToken => true)]
    fn has_begun(&self, claims: &Claims) -> bool {
        claims.not_before.is_none_or(|begins| begins.saturating_sub(self.rules.skew_ms) <= self.now)
    }
}

/// Returns the user of a token that has arrived without SASL, as in an HTTP request. This belongs on a worker thread.
///
/// # Errors
/// When the token is not authentic or breaks one of `rules`, or its key is not available.
pub fn user_of_token(
    verifier: Arc<dyn TokenVerifier>,
    listener: &str,
    rules: TokenRules,
    now: Timestamp,
    token: &Secret,
) -> Result<Principal, TokenError> {
    let claims = verifier.verify(listener, token.expose())?;
    let judged = TokenCheck { verifier, listener: listener.into(), rules, now }.judge(&claims, "");
    judged.map(|identity| identity.principal).map_err(|refusal| TokenError::Invalid(refusal.reason))
}

/// Finds the token in `^Aauth=Bearer TOKEN^Akey=value^A^A`, where `^A` is the byte 1.
fn token_of(pairs: &str) -> Option<&str> {
    let pairs = pairs.strip_prefix('\u{1}')?.strip_suffix("\u{1}\u{1}")?;
    let (scheme, token) = pairs.split('\u{1}').find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim_start_matches(' '))
}
