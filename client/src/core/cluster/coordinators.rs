//! Caches coordinators, and queues requests until their coordinator is known. In this file, a transactional id counts
//! as a group.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kafka_protocol::messages::{FindCoordinatorRequest, RequestKind, ResponseKind};
use millrace_types::{ErrorCode, Instant};

use super::link::QueuedRequest;
use super::{CoordinatorKey, InternalRequest, QUEUE_MAX, RequestId};
use crate::error::{ClientError, Result};
use crate::wire::text;

/// Maximum number of cached groups. An admin client may send requests about many groups.
const GROUPS_MAX: usize = 10_000;

/// The coordinator in a FindCoordinator response.
#[derive(Debug)]
pub(super) struct FoundCoordinator {
    pub(super) id: i32,
    pub(super) host: String,
    pub(super) port: i32,
}

#[derive(Debug, Default)]
struct Group {
    broker: Option<i32>,
    asking: bool,
    next_try: Instant,
    failures: u32,
    waiting: VecDeque<QueuedRequest>,
    /// The error of the last FindCoordinator request.
    refusal: Option<ClientError>,
}

/// The cache of group coordinators, including lookups in progress.
#[derive(Debug, Default)]
pub(super) struct Coordinators {
    groups: BTreeMap<CoordinatorKey, Group>,
    /// The groups that have requests waiting for a coordinator. The cache may hold thousands of groups, so only these
    /// are checked for timeouts and for due lookups.
    waited_for: BTreeSet<CoordinatorKey>,
    /// Responses to the Metadata and FindCoordinator requests that `Cluster` has sent for itself, until it handles
    /// them.
    pub(super) answered: VecDeque<(InternalRequest, Result<ResponseKind>)>,
}

impl Coordinators {
    pub(super) fn known(&self, group: &CoordinatorKey) -> Option<i32> {
        self.groups.get(group)?.broker
    }

    /// The broker's error in the last FindCoordinator response for `group`, while no coordinator is known.
    pub(super) fn refusal(&self, group: &CoordinatorKey) -> Option<ClientError> {
        let group = self.groups.get(group).filter(|group| group.broker.is_none())?;
        group.refusal.clone().filter(|error| error.code().is_some())
    }

    /// The refusal for any group that requests wait for.
    pub(super) fn any_refusal(&self) -> Option<ClientError> {
        self.waited_for.iter().find_map(|group| self.refusal(group))
    }

    pub(super) fn failures(&self, group: &CoordinatorKey) -> u32 {
        self.groups.get(group).map_or(0, |group| group.failures)
    }

    /// Queues the request until the coordinator of `group` is known. Returns the request to the caller if the group's
    /// queue or the group cache is full.
    pub(super) fn wait(&mut self, now: Instant, group: CoordinatorKey, queued: QueuedRequest) -> Option<QueuedRequest> {
        if !self.groups.contains_key(&group) && self.groups.len() >= GROUPS_MAX {
            self.groups.retain(|_, group| group.asking || !group.waiting.is_empty());
            if self.groups.len() >= GROUPS_MAX {
                return Some(queued);
            }
        }
        let name = group.clone();
        let group = self.groups.entry(group).or_default();
        if group.waiting.len() >= QUEUE_MAX {
            return Some(queued);
        }
        self.waited_for.insert(name);
        if group.waiting.is_empty() && group.failures == 0 {
            group.next_try = now;
        }
        group.waiting.push_back(queued);
        None
    }

    pub(super) fn forget(&mut self, group: &CoordinatorKey) {
        if let Some(group) = self.groups.get_mut(group) {
            group.broker = None;
        }
    }

    pub(super) fn forget_broker(&mut self, broker: i32) {
        for group in self.groups.values_mut().filter(|group| group.broker == Some(broker)) {
            group.broker = None;
        }
    }

    /// Returns the groups that `broker` coordinates.
    pub(super) fn of_broker(&self, broker: i32) -> Vec<CoordinatorKey> {
        let own = self.groups.iter().filter(|(_, group)| group.broker == Some(broker));
        own.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the groups that need a FindCoordinator request now, and marks their lookups as in progress.
    pub(super) fn due(&mut self, now: Instant) -> Vec<CoordinatorKey> {
        let mut names = Vec::new();
        for name in &self.waited_for {
            let group = self.groups.get_mut(name).filter(|group| group.broker.is_none() && !group.asking);
            if let Some(group) = group.filter(|group| group.next_try <= now) {
                group.asking = true;
                names.push(name.clone());
            }
        }
        names
    }

    pub(super) fn deadline(&self) -> Instant {
        let groups = self.waited_for.iter().filter_map(|name| self.groups.get(name));
        let times = groups.flat_map(|group| {
            let retry = if group.asking { Instant::NEVER } else { group.next_try };
            group.waiting.iter().map(QueuedRequest::deadline).chain([retry])
        });
        times.min().unwrap_or(Instant::NEVER)
    }

    /// Removes the waiting requests that have timed out. Returns each request's id and the cause of the timeout. The
    /// cause is the broker's error in the group's last FindCoordinator response, if any.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<(RequestId, Option<ClientError>)> {
        let groups = &mut self.groups;
        let mut late = Vec::new();
        self.waited_for.retain(|name| {
            let Some(group) = groups.get_mut(name) else { return false };
            let refusal = group.refusal.as_ref().filter(|error| error.code().is_some());
            late.extend(
                super::link::take_expired(&mut group.waiting, now).into_iter().map(|id| (id, refusal.cloned())),
            );
            !group.waiting.is_empty()
        });
        late
    }

    /// Records the error of the last FindCoordinator request for `group`. `None` clears the error.
    pub(super) fn refused(&mut self, group: &CoordinatorKey, refusal: Option<ClientError>) {
        if let Some(group) = self.groups.get_mut(group) {
            group.refusal = refusal;
        }
    }

    /// Stores the result of a FindCoordinator request for `group`. If `broker` is known or the error is `fatal`,
    /// returns all requests that waited for the coordinator. Otherwise they keep waiting, and the lookup is repeated
    /// after `pause`.
    pub(super) fn found(
        &mut self,
        now: Instant,
        group: &CoordinatorKey,
        broker: Option<i32>,
        pause: Duration,
        fatal: bool,
    ) -> Vec<QueuedRequest> {
        let name = group;
        let Some(group) = self.groups.get_mut(group) else { return Vec::new() };
        group.asking = false;
        group.broker = broker;
        group.next_try = now.after(pause);
        group.failures = if broker.is_some() { 0 } else { group.failures.saturating_add(1) };
        if broker.is_none() && !fatal {
            return Vec::new();
        }
        self.waited_for.remove(name);
        group.waiting.drain(..).collect()
    }

    /// Removes and returns all waiting requests.
    pub(super) fn drain(&mut self) -> Vec<QueuedRequest> {
        self.waited_for.clear();
        self.groups.values_mut().flat_map(|group| group.waiting.drain(..)).collect()
    }
}

/// Builds the request for the coordinator of `group`.
pub(super) fn request(group: &CoordinatorKey) -> RequestKind {
    let (key_type, name) = match group {
        CoordinatorKey::Group(name) => (0, name),
        CoordinatorKey::Transaction(name) => (1, name),
    };
    let request = FindCoordinatorRequest::default().with_key_type(key_type).with_coordinator_keys(vec![text(name)]);
    RequestKind::FindCoordinator(request)
}

/// Extracts the coordinator's id and address from a FindCoordinator response.
pub(super) fn read(result: Result<ResponseKind>) -> Result<FoundCoordinator> {
    let ResponseKind::FindCoordinator(response) = result? else {
        return Err(ClientError::protocol("FindCoordinator", "a response to another request"));
    };
    // Since version 4 the response has a list of coordinators. Older versions have the fields of a single one.
    let (code, message, found) = match response.coordinators.into_iter().next() {
        Some(row) => (
            row.error_code,
            row.error_message,
            FoundCoordinator { id: row.node_id.0, host: row.host.to_string(), port: row.port },
        ),
        None => (
            response.error_code,
            response.error_message,
            FoundCoordinator { id: response.node_id.0, host: response.host.to_string(), port: response.port },
        ),
    };
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(found),
        code => Err(ClientError::broker_with("FindCoordinator", code, message.as_deref())),
    }
}
