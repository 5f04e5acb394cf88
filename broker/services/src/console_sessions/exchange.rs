//! Brokers compare their copies of a session. No message has a token, and none can make up a session without the
//! stored keys of its user.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use millrace_metadata::Image;
use millrace_protocol::scram::{are_equal, hmac};
use millrace_types::{BrokerId, ScramMechanism, Timestamp};
use parking_lot::{Mutex, MutexGuard};

use super::table::{Id, Session, Table};
use crate::caller::{Caller, Question};
use crate::error::ServiceError;
use crate::questions::{from_json, to_json};

const KIND: &str = "console-session";

/// The wait for a broker that hangs.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the questions that this module answers.
pub(crate) fn questions() -> Vec<Question> {
    vec![Question::describing(KIND, |caller: Caller, body: Bytes| std::future::ready(answer(&caller, &body)))]
}

fn answer(caller: &Caller, body: &[u8]) -> Result<Bytes, ServiceError> {
    let (id, session): (Id, Option<Session>) = from_json(body)?;
    learn(caller, &id, session);
    Ok(to_json(&known(caller, &id)))
}

/// Sends this broker's copy of a session to the others, and merges theirs into it.
pub(super) async fn compare(caller: &Caller, id: &[u8]) {
    let broker = caller.as_broker();
    let body = to_json(&(id, known(caller, id)));
    let others: Vec<BrokerId> =
        caller.node.directory.image().brokers().keys().copied().filter(|other| *other != caller.me()).collect();
    let answers = join_all(others.iter().map(|to| broker.question_within(*to, KIND, body.clone(), TIMEOUT))).await;
    for answer in answers.into_iter().flatten() {
        learn(caller, id, from_json::<Option<Session>>(&answer).unwrap_or_default());
    }
    let now = caller.host.now().wall;
    table(caller).0.entry(id.to_vec()).and_modify(|session| session.compared = now);
}

fn learn(caller: &Caller, id: &[u8], session: Option<Session>) {
    if let Some(session) = session.filter(|session| is_sealed(caller, id, session)) {
        table(caller).merge(caller.host.now().wall, id, session);
    }
}

/// Returns this broker's copy of a session, unless the user's password has been changed or deleted.
pub(super) fn known(caller: &Caller, id: &[u8]) -> Option<Session> {
    let session = table(caller).0.get(id).cloned();
    session.filter(|session| is_sealed(caller, id, session))
}

pub(super) fn table(caller: &Caller) -> MutexGuard<'_, Table> {
    caller.state::<Mutex<Table>>().lock()
}

fn is_sealed(caller: &Caller, id: &[u8], session: &Session) -> bool {
    let expected = seal(&caller.node.directory.image(), id, &session.user, session.began);
    !expected.is_empty() && are_equal(&session.seal, &expected)
}

/// Returns the seal of a session, which is empty if there is no such user.
pub(super) fn seal(image: &Image, id: &[u8], user: &str, began: Timestamp) -> Vec<u8> {
    let stored = ScramMechanism::EVERY.iter().filter_map(|mechanism| image.security().credential(user, *mechanism));
    let mut key: Vec<u8> = stored.flat_map(|one| one.stored_key.expose().iter().copied()).collect();
    if key.is_empty() {
        return key;
    }
    // Without the cluster's secret, a seal would allow guessing the password offline.
    key.extend_from_slice(image.security().decoy_secret());
    hash(&key, &format!("{id:?} {began} {user}"))
}

pub(super) fn hash(key: &[u8], text: &str) -> Vec<u8> {
    hmac(ScramMechanism::Sha256, key, text.as_bytes())
}
