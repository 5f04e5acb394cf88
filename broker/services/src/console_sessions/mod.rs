//! The sessions of the web console, which hold on every broker.
//!
//! Each broker keeps the console's login sessions in memory. It compares a session's state with the other brokers at
//! login and logout, and before a request if the last comparison is 5 s old. So a broker that has missed a logout
//! learns of it when it reaches the others again. A cookie whose session is not open on this broker also causes a
//! comparison, since the login may have happened on another broker. Anybody with an outdated cookie can cause these, so
//! they are limited to 256 a second.
//!
//! The alternative, a signed cookie without stored sessions, would need no messages between brokers. But anybody with a
//! backup would have the secret to forge one.
//!
//! A session also ends when the user's password changes, or when all brokers restart.

mod exchange;
mod table;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::LocalBoxFuture;
use millrace_metadata::Image;
use millrace_protocol::scram::are_equal;
use millrace_types::Secret;
use parking_lot::Mutex;

pub(crate) use self::exchange::questions;
use self::exchange::{compare, hash, known, seal, table};
use self::table::{Id, Lookups, Session};
use crate::caller::Caller;

/// A broker trusts its own copy of a session for this long. This bounds the effect of a logout that it has missed.
const TRUSTED_MS: u64 = 5_000;

/// Begins a session for a user whose password was checked against `image`. Returns the token for its cookie.
pub fn begin<'a>(caller: &'a Caller, image: &'a Image, user: &'a str) -> LocalBoxFuture<'a, Secret> {
    Box::pin(async move {
        let random = URL_SAFE_NO_PAD.encode(caller.host.random());
        let id = hash(random.as_bytes(), "id");
        let now = caller.host.now().wall;
        let seal = seal(image, &id, user, now);
        let session = Session { user: user.to_owned(), seal, began: now, used: now, is_ended: false, compared: 0 };
        table(caller).merge(now, &id, session);
        compare(caller, &id).await;
        Secret::new(format!("{random}.{}", signature(image, &random)))
    })
}

/// Returns the user of the session with this token, unless it has ended. A request that `is_use` extends the session.
pub fn user<'a>(caller: &'a Caller, token: &'a str, is_use: bool) -> LocalBoxFuture<'a, Option<String>> {
    Box::pin(async move {
        let id = id_of(caller, token)?;
        let now = caller.host.now().wall;
        let asks = match known(caller, &id) {
            Some(one) if one.is_ended || now.abs_diff(one.compared) < TRUSTED_MS => false,
            Some(one) if one.is_open(now) => true,
            _ => caller.state::<Mutex<Lookups>>().lock().admit(now, &id),
        };
        if asks {
            compare(caller, &id).await;
        }
        let session = known(caller, &id).filter(|one| one.is_open(now))?;
        if is_use {
            table(caller).merge(now, &id, Session { used: now, ..session.clone() });
        }
        Some(session.user)
    })
}

/// Ends the session with this token on all brokers.
pub fn end<'a>(caller: &'a Caller, token: &'a str) -> LocalBoxFuture<'a, ()> {
    Box::pin(async move {
        let Some(id) = user(caller, token, false).await.and_then(|_| id_of(caller, token)) else { return };
        table(caller).0.entry(id.clone()).and_modify(|session| session.is_ended = true);
        compare(caller, &id).await;
    })
}

/// The number of open sessions that this broker knows.
pub fn count(caller: &Caller) -> usize {
    let now = caller.host.now().wall;
    table(caller).0.values().filter(|session| session.is_open(now)).count()
}

/// Returns the CSRF token of a session. Scripts may read it, since the session's own token does not follow from it.
pub fn csrf_token(token: &str) -> String {
    URL_SAFE_NO_PAD.encode(hash(token.as_bytes(), "csrf"))
}

/// Tokens are signed, so that a made-up cookie causes no question to other brokers.
fn signature(image: &Image, random: &str) -> String {
    URL_SAFE_NO_PAD.encode(hash(image.security().decoy_secret(), &format!("console {random}")))
}

fn id_of(caller: &Caller, token: &str) -> Option<Id> {
    let (random, shown) = token.split_once('.')?;
    let expected = signature(&caller.node.directory.image(), random);
    are_equal(shown.as_bytes(), expected.as_bytes()).then(|| hash(random.as_bytes(), "id"))
}
