//! The real host of the services: the server's state, tokio's timers, and threads.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, select};
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::Directory;
use millrace_cluster::calls::{BrokerCall, CallRefusal, RoutedAnswer, RoutedCall};
use millrace_cluster::concern::Concern;
use millrace_cluster::keys::KeyRing;
use millrace_host::{Brokers, Clock, ClusterAccess, Host, Job, Pool};
use millrace_metadata::{Command, CommandResult, Image};
use millrace_node::Call;
use millrace_node::audit::AuditEvent;
use millrace_node::wire::Frame;
use millrace_server::config::Keys;
use millrace_server::inbox::message;
use millrace_server::own_client::error::RemoteError;
use millrace_server::own_client::local::{LocalClient, LocalError};
use millrace_server::own_client::remote::{self, RemoteClient};
use millrace_server::own_client::{cores, metadata};
use millrace_server::state::ServerState;
use millrace_services::caller::Caller;
use millrace_services::caller_client::ask_as_broker;
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_services::host::{RequestContext, Requester, ServiceHost, Task};
use millrace_storage::Disk;
use millrace_tier::{Failure, Lane, Outcome, Request, StoreError};
use millrace_types::{BrokerId, DirectoryId, Instant, Now};
use tokio::sync::oneshot;

use crate::pools::Pools;
use crate::server::Server;

pub(crate) struct RealHost {
    pub(crate) shared: Arc<ServerState>,
    pub(crate) client: LocalClient,
    pub(crate) others: RemoteClient,
    pub(crate) keys: Keys,
    pub(crate) pools: Pools,
}

impl Clock for RealHost {
    fn now(&self) -> Now {
        self.shared.node.directory.clock().correct(self.shared.clock.now())
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(time))
    }
}

impl Brokers for RealHost {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        ask_as_broker(self, self.shared.node.settings.broker_id, to, request)
    }
}

impl ClusterAccess for RealHost {
    fn image(&self) -> Arc<Image> {
        self.directory().image()
    }

    fn submit(&self, command: Command) -> LocalBoxFuture<'_, CommandResult> {
        Box::pin(metadata::submit(&self.shared, command))
    }

    fn call(&self, call: RoutedCall) -> LocalBoxFuture<'_, RoutedAnswer> {
        Box::pin(async move { cores::call(&self.shared, Call::Routed(call)).await.routed() })
    }
}

impl Host for RealHost {
    fn directory(&self) -> &Directory {
        &self.shared.node.directory
    }

    fn is_executor(&self) -> bool {
        millrace_node::host::is_executor(self.directory())
    }

    fn store(&self, request: Request) -> LocalBoxFuture<'_, Outcome> {
        let (reply, outcome) = oneshot::channel();
        self.start_store_call(millrace_tier::Call::new(Lane::Control, request, |outcome| drop(reply.send(outcome))));
        let stopping = || Err(StoreError { failure: Failure::Unavailable, cause: "it is stopping".to_owned() });
        Box::pin(async move { outcome.await.unwrap_or_else(|_| stopping()) })
    }

    fn execute(&self, pool: Pool, job: Job) {
        self.pools.execute(pool, job);
    }

    fn keys(&self) -> Option<Arc<KeyRing>> {
        self.keys.current()
    }

    fn random(&self) -> [u8; 24] {
        millrace_server::random::bytes()
    }
}

impl ServiceHost for RealHost {
    fn clock_doubt(&self) -> i64 {
        self.shared.node.directory.clock().doubt(self.shared.clock.now())
    }

    fn instant(&self) -> Instant {
        self.shared.clock.instant()
    }

    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        actix_rt::spawn(task);
    }

    fn spawn_apart(&self, name: &str, task: Task) -> Result<Box<dyn Any + Send>, ServiceError> {
        let thread = Server::without_socket(name, async move |stopped| drop(select(stopped, task()).await));
        Ok(Box::new(thread.map_err(|error| ServiceError::internal(error.to_string()))?))
    }

    fn give_way(&self) {
        std::thread::yield_now();
    }

    fn request<'a>(&'a self, request_context: RequestContext<'a>, frame: Bytes) -> Reply<'a, Bytes> {
        Box::pin(async move {
            let RequestContext { to, timeout, .. } = request_context;
            let requester = &requester(request_context);
            if to == self.shared.node.settings.broker_id {
                return self.client.call(requester, frame, timeout).await.map_err(of_local);
            }
            self.others.call(remote::RequestContext { to, requester, timeout }, frame).await.map_err(of_remote)
        })
    }

    fn question<'a>(
        &'a self,
        request_context: RequestContext<'a>,
        kind: &'a str,
        is_guarded: bool,
        body: Bytes,
    ) -> Reply<'a, Bytes> {
        Box::pin(async move {
            let request_context = remote::RequestContext {
                to: request_context.to,
                requester: &requester(request_context),
                timeout: request_context.timeout,
            };
            self.others.question(request_context, kind, is_guarded, body).await.map_err(of_remote)
        })
    }

    fn disk(&self) -> Arc<dyn Disk> {
        self.shared.storage.disk.clone()
    }

    fn start_store_call(&self, call: millrace_tier::Call) {
        self.shared.store.call(call);
    }

    fn audit(&self, event: AuditEvent) {
        self.shared.audit.record(event);
    }

    fn single_broker_flush_time(&self) -> Option<Duration> {
        self.shared.single_broker_flush_time()
    }

    fn concerns(&self) -> Vec<Concern> {
        self.shared.concerns()
    }

    fn why_not_ready(&self) -> Option<String> {
        self.shared.why_not_ready()
    }

    fn is_ready(&self) -> bool {
        self.shared.is_ready()
    }

    fn sessions(&self) -> Vec<(BrokerId, Option<DirectoryId>)> {
        let report = self.shared.peers.report();
        let me = self.shared.me().key;
        let others = report.sessions.iter().map(|(id, status)| (*id, status.session.map(|it| it.key.directory)));
        others.chain([(me.broker, Some(me.directory))]).collect()
    }

    fn connections(&self) -> usize {
        self.shared.clients.limits.total()
    }

    fn busiest_clients(&self, count: usize) -> Vec<([String; 3], usize)> {
        let clients = self.shared.clients.client_counts.busiest(count).into_iter();
        clients.map(|(name, connections)| (name.map(|part| part.to_string()), connections)).collect()
    }

    fn take_produce_p99(&self) -> Option<Duration> {
        self.shared.take_produce_p99()
    }
}

impl RealHost {
    /// Answers the calls of other brokers, until the calling thread ends.
    pub(crate) async fn serve_calls(self: Arc<Self>, broker: Caller) {
        let Some(mut calls) = self.shared.peers.calls.take_incoming() else { return };
        while let Some(incoming) = calls.recv().await {
            let host = Arc::clone(&self);
            let broker = broker.clone();
            actix_rt::spawn(async move {
                host.shared.peers.calls.serve(incoming, async |call| host.answer(&broker, call).await).await;
            });
        }
    }

    async fn answer(&self, broker: &Caller, call: BrokerCall) -> Result<Frame, CallRefusal> {
        let BrokerCall { principal, host, question, body, .. } = call;
        match question {
            _ if self.shared.lacks_acls() => Err(CallRefusal::Busy),
            None => self.client.answer(&message::Requester { principal, host }, body).await,
            Some(kind) => {
                let requester = Requester { principal, host };
                let request = format!("question {kind}");
                let caller = Caller { requester, request, ..broker.clone() };
                caller.answer(&kind, self.shared.relays_everything(), body).await
            }
        }
    }
}

fn requester(request_context: RequestContext<'_>) -> message::Requester {
    let Requester { principal, host } = request_context.requester.clone();
    message::Requester { principal, host }
}

fn of_local(error: LocalError) -> ServiceError {
    let (status, name) = match error {
        LocalError::Timeout(_) => (StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT"),
        LocalError::Refused => (StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN_SERVER_ERROR"),
    };
    ServiceError::new(status, name, error.to_string())
}

fn of_remote(error: RemoteError) -> ServiceError {
    let (status, name) = match error {
        RemoteError::Timeout(..) => (StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT"),
        RemoteError::Unreachable(..) | RemoteError::Refused(_, CallRefusal::Busy) => {
            (StatusCode::SERVICE_UNAVAILABLE, "BROKER_NOT_AVAILABLE")
        }
        RemoteError::Refused(_, CallRefusal::NotAuthenticated) => (StatusCode::FORBIDDEN, "PEER_NOT_AUTHENTICATED"),
        RemoteError::Refused(_, CallRefusal::Unsupported) => (StatusCode::CONFLICT, "UNSUPPORTED_VERSION"),
        RemoteError::Refused(_, CallRefusal::TooLarge) => (StatusCode::PAYLOAD_TOO_LARGE, "MESSAGE_TOO_LARGE"),
    };
    ServiceError::new(status, name, error.to_string())
}
