//! Serves repair requests: reads records for other replicas whose logs are corrupt.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::{Envelope, Message, RepairRequest, RepairResponse, ReplicaKey};
use millrace_storage::IntegrityJob;
use millrace_types::Offset;

use super::IntegrityTasks;
use super::giving_up::WANTS_NEXT;
use crate::event::ReplicaEffect;
use crate::job::DiskJob;
use crate::state::State;

/// The maximum number of replicas whose repair requests are served concurrently.
const MAX_REPAIR_READS: usize = 4;

/// The pending storage-thread reads for the repair requests of other replicas.
#[derive(Debug, Default)]
pub(super) struct RepairReads {
    reading: BTreeMap<u64, (ReplicaKey, RepairResponse)>,
    last_id: u64,
}

impl RepairReads {
    /// Sends the repair response once a storage thread has read its records. The records are left out if tombstones or
    /// markers were removed during the read, since the response could not say which of them it lacks.
    pub(super) fn read(&mut self, id: u64, records: Bytes, state: &State, out: &mut Vec<ReplicaEffect>) {
        let Some((to, response)) = self.reading.remove(&id) else { return };
        let compacted = state.log.compacted();
        let is_steady = compacted.removals == response.compacted.removals && compacted.removals.is_multiple_of(2);
        let is_valid = is_steady && !state.log.is_truncating();
        if (state.lifecycle.is_running() || state.awaits_repair()) && (is_valid || response.token & WANTS_NEXT == 0) {
            respond(to, RepairResponse { compacted, ..response }, if is_valid { records } else { Bytes::new() }, out);
        }
    }

    /// Like [`RepairReads::read`], for a request with [`WANTS_NEXT`]. Without `records`, it gets no response.
    pub(super) fn searched(&mut self, id: u64, records: Option<Bytes>, state: &State, out: &mut Vec<ReplicaEffect>) {
        match records {
            Some(records) => self.read(id, records, state, out),
            None => drop(self.reading.remove(&id)),
        }
    }
}

impl IntegrityTasks {
    /// Handles a request with [`WANTS_NEXT`]. Its sender repeats it, or does not give the records up.
    fn search_for_repair(
        &mut self,
        to: ReplicaKey,
        response: RepairResponse,
        upto: Offset,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) {
        let log = &state.view.log;
        let reads = &mut self.repair_reads;
        if state.log.is_truncating() || reads.reading.len() >= MAX_REPAIR_READS {
            return;
        }
        if !(log.local_start()..log.log_end()).contains(&response.from) {
            return respond(to, response, Bytes::new(), out);
        }
        reads.last_id += 1;
        reads.reading.insert(reads.last_id, (to, response));
        let job = IntegrityJob::next_intact(reads.last_id, log.clone(), response.from..upto.min(log.log_end()));
        out.push(ReplicaEffect::Job(DiskJob::integrity(job)));
    }

    /// Handles another replica's repair request. The response has records only if they are still in this log, and
    /// fewer than `MAX_REPAIR_READS` such reads are in progress.
    pub(crate) fn read_for_repair(
        &mut self,
        envelope: &Envelope,
        request: RepairRequest,
        state: &State,
        out: &mut Vec<ReplicaEffect>,
    ) {
        if envelope.to != state.raft.me().key {
            return;
        }
        let RepairRequest { token, from, upto } = request;
        if self.is_about_to_check(from) {
            // An empty response would say that the records are corrupt.
            return;
        }
        let response = RepairResponse { token, from, compacted: state.log.compacted() };
        if token & WANTS_NEXT != 0 {
            return self.search_for_repair(envelope.from.key, response, upto, state, out);
        }
        let to = envelope.from.key;
        let upto = upto.min(servable_end(&response, upto, state));
        // Compaction may drop deleted records without recording that, so a compacted log does not serve them.
        let first =
            if response.compacted.compared > 0 { state.view.log.local_start() } else { state.view.log.first_kept() };
        let is_held = (first..upto).contains(&from) && !state.log.is_truncating();
        let repair_reads = &mut self.repair_reads;
        if is_held && repair_reads.reading.len() < MAX_REPAIR_READS {
            repair_reads.last_id += 1;
            repair_reads.reading.insert(repair_reads.last_id, (to, response));
            let job = IntegrityJob::read_for_repair(repair_reads.last_id, state.view.log.clone(), from, upto);
            out.push(ReplicaEffect::Job(DiskJob::integrity(job)));
        } else {
            respond(to, response, Bytes::new(), out);
        }
    }
}

/// Returns the offset below which records may be served for a request that ends at `upto`.
///
/// The borrower compares the epochs, so it may get uncommitted records, and needs no leader. The rebuild of a compacted
/// log, whose requests have no end, relies on committed ones.
#[mutation(ReadOnlyCommittedForRepair => state.high_watermark())]
fn servable_end(response: &RepairResponse, upto: Offset, state: &State) -> Offset {
    let is_compacted = upto == Offset::MAX || response.from < response.compacted.compared;
    if is_compacted { state.high_watermark() } else { state.log.stored().log_end() }
}

fn respond(to: ReplicaKey, response: RepairResponse, records: Bytes, out: &mut Vec<ReplicaEffect>) {
    out.push(ReplicaEffect::Send { to, message: Message::RepairResponse(response), records, catch_up: false });
}
