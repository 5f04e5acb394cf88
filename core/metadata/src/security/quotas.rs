//! The quotas of a cluster, and the order in which they apply to a client (security S15).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::ParseFloatError;
use std::sync::Arc;

use millrace_types::quota::{EntityName, QuotaEntity, QuotaKey};
use serde::{Deserialize, Serialize};

use super::host::ip_address;
use super::sorted::Sorted;

/// The value of a quota.
///
/// It is serialized as text. The JSON parser may round the last bit of a number, which would give brokers different
/// images.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Rate(pub f64);

impl PartialEq for Rate {
    fn eq(&self, other: &Self) -> bool {
        self.0.total_cmp(&other.0).is_eq()
    }
}

impl Eq for Rate {}

impl From<Rate> for String {
    fn from(rate: Rate) -> Self {
        format!("{:?}", rate.0)
    }
}

impl TryFrom<String> for Rate {
    type Error = ParseFloatError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self)
    }
}

/// All quotas of one entity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The clients to which the quotas apply.
    pub entity: QuotaEntity,
    /// The values, which are finite and greater than 0.
    pub rates: BTreeMap<QuotaKey, Rate>,
}

/// One part of an entity, borrowed, so that a search allocates nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    Absent,
    Default,
    Named(&'a str),
    Address(IpAddr),
}

impl Part<'_> {
    /// All spellings of an address are one entity.
    fn parsed(self) -> Self {
        if let Self::Named(text) = self { ip_address(text).map_or(self, Self::Address) } else { self }
    }
}

/// The user, the client id and the IP address of an entity.
fn parts(entity: &QuotaEntity) -> [Part<'_>; 3] {
    let [user, client_id, ip] = [&entity.user, &entity.client_id, &entity.ip].map(|name| match name {
        None => Part::Absent,
        Some(EntityName::Default) => Part::Default,
        Some(EntityName::Named(name)) => Part::Named(name),
    });
    [user, client_id, ip.parsed()]
}

/// The entities that have at least one quota.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Quotas(Sorted<Quota>);

impl Quotas {
    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Quota> {
        self.0.iter()
    }

    pub(super) fn get(&self, entity: &QuotaEntity) -> Option<&Quota> {
        self.0.get(|known| parts(&known.entity).cmp(&parts(entity)))
    }

    /// Replaces the quotas of an entity. An entity without any is removed.
    pub(super) fn set(&mut self, quota: &Quota) {
        let probe = |known: &Quota| parts(&known.entity).cmp(&parts(&quota.entity));
        if quota.rates.is_empty() {
            self.0.remove(probe);
        } else {
            self.0.put(Arc::new(quota.clone()), probe);
        }
    }

    pub(super) fn of_client(&self, key: QuotaKey, user: &str, client_id: &str) -> Option<(f64, &QuotaEntity)> {
        let choices = |name| [Part::Named(name), Part::Default, Part::Absent];
        let mut entities = choices(user).into_iter().flat_map(|user| choices(client_id).map(|client| (user, client)));
        entities.find_map(|(user, client)| self.rate(key, [user, client, Part::Absent]))
    }

    pub(super) fn of_ip(&self, ip: &str) -> Option<f64> {
        let rate = |ip| self.rate(QuotaKey::ConnectionCreationRate, [Part::Absent, Part::Absent, ip]);
        [Part::Named(ip).parsed(), Part::Default].into_iter().find_map(rate).map(|(rate, _)| rate)
    }

    fn rate(&self, key: QuotaKey, wanted: [Part<'_>; 3]) -> Option<(f64, &QuotaEntity)> {
        let quota = self.0.get(|known| parts(&known.entity).cmp(&wanted))?;
        Some((quota.rates.get(&key)?.0, &quota.entity))
    }
}
