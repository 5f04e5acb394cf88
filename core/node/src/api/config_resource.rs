//! Config resource types and names, shared by the APIs that describe and alter configurations.

use kafka_protocol::protocol::StrBytes;
use millrace_metadata::config::derived;
use millrace_metadata::{
    CommandResult, ConfigOperation, ConfigOperationKind, ConfigResource, ItemError, Outcome, ResourceChange,
};
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode};

use super::access::Resource;
use super::metadata_call::error_of;
use super::{Context, apps};
use crate::fidelity::{check_broker_change, check_setting};
use crate::group_configs::Reserved;

/// Number of the resource type "topic" (KIP-133).
pub(super) const TOPIC: i8 = 2;
/// Number of the resource type "broker".
pub(super) const BROKER: i8 = 4;
/// Number of the resource type "broker logger" (KIP-412). Log levels are per process, not cluster metadata.
pub(super) const BROKER_LOGGER: i8 = 8;
/// Number of the resource type "client metrics" (KIP-714).
pub(super) const CLIENT_METRICS: i8 = 16;
/// Number of the resource type "group" (KIP-848).
pub(super) const GROUP: i8 = 32;

/// Returns the resource of this type and name.
///
/// # Errors
/// `INVALID_REQUEST` for an unsupported type, and for a broker id that is not a number.
pub(super) fn parse(kind: i8, name: &str) -> Result<ConfigResource, ItemError> {
    match kind {
        TOPIC => Ok(ConfigResource::Topic(name.to_owned())),
        BROKER if name.is_empty() => Ok(ConfigResource::Broker(None)),
        BROKER => match name.parse() {
            Ok(id) => Ok(ConfigResource::Broker(Some(BrokerId(id)))),
            Err(_) => Err(invalid(format!("Broker id must be an integer, but it is: {name}"))),
        },
        CLIENT_METRICS => Ok(ConfigResource::ClientMetrics(name.to_owned())),
        GROUP => Ok(ConfigResource::Group(name.to_owned())),
        other => Err(invalid(format!("Unknown resource type {other}"))),
    }
}

/// Returns the resource whose ACLs protect a configuration, or `None` if the type is unknown.
pub(super) const fn protector(kind: i8, name: &str) -> Option<Resource<'_>> {
    match kind {
        TOPIC => Some(Resource::Topic(name)),
        GROUP => Some(Resource::Group(name)),
        BROKER | BROKER_LOGGER | CLIENT_METRICS => Some(Resource::Cluster),
        _ => None,
    }
}

/// Checks that the client may alter a configuration. An unknown type passes, since [`parse`] refuses it.
pub(super) fn check_alter(cx: &mut Context<'_>, kind: i8, name: &str) -> Outcome<()> {
    let allowed = protector(kind, name).map_or(Ok(()), |resource| cx.require(Operation::AlterConfigs, resource));
    allowed.map_err(|code| ItemError::new(code, code.message()))
}

/// Prepares `change` for the metadata core, and adds the room that it needs to `reserved`.
pub(super) fn prepare(cx: &Context<'_>, change: ResourceChange, reserved: &mut Reserved) -> Outcome<ResourceChange> {
    if change.operation.names(derived::ENTRY) {
        return Err(ItemError::new(ErrorCode::InvalidConfig, format!("Unknown config name: {}", derived::ENTRY)));
    }
    check_values(cx, &change.operation)?;
    check_broker_change(cx.fidelity(), &cx.image(), &change)?;
    let change = apps::sign_settings(cx, change)?;
    if let ConfigResource::Group(group) = &change.resource {
        // The image is read under the lock, so the count never goes back to an earlier one.
        let mut room = cx.shared.group_configs.lock();
        let image = cx.shared.directory.image();
        reserved.extend(room.reserve(&image, &cx.connection.owner(&image), group, &change.operation)?);
    }
    Ok(change)
}

fn check_values(cx: &Context<'_>, operation: &ConfigOperation) -> Outcome<()> {
    match operation {
        ConfigOperation::Replace(values) => {
            values.iter().try_for_each(|(key, value)| check_setting(cx.fidelity(), key, value.as_deref()))
        }
        ConfigOperation::Incremental(steps) => steps
            .iter()
            .filter(|(_, kind, _)| *kind != ConfigOperationKind::Delete)
            .try_for_each(|(key, _, value)| check_setting(cx.fidelity(), key, value.as_deref())),
    }
}

/// Returns the error `INVALID_REQUEST`.
pub(super) fn invalid(message: String) -> ItemError {
    ItemError::new(ErrorCode::InvalidRequest, message)
}

/// A resource as named in the request.
#[derive(Debug, Clone)]
pub(super) struct NamedResource {
    /// The resource type code.
    pub(super) kind: i8,
    /// The resource name.
    pub(super) name: StrBytes,
}

/// Returns each resource's outcome, in request order.
///
/// `slots` has one entry per resource. `Some` is an outcome that the handler already knew, such as a parse error.
/// `None` marks a resource that was sent in the `SetConfigs` command; its outcome is taken from `result`.
pub(super) fn merge(
    slots: Vec<(NamedResource, Option<Outcome<()>>)>,
    result: CommandResult,
) -> Vec<(NamedResource, Outcome<()>)> {
    let (mut outcomes, error) = match result {
        CommandResult::SetConfigs(outcomes) => (outcomes.into_iter(), None),
        other => (Vec::new().into_iter(), Some(error_of(other))),
    };
    let missing = ItemError::new(ErrorCode::UnknownServerError, ErrorCode::UnknownServerError.message());
    let mut next = || match &error {
        Some(error) => Err(error.clone()),
        None => outcomes.next().map_or_else(|| Err(missing.clone()), |(_, outcome)| outcome),
    };
    slots.into_iter().map(|(named, done)| (named, done.unwrap_or_else(&mut next))).collect()
}
