//! Finds the batches in the bytes that were read from a log.

use std::ops::Range;

use bytes::Bytes;
use millrace_protocol::BatchHeader;
use millrace_types::Offset;

/// Iterates over the headers of the batches in `bytes`, each with the batch's place in `bytes`.
pub(super) fn batches(bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, Range<usize>)> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(bytes.get(position..)?).ok()?;
        let place = position..position + header.size();
        position = place.end;
        (position <= bytes.len()).then_some((header, place))
    })
}

/// Returns the batches of `bytes` from the one with offset `first` to the one with offset `last`, without a copy.
pub(super) fn cut(bytes: &Bytes, first: Offset, last: Offset) -> Bytes {
    let reached = batches(bytes).take_while(|(header, _)| header.base_offset <= last);
    let places = reached.filter(|(header, _)| header.last_offset() >= first).map(|(_, place)| place);
    places.reduce(|all, next| all.start..next.end).map_or_else(Bytes::new, |place| bytes.slice(place))
}
