//! Reads the frames of a login, and frames their answers.
//!
//! After version 1 of SaslHandshake, tokens travel in SaslAuthenticate requests. After version 0 they are bare: a
//! length and the bytes. A bare token has no error code, so the client sees a failure only as a close (security S3).

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;
use millrace_types::{ErrorCode, Instant, SaslMechanism};

use crate::api;
use crate::wire::{self, Frame, RequestHeader, Response};

/// The text of every failed login. A text that named the cause would tell unauthenticated clients which users exist.
const FAILED: &str = "Authentication failed: invalid user name, password or token";

/// The content of a frame that arrives during a login.
pub(super) enum Content {
    /// A SaslHandshake request, with the name of a mechanism.
    Handshake(StrBytes),
    /// A token, in either framing.
    Token(Bytes),
    /// Any other request, or bytes that are no request. Its body is not decoded (security S2).
    Other,
}

/// A frame of a login, as far as its answer depends on it.
pub(super) struct LoginFrame {
    /// The time at which the broker began to handle the frame.
    pub(super) at: Instant,
    /// The request's header; `None` for a bare token, and for bytes that are no request.
    pub(super) header: Option<RequestHeader>,
}

impl LoginFrame {
    /// Reads a frame, which is a bare token if `is_bare`.
    pub(super) fn read(at: Instant, mut frame: Bytes, is_bare: bool) -> (Self, Content) {
        if is_bare {
            return (Self { at, header: None }, Content::Token(frame));
        }
        let asked = Self { at, header: RequestHeader::decode(&mut frame).ok() };
        let content = match asked.served() {
            Some((ApiKey::SaslHandshake, version)) => wire::decode::<SaslHandshakeRequest>(frame, version)
                .map_or(Content::Other, |request| Content::Handshake(request.mechanism)),
            Some((ApiKey::SaslAuthenticate, version)) => wire::decode::<SaslAuthenticateRequest>(frame, version)
                .map_or(Content::Other, |request| Content::Token(request.auth_bytes)),
            _ => Content::Other,
        };
        (asked, content)
    }

    /// Returns the request's key and version, if the broker serves them.
    pub(super) fn served(&self) -> Option<(ApiKey, i16)> {
        let header = self.header.as_ref()?;
        let api = api::api(header.api_key)?;
        (api.min..=api.max).contains(&header.api_version).then_some((api.key, header.api_version))
    }

    /// Returns the answer to a handshake.
    pub(super) fn handshake(&self, error: ErrorCode, enabled: &[SaslMechanism]) -> Option<Frame> {
        let names = enabled.iter().map(|mechanism| StrBytes::from_static_str(mechanism.name()));
        self.respond(&SaslHandshakeResponse::default().with_error_code(error.code()).with_mechanisms(names.collect()))
    }

    /// Returns the broker's token in the framing of the client's. `lifetime_ms` is 0 until the login has succeeded.
    pub(super) fn token(&self, token: Vec<u8>, lifetime_ms: i64) -> Option<Frame> {
        let Some(header) = &self.header else {
            let length = u32::try_from(token.len()).ok()?.to_be_bytes();
            return Some(Bytes::from([&length[..], &token].concat()).into());
        };
        let lifetime_ms = if header.api_version == 0 { 0 } else { lifetime_ms };
        let response = SaslAuthenticateResponse::default().with_error_message(None).with_auth_bytes(token.into());
        self.respond(&response.with_session_lifetime_ms(lifetime_ms))
    }

    /// Returns the answer to a token with which the login has failed; `None` for a bare token.
    pub(super) fn failure(&self) -> Option<Frame> {
        let response = SaslAuthenticateResponse::default().with_error_code(ErrorCode::SaslAuthenticationFailed.code());
        self.respond(&response.with_error_message(Some(StrBytes::from_static_str(FAILED))))
    }

    /// Returns the answer to a request that arrives in place of a token. Most APIs have none, because their responses
    /// repeat parts of the request, which is not decoded.
    pub(super) fn out_of_turn(&self) -> Option<Frame> {
        let error = ErrorCode::IllegalSaslState;
        match self.served()?.0 {
            ApiKey::SaslHandshake => self.handshake(error, &[]),
            ApiKey::ApiVersions => self.respond(&ApiVersionsResponse::default().with_error_code(error.code())),
            _ => None,
        }
    }

    fn respond(&self, response: &impl Response) -> Option<Frame> {
        let (key, version) = self.served()?;
        let body = wire::encode_body(response, version).ok()?;
        wire::respond(key, version, self.header.as_ref()?.correlation_id, body).ok()
    }
}
