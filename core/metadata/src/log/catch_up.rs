//! Catches up with a broker that is ahead, by fetching entries or a snapshot from it (M12).

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::BrokerId;
use millrace_types::field::{BigEndian, Reader};

use crate::ballot::Value;
use crate::identity::Proposer;
use crate::image::Image;
use crate::record::{Replay, snapshot_records};

use super::core::Log;
use super::message::Message;
use super::round::Stage;
use super::tail::Tail;

/// The largest snapshot that is accepted, in bytes.
const MAX_SNAPSHOT_BYTES: u64 = 512 * 1024 * 1024;

impl Log {
    /// Fetches the missing entries from the broker that is furthest ahead.
    pub(super) fn catch_up(&mut self) {
        if self.catch_up.asked.is_some() || self.now < self.full_until {
            return;
        }
        let Some(peer) = self.sessions.ahead_of(self.head.epoch()) else { return };
        self.catch_up.asked = Some((peer, self.now.after(self.settings.fetch_timeout)));
        let snapshot = self.catch_up.assembly.as_ref().map(|(epoch, bytes)| (*epoch, bytes.len() as u64));
        self.send(peer, Message::Fetch { after: self.head.epoch(), snapshot });
    }

    /// Handles a fetch timeout. The peer is not asked again until it next reports its epoch.
    pub(super) fn on_fetch_timeout(&mut self) {
        if let Some((peer, _)) = self.catch_up.asked.take() {
            let head = self.head.epoch();
            if let Some(session) = self.sessions.get_mut(peer) {
                session.reaches = session.reaches.min(head);
            }
        }
    }

    pub(super) fn on_fetch_answered(&mut self, from: Proposer) {
        if self.catch_up.asked.is_some_and(|(peer, _)| peer == from.broker) {
            self.catch_up.asked = None;
        }
    }

    pub(super) fn on_fetch(&mut self, from: Proposer, after: u64, snapshot: Option<(u64, u64)>) {
        match (snapshot, &self.catch_up.served) {
            (Some((epoch, offset)), Some((served, _))) if epoch == *served => self.serve_part(from.broker, offset),
            _ => self.serve(from.broker, after),
        }
    }

    /// Sends broker `to` the entries after epoch `after`, or the first part of a snapshot if those entries are no
    /// longer in memory. If there are no such entries yet, sends this broker's status.
    pub(super) fn serve(&mut self, to: BrokerId, after: u64) {
        let head = self.head.epoch();
        if after >= head {
            self.send(to, Message::Status { applied: self.durable.epoch(), hash: self.durable.hash() });
            return;
        }
        if self.serve_entries(to, after) || after >= self.durable.epoch() {
            return;
        }
        if self.catch_up.served.as_ref().is_none_or(|(epoch, _)| *epoch <= after) || self.is_served_outdated() {
            let Some(bytes) = snapshot_bytes(&self.durable) else { return };
            self.catch_up.served = Some((self.durable.epoch(), bytes));
        }
        self.serve_part(to, 0);
    }

    /// Sends broker `to` the entries after epoch `after`. Returns `false` if they are no longer in memory.
    fn serve_entries(&mut self, to: BrokerId, after: u64) -> bool {
        let entries = self.tail.after(after, self.head.epoch(), self.settings.message_bytes);
        let Some((values, hash)) = entries else { return false };
        let last = after + values.len() as u64;
        let message = Message::Chosen { first: after + 1, values, hash };
        if self.may_share(last) {
            self.send(to, message);
        } else {
            self.send_when_durable(to, message);
        }
        true
    }

    /// Sends a lagging acceptor its missing entries, then repeats the current round's request. Does nothing if the
    /// acceptor needs a snapshot, which it fetches on its own.
    ///
    /// An acceptor that waits for a snapshot would answer a repeated request with another `Behind`. The two brokers
    /// would then exchange these messages in a tight loop.
    pub(super) fn on_acceptor_behind(&mut self, from: Proposer, applied: u64) {
        if applied < self.head.epoch() && self.serve_entries(from.broker, applied) {
            self.ask(from.broker);
        }
    }

    /// Whether the entry of `epoch` is durable here, and so may be sent to other brokers.
    ///
    /// If this broker is the only acceptor, a crash can still undo an entry that is not durable (M12).
    #[mutation(ShareBeforeDurable => true)]
    fn may_share(&self, epoch: u64) -> bool {
        epoch <= self.durable.epoch()
    }

    /// Whether the snapshot cached for other brokers is too old: the entries after it are no longer in memory, so a
    /// broker that loaded it could not catch up from there.
    fn is_served_outdated(&self) -> bool {
        let epoch = self.catch_up.served.as_ref().map_or(0, |(epoch, _)| *epoch);
        epoch < self.durable.epoch() && self.tail.hash(epoch + 1).is_none()
    }

    fn serve_part(&mut self, to: BrokerId, offset: u64) {
        let Some((epoch, bytes)) = &self.catch_up.served else { return };
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        let end = from.saturating_add(self.settings.message_bytes).min(bytes.len());
        let part = Value::from(&bytes[from..end]);
        let message = Message::Snapshot { epoch: *epoch, total: bytes.len() as u64, offset: from as u64, bytes: part };
        self.send(to, message);
    }

    /// Adds a part to the snapshot that is being fetched, and installs the snapshot when it is complete.
    pub(super) fn on_snapshot_part(&mut self, from: Proposer, epoch: u64, total: u64, offset: u64, part: &[u8]) {
        if self.catch_up.asked.is_none_or(|(peer, _)| peer != from.broker) {
            return;
        }
        self.on_fetch_answered(from);
        if epoch <= self.head.epoch() || total > MAX_SNAPSHOT_BYTES {
            self.catch_up.assembly = None;
            return;
        }
        let begun = self.catch_up.assembly.take().filter(|(known, _)| *known == epoch);
        let mut bytes = begun.map_or_else(Vec::new, |(_, bytes)| bytes);
        if bytes.len() as u64 != offset || offset + part.len() as u64 > total {
            self.catch_up.assembly = (!bytes.is_empty()).then_some((epoch, bytes));
            return;
        }
        bytes.extend_from_slice(part);
        if (bytes.len() as u64) < total {
            self.note_reach(from, epoch);
            self.catch_up.assembly = Some((epoch, bytes));
        } else if let Some((image, records)) = self.read_snapshot(epoch, &bytes) {
            self.install(image, records);
        } else {
            // The complete snapshot cannot be read. Mark the fetch as pending, so that the next attempt waits for the
            // fetch timeout.
            self.catch_up.asked = Some((from.broker, self.now.after(self.settings.fetch_timeout)));
        }
    }

    fn read_snapshot(&self, epoch: u64, bytes: &[u8]) -> Option<(Image, Vec<Vec<u8>>)> {
        let mut replay = Replay::new(self.head.local().clone());
        let mut records = Vec::new();
        let mut from = Reader::<BigEndian>::new(bytes);
        while !from.rest().is_empty() {
            let record = from.bytes("record").ok()?;
            replay.feed(record).ok()?;
            records.push(record.to_vec());
        }
        let image = replay.finish().ok()?;
        let whole = image.epoch() == epoch && image.cluster_id() == self.cluster_id;
        whole.then_some((image, records))
    }

    /// Replaces this broker's image and journal with a fetched or forced snapshot.
    pub(super) fn install(&mut self, image: Image, records: Vec<Vec<u8>>) {
        if image.generation() > self.head.generation() {
            self.leave_generation();
        }
        let epoch = image.epoch();
        self.journal.replace(records, &image);
        self.tail = Tail::starting_after(epoch);
        self.head = image;
        self.cell = None;
        let chosen = self.head.proposal();
        if self.batch.as_ref().is_some_and(|batch| batch.sent && batch.slot < epoch) {
            // The snapshot skips over the slot of this broker's proposal, so it is unknown whether the proposal was
            // chosen.
            self.abandon_batch();
            self.round.stage = Stage::Idle;
        }
        self.finish_slot(chosen);
    }
}

/// Encodes a snapshot of `image` as a sequence of length-prefixed records.
fn snapshot_bytes(image: &Image) -> Option<Arc<[u8]>> {
    let mut bytes = Vec::new();
    for record in snapshot_records(image).ok()? {
        bytes.extend_from_slice(&u32::try_from(record.len()).ok()?.to_be_bytes());
        bytes.extend_from_slice(&record);
    }
    Some(bytes.into())
}
