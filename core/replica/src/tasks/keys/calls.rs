//! The calls to a topic with conditional appends: reads by key, and produces (rules C1 to C4).

use millrace_mutation::mutation;
use millrace_protocol::ValidBatches;
use millrace_protocol::conditional::{ABSENT, Condition, KeyedBatch, Query, Refusal};
use millrace_storage::Log;
use millrace_types::{ErrorCode, Instant, Now};

use super::contenders::Contender;
use super::lost_offsets::lost_offsets;
use super::{KeyStore, is_enabled};
use crate::call::{Acks, PartitionAnswer, PartitionOp, ReplyTo};
use crate::requests::{FLUSH_TIMEOUT, Next, answer};
use crate::task::{Context, Task, Verdict};

/// Up to this size, pages may wait although their owner has no room. So a full store can still be read.
const FREE_PAGE_BYTES: u64 = 64 << 10;

impl KeyStore {
    pub(super) fn read(&mut self, from: ReplyTo, query: &Query, cx: &mut Context<'_>) -> Result<Next, ErrorCode> {
        if !is_enabled(cx.state) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if self.held.bytes() > FREE_PAGE_BYTES && self.memory() >= cx.state.memory.most_key_bytes() {
            cx.state.memory.count_key_refusal();
            return Err(ErrorCode::RequestTimedOut);
        }
        match self.keys.read(query, cx.now.instant) {
            Ok(page) => self.answer_when_safe(from, PartitionAnswer::Page(page.encode()), cx),
            Err(refusal) => {
                answer(cx.out, from, PartitionAnswer::Declined(refusal));
                Ok(Next::Nothing)
            }
        }
    }

    /// Passes a produce on if its conditions hold. Otherwise it is refused, or waits for the deletion of a key.
    pub(super) fn check_produce(&mut self, from: ReplyTo, mut op: PartitionOp, cx: &mut Context<'_>) -> Verdict {
        let PartitionOp::Produce { batches, acks, deadline, .. } = &mut op else { return Verdict::Passed(op) };
        let Some(batch) = batches.keyed() else { return Verdict::Passed(op) };
        let state = &*cx.state;
        let log = state.log.stored();
        if (batch.has_conditions() && !is_enabled(state)) || lost_offsets(state).is_some() {
            return Verdict::Refused(ErrorCode::NotLeaderOrFollower);
        }
        if batch.has_conditions() {
            (*acks, *deadline) = committed(*acks, *deadline, cx.now);
        }
        // During a handover, earlier batches may be waiting. The replica puts this one behind them.
        let is_appended_now = state.append_epoch(*acks).is_ok();
        if !is_enabled(state) || !is_appended_now || !is_new(batches, log) {
            return Verdict::Passed(op);
        }
        let Err(refusal) = self.keys.check(batch, log.log_end(), state.memory.most_key_bytes()) else {
            return Verdict::Passed(op);
        };

        if matches!(refusal, Refusal::NoMemory) {
            state.memory.count_key_refusal();
        }
        if let Some(key) = awaited_key(batch, refusal)
            && self.contenders.has_capacity_for(batches.memory())
        {
            // The other half of the request's time is for the commit.
            let now = cx.now.instant;
            let until = now.after(batch.wait().min(deadline.since(now) / 2));
            batches.end_wait();
            self.contenders.push(Contender { from, op, key, until });
            return Verdict::Taken(Next::Nothing);
        }
        self.answer_when_safe(from, PartitionAnswer::Declined(refusal), cx).into()
    }

    fn answer_when_safe(&mut self, to: ReplyTo, answer: PartitionAnswer, cx: &Context<'_>) -> Result<Next, ErrorCode> {
        if self.held.is_full() {
            return Err(ErrorCode::RequestTimedOut);
        }
        Ok(self.held.push(to, answer, cx.state, cx.now.instant))
    }
}

/// Turns acks=1 into acks=all. Another writer could win the same condition under the next leader.
#[mutation(AcknowledgeConditionAlone => (acks, deadline))]
fn committed(acks: Acks, deadline: Instant, now: Now) -> (Acks, Instant) {
    if acks == Acks::Leader { (Acks::All, now.instant.after(FLUSH_TIMEOUT)) } else { (acks, deadline) }
}

/// Whether the log would append the batch. A retry would be refused because of its own records (rule C2).
#[mutation(CheckBeforeDuplicates => true)]
fn is_new(batches: &ValidBatches, log: &Log) -> bool {
    log.is_next_in_sequence(batches)
}

/// The key for whose deletion the batch may wait.
fn awaited_key(batch: &KeyedBatch, refusal: Refusal) -> Option<Box<[u8]>> {
    let Refusal::Unmet(unmet) = refusal else { return None };
    if batch.wait().is_zero() || (unmet.condition, unmet.expected) != (Condition::KeyOffset, ABSENT) {
        return None;
    }
    batch.records(0).nth(usize::try_from(unmet.record).ok()?)?.key.map(Box::from)
}
