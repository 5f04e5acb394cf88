//! Starts and handles the shard's timers: member sessions, the deadlines of a rebalance, and the scan for expired
//! offsets.

use std::time::Duration;

use millrace_types::Now;

use super::GroupShard;
use crate::consumer::ConsumerGroup;
use crate::group::{Group, Timer};
use crate::outcome::Outcome;
use crate::share::ShareGroups;
use crate::streams_group::StreamsGroup;

/// The maximum number of groups that one call searches for expired offsets, so that other work is not delayed.
const EXPIRY_GROUPS_PER_CALL: usize = 64;

impl GroupShard {
    /// Sets the milliseconds by which the wall clock may be ahead. Nothing expires by that part of its age (rule V10).
    pub const fn set_clock_doubt(&mut self, doubt: i64) {
        self.clock_doubt = doubt;
    }

    /// Replaces `offsets.retention.minutes`, which follows the cluster's value.
    pub const fn set_offsets_retention(&mut self, retention: Duration) {
        self.config.offsets_retention = retention;
    }

    /// Starts the shard after its log has been replayed. Starts the members' session timers, and rebalances each group
    /// that is larger than `group.max.size`.
    pub fn loaded(&mut self, now: Now, out: &mut Outcome) {
        let groups: Vec<_> = self.groups.keys().cloned().collect();
        for id in groups {
            self.with_group(now, &id, out, Group::loaded);
        }
        self.with_shares(now, out, ShareGroups::loaded);
        self.timers.set(Timer::Expiry, now.instant.after(self.config.offsets_retention_check_interval));
    }

    /// Handles the timers that are due at `now`.
    pub fn on_timer(&mut self, now: Now, out: &mut Outcome) {
        self.with_shares(now, out, ShareGroups::on_timer);
        while let Some(timer) = self.timers.pop(now.instant) {
            match timer {
                Timer::Session(group, member) => {
                    self.with_group(now, &group, out, |group, work| group.on_session_timer(&member, work));
                }
                Timer::Join(group) => {
                    self.with_group(now, &group, out, |group, work| group.on_join_timer(work));
                }
                Timer::Sync(group) => {
                    self.with_group(now, &group, out, |group, work| group.on_sync_timer(work));
                }
                Timer::Members(group) => {
                    self.with_group(now, &group, out, |group, work| {
                        group.with_consumer(work, ConsumerGroup::expire_members);
                        group.with_streams(work, StreamsGroup::expire_members);
                    });
                }
                Timer::Patterns(group) => {
                    self.with_group(now, &group, out, |group, work| {
                        group.with_consumer(work, ConsumerGroup::continue_search)
                    });
                    // The search sets its timer to `now` until it is complete. Returning lets requests run in between.
                    return;
                }
                Timer::Expiry => {
                    self.expire_offsets(now, out);
                    // If groups remain to be scanned, `expire_offsets` has set the timer to `now`. Return here.
                    // Otherwise this loop would fire the timer again at once, and scan all groups while other work
                    // waits.
                    return;
                }
            }
        }
    }

    /// Deletes the expired offsets of up to `EXPIRY_GROUPS_PER_CALL` groups, starting where the previous call stopped,
    /// and sets the expiry timer again.
    fn expire_offsets(&mut self, now: Now, out: &mut Outcome) {
        let from = self.expiry_from.take().unwrap_or_default();
        let mut groups: Vec<_> =
            self.groups.range(from..).take(EXPIRY_GROUPS_PER_CALL + 1).map(|(id, _)| id.clone()).collect();
        let at = if groups.len() > EXPIRY_GROUPS_PER_CALL {
            self.expiry_from = groups.pop();
            now.instant
        } else {
            self.with_shares(now, out, ShareGroups::forget_deleted_topics);
            self.check_all_topic_ids(now, out);
            now.instant.after(self.config.offsets_retention_check_interval)
        };
        let certain = now.wall.saturating_sub(self.clock_doubt);
        for id in groups {
            self.with_group(now, &id, out, |group, work| group.expire_offsets(certain, work));
        }
        self.timers.set(Timer::Expiry, at);
    }
}
