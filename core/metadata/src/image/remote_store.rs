//! Brokers that have no remote store, as when they have joined a single broker that keeps one in its data directory
//! (rule B16).

use millrace_types::BrokerId;

use super::Image;
use crate::broker::Broker;
use crate::config::{BrokerConfig, REMOTE_STORE_URL};

impl Broker {
    /// The entry of [`Self::policy`] by which a broker states that it has no `remote.store.url`.
    pub(crate) const NO_STORE: &str = "remote.store.missing";
}

impl BrokerConfig {
    pub(crate) fn has_store(&self) -> bool {
        self.configured(REMOTE_STORE_URL).is_some_and(|url| !url.is_empty())
    }
}

impl Image {
    /// Whether records are uploaded. Otherwise at most the folders of earlier topics are left in the store.
    #[must_use]
    pub fn has_uploads(&self) -> bool {
        self.tiering.has_uploads()
    }

    /// Whether this broker has work in the store. Without a store, it leaves the earlier folders to the others.
    #[must_use]
    pub fn uses_store_here(&self) -> bool {
        self.has_uploads() || (self.tiering.is_used() && self.local().config.has_store())
    }

    /// The data brokers that have no store, and are not leaving.
    #[must_use]
    pub fn brokers_without_store(&self) -> Vec<BrokerId> {
        let lacking = self.data_brokers().filter(|broker| broker.policy.contains_key(Broker::NO_STORE));
        lacking.map(|broker| broker.id).filter(|id| !self.membership().is_leaving(*id)).collect()
    }
}
