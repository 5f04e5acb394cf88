//! The keys of topics and groups that wait for a finalized upgrade.
//!
//! A broker of an earlier release would refuse each later change of a topic or group with a key unknown to it.

use super::edit::{Configs, invalid};
use crate::config::{
    CONSUMER_ASSIGNOR_OFFLOAD_ENABLE, MAX_DECOMPRESSED_MESSAGE_BYTES, REMOTE_COPY_LAG_BYTES, REMOTE_COPY_LAG_MS,
    SHARE_ASSIGNOR_OFFLOAD_ENABLE, STREAMS_ACCEPTABLE_RECOVERY_LAG, STREAMS_ASSIGNOR_NAME,
    STREAMS_ASSIGNOR_OFFLOAD_ENABLE, STREAMS_NUM_WARMUP_REPLICAS, STREAMS_RACK_AWARE_ASSIGNMENT_TAGS,
    STREAMS_TASK_OFFSET_INTERVAL_MS,
};
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::ItemError;

const OF_KAFKA_4_4: [&str; 11] = [
    CONSUMER_ASSIGNOR_OFFLOAD_ENABLE.name,
    MAX_DECOMPRESSED_MESSAGE_BYTES.name,
    REMOTE_COPY_LAG_BYTES.name,
    REMOTE_COPY_LAG_MS.name,
    SHARE_ASSIGNOR_OFFLOAD_ENABLE.name,
    STREAMS_ACCEPTABLE_RECOVERY_LAG.name,
    STREAMS_ASSIGNOR_NAME.name,
    STREAMS_ASSIGNOR_OFFLOAD_ENABLE.name,
    STREAMS_NUM_WARMUP_REPLICAS.name,
    STREAMS_RACK_AWARE_ASSIGNMENT_TAGS.name,
    STREAMS_TASK_OFFSET_INTERVAL_MS.name,
];

/// Whether some broker may not know `key`.
pub(super) fn is_early(image: &Image, key: &str) -> bool {
    OF_KAFKA_4_4.contains(&key) && !image.membership().supports(Feature::Kafka44Keys)
}

/// Refuses the settings of a topic or group if some broker may not know one of their keys.
pub(super) fn check(image: &Image, settings: &Configs) -> Result<(), ItemError> {
    match settings.keys().find(|key| is_early(image, key)) {
        Some(key) => Err(invalid(&format!("{key} needs a finalized upgrade: run `millrace cluster finalize`."))),
        None => Ok(()),
    }
}
