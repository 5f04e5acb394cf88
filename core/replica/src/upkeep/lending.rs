//! Serves repair requests: reads records for other replicas whose logs are corrupt.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::{Envelope, Message, RepairRequest, RepairResponse, ReplicaKey};
use millrace_storage::UpkeepJob;
use millrace_types::Offset;

use super::Upkeep;
use crate::event::ReplicaEffect;
use crate::job::DiskJob;
use crate::state::State;

/// The maximum number of replicas whose repair requests are served concurrently.
const MAX_LENDING: usize = 4;

/// The pending storage-thread reads for the repair requests of other replicas.
#[derive(Debug, Default)]
pub(super) struct Lending {
    reading: BTreeMap<u64, (ReplicaKey, RepairResponse)>,
    last_id: u64,
}

impl Lending {
    pub(super) fn is_under_way(&self, id: u64) -> bool {
        self.reading.contains_key(&id)
    }

    /// Sends the repair response once a storage thread has read its records. The records are left out if tombstones or
    /// markers were removed during the read, since the response could not say which of them it lacks.
    pub(super) fn read(&mut self, id: u64, records: Bytes, state: &State, out: &mut Vec<ReplicaEffect>) {
        let Some((to, response)) = self.reading.remove(&id) else { return };
        let compacted = state.log.compacted();
        let is_steady = compacted.removals == response.compacted.removals && compacted.removals.is_multiple_of(2);
        let records = if is_steady && !state.log.is_truncating() { records } else { Bytes::new() };
        if state.lifecycle.is_running() || state.awaits_repair() {
            respond(to, RepairResponse { compacted, ..response }, records, out);
        }
    }
}

impl Upkeep {
    /// Handles another replica's repair request. The response has records only if they are still in this log, and
    /// fewer than `MAX_LENDING` such reads are in progress.
    pub(crate) fn lend(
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
        let (to, upto) = (envelope.from.key, upto.min(lendable_end(&response, upto, state)));
        // Compaction may drop deleted records without recording that, so a compacted log does not lend them.
        let first =
            if response.compacted.compared > 0 { state.view.log.local_start() } else { state.view.log.first_kept() };
        let is_held = (first..upto).contains(&from) && !state.log.is_truncating();
        let lending = &mut self.lending;
        if is_held && lending.reading.len() < MAX_LENDING {
            lending.last_id += 1;
            lending.reading.insert(lending.last_id, (to, response));
            let job = UpkeepJob::lend(lending.last_id, state.view.log.clone(), from, upto);
            out.push(ReplicaEffect::Job(DiskJob::upkeep(job)));
        } else {
            respond(to, response, Bytes::new(), out);
        }
    }
}

/// Returns the offset below which records may be lent for a request that ends at `upto`.
///
/// The borrower compares the epochs, so it may get uncommitted records, and needs no leader. The rebuild of a compacted
/// log, whose requests have no end, relies on committed ones.
#[mutation(LendOnlyCommitted => state.high_watermark())]
fn lendable_end(response: &RepairResponse, upto: Offset, state: &State) -> Offset {
    let is_compacted = upto == Offset::MAX || response.from < response.compacted.compared;
    if is_compacted { state.high_watermark() } else { state.log.stored().log_end() }
}

fn respond(to: ReplicaKey, response: RepairResponse, records: Bytes, out: &mut Vec<ReplicaEffect>) {
    out.push(ReplicaEffect::Send { to, message: Message::RepairResponse(response), records, catch_up: false });
}
