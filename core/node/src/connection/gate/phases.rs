//! The phases of a login, from the first frame of a connection to its session or its close.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Instant, SaslMechanism};

use super::GateContext;
use super::asked::{Content, LoginFrame};
use crate::audit::Decision;
use crate::connection::ConnectionEffect;
use crate::front_state::FrontState;
use crate::login::{
    Exchange, Identity, LoginContext, LoginDecision, LoginResult, LoginSettings, Progress, Refusal, Session,
};
use crate::wire::Frame;

/// The most ApiVersions requests before a login. A client needs two, if the broker does not know the version of the
/// first. Without a limit, an unauthenticated client could fill the broker's memory with responses by not reading them.
const GREETINGS: u8 = 8;

/// The most characters of a client id that are kept for the audit log. An unauthenticated client can send 32,767, and
/// the limit on the memory of unauthenticated clients counts only their socket buffers.
const KEPT_CLIENT_ID_CHARS: usize = 256;

/// ```text
/// Greeting -> Exchanging <-> Verifying        Exchanging, Verifying -> Serving -> Exchanging        any -> Failed
/// ```
enum Phase {
    /// The client has not sent a handshake yet. It may send this many more ApiVersions requests.
    Greeting(u8),
    /// The login waits for a token.
    Exchanging(SaslMechanism, Exchange),
    /// A worker thread checks a password or a token.
    Verifying(SaslMechanism),
    /// The client has logged in, and its requests are served.
    Serving,
    /// The login has failed. At this moment the answer is sent, if there is one, and the connection closes.
    Failed(Instant, Option<Frame>),
}

/// An event that waits until the connection has no request in flight.
enum Input {
    Frame(Bytes),
    Decision(SaslMechanism, LoginDecision),
}

/// The login state of a connection on a SASL listener.
pub(super) struct Login {
    pub(super) shared: Arc<FrontState>,
    settings: Arc<LoginSettings>,
    phase: Phase,
    input: Option<Input>,
    /// The latest frame that was handled.
    pub(super) asked: LoginFrame,
    /// The client id of the latest request. A bare token has none of its own.
    pub(super) client_id: String,
    /// The mechanism of the latest handshake that was accepted.
    pub(super) mechanism: Option<SaslMechanism>,
    /// Whether that handshake had version 0, after which tokens are bare.
    is_bare: bool,
    /// The number of handshakes that were accepted.
    logins: u64,
    /// The latest login that has succeeded. Its session may be over.
    pub(super) session: Option<Session>,
}

impl Login {
    pub(super) fn new(listener: &str, shared: &Arc<FrontState>) -> Self {
        Self {
            settings: Arc::clone(shared.settings.logins.of(listener)),
            shared: Arc::clone(shared),
            phase: Phase::Greeting(GREETINGS),
            input: None,
            asked: LoginFrame { at: Instant::ZERO, header: None },
            client_id: String::new(),
            mechanism: None,
            is_bare: false,
            logins: 0,
            session: None,
        }
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.input.is_some() || matches!(self.phase, Phase::Verifying(_) | Phase::Failed(..))
    }

    pub(super) const fn expects_bare_token(&self) -> bool {
        self.is_bare && matches!(self.phase, Phase::Exchanging(..))
    }

    pub(super) const fn deadline(&self) -> Instant {
        if let Phase::Failed(at, _) = self.phase { at } else { Instant::NEVER }
    }

    pub(super) fn pass(&mut self, frame: Bytes) -> Option<Bytes> {
        if self.is_for_handlers(&frame) {
            if let Phase::Greeting(left) = &mut self.phase {
                *left = left.saturating_sub(1);
            }
            return Some(frame);
        }
        self.input = Some(Input::Frame(frame));
        None
    }

    /// Decides by the API key alone whether the API handlers get a frame. Outside a session they get only ApiVersions,
    /// so an unauthenticated client cannot make the broker decode anything else (security S2).
    #[mutation(ServeWithoutLogin => !frame.starts_with(&[0, 17]) && !frame.starts_with(&[0, 36]))]
    fn is_for_handlers(&self, frame: &[u8]) -> bool {
        let has_key = |key: ApiKey| frame.starts_with(&(key as i16).to_be_bytes());
        match self.phase {
            Phase::Greeting(left) => left > 0 && has_key(ApiKey::ApiVersions),
            Phase::Serving => !(has_key(ApiKey::SaslHandshake) && self.session.as_ref().is_some_and(Session::expires)),
            Phase::Exchanging(..) | Phase::Verifying(_) | Phase::Failed(..) => false,
        }
    }

    pub(super) fn verified(&mut self, decision: LoginDecision) {
        if let Phase::Verifying(mechanism) = self.phase {
            self.input = Some(Input::Decision(mechanism, decision));
        }
    }

    pub(super) fn proceed(&mut self, turn: &mut GateContext<'_>) -> Result<(), &'static str> {
        match self.input.take() {
            Some(Input::Frame(frame)) => self.read(frame, turn)?,
            Some(Input::Decision(mechanism, decision)) => {
                self.advance(mechanism, Progress::after(mechanism, decision), turn)?;
            }
            None => {}
        }
        match &mut self.phase {
            Phase::Failed(at, answer) if *at <= turn.now.instant => {
                turn.out.extend(answer.take().map(ConnectionEffect::Send));
                Err("the login has failed")
            }
            _ => Ok(()),
        }
    }

    fn read(&mut self, frame: Bytes, turn: &mut GateContext<'_>) -> Result<(), &'static str> {
        let (mut asked, content) = LoginFrame::read(turn.now.instant, frame, self.expects_bare_token());
        if let Some(header) = &mut asked.header {
            self.client_id = std::mem::take(&mut header.client_id).chars().take(KEPT_CLIENT_ID_CHARS).collect();
        }
        self.asked = asked;
        // The phase is `Failed` unless the frame is in order.
        match (std::mem::replace(&mut self.phase, Phase::Failed(Instant::ZERO, None)), content) {
            (Phase::Greeting(_) | Phase::Serving, Content::Handshake(name)) => return self.shake_hands(&name, turn),
            (Phase::Exchanging(mechanism, exchange), Content::Token(token)) => {
                let image = self.shared.directory.image();
                let origin = &turn.state.origin;
                let around = LoginContext {
                    now: turn.now.wall,
                    image: &image,
                    settings: &self.settings,
                    verifier: self.shared.tokens.as_ref(),
                    listener: &origin.listener,
                    random: &origin.nonce,
                    logins: self.logins,
                };
                let progress = exchange.take(mechanism, &token, &around);
                return self.advance(mechanism, progress, turn);
            }
            // The refusal of the token has been reported already.
            (Phase::Exchanging(_, Exchange::Acknowledgement), _) => self.fail(self.asked.out_of_turn()),
            (Phase::Exchanging(..), _) => {
                self.refuse(
                    Refusal::new("another request arrived in place of a token"),
                    self.asked.out_of_turn(),
                    turn,
                );
            }
            _ => self.refuse(Refusal::new("the client did not begin with a valid SASL handshake"), None, turn),
        }
        Ok(())
    }

    fn shake_hands(&mut self, name: &str, turn: &mut GateContext<'_>) -> Result<(), &'static str> {
        let enabled = &self.settings.mechanisms;
        self.mechanism = enabled.iter().copied().find(|mechanism| mechanism.name() == name);
        let Some(mechanism) = self.mechanism else {
            let answer = self.asked.handshake(ErrorCode::UnsupportedSaslMechanism, enabled);
            self.refuse(Refusal::new("the mechanism is not in sasl.enabled.mechanisms"), answer, turn);
            return Ok(());
        };
        self.is_bare = self.asked.header.as_ref().is_some_and(|header| header.api_version == 0);
        self.logins += 1;
        self.phase = Phase::Exchanging(mechanism, Exchange::First);
        send(self.asked.handshake(ErrorCode::None, enabled), turn)
    }

    fn advance(
        &mut self,
        mechanism: SaslMechanism,
        next: Progress,
        turn: &mut GateContext<'_>,
    ) -> Result<(), &'static str> {
        match next {
            Progress::Challenge(exchange, token) => {
                self.phase = Phase::Exchanging(mechanism, exchange);
                return send(self.asked.token(token, 0), turn);
            }
            Progress::Verify(job) => {
                self.phase = Phase::Verifying(mechanism);
                turn.out.push(ConnectionEffect::Verify(job));
            }
            Progress::Accepted(identity, token) => return self.accept(mechanism, *identity, token, turn),
            Progress::Refused(refusal) => self.refuse(refusal, self.asked.failure(), turn),
            Progress::Explained(refusal, token) => {
                // The failure is reported now, since the client may hang up instead of acknowledging it.
                self.report_refusal(refusal, turn);
                return self.advance(mechanism, Progress::Challenge(Exchange::Acknowledgement, token.to_vec()), turn);
            }
            Progress::Acknowledged => self.fail(self.asked.failure()),
            Progress::Undecided(why) => {
                self.report_undecided(why, turn);
                return Err(why);
            }
        }
        Ok(())
    }

    fn accept(
        &mut self,
        mechanism: SaslMechanism,
        identity: Identity,
        token: Vec<u8>,
        turn: &mut GateContext<'_>,
    ) -> Result<(), &'static str> {
        let mut session = Session::new(turn.now, mechanism, identity, self.settings.max_lifetime(mechanism));
        let is_other = self.session.as_ref().is_some_and(|previous| !previous.is_continued_by(&session));
        let other = is_other.then_some("a re-authentication has changed the user or the mechanism");
        // The credential was read when the exchange began, and may have been changed since.
        if let Some(reason) = other.or_else(|| session.end(turn.now.instant, &self.shared.directory)) {
            self.refuse(Refusal::of(session.user(), reason), self.asked.failure(), turn);
            return Ok(());
        }
        self.count(if self.session.is_some() { LoginResult::Renewed } else { LoginResult::Accepted }, turn);
        let answer = self.asked.token(token, session.lifetime_ms());
        turn.state.principal = session.principal();
        turn.state.session_end = session.expiry();
        self.record(ApiKey::SaslAuthenticate, Decision::LoggedIn { mechanism: mechanism.name() }, turn);
        self.session = Some(session);
        self.phase = Phase::Serving;
        send(answer, turn)
    }

    fn refuse(&mut self, refusal: Refusal, answer: Option<Frame>, turn: &mut GateContext<'_>) {
        self.report_refusal(refusal, turn);
        self.fail(answer);
    }

    /// Delays the answer and the close together, since a client that sees only a close retries (security S4).
    ///
    /// The delay counts from the frame, not from the end of the check. So it also hides how long the check took.
    fn fail(&mut self, answer: Option<Frame>) {
        self.phase = Phase::Failed(self.asked.at.after(self.settings.failure_delay), answer);
    }
}

fn send(answer: Option<Frame>, turn: &mut GateContext<'_>) -> Result<(), &'static str> {
    turn.out.push(ConnectionEffect::Send(answer.ok_or("the response cannot be written")?));
    Ok(())
}
