//! The queue of writes to the metadata journal.

use std::collections::VecDeque;

use millrace_types::BrokerId;

use super::message::Message;
use crate::ballot::{AcceptorState, Ballot};
use crate::entry::Entry;
use crate::image::Image;

/// Records that become durable together.
#[derive(Debug, Default)]
pub(super) struct Write {
    pub(super) records: Vec<Vec<u8>>,
    /// A snapshot from another broker, which replaces the journal's whole content.
    pub(super) replace: Option<Vec<Vec<u8>>>,
    pub(super) entries: Vec<Entry>,
    /// The image after the last entry of this write.
    pub(super) image: Option<Image>,
    /// The acceptor's Paxos state after this write. `None` if the write leaves it unchanged, `Some(None)` if the write
    /// clears it.
    pub(super) cell: Option<Option<AcceptorState>>,
    /// Messages to send once this write is durable.
    pub(super) messages: Vec<(BrokerId, Message)>,
}

/// Tracks the queued and in-progress writes to the metadata journal.
#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) token: u64,
    pub(super) in_progress: Option<Write>,
    pub(super) pending: VecDeque<Write>,
    /// The acceptor's promised and accepted ballots, as last written durably.
    pub(super) cell: Option<AcceptorState>,
    /// The count and total size in bytes of the records since the last snapshot.
    pub(super) unsnapshotted: (usize, usize),
}

impl Journal {
    pub(super) fn new(cell: Option<AcceptorState>, unsnapshotted: (usize, usize)) -> Self {
        Self { cell, unsnapshotted, ..Self::default() }
    }

    /// Returns the queued write to which new records are added. Starts a new write if none is queued, or if the last
    /// one installs a snapshot from another broker.
    fn last(&mut self) -> &mut Write {
        if self.pending.back().is_none_or(|write| write.replace.is_some()) {
            self.pending.push_back(Write::default());
        }
        let last = self.pending.len() - 1;
        &mut self.pending[last]
    }

    /// Whether this broker has durably accepted an entry in this slot and ballot.
    pub(super) fn has_accepted(&self, slot: u64, ballot: Ballot) -> bool {
        let accepted = self.cell.as_ref().filter(|cell| cell.slot == slot).and_then(|cell| cell.accepted.as_ref());
        accepted.is_some_and(|(known, _)| *known == ballot)
    }

    pub(super) fn add_cell(&mut self, record: Vec<u8>, cell: AcceptorState) {
        let write = self.last();
        write.records.push(record);
        write.cell = Some(Some(cell));
    }

    pub(super) fn add_entry(&mut self, record: Vec<u8>, entry: Entry, after: &Image) {
        let write = self.last();
        write.records.push(record);
        write.entries.push(entry);
        write.image = Some(after.clone());
        write.cell = Some(None);
    }

    /// Replaces the journal's content by a snapshot from another broker.
    pub(super) fn replace(&mut self, snapshot: Vec<Vec<u8>>, image: &Image) {
        self.pending.push_back(Write {
            replace: Some(snapshot),
            image: Some(image.clone()),
            cell: Some(None),
            ..Write::default()
        });
    }
}
