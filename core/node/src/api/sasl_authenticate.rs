//! `SaslAuthenticate` (key 36) outside a login: on a listener without SASL, and after the login has succeeded.
//!
//! The tokens of a login do not get here, because `connection/gate.rs` takes them first.

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse};
use kafka_protocol::protocol::StrBytes;
use millrace_types::ErrorCode;

use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `SaslAuthenticate`.
pub(super) const API: Api = Api { key: ApiKey::SaslAuthenticate, min: 0, advertised_min: 0, max: 2, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let _: SaslAuthenticateRequest = wire::decode(body, cx.version)?;
    let has_sasl = cx.connection.origin.protocol.has_sasl();
    let text = if has_sasl { "The client has logged in already." } else { "This listener does not use SASL." };
    cx.reply(
        &SaslAuthenticateResponse::default()
            .with_error_code(ErrorCode::IllegalSaslState.code())
            .with_error_message(Some(StrBytes::from_static_str(text))),
    )
}
