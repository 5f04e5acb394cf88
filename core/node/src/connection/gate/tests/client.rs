//! A broker with users, and a client that logs in to one of its connections step by step.

use std::collections::VecDeque;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{
    MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request, StrBytes};
use millrace_metadata::security::{DecoySecret, SecurityChange, UserCredential};
use millrace_metadata::{Change, Entry, Image, apply};
use millrace_protocol::scram::{self, Keys};
use millrace_replica::{ConnectionId, Core};
use millrace_types::{Instant, SaslMechanism, ScramMechanism, SecurityProtocol};

use crate::audit::{AuditEvent, Decision};
use crate::connection::{Connection, ConnectionEffect, ConnectionEvent, Origin};
use crate::front_state::FrontState;
use crate::login::{Claims, LoginJob, LoginResult, TokenError, TokenVerifier};
use crate::testing::{LISTENER, START_WALL, World, at_ms};

/// Far fewer than a real credential has, so that a test can log in thousands of times.
pub(super) const ITERATIONS: u32 = 3;

/// Reads `SUBJECT;ISSUER;AUDIENCE;EXPIRES;NOT_BEFORE` as an authentic token. Times count from the start of the test.
#[derive(Debug)]
struct Unsigned;

impl TokenVerifier for Unsigned {
    fn verify(&self, _listener: &str, token: &str) -> Result<Claims, TokenError> {
        let time = |text: &str| text.parse().ok().map(|ms: i64| START_WALL.saturating_add(ms));
        match token.split(';').collect::<Vec<_>>()[..] {
            [subject, issuer, audience, expires, not_before] => Ok(Claims {
                subject: Some(subject.to_owned()),
                groups: Vec::new(),
                issuer: Some(issuer.to_owned()),
                audiences: vec!["other".to_owned(), audience.to_owned()],
                expires: time(expires),
                not_before: time(not_before),
            }),
            ["new-key"] => Err(TokenError::KeyUnavailable),
            _ => Err(TokenError::Invalid("forged")),
        }
    }
}

/// Returns a broker with all mechanisms and a topic `t`. The users `alice` and `bob` have the passwords `a` and `b`.
pub(super) fn broker(config: &[(&str, &str)]) -> Arc<FrontState> {
    let common = [
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER"),
        ("sasl.oauthbearer.expected.issuer", "idp"),
        ("sasl.oauthbearer.expected.audience", "kafka"),
    ];
    let mut world = World::with_config(1, &[&common, config].concat());
    world.topic("t", 1, &[]);
    let mut shared = FrontState::new(Arc::clone(&world.shared.directory), Arc::clone(&world.shared.settings), 1);
    shared.tokens = Some(Arc::new(Unsigned));
    change(&shared, SecurityChange::SetDecoySecret(DecoySecret(vec![7; 32].into())));
    for mechanism in ScramMechanism::EVERY {
        set_password(&shared, "alice", *mechanism, "a");
        set_password(&shared, "bob", *mechanism, "b");
    }
    Arc::new(shared)
}

pub(super) fn change(shared: &FrontState, change: SecurityChange) {
    let mut image = Image::clone(&shared.directory.image());
    apply(&mut image, &Entry::new(vec![Change::Security(change)])).expect("applied");
    shared.directory.publish_image(Arc::new(image));
}

/// Sets a credential with a new salt, of the form that Java's client makes.
pub(super) fn set_password(shared: &FrontState, user: &str, mechanism: ScramMechanism, password: &str) {
    let salt = format!("salt{:022}", shared.directory.image().epoch()).into_bytes();
    let salted = scram::salted_password(mechanism, password.as_bytes(), &salt, ITERATIONS);
    let credential = crate::login::derive_credential(mechanism, salted.expose(), salt, ITERATIONS);
    let user = UserCredential { name: user.to_owned(), mechanism, credential };
    change(shared, SecurityChange::SetCredentials(vec![user]));
}

pub(super) fn frame<R: Request>(version: i16, request: &R) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i16(R::KEY);
    frame.put_i16(version);
    frame.put_slice(b"\0\0\0\x07\0\x04test");
    if R::header_version(version) >= 2 {
        frame.put_u8(0);
    }
    request.encode(&mut frame, version).expect("encoded");
    frame.freeze()
}

pub(super) fn handshake(mechanism: &str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(StrBytes::from_string(mechanism.to_owned()))
}

pub(super) fn authenticate(token: &str) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(token.to_owned().into())
}

pub(super) fn bearer(token: &str) -> String {
    format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}")
}

/// Returns the value of the attribute `name` in a SCRAM message.
pub(super) fn attribute<'a>(message: &'a str, name: &str) -> &'a str {
    message.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('=')).expect("the attribute")
}

/// Returns the last SCRAM message of a client, and the broker's answer that it expects. `messages` are the client's
/// first message without its header, the broker's answer, and the last message without its proof.
pub(super) fn prove(mechanism: ScramMechanism, password: &str, messages: [&str; 3]) -> (String, String) {
    let salt = STANDARD.decode(attribute(messages[1], "s")).expect("base64");
    let iterations = attribute(messages[1], "i").parse().expect("a number");
    let salted = scram::salted_password(mechanism, password.as_bytes(), &salt, iterations);
    let signed = messages.join(",").into_bytes();
    let proof = STANDARD.encode(scram::client_proof(mechanism, salted.expose(), &signed));
    let signature = scram::hmac(mechanism, Keys::of(mechanism, salted.expose()).server_key.expose(), &signed);
    (format!("{},p={proof}", messages[2]), format!("v={}", STANDARD.encode(signature)))
}

/// One connection on a SASL listener, with everything that it has put out.
pub(super) struct Client {
    pub(super) core: Connection,
    pub(super) ms: u64,
    /// The version of SaslAuthenticate; `None` for bare tokens.
    pub(super) version: Option<i16>,
    /// Frames without their length.
    pub(super) received: VecDeque<Bytes>,
    pub(super) job: Option<LoginJob>,
    pub(super) closed: Option<&'static str>,
    pub(super) audits: Vec<AuditEvent>,
    pub(super) results: Vec<LoginResult>,
    /// The latest answer to SaslAuthenticate.
    pub(super) answer: SaslAuthenticateResponse,
    timer: Instant,
}

impl Client {
    pub(super) fn new(shared: &Arc<FrontState>) -> Self {
        let plain = Origin::plaintext(LISTENER.into(), "10.0.0.1".into());
        let origin = Origin { protocol: SecurityProtocol::SaslPlaintext, nonce: [9; 24], ..plain };
        Self {
            core: Connection::new(ConnectionId(1), origin, Arc::clone(shared)),
            ms: 0,
            version: Some(2),
            received: VecDeque::new(),
            job: None,
            closed: None,
            audits: Vec::new(),
            results: Vec::new(),
            answer: SaslAuthenticateResponse::default(),
            timer: Instant::NEVER,
        }
    }

    pub(super) fn step(&mut self, event: ConnectionEvent) {
        let mut effects = Vec::new();
        self.core.step(at_ms(self.ms), event, &mut effects);
        for effect in effects {
            assert_eq!(self.closed, None, "{effect:?} follows the close");
            match effect {
                ConnectionEffect::Send(frame) => {
                    let mut bytes = frame.to_bytes();
                    assert_eq!(bytes.get_u32() as usize, bytes.len(), "the length prefix");
                    self.received.push_back(bytes);
                }
                ConnectionEffect::Verify(job) => assert!(self.job.replace(job).is_none(), "one job at a time"),
                ConnectionEffect::Timer(at) => self.timer = at,
                ConnectionEffect::Audit(event) if matches!(event.decision, Decision::LoggedIn { .. }) => {
                    assert_eq!(&event.principal, self.core.principal());
                }
                ConnectionEffect::Audit(event) => self.audits.push(*event),
                ConnectionEffect::LoginEnded(_, result) => self.results.push(result),
                ConnectionEffect::Close(why) => self.closed = Some(why),
                _ => {}
            }
        }
    }

    pub(super) fn send(&mut self, frame: Bytes) {
        assert!(self.core.wants_frames(), "the host delivers frames only when the connection accepts them");
        self.step(ConnectionEvent::Frame(frame));
    }

    pub(super) fn advance(&mut self, ms: u64) {
        self.ms += ms;
        if self.timer <= at_ms(self.ms).instant {
            self.timer = Instant::NEVER;
            self.step(ConnectionEvent::Timer);
        }
    }

    /// Runs the pending job, and waits out the delay of a failure.
    pub(super) fn settle(&mut self) {
        if let Some(job) = self.job.take() {
            self.step(ConnectionEvent::Verified(job.run()));
        }
        if !self.core.is_idle() {
            self.advance(100);
        }
    }

    pub(super) fn receive<R: Request>(&mut self, version: i16) -> Option<R::Response> {
        let mut body = self.received.pop_front()?;
        assert_eq!(body.get_i32(), 7, "the correlation id");
        body.advance(usize::from(R::Response::header_version(version) >= 1));
        Some(R::Response::decode(&mut body, version).expect("decoded"))
    }

    /// Sends a request, and returns its response unless the connection closes without one.
    pub(super) fn call<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        self.send(frame(version, request));
        self.settle();
        self.receive::<R>(version)
    }

    pub(super) fn shake_hands(&mut self, mechanism: SaslMechanism) {
        let response = self.call(i16::from(self.version.is_some()), &handshake(mechanism.name()));
        assert_eq!(response.expect("an answer").error_code, 0);
    }

    /// Sends a token, and returns the broker's. The error is the error code, or `None` for a close without an answer.
    pub(super) fn token(&mut self, token: &str) -> Result<String, Option<i16>> {
        assert_eq!(self.core.expects_bare_token(), self.version.is_none());
        let bytes = if let Some(version) = self.version {
            self.answer = self.call(version, &authenticate(token)).ok_or(None)?;
            (self.answer.error_code == 0).then(|| self.answer.auth_bytes.clone()).ok_or(Some(self.answer.error_code))?
        } else {
            self.send(token.to_owned().into());
            self.settle();
            self.received.pop_front().ok_or(None)?
        };
        Ok(String::from_utf8(bytes.to_vec()).expect("text"))
    }

    /// Logs in as a correct client does. With OAUTHBEARER, `secret` is the token and `user` is not used.
    pub(super) fn log_in(&mut self, mechanism: SaslMechanism, user: &str, secret: &str) -> Result<(), Option<i16>> {
        self.shake_hands(mechanism);
        if let Some(hash) = mechanism.scram() {
            let first = format!("n={user},r=mine");
            let challenge = self.token(&format!("n,,{first}"))?;
            let last = format!("c=biws,r={}", attribute(&challenge, "r"));
            let (last, signature) = prove(hash, secret, [&first, &challenge, &last]);
            assert_eq!(self.token(&last)?, signature);
        } else if mechanism == SaslMechanism::Plain {
            assert_eq!(self.token(&format!("\0{user}\0{secret}"))?, "");
        } else if let status @ [_, ..] = self.token(&bearer(secret))?.as_bytes() {
            assert_eq!(status, br#"{"status":"invalid_token"}"#);
            return Err(self.token("\u{1}").expect_err("the login has failed"));
        }
        Ok(())
    }

    /// Whether a Metadata request is answered. If not, the connection must be closed.
    pub(super) fn is_served(&mut self) -> bool {
        let is_served = self.closed.is_none() && self.call(1, &MetadataRequest::default()).is_some();
        assert_eq!(is_served, self.closed.is_none());
        is_served
    }

    /// Returns the reason of the only failed login in the audit log.
    pub(super) fn reason(&self) -> &str {
        match &self.audits[..] {
            [AuditEvent { decision: Decision::LoginFailed { reason, .. }, .. }] => reason,
            others => panic!("{others:?}"),
        }
    }
}
