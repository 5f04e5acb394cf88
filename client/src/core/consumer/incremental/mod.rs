//! Membership in a group by the consumer protocol (KIP-848), in which the coordinator computes the assignment.
//!
//! One request, ConsumerGroupHeartbeat, joins the group, keeps the session alive and leaves the group. Its response may
//! carry a new target assignment. The member gives up and takes partitions in the same phases as a classic member, and
//! its generation is its member epoch.

mod heartbeat;
mod reconcile;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_types::{Instant, Now};
use uuid::Uuid;

use super::ConsumerCore;
use crate::config::{ConsumerConfig, GroupProtocol};
use crate::core::Random;
use crate::core::call::CallId;
use crate::error::{ClientError, Result};

/// Partitions as the coordinator names them: by topic id and partition index.
type Partitions = BTreeSet<(Uuid, i32)>;

/// The state that a member needs only in the consumer protocol.
#[derive(Debug, Default)]
pub(super) struct Incremental {
    assignor: Option<String>,
    /// The subscribed pattern. It is empty once a list of topics has replaced it, which tells the coordinator so.
    pattern: Option<String>,
    /// The last assignment from the coordinator.
    target: Partitions,
    /// The assignment to which the member is changing, while it waits for commits or for the application.
    applying: Option<Partitions>,
    /// The last assignment that the member has applied completely.
    owned: Partitions,
    /// Whether the target, or the name of one of its topics, is new since the member last compared it with `owned`.
    pub(super) has_changes: bool,
    /// Whether the next heartbeat must repeat the subscription. The coordinator answers such a heartbeat with the
    /// assignment, even if that has not changed.
    pub(super) needs_full_heartbeat: bool,
    /// Whether commits wait for the next heartbeat response, because the coordinator knows a newer member epoch.
    pub(super) awaits_epoch: bool,
    /// The names of the target's topics, as far as they are known.
    names: BTreeMap<Uuid, Arc<str>>,
    /// The pending Metadata request for topic names.
    name_lookup: Option<CallId>,
    /// The time of the next lookup, if the last one has left a name unknown.
    pub(super) next_name_lookup: Option<Instant>,
}

impl Incremental {
    /// Replaces the subscribed pattern. `None` means that the member subscribes to a list of topics.
    pub(super) fn set_pattern(&mut self, pattern: Option<&str>) {
        self.pattern = pattern.or_else(|| self.pattern.as_ref().map(|_| "")).map(str::to_owned);
    }

    /// The partitions that a heartbeat reports as owned. The coordinator may give any other partition to another member
    /// at once. So this includes the target, which the member may start to read before the response arrives.
    fn claimed(&self) -> Partitions {
        self.owned.iter().chain(self.applying.iter().flatten()).chain(&self.target).copied().collect()
    }
}

impl ConsumerCore {
    /// Creates a consumer that uses `protocol` in its group.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn with_protocol(config: ConsumerConfig, protocol: GroupProtocol, random: Random) -> Result<Self> {
        let mut core = Self::new(config, random)?;
        if let GroupProtocol::Consumer { assignor } = protocol {
            let group = core.group.as_mut().ok_or_else(|| ClientError::config("a group protocol needs a group_id"))?;
            group.incremental = Some(Incremental { assignor, ..Incremental::default() });
        }
        Ok(core)
    }

    /// Subscribes to all present and future topics whose whole name matches `pattern`. The broker evaluates it as an
    /// RE2 regular expression, and a poll returns its error if the pattern is invalid.
    ///
    /// # Errors
    /// The consumer does not use [`GroupProtocol::Consumer`], has manually assigned partitions, or `pattern` is empty.
    pub fn subscribe_pattern(&mut self, now: Now, pattern: &str) -> Result<()> {
        if self.incremental().is_none() {
            return Err(ClientError::State { reason: "subscribing to a pattern needs GroupProtocol::Consumer" });
        }
        if pattern.is_empty() {
            return Err(ClientError::config("the pattern is empty"));
        }
        self.subscribe(now, &[])?;
        self.set_pattern(now.instant, Some(pattern));
        Ok(())
    }

    /// Records the pattern of a new subscription, or that it has none.
    pub(super) fn set_pattern(&mut self, now: Instant, pattern: Option<&str>) {
        let Some(member) = self.incremental() else { return };
        member.set_pattern(pattern);
        // A matching topic that is deleted stays assigned for a moment. A Metadata request must not create it again.
        self.cluster.metadata.auto_create = self.config.allow_auto_create_topics && pattern.is_none();
        self.want_topics_in_use(now);
    }

    pub(super) fn incremental(&mut self) -> Option<&mut Incremental> {
        self.group.as_mut()?.incremental.as_mut()
    }
}
