//! Decides which settings of a source's topic its mirror gets (rule E9).
//!
//! Each topic key belongs either to the link or to the operator, so neither undoes the other's changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::mirrors;
use super::own_settings::{of_link, replication_factor, why_own, with_own_keys};
use crate::adoption::MirrorTopic;
use crate::config::{
    CLEANUP_POLICY, DELETE_RETENTION_MS, DELIVERY_MODE, Key, MESSAGE_TIMESTAMP_TYPE, MIN_INSYNC_REPLICAS,
    RETENTION_BYTES, RETENTION_MS, TOPIC_KEYS, derived,
};
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::Outcome;
use crate::plan::create_topics::Draft;
use crate::plan::edit::Configs;
use crate::plan::{recent_keys, topic_config};
use crate::topic::Topic;
use crate::topic_ids::TopicIds;

/// The keys that decide which records are kept. A mirror never inherits them, since a broker's defaults can change.
const PINNED: [&str; 4] = [CLEANUP_POLICY.name, DELETE_RETENTION_MS.name, RETENTION_BYTES.name, RETENTION_MS.name];

/// The settings of a source's topic, sorted into those that we carry and the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopiedSettings {
    /// The overrides that give the mirror the source's values.
    pub configs: BTreeMap<String, String>,
    /// The values of the source that do not apply here.
    pub left_out: Vec<OmittedSetting>,
}

/// A setting that is not carried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OmittedSetting {
    /// The key.
    pub key: String,
    /// The source's value.
    pub value: String,
    /// The reason.
    pub reason: String,
    /// Whether other values of the key are carried.
    pub is_refused: bool,
}

/// Compares topics of the source with one image.
#[derive(Debug)]
pub struct SettingsCopier<'a> {
    image: &'a Image,
    /// Each topic key, with the value that a topic inherits on this broker.
    keys: BTreeMap<&'static str, (&'static Key, Option<String>)>,
}

impl<'a> SettingsCopier<'a> {
    /// Resolves the defaults of `image`, once for any number of topics.
    #[must_use]
    pub fn new(image: &'a Image) -> Self {
        let row = |key: &'static Key| (key.name, (key, image.layers().topic_value(&Configs::new(), key)));
        Self { image, keys: TOPIC_KEYS.iter().map(row).collect() }
    }

    /// Sorts the `effective` values of the source's topic `name`, which has `replicas` replicas there.
    #[must_use]
    pub fn carry(&self, name: &str, replicas: i16, effective: &BTreeMap<String, String>) -> CopiedSettings {
        let mirror = self.image.topic(name).map(Arc::as_ref).filter(|topic| topic.is_mirror());
        let mut carried = CopiedSettings::default();
        for (key, value) in effective {
            self.sort(mirror, key, value, &mut carried);
        }
        let replicas = mirror.map_or_else(|| replication_factor(self.image, replicas), Topic::replication_factor);
        carried.fit_min_in_sync(replicas.max(1));
        let check = |configs: &Configs| topic_config::check(name, with_own_keys(configs, mirror), self.image);
        // The checks of a topic that a recopy would replace say nothing about its successor.
        if (mirror.is_some() || self.image.topic(name).is_none()) && check(&carried.configs).is_err() {
            carried.drop_conflicts(mirror, check);
        }
        // The mirror will pin this default, and would otherwise differ for ever.
        if carried.configs.get(DELIVERY_MODE.name).is_some_and(|mode| mode == "scheduled") {
            carried.configs.insert(MESSAGE_TIMESTAMP_TYPE.name.to_owned(), "CreateTime".to_owned());
        }
        carried
    }

    /// Lets the mirror show the same keys as set as the source does, where they are the topic's `own`. The other
    /// `carried` values become derived.
    pub fn keep_sources(&self, carried: &mut CopiedSettings, own: &BTreeSet<String>) {
        if !self.image.membership().supports(Feature::DerivedSettings) {
            return;
        }
        for key in own {
            // A key of the link that is neither carried nor left out has its default.
            if why_own(key).is_none()
                && !recent_keys::is_early(self.image, key)
                && carried.left_out.iter().all(|one| one.key != *key)
                && let Some((_, Some(default))) = self.keys.get(key.as_str())
                && !default.is_empty()
            {
                carried.configs.entry(key.clone()).or_insert_with(|| default.clone());
            }
        }
        let others = carried.configs.keys().filter(|key| !own.contains(*key)).cloned().collect();
        derived::mark(&mut carried.configs, others);
    }

    fn sort(&self, mirror: Option<&Topic>, key: &str, value: &str, carried: &mut CopiedSettings) {
        let Some((row, inherited)) = self.keys.get(key) else {
            return carried.omit(key, value, "Millrace has no such key".to_owned(), false);
        };
        let present = mirror.and_then(|topic| topic.overrides.get(key));
        if let Some(reason) = why_own(key) {
            if present.or(inherited.as_ref()).is_none_or(|here| here != value) {
                carried.omit(key, value, reason.to_owned(), false);
            }
            return;
        }
        let wanted = match row.normalize(value).map(Some) {
            Ok(value) if value == *inherited && value == row.default_text() && !PINNED.contains(&key) => None,
            Ok(value) => value,
            Err(error) => {
                carried.omit(key, value, error.to_string(), true);
                present.cloned()
            }
        };
        carried.configs.extend(wanted.map(|value| (key.to_owned(), value)));
    }

    /// Whether the link has to create, grow or configure a mirror of `source`.
    #[must_use]
    pub fn is_due(&self, source: &MirrorTopic) -> bool {
        let Some(topic) = self.image.topic(&source.name) else { return !self.image.is_retired(&source.name) };
        mirrors::is_fed(self.image, topic, source)
            && (source.partitions > topic.partition_count() || of_link(&topic.overrides).ne(of_link(&source.configs)))
    }

    /// Checks that a mirror of `source` exists or can be created.
    ///
    /// # Errors
    /// Names the first obstacle.
    pub fn check(&self, source: &MirrorTopic) -> Outcome<()> {
        if self.image.topic(&source.name).is_some_and(|topic| topic.is_mirror()) {
            return Ok(());
        }
        mirrors::place(&mut Draft::of_copies(self.image), &mut TopicIds::new(0), source, None).map(drop)
    }
}

impl CopiedSettings {
    fn omit(&mut self, key: &str, value: &str, reason: String, is_refused: bool) {
        self.left_out.push(OmittedSetting { key: key.to_owned(), value: value.to_owned(), reason, is_refused });
    }

    fn fit_min_in_sync(&mut self, replicas: i16) {
        if let Some(value) = self.configs.get_mut(MIN_INSYNC_REPLICAS.name)
            && value.parse::<i32>().is_ok_and(|least| least > i32::from(replicas))
        {
            let value = std::mem::replace(value, replicas.to_string());
            self.omit(
                MIN_INSYNC_REPLICAS.name,
                &value,
                format!("it is lowered to the {replicas} replica(s) of the mirror"),
                true,
            );
        }
    }

    /// Moves from the mirror's present values to the wanted ones key by key, and leaves out each step that is refused.
    fn drop_conflicts(&mut self, mirror: Option<&Topic>, check: impl Fn(&Configs) -> Outcome<Configs>) {
        let wanted = std::mem::take(&mut self.configs);
        self.configs = mirror.map(|topic| topic.overrides.clone()).unwrap_or_default();
        self.configs.retain(|key, _| wanted.contains_key(key));
        // The reverse order takes `compression.type` before the levels, which matter less.
        for (key, value) in wanted.iter().rev() {
            let mut next = self.configs.clone();
            next.insert(key.clone(), value.clone());
            match check(&next) {
                Ok(_) => self.configs = next,
                Err(error) => self.omit(key, value, error.message, true),
            }
        }
    }
}
