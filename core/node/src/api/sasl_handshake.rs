//! `SaslHandshake` (key 17) where no login can begin: on a listener without SASL, and in a session that does not expire.
//!
//! A handshake that begins a login does not get here, because `connection/gate.rs` takes it first.

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, SaslHandshakeRequest, SaslHandshakeResponse};
use millrace_types::ErrorCode;

use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `SaslHandshake`.
pub(super) const API: Api = Api { key: ApiKey::SaslHandshake, min: 0, advertised_min: 0, max: 1, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let _: SaslHandshakeRequest = wire::decode(body, cx.version)?;
    cx.reply(&SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.code()))
}
