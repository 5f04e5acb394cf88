//! The faults that a test has asked for. Only `millrace dev` and the embedded broker have such a list.
//!
//! A broker matches a request when it begins to handle it. So a new fault misses a Fetch that already waits for
//! records, and removing a fault does not end a delay that has begun.
//!
//! The broker puts an injected error into the same field of the response as an authorization error: that of the group,
//! the topic or each partition. Some responses have no such field. A Produce with `acks=0` has no response,
//! DescribeLogDirs before version 3 returns an empty list, and a Metadata request without topics gets no error.

mod aftermath;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub use kafka_protocol::messages::ApiKey;
pub use millrace_types::ErrorCode;
use parking_lot::Mutex;
use thiserror::Error;

pub use self::aftermath::{Aftermath, Cause, Sender};

/// The most faults in a list. Each request is compared with all of them.
const FAULTS_MAX: usize = 1_000;
const DELAY_MAX: Duration = Duration::from_secs(3_600);

/// The APIs whose requests can be selected by a topic.
pub(crate) const TOPIC_APIS: [ApiKey; 21] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::DeleteRecords,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::AddPartitionsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::DescribeConfigs,
    ApiKey::AlterConfigs,
    ApiKey::CreatePartitions,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::OffsetDelete,
    ApiKey::DescribeProducers,
    ApiKey::DescribeTopicPartitions,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
];

/// The APIs whose requests can be selected by a partition.
pub(crate) const PARTITION_APIS: [ApiKey; 4] =
    [ApiKey::Produce, ApiKey::Fetch, ApiKey::ListOffsets, ApiKey::OffsetCommit];

/// The APIs whose requests can be selected by a group.
pub(crate) const GROUP_APIS: [ApiKey; 17] = [
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::OffsetDelete,
    ApiKey::DescribeGroups,
    ApiKey::DeleteGroups,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
];

/// The APIs whose requests can be selected by a transactional id.
pub(crate) const TRANSACTION_APIS: [ApiKey; 7] = [
    ApiKey::FindCoordinator,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::Produce,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
];

/// The effect of a fault on a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The request, or its part that the fault selects, gets this code. It leaves the [`Aftermath`] of the real error.
    Error(ErrorCode),
    /// The request begins this much later. Later requests of its connection wait behind it.
    Delay(Duration),
    /// The broker closes the connection, and does not carry out the request.
    DisconnectBefore,
    /// The broker carries out the request, and closes the connection instead of responding.
    DisconnectAfter,
}

/// An action, and the requests that it hits. A condition that is `None` holds for all requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The effect on a request.
    pub action: Action,
    /// The API of the request.
    pub api: Option<ApiKey>,
    /// The name of a topic in the request, or in its fetch session.
    pub topic: Option<String>,
    /// The `client.id` of the sender.
    pub client: Option<String>,
    /// The id of the broker that receives the request.
    pub broker: Option<i32>,
    /// The number of requests to hit; `None` for no limit.
    pub count: Option<u64>,
}

impl Fault {
    /// Returns a fault that hits the next request of `api`.
    #[must_use]
    pub const fn once(api: ApiKey, action: Action) -> Self {
        Self { action, api: Some(api), topic: None, client: None, broker: None, count: Some(1) }
    }
}

/// Further conditions of a [`Fault`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// A partition of the fault's topic.
    pub partition: Option<i32>,
    /// The id of a group in the request.
    pub group: Option<String>,
    /// The transactional id of the request.
    pub transactional_id: Option<String>,
}

/// A fault in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultStatus {
    /// A number that no other fault of the list has had.
    pub id: u64,
    /// The fault as it was added.
    pub fault: Fault,
    /// Its further conditions.
    pub selection: Selection,
    /// The number of requests that it has hit.
    pub hits: u64,
}

impl FaultStatus {
    /// Returns the number of requests that the fault will still hit; `None` for no limit.
    #[must_use]
    pub fn remaining(&self) -> Option<u64> {
        self.fault.count.map(|count| count.saturating_sub(self.hits))
    }
}

/// The reason why a fault is not added.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum FaultError {
    /// The fault has a topic, and would never hit.
    #[error("{0:?} cannot be selected by topic: leave the topic out, or use one of {all:?}", all = TOPIC_APIS)]
    NoTopics(ApiKey),
    /// The fault has a partition, a group or a transactional id, and would never hit.
    #[error("{0:?} cannot be selected by {1}: leave that out, or use one of {2:?}")]
    NotSelectable(ApiKey, &'static str, &'static [ApiKey]),
    /// The fault has a partition, but no topic.
    #[error("a partition needs its topic, and a number from 0 on")]
    PartitionAlone,
    /// The API belongs to a login, and would never be hit.
    #[error("faults never hit a SASL login: use a wrong password, or a fault for Metadata")]
    Login,
    /// The error code is 0.
    #[error("NONE is no error: name one such as NOT_LEADER_OR_FOLLOWER")]
    NoError,
    /// The delay exceeds an hour.
    #[error("a delay can be at most an hour")]
    LongDelay,
    /// The list is full of faults that can still hit.
    #[error("{FAULTS_MAX} faults are active: remove some first")]
    Full,
}

/// A list of faults. Its clones share it, so that a count applies to several brokers together.
#[derive(Debug, Clone, Default)]
pub struct Faults(Arc<Mutex<List>>);

#[derive(Debug, Default)]
struct List {
    faults: Vec<FaultStatus>,
    last_id: u64,
    /// For each broker that brings causes about: those that wait, at most one for each connection, and its task.
    causes: BTreeMap<i32, (VecDeque<Cause>, Waker)>,
}

impl Faults {
    /// Adds a fault for the requests that begin from now on. A full list forgets its oldest used-up fault.
    ///
    /// # Errors
    /// See [`FaultError`].
    pub fn add(&self, fault: Fault) -> Result<FaultStatus, FaultError> {
        self.add_selected(fault, Selection::default())
    }

    /// Like [`Self::add`], with further conditions.
    ///
    /// # Errors
    /// See [`FaultError`].
    pub fn add_selected(&self, fault: Fault, selection: Selection) -> Result<FaultStatus, FaultError> {
        if selection.partition.is_some_and(|number| number < 0 || fault.topic.is_none()) {
            return Err(FaultError::PartitionAlone);
        }
        let conditions: [(bool, &str, &[ApiKey]); 3] = [
            (selection.partition.is_some(), "partition", &PARTITION_APIS),
            (selection.group.is_some(), "group", &GROUP_APIS),
            (selection.transactional_id.is_some(), "transactional id", &TRANSACTION_APIS),
        ];
        for (is_set, name, apis) in conditions {
            if is_set && let Some(api) = fault.api.filter(|api| !apis.contains(api)) {
                return Err(FaultError::NotSelectable(api, name, apis));
            }
        }
        match (fault.action, fault.api) {
            (Action::Error(ErrorCode::None), _) => return Err(FaultError::NoError),
            (Action::Delay(delay), _) if delay > DELAY_MAX => return Err(FaultError::LongDelay),
            (_, Some(ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)) => return Err(FaultError::Login),
            (_, Some(api)) if fault.topic.is_some() && !TOPIC_APIS.contains(&api) => {
                return Err(FaultError::NoTopics(api));
            }
            _ => {}
        }
        let mut list = self.0.lock();
        if list.faults.len() >= FAULTS_MAX {
            let used_up = list.faults.iter().position(|one| one.remaining() == Some(0)).ok_or(FaultError::Full)?;
            list.faults.remove(used_up);
        }
        list.last_id += 1;
        let status = FaultStatus { id: list.last_id, fault, selection, hits: 0 };
        list.faults.push(status.clone());
        Ok(status)
    }

    /// Returns the faults, oldest first, including those that are used up.
    #[must_use]
    pub fn list(&self) -> Vec<FaultStatus> {
        self.0.lock().faults.clone()
    }

    /// Removes a fault, and returns whether it existed.
    pub fn remove(&self, id: u64) -> bool {
        self.0.lock().faults.extract_if(.., |one| one.id == id).count() > 0
    }

    /// Removes all faults.
    pub fn clear(&self) {
        self.0.lock().faults.clear();
    }

    /// Counts a hit of the oldest active fault that `applies`, and returns that fault.
    pub(crate) fn hit(&self, applies: impl Fn(&FaultStatus) -> bool) -> Option<FaultStatus> {
        let mut list = self.0.lock();
        let found = list.faults.iter_mut().find(|one| one.remaining() != Some(0) && applies(one))?;
        found.hits += 1;
        Some(found.clone())
    }

    /// Takes the next cause that `broker` must bring about.
    #[doc(hidden)]
    pub fn poll_cause(&self, broker: i32, context: &mut Context<'_>) -> Poll<Cause> {
        let mut list = self.0.lock();
        let (waiting, waker) = list.causes.entry(broker).or_insert_with(|| (VecDeque::new(), Waker::noop().clone()));
        waker.clone_from(context.waker());
        waiting.pop_front().map_or(Poll::Pending, Poll::Ready)
    }

    /// Asks `broker` for the cause of an error. The result is true until that has come about.
    pub(crate) fn ask_for(&self, broker: i32, aftermath: Aftermath, api: ApiKey, sender: Sender) -> Arc<AtomicBool> {
        let is_pending = Arc::new(AtomicBool::new(true));
        let cause = Cause { aftermath, api, sender, is_pending: Arc::clone(&is_pending) };
        if let Some((waiting, waker)) = self.0.lock().causes.get_mut(&broker) {
            waiting.push_back(cause);
            waker.wake_by_ref();
        }
        is_pending
    }
}

/// The error that the running request of a connection must get.
#[derive(Debug, Clone)]
pub(crate) struct InjectedError {
    pub(crate) code: ErrorCode,
    /// The only topic to refuse, and its only partition. Without a topic or a group, everything is refused.
    topic: Option<(String, Option<i32>)>,
    group: Option<String>,
    /// Whether the parts that the fault hits are carried out, and the others are refused.
    is_inverted: bool,
}

/// A part of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Part<'a> {
    Topic(&'a str),
    Partition(&'a str, i32),
    Group(&'a str),
    Other,
}

impl InjectedError {
    /// Returns `None` if no part is refused.
    pub(crate) fn new(api: ApiKey, code: ErrorCode, status: &FaultStatus, is_inverted: bool) -> Option<Self> {
        let topic = if aftermath::concerns_sender(api, code) { None } else { status.fault.topic.clone() };
        let topic = topic.map(|topic| (topic, status.selection.partition));
        let group = status.selection.group.clone();
        (!is_inverted || topic.is_some() || group.is_some()).then_some(Self { code, topic, group, is_inverted })
    }

    /// Returns the error for a part of the request.
    #[cold]
    pub(crate) fn check(&self, part: Part<'_>) -> Result<(), ErrorCode> {
        let is_hit = match (&self.topic, &self.group, part) {
            (None, None, _) => true,
            // Its partitions decide.
            (Some((topic, Some(_))), _, Part::Topic(name)) if topic == name => return Ok(()),
            (Some((topic, _)), _, Part::Topic(name)) => topic == name,
            (Some((topic, wanted)), _, Part::Partition(name, number)) => {
                topic == name && wanted.is_none_or(|it| it == number)
            }
            (None, Some(group), Part::Group(id)) => group == id,
            _ => return Ok(()),
        };
        if is_hit == self.is_inverted { Ok(()) } else { Err(self.code) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_member_refuses_the_partitions_that_its_fault_does_not_select() {
        let other_partition = |code| {
            let fault = Fault { topic: Some("t".to_owned()), ..Fault::once(ApiKey::OffsetCommit, Action::Error(code)) };
            let selection = Selection { partition: Some(1), ..Selection::default() };
            let status = Faults::default().add_selected(fault, selection).unwrap();
            InjectedError::new(ApiKey::OffsetCommit, code, &status, false).unwrap().check(Part::Partition("t", 0))
        };
        assert_eq!(other_partition(ErrorCode::OffsetMetadataTooLarge), Ok(()));
        for code in [ErrorCode::RebalanceInProgress, ErrorCode::NotCoordinator] {
            assert_eq!(other_partition(code), Err(code));
        }
    }

    #[test]
    fn a_fault_for_a_login_is_refused() {
        for api in [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate] {
            assert_eq!(Faults::default().add(Fault::once(api, Action::DisconnectBefore)), Err(FaultError::Login));
        }
    }
}
