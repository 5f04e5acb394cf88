//! The logins of the minimal client. Unlike the client library, it can break the rules on purpose.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::{Decodable, StrBytes};
use millrace_protocol::scram::client_proof;
use millrace_types::{Instant, ScramMechanism};

use super::wire::request_frame;
use crate::accounts::Account;

/// The version of SaslHandshake and of SaslAuthenticate. Its response header is only the correlation id.
const VERSION: i16 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Stage {
    /// The session is over at this time, or will be over soon. A new connection has no session.
    Idle(Instant),
    Handshake,
    /// The first SCRAM message was sent. Holds that message without its header.
    Started(String),
    /// The password or the proof was sent at this time.
    Proved(Instant),
}

/// The next action after a response.
pub(super) enum Next {
    Send(Bytes),
    Done,
    Failed,
}

/// The logins of one client. A change of a public field applies from the next login on.
#[derive(Debug)]
pub(super) struct Sasl {
    pub(super) account: Account,
    /// Whether to use PLAIN. Each such login makes the broker stretch the password, which slows the run down.
    pub(super) is_plain: bool,
    /// Whether the client logs in again before its session expires.
    pub(super) renews: bool,
    mechanism: ScramMechanism,
    stage: Stage,
}

impl Sasl {
    pub(super) const fn new(account: Account, mechanism: ScramMechanism) -> Self {
        Self { account, is_plain: false, renews: true, mechanism, stage: Stage::Idle(Instant::ZERO) }
    }

    /// Forgets the session, because its connection has ended.
    pub(super) fn reset(&mut self) {
        self.stage = Stage::Idle(Instant::ZERO);
    }

    /// Whether the next frame from the broker belongs to a login.
    pub(super) const fn is_exchanging(&self) -> bool {
        !matches!(self.stage, Stage::Idle(_))
    }

    /// Begins a login if one is due, and returns its first frame.
    pub(super) fn begin(&mut self, now: Instant) -> Option<Bytes> {
        if !matches!(self.stage, Stage::Idle(due) if due <= now) {
            return None;
        }
        self.stage = Stage::Handshake;
        let name = if self.is_plain { "PLAIN" } else { self.mechanism.name() };
        request_frame(0, VERSION, &SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(name)))
    }

    /// Takes a response of the login.
    pub(super) fn answered(&mut self, now: Instant, frame: &Bytes) -> Next {
        self.take(now, frame.slice(4..)).unwrap_or(Next::Failed)
    }

    fn take(&mut self, now: Instant, mut body: Bytes) -> Option<Next> {
        let Account { user, password } = self.account;
        if self.stage == Stage::Handshake {
            SaslHandshakeResponse::decode(&mut body, VERSION).ok().filter(|response| response.error_code == 0)?;
            if self.is_plain {
                return self.send(Stage::Proved(now), format!("\0{user}\0{}", password.text()));
            }
            let bare = format!("n={user},r={}", now.as_micros());
            return self.send(Stage::Started(bare.clone()), format!("n,,{bare}"));
        }
        let response = SaslAuthenticateResponse::decode(&mut body, VERSION).ok().filter(|it| it.error_code == 0)?;
        match &self.stage {
            // The broker's salt is ignored. If it is that of another password, the proof is wrong anyway.
            Stage::Started(bare) => {
                let challenge = std::str::from_utf8(&response.auth_bytes).ok()?;
                let reply = format!("c=biws,{}", challenge.split(',').next()?);
                let salted = password.salted(self.mechanism);
                let signed = format!("{bare},{challenge},{reply}");
                let proof = STANDARD.encode(client_proof(self.mechanism, salted.expose(), signed.as_bytes()));
                self.send(Stage::Proved(now), format!("{reply},p={proof}"))
            }
            Stage::Proved(sent) => {
                let millis = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0 && self.renews);
                let due = millis.map_or(Instant::NEVER, |millis| sent.after(Duration::from_millis(millis / 2)));
                // The request that has waited for this login is sent even if the login was slow.
                self.stage = Stage::Idle(due.max(now.after(Duration::from_micros(1))));
                Some(Next::Done)
            }
            Stage::Idle(_) | Stage::Handshake => None,
        }
    }

    fn send(&mut self, next: Stage, token: String) -> Option<Next> {
        self.stage = next;
        request_frame(0, VERSION, &SaslAuthenticateRequest::default().with_auth_bytes(token.into())).map(Next::Send)
    }
}
