//! Keeps the registry from giving an id out twice.

use std::sync::Arc;

use millrace_mutation::mutation;

use crate::image::Image;
use crate::membership::Feature;

/// Remembers that the registry may have lost schemas, since records in other topics may still carry their ids.
#[mutation(RepeatIdsOfLostSchemas)]
pub(super) fn note_lost_schemas(image: &mut Image) {
    if image.membership.supports(Feature::SchemaIdRanges) {
        Arc::make_mut(&mut image.membership).schema_ids.lose_all();
    }
}
