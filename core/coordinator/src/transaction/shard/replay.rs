//! Applies the records of the log to a new shard.

use std::sync::Arc;

use millrace_types::{LeaderEpoch, Offset};

use super::TransactionShard;
use crate::record::FormatError;
use crate::transaction::state::TransactionState;
use crate::transaction::{history, record};

impl TransactionShard {
    /// Names the leader epoch in which the next replayed records were written.
    pub const fn replay_epoch(&mut self, epoch: LeaderEpoch) {
        self.replayed_epoch = epoch;
    }

    /// Applies the record at `offset` of the log. Only the last record of a key matters, so the log may be compacted.
    ///
    /// # Errors
    /// When the record is not in Kafka's format. The shard does not change then.
    pub fn replay(&mut self, offset: Offset, key: &[u8], value: Option<&[u8]>) -> Result<(), FormatError> {
        if let Some(key) = history::decode_key(key)? {
            return self.histories.replay(key, value);
        }
        let id = record::decode_key(key)?;
        let stored = value.map(record::decode_value).transpose()?;
        if stored.as_ref().is_some_and(|stored| matches!(stored.state, TransactionState::Prepare(_))) {
            self.replayed_decisions.insert(Arc::clone(&id), (offset, self.replayed_epoch));
        } else {
            self.replayed_decisions.remove(&id);
        }
        self.apply(&id, stored);
        Ok(())
    }
}
