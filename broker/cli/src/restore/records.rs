//! Prints the records of a file in `set-aside/`, or of a segment, in the form of `millrace consume --json`.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_client::{ConsumerRecord, Header};
use millrace_node::journals::preview;
use millrace_protocol::{BatchHeader, HEADER_LEN, MarkerRecord, RecordIter};
use millrace_storage::{Disk, JOURNAL_DIR, METADATA_DIR, RealDisk, SetAside, parse_partition_dir};
use millrace_types::{Offset, ProducerId, TransactionOutcome};

use crate::complain;
use crate::consume::format::json_line;
use crate::error::CliError;
use crate::exit_code::EXIT_REFUSED;

/// The transaction markers of each producer, in the order of their offsets.
type Markers = BTreeMap<ProducerId, VecDeque<(Offset, TransactionOutcome)>>;

/// Prints the records that a consumer with `read_committed` would get, and with `undecided` those of open transactions.
///
/// # Errors
/// The file cannot be read or is corrupt; the records before the corruption are printed. Or its records could replace
/// newer values, and `may_overwrite` is not set.
pub(super) fn print(path: &Path, undecided: bool, may_overwrite: bool) -> Result<(), CliError> {
    let failed = |why: String| CliError::new(format!("{}: {why}", path.display()));
    let name = path.file_name().and_then(|name| SetAside::parse(name.to_str()?)).or_else(|| as_segment(path));
    let name = name.ok_or_else(|| {
        failed("is neither a segment nor named as the files that `millrace restore list` shows".to_owned())
    })?;
    let mut markers = Markers::new();
    let mut has_keys = false;
    let is_guarded = !may_overwrite && may_be_compacted(path, name);
    // The second pass reports a corrupt batch.
    let _corrupt = each_batch(path, |header, batch| {
        let marker = batch.get(HEADER_LEN..).filter(|_| header.is_control()).and_then(MarkerRecord::parse);
        if let Some(marker) = marker {
            markers.entry(header.producer_id).or_default().push_back((header.base_offset, marker.outcome));
        }
        if is_guarded && !has_keys && !header.is_control() {
            has_keys = RecordIter::new(batch).is_ok_and(|all| all.map_while(Result::ok).any(|one| one.key.is_some()));
        }
        Ok(())
    });
    if has_keys {
        let text = "the topic is compacted or unknown, so producing these records would replace newer values of their \
                    keys. Print them with --accept-overwrite, and leave out the keys that were written since";
        return Err(CliError::with_code(EXIT_REFUSED, format!("{}: {text}", path.display())));
    }
    let mut out = BufWriter::new(std::io::stdout().lock());
    let mut left_out = 0_i64;
    let printed = each_batch(path, |header, batch| match outcome(header, &mut markers) {
        _ if header.is_control() => Ok(()),
        Some(TransactionOutcome::Abort) => Ok(()),
        None if !undecided => {
            left_out += i64::from(header.records);
            Ok(())
        }
        _ => print_batch(batch, name, &mut out),
    });
    out.flush()?;
    if left_out > 0 {
        complain(&format!("{left_out} records of undecided transactions are left out; --undecided prints them"));
    }
    if as_segment(path).is_some() && has_journal(path) {
        complain(
            "the broker has not stopped cleanly, so the segment's last records may be only in the shared \
             journal; a start writes them back",
        );
    }
    printed.map_err(failed)
}

/// Whether the data directory around `path` has files of the shared journal, which a clean stop removes.
fn has_journal(path: &Path) -> bool {
    let has_files = |dir: &Path| dir.join(JOURNAL_DIR).read_dir().is_ok_and(|mut files| files.next().is_some());
    path.canonicalize().is_ok_and(|path| path.ancestors().skip(2).take(2).any(has_files))
}

/// Whether the metadata of the data directory around `path` fail to show that the topic keeps all its records.
fn may_be_compacted(path: &Path, name: SetAside) -> bool {
    let is_compacted = || {
        let path = path.canonicalize().ok()?;
        let root = path.ancestors().skip(2).take(2).find(|dir| dir.join(METADATA_DIR).is_dir())?;
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open_read_only(root).ok()?);
        Some(preview(&disk)?.topic_by_id(name.partition.topic)?.settings.compact)
    };
    is_compacted().unwrap_or(true)
}

/// Describes a segment in the folder of its partition as if all its records were set aside.
fn as_segment(path: &Path) -> Option<SetAside> {
    let from = path.file_name()?.to_str()?.strip_suffix(".log")?.parse().ok()?;
    let partition = parse_partition_dir(path.canonicalize().ok()?.parent()?.file_name()?.to_str()?)?;
    Some(SetAside { partition, from, to: Offset::MAX, epoch: 0 })
}

/// The outcome of a batch; `None` if its transaction has no marker in the file. Call it in the order of the offsets.
fn outcome(header: &BatchHeader, markers: &mut Markers) -> Option<TransactionOutcome> {
    if !header.is_transactional() {
        return Some(TransactionOutcome::Commit);
    }
    let markers = markers.get_mut(&header.producer_id)?;
    while markers.front()?.0 < header.base_offset {
        markers.pop_front();
    }
    Some(markers.front()?.1)
}

fn each_batch(path: &Path, mut take: impl FnMut(&BatchHeader, &Bytes) -> Result<(), String>) -> Result<(), String> {
    let text = |error: std::io::Error| error.to_string();
    let mut file = BufReader::new(File::open(path).map_err(text)?);
    let mut position = 0;
    while !file.fill_buf().map_err(text)?.is_empty() {
        let corrupt =
            || format!("the batch at byte {position} is corrupt; `millrace repair DIR` keeps the intact ones");
        let mut batch = Vec::new();
        file.by_ref().take(HEADER_LEN as u64).read_to_end(&mut batch).map_err(text)?;
        // The space that a segment has allocated ahead holds zeros.
        if batch.iter().all(|byte| *byte == 0) && file.by_ref().bytes().all(|byte| byte.is_ok_and(|byte| byte == 0)) {
            break;
        }
        let header = BatchHeader::parse(&batch).map_err(|_| corrupt())?;
        file.by_ref().take(header.size().saturating_sub(HEADER_LEN) as u64).read_to_end(&mut batch).map_err(text)?;
        if batch.len() != header.size() || !header.is_checksum_valid(&batch) {
            return Err(corrupt());
        }
        position += batch.len();
        take(&header, &batch.into())?;
    }
    Ok(())
}

fn print_batch(batch: &Bytes, name: SetAside, out: &mut impl Write) -> Result<(), String> {
    let topic: Arc<str> = name.partition.topic.to_string().into();
    let mut records = RecordIter::new(batch).map_err(|error| error.to_string())?;
    while let Some(record) = records.read_next(|header, record, _| {
        let header_of = |(key, value): (Option<&[u8]>, Option<&[u8]>)| Header {
            key: String::from_utf8_lossy(key.unwrap_or_default()).into(),
            value: value.map(Bytes::copy_from_slice),
        };
        Ok(ConsumerRecord {
            topic: Arc::clone(&topic),
            partition: name.partition.partition,
            offset: header.offset_of(record),
            leader_epoch: header.leader_epoch,
            timestamp: header.timestamp_of(record),
            key: record.key.map(Bytes::copy_from_slice),
            value: record.value.map(Bytes::copy_from_slice),
            headers: record.headers()?.map(|fields| fields.map(header_of)).collect::<Result<_, _>>()?,
        })
    }) {
        let mut record = record.map_err(|error| error.to_string())?;
        record.headers.retain(|header| !millrace_protocol::conditional::is_condition(header.key.as_bytes()));
        if record.offset >= name.from {
            writeln!(out, "{}", json_line(&record)).map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_outcome_of_the_next_marker_of_its_producer() {
        use TransactionOutcome::{Abort, Commit};
        let mut bytes = [0; HEADER_LEN];
        // The length, the format, and the attribute of a transaction.
        bytes[11] = 49;
        bytes[16] = 2;
        bytes[22] = 0x10;
        let transactional = BatchHeader::parse(&bytes).expect("a header");
        let mut markers = Markers::from([(7, VecDeque::from([(5, Abort), (9, Commit)]))]);
        let mut of = |producer_id, base_offset, attributes| {
            outcome(&BatchHeader { producer_id, base_offset, attributes, ..transactional }, &mut markers)
        };
        let found = [(7, 2), (8, 3), (7, 6), (7, 10)].map(|(producer, at)| of(producer, at, transactional.attributes));
        assert_eq!(found, [Some(Abort), None, Some(Commit), None]);
        assert_eq!(of(7, 11, 0), Some(Commit));
    }
}
