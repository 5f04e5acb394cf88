//! Plans changes to group configuration (KIP-848).

use millrace_pools::{Charge, Full, Kind, Pool};
use millrace_types::ErrorCode;
use millrace_types::acl::ResourceType;

use super::edit::{Configs, changed};
use crate::command::ConfigOperation;
use crate::config::{check_group_limits, group_key};
use crate::entry::Change;
use crate::image::Image;
use crate::outcome::ItemError;

/// The places for the configurations of groups. Kafka has no limit, but every broker holds them in memory.
const MAX_PLACES: usize = 10_000;
/// The longest name of a group in bytes.
const MAX_NAME_LEN: usize = 1_024;

/// The places of the groups that have a configuration, including those that the current command adds.
pub(super) struct Places {
    pool: Pool,
    taken: Vec<Charge>,
}

/// The places of one configuration. With the tables around it, a place is about 1 KiB of memory.
fn places_of(name: &str, configs: &Configs) -> usize {
    let bytes: usize = configs.iter().map(|(key, value)| 32 + key.len() + value.len()).sum();
    if bytes == 0 { 0 } else { (name.len() + bytes).div_ceil(512) }
}

impl Places {
    fn of(image: &Image) -> Self {
        let pool = Pool::new(Kind::Groups, MAX_PLACES);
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
    let mut overrides = Configs::new();
    for (key, value) in changed(current, operation, group_key)? {
        let Some(row) = group_key(&key) else {
            return refused(ErrorCode::InvalidConfig, &format!("Unknown group config name: {key}"));
        };
        let value =
            row.normalize(&value).map_err(|error| ItemError::new(ErrorCode::InvalidConfig, error.to_string()))?;
        overrides.insert(key, value);
    }
    super::queues::check_group(&mut overrides, image)?;
    if overrides == *current {
        return Ok(None);
    }
    check_group_limits(&overrides, &image.layers())
        .map_err(|error| ItemError::new(ErrorCode::InvalidConfig, error.to_string()))?;
    let more = places_of(name, &overrides).saturating_sub(places_of(name, current));
    if more > 0
        && let Err(Full { owner, held, .. }) = places.get_or_insert_with(|| Places::of(image)).take(image, name, more)
    {
        let text = format!("No room for group configurations of {owner}, which has {held} of {MAX_PLACES} places");
        return refused(ErrorCode::PolicyViolation, &text);
    }
    Ok(Some(Change::SetGroupConfig { group: name.to_owned(), overrides }))
}
