//! The way of a fetch response through a follower: its records wait in `fetching.rs` while the consensus checks the
//! response, and the consensus then says how many of them to append.

use std::time::Duration;

use bytes::Bytes;
use millrace_raft::{Envelope, Event, Message};
use millrace_types::{Now, Offset};

use super::Replica;
use crate::event::ReplicaEffect;

/// The time after which a copy that waits for the store fetches again.
const STORE_PAUSE: Duration = Duration::from_secs(1);

impl Replica {
    /// Passes a message to the consensus. A fetch response waits or is dropped if its records cannot be appended now.
    pub(super) fn receive_for_consensus(
        &mut self,
        now: Now,
        mut envelope: Envelope,
        records: Bytes,
        out: &mut Vec<ReplicaEffect>,
    ) {
        debug_assert!(self.state.lifecycle.is_running() && !self.state.lifecycle.is_retired());
        if let Message::FetchResponse(response) = &mut envelope.message {
            self.reservation.note_response(response, &self.state);
            if !self.fetching.accept(response, &records, &mut self.state, out) {
                self.fetching.hold(envelope, records);
                return;
            }
        }
        self.deliver(now, Event::Receive(envelope), out);
        self.fetching.drop_records();
    }

    /// Appends the fetched records below `upto`, and returns the outcome for the consensus.
    pub(super) fn append_fetched(&mut self, now: Now, upto: Offset, out: &mut Vec<ReplicaEffect>) -> Event {
        if !self.reservation.admits(now, self.fetching.bytes(), &self.state) {
            return Event::AppendRefused;
        }
        let is_small = self.fetching.is_small();
        let before = self.state.log.stored().log_end();
        let appended = self.fetching.append(now, upto, &mut self.state.log);
        self.state.log.allocate_ahead(out);
        let end = self.state.log.stored().log_end();
        if let Err(failed) = appended {
            self.give_up(failed, out);
        }
        self.report_prefix(now, out);
        if end <= before {
            Event::AppendRefused
        } else if is_small {
            Event::AppendedLittle { end }
        } else {
            Event::Appended { end }
        }
    }

    /// Whether a copy must not skip to the tail yet, because its broker has not found the cluster's store. The move
    /// would end, and remove a replica that can read all records. A voter goes on, since acknowledgements depend on it
    /// (rule B8).
    pub(super) fn waits_for_store(&mut self, now: Now) -> bool {
        let votes = self.state.raft.configuration().is_data_voter(self.state.raft.me().key);
        if votes || self.state.store.is_verified() {
            return false;
        }
        let Some(cause) = self.state.store.doubt() else { return false };
        tracing::warn!(partition = %self.state.partition(), cause, "the copy of a tiered partition waits for the store");
        self.fetching.pause_until(now.instant.after(STORE_PAUSE));
        true
    }

    /// Goes on fetching if the follower has waited for WAL writes, and these are now durable.
    pub(super) fn refetch_if_written(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if !self.fetching.end_wait_for_writes(&self.state.log) {
            return;
        }
        match self.fetching.take_held() {
            Some((envelope, records)) => self.receive(now, envelope, records, out),
            None => self.deliver_running(now, Event::Refetch, out),
        }
    }
}
