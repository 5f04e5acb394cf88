//! This cluster's brokers and its clock, as `millrace_host` needs them.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_cluster::calls::CALL_TIMEOUT;
use millrace_host::{Brokers, Cause, Clock};
use millrace_types::{BrokerId, ErrorCode, Now};

use crate::caller::Caller;
use crate::error::{ServiceError, StatusCode};
use crate::host::{RequestContext, Requester, ServiceHost};

/// Asks in the name of a caller.
pub struct CallerClient<'a> {
    pub(crate) caller: &'a Caller,
    /// Replaces the time limit of [`Caller::ask`].
    pub timeout: Option<Duration>,
}

impl<'a> CallerClient<'a> {
    /// A client with the usual time limits.
    pub const fn new(caller: &'a Caller) -> Self {
        Self { caller, timeout: None }
    }
}

impl Clock for Caller {
    fn now(&self) -> Now {
        self.host.now()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'_, ()> {
        self.host.sleep(time)
    }
}

impl Cause for ServiceError {
    fn may_pass(&self) -> bool {
        self.status() >= StatusCode::INTERNAL_SERVER_ERROR
    }
}

impl Brokers for CallerClient<'_> {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        let to = if let Target::Broker(id) = to { BrokerId(id) } else { self.caller.me() };
        Box::pin(async move {
            let caller = self.caller;
            let timeout = |api_key| self.timeout.unwrap_or_else(|| caller.timeout(to, api_key));
            send(&*caller.host, to, &caller.requester, &timeout, request).await
        })
    }
}

/// Sends a request in the name of the broker `me`. A host implements [`Brokers`] with this.
pub fn ask_as_broker(
    host: &dyn ServiceHost,
    me: BrokerId,
    to: Target,
    request: RequestKind,
) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
    let to = if let Target::Broker(id) = to { BrokerId(id) } else { me };
    Box::pin(async move { send(host, to, &Requester::broker(), &|_| CALL_TIMEOUT, request).await })
}

/// `timeout` returns the time limit for an API key.
async fn send(
    host: &dyn ServiceHost,
    to: BrokerId,
    requester: &Requester,
    timeout: &dyn Fn(i16) -> Duration,
    request: RequestKind,
) -> Result<ResponseKind, ClientError> {
    macro_rules! in_versions {
        ($($api:ident $version:literal),*) => {
            match request {
                $(RequestKind::$api(request) => {
                    let context = RequestContext { to, requester, timeout: timeout(ApiKey::$api as i16) };
                    (stringify!($api), host.exchange(context, &request, $version).await.map(ResponseKind::$api))
                })*
                _ => return Err(ClientError::State { reason: "no service sends this request" }),
            }
        };
    }
    let (api, response) = in_versions!(
        Metadata 12, Fetch 13, Produce 13, ListOffsets 7, OffsetForLeaderEpoch 4, ListGroups 4, OffsetFetch 8,
        DescribeGroups 5, ConsumerGroupDescribe 0, ShareGroupDescribe 1, StreamsGroupDescribe 0,
        DescribeShareGroupOffsets 0, DescribeProducers 0
    );
    response.map_err(|error| {
        let code = match error.status() {
            StatusCode::SERVICE_UNAVAILABLE => ErrorCode::BrokerNotAvailable,
            StatusCode::GATEWAY_TIMEOUT => ErrorCode::RequestTimedOut,
            StatusCode::FORBIDDEN => ErrorCode::PolicyViolation,
            StatusCode::CONFLICT => ErrorCode::UnsupportedVersion,
            _ if api == "Produce" => ErrorCode::BrokerNotAvailable,
            _ => ErrorCode::UnknownServerError,
        };
        ClientError::Broker { api, code, message: Some(error.message().into()) }
    })
}
