//! Sends Kafka requests and questions to the other brokers of the cluster, on behalf of a user.
//!
//! Each broker knows the state only of its own partitions and groups, so a cluster-wide response needs the others. A
//! request is a routed call over the session with its broker, and names the user whose ACLs apply (security S23).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::calls::{BrokerCall, CallRefusal};
use millrace_cluster::sessions::Subsystem;
use millrace_metadata::membership::Feature;
use millrace_types::BrokerId;

use super::error::RemoteError;
use super::frames;
use super::old_releases::OldBrokers;
use crate::calls::CallFailure;
use crate::inbox::message::Requester;
use crate::state::ServerState;

/// The receiver, the user and the time limit of a request.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext<'a> {
    /// The broker to ask.
    pub to: BrokerId,
    /// The user whose ACLs apply.
    pub requester: &'a Requester,
    /// How long to wait for the answer.
    pub timeout: Duration,
}

/// Sends requests to other brokers.
#[derive(Debug)]
pub struct RemoteClient {
    shared: Arc<ServerState>,
    old: OldBrokers,
}

impl RemoteClient {
    /// Creates a client that uses the sessions of `shared`.
    pub fn new(shared: Arc<ServerState>) -> Self {
        Self { old: OldBrokers::new(Arc::clone(&shared)), shared }
    }

    /// Sends an encoded request and waits for its response.
    ///
    /// # Errors
    /// When the broker cannot be reached, refuses the request, or does not answer in time.
    pub async fn call(&self, request_context: RequestContext<'_>, request: Bytes) -> Result<Bytes, RemoteError> {
        if self.takes_calls(request_context.to)? {
            return self
                .send(request_context, None, frames::is_guarded(&request), request)
                .await
                .map(frames::without_prefix);
        }
        let api_key = request.first_chunk().map_or(-1, |key| i16::from_be_bytes(*key));
        let requester = self.requester_for(request_context.to, request_context.requester)?;
        self.old.ask(&requester, request_context.to, api_key, &request).await
    }

    /// Asks the handler of the questions of `kind`. A question `is_guarded` if it carries records or a change.
    ///
    /// # Errors
    /// When the broker cannot be reached, refuses the question, or does not answer in time.
    pub async fn question(
        &self,
        request_context: RequestContext<'_>,
        kind: &str,
        is_guarded: bool,
        body: Bytes,
    ) -> Result<Bytes, RemoteError> {
        if !self.takes_calls(request_context.to)? {
            return Err(RemoteError::Refused(request_context.to, CallRefusal::Unsupported));
        }
        self.send(request_context, Some(kind.into()), is_guarded, body).await
    }

    /// Whether the release of `broker` knows calls to a broker. Fails if there is no session with it.
    fn takes_calls(&self, broker: BrokerId) -> Result<bool, RemoteError> {
        let report = self.shared.peers.report();
        let found = report.sessions.iter().find(|(id, status)| *id == broker && status.session.is_some());
        let (_, status) = found.ok_or_else(|| RemoteError::Unreachable(broker, "it is not connected".to_owned()))?;
        Ok(status.protocol >= Subsystem::BrokerCalls.first_protocol())
    }

    /// A broker of an earlier release knows no groups. So it is asked for a member only while no ACL names a group.
    fn requester_for(&self, to: BrokerId, requester: &Requester) -> Result<Requester, RemoteError> {
        let image = self.shared.node.directory.image();
        let knows_groups = image.broker(to).is_some_and(|broker| broker.feature_level >= Feature::AclGroups.level());
        if knows_groups || requester.principal.groups().next().is_none() {
            Ok(requester.clone())
        } else if image.security().acls().has_groups() {
            Err(RemoteError::Refused(to, CallRefusal::Unsupported))
        } else {
            Ok(Requester { principal: requester.principal.without_groups(), host: Arc::clone(&requester.host) })
        }
    }

    async fn send(
        &self,
        RequestContext { to, requester, timeout }: RequestContext<'_>,
        question: Option<Arc<str>>,
        is_guarded: bool,
        body: Bytes,
    ) -> Result<Bytes, RemoteError> {
        if is_guarded && !self.shared.relays_everything() {
            return Err(RemoteError::Refused(self.shared.node.settings.broker_id, CallRefusal::NotAuthenticated));
        }
        let Requester { principal, host } = self.requester_for(to, requester)?;
        let answer = self.shared.peers.calls.ask(to, BrokerCall { principal, host, timeout, question, body }).await;
        answer.map_err(|failure| match failure {
            CallFailure::Refused(reason) => RemoteError::Refused(to, reason),
            CallFailure::Lost => RemoteError::Unreachable(to, "the connection has ended".to_owned()),
            CallFailure::Timeout => RemoteError::Timeout(to, timeout),
        })
    }
}
