//! Checks the configuration of a topic: each key, each value, and their combination.

use std::collections::BTreeMap;

use super::edit::invalid;
use super::{apps, recent_keys};
use crate::config::{
    CLEANUP_POLICY, COMPRESSION_LZ4_LEVEL, COMPRESSION_TYPE, Compression, ConfigError, DELETE_RETENTION_MS,
    INTERNAL_SEGMENT_BYTES, Key, MAX_COMPACTION_LAG_MS, MIN_CLEANABLE_DIRTY_RATIO, MIN_COMPACTION_LAG_MS,
    RETENTION_BYTES, derived, list, topic_key,
};
use crate::image::Image;
use crate::membership::Feature;
use crate::name::holds_state;
use crate::outcome::ItemError;

/// The keys that control compaction.
const COMPACTION_KEYS: [&Key; 4] =
    [DELETE_RETENTION_MS.key, MAX_COMPACTION_LAG_MS.key, MIN_CLEANABLE_DIRTY_RATIO.key, MIN_COMPACTION_LAG_MS.key];

type Overrides = BTreeMap<String, String>;

/// Checks the whole configuration of the topic `name` and normalizes its values. Adds the derived values that its
/// kinds need.
pub(super) fn check(name: &str, mut overrides: Overrides, image: &Image) -> Result<Overrides, ItemError> {
    let own = derived::own(&overrides);
    overrides.remove(derived::ENTRY);
    let mut checked = Overrides::new();
    for (key, value) in overrides {
        let Some(row) = topic_key(&key) else {
            return Err(invalid(&format!("Unknown topic config name: {key}")));
        };
        let value = row.normalize(&value).map_err(|error: ConfigError| invalid(&error.to_string()))?;
        checked.insert(key, value);
    }
    recent_keys::check(image, &checked)?;
    apps::complete_topic_settings(name, &mut checked, image)?;
    check_compaction(name, &checked, image)?;
    check_lz4(&checked, image)?;
    apps::check_topic_settings(name, &checked, image)?;
    super::tiering::check(name, &checked, image)?;
    // A broker of an earlier release would refuse each later change of a topic with a key or value unknown to it.
    if image.membership().supports(Feature::DerivedSettings) {
        let others = checked.keys().filter(|key| !own.contains_key(*key)).cloned().collect();
        derived::mark(&mut checked, others);
    } else if checked.contains_key(INTERNAL_SEGMENT_BYTES.name)
        || RETENTION_BYTES.set_in(&checked).is_some_and(|bytes| bytes < -1)
    {
        return Err(invalid(&format!(
            "{INTERNAL_SEGMENT_BYTES}, and {RETENTION_BYTES} below -1, need a finalized upgrade: run `millrace cluster \
             finalize`."
        )));
    }
    Ok(checked)
}

/// The reason why compaction is refused during an upgrade. The previous release cannot open a compacted log.
pub(super) const NOT_FINALIZED: &str = "compaction needs a finalized upgrade: run `millrace cluster finalize`";

fn check_compaction(name: &str, checked: &Overrides, image: &Image) -> Result<(), ItemError> {
    if let Some(least) = MIN_COMPACTION_LAG_MS.set_in(checked)
        && let Some(most) = MAX_COMPACTION_LAG_MS.set_in(checked)
        && least > most
    {
        let text =
            format!("conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})");
        return Err(invalid(&text));
    }
    if image.membership().supports(Feature::Compaction) {
        return Ok(());
    }
    let Some(policy) = checked.get(CLEANUP_POLICY.name).filter(|policy| list(policy).contains(&"compact")) else {
        return Ok(());
    };
    if !holds_state(name) {
        return Err(invalid(&format!("Invalid value {policy} for configuration cleanup.policy: {NOT_FINALIZED}")));
    }
    match COMPACTION_KEYS.iter().find(|key| non_default(checked, key).is_some()) {
        None => Ok(()),
        Some(key) => Err(invalid(&format!("{}: {NOT_FINALIZED}", key.name))),
    }
}

/// Refuses a non-default `compression.lz4.level` if the topic uses LZ4, because the LZ4 library does not support
/// levels.
fn check_lz4(checked: &Overrides, image: &Image) -> Result<(), ItemError> {
    let default = image.defaults().topic.compression;
    let codec = checked.get(COMPRESSION_TYPE.name).map_or(default, |text| Compression::parse(text));
    match non_default(checked, COMPRESSION_LZ4_LEVEL.key) {
        Some(level) if codec == Compression::Lz4 => {
            let reason = "the broker compresses LZ4 at one level only; remove the key, or set compression.type to zstd";
            Err(invalid(&format!("Invalid value {level} for configuration {COMPRESSION_LZ4_LEVEL}: {reason}")))
        }
        _ => Ok(()),
    }
}

/// The value of the key, if it is set and differs from the default.
fn non_default<'a>(checked: &'a Overrides, key: &Key) -> Option<&'a String> {
    let default = key.default_text();
    checked.get(key.name).filter(|value| default.as_ref() != Some(*value))
}
