//! The interface between a coordinator and the state machine that it runs.

use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::sync::Arc;

use millrace_coordinator::{CheckpointCursor, Outcome, WriteResult};
use millrace_protocol::Record;
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Now, Offset, ProducerId, TransactionOutcome};

use crate::call::{Answer, Call};

/// The state that one partition of an internal topic stores: consumer groups, or transactions.
///
/// A shard applies each change at once and returns its record. The coordinator holds the replies back until the records
/// are committed, and drops the shard if an append fails.
pub trait Shard: Debug + Sized {
    /// The settings from which each load creates its shard.
    type Config: Debug;
    /// A request from a client or another core.
    type Request: Debug;
    /// The response to a request.
    type Response: Debug;

    /// The name of the internal topic.
    const TOPIC: &'static str;
    /// Whether a call waits until all earlier records are committed, as a reply does.
    const CALLS_AFTER_COMMIT: bool = false;

    /// Creates an empty shard for a load in the leader epoch `epoch`. Each load gets another `seed`.
    fn create(config: &Self::Config, epoch: LeaderEpoch, seed: u64) -> Self;

    /// Returns the response to a request that has failed as a whole.
    fn failed(error: ErrorCode) -> Self::Response;

    /// Whether `request` is a read that must see every write of any coordinator of this partition.
    fn needs_confirmation(_request: &Self::Request) -> bool {
        false
    }

    /// Whether `response` is a refusal after which its receiver gives up, and which newer state might not cause.
    fn is_final_refusal(response: &Self::Response) -> bool;

    /// Whether `request` is a read without which a full disk may get no room. There, the first write after each load
    /// fails, with all replies behind it. So such a read goes first, and the load stands for its confirmation.
    fn makes_room(_request: &Self::Request) -> bool {
        false
    }

    /// Takes over what the log does not store from the previous shard, if this broker has remained the leader.
    fn inherit(&mut self, _previous: &mut Self) {}

    /// Names the leader epoch in which the next replayed records were written.
    fn replay_epoch(&mut self, _epoch: LeaderEpoch) {}

    /// Applies a record of the log.
    ///
    /// # Errors
    /// When the record is unreadable. The coordinator then skips it.
    fn replay(&mut self, record: &Record) -> Result<(), impl Display>;

    /// Applies a record that `producer` has written in a transaction.
    ///
    /// # Errors
    /// As for [`Shard::replay`].
    fn replay_in_transaction(&mut self, _producer: ProducerId, _record: &Record) -> Result<(), impl Display> {
        Err("this topic takes no part in transactions")
    }

    /// Applies a marker of the log, which ends the transaction of `producer`.
    fn replay_marker(&mut self, _producer: ProducerId, _outcome: TransactionOutcome) {}

    /// Starts the shard once the whole log is replayed.
    fn loaded(&mut self, now: Now, out: &mut Outcome<Self::Response>);

    /// Changes the limit of a record's size, key and value together.
    fn set_max_record_bytes(&mut self, bytes: usize);

    /// Sets the milliseconds by which the wall clock may be ahead (rule V10).
    fn set_clock_doubt(&mut self, doubt: i64);

    /// Handles a request. Its reply carries `token`, and may be part of a later outcome.
    fn handle(&mut self, now: Now, token: u64, request: Self::Request, out: &mut Outcome<Self::Response>);

    /// Returns when [`Shard::on_timer`] must be called.
    fn next_deadline(&self) -> Instant;

    /// Handles the deadlines that have passed.
    fn on_timer(&mut self, now: Now, out: &mut Outcome<Self::Response>);

    /// Removes the state that refers to deleted topics.
    fn forget_topics(&mut self, _now: Now, _topics: &BTreeSet<Arc<str>>, _out: &mut Outcome<Self::Response>) {}

    /// Reports that records are committed, the first of them at `base_offset`. `records` has their serial numbers,
    /// which count the shard's records from 0.
    fn on_committed(&mut self, _records: Range<u64>, _base_offset: Offset) {}

    /// Reports the result of the oldest transactional write that had none.
    fn on_written(&mut self, _written: WriteResult, _out: &mut Outcome<Self::Response>) {}

    /// Returns the next call that the shard makes to another core, with the token for [`Shard::on_answer`].
    fn next_call(&mut self) -> Option<(u64, Call)> {
        None
    }

    /// Handles the answer to a call.
    fn on_answer(&mut self, _now: Now, _token: u64, _answer: Answer, _out: &mut Outcome<Self::Response>) {}

    /// Returns the size of the records that a checkpoint would write; `None` if the shard writes no checkpoints.
    fn checkpoint_bytes(&self) -> Option<usize> {
        None
    }

    /// Adds the next piece of a checkpoint to `records`. Returns the cursor of the following piece, if there is one.
    fn checkpoint(
        &self,
        _cursor: &CheckpointCursor,
        _max_bytes: usize,
        _records: &mut Vec<millrace_coordinator::Record>,
    ) -> Option<CheckpointCursor> {
        None
    }
}
