//! Applies the entries behind a lost record of the journal, for a broker that has nobody to fetch that record from.

use super::Record;
use crate::apply::apply_encoded;
use crate::image::Image;

/// Applies those entries among `records` that follow `image` and still fit to it. Returns how many did.
///
/// The result is a state that the cluster never had, with another hash. So only its only broker may go on from it.
pub fn apply_remains<'a>(image: &mut Image, records: impl IntoIterator<Item = &'a [u8]>) -> usize {
    let mut applied = 0;
    for record in records {
        let Ok(Record::Entry(body)) = serde_json::from_slice(record) else { continue };
        let mut after = image.clone();
        let follows = image.epoch > 0 && body.epoch > image.epoch;
        if follows && apply_encoded(&mut after, body.changes.get().as_bytes()).is_ok() && after.check().is_ok() {
            // Folders in the store and the state of share groups name epochs, so none may be used again.
            after.epoch = body.epoch;
            (*image, applied) = (after, applied + 1);
        }
    }
    applied
}
