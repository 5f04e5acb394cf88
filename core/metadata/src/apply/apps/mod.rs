//! Applies the changes of the applications, and lets them follow the changes of the log.

pub(crate) mod adoption;
mod keys;
mod registry;

use std::collections::BTreeMap;

use crate::image::Image;
use crate::image::apps::keys::is_store;
use crate::name::apps::SCHEMAS;
use crate::topic::Topic;

/// Follows the deletion of `topic`.
pub(super) fn note_deletion(image: &mut Image, topic: &Topic) {
    adoption::forget(image, topic);
    if &*topic.name == SCHEMAS {
        registry::note_lost_schemas(image);
    }
    keys::note_deleted_store(image, topic);
}

/// Follows the replacement of the settings of `topic` by `overrides`.
pub(super) fn note_new_settings(image: &mut Image, topic: &Topic, overrides: &BTreeMap<String, String>) {
    // A later deletion of the topic would not show that it was a store.
    if !is_store(overrides) {
        keys::note_deleted_store(image, topic);
    }
}

/// Follows a loss of metadata entries or of records, whose numbers clients may still hold.
pub(crate) fn note_lost_entries(image: &mut Image) {
    registry::note_lost_schemas(image);
}
