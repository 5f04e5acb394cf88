//! The safety switches in an image: their effect on the local broker, and the brokers that differ from them.

use std::sync::Arc;

use super::Image;
use crate::broker::Broker;
use crate::config::switches::{self, Switch};
use crate::membership::Feature;
use crate::security::Authorizer;

impl Image {
    /// The settings that decide about access on the local broker, together with the ACLs.
    #[must_use]
    pub fn authorizer(&self) -> &Authorizer {
        &self.authorizer
    }

    /// Gives an empty image the switches of the `stored` one. A broker shows it until it serves its metadata.
    #[must_use]
    pub fn with_switches_of(mut self, stored: &Self) -> Self {
        Arc::make_mut(&mut self.configs).switches.clone_from(&stored.configs.switches);
        self.resolve();
        self
    }

    /// The cluster's values that apply in place of the local broker's own, as `key=value`.
    #[must_use]
    pub fn imposed_switches(&self) -> Vec<String> {
        let imposed = |switch: &Switch| {
            let value = switches::overriding(&self.configs.switches, switch.key, &self.local.config)?;
            Some(format!("{}={value}", switch.key.name))
        };
        self.configured_switches().filter_map(imposed).collect()
    }

    /// The keys in which the configuration of `broker` is less safe than the cluster's value, which applies instead.
    #[must_use]
    pub fn overridden_switches(&self, broker: &Broker) -> Vec<&'static str> {
        let is_overridden = |switch: &&Switch| {
            let kept = self.configs.switches.get(switch.key.name);
            kept.is_some_and(|kept| switch.in_place_of(switch.vote(&broker.policy), kept).is_some())
        };
        self.configured_switches().filter(is_overridden).map(|switch| switch.key.name).collect()
    }

    /// The guards that `broker` lacks, although another broker has them on. Earlier releases register none, and those
    /// before the shared defaults drop those of others.
    #[must_use]
    pub fn missing_switches(&self, broker: &Broker) -> Vec<&'static str> {
        let is_known = broker.supports(Feature::ClusterSwitches) && self.membership.supports(Feature::SharedDefaults);
        let is_missing = |switch: &&Switch| {
            is_known
                && !self.configs.switches.contains_key(switch.key.name)
                && !switch.is_guard_in(&broker.policy)
                && self.brokers.values().any(|other| switch.is_guard_in(&other.policy))
        };
        switches::shared().filter(is_missing).map(|switch| switch.key.name).collect()
    }

    /// The switches that no dynamic setting of the cluster replaces.
    fn configured_switches(&self) -> impl Iterator<Item = &'static Switch> {
        switches::shared().filter(|switch| !self.configs.default.contains_key(switch.key.name))
    }
}
