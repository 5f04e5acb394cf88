//! Applies the entries behind a lost record of the journal, for a broker that has nobody to fetch that record from.

use super::Record;
use crate::apply::{apply_change, apply_encoded};
use crate::entry::{Change, Entry};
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
        let encoded = body.changes.get().as_bytes();
        if follows
            && free_names(&mut after, encoded)
            && apply_encoded(&mut after, encoded).is_ok()
            && after.check().is_ok()
        {
            // Folders in the store and the state of share groups name epochs, so none may be used again.
            after.epoch = body.epoch;
            (*image, applied) = (after, applied + 1);
        }
    }
    applied
}

/// Deletes the topics whose names the `encoded` entry gives to new ones, which proves that a lost entry has deleted them.
/// Returns `false` if the entry cannot be read.
fn free_names(image: &mut Image, encoded: &[u8]) -> bool {
    let Ok(entry) = Entry::decode(encoded) else { return false };
    let replaced = |change: &Change| match change {
        Change::CreateTopic(new) => image.topic(&new.name).map(|old| old.id).filter(|old| *old != new.id),
        _ => None,
    };
    let mut ids: Vec<_> = entry.changes.iter().filter_map(replaced).collect();
    ids.retain(|old| !entry.changes.iter().any(|change| matches!(change, Change::DeleteTopic { id } if id == old)));
    ids.into_iter().all(|id| apply_change(image, &Change::DeleteTopic { id }).is_ok())
}
