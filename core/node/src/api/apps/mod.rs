//! The parts that the applications add to Kafka's requests, with one file or folder for each application.
//!
//! A handler knows only the names that this file exports. The rules for records are in [`crate::policy`].

mod adoption;
mod keys;
mod queues;

use kafka_protocol::messages::ListOffsetsRequest;
use millrace_protocol::conditional;

pub(super) use self::adoption::{error_of_commit, takes_clients_of};
pub(super) use self::queues::signature::sign_settings;
pub(super) use self::queues::{carried, guard};
use super::{Context, Step};
use crate::wire::WireError;

/// Handles `request` if it carries the request of an application in a tagged field.
pub(super) fn handle_list_offsets(
    cx: &mut Context<'_>,
    request: &ListOffsetsRequest,
) -> Option<Result<Step, WireError>> {
    let query = request.unknown_tagged_fields.get(&conditional::TAG)?;
    Some(keys::read(cx, request, query))
}
