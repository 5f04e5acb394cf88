//! Corrupts the segments of a broker.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use millrace_support::SeededRng;

/// Byte position of the length field in a batch. The length excludes the batch's first `BEFORE_LENGTH_ENDS` bytes.
const LENGTH_AT: usize = 8;
const BEFORE_LENGTH_ENDS: u64 = 12;
/// Size of a batch's header.
const HEADER_BYTES: usize = 61;

/// A kind of corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Corruption {
    /// One bit is flipped.
    Flip,
    /// The file is truncated.
    Truncate,
    /// All batches are overwritten with zeros.
    Zero,
    /// The last bytes are overwritten with zeros.
    Tail,
}

/// Maximum bytes that [`Corruption::Tail`] overwrites.
const TAIL_BYTES_MAX: u64 = 4_096;

/// A segment's file, and how much of it is in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Segment {
    /// The file.
    pub(crate) path: PathBuf,
    /// The total size of the batches in the file, in bytes. Preallocated space after them does not count.
    pub(crate) used: u64,
}

/// Returns the non-empty segments in the data directory `data`: all sealed segments if `are_sealed` is set, otherwise
/// the active segment of each log.
///
/// # Errors
/// The folder cannot be read.
pub(crate) fn segments(data: &Path, are_sealed: bool) -> io::Result<Vec<Segment>> {
    let mut found = Vec::new();
    for partition in std::fs::read_dir(data.join("topics"))? {
        let mut files = segments_of(&partition?.path())?;
        let last = files.split_off(files.len().saturating_sub(1));
        for path in if are_sealed { files } else { last } {
            let used = used(&File::open(&path)?)?;
            if used > 0 {
                found.push(Segment { path, used });
            }
        }
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(found)
}

/// Returns the files of a log's segments in order.
///
/// # Errors
/// The folder cannot be read.
pub(crate) fn segments_of(partition: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(partition)?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    files.sort();
    Ok(files)
}

/// Returns the size of the complete batches at the start of a file.
///
/// # Errors
/// The file cannot be read.
pub(crate) fn used(file: &File) -> io::Result<u64> {
    let size = file.metadata()?.len();
    let mut at = 0;
    let mut header = [0; HEADER_BYTES];
    while at + HEADER_BYTES as u64 <= size {
        file.read_exact_at(&mut header, at)?;
        let length = header[LENGTH_AT..].first_chunk().map_or(0, |bytes| i32::from_be_bytes(*bytes));
        let next = at + BEFORE_LENGTH_ENDS + u64::try_from(length).unwrap_or(0);
        if length <= 0 || next > size {
            break;
        }
        at = next;
    }
    Ok(at)
}

/// A corruption, with the bytes that the segment had before.
pub(crate) struct Damage {
    pub(crate) description: String,
    segment: Segment,
    intact: Vec<u8>,
}

impl Damage {
    /// Corrupts a segment.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub(crate) fn inflict(kind: Corruption, segment: Segment, rng: &mut SeededRng) -> io::Result<Self> {
        let intact = batches(&segment)?;
        Ok(Self { description: corrupt(kind, &segment, rng)?, segment, intact })
    }

    /// Whether the segment has its former bytes again.
    pub(crate) fn is_undone(&self) -> bool {
        batches(&self.segment).is_ok_and(|bytes| bytes == self.intact)
    }
}

fn batches(segment: &Segment) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(segment.used).map_err(io::Error::other)?];
    File::open(&segment.path)?.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// Corrupts a segment, and returns a description.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn corrupt(kind: Corruption, segment: &Segment, rng: &mut SeededRng) -> io::Result<String> {
    let file = OpenOptions::new().read(true).write(true).open(&segment.path)?;
    let place = rng.below(segment.used);
    let description = match kind {
        Corruption::Flip => {
            let mut byte = [0];
            file.read_exact_at(&mut byte, place)?;
            let bit = rng.below(8);
            file.write_all_at(&[byte[0] ^ 1 << bit], place)?;
            format!("bit {bit} of byte {place} flipped")
        }
        Corruption::Truncate => {
            file.set_len(place)?;
            format!("truncated to {place} bytes")
        }
        Corruption::Zero => {
            let zeros = vec![0; usize::try_from(segment.used).unwrap_or(usize::MAX)];
            file.write_all_at(&zeros, 0)?;
            "overwritten with zeros".to_owned()
        }
        Corruption::Tail => {
            let lost = 1 + place % segment.used.min(TAIL_BYTES_MAX);
            let zeros = vec![0; usize::try_from(lost).unwrap_or(usize::MAX)];
            file.write_all_at(&zeros, segment.used - lost)?;
            format!("the last {lost} bytes overwritten with zeros")
        }
    };
    file.sync_all()?;
    Ok(format!("{description}, of {} bytes in {}", segment.used, segment.path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A folder with a partition of three segments of one batch each.
    fn folder() -> PathBuf {
        static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
        let number = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let data = std::env::temp_dir().join(format!("millrace-corruption-{}-{number}", std::process::id()));
        let partition = data.join("topics/t-0");
        std::fs::create_dir_all(&partition).unwrap();
        for (name, spare) in [("00.log", 0), ("05.log", 0), ("09.log", 4096)] {
            let mut bytes = vec![7; 100];
            bytes[8..12].copy_from_slice(&88_i32.to_be_bytes());
            bytes.resize(100 + spare, 0);
            std::fs::write(partition.join(name), bytes).unwrap();
        }
        std::fs::write(partition.join("00.index"), "").unwrap();
        data
    }

    #[test]
    fn the_last_segment_is_not_sealed() {
        let data = folder();
        let found = segments(&data, true).unwrap();
        let names: Vec<_> = found.iter().map(|segment| segment.path.file_name().unwrap().to_owned()).collect();
        assert_eq!(names, ["00.log", "05.log"]);
        assert!(found.iter().all(|segment| segment.used == 100));
        let last = segments(&data, false).unwrap();
        assert_eq!(
            last,
            [Segment { path: data.join("topics/t-0/09.log"), used: 100 }],
            "without the preallocated space"
        );
        std::fs::remove_dir_all(data).unwrap();
    }

    #[test]
    fn each_kind_corrupts_the_segment() {
        let data = folder();
        let segment = segments(&data, true).unwrap().remove(0);
        let before = std::fs::read(&segment.path).unwrap();
        let mut rng = SeededRng::xorshift(1, 0);
        corrupt(Corruption::Flip, &segment, &mut rng).unwrap();
        let flipped = std::fs::read(&segment.path).unwrap();
        let bits: u32 = before.iter().zip(&flipped).map(|(a, b)| (a ^ b).count_ones()).sum();
        assert_eq!(bits, 1);
        corrupt(Corruption::Tail, &segment, &mut rng).unwrap();
        let torn = std::fs::read(&segment.path).unwrap();
        assert!(torn.len() == 100 && torn[99] == 0, "the last byte is zero");
        corrupt(Corruption::Zero, &segment, &mut rng).unwrap();
        assert_eq!(std::fs::read(&segment.path).unwrap(), [0; 100]);
        corrupt(Corruption::Truncate, &segment, &mut rng).unwrap();
        assert!(std::fs::read(&segment.path).unwrap().len() < 100);
        std::fs::remove_dir_all(data).unwrap();
    }
}
