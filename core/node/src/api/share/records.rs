//! Finds the batches in the bytes that were read from a log.

use std::ops::{Range, RangeInclusive};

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

/// Returns the batches of `pieces` that have `acquired` records. They are copied only if they are not adjacent.
pub(super) fn cut(pieces: &[Bytes], acquired: &[(RangeInclusive<Offset>, i16)]) -> Bytes {
    let has_acquired = |header: &BatchHeader| {
        let next = acquired.get(acquired.partition_point(|(offsets, _)| *offsets.end() < header.base_offset));
        next.is_some_and(|(offsets, _)| *offsets.start() <= header.last_offset())
    };
    let mut kept: Vec<Bytes> = Vec::new();
    for piece in pieces.iter().filter(|_| !acquired.is_empty()) {
        let mut places: Vec<Range<usize>> = Vec::new();
        for (_, place) in batches(piece).filter(|(header, _)| has_acquired(header)) {
            let joined = places.pop_if(|last| last.end == place.start);
            places.push(joined.map_or(place.start, |last| last.start)..place.end);
        }
        kept.extend(places.into_iter().map(|place| piece.slice(place)));
    }
    if kept.len() > 1 { kept.concat().into() } else { kept.pop().unwrap_or_default() }
}
