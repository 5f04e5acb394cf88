//! Builds small logs for the tests of the checkers.

use bytes::Bytes;
use millrace_types::{Offset, Producer, TransactionOutcome};

use super::{Batch, Kind, Ledger, Record};

/// Builds one batch for each word of `text`.
///
/// `a=1` writes a key, and `a=` deletes it. `7:a=1` writes it in a transaction of producer 7, which `7:commit` or
/// `7:abort` ends. `_` is a batch that compaction has emptied. Each record has its offset as its id.
pub(crate) fn batches(text: &str) -> Vec<Batch> {
    text.split(' ').zip(0..).map(|(word, offset)| batch(word, offset)).collect()
}

/// Builds the ledger of the [`batches`] in `text`.
pub(crate) fn ledger(text: &str) -> Ledger {
    let mut ledger = Ledger::default();
    for batch in batches(text) {
        ledger.append(batch, 0);
    }
    ledger
}

fn batch(word: &str, offset: Offset) -> Batch {
    let (id, rest) = word.split_once(':').map_or((-1, word), |(id, rest)| (id.parse().unwrap(), rest));
    let kind = match rest {
        "commit" => Kind::Marker(TransactionOutcome::Commit),
        "abort" => Kind::Marker(TransactionOutcome::Abort),
        _ if id >= 0 => Kind::Transactional,
        _ => Kind::Plain,
    };
    let bytes = |text: &str| (!text.is_empty()).then(|| Bytes::from(text.to_owned()));
    let record =
        |(key, value)| Record { offset, key: bytes(key), value: bytes(value), id: Some(offset.cast_unsigned()) };
    let records = rest.split_once('=').map(record).into_iter().collect();
    let offsets = offset..offset + 1;
    let producer = Producer { id, epoch: 0 };
    Batch {
        offsets,
        producer,
        sequence: -1,
        kind,
        coordinator_epoch: None,
        newest: offset,
        records,
        timestamps: vec![offset],
        headers: vec![Vec::new()],
        epoch: 0,
        size: 1,
    }
}
