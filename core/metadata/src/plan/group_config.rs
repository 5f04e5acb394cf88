//! Plans changes to group configuration (KIP-848).

use millrace_types::ErrorCode;

use super::edit::{Configs, changed};
use crate::command::ConfigOperation;
use crate::config::{check_group_limits, group_key};
use crate::entry::Change;
use crate::image::Image;
use crate::outcome::ItemError;

/// The maximum number of groups with a configuration. Kafka has no limit, but every broker holds them in memory.
const MAX_GROUPS: usize = 10_000;
/// The longest name of a group in bytes.
const MAX_NAME_LEN: usize = 1_024;

/// Plans the configuration change of the group `name`; `None` if nothing changes. `groups` counts the groups that have
/// a configuration, and is incremented if this group had none.
pub(super) fn plan(
    image: &Image,
    name: &str,
    operation: &ConfigOperation,
    groups: &mut usize,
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
    if current.is_empty() {
        if *groups >= MAX_GROUPS {
            return refused(ErrorCode::PolicyViolation, &format!("{MAX_GROUPS} groups have a configuration already"));
        }
        *groups += 1;
    }
    Ok(Some(Change::SetGroupConfig { group: name.to_owned(), overrides }))
}
