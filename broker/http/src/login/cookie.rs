//! The cookie of a console session.

use actix_web::HttpRequest;
use actix_web::http::header::COOKIE;

use crate::State;

/// Scripts cannot read the cookie, and a browser sends it only over TLS and only for pages of this site.
const ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Strict";

/// Returns the cookie's name. With the prefix `__Host-`, a browser lets no other host set it. The cluster's id keeps
/// clusters on one machine apart, since all ports of a host share their cookies.
fn name(state: &State) -> String {
    let image = state.shared.node.directory.image();
    format!("__Host-millrace-{}", image.cluster_id().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-"))
}

/// Returns the session token in the cookies of a request.
pub(crate) fn token<'a>(state: &State, request: &'a HttpRequest) -> Option<&'a str> {
    let name = name(state);
    // Other applications on this host may have set cookies that are not ASCII, so the header is split as bytes.
    let cookies = request.headers().get_all(COOKIE).flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
    cookies.filter_map(|one| str::from_utf8(one).ok()).find_map(|one| one.trim().strip_prefix(&name)?.strip_prefix('='))
}

/// Returns the `Set-Cookie` header for a new session.
pub(crate) fn set(state: &State, token: &str) -> String {
    format!("{}={token}; {ATTRIBUTES}", name(state))
}

/// Returns the `Set-Cookie` header that removes the cookie.
pub(crate) fn remove(state: &State) -> String {
    format!("{}=; {ATTRIBUTES}; Max-Age=0", name(state))
}
