//! A stretch of one partition, as a fetch has returned it.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use millrace_protocol::{BatchHeader, HEADER_LEN, MarkerRecord};
use millrace_types::{Offset, ProducerId, TransactionOutcome};

/// All records that a partition has at some offsets.
#[derive(Debug)]
pub(super) struct RecordRange {
    pub(super) partition: i32,
    /// The offsets. They adjoin those of the partition's previous piece. The batches may reach beyond them.
    pub(super) offsets: Range<Offset>,
    /// The batches; `None` if the offsets have been deleted from the log.
    pub(super) batches: Option<Bytes>,
    /// The first offsets and the producers of the aborted transactions.
    pub(super) aborted: Vec<(Offset, ProducerId)>,
    /// If set, aborted records are marked instead of hidden, and `aborted` is complete only below this offset.
    pub(super) decided: Option<Offset>,
}

/// Returns the complete batches at the start of `bytes`.
pub(super) fn batches(mut bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, &[u8])> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(bytes).ok()?;
        let (batch, rest) = bytes.split_at_checked(header.size())?;
        bytes = rest;
        Some((header, batch))
    })
}

impl RecordRange {
    /// Returns the batches whose records a consumer would see, oldest first. Each has the state of its transaction,
    /// unless that is committed.
    pub(super) fn visible<'a>(&'a self) -> Vec<(BatchHeader, &'a [u8], Option<&'static str>)> {
        let mut aborted = self.aborted.clone();
        aborted.sort_unstable();
        let mut aborted = aborted.into_iter().peekable();
        let mut hidden = BTreeSet::new();
        let visible = |(header, batch): (BatchHeader, &'a [u8])| {
            while let Some((_, producer)) = aborted.next_if(|(first, _)| *first <= header.last_offset()) {
                hidden.insert(producer);
            }
            if header.is_control() {
                let marker = batch.get(HEADER_LEN..).and_then(MarkerRecord::parse);
                if marker.is_some_and(|marker| marker.outcome == TransactionOutcome::Abort) {
                    hidden.remove(&header.producer_id);
                }
                return None;
            }
            let is_aborted = header.is_transactional() && hidden.contains(&header.producer_id);
            let state = match self.decided {
                None if is_aborted => return None,
                Some(_) if is_aborted => Some("aborted"),
                Some(end) if header.is_transactional() && header.base_offset >= end => Some("undecided"),
                _ => None,
            };
            (header.records > 0 && header.last_offset() >= self.offsets.start).then_some((header, batch, state))
        };
        let all = batches(self.batches.as_deref().unwrap_or_default());
        all.take_while(|(header, _)| header.base_offset < self.offsets.end).filter_map(visible).collect()
    }
}
