//! Invariant: a login succeeds only with the user's password, and a request begins only during a session (security S2,
//! S6 and S9).
//!
//! The checker follows the SASL messages of a connection, and works out by itself when the session ends: after its
//! lifetime, or when the broker has published another credential for the user.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_metadata::Image;
use millrace_protocol::scram::client_proof;
use millrace_types::{Instant, ScramMechanism};

use super::violation;
use crate::accounts::Password;
use crate::observed::{Guarded, Violation};

/// The logins of one connection.
#[derive(Debug)]
pub struct Logins {
    mechanism: ScramMechanism,
    /// `connections.max.reauth.ms`; `None` if sessions do not expire.
    lifetime: Option<Duration>,
    /// The tokens of the login in progress, from both sides and in their order.
    tokens: Vec<String>,
    session: Option<Session>,
}

#[derive(Debug)]
struct Session {
    user: String,
    password: Password,
    began: Instant,
}

impl Logins {
    /// Creates the state of a connection that has sent nothing.
    #[must_use]
    pub fn new(mechanism: ScramMechanism, lifetime_ms: u64) -> Self {
        let lifetime = (lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms));
        Self { mechanism, lifetime, tokens: Vec::new(), session: None }
    }

    /// The user of the latest login that has succeeded.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.session.as_ref().map(|session| session.user.as_str())
    }

    /// Takes a token of the client, and the broker's token from a response without an error.
    ///
    /// # Errors
    /// The broker has accepted a wrong password, or another user than before.
    pub fn exchanged(
        &mut self,
        now: Instant,
        image: &Image,
        tokens: [&[u8]; 2],
        counts: &mut Guarded,
    ) -> Result<(), Violation> {
        self.tokens.extend(tokens.map(|token| String::from_utf8_lossy(token).into_owned()));
        // Only the first response of SCRAM, which begins with the nonce, is followed by another token.
        if tokens[1].starts_with(b"r=") {
            return Ok(());
        }
        let tokens = std::mem::take(&mut self.tokens);
        let Some((user, password)) = self.proven(&tokens, image) else {
            return violation("session", format!("a login has succeeded without the user's password: {tokens:?}"));
        };
        if let Some(before) = self.user().filter(|before| *before != user) {
            return violation("session", format!("a session of {before} was renewed by {user}"));
        }
        counts.renewals += u64::from(self.session.is_some());
        counts.logins += u64::from(self.session.is_none());
        self.session = Some(Session { user: user.to_owned(), password, began: now });
        Ok(())
    }

    fn password_of(&self, user: &str, image: &Image) -> Option<Password> {
        Password::of(image.security().credential(user, self.mechanism)?)
    }

    /// Returns the user and its password in `image`, if the `tokens` of a login prove that the client knows it.
    fn proven<'a>(&self, tokens: &'a [String], image: &Image) -> Option<(&'a str, Password)> {
        if let [first, challenge, last, _] = tokens {
            let bare = first.strip_prefix("n,,")?;
            let user = bare.strip_prefix("n=")?.split(',').next()?;
            let (reply, proof) = last.rsplit_once(",p=")?;
            let password = self.password_of(user, image)?;
            let signed = format!("{bare},{challenge},{reply}");
            let expected = client_proof(self.mechanism, password.salted(self.mechanism).expose(), signed.as_bytes());
            return (STANDARD.encode(expected) == proof).then_some((user, password));
        }
        let (user, text) = tokens.first()?.strip_prefix('\0')?.split_once('\0')?;
        self.password_of(user, image).filter(|password| password.text() == text).map(|password| (user, password))
    }

    /// Returns the reason why no request may begin at `now`, if there is one. `image` is the broker's current one.
    #[must_use]
    pub fn obstacle(&self, now: Instant, image: &Image) -> Option<&'static str> {
        let Some(Session { user, password, began }) = &self.session else {
            return Some("the client has not logged in");
        };
        if self.lifetime.is_some_and(|lifetime| now.since(*began) >= lifetime) {
            return Some("the session has expired");
        }
        (self.password_of(user, image) != Some(*password)).then_some("the credential of the session is gone")
    }
}
