//! The broker keys of tiered storage that do not describe the store, and the settings of a tiered topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::TierSettings;

use super::broker_keys::{dynamic, key, long};
use super::key::{Kind, Unit};
use super::layers::Layers;
use super::settings::TopicSettings;
use super::typed::keys;
use super::{
    CLEANUP_POLICY, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, REMOTE_LOG_COPY_DISABLE, REMOTE_SEGMENT_MS,
    REMOTE_STORAGE_ENABLE, SEGMENT_BYTES,
};
use crate::tiering::TopicTiering;

/// The largest `segment.bytes` that a tiered topic inherits (rule B3).
pub(super) const TIERED_SEGMENT_BYTES: i32 = 128 << 20;

/// The value of `local.retention.*` that stands for the value of `retention.*`.
pub(crate) const SAME_AS_RETENTION: i64 = -2;

keys! {
    /// The keys of tiered storage, sorted by name.
    TIERING_KEYS: BrokerKey;

    REMOTE_BACKUP_ALL_ENABLE: bool = dynamic("remote.backup.all.enable", Kind::Boolean(false),
        "Whether restore points have all topics, also those that are not tiered. These keep all their records on the disks.");
    REMOTE_BACKUP_INTERVAL_MS: i64 = key("remote.backup.interval.ms", long(1, 300_000),
        "The time between two restore points in the remote store. A restore loses about this much.").unit(Unit::Millis);
    REMOTE_BACKUP_RETENTION_MS: i64 = dynamic("remote.backup.retention.ms", long(0, 86_400_000),
        "How long restore points without a name are kept, and with them deleted records. The newest three always stay.").unit(Unit::Millis);
    REMOTE_CACHE_BYTES: i64 = key("remote.cache.bytes", long(4 << 20, 256 << 20),
        "Memory for reads from the remote store, including downloads in progress and records that responses hold. A \
         small memory.budget.bytes lowers the default.").unit(Unit::Bytes);
    REMOTE_SWEEP_INTERVAL_MS: i64 = key("remote.sweep.interval.ms", long(1, 86_400_000),
        "How often a leader deletes the objects that its manifest does not list. Also how long the folder of a deleted \
         topic must stay empty before the cluster forgets it.").unit(Unit::Millis);
}

/// Whether a topic with these overrides is tiered. The key has no default on brokers, so all of them agree.
pub(crate) fn is_tiered(overrides: &BTreeMap<String, String>) -> bool {
    REMOTE_STORAGE_ENABLE.is_true_in(overrides)
}

impl TopicSettings {
    /// The settings of a topic, including those that follow from its folder.
    pub(crate) fn with_tiering(overrides: &BTreeMap<String, String>, own: &TopicTiering, layers: &Layers<'_>) -> Self {
        let mut settings = Self::resolve(overrides, layers);
        settings.add_tiering(overrides, own, layers);
        settings
    }

    /// Completes the result of [`Self::resolve`].
    pub(crate) fn add_tiering(
        &mut self,
        overrides: &BTreeMap<String, String>,
        own: &TopicTiering,
        layers: &Layers<'_>,
    ) {
        self.gone_folder = own.gone_folder;
        let Some(folder) = &own.folder else { return };
        let is_tiered = is_tiered(overrides);
        if is_tiered && !overrides.contains_key(SEGMENT_BYTES.name) {
            self.segment_bytes = self.segment_bytes.min(TIERED_SEGMENT_BYTES);
        }
        // A broker's file can change the default policy at any start, when records may be only remote (rule B17).
        self.compact &= !is_tiered || overrides.contains_key(CLEANUP_POLICY.name);
        let local = |key, total| match layers.of_topic(overrides, key) {
            SAME_AS_RETENTION if self.delete => total,
            limit => limit.max(-1),
        };
        self.tier = Some(Arc::new(TierSettings {
            folder: folder.id,
            path: folder.path.clone(),
            is_restored: folder.is_restored,
            copies: !REMOTE_LOG_COPY_DISABLE.is_true_in(overrides),
            keeps_all_local: self.compact || !is_tiered,
            local_retention_ms: local(LOCAL_RETENTION_MS, self.retention_ms),
            local_retention_bytes: local(LOCAL_RETENTION_BYTES, self.retention_bytes),
            segment_ms: if is_tiered { layers.of_topic(overrides, REMOTE_SEGMENT_MS) } else { self.segment_ms },
            sweep_interval_ms: layers.get(REMOTE_SWEEP_INTERVAL_MS),
        }));
    }
}
