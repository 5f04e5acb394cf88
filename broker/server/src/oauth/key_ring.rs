//! The current keys of one listener, and the thread that reads them again.
//!
//! A token may need a key that the issuer has published since the last read. Its check does not wait for a new read,
//! because all logins share the worker threads. The connection is closed instead, and the client tries again. The token
//! is refused only once a later read has not found the key either.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::Duration;

use millrace_cluster::concern::{Concern, Restart};
use millrace_node::login::{Claims, TokenError};
use parking_lot::Mutex;

use super::jwk::Key;
use super::source::{JwksError, Source};
use super::token::{Token, WRONG_SIGNATURE};
use crate::metrics::logins::{JWKS_KEYS, JWKS_READS};
use crate::metrics::tls::JWKS_FAILING;
use crate::metrics::{Concerns, gauge_value};

/// The pause after a failed read, and after a read that a token has caused. Unauthenticated clients can send such
/// tokens, and must not make the broker flood the issuer.
const PAUSE: Duration = Duration::from_secs(5);

/// The most unknown ids of keys that are remembered.
const MAX_UNKNOWN: usize = 256;

/// The keys of one listener. Dropping it ends its thread.
#[derive(Debug)]
pub(super) struct KeyRing {
    known: Arc<Mutex<KnownKeys>>,
    /// Asks the thread for a read.
    wanted: SyncSender<()>,
    /// Nothing is sent here. Its end interrupts a pause of the thread.
    _alive: SyncSender<()>,
}

/// The result of the reads so far. They are numbered from 1.
#[derive(Debug, Default)]
pub(super) struct KnownKeys {
    keys: Vec<Key>,
    /// The number of the latest read that has begun.
    begun: u64,
    /// The number of the read that `keys` are from.
    succeeded: u64,
    /// Ids that tokens have named and `keys` lacked, each with the value of `begun` at its first sight. A token
    /// without an id is listed by its fingerprint, so that one bad token does not decide for those of a later key.
    unknown: VecDeque<(String, u64)>,
}

impl KnownKeys {
    pub(super) fn begin_read(&mut self) {
        self.begun += 1;
    }

    pub(super) fn finish_read(&mut self, keys: Vec<Key>) {
        self.keys = keys;
        self.succeeded = self.begun;
    }

    /// Returns the keys that may have signed a token with this `kid`. The field is optional in tokens and in keys
    /// (RFC 7515, 4.1.4). So an empty id gets all keys, and an id that no key has gets the keys without one.
    pub(super) fn with_id(&mut self, id: &str) -> Result<Vec<Key>, TokenError> {
        let sought = if self.keys.iter().any(|key| key.id == id) { id } else { "" };
        let keys: Vec<Key> = self.keys.iter().filter(|key| id.is_empty() || key.id == sought).cloned().collect();
        if !keys.is_empty() {
            return Ok(keys);
        }
        if self.is_older_than(id, self.succeeded) {
            return Err(TokenError::Invalid("the JWKS has no key with the id that the token names"));
        }
        Err(TokenError::KeyUnavailable)
    }

    /// Remembers an unknown id, and returns whether it was first seen before the read with this number began.
    fn is_older_than(&mut self, id: &str, read: u64) -> bool {
        if let Some((_, seen)) = self.unknown.iter().find(|(unknown, _)| unknown == id) {
            return *seen < read;
        }
        if self.unknown.len() == MAX_UNKNOWN {
            self.unknown.pop_front();
        }
        self.unknown.push_back((id.to_owned(), self.begun));
        false
    }
}

impl KeyRing {
    /// Reads the keys now and after each `refresh`. A file is read before this returns, and a URL in the background.
    pub(super) fn start(listener: &str, source: Source, refresh: Duration) -> Result<Self, JwksError> {
        let reader = Reader { listener: listener.to_owned(), source, known: Arc::default() };
        let is_file = matches!(reader.source, Source::File(_));
        if is_file {
            reader.read()?;
        }
        let (wanted, requests) = mpsc::sync_channel(1);
        let (alive, ended) = mpsc::sync_channel(0);
        let ring = Self { known: Arc::clone(&reader.known), wanted, _alive: alive };
        let first = if is_file { refresh } else { Duration::ZERO };
        let follow = move || reader.follow(first, refresh, &requests, &ended);
        crate::metrics::spawn("jwks", follow).map_err(JwksError::Thread)?;
        Ok(ring)
    }

    /// Returns the claims of `token`, if one of the keys has signed it. Asks for another read if its key may be new.
    pub(super) fn claims(&self, token: &Token<'_>, subject_claim: &str) -> Result<Claims, TokenError> {
        let id = token.key_id();
        let (keys, read) = {
            let mut known = self.known.lock();
            (known.with_id(id), known.succeeded)
        };
        let is_named = !id.is_empty() && keys.iter().flatten().any(|key| key.id == id);
        let mut claims = keys.and_then(|keys| token.claims(&keys, subject_claim));
        if claims.is_err() && !is_named {
            if claims.as_ref().err() == Some(&WRONG_SIGNATURE) {
                let id = if id.is_empty() { token.fingerprint() } else { id.to_owned() };
                if !self.known.lock().is_older_than(&id, read) {
                    claims = Err(TokenError::KeyUnavailable);
                }
            }
            let _asked_already = self.wanted.try_send(());
        }
        claims
    }
}

struct Reader {
    listener: String,
    source: Source,
    known: Arc<Mutex<KnownKeys>>,
}

impl Reader {
    fn follow(&self, mut wait: Duration, refresh: Duration, requests: &Receiver<()>, ended: &Receiver<()>) {
        loop {
            let is_requested = match requests.recv_timeout(wait) {
                Ok(()) => true,
                Err(RecvTimeoutError::Timeout) => false,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            wait = refresh;
            if let Err(error) = self.read() {
                let listener = &self.listener;
                let keys_in_use = self.known.lock().keys.len();
                tracing::warn!(listener, %error, keys_in_use, "cannot read the JWKS; the broker retries");
                wait = if is_requested { Duration::ZERO } else { PAUSE.min(refresh) };
            }
            if is_requested && ended.recv_timeout(PAUSE.min(refresh)) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    }

    fn read(&self) -> Result<(), JwksError> {
        self.known.lock().begin_read();
        let read = self.source.read().map(|keys| self.known.lock().finish_read(keys));
        if matches!(read, Err(JwksError::NoKeys)) {
            // The issuer has withdrawn the earlier keys. The read still counts as failed, so that clients retry.
            self.known.lock().keys.clear();
        }
        let result = if read.is_ok() { "ok" } else { "failed" };
        metrics::counter!(JWKS_READS, "listener" => self.listener.clone(), "result" => result).increment(1);
        metrics::gauge!(JWKS_KEYS, "listener" => self.listener.clone()).set(gauge_value(self.known.lock().keys.len()));
        metrics::gauge!(JWKS_FAILING, "listener" => self.listener.clone()).set(u8::from(read.is_err()));
        Concerns::current()
            .set(format!("jwks {}", self.listener), read.as_ref().err().map(|error| self.concern(error)));
        read
    }

    fn concern(&self, error: &JwksError) -> Concern {
        let summary = format!("the JWKS of listener {} cannot be read: {error}", self.listener);
        let advice = "Check the issuer, sasl.oauthbearer.jwks.endpoint.url and its truststore. Until then new keys are \
            refused and withdrawn keys may still work. After a restart no token works.";
        let restart = if matches!(self.source, Source::File(_)) { Restart::Fails } else { Restart::Risky };
        Concern { restart, ..Concern::new("jwks-failing", summary, advice) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oauth::tests::issue;

    #[test]
    fn a_token_that_names_no_known_key_is_refused_only_after_a_later_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (wanted, requests) = mpsc::sync_channel(1);
        let ring = KeyRing { known: Arc::default(), wanted, _alive: mpsc::sync_channel(0).0 };
        let source = Source::File(file.path().into());
        let reader = Reader { listener: "L".to_owned(), source, known: Arc::clone(&ring.known) };
        let publish = |key: serde_json::Value| {
            std::fs::write(file.path(), serde_json::json!({"keys": [key]}).to_string()).unwrap();
            reader.read().unwrap();
        };
        let error = |token: &str| ring.claims(&Token::read(token).unwrap(), "sub").err();
        publish(issue(None, None).0);
        for id in [None, Some("new"), None] {
            let (key, token) = issue(None, id);
            let unauthenticated_client = issue(None, id.map(|_| "other")).1;
            for early in [&token, &unauthenticated_client, &token] {
                assert_eq!(error(early), Some(TokenError::KeyUnavailable), "{id:?}");
            }
            assert_eq!(requests.try_iter().count(), 1);
            publish(key);
            assert_eq!((error(&token), error(&unauthenticated_client)), (None, Some(WRONG_SIGNATURE)), "{id:?}");
        }
    }

    #[test]
    fn keys_outlast_a_damaged_jwks_but_not_an_empty_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let reader =
            Reader { listener: "L".to_owned(), source: Source::File(file.path().into()), known: Arc::default() };
        let signed = include_str!("signed_tokens.json");
        let withdrawn = Err(TokenError::KeyUnavailable);
        for (jwks, expected) in [(signed, Ok(1)), ("{", Ok(1)), (r#"{"keys": []}"#, withdrawn), (signed, Ok(1))] {
            std::fs::write(file.path(), jwks).unwrap();
            assert_eq!(reader.read().is_ok(), jwks == signed);
            assert_eq!(reader.known.lock().with_id("rsa").map(|keys| keys.len()), expected, "{jwks}");
        }
    }
}
