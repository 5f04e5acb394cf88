//! One login on one connection: a SaslHandshake request, then the mechanism's messages in SaslAuthenticate requests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{RequestKind, ResponseKind, SaslAuthenticateRequest, SaslAuthenticateResponse};
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use millrace_types::{ErrorCode, Secret};

use super::scram::{Challenged, Started, is_signed};
use super::{Credentials, Login, Task};
use crate::error::{ClientError, Result, SecurityProblem, printable};
use crate::wire::{mechanism_names, text};

/// The next action of a login.
pub(crate) enum Step {
    /// Send this request, and pass its response to [`Exchange::answered`].
    Send(Box<RequestKind>),
    /// Wait for the result of a [`Task`], and then call [`Exchange::resume`].
    Wait,
    /// The login has succeeded. The session lasts for this time, or without a limit.
    Done(Option<Duration>),
}

#[derive(Debug)]
enum Stage {
    Handshake,
    NeedsToken,
    PasswordSent,
    TokenSent,
    /// The broker has rejected the token with this status. It sends its error code after one more message.
    TokenRejected(String),
    ScramStarted(Started),
    NeedsStretch(Challenged),
    /// The broker must respond with this signature.
    ProofSent(Vec<u8>),
    Ended,
}

/// A login in progress.
#[derive(Debug)]
pub(crate) struct Exchange {
    address: Arc<str>,
    /// Whether the connection has logged in before.
    is_renewal: bool,
    stage: Stage,
}

impl Exchange {
    /// Returns a new login and its first step.
    pub(crate) fn begin(login: &Login, address: Arc<str>, is_renewal: bool) -> (Self, Step) {
        let request = SaslHandshakeRequest::default().with_mechanism(text(login.mechanism().name()));
        let step = Step::Send(Box::new(RequestKind::SaslHandshake(request)));
        (Self { address, is_renewal, stage: Stage::Handshake }, step)
    }

    /// Handles the response to the last request.
    ///
    /// # Errors
    /// The login has failed, and the connection must be closed.
    pub(crate) fn answered(&mut self, login: &mut Login, response: ResponseKind) -> Result<Step> {
        match response {
            ResponseKind::SaslHandshake(response) => self.handshake_answered(login, &response),
            ResponseKind::SaslAuthenticate(response) => self.message_answered(login, &response),
            _ => Err(ClientError::protocol("login", "a response to another request")),
        }
    }

    /// Whether the login waits for the host to fetch a token.
    pub(crate) fn needs_token(&self) -> bool {
        matches!(self.stage, Stage::NeedsToken)
    }

    /// Continues after the host has finished a task, which may have been that of another login.
    pub(crate) fn resume(&mut self, login: &mut Login, token: Option<&Secret>) -> Step {
        match (&self.stage, token) {
            (Stage::NeedsToken, Some(token)) => {
                self.send(Stage::TokenSent, format!("n,,\x01auth=Bearer {}\x01\x01", token.expose()))
            }
            (Stage::NeedsStretch(challenged), _) => {
                let Some(salted) = login.salted(&challenged.stretch) else { return Step::Wait };
                let (message, signature) = challenged.prove(salted.expose());
                self.send(Stage::ProofSent(signature), message)
            }
            _ => Step::Wait,
        }
    }

    fn handshake_answered(&mut self, login: &mut Login, response: &SaslHandshakeResponse) -> Result<Step> {
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => Ok(self.first_message(login)),
            ErrorCode::UnsupportedSaslMechanism => {
                let enabled = mechanism_names(response);
                let reason = format!("the listener has not enabled {}; it accepts {enabled}", login.mechanism());
                Err(self.failure(SecurityProblem::MechanismNotEnabled, reason))
            }
            // Kafka also sends this code if a session is renewed twice within a second. A new connection works then.
            ErrorCode::IllegalSaslState if !self.is_renewal => Err(self.no_sasl()),
            code => Err(self.setback(code)),
        }
    }

    /// The error for a listener without SASL.
    pub(crate) fn no_sasl(&self) -> ClientError {
        let reason = "the client is configured to log in, but the listener does not use SASL";
        self.failure(SecurityProblem::NoSasl, reason.to_owned())
    }

    fn first_message(&mut self, login: &mut Login) -> Step {
        match login.credentials.clone() {
            Some(Credentials::Plain { user, password }) => {
                self.send(Stage::PasswordSent, format!("\0{user}\0{}", password.expose()))
            }
            Some(Credentials::Scram { mechanism, user, password }) => {
                let (started, message) = Started::new(mechanism, &user, password, login.nonce());
                self.send(Stage::ScramStarted(started), message)
            }
            Some(Credentials::Token(token)) => {
                self.stage = Stage::NeedsToken;
                self.resume(login, Some(&token))
            }
            None => {
                self.stage = Stage::NeedsToken;
                login.request(Task::FetchToken);
                Step::Wait
            }
        }
    }

    fn message_answered(&mut self, login: &mut Login, response: &SaslAuthenticateResponse) -> Result<Step> {
        let code = ErrorCode::from_code(response.error_code);
        let message = &response.auth_bytes[..];
        match (std::mem::replace(&mut self.stage, Stage::Ended), code) {
            (Stage::TokenRejected(status), _) => Err(self.refused(login, &status)),
            (_, ErrorCode::SaslAuthenticationFailed) => {
                Err(self.refused(login, response.error_message.as_deref().unwrap_or_default()))
            }
            (Stage::TokenSent, ErrorCode::None) if !message.is_empty() => {
                Ok(self.send(Stage::TokenRejected(printable(&String::from_utf8_lossy(message))), "\x01".to_owned()))
            }
            (Stage::ScramStarted(started), ErrorCode::None) => {
                self.stage = Stage::NeedsStretch(started.challenged(message).map_err(|why| self.distrusted(&why))?);
                Ok(self.resume(login, None))
            }
            (Stage::ProofSent(_), ErrorCode::None) if message.starts_with(b"e=") => {
                Err(self.refused(login, &String::from_utf8_lossy(message)))
            }
            (Stage::ProofSent(signature), ErrorCode::None) if !is_signed(message, &signature) => {
                Err(self.distrusted("has not proved that it knows the user's SCRAM keys"))
            }
            (Stage::PasswordSent | Stage::TokenSent | Stage::ProofSent(_), ErrorCode::None) => {
                let millis = u64::try_from(response.session_lifetime_ms).ok().filter(|millis| *millis > 0);
                Ok(Step::Done(millis.map(Duration::from_millis)))
            }
            (_, code) => Err(self.setback(code)),
        }
    }

    fn send(&mut self, next: Stage, message: String) -> Step {
        self.stage = next;
        let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message));
        Step::Send(Box::new(RequestKind::SaslAuthenticate(request)))
    }

    fn refused(&self, login: &Login, said: &str) -> ClientError {
        let mut reason = match login.credentials.as_ref().and_then(Credentials::user_and_password) {
            Some((user, _)) => format!("wrong user name or password for {user:?} with {}", login.mechanism()),
            None => "the token is invalid or has expired".to_owned(),
        };
        if !said.is_empty() {
            reason.push_str(&format!(" (the broker says: {})", printable(said)));
        }
        self.failure(SecurityProblem::LoginRefused, reason)
    }

    fn distrusted(&self, why: &str) -> ClientError {
        self.failure(SecurityProblem::BrokerNotAuthentic, format!("the broker {why}"))
    }

    fn failure(&self, problem: SecurityProblem, reason: String) -> ClientError {
        ClientError::security(&self.address, problem, reason)
    }

    /// Returns a retriable error, for a code that says nothing about the credentials.
    fn setback(&self, code: ErrorCode) -> ClientError {
        let reason = Arc::from(format!("the login was interrupted: {code}"));
        ClientError::NoBroker { addresses: Arc::clone(&self.address), reason }
    }
}
