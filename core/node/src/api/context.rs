//! The context passed to a request handler, with methods for calling other cores (replicas, group coordinators and the
//! metadata core).

use std::sync::Arc;

use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::Directory;
use millrace_cluster::leaders::LeaderQuery;
use millrace_metadata::config::Fidelity;
use millrace_metadata::{Broker, Endpoint};
use millrace_protocol::BatchHeader;
use millrace_protocol::CheckJob;
use millrace_replica::{Caller, PartitionOp, PartitionView, ReplyTo};
use millrace_storage::WarmJob;
use millrace_types::{Instant, Now, Offset, TopicPartition};

use super::{Checks, Outbox, Step};
use crate::audit::{AuditEvent, Decision};
use crate::call::Call;
use crate::command::ServiceCall;
use crate::connection_state::ConnectionState;
use crate::front_state::FrontState;
use crate::policy::Client;
use crate::remote::BothTiers;
use crate::settings::Settings;
use crate::wire::{self, Response, WireError};

/// The audit log cuts client ids to this many characters. One request can cause many events, each with a copy.
const MAX_AUDITED_CLIENT_ID: usize = 255;

/// The broker and connection state that a request handler can use, and the outbox for the handler's calls.
pub struct Context<'a> {
    /// The time of this step.
    pub now: Now,
    /// The current cluster metadata, and read-only views of this broker's replicas.
    pub directory: &'a Arc<Directory>,
    /// The broker's settings.
    pub settings: &'a Settings,
    /// The state of the connection.
    pub connection: &'a mut ConnectionState,
    /// The API key of the request being handled.
    pub api_key: i16,
    /// Version of the request being handled.
    pub version: i16,
    /// The client id of the request's header, empty when it has none.
    pub client_id: &'a str,
    /// The state that all connections of the broker share.
    pub shared: &'a Arc<FrontState>,
    /// The calls and jobs that the handler has queued in this step. The connection hands them to its host afterwards.
    pub(crate) out: &'a mut Outbox,
    /// The state of the permission checks in this step.
    pub(crate) checks: Checks,
}

impl Context<'_> {
    /// Encodes the response of the current request.
    ///
    /// # Errors
    /// When a field is set that the request's version does not have.
    pub fn reply<R: Response>(&self, response: &R) -> Result<Step, WireError> {
        Ok(Step::Reply(wire::encode_body(response, self.version)?))
    }

    /// Returns the client, as the policy of a topic needs to know it.
    pub(crate) fn client(&self) -> Client<'_> {
        Client { now: self.now, front: self.shared, connection: self.connection }
    }

    /// How this client meets the differences from Kafka. The broker's own requests may rely on them all.
    pub(crate) fn fidelity(&self) -> &Fidelity {
        static OWN: Fidelity = Fidelity::UNCHECKED;
        if self.connection.origin.is_local { &OWN } else { &self.settings.fidelity }
    }

    /// Returns the host at which this client reaches the `endpoint` of `broker`.
    pub(crate) fn host_of(&self, broker: &Broker, endpoint: &Endpoint) -> StrBytes {
        if self.connection.origin.uses_localhost && broker.id == self.settings.broker_id {
            StrBytes::from_static_str("localhost")
        } else {
            StrBytes::from_string(endpoint.host.clone())
        }
    }

    /// Counts the `batches` of a response, which cover this number of `offsets`, as traffic of `partition`.
    pub(crate) fn count_sent(&self, partition: &TopicPartition, batches: &[u8], offsets: i64) {
        let Some(view) = (!batches.is_empty()).then(|| self.directory.partition(partition)).flatten() else { return };
        let mut records = offsets;
        // Only compaction leaves offsets without records. Other logs are spared the walk through the batches' pages.
        if view.compacts() {
            let mut rest = batches;
            let mut kept = 0;
            while let Ok(header) = BatchHeader::parse(rest) {
                kept += i64::from(header.records);
                rest = rest.get(header.size()..).unwrap_or_default();
            }
            records = records.min(kept);
        }
        view.sent.add(batches.len(), records);
    }

    /// Writes a decision about the current request to the audit log.
    pub fn audit(&mut self, decision: Decision) {
        let ConnectionState { origin, principal, .. } = &*self.connection;
        self.out.audits.push(AuditEvent {
            principal: principal.clone(),
            host: Arc::clone(&origin.client_host),
            listener: Arc::clone(&origin.listener),
            client_id: self.client_id.chars().take(MAX_AUDITED_CLIENT_ID).collect(),
            request: ApiKey::try_from(self.api_key).map(|key| format!("{key:?}")).unwrap_or_default(),
            decision,
        });
    }

    /// Calls the replica of `partition`; the answer arrives under the returned token.
    pub fn call_partition(&mut self, partition: TopicPartition, op: PartitionOp) -> u64 {
        self.call(Call::Partition(partition, op))
    }

    /// Sends `call` to another core, and returns the token that its answer will carry.
    ///
    /// Successive calls get consecutive tokens, unless the handler takes a token for something else in between, such as
    /// a watch or a job.
    pub fn call(&mut self, call: Call) -> u64 {
        let token = self.out.token();
        self.out.calls.push((token, call));
        token
    }

    /// Sends `call` to the broker's services, and returns the token that its answer will carry.
    pub(crate) fn call_service(&mut self, call: ServiceCall) -> u64 {
        let token = self.out.token();
        self.out.commands.push((token, call));
        token
    }

    /// Starts waiting for a leader to be elected in one of the partitions in `asked`. Returns `None` if there is no
    /// election to wait for.
    ///
    /// Otherwise returns a token and a deadline. The end of the election is reported as an answer with that token. No
    /// answer arrives after the deadline.
    pub(crate) fn await_leader(&mut self, asked: &LeaderQuery) -> Option<(u64, Instant)> {
        let token = self.out.token();
        let from = ReplyTo { caller: Caller::Connection(self.connection.id), token };
        let until = self.directory.leaderless().wait(self.now.instant, asked, from)?;
        self.out.expected.push(token);
        Some((token, until))
    }

    /// Stops waiting for the answer to `token`, which [`Context::await_leader`] returned.
    pub(crate) fn give_up(&mut self, token: u64) {
        self.out.given_up.push(token);
    }

    /// Sets a watch: asks the replica to report when its high watermark exceeds `beyond`. Does nothing if `partition`
    /// is already watched.
    ///
    /// The watch belongs to the connection and outlives this request. When it fires, whichever request is waiting gets
    /// [`Advanced`](super::Event::Advanced). Returns `false` if the replica has refused a watch since the last fetch
    /// began.
    pub(crate) fn watch(&mut self, partition: TopicPartition, beyond: Offset, log_start: Option<Offset>) -> bool {
        if self.connection.watches.is_refused(&partition) {
            return false;
        }
        if self.connection.watches.is_armed(&partition) {
            return true;
        }
        let token = self.out.token();
        self.connection.watches.arm(partition, token);
        self.out.calls.push((token, Call::Partition(partition, PartitionOp::Watch { beyond, log_start })));
        true
    }

    /// Cancels the watch of `partition`, if there is one.
    pub(crate) fn unwatch(&mut self, partition: TopicPartition) {
        if let Some(token) = self.connection.watches.disarm(&partition) {
            self.out.cancelled.push((token, partition));
        }
    }

    /// Queues a job that loads a file range into the page cache on a storage thread. When the job is done, the request
    /// gets [`Warmed`](super::Event::Warmed) with the returned token.
    pub(crate) fn warm(&mut self, job: WarmJob) -> u64 {
        let token = self.out.token();
        self.out.warms.push((token, job));
        token
    }

    /// Returns the records of `view` in both tiers. If a read needs a download, the request later gets
    /// [`Downloaded`](super::Event::Downloaded).
    pub(crate) fn tiers<'a>(&'a mut self, view: &'a PartitionView) -> BothTiers<'a> {
        let consumer = self.connection.serial;
        let client = Some(&*self.connection);
        let now = self.now.instant;
        BothTiers { front: self.shared, view, consumer, client, now, downloads: &mut self.out.downloads }
    }

    /// Queues a job that validates records on a worker thread. [`Checked`](super::Event::Checked) has the result.
    pub(crate) fn check(&mut self, job: CheckJob) {
        let token = self.out.token();
        self.out.checks.push((token, job));
    }
}
