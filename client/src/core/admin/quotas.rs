//! Builds the requests about quotas (KIP-546), and reads their responses.

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::quota::{EntityName, QuotaEntity, QuotaKey};

use super::read::{check, unexpected};
use crate::error::{ClientError, Result};
use crate::model::admin::Quotas;
use crate::wire::text;

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// Builds the request for all quotas, which is one without filters.
pub fn describe() -> RequestKind {
    RequestKind::DescribeClientQuotas(m::DescribeClientQuotasRequest::default().with_strict(false))
}

pub fn described(response: ResponseKind) -> Result<Quotas> {
    const API: &str = "DescribeClientQuotas";
    let ResponseKind::DescribeClientQuotas(response) = response else { return unexpected(API) };
    check(API, response.error_code, response.error_message.as_deref())?;
    let entries = response.entries.unwrap_or_default().into_iter().filter_map(|entry| {
        let entity = entity(entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref())))?;
        let values = entry.values.iter().filter_map(|row| Some((row.key.parse::<QuotaKey>().ok()?, row.value)));
        Some((entity, values.collect()))
    });
    Ok(entries.collect())
}

/// Builds an entity from the type and name of each part. Returns `None` if a type is unknown.
fn entity<'a>(parts: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Option<QuotaEntity> {
    let mut entity = QuotaEntity::default();
    for (kind, name) in parts {
        let part = match kind {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            IP => &mut entity.ip,
            _ => return None,
        };
        *part = Some(name.map_or(EntityName::Default, |name| EntityName::Named(name.to_owned())));
    }
    Some(entity)
}

pub(crate) fn alter(entity: &QuotaEntity, changes: &[(QuotaKey, Option<f64>)], validate_only: bool) -> RequestKind {
    let part = |(kind, name): (&str, &Option<EntityName>)| {
        let name = match name.as_ref()? {
            EntityName::Default => None,
            EntityName::Named(name) => Some(text(name)),
        };
        Some(EntityData::default().with_entity_type(text(kind)).with_entity_name(name))
    };
    let change = |(key, value): &(QuotaKey, Option<f64>)| {
        OpData::default().with_key(text(key.name())).with_value(value.unwrap_or(0.0)).with_remove(value.is_none())
    };
    let parts = [(USER, &entity.user), (CLIENT_ID, &entity.client_id), (IP, &entity.ip)];
    let entry = EntryData::default()
        .with_entity(parts.into_iter().filter_map(part).collect())
        .with_ops(changes.iter().map(change).collect());
    let request = m::AlterClientQuotasRequest::default().with_entries(vec![entry]);
    RequestKind::AlterClientQuotas(request.with_validate_only(validate_only))
}

pub(crate) fn altered(response: ResponseKind) -> Result<()> {
    const API: &str = "AlterClientQuotas";
    let ResponseKind::AlterClientQuotas(response) = response else { return unexpected(API) };
    let row = response.entries.first().ok_or_else(|| ClientError::protocol(API, "the entity is missing"))?;
    check(API, row.error_code, row.error_message.as_deref())
}
