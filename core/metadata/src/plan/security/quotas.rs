//! `AlterClientQuotas` (KIP-546).

use millrace_types::quota::{EntityName, QuotaEntity, QuotaKey};

use super::{MAX_TEXT_LEN, Plan, change, invalid, over_limit};
use crate::image::Image;
use crate::outcome::Outcome;
use crate::plan::duplicates;
use crate::security::{
    Quota, QuotaChange, Rate, SecurityChange, SecurityResult, canonical_entity, ip_address, stored_host,
};

/// The most entities with quotas in a cluster.
const MAX_ENTITIES: usize = 20_000;

pub(in crate::plan) fn alter(image: &Image, mut entities: Vec<QuotaChange>, validate_only: bool) -> Plan {
    for QuotaChange { entity, .. } in &mut entities {
        if let Some(EntityName::Named(ip)) = &mut entity.ip {
            *ip = stored_host(image.membership(), ip);
        }
    }
    let security = image.security();
    let named: Vec<QuotaEntity> = entities.iter().map(|change| canonical_entity(&change.entity)).collect();
    let twice = duplicates(named.iter());
    let mut set = Vec::new();
    let mut count = security.quota_count();
    let mut alter_one = |change: &QuotaChange| {
        if twice.contains(&canonical_entity(&change.entity)) {
            return invalid("An entity must appear at most once in a request");
        }
        let known = security.quotas_of(&change.entity);
        let quota = changed(known, change)?;
        if known.map_or(quota.rates.is_empty(), |known| *known == quota && !security.is_copied_quota(&quota.entity)) {
            return Ok(false);
        }
        if known.is_none() && count >= MAX_ENTITIES {
            return over_limit(format!("A cluster can have quotas for at most {MAX_ENTITIES} entities"));
        }
        count = count + usize::from(known.is_none()) - usize::from(quota.rates.is_empty());
        if !validate_only {
            set.push(quota);
        }
        Ok(!validate_only)
    };
    let outcomes = entities.iter().map(&mut alter_one).collect();
    (change(set, SecurityChange::SetQuotas).into_iter().collect(), SecurityResult::Altered(outcomes))
}

/// Returns all quotas of the entity after the change.
fn changed(known: Option<&Quota>, QuotaChange { entity, rates }: &QuotaChange) -> Outcome<Quota> {
    check_entity(entity)?;
    if let Some(key) = duplicates(rates.iter().map(|(key, _)| key)).first() {
        return invalid(format!("Duplicate quota key {key}"));
    }
    let mut after = known.map(|known| known.rates.clone()).unwrap_or_default();
    for (key, rate) in rates {
        match rate {
            Some(rate) => after.insert(*key, check_rate(entity, *key, *rate)?),
            None => after.remove(key),
        };
    }
    Ok(Quota { entity: entity.clone(), rates: after })
}

fn check_entity(entity: &QuotaEntity) -> Outcome<()> {
    let QuotaEntity { user, client_id, ip } = entity;
    for (kind, name) in [("user", user), ("client-id", client_id), ("ip", ip)] {
        match name {
            Some(EntityName::Named(name)) if name.is_empty() => return invalid(format!("Empty {kind} not supported")),
            Some(EntityName::Named(name)) if name.len() > MAX_TEXT_LEN => {
                return invalid(format!("The {kind} must not be longer than {MAX_TEXT_LEN} bytes"));
            }
            _ => {}
        }
    }
    match (ip, user.is_some() || client_id.is_some()) {
        (None, false) => invalid("Invalid empty client quota entity"),
        (Some(_), true) => invalid("Invalid quota entity combination: an ip cannot go with a user or a client-id"),
        (Some(EntityName::Named(ip)), false) if ip_address(ip).is_none() => {
            invalid("The entity is not a valid IP address; host names are not resolved")
        }
        _ => Ok(()),
    }
}

fn check_rate(entity: &QuotaEntity, key: QuotaKey, Rate(value): Rate) -> Outcome<Rate> {
    if entity.ip.is_some() != (key == QuotaKey::ConnectionCreationRate) {
        return invalid(format!("Invalid configuration key {key}"));
    }
    if value.is_nan() || value <= 0.0 {
        return invalid(format!("Quota {key} must be greater than 0"));
    }
    // Kafka declares rates of bytes as 64-bit integers, and the rate of connections as a 32-bit integer.
    let (max, is_whole) = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => (i64::MAX as f64, true),
        QuotaKey::ConnectionCreationRate => (f64::from(i32::MAX), true),
        QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => (f64::MAX, false),
    };
    if value > max {
        invalid(format!("Proposed value for {key} is too large"))
    } else if is_whole && value.fract() != 0.0 {
        invalid(format!("{key} cannot be a fractional value."))
    } else {
        Ok(Rate(value))
    }
}
