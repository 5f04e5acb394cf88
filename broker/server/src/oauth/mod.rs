//! Checks the signatures of OAUTHBEARER tokens with the keys that their issuer publishes as a JWKS (security S8).
//!
//! The connection's state machine checks the claims afterwards, in `core/node/src/login/bearer.rs`.

mod jwk;
mod key_ring;
mod naming;
mod source;
#[cfg(test)]
mod tests;
mod token;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::{
    BrokerConfig, SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS, SASL_OAUTHBEARER_SUB_CLAIM_NAME,
};
use millrace_node::login::{Claims, LoginSettings, TokenError, TokenVerifier};
use millrace_types::SaslMechanism;

use crate::config::{ADMIN_LISTENER_NAME, Config};
use crate::error::StartError;
use key_ring::KeyRing;
use naming::Naming;
use source::{JwksError, Source};
use token::Token;

/// The keys of each listener that has OAUTHBEARER, by the listener's name.
#[derive(Debug)]
struct Verifier(BTreeMap<String, Issuer>);

#[derive(Debug)]
struct Issuer {
    keys: KeyRing,
    /// The claim that names the user.
    subject_claim: String,
    naming: Naming,
}

/// Starts to read the keys of all listeners that have OAUTHBEARER.
///
/// # Errors
/// When a place of keys is invalid, or a file cannot be used. A URL that does not answer is no error, since the broker
/// serves its other clients meanwhile.
pub(crate) fn start(config: &Config) -> Result<Arc<dyn TokenVerifier>, StartError> {
    let mut issuers = BTreeMap::new();
    for (name, own) in listeners_with_tokens(config) {
        let refresh = own.get(SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS).unsigned_abs();
        let keys = Source::of(&own).and_then(|source| KeyRing::start(name, source, Duration::from_millis(refresh)));
        let keys = keys.map_err(|error| unusable(name, &error))?;
        let subject_claim = own.get(SASL_OAUTHBEARER_SUB_CLAIM_NAME);
        issuers.insert(name.to_owned(), Issuer { keys, subject_claim, naming: Naming::of(&own) });
    }
    Ok(Arc::new(Verifier(issuers)))
}

/// Fails if [`start`] would. It reads files, but fetches no URL.
pub(crate) fn check(config: &Config) -> Result<(), StartError> {
    listeners_with_tokens(config).into_iter().try_for_each(|(name, own)| {
        let read = |source: Source| if matches!(source, Source::File(_)) { source.read().map(drop) } else { Ok(()) };
        Source::of(&own).and_then(read).map_err(|error| unusable(name, &error))
    })
}

/// Returns the configuration of each listener that has OAUTHBEARER, by the listener's name.
pub(crate) fn listeners_with_tokens(config: &Config) -> BTreeMap<&str, BrokerConfig> {
    let listeners = config.listeners.iter().map(|listener| (listener.name.as_str(), config.protocol(&listener.name)));
    listeners
        .chain(config.admin.map(|_| (ADMIN_LISTENER_NAME, config.admin_protocol)))
        .filter(|(_, protocol)| protocol.has_sasl())
        .map(|(name, _)| (name, config.broker.of_listener(name)))
        .filter(|(_, own)| LoginSettings::new(own).mechanisms.contains(&SaslMechanism::OAuthBearer))
        .collect()
}

fn unusable(listener: &str, error: &JwksError) -> StartError {
    StartError::Contradiction(format!("`sasl.oauthbearer.jwks.endpoint.url` of listener {listener}: {error}"))
}

impl TokenVerifier for Verifier {
    fn verify(&self, listener: &str, token: &str) -> Result<Claims, TokenError> {
        let issuer = self.0.get(listener).ok_or(TokenError::Invalid("the listener has no keys for tokens"))?;
        let token = Token::read(token)?;
        let claims = issuer.keys.claims(&token, &issuer.subject_claim)?;
        issuer.naming.complete(claims, &token.payload()?)
    }
}
