//! `DescribeClientQuotas` and `AlterClientQuotas` (keys 48 and 49, KIP-546).

use bytes::Bytes;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::ValueData;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ApiKey, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_request, alter_client_quotas_response,
    describe_client_quotas_response,
};
use millrace_metadata::security::{Quota, QuotaChange, Rate, SecurityCommand, canonical_host};
use millrace_metadata::{ItemError, Outcome};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;
use millrace_types::quota::{EntityName, QuotaEntity, QuotaKey};

use super::answer::Source;
use super::security_call::{self, admit, code_and_message, invalid, text};
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `DescribeClientQuotas`.
pub(super) const DESCRIBE: Api =
    Api { key: ApiKey::DescribeClientQuotas, min: 0, advertised_min: 0, max: 1, handle: describe };

/// The API `AlterClientQuotas`.
pub(super) const ALTER: Api = Api { key: ApiKey::AlterClientQuotas, min: 0, advertised_min: 0, max: 1, handle: alter };

/// The entity types on the wire, in the order of [`parts`].
const TYPES: [&str; 3] = ["user", "client-id", "ip"];

/// The match types of a filter's component.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// An error message quotes at most this many characters of a client's text.
const MAX_QUOTED: usize = 100;

fn parts(entity: &QuotaEntity) -> [Option<&EntityName>; 3] {
    [entity.user.as_ref(), entity.client_id.as_ref(), entity.ip.as_ref()]
}

/// Returns the types that the entity has, each with its name. The default has no name.
fn named_parts(entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, Option<&str>)> {
    TYPES.into_iter().zip(parts(entity)).filter_map(|(kind, name)| match name? {
        EntityName::Default => Some((kind, None)),
        EntityName::Named(name) => Some((kind, Some(name.as_str()))),
    })
}

/// The condition of a filter on one entity type.
enum EntityFilter {
    /// The entity has this type, with any name or as the default.
    Present,
    Exactly(EntityName),
    /// An IP address in its usual spelling, which selects the others too.
    Address(String),
}

fn describe(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeClientQuotasRequest = wire::decode(body.clone(), cx.version)?;
    let filter = admit(cx, Operation::DescribeConfigs, 1).and_then(|()| read_filter(&request.components));
    let (code, message) = code_and_message(&filter);
    let response = DescribeClientQuotasResponse::default().with_error_code(code).with_error_message(message);
    let Ok(filter) = filter else { return cx.reply(&response.with_entries(None)) };
    let is_strict = request.strict;
    let is_selected = move |quota: &&Quota| {
        filter.iter().zip(parts(&quota.entity)).all(|(wanted, name)| match wanted {
            None => name.is_none() || !is_strict,
            Some(EntityFilter::Present) => name.is_some(),
            Some(EntityFilter::Exactly(wanted)) => name == Some(wanted),
            Some(EntityFilter::Address(wanted)) => {
                matches!(name, Some(EntityName::Named(ip)) if canonical_host(ip) == wanted.as_str())
            }
        })
    };
    let size = cx.directory.image().security().quota_count();
    let make = move |cx: &Context<'_>| {
        let image = cx.directory.image();
        response.with_entries(Some(image.security().quotas().filter(is_selected).map(described).collect()))
    };
    cx.answer(ApiKey::DescribeClientQuotas, size, Source::Directory, || body, make)
}

/// Returns the condition on each of the [`TYPES`].
fn read_filter(components: &[ComponentData]) -> Outcome<[Option<EntityFilter>; 3]> {
    let mut filter = [None, None, None];
    for component in components {
        let kind = component.entity_type.as_str();
        let Some((slot, _)) = filter.iter_mut().zip(TYPES).find(|(_, known)| *known == kind) else {
            let code = if kind.is_empty() { ErrorCode::InvalidRequest } else { ErrorCode::UnsupportedVersion };
            return Err(ItemError::new(code, format!("Unsupported entity type {kind:.MAX_QUOTED$}")));
        };
        let wanted = match (component.match_type, component._match.as_deref()) {
            (EXACT, Some(ip)) if kind == "ip" => EntityFilter::Address(canonical_host(ip).into_owned()),
            (EXACT, Some(name)) => EntityFilter::Exactly(EntityName::Named(name.to_owned())),
            (DEFAULT, None) => EntityFilter::Exactly(EntityName::Default),
            (SPECIFIED, None) => EntityFilter::Present,
            (EXACT | DEFAULT | SPECIFIED, _) => {
                return Err(invalid("An exact match needs a name, and no other has one"));
            }
            (unknown, _) => return Err(invalid(format!("Unknown match type {unknown}"))),
        };
        if slot.replace(wanted).is_some() {
            return Err(invalid(format!("Entity type {kind} cannot appear more than once in the filter.")));
        }
    }
    let [user, client_id, ip] = filter.each_ref().map(Option::is_some);
    if ip && (user || client_id) {
        return Err(invalid("Invalid entity filter component combination: an ip cannot go with a user or a client-id"));
    }
    Ok(filter)
}

fn described(quota: &Quota) -> describe_client_quotas_response::EntryData {
    use describe_client_quotas_response::{EntityData, EntryData};
    let entity = named_parts(&quota.entity)
        .map(|(kind, name)| EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text)));
    let values =
        quota.rates.iter().map(|(key, rate)| ValueData::default().with_key(text(key.name())).with_value(rate.0));
    EntryData::default().with_entity(entity.collect()).with_values(values.collect())
}

fn alter(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    use alter_client_quotas_response::{EntityData, EntryData};
    let AlterClientQuotasRequest { entries, validate_only, .. } = wire::decode(body, cx.version)?;
    let admitted = admit(cx, Operation::AlterConfigs, entries.len());
    let changes: Vec<_> = entries.iter().map(|entry| admitted.clone().and_then(|()| read_change(entry))).collect();
    let command = |entities| SecurityCommand::AlterQuotas { entities, validate_only };
    let words = |change: &QuotaChange| if validate_only { Vec::new() } else { in_words(change) };
    security_call::alter(cx, changes.into_iter(), command, words, |outcomes| {
        // Clients find the result of an entity by its spelling in their request.
        let results = entries.into_iter().zip(outcomes.iter().map(code_and_message)).map(|(entry, (code, message))| {
            let entity = entry.entity.into_iter();
            let entity = entity.map(|part| {
                EntityData::default().with_entity_type(part.entity_type).with_entity_name(part.entity_name)
            });
            EntryData::default().with_entity(entity.collect()).with_error_code(code).with_error_message(message)
        });
        AlterClientQuotasResponse::default().with_entries(results.collect())
    })
}

fn read_change(entry: &alter_client_quotas_request::EntryData) -> Outcome<QuotaChange> {
    let mut names = [None, None, None];
    for part in &entry.entity {
        let kind = part.entity_type.as_str();
        let Some((slot, _)) = names.iter_mut().zip(TYPES).find(|(_, known)| *known == kind) else {
            return Err(invalid(format!("Unhandled client quota entity type: {kind:.MAX_QUOTED$}")));
        };
        let name = part.entity_name.as_ref().map_or(EntityName::Default, |name| EntityName::Named(name.to_string()));
        if slot.replace(name).is_some() {
            return Err(invalid(format!("Entity type {kind} cannot appear more than once in an entity.")));
        }
    }
    let mut rates: Vec<(QuotaKey, Option<Rate>)> = Vec::new();
    for op in &entry.ops {
        let name = op.key.as_str();
        match QuotaKey::EVERY.iter().find(|key| key.name() == name) {
            Some(key) if rates.iter().any(|(known, _)| known == key) => {
                return Err(invalid(format!("Duplicate quota key {key}")));
            }
            Some(key) => rates.push((*key, (!op.remove).then_some(Rate(op.value)))),
            // As in Kafka, removing a quota that does not exist succeeds, whatever its name is.
            None if op.remove => {}
            None => return Err(invalid(format!("Invalid configuration key {name:.MAX_QUOTED$}"))),
        }
    }
    let [user, client_id, ip] = names;
    Ok(QuotaChange { entity: QuotaEntity { user, client_id, ip }, rates })
}

/// Describes the changes of an entity for the audit log.
fn in_words(QuotaChange { entity, rates }: &QuotaChange) -> Vec<String> {
    let part = |(kind, name): (&str, Option<&str>)| match name {
        Some(name) => format!("{kind} {name:?}"),
        None => format!("the default {kind}"),
    };
    let entity = named_parts(entity).map(part).collect::<Vec<_>>().join(" with ");
    let change = |(key, rate): &(QuotaKey, Option<Rate>)| match rate {
        Some(Rate(rate)) => format!("set the quota {key} of {entity} to {rate}"),
        None => format!("deleted the quota {key} of {entity}"),
    };
    rates.iter().map(change).collect()
}
