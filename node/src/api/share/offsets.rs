//! Common code of the APIs that describe, alter and delete the start offsets of a share group.

use kafka_protocol::protocol::{Encodable, StrBytes};
use millrace_coordinator::{GroupRequest, GroupResponse, Refusal, ShareRequest, ShareResponse, ShareTopic};
use millrace_types::ErrorCode;

use super::check_finalized;
use crate::api::groups::{self, Answered, string};
use crate::api::{Context, Step};
use crate::wire::{self, WireError};

/// The coordinator's result for one group.
pub(in crate::api) type Offsets = Result<Vec<ShareTopic>, Refusal>;

/// Sends `request` to the coordinator of `group`. `respond` builds the response.
pub(in crate::api) fn change<R: Encodable + 'static>(
    cx: &mut Context<'_>,
    group: &str,
    request: ShareRequest,
    respond: fn(Offsets) -> R,
) -> Result<Step, WireError> {
    if let Err(refusal) = check_finalized(cx) {
        return cx.reply(&respond(Err(refusal)));
    }
    groups::ask(cx, group, GroupRequest::Share(request), move |version, answer| {
        wire::encode_body(&respond(read(answer)), version)
    })
}

/// Reads a coordinator's answer.
pub(in crate::api) fn read(answer: Answered) -> Offsets {
    match answer? {
        GroupResponse::Share(ShareResponse::Offsets(result)) => result,
        _ => Err(ErrorCode::UnknownServerError.into()),
    }
}

/// The code and the message of an error in a response. Kafka's tools print the message, so an error always has one.
pub(in crate::api) fn explain(refusal: impl Into<Refusal>) -> (i16, Option<StrBytes>) {
    let Refusal { error, message } = refusal.into();
    let text = message.as_deref().unwrap_or_else(|| error.message());
    (error.code(), (error != ErrorCode::None).then(|| string(text)))
}
