//! Until the operator finalizes an upgrade, the metadata and the coordinators' logs hold nothing that release 0.1.3
//! lacks.
//!
//! A simulated broker of that release runs this release's code, and would read such data without complaint.

use millrace_metadata::config::derived;
use millrace_metadata::{CONSUMER_OFFSETS, Image, TRANSACTION_STATE};

use super::violation;
use crate::ledger::Record;
use crate::observed::Violation;
use crate::options::RETURN_LEVEL;

const NAME: &str = "returnable";
/// The beginnings of the keys of topics and groups that release 0.1.3 refuses.
const NEW_KEYS: [&str; 5] = ["queue.", "share.worker.", "share.guard.", "share.topics", derived::ENTRY];

/// Checks one state of the metadata.
///
/// # Errors
/// It has a newer feature level, state or key.
pub fn check_image(image: &Image) -> Result<(), Violation> {
    let membership = image.membership();
    let tiering = image.tiering();
    let epoch = image.epoch();
    if membership.feature_level > RETURN_LEVEL
        || !membership.switches.is_empty()
        || tiering.backs_up_all
        || !tiering.copies.is_empty()
    {
        return violation(NAME, format!("epoch {epoch} has {membership:?} and {tiering:?}"));
    }
    let of_groups = image.group_configs().values().flat_map(|configs| configs.keys());
    let mut keys = image.topics().flat_map(|topic| topic.overrides.keys()).chain(of_groups);
    let new = keys.find(|key| NEW_KEYS.iter().any(|new| key.starts_with(*new)));
    new.map_or(Ok(()), |key| violation(NAME, format!("epoch {epoch} has the key {key}")))
}

/// Checks committed `records` of `topic`.
///
/// # Errors
/// One has a newer record type.
pub fn check_records(topic: &str, records: &[Record]) -> Result<(), Violation> {
    let highest: i16 = match topic {
        CONSUMER_OFFSETS => 1_001,
        TRANSACTION_STATE => 0,
        _ => return Ok(()),
    };
    let mut kinds = records.iter().filter_map(|record| Some(i16::from_be_bytes(*record.key.as_ref()?.first_chunk()?)));
    let new = kinds.find(|kind| *kind > highest);
    new.map_or(Ok(()), |kind| violation(NAME, format!("{topic} has a record of type {kind}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_record_types_of_the_last_release_pass() {
        let passes = |topic: &str, kind: i16| {
            let key = Some(kind.to_be_bytes().to_vec().into());
            check_records(topic, &[Record { offset: 0, key, value: None, id: None }]).is_ok()
        };
        assert!(passes(CONSUMER_OFFSETS, 1_001) && passes(TRANSACTION_STATE, 0) && passes("table", 1_002));
        assert!(!passes(CONSUMER_OFFSETS, 1_002) && !passes(TRANSACTION_STATE, 1_000));
    }
}
