//! Common code of the APIs that describe, alter and delete the start offsets of a share group.

use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use millrace_coordinator::{GroupRequest, GroupResponse, Refusal, ShareRequest, ShareResponse, ShareTopic};
use millrace_metadata::Image;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::check_supported;
use crate::api::access::Resource;
use crate::api::groups::{self, Answered, string};
use crate::api::{Context, Step};
use crate::wire::{self, Response, WireError};

/// The coordinator's result for one group.
pub(in crate::api) type Offsets = Result<Vec<ShareTopic>, Refusal>;

/// Topic names, each with the request's data for that topic.
pub(in crate::api) type Topics<T> = Vec<(Arc<str>, T)>;

/// Changes the offsets of `group`, if the client may perform `operation` on the group and may read the topics.
///
/// `request` builds the request to the coordinator from the permitted `topics`. `respond` builds the response from the
/// coordinator's result and the refused topics.
pub(in crate::api) fn change<T: Send + 'static, R: Response + 'static>(
    cx: &mut Context<'_>,
    operation: Operation,
    group: &str,
    topics: Topics<T>,
    request: impl FnOnce(Topics<T>) -> ShareRequest,
    respond: fn(Offsets, Topics<T>) -> R,
) -> Result<Step, WireError> {
    let allowed = cx.require(operation, Resource::Group(group)).map_err(Refusal::from);
    if let Err(refusal) = allowed.and_then(|()| check_supported(cx)) {
        return cx.reply(&respond(Err(refusal), Vec::new()));
    }
    let (permitted, refused) = topics.into_iter().partition(|(name, _)| cx.may(Operation::Read, Resource::Topic(name)));
    let image = cx.image();
    groups::ask(cx, operation, group, GroupRequest::Share(request(permitted)), move |version, answer| {
        wire::encode_body(&respond(with_public_ids(&image, read(answer)), refused), version)
    })
}

/// Reads a coordinator's answer.
pub(in crate::api) fn read(answer: Answered) -> Offsets {
    match answer? {
        GroupResponse::Share(ShareResponse::Offsets(result)) => result,
        _ => Err(ErrorCode::UnknownServerError.into()),
    }
}

/// Replaces the coordinator's topic ids by those that clients know: see [`millrace_metadata::Topic::public_id`].
pub(in crate::api) fn with_public_ids(image: &Image, mut result: Offsets) -> Offsets {
    for id in result.iter_mut().flatten().filter_map(|topic| topic.id.as_mut()) {
        *id = image.topic_by_id(*id).map_or(*id, |topic| topic.public_id());
    }
    result
}

/// The code and the message of an error in a response. Kafka's tools print the message, so an error always has one.
pub(in crate::api) fn explain(refusal: impl Into<Refusal>) -> (i16, Option<StrBytes>) {
    let Refusal { error, message } = refusal.into();
    let text = message.as_deref().unwrap_or_else(|| error.message());
    (error.code(), (error != ErrorCode::None).then(|| string(text)))
}
