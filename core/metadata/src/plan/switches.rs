//! Lets the cluster's safety switches follow the registrations, in the entry that changes those (security S26).
//!
//! The cluster's value of a switch must stay when the broker that set it registers again or leaves. So the metadata
//! store it apart from the registrations. When an entry changes the registrations, its proposer adds any resulting
//! change of the switches to the same entry.

use std::collections::BTreeMap;

use super::CommandPlan;
use crate::config::switches;
use crate::entry::{Change, Entry};
use crate::image::Image;
use crate::membership::{Feature, MembershipChange};
use crate::security::SecurityChange;

pub(super) fn follow(image: &Image, mut planned: CommandPlan) -> CommandPlan {
    if let Some(entry) = &mut planned.entry {
        add_switches(image, entry);
    }
    planned
}

/// Appends the change of the switches that is due after `entry`, if there is one.
pub(crate) fn add_switches(image: &Image, entry: &mut Entry) {
    let mut brokers: BTreeMap<_, _> = image.brokers().values().map(|broker| (broker.id, &broker.policy)).collect();
    let mut level = image.membership().feature_level;
    let mut has_acls = image.security().acls().count() > 0;
    for change in &entry.changes {
        match change {
            Change::RegisterBroker(broker) => _ = brokers.insert(broker.id, &broker.policy),
            Change::Membership(MembershipChange::RemoveBroker(id)) => _ = brokers.remove(id),
            Change::Membership(MembershipChange::SetFeature(new)) => level = *new,
            Change::Security(SecurityChange::AddAcls(_)) => has_acls = true,
            _ => {}
        }
    }
    let kept = &image.membership().switches;
    let next = switches::decide(kept, &Vec::from_iter(brokers.into_values()), has_acls);
    if level >= Feature::ClusterSwitches.level() && next != *kept {
        entry.changes.push(Change::Membership(MembershipChange::SetSwitches(next)));
    }
}
