//! Removes the corrupt bytes from a file of set-aside records, so that the records behind them can be printed.

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_protocol::BatchHeader;
use millrace_types::Offset;

use crate::corruption::possible_batches;
use crate::disk::{Disk, DiskError, read_around_errors};
use crate::layout::{SET_ASIDE_DIR, SetAside, keep_original};

/// Returns the batches in `bytes` that match their checksums.
pub(super) fn intact_batches(bytes: &Bytes) -> impl Iterator<Item = (BatchHeader, Bytes)> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let from = position;
        let (at, header) = possible_batches(&bytes[from..]).map(|skipped| from + skipped).find_map(|at| {
            let header = BatchHeader::parse(&bytes[at..]).ok()?;
            header.is_checksum_valid(bytes.get(at..at + header.size())?).then_some((at, header))
        })?;
        position = at + header.size();
        Some((header, bytes.slice(at..position)))
    })
}

/// Writes `file` again with its intact batches, if it has other bytes too. Then returns the offsets that it lacks, and
/// adds the copy of the original to `originals`.
///
/// # Errors
/// The disk fails or is full.
pub fn repair_set_aside(
    disk: &dyn Disk,
    file: SetAside,
    originals: &mut Vec<PathBuf>,
) -> Result<Option<Vec<Range<Offset>>>, DiskError> {
    let path = Path::new(SET_ASIDE_DIR).join(file.file_name());
    let bytes = read_around_errors(&disk.open(&path, 0)?, 0..u64::MAX)?;
    let (headers, batches): (Vec<BatchHeader>, Vec<Bytes>) = intact_batches(&bytes).unzip();
    if batches.iter().map(Bytes::len).sum::<usize>() == bytes.len() {
        return Ok(None);
    }
    originals.extend(keep_original(disk, &path)?);
    file.write(disk, &batches)?;
    let end_of = |header: &BatchHeader| header.base_offset.saturating_add(i64::from(header.last_offset_delta) + 1);
    let ends = std::iter::once(file.from).chain(headers.iter().map(end_of));
    let starts = headers.iter().map(|header| header.base_offset).chain([file.to]);
    Ok(Some(ends.zip(starts).map(|(from, to)| from..to).filter(|gap| !gap.is_empty()).collect()))
}
