//! Divides the last room for the configurations of groups without a user among the clients.
//!
//! All random names have one owner, and the metadata does not know who has configured them.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::{ConfigOperation, ConfigOperationKind, Image, ItemError, Outcome};
use millrace_pools::{Charge, Kind, Owner, Pool};
use millrace_types::ErrorCode;
use millrace_types::acl::ResourceType;

/// The places of the changes on their way. A request keeps them until it has its result.
pub(crate) type Reserved = Vec<Arc<Charge>>;

/// Foresees the count of places by which the metadata's plan refuses.
#[derive(Debug)]
pub(crate) struct GroupConfigRoom {
    by_name: Pool,
    by_client: Pool,
    /// The epoch of the metadata that `stored` counts.
    epoch: Option<u64>,
    stored: Vec<Charge>,
    /// The groups that have got some of the last room, each with the charge of its client.
    last: Vec<(String, Arc<Charge>)>,
}

impl GroupConfigRoom {
    pub(crate) fn new(bytes: usize) -> Self {
        let pool = || Pool::new(Kind::Groups, bytes >> 10);
        Self { by_name: pool(), by_client: pool(), epoch: None, stored: Vec::new(), last: Vec::new() }
    }

    /// Reserves the places that `operation` adds to `group`.
    pub(crate) fn reserve(
        &mut self,
        image: &Image,
        client: &Owner,
        group: &str,
        operation: &ConfigOperation,
    ) -> Outcome<Reserved> {
        let account = |name: &str| self.by_name.account(&image.name_owner(ResourceType::Group, name));
        let named = account(group);
        let more = growth(image, group, operation);
        if more == 0 || client.is_privileged() || !matches!(named.owner(), Owner::Prefix(_)) {
            return Ok(Vec::new());
        }
        if self.epoch.replace(image.epoch()) != Some(image.epoch()) {
            self.stored.clear();
            let all = image.group_configs().iter();
            self.stored.extend(all.map(|(name, own)| account(name).charge(places(name, &lengths(own)))));
        }
        let size = self.by_name.size();
        let mut reserved = Vec::new();
        if named.room() < more + size / 64 {
            self.last.retain(|(name, it)| Arc::strong_count(it) > 1 || image.group_configs().contains_key(name));
            let own = self.by_client.account(client);
            if own.held() + more > (size / 512).max(2) {
                let owner = named.owner();
                let held = named.held();
                let text = format!(
                    "No room for group configurations of {owner}, which has {held} of {size} places. The rest is \
                     for other clients than {client}"
                );
                return Err(ItemError::new(ErrorCode::PolicyViolation, text));
            }
            let charge = Arc::new(own.charge(more));
            self.last.push((group.to_owned(), Arc::clone(&charge)));
            reserved.push(charge);
        }
        reserved.push(Arc::new(named.charge(more)));
        Ok(reserved)
    }
}

fn lengths(configs: &BTreeMap<String, String>) -> BTreeMap<&str, usize> {
    configs.iter().map(|(key, value)| (key.as_str(), value.len())).collect()
}

fn places(group: &str, lengths: &BTreeMap<&str, usize>) -> usize {
    Image::group_config_places(group, lengths.iter().map(|(key, length)| key.len() + length))
}

fn growth(image: &Image, group: &str, operation: &ConfigOperation) -> usize {
    let mut own = image.group_configs().get(group).map(lengths).unwrap_or_default();
    let before = places(group, &own);
    match operation {
        ConfigOperation::Replace(values) => {
            own = values.iter().filter_map(|(key, value)| Some((key.as_str(), value.as_ref()?.len()))).collect();
        }
        ConfigOperation::Incremental(operations) => {
            for (key, kind, value) in operations {
                let length = value.as_ref().map_or(0, String::len);
                match kind {
                    ConfigOperationKind::Set => *own.entry(key.as_str()).or_default() = length,
                    ConfigOperationKind::Append => *own.entry(key.as_str()).or_default() += length + 1,
                    ConfigOperationKind::Delete => {
                        own.remove(key.as_str());
                    }
                    ConfigOperationKind::Subtract => {}
                }
            }
        }
    }
    places(group, &own).saturating_sub(before)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::admin::Admin;

    #[test]
    fn a_flood_of_random_names_leaves_room_for_another_client() {
        let image = Admin::new(&[]).image();
        let mut room = GroupConfigRoom::new(768 << 10);
        let operation = ConfigOperation::Replace(vec![("key".to_owned(), Some("value".to_owned()))]);
        let mut reserve = |user: &str, number: u32| {
            room.reserve(&image, &Owner::User(user.into()), &format!("{number:08x}"), &operation).ok()
        };
        let flood: Vec<_> = (0..1_000).filter_map(|number| reserve("red", number)).collect();
        assert_eq!(flood.len(), 630, "the plan gives one prefix 640 places");
        assert!(reserve("blue", 1_000).is_some());
        drop(flood);
        assert!(reserve("red", 1_001).is_some(), "changes that have failed hold nothing");
    }
}
