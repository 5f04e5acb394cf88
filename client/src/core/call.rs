//! Retries of whole requests. A call is a request that is resent until it succeeds, fails with a non-retriable error,
//! or reaches its deadline. Produce and Fetch have their own retry logic.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{ErrorCode, Instant};

use super::backoff::{Backoff, first_backoff};
use super::cluster::{Cluster, RequestId, Target};
use crate::error::{ClientError, Result, code_is_retriable};
use crate::wire::api_of;

/// Identity of a call within one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

#[derive(Debug)]
struct Call {
    target: Target,
    request: RequestKind,
    deadline: Instant,
    /// Time limit for a single attempt.
    timeout: Duration,
    attempts: u32,
    retry_at: Instant,
    running: Option<RequestId>,
    last_error: Option<ClientError>,
}

/// The pending calls.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    calls: BTreeMap<CallId, Call>,
    running: BTreeMap<RequestId, CallId>,
    done: VecDeque<(CallId, Result<ResponseKind>)>,
    next_id: u64,
}

impl Calls {
    /// Starts a call that is retried until `deadline`. `timeout` limits each attempt; `None` means the configured
    /// request timeout.
    pub(crate) fn begin(
        &mut self,
        cluster: &Cluster,
        target: Target,
        request: RequestKind,
        deadline: Instant,
        timeout: Option<Duration>,
    ) -> CallId {
        let id = self.allocate();
        let call = Call {
            target,
            request,
            deadline,
            timeout: timeout.unwrap_or(cluster.config.request_timeout),
            attempts: 0,
            retry_at: Instant::ZERO,
            running: None,
            last_error: None,
        };
        self.calls.insert(id, call);
        id
    }

    /// Returns a new id.
    pub(crate) fn allocate(&mut self) -> CallId {
        self.next_id += 1;
        CallId(self.next_id)
    }

    /// Whether an attempt of this call is awaiting its response. False while the call is backing off.
    pub(crate) fn is_running(&self, id: CallId) -> bool {
        self.calls.get(&id).is_some_and(|call| call.running.is_some())
    }

    /// The error of the call's last failed attempt.
    pub(crate) fn last_error(&self, id: CallId) -> Option<ClientError> {
        self.calls.get(&id)?.last_error.clone()
    }

    /// Drops a call. Its response will be ignored.
    pub(crate) fn cancel(&mut self, id: CallId) {
        if let Some(request) = self.calls.remove(&id).and_then(|call| call.running) {
            self.running.remove(&request);
        }
    }

    /// Handles the `result` of `request`. If a call sent the request, completes that call or schedules its retry, and
    /// returns `None`. Otherwise returns `result` for the caller to handle.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        cluster: &mut Cluster,
        request: RequestId,
        result: Result<ResponseKind>,
    ) -> Option<Result<ResponseKind>> {
        let Some(id) = self.running.remove(&request) else { return Some(result) };
        let call = self.calls.get_mut(&id)?;
        call.running = None;
        let name = api_of(&call.request).map_or("request", |(_, name)| name);
        let retry = match &result {
            Err(error) if error.is_retriable() => Some(error.clone()),
            Err(_) => None,
            Ok(response) => whole_error(response).map(|code| ClientError::broker_with(name, code, message(response))),
        };
        let Some(error) = retry else {
            self.calls.remove(&id);
            self.done.push_back((id, result));
            return None;
        };
        match &call.target {
            Target::Coordinator(group) if coordinator_moved(&error) => cluster.forget_coordinator(group),
            Target::TransactionCoordinator(id) if coordinator_moved(&error) => {
                cluster.forget_transaction_coordinator(id);
            }
            _ => {}
        }
        let first = first_backoff(&cluster.config, &error);
        let longest = cluster.config.retry_backoff_max;
        call.retry_at = now.after(cluster.random.backoff(first, longest, call.attempts));
        call.attempts = call.attempts.saturating_add(1);
        cluster.note_retry(now, &error);
        call.last_error = Some(error);
        None
    }

    /// Sends the calls that are due, and ends those that have timed out.
    pub(crate) fn advance(&mut self, now: Instant, cluster: &mut Cluster) {
        let mut late = Vec::new();
        for (id, call) in &mut self.calls {
            if call.deadline <= now {
                late.push(*id);
            } else if call.running.is_none() && (call.retry_at <= now || cluster.is_stopped()) {
                let left = call.deadline.since(now).min(call.timeout);
                let request = cluster.send(now, call.target.clone(), call.request.clone(), left);
                call.running = Some(request);
                self.running.insert(request, *id);
            }
        }
        for id in late {
            let Some(call) = self.calls.remove(&id) else { continue };
            if let Some(request) = call.running {
                self.running.remove(&request);
            }
            let name = api_of(&call.request).map_or("request", |(_, name)| name);
            // Prefer the broker's error code as the cause: it is more useful than a connection error.
            let has_code = call.last_error.as_ref().is_some_and(|error| error.code().is_some());
            let problem = if has_code { None } else { cluster.problem() };
            let error = match problem.or_else(|| cluster.coordinator_refusal(&call.target)).or(call.last_error) {
                Some(error @ (ClientError::NoBroker { .. } | ClientError::NotKafka { .. })) => error,
                cause => ClientError::timeout(name, cause),
            };
            self.done.push_back((id, Err(error)));
        }
    }

    /// Returns the next finished call.
    pub(crate) fn poll(&mut self) -> Option<(CallId, Result<ResponseKind>)> {
        self.done.pop_front()
    }

    pub(crate) fn deadline(&self) -> Instant {
        let times = self
            .calls
            .values()
            .map(|call| if call.running.is_some() { call.deadline } else { call.deadline.min(call.retry_at) });
        times.min().unwrap_or(Instant::NEVER)
    }
}

/// Whether the error requires a new lookup of the coordinator.
pub(crate) fn coordinator_moved(error: &ClientError) -> bool {
    match error.code() {
        Some(code) => matches!(code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable),
        None => true,
    }
}

/// Returns the response's error code if it is retriable and the whole request should be resent. `None` means that the
/// response is final, though it may contain errors.
pub(super) fn whole_error(response: &ResponseKind) -> Option<ErrorCode> {
    let first = |code: Option<i16>| code.unwrap_or(0);
    let code = match response {
        ResponseKind::OffsetFetch(response) => {
            let partition = response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
            let before_v8 = response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
            let mut codes = partition.map(|p| p.error_code).chain(before_v8);
            let unstable = codes.find(|code| *code == ErrorCode::UnstableOffsetCommit.code());
            let group = response.groups.first().map_or(response.error_code, |group| group.error_code);
            if group == 0 { first(unstable) } else { group }
        }
        ResponseKind::OffsetCommit(response) => first(uniform(
            response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code),
        )),
        ResponseKind::ConsumerGroupHeartbeat(response) => response.error_code,
        ResponseKind::AlterShareGroupOffsets(response) => response.error_code,
        ResponseKind::ListGroups(response) => response.error_code,
        ResponseKind::DescribeCluster(response) => response.error_code,
        ResponseKind::DescribeGroups(response) => first(uniform(response.groups.iter().map(|group| group.error_code))),
        ResponseKind::ConsumerGroupDescribe(response) => first(response.groups.first().map(|group| group.error_code)),
        ResponseKind::ShareGroupDescribe(response) => first(response.groups.first().map(|group| group.error_code)),
        ResponseKind::DescribeShareGroupOffsets(response) => first(response.groups.first().map(|it| it.error_code)),
        ResponseKind::StreamsGroupDescribe(response) => {
            first(uniform(response.groups.iter().map(|group| group.error_code)))
        }
        ResponseKind::DeleteGroups(response) => first(uniform(response.results.iter().map(|group| group.error_code))),
        ResponseKind::OffsetDelete(response) => response.error_code,
        ResponseKind::CreateTopics(response) => first(uniform(response.topics.iter().map(|topic| topic.error_code))),
        ResponseKind::DeleteTopics(response) => {
            let codes = response.responses.iter().map(|topic| topic.error_code);
            // Retry only after NOT_CONTROLLER. After other errors, the first attempt may have deleted the topics, and a
            // retry would report them as unknown.
            first(uniform(codes).filter(|code| *code == ErrorCode::NotController.code()))
        }
        ResponseKind::CreatePartitions(response) => first(
            uniform(response.results.iter().map(|topic| topic.error_code))
                .filter(|code| *code == ErrorCode::NotController.code()),
        ),
        other => transaction_error(other),
    };
    let code = ErrorCode::from_code(code);
    // REBALANCE_IN_PROGRESS is not retried: repeating an OffsetCommit cannot help until the member has rejoined.
    (code != ErrorCode::None && code != ErrorCode::RebalanceInProgress && code_is_retriable(code)).then_some(code)
}

/// Returns the error code of a response to a transactional producer, or 0 for a response of another API. If partitions
/// have different errors, an error that retries cannot resolve takes precedence.
pub(crate) fn transaction_error(response: &ResponseKind) -> i16 {
    let codes: Vec<i16> = match response {
        ResponseKind::InitProducerId(response) => return response.error_code,
        ResponseKind::AddOffsetsToTxn(response) => return response.error_code,
        ResponseKind::EndTxn(response) => return response.error_code,
        ResponseKind::AddPartitionsToTxn(response) => {
            let rows = response.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
            rows.map(|row| row.partition_error_code).collect()
        }
        ResponseKind::TxnOffsetCommit(response) => {
            response.topics.iter().flat_map(|topic| &topic.partitions).map(|row| row.error_code).collect()
        }
        _ => return 0,
    };
    let severity = |code: &i16| match ErrorCode::from_code(*code) {
        ErrorCode::None => 0,
        // This code only says that another partition of the request has an error.
        ErrorCode::OperationNotAttempted => 1,
        code if code_is_retriable(code) => 2,
        _ => 3,
    };
    codes.into_iter().max_by_key(severity).unwrap_or(0)
}

/// Returns the broker's error message from a response with a retriable error. If the retries then time out, this
/// message is reported as the cause.
fn message(response: &ResponseKind) -> Option<&str> {
    match response {
        ResponseKind::CreateTopics(response) => response.topics.first()?.error_message.as_deref(),
        _ => None,
    }
}

/// Returns the error code if all `codes` are equal, or `None` if they differ or there are none.
fn uniform(mut codes: impl Iterator<Item = i16>) -> Option<i16> {
    let first = codes.next()?;
    codes.all(|code| code == first).then_some(first)
}
