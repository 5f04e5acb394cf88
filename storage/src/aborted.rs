//! The aborted transactions of a segment. A `read_committed` consumer needs them to skip aborted records.
//!
//! A transaction is listed in the segment that holds its abort marker. Its records may lie in earlier segments.

use std::ops::Range;

use millrace_types::{Offset, ProducerId};

/// A transaction that ended with an abort marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record in this partition.
    pub first_offset: Offset,
    /// The offset of the abort marker.
    pub marker_offset: Offset,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Listed {
    transaction: AbortedTransaction,
    /// The lowest first offset of this transaction and all later ones in the list. A search for earlier records can
    /// stop here.
    lowest_first: Offset,
}

/// Aborted transactions in the order of their markers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AbortedList(Vec<Listed>);

impl AbortedList {
    /// Adds a transaction whose marker follows those of all listed ones.
    pub(crate) fn push(&mut self, transaction: AbortedTransaction) {
        let first = transaction.first_offset;
        for earlier in self.0.iter_mut().rev().take_while(|earlier| earlier.lowest_first > first) {
            earlier.lowest_first = first;
        }
        self.0.push(Listed { transaction, lowest_first: first });
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = AbortedTransaction> + '_ {
        self.0.iter().map(|listed| listed.transaction)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the transactions that begin before the end of `offsets` and whose marker is not before its start.
    pub(crate) fn overlapping(&self, offsets: Range<Offset>) -> impl Iterator<Item = AbortedTransaction> + '_ {
        let at = self.0.partition_point(|listed| listed.transaction.marker_offset < offsets.start);
        let candidates = self.0.iter().skip(at).take_while(move |listed| listed.lowest_first < offsets.end);
        candidates.map(|listed| listed.transaction).filter(move |transaction| transaction.first_offset < offsets.end)
    }
}

impl FromIterator<AbortedTransaction> for AbortedList {
    fn from_iter<I: IntoIterator<Item = AbortedTransaction>>(transactions: I) -> Self {
        let mut list = Self::default();
        transactions.into_iter().for_each(|transaction| list.push(transaction));
        list
    }
}
