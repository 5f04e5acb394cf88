//! Keeps a key-value store from repeating the tokens of an earlier one.

use std::sync::Arc;

use millrace_mutation::mutation;

use crate::apply::membership::push_bounded;
use crate::image::Image;
use crate::topic::Topic;

/// The number of deleted key-value stores whose names are remembered.
const MAX_DELETED_STORES: usize = 256;

/// The most generations by which a store begins above the cluster's. Each costs its partitions four segments, so a name
/// that is deleted again and again starts over.
const MAX_STORE_GENERATIONS: u32 = 32;

/// Remembers the end of a key-value store, since clients may still hold its tokens (rule C10).
#[mutation(RepeatTokensOfDeletedStore)]
pub(super) fn note_deleted_store(image: &mut Image, deleted: &Topic) {
    if let Some(next) = image.successor_generation(deleted) {
        let stores = &mut Arc::make_mut(&mut image.membership).deleted_stores;
        stores.retain(|(name, _)| **name != *deleted.name);
        if next <= image.tiering.generation + MAX_STORE_GENERATIONS {
            push_bounded(stores, (deleted.name.to_string(), next), MAX_DELETED_STORES);
        }
    }
}
