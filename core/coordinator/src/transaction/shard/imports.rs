//! Takes in the ids of an adoption's source, and lets them count once a promotion has carried them (adoption E17).
//!
//! An imported transactional id carries our metadata epoch from when it was read at the source. Our coordinator holds
//! it back until the metadata show the next promotion. An *idle* id has no open transaction. After the import, three
//! things can happen:
//!
//! - No promotion follows, or it is refused. Requests for the id then get CONCURRENT_TRANSACTIONS. A new client may
//!   take the name of an idle id, and an open transaction has no timeout.
//! - A promotion carries the id. Our coordinator answers its requests as the source's would. It takes an open
//!   transaction over, and restarts its timeout.
//! - A promotion leaves the id out. The id is deleted, since it may be outdated, and the cut aborts its open
//!   transaction.
//!
//! Further rules for imported transactional ids:
//!
//! - A forced promotion also deletes the ids that earlier promotions have imported, unless a client has used them here.
//!   The producer of such an id may since have begun another transaction at the source. Our coordinator would take its
//!   commit for a repeat of the previous one, and report a false success.
//! - An import normally replaces only ids that were themselves imported. Before a link's first promotion, it also
//!   replaces an idle id of ours whose producer id has since been used at the source, as when applications move back to
//!   this cluster.
//! - Any other id of ours from before a promotion gets a new producer id at its next InitProducerId. Copied batches may
//!   have its old producer id with a higher epoch, which would fence the producer.
//! - After an application was tried out against this cluster, its transactional id can have a different producer id in
//!   each cluster. At the first promotion, the source's state replaces ours if it has a carried transaction, and the id
//!   has been idle here since before that transaction began.
//! - A partition recognizes late markers by their coordinator epoch and `decided.at`, the offset of the coordinator's
//!   decision (T4). These numbers are not comparable between clusters. So the markers that we write for an imported id
//!   have a hash of our cluster id in the 20 high bits of `decided.at`. A partition compares only markers with the same
//!   hash.
//!
//! A producer whose transactional id is unknown here normally gets INVALID_PRODUCER_ID_MAPPING, and treats its
//! transaction as aborted. For a commit that could be false: the source may have committed the transaction, and only
//! its response was lost. So while a link exists, and after any promotion, a commit with an unknown id gets
//! PRODUCER_FENCED. No client concludes from that error that the transaction was aborted, and Flink skips the commit
//! and continues.

use std::sync::Arc;

use millrace_types::{ErrorCode, Now};

use super::TransactionShard;
use super::memory::{id_memory, open_memory};
use crate::transaction::config::Standing;
use crate::transaction::request::{ImportedId, TransactionImport, TransactionRequest};
use crate::transaction::response::{IdImport, TransactionResponse};
use crate::transaction::state::TransactionState::{Ongoing, Prepare};
use crate::transaction::stored::TransactionMetadata;
use crate::transaction::{Out, record};

impl TransactionShard {
    pub(super) fn import(&mut self, now: Now, import: &TransactionImport, out: &mut Out) -> TransactionResponse {
        if import.read < self.last_read {
            return TransactionResponse::Failed(ErrorCode::FencedStateEpoch);
        }
        self.last_read = import.read;
        TransactionResponse::Imported(import.ids.iter().map(|one| self.import_id(now, import, one, out)).collect())
    }

    fn import_id(&mut self, now: Now, import: &TransactionImport, one: &ImportedId, out: &mut Out) -> IdImport {
        let id = &one.id;
        let read = Some(import.read);
        let next = TransactionMetadata { cluster: import.cluster, read, updated: now.wall, ..one.state.stored() };
        self.settle(now, id, out);
        let known = self.entries.get(id);
        let stays = |known: &TransactionMetadata| match known.read {
            Some(_) => known.read > read,
            None => !(import.is_first && has_gone_on(known, &next, one.is_carried)),
        };
        if self.fold_of(id).is_some() || known.is_some_and(stays) {
            return IdImport::Used;
        }
        // A promotion that is refused must not suspend the ids that an earlier one has carried.
        let is_same = |known: &TransactionMetadata| {
            known.read.is_some() && next == (TransactionMetadata { read, updated: now.wall, ..known.clone() })
        };
        let is_carried = one.is_carried && !matches!(next.state, Prepare(_));
        if is_carried && known.is_some_and(is_same) {
            return IdImport::Done;
        }
        let next = Some(next).filter(|next| is_carried && self.has_room_for(id, next));
        let result = if is_carried && next.is_none() { IdImport::NoRoom } else { IdImport::Done };
        if known.is_some() || next.is_some() {
            self.replace(now, id, next, out);
        }
        result
    }

    /// Idle ids leave room for the ids that their applications will take next.
    fn has_room_for(&self, id: &str, next: &TransactionMetadata) -> bool {
        let owner = self.owner(id);
        let pools = &self.config.pools;
        let account = pools.ids.account(&owner);
        let is_modest =
            next.state == Ongoing || (account.held() < account.room() && pools.ids.used() < pools.ids.size() / 2);
        (self.entries.contains_key(id) || (is_modest && id_memory(id, next) <= account.room()))
            && open_memory(next) <= pools.open.account(&owner).room()
            && record::max_size(id, next) <= self.config.max_record_bytes
    }

    /// Deletes an import that is void, and gives a carried transaction its whole timeout. Returns whether the id still
    /// waits for its promotion.
    pub(super) fn settle(&mut self, now: Now, id: &Arc<str>, out: &mut Out) -> bool {
        let Some((stored, read)) = self.entries.get(id).and_then(|one| Some((one, one.read?))) else { return false };
        let promotions = self.config.promotions.as_ref();
        match promotions.map_or(Standing::Void, |all| all.standing(read, stored.producer.id, &stored.partitions)) {
            Standing::Waiting => return true,
            Standing::Void => self.replace(now, id, None, out),
            Standing::Carried if stored.state == Ongoing => {
                let own = TransactionMetadata { read: None, started: now.wall, updated: now.wall, ..stored.clone() };
                self.replace(now, id, Some(own), out);
            }
            Standing::Carried => {}
        }
        false
    }

    /// Whether `request` needs an id that still belongs to the source. A new client may take an idle one's name.
    pub(super) fn awaits_promotion(&mut self, now: Now, request: &TransactionRequest, out: &mut Out) -> bool {
        let (id, is_new) = match request {
            TransactionRequest::Init(init) => (&init.id, init.current.is_none()),
            TransactionRequest::Add(add) | TransactionRequest::Verify(add) | TransactionRequest::Continue(add, _) => {
                (&add.id, false)
            }
            TransactionRequest::End(end) => (&end.id, false),
            _ => return false,
        };
        let is_waiting = self.settle(now, id, out);
        if is_waiting && is_new && self.entries.get(id).is_some_and(|stored| stored.state != Ongoing) {
            self.replace(now, id, None, out);
            return false;
        }
        is_waiting
    }

    /// Whether the producer id may have moved to another cluster, whose higher epochs are in copied batches here.
    pub(super) fn may_be_overtaken(&self, stored: &TransactionMetadata) -> bool {
        stored.read.is_none() && self.config.promotions.as_ref().is_some_and(|all| all.has_copied_since(stored.updated))
    }
}

/// Whether the producer has left this cluster for the source, as it does before a failback or after a rehearsal.
fn has_gone_on(ours: &TransactionMetadata, theirs: &TransactionMetadata, is_carried: bool) -> bool {
    let is_later = theirs.started > ours.updated;
    let has_left = if ours.producer.id == theirs.producer.id {
        is_later || theirs.producer.epoch > ours.producer.epoch
    } else {
        // Two applications may share the name. Only a carried transaction shows that the source's one is moving here.
        is_later && is_carried && theirs.state == Ongoing
    };
    has_left && ours.partitions.is_empty()
}
