//! Checks passwords and OAuth tokens. The work runs on the threads that check the logins of Kafka clients.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_metadata::Image;
use millrace_node::login::{self, LoginSettings, PasswordCheck, TokenError};
use millrace_server::config::ADMIN_LISTENER_NAME;
use millrace_types::{Principal, SaslMechanism, Secret};

use crate::caller::Caller;
use crate::error::ApiError;

/// Returns the user that an `Authorization` header proves.
pub(super) async fn check_authorization(caller: &Caller, authorization: &str) -> Result<Principal, ApiError> {
    let (scheme, value) = authorization.split_once(' ').unwrap_or_default();
    if scheme.eq_ignore_ascii_case("bearer") {
        return check_token(caller, value.trim().into()).await;
    }
    match basic(value.trim()).filter(|_| scheme.eq_ignore_ascii_case("basic")) {
        Some((user, password)) => check_password(caller, &user, password).await.map(|_| Principal::user(&user)),
        None => Err(refuse(caller, None, "the Authorization header is neither valid Basic nor Bearer").await),
    }
}

/// Reads `user:password` in Base64 (RFC 7617).
fn basic(encoded: &str) -> Option<(String, Secret)> {
    let decoded = Secret::new(STANDARD.decode(encoded).ok()?);
    let (user, password) = str::from_utf8(decoded.expose()).ok()?.split_once(':')?;
    Some((user.to_owned(), password.into()))
}

/// Checks a password. Returns the metadata with the credentials that it fits, which may have changed in the meantime.
pub(crate) async fn check_password(caller: &Caller, user: &str, password: Secret) -> Result<Arc<Image>, ApiError> {
    if settings(caller).mechanisms.iter().all(|mechanism| *mechanism == SaslMechanism::OAuthBearer) {
        return Err(refuse(caller, Some(user), "no mechanism with passwords is enabled").await);
    }
    let clock = caller.state.shared.clock;
    let image = caller.node.directory.image();
    if !login::is_ready(&image) {
        return Err(ApiError::login_undecided(login::why_not_ready(&image)));
    }
    let digest = caller.state.logins.of_password(&image, user, &password);
    if !caller.state.logins.is_remembered(clock.instant(), &digest) {
        let check = PasswordCheck::new(&image, user, password);
        if !on_worker(caller, move || check.run()).await? {
            return Err(refuse(caller, Some(user), "wrong password or unknown user").await);
        }
        caller.state.logins.remember(clock.instant(), digest);
    }
    Ok(image)
}

async fn check_token(caller: &Caller, token: Secret) -> Result<Principal, ApiError> {
    let settings = settings(caller);
    let is_enabled = settings.mechanisms.contains(&SaslMechanism::OAuthBearer);
    let Some(verifier) = caller.node.tokens.clone().filter(|_| is_enabled) else {
        return Err(refuse(caller, None, "OAUTHBEARER is not enabled").await);
    };
    let rules = settings.tokens.clone();
    let clock = caller.state.shared.clock;
    let check = move || login::user_of_token(verifier, ADMIN_LISTENER_NAME, rules, clock.now().wall, &token);
    match on_worker(caller, check).await? {
        Ok(principal) => Ok(principal),
        Err(TokenError::Invalid(reason)) => Err(refuse(caller, None, reason).await),
        Err(TokenError::KeyUnavailable) => Err(ApiError::login_undecided("the token's key has not been fetched yet")),
    }
}

/// Runs `job` on a login worker, when it is the turn of the caller's address.
pub(crate) async fn on_worker<T: Send + 'static>(
    caller: &Caller,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let ip = caller.requester.host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    caller
        .state
        .shared
        .workers
        .logins
        .run(ip, job)
        .await
        .ok_or_else(|| ApiError::login_undecided("too many logins are waiting"))
}

/// Records `reason` in the audit log. The client gets one text for all reasons, after a delay that slows down guessing.
async fn refuse(caller: &Caller, user: Option<&str>, reason: &str) -> ApiError {
    caller.login_failed(user, reason);
    tokio::time::sleep(settings(caller).failure_delay).await;
    ApiError::no_login("the user, the password or the token is wrong")
}

fn settings(caller: &Caller) -> &LoginSettings {
    caller.node.settings.logins.of(ADMIN_LISTENER_NAME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_have_colons_and_any_letters() {
        assert_eq!(basic(&STANDARD.encode("zoë:a:ß")), Some(("zoë".to_owned(), "a:ß".into())));
        for malformed in ["", "*", &STANDARD.encode("alice"), &STANDARD.encode(b"alice:\xff")] {
            assert_eq!(basic(malformed), None, "{malformed}");
        }
    }
}
