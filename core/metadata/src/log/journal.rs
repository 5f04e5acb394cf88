//! Batches journal writes, and holds back messages and images until their write is durable. Only one write is in
//! progress at a time; new records accumulate for the next one.

use millrace_mutation::mutation;
use millrace_types::BrokerId;

use crate::entry::Entry;
use crate::image::Image;
use crate::record::{cell_record, snapshot_records};

use super::core::Log;
use super::event::{Effect, HaltReason};
use super::message::Message;
use super::request::{storage_failed, timed_out};

impl Log {
    /// Queues a journal record with the acceptor's current promised and accepted ballots.
    pub(super) fn write_cell(&mut self) {
        let Some(cell) = self.cell.clone() else { return };
        match cell_record(&cell) {
            Ok(record) => self.journal.add_cell(record, cell),
            Err(error) => self.halt(HaltReason::Entry { epoch: cell.slot, reason: error.to_string() }),
        }
    }

    /// Queues the journal record of a decided entry. `after` is the image with the entry applied.
    ///
    /// The slot's promised and accepted ballots must survive until the entry is durable. So no separate record clears
    /// them (M6).
    #[mutation(ForgetCellEarly => {
        self.cell = self.cell.take().map(|cell| crate::ballot::AcceptorState { promised: None, accepted: None, ..cell });
        self.write_cell();
        self.journal.add_entry(record, entry, after)
    })]
    pub(super) fn write_entry(&mut self, record: Vec<u8>, entry: Entry, after: &Image) {
        self.journal.add_entry(record, entry, after);
    }

    /// Sends a message once all journal writes queued so far are durable.
    pub(super) fn send_when_durable(&mut self, to: BrokerId, message: Message) {
        let write = self.journal.pending.back_mut().or(self.journal.in_progress.as_mut());
        match write {
            Some(write) => write.messages.push((to, message)),
            None => self.send(to, message),
        }
    }

    /// Hands the next write to the host, unless one is in progress.
    pub(super) fn start_write(&mut self) {
        if self.journal.in_progress.is_some() || self.halted.is_some() {
            return;
        }
        let Some(mut write) = self.journal.pending.pop_front() else { return };
        self.journal.token += 1;
        let token = self.journal.token;
        if let Some(snapshot) = write.replace.take() {
            self.journal.unsnapshotted = (0, 0);
            self.out.push(Effect::Replace { token, snapshot });
        } else {
            let records = std::mem::take(&mut write.records);
            let bytes: usize = records.iter().map(Vec::len).sum();
            let size = (self.journal.unsnapshotted.0 + records.len(), self.journal.unsnapshotted.1 + bytes);
            let due = size.0 >= self.settings.snapshot_entries || size.1 >= self.settings.snapshot_bytes;
            let snapshot = if due && self.journal.pending.is_empty() { self.snapshot() } else { None };
            self.journal.unsnapshotted = if snapshot.is_some() { (0, 0) } else { size };
            self.out.push(Effect::Persist { token, records, snapshot });
        }
        self.journal.in_progress = Some(write);
        self.pace.writing_since = Some(self.now);
    }

    /// Builds a snapshot of the image and the acceptor's ballots, covering all writes so far.
    fn snapshot(&self) -> Option<Vec<Vec<u8>>> {
        let mut records = snapshot_records(&self.head).ok()?;
        if let Some(cell) = &self.cell {
            records.push(cell_record(cell).ok()?);
        }
        Some(records)
    }

    pub(super) fn on_persisted(&mut self, token: u64) {
        if token != self.journal.token {
            return;
        }
        let Some(write) = self.journal.in_progress.take() else { return };
        let began = self.pace.writing_since.take();
        self.pace.note(began, self.now);
        if let Some(cell) = write.cell {
            self.journal.cell = cell;
        }
        let advanced = write.image.is_some();
        if let Some(image) = write.image {
            self.durable = image.clone();
            let entries = write.entries;
            let replaced = entries.is_empty();
            self.out.push(if replaced { Effect::Replaced { image } } else { Effect::Applied { image, entries } });
        }
        for (to, message) in write.messages {
            self.send(to, message);
        }
        if advanced {
            self.send_due_answers();
            self.broadcast_status();
        }
    }

    /// Rolls back to the durable state after a write failed on a full disk. This is safe because no message that
    /// depends on the write has been sent.
    pub(super) fn on_refused(&mut self, token: u64) {
        if token != self.journal.token || self.journal.in_progress.take().is_none() {
            return;
        }
        self.journal.pending.clear();
        self.pace.writing_since = None;
        // If this broker is the only acceptor, the write was the decision, so the commands have definitely failed. With
        // several acceptors, the entry stays chosen and this broker will fetch it again. Then report a timeout, which
        // tells the client that the outcome is unknown.
        let failure = if self.is_sole() { storage_failed() } else { timed_out() };
        self.head = self.durable.clone();
        self.tail.truncate(self.durable.epoch());
        self.cell.clone_from(&self.journal.cell);
        self.full_until = self.now.after(self.settings.register_retry);
        self.fail_pending_answers(&failure);
    }

    /// Whether some applied entries are not durable yet.
    pub(super) fn is_writing_entries(&self) -> bool {
        self.head.epoch() != self.durable.epoch()
    }
}
