//! Dispatches the requests about share groups (KIP-932), and keeps their ids apart from those of other groups.

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Now, TopicPartition};

use super::GroupShard;
use crate::outcome::Outcome;
use crate::request::share::ShareRequest;
use crate::response::share::ShareResponse;
use crate::response::{GroupResponse, Refusal};
use crate::share::{DeadLetterCall, Env, QueueStats, ShareGroups, check_heartbeat};

impl GroupShard {
    /// The number of share groups.
    #[must_use]
    pub fn share_groups(&self) -> usize {
        self.shares.len()
    }

    /// Statistics about the queues.
    #[must_use]
    pub const fn queue_stats(&self) -> QueueStats {
        self.shares.queue_stats()
    }

    /// Returns the next call about dead letters, with its token and the partition whose leader gets it. The host makes
    /// the call once all records so far are committed, and reports its end to [`GroupShard::on_dead_letter_answer`].
    pub fn next_dead_letter_call(&mut self) -> Option<(u64, TopicPartition, DeadLetterCall)> {
        self.shares.next_dead_letter_call()
    }

    /// Handles the answer to a call about dead letters. A success without data is empty.
    pub fn on_dead_letter_answer(&mut self, now: Now, token: u64, answer: Result<Bytes, ErrorCode>, out: &mut Outcome) {
        self.with_shares(now, out, |shares, env| shares.on_dead_letter_answer(token, answer, env));
    }

    pub(super) fn with_shares<R>(
        &mut self,
        now: Now,
        out: &mut Outcome,
        act: impl FnOnce(&mut ShareGroups, &mut Env<'_>) -> R,
    ) -> R {
        act(&mut self.shares, &mut Env { now, config: &self.config, catalog: &*self.catalog, is_import: false, out })
    }

    /// Whether `id` belongs to a share group, so that no other kind of group may use it (share groups D6). Listing,
    /// describing and deleting a group would otherwise be ambiguous.
    #[mutation(TwoGroupsWithOneId => false)]
    pub(super) fn is_share_group(&self, id: &str) -> bool {
        self.shares.contains(id)
    }

    /// Whether consumers may not use `id`. A queue keeps its id before its first worker and after the deletion of its
    /// group, since a single commit would lock all workers out.
    pub(super) fn refuses_consumers(&self, id: &str) -> bool {
        self.is_share_group(id) || (!self.groups.contains_key(id) && self.catalog.protects_jobs(id))
    }

    /// Checks that `id` may name a share group.
    fn check_share_id(&self, id: &str) -> Result<(), Refusal> {
        if self.groups.contains_key(id) {
            return Err(Refusal::new(ErrorCode::GroupIdNotFound, &format!("Group {id} is not a share group.")));
        }
        Ok(())
    }

    pub(super) fn handle_share(&mut self, now: Now, token: u64, request: ShareRequest, out: &mut Outcome) {
        let check_named = |id: &str| match id {
            "" => Err(ErrorCode::InvalidGroupId.into()),
            id => self.check_share_id(id),
        };
        let response = match request {
            ShareRequest::Call(id, call) => {
                return self.with_shares(now, out, |shares, env| shares.call(token, &id, call, env));
            }
            ShareRequest::Heartbeat(request) => ShareResponse::Heartbeat(
                check_heartbeat(&request)
                    .and_then(|()| self.check_share_id(&request.group))
                    .and_then(|()| self.with_shares(now, out, |shares, env| shares.heartbeat(&request, env))),
            ),
            ShareRequest::Describe(ids) => ShareResponse::Describe(
                ids.iter().map(|id| check_named(id).and_then(|()| self.shares.describe(id, &*self.catalog))).collect(),
            ),
            ShareRequest::DescribeOffsets(id, topics) => {
                ShareResponse::Offsets(check_named(&id).map(|()| self.shares.offsets(&id, topics, &*self.catalog)))
            }
            ShareRequest::AlterOffsets(id, topics) => ShareResponse::Offsets(
                check_named(&id)
                    .and_then(|()| self.with_shares(now, out, |shares, env| shares.alter_offsets(&id, topics, env))),
            ),
            ShareRequest::Export(id) => {
                return out.reply(token, GroupResponse::Fetch(self.shares.export(id, &*self.catalog)));
            }
            ShareRequest::Resume(id, topics) => ShareResponse::Offsets(
                self.with_shares(now, out, |shares, env| shares.resume(&id, &topics, env)).map(|()| Vec::new()),
            ),
            ShareRequest::Backlog(id, query) => {
                ShareResponse::Backlog(self.with_shares(now, out, |shares, env| shares.backlog(&id, &query, env)))
            }
            ShareRequest::DeleteOffsets(id, topics) => ShareResponse::Offsets(
                check_named(&id)
                    .and_then(|()| self.with_shares(now, out, |shares, env| shares.delete_offsets(&id, topics, env))),
            ),
        };
        out.reply(token, GroupResponse::Share(response));
    }
}
