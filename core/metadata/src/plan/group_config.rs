//! Plans changes to group configuration (KIP-848).

use millrace_pools::{Charge, Full, Kind, Owner, Pool};
use millrace_types::ErrorCode;
use millrace_types::acl::ResourceType;

use super::edit::{Configs, changed, invalid};
use super::{apps, recent_keys};
use crate::command::ConfigOperation;
use crate::config::{BrokerConfig, Share, derived, group_key};
use crate::entry::Change;
use crate::image::Image;
use crate::outcome::ItemError;

/// The most places for the configurations of groups. Kafka has no limit, but every broker holds them in memory.
const MAX_PLACES: usize = 10_000;
/// The memory of a place, with the tables around it.
const PLACE_BYTES: usize = 1_024;
/// The longest name of a group in bytes.
const MAX_NAME_LEN: usize = 1_024;

impl BrokerConfig {
    /// The part of [`Share::Groups`] that is for the configurations of groups.
    #[must_use]
    pub fn group_config_bytes(&self) -> usize {
        (self.memory(Share::Groups) / 8).min(MAX_PLACES * PLACE_BYTES)
    }
}

impl Image {
    /// The places that the configuration of the group `name` takes, by the `lengths` of its keys with their values.
    #[must_use]
    pub fn group_config_places(name: &str, lengths: impl Iterator<Item = usize>) -> usize {
        let bytes: usize = lengths.map(|length| 32 + length).sum();
        if bytes == 0 { 0 } else { (name.len() + bytes).div_ceil(512) }
    }

    /// The owner with the most configurations of groups, if it has hardly any room for more.
    #[must_use]
    pub fn owner_without_room_for_group_configs(&self) -> Option<Owner> {
        let usage = Some(Places::of(self).pool.usage()).filter(|usage| usage.is_full)?;
        usage.largest.map(|(owner, _)| owner)
    }
}

/// The places of the groups that have a configuration, including those that the current command adds.
pub(super) struct Places {
    pool: Pool,
    taken: Vec<Charge>,
}

/// The places of one configuration.
fn places_of(name: &str, configs: &Configs) -> usize {
    Image::group_config_places(name, configs.iter().map(|(key, value)| key.len() + value.len()))
}

impl Places {
    fn of(image: &Image) -> Self {
        let pool = Pool::new(Kind::Groups, image.layers().fixed.group_config_bytes() / PLACE_BYTES);
        let account = |name: &str| pool.account(&image.name_owner(ResourceType::Group, name));
        let taken = image.group_configs().iter().map(|(name, it)| account(name).charge(places_of(name, it))).collect();
        Self { pool, taken }
    }

    fn take(&mut self, image: &Image, name: &str, count: usize) -> Result<(), Full> {
        self.taken.push(self.pool.account(&image.name_owner(ResourceType::Group, name)).take(count)?);
        Ok(())
    }
}

/// Plans the configuration change of the group `name`; `None` if nothing changes. The command's first growth
/// counts the `places`.
pub(super) fn plan(
    image: &Image,
    name: &str,
    operation: &ConfigOperation,
    places: &mut Option<Places>,
) -> Result<Option<Change>, ItemError> {
    let refused = |code, text: &str| Err(ItemError::new(code, text));
    if name.is_empty() {
        return refused(ErrorCode::InvalidRequest, "Default group resources are not allowed.");
    }
    if name.len() > MAX_NAME_LEN {
        return refused(ErrorCode::InvalidRequest, &format!("Group name is longer than {MAX_NAME_LEN} bytes"));
    }
    let none = Configs::new();
    let current = image.group_configs().get(name).unwrap_or(&none);
    let overrides = wanted(image, current, operation)?;
    if overrides == *current {
        return Ok(None);
    }
    apps::check_group_settings(&overrides, image)?;
    let more = places_of(name, &overrides).saturating_sub(places_of(name, current));
    if more > 0
        && let Err(Full { owner, held, size, .. }) =
            places.get_or_insert_with(|| Places::of(image)).take(image, name, more)
    {
        let text = format!("No room for group configurations of {owner}, which has {held} of {size} places");
        return refused(ErrorCode::PolicyViolation, &text);
    }
    Ok(Some(Change::SetGroupConfig { group: name.to_owned(), overrides }))
}

/// Returns the normalized settings of a group after `operation`. A derived key that the operation does not name stays
/// while an application needs it.
pub(super) fn wanted(image: &Image, current: &Configs, operation: &ConfigOperation) -> Result<Configs, ItemError> {
    let mut old = current.clone();
    old.remove(derived::ENTRY);
    let mut new = changed(&old, operation, group_key)?;
    let mut marked = derived::keys(&new);
    new.remove(derived::ENTRY);
    for key in derived::keys(current).into_iter().filter(|key| !operation.names(key)) {
        new.extend(old.remove_entry(&key));
        marked.insert(key);
    }
    for (key, value) in &mut new {
        let row = group_key(key).ok_or_else(|| invalid(&format!("Unknown group config name: {key}")))?;
        *value = row.normalize(value).map_err(|error| invalid(&error.to_string()))?;
    }
    recent_keys::check(image, &new)?;
    apps::complete_group_settings(&mut new, &marked, image)?;
    derived::mark(&mut new, marked);
    Ok(new)
}
