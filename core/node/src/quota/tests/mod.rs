//! Tests of quotas: the arithmetic, the shared rates, and requests over the wire.

mod requests;
mod responses;
mod sums;
mod topics;
mod walk;

use std::sync::Arc;

use millrace_metadata::security::{Quota, Rate, SecurityChange};
use millrace_metadata::{Change, Entry, Image, apply};
use millrace_types::quota::{EntityName, QuotaEntity, QuotaKey};

use crate::mutation::{Mutation, assert_noticed};
use crate::testing::World;

/// Builds an entity. An empty name leaves its part out, and `*` stands for the default.
fn entity(user: &str, client_id: &str, ip: &str) -> QuotaEntity {
    let part = |name: &str| match name {
        "" => None,
        "*" => Some(EntityName::Default),
        name => Some(EntityName::Named(name.to_owned())),
    };
    QuotaEntity { user: part(user), client_id: part(client_id), ip: part(ip) }
}

impl World {
    fn publish_change(&self, change: Change) {
        let mut image = Image::clone(&self.shared.directory.image());
        apply(&mut image, &Entry::new(vec![change])).expect("the entry applies");
        self.shared.quotas.refresh(&image);
        self.shared.directory.publish_image(Arc::new(image));
    }

    fn set_quotas(&self, entity: QuotaEntity, rates: &[(QuotaKey, f64)]) {
        let rates = rates.iter().map(|(key, rate)| (*key, Rate(*rate))).collect();
        self.publish_change(Change::Security(SecurityChange::SetQuotas(vec![Quota { entity, rates }])));
    }

    /// Replaces the quotas of the client id that the requests of a `World` carry.
    pub(crate) fn limit_client(&self, rates: &[(QuotaKey, f64)]) {
        self.set_quotas(entity("", "test", ""), rates);
    }
}

#[test]
fn broken_rules_of_quotas_are_noticed() {
    assert_noticed(
        "broken_rules_of_quotas_are_noticed",
        &[
            (Mutation::NeverMute, requests::a_produce_is_answered_at_once_and_mutes_its_connection),
            (Mutation::FetchWithoutTurns, requests::a_fetch_that_has_waited_gets_records),
            (Mutation::ForgetQuotaDebt, walk::many_connections_get_the_quota_and_no_more),
            (Mutation::BurstEveryWindow, walk::a_greedy_client_bursts_only_once),
            (Mutation::RatePerClientId, sums::rates_are_shared_by_the_parts_of_their_entity),
            (Mutation::UnboundedRates, sums::invented_client_ids_take_bounded_memory),
            (Mutation::IgnoreMutationQuota, topics::topics_over_the_quota_are_refused),
        ],
    );
}
