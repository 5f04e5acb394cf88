//! Finds the batches in the bytes that were read from a log, and cuts them down to the acquired records.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use millrace_protocol::BatchHeader;
use millrace_types::Offset;

/// Ascending offsets, each with its delivery count.
pub(super) type Acquired = [(RangeInclusive<Offset>, i16)];

/// The `acquired` offsets of one batch.
pub(super) fn within<'a>(
    header: &BatchHeader,
    acquired: &'a Acquired,
) -> impl Iterator<Item = RangeInclusive<Offset>> + use<'a> {
    let first = header.base_offset;
    let last = header.last_offset();
    let rest = acquired.iter().skip(acquired.partition_point(|(offsets, _)| *offsets.end() < first));
    rest.map(move |(it, _)| first.max(*it.start())..=last.min(*it.end())).take_while(|span| !span.is_empty())
}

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

/// Splits the `acquired` ranges between the batches in `bytes`, wherever a range has reached `size` offsets.
pub(super) fn split(bytes: &[u8], acquired: &Acquired, size: i64) -> Vec<(RangeInclusive<Offset>, i16)> {
    let mut bases = batches(bytes).map(|(header, _)| header.base_offset).peekable();
    let mut ranges = Vec::with_capacity(acquired.len());
    for (offsets, count) in acquired {
        let mut first = *offsets.start();
        while let Some(base) = bases.next_if(|base| base <= offsets.end()) {
            if base - first >= size {
                ranges.push((first..=base - 1, *count));
                first = base;
            }
        }
        ranges.push((first..=*offsets.end(), *count));
    }
    ranges
}

/// Returns the batches of `pieces` that have `acquired` records, or what `thin` makes of them. Whole batches are copied
/// only if they are not adjacent.
pub(super) fn cut(
    pieces: &[Bytes],
    acquired: &Acquired,
    mut thin: impl FnMut(&BatchHeader, &Bytes) -> Option<Bytes>,
) -> Bytes {
    if acquired.is_empty() {
        return Bytes::new();
    }
    let mut kept: Vec<Bytes> = Vec::new();
    for piece in pieces {
        let mut places: Vec<Range<usize>> = Vec::new();
        for (header, place) in batches(piece) {
            let Some(span) = within(&header, acquired).next() else { continue };
            if span != (header.base_offset..=header.last_offset())
                && let Some(batch) = thin(&header, &piece.slice(place.clone()))
            {
                kept.extend(places.drain(..).map(|place| piece.slice(place)).chain([batch]));
                continue;
            }
            let joined = places.pop_if(|last| last.end == place.start);
            places.push(joined.map_or(place.start, |last| last.start)..place.end);
        }
        kept.extend(places.into_iter().map(|place| piece.slice(place)));
    }
    if kept.len() > 1 { kept.concat().into() } else { kept.pop().unwrap_or_default() }
}
