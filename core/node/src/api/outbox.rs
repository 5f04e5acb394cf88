//! The calls and jobs that handlers request in one step. The connection then hands them to its host, which runs them.

use millrace_protocol::CheckJob;
use millrace_storage::WarmJob;
use millrace_types::TopicPartition;

use super::BuildJob;
use crate::audit::AuditEvent;
use crate::call::Call;
use crate::command::ServiceCall;
use crate::remote::Downloads;

/// The calls, cancellations and jobs that handlers queued during one step. Each list is in queueing order.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Calls to other cores with their tokens.
    pub(crate) calls: Vec<(u64, Call)>,
    /// The tokens of new waits for a leader election. No call is sent for such a wait, but an answer will arrive with
    /// its token, and the connection must accept that answer.
    pub(crate) expected: Vec<u64>,
    /// Tokens of answers that are no longer awaited.
    pub(crate) given_up: Vec<u64>,
    /// High watermark watches to cancel, each with its token and partition.
    pub(crate) cancelled: Vec<(u64, TopicPartition)>,
    /// File ranges to load into the page cache.
    pub(crate) warms: Vec<(u64, WarmJob)>,
    /// The downloads of remote records. Their time of retry stays here until the requests have read again.
    pub(crate) downloads: Downloads,
    /// Records to check on a worker thread.
    pub(crate) checks: Vec<(u64, CheckJob)>,
    /// Large responses to build on a worker thread.
    pub(crate) builds: Vec<(u64, BuildJob)>,
    /// Commands for the host to run.
    pub(crate) commands: Vec<(u64, ServiceCall)>,
    /// Events for the audit log.
    pub(crate) audits: Vec<AuditEvent>,
    /// Whether the request has left work to another step.
    pub(crate) continues: bool,
    /// The cost of decompression since a Produce last gave way. Many small requests can begin in one step.
    pub(crate) scan_cost: usize,
    last_token: u64,
}

impl Outbox {
    /// Requests that a worker thread builds a large response.
    pub(crate) fn build(&mut self, job: BuildJob) {
        let token = self.token();
        self.builds.push((token, job));
    }

    /// Returns a new token that is unique within the connection.
    pub(crate) fn token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }
}
